//! TxnOffsetCommit: offsets are pending until their transaction ends.

use crate::broker;
use crate::client::versions;
use crate::members::{Member, commit, nowhere, until};
use crate::transactor::Transactor;
use millstream::wire::*;

const OK: ErrorCode = ErrorCode::NONE;

#[test]
fn every_version_shows_offsets_only_after_the_commit() {
    let broker = broker::of_groups();
    let topic = broker.topic("txn-offsets", 1);
    for version in versions(ApiKey::TXN_OFFSET_COMMIT) {
        let mut producer = Transactor::new(broker, &format!("txn-offsets-v{version}"));
        for (offset, committed, before) in [(5, true, -1), (9, false, 5)] {
            if version < 5 {
                let not_added = if version < 4 {
                    ErrorCode::INVALID_TXN_STATE
                } else {
                    ErrorCode::TRANSACTION_ABORTABLE
                };
                assert_eq!(producer.commit_offset(version, &topic, offset), not_added);
                assert_eq!(producer.add_offsets(4), OK);
            }
            assert_eq!(producer.commit_offset(version, &topic, offset - 1), OK);
            assert_eq!(producer.commit_offset(version, &topic, offset), OK);
            assert_eq!(producer.offset(&topic, false), Ok(before));
            assert_eq!(
                producer.offset(&topic, true),
                Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
            );
            assert_eq!(producer.end(version.min(5), committed), OK);
            assert_eq!(producer.offset(&topic, true), Ok(5));
        }
        let unknown = if version < 6 {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        } else {
            ErrorCode::UNKNOWN_TOPIC_ID
        };
        assert_eq!(producer.commit_offset(version, &nowhere(), 1), unknown);
        Transactor::new(broker, &producer.name);
        assert_eq!(
            producer.commit_offset(version, &topic, 1),
            ErrorCode::INVALID_PRODUCER_EPOCH
        );
    }
}

#[test]
fn later_commit_wins_but_is_unstable_until_the_transaction_ends() {
    let broker = broker::of_groups();
    let topic = broker.topic("txn-overwritten", 1);
    let mut producer = Transactor::new(broker, &topic.name);
    for (offset, committed) in [(5, true), (9, false)] {
        assert_eq!(producer.commit_offset(5, &topic, offset + 1), OK);
        commit(&mut producer.client, &topic.name, &topic, &[(0, offset)]);
        assert_eq!(producer.offset(&topic, false), Ok(offset));
        assert_eq!(
            producer.offset(&topic, true),
            Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
        );
        assert_eq!(producer.end(5, committed), OK);
        assert_eq!(producer.offset(&topic, true), Ok(offset));
    }
}

#[test]
fn former_members_and_generations_are_fenced() {
    let broker = broker::of_groups();
    let topic = broker.topic("txn-members", 1);
    let mut producer = Transactor::new(broker, "txn-members");
    assert_eq!(
        producer.commit_offset_as(5, &topic, 1, ("m", 1)),
        ErrorCode::ILLEGAL_GENERATION
    );
    assert_eq!(
        producer.commit_offset_as(6, &topic, 1, ("m", 1)),
        ErrorCode::GROUP_ID_NOT_FOUND
    );
    // The group stays in a rebalance, because its member does not sync.
    let mut member = Member::of(broker, "txn-members");
    member.join();
    for (identity, expected) in [
        (("m", member.generation), ErrorCode::UNKNOWN_MEMBER_ID),
        (
            (&*member.id, member.generation - 1),
            ErrorCode::ILLEGAL_GENERATION,
        ),
        ((&*member.id, member.generation), OK),
        (("", -1), OK),
    ] {
        assert_eq!(
            producer.commit_offset_as(6, &topic, 1, identity),
            expected,
            "{identity:?}"
        );
    }
}

#[test]
fn deleted_pending_offsets_do_not_return_with_the_commit() {
    let broker = broker::of_groups();
    for name in [
        "txn-deletes-offset",
        "txn-deletes-group",
        "txn-deletes-topic",
    ] {
        let topic = broker.topic(name, 1);
        let mut producer = Transactor::new(broker, name);
        assert_eq!(producer.produce(12, &topic, 0), OK);
        assert_eq!(producer.commit_offset(5, &topic, 5), OK);
        let client = &mut producer.client;
        let error = if name.ends_with("offset") {
            let topics = vec![OffsetDeleteTopic {
                name: name.into(),
                partitions: vec![OffsetDeletePartition::default()],
            }];
            client
                .call::<OffsetDeleteResponse>(
                    0,
                    &OffsetDeleteRequest {
                        group_id: name.into(),
                        topics,
                    },
                )
                .error_code
        } else if name.ends_with("group") {
            client
                .call::<DeleteGroupsResponse>(
                    2,
                    &DeleteGroupsRequest {
                        groups_names: vec![name.into()],
                    },
                )
                .results[0]
                .error_code
        } else {
            let request = DeleteTopicsRequest {
                topic_names: vec![name.into()],
                timeout_ms: 30_000,
                ..Default::default()
            };
            client.call::<DeleteTopicsResponse>(5, &request).responses[0].error_code
        };
        assert_eq!(error, OK, "{name}");
        until(|| producer.offset(&topic, true), Result::is_ok).unwrap();
        assert_eq!(producer.end(5, true), OK);
        assert_eq!(producer.offset(&topic, true), Ok(-1), "{name}");
    }
}
