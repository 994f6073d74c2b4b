//! Topics that hold records from before Kafka 0.11: served as Kafka serves them.

use crate::broker::{BINARY, Broker, Directory};
use crate::command_line::run_at;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Three records in a compressed message of format 1, as kafka-clients 4.4.0 writes it.
const COMPRESSED: &str = "000000000000002a00000064db300a1d01010000015d3ef79807ffffffff0000004e1f8b08000000000000ff6360\
    8003896f2abf3d19810cc658bbef3340228c8920c2102a0f92125f10e1ff14ae86fd3f1080384650254c2025abfe\
    ccba0257c20c622483d401009c1110e16a000000";
/// A message of format 0: key "a", value "1".
pub const PLAIN: &str = "00000000000000280000001056cf205f000000000001610000000131";

/// The message, with its last record at this offset: no CRC covers that.
pub fn at(offset: i64, digits: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits");
    let mut bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes
}

fn offline(arguments: &[&str], path: &Path) -> String {
    let output = Command::new(BINARY).args(arguments).arg(path).output();
    let output = output.expect("the binary runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn records_of_old_formats_are_served_beside_new_ones() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let run = |broker: &Broker, line: &str, input: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        run_at(broker, &words, input.as_bytes()).ok()
    };
    run(&broker, "topics create t -p 1 -c retention.ms=-1", "");
    broker.stop();
    let partition = directory.data().join("t-0");
    let log = partition.join("00000000000000000000.log");
    let old = [at(0, PLAIN), at(3, COMPRESSED), at(4, PLAIN)].concat();
    fs::write(&log, &old).expect("it is written");
    let broker = Broker::start(&directory, &["num.shards=1"]);
    run(&broker, "produce t", "new\n");
    let read = |from: &str| run(&broker, &format!("consume t -e -s offset -o {from}"), "");
    assert_eq!(read("beginning"), "0\t1\n1\t1\n2\t2\n3\t\n4\t1\n5\tnew\n");
    assert_eq!(read("2"), "2\t2\n3\t\n4\t1\n5\tnew\n");
    assert_eq!(read("@1500000000005"), "2\t2\n3\t\n4\t1\n5\tnew\n");
    broker.stop();
    assert!(fs::read(&log).expect("it is read").starts_with(&old));
    let verified = offline(&["log", "verify"], &partition);
    assert!(verified.contains("batches 4, records 6"), "{verified}");
    let shown = offline(&["log", "dump", "-r"], &log);
    assert!(shown.contains("batch 1-3 at 28"), "{shown}");
    assert!(
        shown.contains("codec gzip") && shown.contains("format 1"),
        "{shown}"
    );
}
