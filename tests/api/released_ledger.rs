//! The directories of three voters written by the releases 4aef5a0d and be076f23 open with everything in them.
//!
//! `released_ledger.tar.zst` holds the log directories `1/`, `2/` and `3/`, the output of that release's commands in
//! `expected.json`, and the script that wrote them. There are deleted records, the offset 12 of the group `billing`, and
//! two committed, an aborted and an open transaction. All voters were killed, so each directory is fenced and has a
//! ledger, and the last records of `staged` and `durable` are only in its journals. These also hold records of a deleted
//! topic, `reused`, whose name has been taken again.
//!
//! `released_events.tar.zst` holds the same of be076f23, with its files of events, and a topic that was written with `acks=1`.

use crate::members::until;
use crate::released::AGELESS;
use crate::released_bucket::run;
use crate::released_cluster::{assert_serves, unpack_nodes};
use crate::transactor::Transactor;
use crate::voters::Voters;
use millstream::wire::ErrorCode;
use serde_json::Value;

const SETTINGS: [&str; 3] = [
    "auto.leader.rebalance.enable=false",
    // The timeout of the open transaction has long passed.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=2147483647",
    "transaction.remove.expired.transaction.cleanup.interval.ms=2147483647",
];

#[test]
fn released_voters_replay_the_journals_of_their_ledgers() {
    assert_opens_whole(include_bytes!("released_ledger.tar.zst"));
}

#[test]
fn released_voters_with_events_and_announced_acks_replay_their_journals() {
    assert_opens_whole(include_bytes!("released_events.tar.zst"));
}

fn assert_opens_whole(archive: &[u8]) {
    let (directories, expected) = unpack_nodes(archive);
    let mut voters = Voters::on(directories.into());
    let settings = AGELESS.into_iter().chain(SETTINGS);
    voters.settings = settings.map(String::from).collect();
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    run(&voters, "cluster health --wait");
    assert_serves(voters.node(1), &expected);

    let unread = run(&voters, "consume orders --group billing --count 2");
    assert_eq!(unread, "order 12\norder 13\n");

    assert_eq!(open_transaction(&voters).end(3, true), ErrorCode::NONE);
    until(
        || run(&voters, "consume payments --exit --isolation committed"),
        |payments| payments == "committed 0\ncommitted 1\nopen\n",
    );
}

fn open_transaction(voters: &Voters) -> Transactor {
    let described = run(voters, "txns describe payer --json");
    let described: Value = serde_json::from_str(&described).expect("JSON");
    let transaction = &described["transactions"][0];
    assert_eq!(transaction["state"], "Ongoing");
    let number = |name: &str| transaction[name].as_i64().expect("a number");
    Transactor {
        client: voters.client(number("coordinator") as usize),
        name: "payer".into(),
        id: number("producer_id"),
        epoch: number("producer_epoch") as i16,
    }
}
