//! `topics partition-of`, `produce --print-offsets`, and the ends, key filters and formats of `consume`, with what a
//! group commits under each. `tests/clients/keys` compares the partitioners with the real clients.

use crate::broker::{Broker, Directory, shared};
use crate::command_line::{Ran, run_at};
use serde_json::{Value, json};

const FIRST_MS: i64 = 1_700_000_000_000;

/// The words of a command are separated by single spaces.
fn run(broker: &Broker, command: &str, input: &str) -> Ran {
    let arguments: Vec<&str> = command.split(' ').collect();
    run_at(broker, &arguments, input.as_bytes())
}

/// The lines that a command prints, on one line.
fn printed(broker: &Broker, command: &str) -> String {
    Vec::from_iter(run(broker, command, "").ok().lines()).join(" ")
}

/// One batch of the values 0 to 9, a second apart, with the keys `even` and `odd`.
fn ten_records(broker: &Broker, topic: &str) {
    broker.topic_with(topic, 1, &[("retention.ms", "-1")]);
    let line = |at: i64| {
        let key = if at % 2 == 0 { "even" } else { "odd" };
        let record = json!({"key": key, "value": at, "timestamp": FIRST_MS + at * 1000});
        format!("{record}\n")
    };
    let lines: String = (0..10).map(line).collect();
    run(broker, &format!("produce {topic} --input json"), &lines).ok();
}

/// A broker with coordinators, and ten records in `t`.
fn start(directory: &Directory) -> Broker {
    let properties = [
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let broker = Broker::start(directory, &properties);
    ten_records(&broker, "t");
    broker
}

#[test]
fn partition_of_warns_only_if_the_partitioners_disagree() {
    shared().topic("keys-seven", 7);
    let ran = run(shared(), "topics partition-of keys-seven key-0", "");
    assert!(ran.err.contains("partitioner=murmur2_random"), "{ran:?}");
    let table = ran.ok();
    let row = Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace());
    assert_eq!(row[..4], ["key-0", "0", "6", "6"]);
    assert!(table.contains("RoundRobin (default)"), "{table}");

    let ran = run(shared(), "topics partition-of -p 1 key-0", "");
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    let missing = run(shared(), "topics partition-of keys-missing k", "").failed(1);
    assert!(missing.contains("there is no topic"), "{missing}");
}

#[test]
fn partition_of_takes_binary_keys_and_standard_input() {
    let command = "topics partition-of -p 1000 --partitioner murmur2";
    let lines = run(shared(), &format!("{command} --null NIL"), "abc\nNIL\n").ok();
    assert_eq!(lines, "107\nany\n");
    for key in [
        r"a\x62c",
        "--key-format hex 616263",
        "--key-format base64 YWJj",
    ] {
        assert_eq!(printed(shared(), &format!("{command} {key}")), "107");
    }
    let bad = run(shared(), &format!("{command} --key-format hex"), "00\nx\n");
    assert!(bad.failed(1).contains("line 2: expected pairs"));
    let table = run(shared(), "topics partition-of -p 3", "\x1b[2J\n").ok();
    assert!(table.contains(r"\x1b[2J"), "{table}");
    run(shared(), "topics partition-of -p 0 k", "").failed(2);
}

#[test]
fn produce_prints_where_each_record_went() {
    shared().topic("keys-offsets", 7);
    let produce = |options: &str, input: &str| {
        let command = format!("produce keys-offsets -K : --print-offsets{options}");
        run(shared(), &command, input).ok()
    };
    let lines = "key-1:a\nkey-0:b\nkey-1:c\n";
    assert_eq!(
        produce("", lines),
        "5\t0\tkey-1\n0\t0\tkey-0\n5\t1\tkey-1\n"
    );
    assert_eq!(
        produce(" --batch-bytes 1", lines),
        "5\t2\tkey-1\n0\t1\tkey-0\n5\t3\tkey-1\n"
    );
    assert_eq!(
        serde_json::from_str::<Value>(&produce(" --json -p 5", "v\n")).unwrap(),
        json!({"topic": "keys-offsets", "partition": 5, "offset": 4, "key": null, "line": 1})
    );
    assert_eq!(produce(" --acks 0 -p 2", "v\n"), "2\t-\n");
}

