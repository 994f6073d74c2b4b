//! A data directory that the first release has written is served: all that its commands said of it then is
//! said of it now.
//!
//! `released.tar.zst` (`tar --zstd -tf` lists it) holds the directory, `data/`, and what that release
//! answered about it, `said.json`: by the arguments of each command the lines of its output, without
//! epochs and ages. There are topics of several settings, one of them compacted, one without its first
//! records, one deleted; records of every codec; groups of both protocols with what they have committed;
//! quotas; a setting of all brokers.

use crate::broker::{Broker, Directory};
use crate::command_line::run_at;
use crate::describe_client_quotas::{ANY, NAME, found};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// Nothing in it may age while years pass.
pub const AGELESS: [&str; 4] = [
    "log.cleaner.enable=false",
    "log.retention.ms=-1",
    "offsets.retention.minutes=2147483647",
    "num.shards=2",
];

#[test]
fn what_the_first_release_has_written_is_served() {
    let directory = Directory::new();
    let archive = zstd::decode_all(&include_bytes!("released.tar.zst")[..]).expect("sound");
    unpack(&archive, directory.path());
    let said = fs::read_to_string(directory.path().join("said.json")).expect("text");
    let said: Value = serde_json::from_str(&said).expect("JSON");
    for _ in 0..2 {
        let broker = Broker::start(&directory, &AGELESS);
        for (command, then) in said.as_object().expect("by command") {
            let arguments: Vec<&str> = command.split(' ').chain(["--json"]).collect();
            let now = run_at(&broker, &arguments, b"").ok();
            let now = serde_json::Deserializer::from_str(&now).into_iter();
            let now: Vec<Value> = now.map(|value| value.expect("JSON")).collect();
            still_says(then, &Value::Array(now), command);
        }
        let quotas = |filter: &[_]| found(&mut broker.client(), filter);
        assert_eq!(
            quotas(&[("user", NAME, Some("alice")), ("client-id", ANY, None)]),
            [(
                "client-id=app,user=alice".to_owned(),
                vec![
                    ("consumer_byte_rate".to_owned(), 2_097_152.0),
                    ("producer_byte_rate".to_owned(), 1_048_576.0),
                ]
            )]
        );
        let of_all = [(
            "client-id=<default>".to_owned(),
            vec![("request_percentage".to_owned(), 150.0)],
        )];
        assert_eq!(quotas(&[("client-id", ANY, None)]), of_all);
        broker.stop();
    }
}

/// What was said then is there now; more may be said.
pub fn still_says(then: &Value, now: &Value, place: &str) {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            for (key, then) in then {
                let now = now.get(key).unwrap_or(&Value::Null);
                still_says(then, now, &format!("{place} {key}"));
            }
        }
        (Value::Array(then), Value::Array(now)) => {
            assert_eq!(then.len(), now.len(), "{place}: {now:?}");
            for (at, (then, now)) in then.iter().zip(now).enumerate() {
                still_says(then, now, &format!("{place} {at}"));
            }
        }
        (then, now) => assert_eq!(then, now, "{place}"),
    }
}

/// Unpacks a tar archive of short names (POSIX ustar).
pub fn unpack(archive: &[u8], into: &Path) {
    const BLOCK: usize = 512;
    let mut at = 0;
    while archive[at] != 0 {
        let header = &archive[at..at + BLOCK];
        let text = |from: usize, to: usize| {
            let field = header[from..to].split(|byte| *byte == 0).next();
            std::str::from_utf8(field.unwrap_or_default()).expect("text")
        };
        let size = usize::from_str_radix(text(124, 136).trim(), 8).expect("octal");
        let path = into.join(text(0, 100));
        let content = &archive[at + BLOCK..at + BLOCK + size];
        match header[156] {
            b'5' => fs::create_dir_all(path).expect("a directory"),
            _ => fs::write(path, content).expect("a file"),
        }
        at += BLOCK + size.next_multiple_of(BLOCK);
    }
}
