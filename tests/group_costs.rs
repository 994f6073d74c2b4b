//! What a large consumer group costs its shard, counted in allocated bytes on a broker without a kernel. Jobs are not
//! counted, because they run on other threads.

#[allow(dead_code)]
#[path = "../benches/machine/mod.rs"]
mod machine;
#[allow(dead_code)]
#[path = "../benches/machine/requests.rs"]
mod requests;

use machine::Machine;
use millstream::wire::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ConsumerGroupTopicPartitions,
    ErrorCode, FindCoordinatorRequest,
};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::path::Path;

const TOPICS: usize = 400;

struct Counting;

thread_local! {
    static BYTES: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: everything is the system allocator's; only a counter is added.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if machine::is_at_work() {
            BYTES.set(BYTES.get() + layout.size());
        }
        // SAFETY: the caller's promises are the system allocator's conditions.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller's promises are the system allocator's conditions.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// A consumer of all topics, which does what it is told at once.
struct Member {
    group: &'static str,
    id: String,
    epoch: i32,
    owned: Vec<ConsumerGroupTopicPartitions>,
}

impl Member {
    fn beat(&mut self, machine: &mut Machine, socket: i32) {
        let joins = self.epoch == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { 300_000 } else { -1 },
            subscribed_topic_regex: joins.then(|| "table-.*".into()),
            topic_partitions: Some(self.owned.clone()),
            ..Default::default()
        };
        let answer = machine.ask(socket, &requests::frame(1, &request));
        let response: ConsumerGroupHeartbeatResponse<'_> = requests::decoded(1, &answer);
        assert_eq!(response.error_code, ErrorCode::NONE);
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.owned = assignment.topic_partitions;
        }
    }
}

/// Lets time pass between rounds of heartbeats until every member has its share.
fn settle(machine: &mut Machine, socket: i32, members: &mut [Member]) {
    let share = TOPICS / members.len();
    for _ in 0..10 {
        machine.advance(600_000);
        members.iter_mut().for_each(|it| it.beat(machine, socket));
        if members.iter().all(|it| it.owned.len() == share) {
            return;
        }
    }
    panic!("the group does not settle");
}

/// The bytes of the median join, and of the group's whole start for each member.
fn start(machine: &mut Machine, socket: i32, group: &'static str, count: usize) -> (usize, usize) {
    let members = (0..count).map(|at| Member {
        group,
        id: format!("member-{at}"),
        epoch: 0,
        owned: Vec::new(),
    });
    let mut members: Vec<Member> = members.collect();
    settle(machine, socket, &mut members[..1]);
    let began = BYTES.get();
    let joins = members[1..].iter_mut().map(|member| {
        let before = BYTES.get();
        member.beat(machine, socket);
        BYTES.get() - before
    });
    let mut joins: Vec<usize> = joins.collect();
    joins.sort_unstable();
    settle(machine, socket, &mut members);
    (joins[count / 2], (BYTES.get() - began) / count)
}

#[test]
fn member_costs_the_same_in_a_group_of_any_size() {
    let settings = [("offsets.topic.num.partitions", "1")];
    let mut machine = Machine::start(Path::new(env!("CARGO_TARGET_TMPDIR")), 1, &settings);
    let socket = machine.connect();
    for topic in 0..TOPICS {
        let request = requests::create_topic(&format!("table-{topic}"), 1, &[]);
        requests::created(&machine.ask(socket, &request));
    }
    let find = FindCoordinatorRequest {
        key: "any".into(),
        ..Default::default()
    };
    machine.ask(socket, &requests::frame(1, &find));
    machine.advance(100_000);
    let small = start(&mut machine, socket, "small", 50);
    let large = start(&mut machine, socket, "large", 400);
    println!("bytes of a join, and of the start for each member: {small:?}, {large:?}");
    // A copy of the group takes more than that for each topic.
    assert!(large.0 < 24 * TOPICS, "{large:?}");
    assert!(large.0 <= small.0 * 5 / 4, "{small:?} {large:?}");
    assert!(large.1 <= small.1, "{small:?} {large:?}");
}
