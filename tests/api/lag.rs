//! On generated logs, the metrics, the command line, `doctor` and the console agree with a model of a group's lag.

use crate::behaviours::left_behind::{
    self, emptied, marker, plain, thinned, time_of, transactional,
};
use crate::broker::{Broker, Directory, free_port};
use crate::command_line::run_at;
use crate::delete_records::delete;
use crate::http_listener::console_token;
use crate::members::{Member, all_loaded, commit, find, until};
use crate::metrics::ask;
use crate::records::now_ms;
use millstream::wire::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A compacted log with transactions, which ends with markers.
#[derive(Default)]
struct Log {
    batches: Vec<Vec<u8>>,
    /// The timestamp of each record that a consumer gets.
    records: BTreeMap<i64, i64>,
    offsets: Range<i64>,
}

/// The lag in offsets, and the timestamp of the first waiting record.
type Expected = (Option<i64>, Option<i64>);

impl Log {
    fn generate(random: &mut fastrand::Rng) -> Log {
        let mut log = Log::default();
        for producer in 1..=8 {
            let base = log.offsets.end;
            let (batches, records, length) = match random.u8(..4) {
                _ if producer == 8 => {
                    let of = |at, id| transactional(at, (id, 0, 0), &["v"]);
                    let markers = [marker(base + 2, 8, 0, true), marker(base + 3, 9, 0, true)];
                    log.records.insert(base + 1, time_of(base + 1));
                    ([[of(base, 8), of(base + 1, 9)], markers].concat(), 1, 4)
                }
                0 => (vec![plain(base, &["v"; 3])], 3, 3),
                1 => (vec![thinned(base, base + 2, "v")], 1, 3),
                2 => (vec![emptied(base, base + 1, (producer, 0, 0))], 0, 2),
                _ => {
                    let data = transactional(base, (producer, 0, 0), &["v"; 2]);
                    (vec![data, marker(base + 2, producer, 0, true)], 2, 3)
                }
            };
            log.batches.extend(batches);
            log.records
                .extend((base..base + records).map(|offset| (offset, time_of(base))));
            log.offsets.end += length;
        }
        log.offsets.start = random.i64(3..8);
        log
    }

    fn lag(&self, committed: i64) -> Expected {
        let next = committed.max(self.offsets.start);
        match self.records.range(next..).next() {
            _ if committed > self.offsets.end => (None, None),
            Some((_, time)) => (Some(self.offsets.end - next), Some(*time)),
            None => (Some(0), None),
        }
    }
}

/// Compares what a tool says of each group, as the lag in offsets and in seconds. A group is named after its offset.
fn assert_agrees(
    log: &Log,
    tool: &str,
    said: impl FnOnce() -> BTreeMap<i64, (Option<i64>, Option<f64>)>,
) {
    let (before_ms, said, after_ms) = (now_ms(), said(), now_ms());
    for committed in 0..log.offsets.end + 3 {
        let (records, time) = log.lag(committed);
        let (said_records, seconds) = said.get(&committed).copied().unwrap_or_default();
        let age_ms = seconds.map(|seconds| (seconds * 1e3).round() as i64);
        assert_eq!(said_records, records, "{tool} at {committed}");
        match time {
            Some(time) => assert!(
                age_ms.is_some_and(|age| (before_ms..=after_ms).contains(&(time + age))),
                "{tool} at {committed}: {age_ms:?}"
            ),
            None => assert_eq!(age_ms, records, "{tool} at {committed}"),
        }
    }
}

pub fn document(broker: &Broker, arguments: &str) -> Value {
    let ran = run_at(broker, &Vec::from_iter(arguments.split(' ')), b"");
    serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("{}", ran.err))
}

fn offset_of(group: &Value) -> i64 {
    group.as_str().unwrap().parse().unwrap()
}

fn described(broker: &Broker) -> BTreeMap<i64, (Option<i64>, Option<f64>)> {
    let document = document(broker, "groups describe --all-groups --offsets --json");
    let groups = document["groups"].as_array().unwrap().iter().map(|group| {
        let row = &group["offsets"][0];
        (
            offset_of(&group["group"]),
            (row["lag"].as_i64(), row["lag_seconds"].as_f64()),
        )
    });
    groups.collect()
}

fn scraped(broker: &Broker) -> BTreeMap<i64, (Option<i64>, Option<f64>)> {
    let mut lags: BTreeMap<i64, (Option<i64>, Option<f64>)> = BTreeMap::new();
    for line in ask(broker.metrics_port(), b"GET /metrics HTTP/1.0\r\n\r\n").lines() {
        let Some((name, rest)) = line.split_once("{consumergroup=\"") else {
            continue;
        };
        let lag = lags
            .entry(rest.split('"').next().unwrap().parse().unwrap())
            .or_default();
        let value: f64 = rest.rsplit(' ').next().unwrap().parse().unwrap();
        match name {
            "kafka_consumergroup_lag" => lag.0 = Some(value as i64),
            "kafka_consumergroup_lag_seconds" => lag.1 = Some(value),
            _ => {}
        }
    }
    lags
}