#[test]
fn consume_stops_before_an_offset_or_a_time() {
    ten_records(shared(), "keys-range");
    for (options, expected) in [
        ("-o 5:8", "5 6 7"),
        ("-o :2", "0 1"),
        ("-o 8:100", "8 9"),
        ("-o 8:end", "8 9"),
        ("--from -4 --until -2", "6 7"),
        ("--until -20", ""),
        ("--until @1700000002000", "0 1"),
        ("--from 8 --until @1700000002000", ""),
        ("-o @1700000003000:1700000005001", "3 4 5"),
        ("-o @2023-11-14T22:13:27Z:2s", "7 8"),
        ("-o @1700000008:2024-01-01", "8 9"),
    ] {
        let command = format!("consume keys-range {options}");
        assert_eq!(printed(shared(), &command), expected, "{options}");
    }
    for (options, error) in [
        ("-o 5:5", "the end is not after the start"),
        ("-o 1:5 --until 7", "both --from and --until"),
        ("-o 11:20", "has no offset 11: it ends before 10"),
    ] {
        let said = run(shared(), &format!("consume keys-range {options}"), "").failed(1);
        assert!(said.contains(error), "{said}");
    }
}

#[test]
fn consume_prints_and_counts_only_the_wanted_keys() {
    ten_records(shared(), "keys-filter");
    let consume = |options: &str| printed(shared(), &format!("consume keys-filter {options}"));
    assert_eq!(consume("-k odd -n 3"), "1 3 5");
    assert_eq!(consume(r"-k \x6fdd -k even -o :3"), "0 1 2");
    assert_eq!(consume("-k od -e"), "");
    let produce = "produce keys-filter -K : --key-format int64";
    run(shared(), produce, "7:seven\n8:eight\n").ok();
    assert_eq!(consume("-k 7 --key-format int64 -o 10:end"), "seven");
}

#[test]
fn a_group_commits_nothing_past_the_end() {
    let directory = Directory::new();
    let broker = start(&directory);
    let consume = |options: &str| printed(&broker, &format!("consume t -g g {options}"));
    assert_eq!(consume("--until 3"), "0 1 2");
    assert_eq!(consume("--until 2"), "");
    assert_eq!(consume("--until @1700000005000"), "3 4");
    assert_eq!(consume("--exit"), "5 6 7 8 9");
}

#[test]
fn a_group_skips_unprinted_records_only_on_request() {
    let directory = Directory::new();
    let broker = start(&directory);
    let consume = |options: &str| run(&broker, &format!("consume t -g g {options}"), "");
    for options in ["-k odd", "-f yaml", "--format=", "-f %%v"] {
        let refusal = consume(&format!("-e {options}")).failed(1);
        assert!(refusal.contains("--commit-unprinted"), "{refusal}");
    }
    let first: Value = serde_json::from_str(&consume("-n 1 -f json").ok()).unwrap();
    assert_eq!(first["value"], "0");
    assert_eq!(consume("-n 2 -k odd --commit-unprinted").ok(), "1\n3\n");
    assert_eq!(consume("-n 3 -f . --commit-unprinted").ok(), "...");
    assert_eq!(consume("-e -f %v,").ok(), "7,8,9,");
}

#[test]
fn a_group_is_told_of_records_that_were_deleted_before_it_read_them() {
    let directory = Directory::new();
    let broker = start(&directory);
    assert_eq!(printed(&broker, "consume t -g g -n 2"), "0 1");
    run(&broker, "topics delete-records t --before 8 --force", "").ok();
    let resumed = run(&broker, "consume t -g g -e", "");
    assert_eq!(resumed.out, "8\n9\n");
    let told = "at offset 2, but the records up to offset 7 were deleted before they were read; it continues at 8";
    assert!(resumed.err.contains(told), "{}", resumed.err);
}

#[test]
fn a_share_group_accepts_no_unprinted_record() {
    let directory = Directory::new();
    let broker = start(&directory);
    let earliest = "configs alter group q --set share.auto.offset.reset=earliest";
    run(&broker, earliest, "").ok();
    let consume = |options: &str| run(&broker, &format!("consume t --share-group q {options}"), "");
    consume("-n 1 -f yaml").failed(1);
    consume("-n 1 -o :5").failed(2);
    consume("-n 1 --until 5").failed(2);
    consume("-n 1 -k odd --commit-unprinted").failed(2);
    let first: Value = serde_json::from_str(&consume("-n 1 -f json").ok()).unwrap();
    assert_eq!(first["value"], "0");
}

#[test]
fn a_partitioner_overrides_the_partitions_of_json_input() {
    let broker = shared();
    broker.topic("keys-copy", 6);
    let produced = |options: &str, partition: &str| {
        let line = |key| format!("{{\"key\":\"{key}\",\"value\":\"v\"{partition}}}\n");
        let command = format!("produce keys-copy --input json --print-offsets --json{options}");
        let receipts = run(broker, &command, &String::from_iter((0..12).map(line))).ok();
        let receipts = receipts
            .lines()
            .map(|it| serde_json::from_str::<Value>(it).unwrap());
        Vec::from_iter(receipts.map(|it| it["partition"].as_i64().unwrap()))
    };
    assert_eq!(produced("", ",\"partition\":1"), [1; 12]);
    assert_eq!(
        produced(" --partitioner murmur2", ",\"partition\":1"),
        produced("", "")
    );
}
