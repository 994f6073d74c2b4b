//! A member against a scripted coordinator.

use super::classic::{decode_assignment, encode_assignment};
use super::*;
use crate::admin_client::Parts;
use crate::clock::SECOND_NS;
use crate::mock::Brokers;
use crate::{Peer, Transport};
use millstream_formats::types::Uuid;
use millstream_formats::wire::*;

const PEER: Peer = Peer::Coordinator(1);

fn topics(names: &[&str]) -> SubscribedTopics {
    let topic = |name: &&str| (name.to_string(), Uuid([name.as_bytes()[0]; 16]));
    names.iter().map(topic).collect()
}

fn parts(parts: &[(&str, i32)]) -> SortedSet<Part> {
    parts
        .iter()
        .map(|(topic, index)| (topic.to_string(), *index))
        .collect()
}

fn partitions(topic: u8, partitions: &[i32]) -> ConsumerGroupTopicPartitions {
    ConsumerGroupTopicPartitions {
        topic_id: Uuid([topic; 16]),
        partitions: partitions.to_vec(),
    }
}

fn heartbeat(member_epoch: i32) -> ConsumerGroupHeartbeatResponse<'static> {
    ConsumerGroupHeartbeatResponse {
        member_epoch,
        heartbeat_interval_ms: 1000,
        ..Default::default()
    }
}

struct Test {
    member: Membership,
    brokers: Brokers,
}

impl Test {
    /// The elected leader `m` of generation 3, for `t` and `u`. Member `n` wants `t`, and `o` cannot be understood.
    fn leader(assignor: &'static str) -> Test {
        let config = ClassicConfig {
            assignors: &[Assignor::Range, Assignor::RoundRobin],
            heartbeat_interval_ns: SECOND_NS,
        };
        let mut test = Test {
            member: Membership::classic("g", topics(&["t", "u"]), 1000, config),
            brokers: Brokers::default(),
        };
        test.request::<JoinGroupRequest>();
        let mut joined = JoinGroupResponse {
            error_code: ErrorCode::MEMBER_ID_REQUIRED,
            member_id: "m".into(),
            ..Default::default()
        };
        assert_eq!(test.respond(&joined), Ok(None));
        let request = test.request::<JoinGroupRequest>();
        assert_eq!(request.member_id, "m");
        let other = ConsumerProtocolSubscription {
            topics: vec!["t".into()],
            ..Default::default()
        };
        let own = request.protocols[0].metadata.to_vec();
        let members = [
            ("n", other.to_bytes(0).unwrap().to_vec()),
            ("m", own),
            ("o", vec![9]),
        ];
        joined
            .members
            .extend(members.map(|(id, metadata)| JoinGroupMember {
                member_id: id.into(),
                metadata: metadata.into(),
                ..Default::default()
            }));
        (joined.error_code, joined.generation_id) = (ErrorCode::NONE, 3);
        (joined.leader, joined.protocol_name) = ("m".into(), Some(assignor.into()));
        assert_eq!(test.respond(&joined), Ok(None));
        test
    }

    /// The same after a SyncGroup that gave it nothing.
    fn stable() -> Test {
        let mut test = Test::leader("range");
        test.member.assign(&PartitionCounts::new()).unwrap();
        test.request::<SyncGroupRequest>();
        test.respond(&SyncGroupResponse::default()).unwrap();
        test
    }

    /// The KIP-848 member `m` for `t` and `u`, in epoch 4.
    fn consumer() -> Test {
        let mut test = Test {
            member: Membership::consumer("g", topics(&["t", "u"]), 1000, "m".into()),
            brokers: Brokers::default(),
        };
        let request = test.request::<ConsumerGroupHeartbeatRequest>();
        assert_eq!(
            (request.member_epoch, request.rebalance_timeout_ms),
            (0, 1000)
        );
        assert_eq!(request.subscribed_topic_names.unwrap(), ["t", "u"]);
        assert_eq!(request.topic_partitions, Some(Vec::new()));
        assert_eq!(test.respond(&heartbeat(4)), Ok(None));
        test
    }

    fn request<Q: Body<'static>>(&mut self) -> Q {
        let connection = self.brokers.connection(PEER).unwrap();
        self.member.send(connection).unwrap().unwrap();
        self.brokers.link(PEER).request().unwrap().0
    }

    fn respond(&mut self, body: &impl Body<'static>) -> Result<Option<Rebalance>> {
        let response = self.brokers.link(PEER).respond(body).unwrap();
        self.member.handle_response(0, response)
    }
}

#[test]
fn leader_assigns_by_the_subscriptions_of_all_members() {
    let mut test = Test::leader("range");
    assert_eq!(test.member.topics_to_assign().unwrap(), ["t", "u"]);
    test.member
        .assign(&[("t".into(), 3), ("u".into(), 1)].into())
        .unwrap();
    assert!(test.member.is_syncing());
    let request = test.request::<SyncGroupRequest>();
    let decode = |at: usize| {
        decode_assignment(&request.assignments[at].assignment, &topics(&["t", "u"])).unwrap()
    };
    let own = parts(&[("t", 0), ("t", 1), ("u", 0)]);
    assert_eq!(
        [0, 1, 2].map(decode),
        [own.clone(), parts(&[("t", 2)]), parts(&[])]
    );
    let synced = SyncGroupResponse {
        assignment: request.assignments[0].assignment.clone(),
        ..Default::default()
    };
    assert_eq!(test.respond(&synced), Ok(Some(Rebalance::Assigned(own))));
    assert_eq!(
        (test.member.is_syncing(), test.member.due_ns()),
        (false, SECOND_NS)
    );
}

