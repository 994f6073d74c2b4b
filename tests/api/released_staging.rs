//! The directories of three voters written by release a0d8899c open with everything in them.
//!
//! `released_staging.tar.zst` holds the log directories `1/`, `2/` and `3/`, the directory store `bucket/`, the output of
//! that release's commands in `expected.json`, and the script that wrote them. There are schemas with the ids 1 to 4, a
//! local and a tiered topic with deleted records, and a running mirror. All voters were killed, so the last records of
//! `staged` and `durable` are only in their journals. The mirror's source, in `source/`, then took five more records,
//! and its group `billing` went from offset 12 to 22.

use crate::broker::{Broker, Directory};
use crate::command_line::run_at;
use crate::members::until;
use crate::released::AGELESS;
use crate::released_bucket::{run, start};
use crate::released_cluster::{assert_serves, take_nodes, unpack_archive};
use crate::voters::Voters;
use std::fs;

const ARCHIVE: &[u8] = include_bytes!("released_staging.tar.zst");
const REGISTRY: &str = "millstream.schema.registry.listener=127.0.0.1:0";

#[test]
fn released_voters_keep_their_staged_records_schemas_and_running_mirror() {
    let unpacked = unpack_archive(ARCHIVE);
    let (directories, expected) = take_nodes(&unpacked);
    let mut voters = Voters::on(directories.into());
    start(&mut voters, &unpacked, &[REGISTRY]);
    run(&voters, "cluster health --wait");
    assert_serves(voters.node(1), &expected);

    let schema = unpacked.path().join("note.avsc");
    fs::write(&schema, r#"{"type": "string"}"#).unwrap();
    let register = ["schemas", "register", "notes", schema.to_str().unwrap()];
    let registered = || run_at(voters.node(1), &register, b"").out;
    let registered = until(registered, |output| !output.is_empty());
    assert_eq!(registered, "registered version 1 of 'notes', id 5\n");

    let directory = Directory::new();
    fs::rename(unpacked.path().join("source"), directory.data()).unwrap();
    let source = Broker::start(&directory, &AGELESS);
    let address = format!("127.0.0.1:{}", source.port());
    run(&voters, &format!("mirror alter east --source {address}"));
    run(&voters, "mirror promote east");
    let unread = run(&voters, "consume orders --group billing --count 3");
    assert_eq!(unread, "order 22\norder 23\norder 24\n");
}
