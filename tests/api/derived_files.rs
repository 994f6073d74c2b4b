//! Checkpoints, producer snapshots and topic ids that are damaged, outdated or missing when a broker starts.

use crate::broker::{Broker, Directory, Topic};
use crate::client::Client;
use crate::delete_records::{delete, earliest};
use crate::disks::flip;
use crate::findings::await_finding;
use crate::members::until;
use crate::records::{batch, values};
use crate::remote_reads::{SEGMENT, TIERED, fill, settings, value};
use crate::write_txn_markers::{aborted, marker, open_transaction, read_committed, write};
use millstream::wire::ErrorCode;
use std::fs;

const LOG_STARTS: &str = "log-start-offset-checkpoint";

/// Topic `t` with the records c, d, e and f, from offset 2 on.
fn trimmed_topic(broker: &Broker) -> Topic {
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    for value in ["a", "b", "c", "d", "e", "f"] {
        client.append(&topic, 0, batch(&[value]));
    }
    assert_eq!(delete(&mut client, &topic, 2), (ErrorCode::NONE, 2));
    topic
}

fn assert_whole(client: &mut Client, topic: &Topic) {
    assert_eq!(earliest(client, topic).0, 2);
    assert_eq!(
        values(client.fetch(topic, 0, 2).records),
        ["c", "d", "e", "f"]
    );
}

#[test]
fn damaged_outdated_and_lost_checkpoints_are_restored_from_their_copies() {
    let directory = Directory::new();
    let mut broker = Broker::start(&directory, &[]);
    let topic = trimmed_topic(&broker);
    let path = directory.data().join(LOG_STARTS);
    for wrong in [Some("0\n1\nt 0 3\n"), Some("0\n0\n"), None] {
        broker.kill();
        match wrong {
            Some(text) => fs::write(&path, text).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        broker = Broker::start(&directory, &[]);
        assert_whole(&mut broker.client(), &topic);
        assert_eq!(fs::read_to_string(&path).unwrap(), "0\n1\nt 0 2\n");
    }

    broker.stop();
    let names = ["recovery-point", "replication", "cleaner"];
    let paths = names.map(|name| directory.data().join(format!("{name}-offset-checkpoint")));
    let contents = || {
        paths
            .each_ref()
            .map(|path| fs::read_to_string(path).unwrap())
    };
    let right = contents();
    for path in &paths {
        fs::write(path, "0\n1\nt 0 4\n").unwrap();
    }
    // The copy is what is damaged here.
    let copy = path.with_extension("tmp");
    let intact = fs::read_to_string(&copy).unwrap();
    fs::write(&copy, intact.replace("t 0 2", "t 0 3")).unwrap();
    let broker = Broker::start(&directory, &[]);
    assert_whole(&mut broker.client(), &topic);
    assert_eq!(contents(), right);
    assert_eq!(fs::read_to_string(&copy).unwrap(), intact);
}

#[test]
fn checkpoint_that_another_broker_has_replaced_is_believed() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = trimmed_topic(&broker);
    broker.stop();
    // This is how Apache Kafka and earlier releases write it.
    let temporary = directory.data().join(format!("{LOG_STARTS}.tmp"));
    fs::write(&temporary, "0\n1\nt 0 3\n").unwrap();
    fs::rename(&temporary, directory.data().join(LOG_STARTS)).unwrap();
    let broker = Broker::start(&directory, &[]);
    assert_eq!(earliest(&mut broker.client(), &topic).0, 3);
}

#[test]
fn topic_id_with_a_wrong_character_is_repaired() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = trimmed_topic(&broker);
    let path = broker.partition(&topic, 0).join("partition.metadata");
    broker.stop();
    let right = fs::read(&path).unwrap();
    let mut wrong = right.clone();
    wrong[30] = if right[30] == b'B' { b'C' } else { b'B' };
    fs::write(&path, wrong).unwrap();
    let broker = Broker::start(&directory, &[]);
    assert_whole(&mut broker.client(), &topic);
    assert_eq!(fs::read(&path).unwrap(), right);
}

#[test]
fn snapshot_and_epochs_of_remote_records_are_restored_from_the_store() {
    let (store, directory) = (Directory::new(), Directory::new());
    let settings = [&settings(&store)[..], &["num.shards=1"]].concat();
    let broker = Broker::start(&directory, &settings);
    // Only the active segment stays, and it has the marker of a transaction from the first.
    let config = [TIERED[0], TIERED[1], ("local.retention.bytes", "100000")];
    let (topic, mut client) = (broker.topic_with("t", 1, &config), broker.client());
    open_transaction(&mut client, &topic, (1, 0));
    fill(&mut client, &topic, 1..10);
    broker.kill();
    let broker = Broker::start(&directory, &settings);
    let (mut client, end) = (broker.client(), SEGMENT + 13);
    fill(&mut client, &topic, 10..end);
    write(&mut client, &marker(&topic, (1, 0), false));
    let log = broker.partition(&topic, 0);
    until(
        || log.join(format!("{:020}.log", 0)).exists(),
        |exists| !exists,
    );
    broker.kill();
    flip(&log.join(format!("{:020}.snapshot", SEGMENT + 1)), 20, 2);
    let epochs = log.join("leader-epoch-checkpoint");
    let text = fs::read_to_string(&epochs).unwrap();
    assert!(text.ends_with(" 10\n"), "{text}");
    fs::write(&epochs, text.replace(" 10\n", " 12\n")).unwrap();

    let unmounted = directory.path().join("unmounted");
    fs::rename(store.path(), &unmounted).unwrap();
    let broker = Broker::start(&directory, &settings);
    await_finding(&broker, "awaited_snapshot", "t-0: ");
    fs::rename(&unmounted, store.path()).unwrap();
    let mut client = broker.client();
    let fetched = until(
        || read_committed(&mut client, &topic, 0),
        |fetched| !fetched.records.is_empty(),
    );
    assert_eq!(aborted(&fetched), [(1, 0)]);
    until(
        || fs::read_to_string(&epochs).unwrap(),
        |text| text.contains(" 10\n"),
    );
    for offset in 1..=SEGMENT {
        let fetched = until(
            || client.fetch(&topic, 0, offset),
            |it| !it.records.is_empty(),
        );
        assert_eq!(values(fetched.records)[0], value(offset));
    }
}
