//! An idempotent producer's first batch for a new log does not have sequence 0.

use crate::broker::{self, Topic};
use crate::client::Client;
use crate::delete_topics::delete;
use crate::records::{batch, sequenced, values};
use crate::three::Three;
use millstream::wire::ErrorCode;

const RETRY: ErrorCode = ErrorCode::LEADER_NOT_AVAILABLE;
const ACCEPTED: ErrorCode = ErrorCode::NONE;

fn send<const N: usize>(client: &mut Client, topic: &Topic, sequences: [i32; N]) -> [ErrorCode; N] {
    sequences.map(|sequence| {
        let batch = sequenced(7, 0, sequence, 1);
        client.produce(topic, 0, batch).error_code
    })
}

#[test]
fn a_producer_continues_in_a_topic_that_is_created_again() {
    let (broker, name) = (broker::shared(), "late-start-recreated");
    let mut client = broker.client();
    assert_eq!(send(&mut client, &broker.topic(name, 1), [0]), [ACCEPTED]);
    delete(name);
    let topic = broker.topic(name, 1);
    assert_eq!(send(&mut client, &topic, [1, 2]), [RETRY; 2]);
    // Another producer's record does not let a later batch overtake.
    client.append(&topic, 0, batch(&["other"]));
    assert_eq!(send(&mut client, &topic, [3, 3]), [RETRY; 2]);
    assert_eq!(send(&mut client, &topic, [1, 2, 3]), [ACCEPTED; 3]);
    let stored = values(client.fetch(&topic, 0, 0).records);
    assert_eq!(stored, ["other", "7/0/1", "7/0/2", "7/0/3"]);
}

#[test]
fn no_batch_overtakes_one_that_another_broker_has_refused() {
    let three = Three::start(&[]);
    // In a new topic, and in one that replaces the topic with the producer's first batches.
    for (name, first) in [("new", 0), ("recreated", 5)] {
        let topic = three.topic_on(name, &[2]);
        let mut leader = three.client(2);
        assert_ne!(send(&mut three.client(3), &topic, [first]), [ACCEPTED]);
        assert_eq!(send(&mut leader, &topic, [first + 1]), [RETRY]);
        if first > 0 {
            assert_eq!(send(&mut leader, &topic, [first, first + 1]), [RETRY; 2]);
        }
        assert_eq!(send(&mut leader, &topic, [first, first + 1]), [ACCEPTED; 2]);
    }
}

#[test]
fn a_retry_is_deferred_again_after_an_earlier_batch_was_refused() {
    let broker = broker::shared();
    let topic = broker.topic("late-start-refused", 1);
    let mut client = broker.client();
    assert_eq!(send(&mut client, &topic, [1]), [RETRY]);
    let mut damaged = sequenced(7, 0, 0, 1);
    *damaged.last_mut().unwrap() ^= 1;
    let response = client.produce(&topic, 0, damaged);
    assert_eq!(response.error_code, ErrorCode::CORRUPT_MESSAGE);
    let errors = send(&mut client, &topic, [1, 0, 1]);
    assert_eq!(errors, [RETRY, ACCEPTED, ACCEPTED]);
}