pub fn console(broker: &Broker, name: &str, body: &Value) -> Value {
    let (token, body) = (console_token(broker), body.to_string());
    let request = format!(
        "POST /console/api/{name} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nX-Millstream-Session: {token}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let response = ask(broker.metrics_port(), request.as_bytes());
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn start_with_metrics(directory: &Directory) -> Broker {
    let listener = format!("millstream.metrics.listener=127.0.0.1:{}", free_port());
    Broker::start(
        directory,
        &[
            "num.shards=1",
            "group.initial.rebalance.delay.ms=0",
            &listener,
        ],
    )
}

#[test]
fn every_tool_has_the_lag_of_the_model() {
    for seed in 0..3 {
        println!("seed {seed}");
        let log = Log::generate(&mut fastrand::Rng::with_seed(seed));
        let (directory, end) = (Directory::new(), log.offsets.end);
        let segments = [(0, log.batches.clone()), (end, Vec::new())];
        let (broker, topic) = left_behind::start(&directory, &segments, Some(end));
        let keep = "configs alter topic t --set retention.ms=36500d";
        run_at(&broker, &Vec::from_iter(keep.split(' ')), b"").ok();
        let mut client = broker.client();
        assert_eq!(
            delete(&mut client, &topic, log.offsets.start).0,
            ErrorCode::NONE
        );
        for offset in 0..end + 3 {
            until(
                || find(&mut client, &offset.to_string()),
                |error| error.is_none(),
            );
            commit(&mut client, &offset.to_string(), &topic, &[(0, offset)]);
        }
        assert_agrees(&log, "the command line", || described(&broker));

        broker.stop();
        let broker = start_with_metrics(&directory);
        all_loaded(&broker);
        // A scrape gets past one run of batches without records, and the next goes on from there.
        until(
            || scraped(&broker),
            |lags| (0..=end).all(|offset| lags.get(&offset).is_some_and(|lag| lag.1.is_some())),
        );
        assert_agrees(&log, "the metrics", || scraped(&broker));
        assert_agrees(&log, "the command line with the metrics", || {
            described(&broker)
        });
        assert_agrees(&log, "the console", || {
            let groups = (0..end + 3).map(|offset| {
                let group = console(&broker, "group", &json!({ "group": offset.to_string() }));
                let seconds = group["table"]["rows"][0]["lag_ms"]
                    .as_f64()
                    .map(|ms| ms / 1e3);
                (offset, (group["lag"].as_i64(), seconds))
            });
            groups.collect()
        });
        for row in console(&broker, "groups", &json!({}))["rows"]
            .as_array()
            .unwrap()
        {
            assert_eq!(
                row["lag"].as_i64(),
                log.lag(offset_of(&row["id"])).0,
                "{row}"
            );
        }
        let report = document(&broker, "doctor -i 1 --json");
        let named = |kind: &str| {
            let findings = report["findings"].as_array().unwrap().iter();
            BTreeSet::from_iter(
                findings
                    .filter(|it| it["kind"] == kind)
                    .map(|it| offset_of(&it["name"])),
            )
        };
        assert_eq!(
            named("offset_beyond_end"),
            BTreeSet::from([end + 1, end + 2])
        );
        assert_eq!(
            named("unread_records_deleted"),
            BTreeSet::from_iter(0..log.offsets.start - 1)
        );
    }
}

#[test]
fn an_assigned_partition_without_a_commit_has_an_unknown_lag() {
    let directory = Directory::new();
    let broker = start_with_metrics(&directory);
    let (topic, mut client) = (broker.topic("t", 3), broker.client());
    for index in [0, 1] {
        client.append(&topic, index, crate::records::batch(&["a", "b"]));
    }
    until(|| find(&mut client, "g"), |error| error.is_none());
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: vec![ConsumerProtocolTopic {
            topic: "t".into(),
            partitions: vec![0, 1, 2],
        }],
        user_data: None,
    };
    let mut member = Member::of(&broker, "g");
    member.settle(&assignment.to_bytes(0).unwrap());
    assert_eq!(member.commit(&topic, &[(0, 1)]), ErrorCode::NONE);

    let lags = |rows: &Value| {
        Value::from_iter(
            rows.as_array()
                .unwrap()
                .iter()
                .map(|row| row["lag"].clone()),
        )
    };
    let described = document(&broker, "groups describe g --json");
    assert_eq!(
        lags(&described["groups"][0]["offsets"]),
        json!([1, null, 0])
    );
    let group = console(&broker, "group", &json!({ "group": "g" }));
    assert_eq!(lags(&group["table"]["rows"]), json!([1, null, 0]));
    for total in [&group, &console(&broker, "groups", &json!({}))["rows"][0]] {
        assert_eq!(
            (&total["lag"], &total["known_lag"]),
            (&Value::Null, &json!(1))
        );
    }
}
