//! A replay's memory does not grow with its journals.

use crate::broker::{BINARY, Directory};
use crate::command_line::Ran;
use crate::journal::files_with;
use crate::records::{batch, placed};
use millstream::batch::crc32c;
use millstream::log::partition_metadata_text;
use millstream::types::Uuid;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Command;

const TOPIC: Uuid = Uuid([7; 16]);
const PARTITIONS: u32 = 8;
/// Each takes a page, so the journal has 128 MiB.
const BATCHES: u32 = 4096;
const LIMIT_KIB: u32 = 48 * 1024;

/// Writes empty logs, and a journal with all their batches. Its second lap comes first, as after a wrap.
fn crash(data: &Path, has_ledger: bool) -> Vec<u8> {
    fs::create_dir_all(data).unwrap();
    fs::write(data.join("meta.properties"), "version=1\nversion=fenced\n").unwrap();
    let mut ledger = Vec::new();
    for partition in 0..PARTITIONS {
        let name = format!("t-{partition}");
        fs::create_dir(data.join(&name)).unwrap();
        fs::write(
            data.join(&name).join("partition.metadata"),
            partition_metadata_text(TOPIC),
        )
        .unwrap();
        fs::write(data.join(&name).join(super::SEGMENT), "").unwrap();
        let mut slot = [&[0, 0, 0, 1, 0, 0][..], name.as_bytes()].concat();
        slot.resize(508, 0);
        ledger.extend([&crc32c(&slot).to_be_bytes()[..], &slot].concat());
    }
    if has_ledger {
        fs::write(data.join("millstream.journal.00000001.ledger"), ledger).unwrap();
    }
    let template = batch(&[&"x".repeat(3900)]);
    let batch_at = |offset: u32| placed(template.clone(), offset.into(), 0);
    let mut journal =
        BufWriter::new(File::create(data.join("millstream.journal.00000001.0")).unwrap());
    for offset in (BATCHES / 4..BATCHES).chain(0..BATCHES / 4) {
        let bytes = batch_at(offset);
        for partition in 0..PARTITIONS {
            let entry = [
                &TOPIC.0[..],
                &partition.to_be_bytes(),
                &partition.to_be_bytes(),
                &1u32.to_be_bytes(),
                &0u64.to_be_bytes(),
                &(offset * bytes.len() as u32).to_be_bytes(),
                &(bytes.len() as u16).to_be_bytes(),
                &bytes,
            ]
            .concat();
            let mut page = [&crc32c(&entry[..42 + 21]).to_be_bytes()[..], &entry].concat();
            page.resize(4096, 0);
            journal.write_all(&page).unwrap();
        }
    }
    journal.flush().unwrap();
    Vec::from_iter((0..BATCHES).map(batch_at)).concat()
}

fn replay_under_limit(data: &Path) -> String {
    let script = format!("ulimit -d {LIMIT_KIB}; exec \"$0\" log replay \"$1\"");
    Ran::of(
        Command::new("sh")
            .args(["-c", &script, BINARY])
            .arg(data)
            .output()
            .unwrap(),
    )
    .ok()
}

#[test]
fn journal_larger_than_the_memory_is_replayed_with_and_without_its_ledger() {
    for has_ledger in [true, false] {
        let directory = Directory::new();
        let data = directory.data();
        let content = crash(&data, has_ledger);
        replay_under_limit(&data);
        for partition in 0..PARTITIONS {
            let segment = data.join(format!("t-{partition}")).join(super::SEGMENT);
            assert!(fs::read(segment).unwrap() == content, "t-{partition}");
        }
        assert_eq!(files_with(&data, "").len() as u32, PARTITIONS + 1);
    }
}

#[test]
fn journal_larger_than_the_memory_is_quarantined_in_order() {
    let directory = Directory::new();
    let data = directory.data();
    let content = crash(&data, true);
    for partition in files_with(&data, "t-") {
        fs::remove_dir_all(partition).unwrap();
    }
    replay_under_limit(&data);
    let entries = files_with(&data, "-unplaced-stray");
    assert_eq!(entries.len() as u32, PARTITIONS);
    for entry in entries {
        assert!(fs::read(entry.join(super::SEGMENT)).unwrap() == content);
    }
}
