//! No request exhausts a broker's memory or holds up its shard: the limits of `src/model/cost.rs`.
//!
//! `MILLSTREAM_COSTS_BINARY` names an optimized binary, for which [`walk`] tries more requests. `MILLSTREAM_COSTS_WAIT_MS`
//! is the shard's CPU time for which another client may wait; the default suits unoptimized builds.

mod crowded;
mod inflate;
mod large_cluster;
mod limits;
mod walk;

use crate::broker::{self, Broker, Directory, Topic, free_port};
use crate::client::Client;
use crate::create_acls::{create, topic_acl};
use crate::members::{COMMIT, HASTY, Member, all_loaded, commit_request, the_error};
use crate::records::sequenced;
use crate::transactor::Transactor;
use millstream::metadata::Acl;
use millstream::security::{CLUSTER_NAME, Operation, ResourceType};
use millstream::wire::*;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// A topic, a group and a transactional id, each with much state.
const BIG: &str = "big";
const PARTITIONS_OF_BIG: i32 = 200;
const PRODUCERS: i64 = 1000;
const MEMBER_METADATA_BYTES: usize = 100_000;

/// A broker of one shard in 1 GiB of memory. Its clients have every right until [`Subject::deny_everything`].
struct Subject {
    broker: Broker,
    controller_port: u16,
    topic: Topic,
    _directory: Directory,
}

impl Subject {
    fn start() -> Subject {
        let subject = Subject::start_with(&[]);
        subject.populate();
        subject
    }

    /// With 32 threads in each disk pool, and no state but its topic.
    fn start_empty() -> Subject {
        Subject::start_with(&[
            "num.recovery.threads.per.data.dir=32",
            "share.coordinator.state.topic.num.partitions=1",
            "group.share.record.lock.duration.ms=60000",
        ])
    }

    fn start_with(more: &[&str]) -> Subject {
        let (directory, controller_port) = (Directory::new(), free_port());
        let settings = [
            "num.shards=1",
            "process.roles=broker,controller",
            "controller.listener.names=CONTROLLER",
            &format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{controller_port}"),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found=true",
            "offsets.topic.num.partitions=2",
            "transaction.state.log.num.partitions=2",
        ];
        let serve = broker::command(&directory.data(), &[&settings[..], &HASTY, more].concat());
        let mut limited = Command::new("sh");
        limited.args(["-c", "ulimit -d 1048576; exec \"$0\" \"$@\""]);
        limited.arg(optimized_binary().unwrap_or(serve.get_program().into()));
        limited.args(serve.get_args()).env_remove("RUST_LOG");
        limited.stdin(Stdio::null()).stdout(Stdio::null());
        let broker = Broker::run(&directory, limited);
        let topic = broker.topic(BIG, PARTITIONS_OF_BIG);
        Subject {
            broker,
            controller_port,
            topic,
            _directory: directory,
        }
    }

    fn populate(&self) {
        let (broker, mut client) = (&self.broker, self.broker.client());
        for producer in 0..PRODUCERS {
            client.append(&self.topic, 0, sequenced(1_000_000 + producer, 0, 0, 1));
        }
        let partitions: Vec<i32> = (1..200).collect();
        Transactor::new(broker, BIG).add(3, BIG, &partitions);

        let mut member = Member::of(broker, BIG);
        all_loaded(broker);
        let mut commit = commit_request(BIG, &self.topic, &[(0, 1)]);
        commit.topics[0].partitions[0].committed_metadata = Some("m".repeat(4096).into());
        assert_eq!(the_error(&client.call(COMMIT, &commit)), ErrorCode::NONE);
        member.session_timeout_ms = 1_800_000;
        member.metadata = vec![0; MEMBER_METADATA_BYTES];
        member.settle(b"all");

        let acls = (0..10_000).map(|n| topic_acl(&format!("acl-{n}"), Operation::Read, Acl::ALLOW));
        assert_eq!(
            create(&mut client, 3, &acls.collect::<Vec<_>>())[0],
            ErrorCode::NONE
        );
    }