#[test]
fn leader_refuses_an_assignor_that_it_does_not_have() {
    let error = Test::leader("sticky")
        .member
        .assign(&PartitionCounts::new());
    assert_eq!(
        error.unwrap_err().to_string(),
        "group 'g' assigns by 'sticky', which this client cannot lead"
    );
}

#[test]
fn assignment_is_decoded_for_subscribed_topics_only() {
    let assigned = Parts::from([("t".to_owned(), vec![2, 0]), ("u".to_owned(), vec![1])]);
    let (bytes, own) = (
        encode_assignment(&assigned).unwrap(),
        topics(&["t", "other"]),
    );
    assert_eq!(
        decode_assignment(&bytes, &own),
        Ok(parts(&[("t", 0), ("t", 2)]))
    );
    assert_eq!(decode_assignment(&[], &own), Ok(parts(&[])));
    assert!(decode_assignment(&[0], &own).is_err());
}

#[test]
fn classic_member_rejoins_under_its_id_unless_that_is_unknown() {
    for (error_code, rebalance, id, generation) in [
        (ErrorCode::REBALANCE_IN_PROGRESS, Rebalance::Revoked, "m", 3),
        (ErrorCode::ILLEGAL_GENERATION, Rebalance::Lost, "m", 3),
        (ErrorCode::UNKNOWN_MEMBER_ID, Rebalance::Lost, "", -1),
    ] {
        let mut test = Test::stable();
        let mut answer = |error_code| {
            assert_eq!(test.request::<HeartbeatRequest>().generation_id, 3);
            test.respond(&HeartbeatResponse {
                error_code,
                ..Default::default()
            })
        };
        assert!(answer(ErrorCode::GROUP_AUTHORIZATION_FAILED).is_err());
        assert_eq!(answer(error_code), Ok(Some(rebalance)));
        assert_eq!(
            (test.member.due_ns(), test.member.committer().epoch),
            (0, generation)
        );
        assert_eq!(test.request::<JoinGroupRequest>().member_id, id);
    }
}

#[test]
fn heartbeat_brings_the_epoch_and_the_partitions_of_subscribed_topics() {
    let mut test = Test::consumer();
    let request = test.request::<ConsumerGroupHeartbeatRequest>();
    assert_eq!((request.member_epoch, request.topic_partitions), (4, None));
    let topic_partitions = vec![partitions(b'x', &[7]), partitions(b't', &[2, 0])];
    let response = ConsumerGroupHeartbeatResponse {
        assignment: Some(ConsumerGroupAssignment { topic_partitions }),
        ..heartbeat(5)
    };
    let assigned = Rebalance::Assigned(parts(&[("t", 0), ("t", 2)]));
    assert_eq!(test.respond(&response), Ok(Some(assigned)));
    assert_eq!(
        (test.member.committer().epoch, test.member.due_ns()),
        (5, SECOND_NS)
    );
}

#[test]
fn changes_are_sent_at_once_and_until_a_heartbeat_with_them_succeeds() {
    let mut test = Test::consumer();
    test.member.acknowledge(&parts(&[("t", 0), ("u", 1)]));
    assert_eq!(test.member.due_ns(), 0);
    test.request::<ConsumerGroupHeartbeatRequest>();
    let kept = test.member.subscribe(topics(&["u"]));
    assert_eq!(kept, Rebalance::Assigned(parts(&[("u", 1)])));
    test.respond(&heartbeat(4)).unwrap();
    assert_eq!(test.member.due_ns(), 0);
    let request = test.request::<ConsumerGroupHeartbeatRequest>();
    assert_eq!(request.subscribed_topic_names.unwrap(), ["u"]);
    assert_eq!(request.topic_partitions.unwrap(), [partitions(b'u', &[1])]);
    test.respond(&heartbeat(4)).unwrap();
    let request = test.request::<ConsumerGroupHeartbeatRequest>();
    assert_eq!(
        (request.subscribed_topic_names, request.topic_partitions),
        (None, None)
    );
}

#[test]
fn fenced_member_loses_its_partitions_and_rejoins_under_its_id() {
    for code in [ErrorCode::FENCED_MEMBER_EPOCH, ErrorCode::UNKNOWN_MEMBER_ID] {
        let mut test = Test::consumer();
        let mut answer = |error_code| {
            test.request::<ConsumerGroupHeartbeatRequest>();
            test.respond(&ConsumerGroupHeartbeatResponse {
                error_code,
                error_message: Some("full".into()),
                ..Default::default()
            })
        };
        let error = answer(ErrorCode::GROUP_MAX_SIZE_REACHED)
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with("group g: GROUP_MAX_SIZE_REACHED: full"),
            "{error}"
        );
        assert_eq!(answer(code), Ok(Some(Rebalance::Lost)));
        let request = test.request::<ConsumerGroupHeartbeatRequest>();
        assert_eq!((request.member_epoch, &*request.member_id), (0, "m"));
    }
}

#[test]
fn member_has_left_once_the_coordinator_has_confirmed_it() {
    let (mut classic, mut consumer) = (Test::stable(), Test::consumer());
    classic.member.leave();
    consumer.member.leave();
    assert_eq!(
        classic.request::<LeaveGroupRequest>().members[0].member_id,
        "m"
    );
    assert_eq!(
        consumer
            .request::<ConsumerGroupHeartbeatRequest>()
            .member_epoch,
        -1
    );
    assert!(!classic.member.has_left() && !consumer.member.has_left());
    classic.respond(&LeaveGroupResponse::default()).unwrap();
    consumer.respond(&heartbeat(-1)).unwrap();
    assert!(classic.member.has_left() && consumer.member.has_left());
}