    fn deny_everything(&self) {
        let denials = [
            (ResourceType::Topic, Acl::WILDCARD),
            (ResourceType::Group, Acl::WILDCARD),
            (ResourceType::TransactionalId, Acl::WILDCARD),
            (ResourceType::Cluster, CLUSTER_NAME),
        ];
        let denials = denials.map(|(resource_type, name)| AclCreation {
            resource_type: resource_type.code(),
            ..topic_acl(name, Operation::All, Acl::DENY)
        });
        assert_eq!(
            create(&mut self.broker.client(), 3, &denials),
            [ErrorCode::NONE; 4]
        );
    }

    /// Reads the CPU time of the shard.
    fn cpu_clock(&self) -> impl Fn() -> Duration + Sync {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.broker.pid())).unwrap();
        let mut tasks = tasks.map(|task| task.unwrap().path());
        let is_shard = |task: &PathBuf| {
            std::fs::read(task.join("comm")).is_ok_and(|name| name == b"shard-0\n")
        };
        let schedstat = tasks
            .find(is_shard)
            .expect("the broker runs")
            .join("schedstat");
        move || {
            let fields = std::fs::read_to_string(&schedstat).expect("the broker runs");
            Duration::from_nanos(fields.split(' ').next().unwrap().parse().unwrap())
        }
    }

    fn cpu_time_of(&self, load: impl FnOnce()) -> Duration {
        let cpu_time = self.cpu_clock();
        let before = cpu_time();
        load();
        cpu_time() - before
    }

    /// Runs `load`, and returns the most CPU time that the shard spent during one request of another client.
    fn longest_wait(&self, load: impl FnOnce()) -> Duration {
        let cpu_time = self.cpu_clock();
        let (mut other, is_done) = (self.broker.client(), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let waits = scope.spawn(|| {
                let (mut longest, mut before) = (Duration::ZERO, cpu_time());
                loop {
                    let is_last = is_done.load(Relaxed);
                    let _: ApiVersionsResponse = other.call(0, &ApiVersionsRequest::default());
                    let after = cpu_time();
                    longest = longest.max(after - std::mem::replace(&mut before, after));
                    if is_last {
                        return longest;
                    }
                    std::thread::sleep(Duration::from_micros(500));
                }
            });
            let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(load));
            is_done.store(true, Relaxed);
            outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            waits.join().unwrap()
        })
    }

    /// The least of up to five measurements: one is too long if the other client itself had to wait for a CPU.
    fn wait_during(&self, mut load: impl FnMut()) -> Duration {
        let mut least = Duration::MAX;
        for _ in 0..5 {
            least = least.min(self.longest_wait(&mut load));
            if least <= wait_max() {
                break;
            }
        }
        least
    }

    fn expect_log(&self, text: &str) {
        crate::sasl::wait_until(text, || self.broker.said().contains(text));
    }
}

fn optimized_binary() -> Option<PathBuf> {
    std::env::var_os("MILLSTREAM_COSTS_BINARY").map(Into::into)
}

fn wait_max() -> Duration {
    let ms = std::env::var("MILLSTREAM_COSTS_WAIT_MS");
    Duration::from_millis(ms.map_or(3000, |ms| ms.parse().unwrap()))
}

/// Discards the next response. Returns its size, or `None` if the broker closes the connection instead.
fn skip_response(client: &mut Client) -> Option<u64> {
    use std::io::{ErrorKind, Read};
    let mut size = [0; 4];
    match client.stream.read_exact(&mut size) {
        Ok(()) => {}
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
            ) =>
        {
            return None;
        }
        Err(error) => panic!("no response: {error}"),
    }
    let size = u64::from(u32::from_be_bytes(size));
    let skipped = std::io::copy(&mut (&client.stream).take(size), &mut std::io::sink());
    assert_eq!(skipped.unwrap(), size);
    Some(size)
}
