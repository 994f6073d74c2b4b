//! Records that the source deletes leave the copy, and a copy is never less durable than its source.

use super::{Site, mirrored};
use crate::create_acls::AUTHORIZER;
use crate::delete_records::{delete, earliest};
use crate::erased_segments::{PROMPTLY, stored};
use crate::members::until;
use crate::records::{batch, large, values};
use crate::three::Three;
use std::fs;

impl Site {
    fn log_start(&self) -> i64 {
        earliest(&mut self.client(), &self.topic("t")).0
    }

    fn setting(&self, name: &str) -> String {
        let described = self.json(&format!("configs describe topic t -p {name}"));
        let value = described["configs"][0]["properties"][0]["value"].as_str();
        value.unwrap().to_owned()
    }
}

#[test]
fn copy_follows_the_log_start_while_it_runs_and_at_the_promotion() {
    let (source, copy) = mirrored(&["a", "b", "c"]);
    delete(&mut source.client(), &source.topic("t"), 1);
    until(|| copy.log_start(), |start| *start == 1);
    delete(&mut source.client(), &source.topic("t"), 2);
    copy.run("mirror promote site --wait 30s").ok();
    assert_eq!(copy.log_start(), 2);
    assert_eq!(values(copy.log("t", 0, 2)), ["c"]);
}

#[test]
fn copy_erases_part_of_a_batch_too_and_equals_its_source_meanwhile() {
    let (source, mut copy) = (Site::start(&PROMPTLY), Site::start(&[]));
    let topic = source.broker().topic("t", 1);
    source.client().append(&topic, 0, batch(&["a", "b", "c"]));
    copy.mirror(&source, "--topics t");
    copy.await_equal(&source, "t", 0);
    delete(&mut source.client(), &topic, 2);
    until(
        || stored(source.broker(), &topic),
        |offsets| offsets == &[2],
    );
    until(|| copy.log_start(), |start| *start == 2);
    assert_eq!(stored(copy.broker(), &topic), [0, 1, 2]);
    copy.run("mirror verify site").ok();
    copy.settings.extend(PROMPTLY.map(String::from));
    copy.restart();
    until(|| stored(copy.broker(), &topic), |offsets| offsets == &[2]);
}

#[test]
fn copy_keeps_the_first_segment_that_the_source_has_lost() {
    let (mut source, copy) = (Site::start(&[]), Site::start(&[]));
    let topic = source
        .broker()
        .topic_with("t", 1, &[("segment.bytes", "1048576")]);
    for _ in 0..3 {
        source.client().append(&topic, 0, large(600_000));
    }
    copy.mirror(&source, "--topics t");
    until(
        || copy.run("consume t --exit --format %o").out,
        |offsets| offsets.contains('2'),
    );
    let first = source
        .broker()
        .partition(&topic, 0)
        .join("00000000000000000000.log");
    source.broker.take().unwrap().stop();
    fs::remove_file(first).unwrap();
    source.restart();
    copy.await_remark("the source has lost offsets 0 to 0 of t-0");
    assert_eq!((source.log_start(), copy.log_start()), (1, 0));
    delete(&mut source.client(), &topic, 2);
    copy.run("mirror promote site --wait 30s").ok();
    assert_eq!(copy.log_start(), 2);
}

#[test]
fn copy_with_a_retention_of_its_own_keeps_what_the_source_deletes() {
    let (source, copy) = (Site::start(&[]), Site::start(&[]));
    let topic = source.broker().topic("t", 1);
    source.append("t", &["a", "b"]);
    copy.mirror(&source, "--topics t -c retention.ms=-1");
    copy.await_equal(&source, "t", 0);
    delete(&mut source.client(), &topic, 1);
    copy.run("mirror promote site --wait 30s").ok();
    assert_eq!(values(copy.log("t", 0, 0)), ["a", "b"]);
}

#[test]
fn failback_keeps_the_history_that_the_new_site_lacks() {
    let (first, second) = mirrored(&["a", "b"]);
    delete(&mut second.client(), &second.topic("t"), 1);
    second.run("mirror failover site").ok();
    first.mirror(&second, "--topics t --failback");
    first.run("mirror promote site --wait 30s").ok();
    assert_eq!(values(first.log("t", 0, 0)), ["a", "b"]);
}

#[test]
fn durability_settings_follow_unless_they_are_the_weakest() {
    let source = Site::start(&[]);
    let copy = Site::start(&[
        "log.flush.interval.ms=7000",
        "unclean.leader.election.enable=true",
    ]);
    let settings = [("flush.messages", "1"), ("min.insync.replicas", "2")];
    source.broker().topic_with("t", 1, &settings);
    source.append("t", &["a"]);
    copy.mirror(&source, "--topics t");
    copy.run("mirror promote site --wait 30s").ok();
    for (name, value) in settings {
        assert_eq!(copy.setting(name), value);
    }
    assert_eq!(copy.setting("unclean.leader.election.enable"), "false");
    assert_eq!(copy.setting("flush.ms"), "7000");
}

#[test]
fn copy_with_fewer_replicas_lowers_min_insync_replicas_to_no_less_than_two() {
    let (source, copy) = (Three::start(&[]), Site::start(&[]));
    source
        .run("topics create t -p 1 -r 3 -c min.insync.replicas=3", "")
        .ok();
    let port = source.broker(1).port();
    copy.run(&format!(
        "mirror create site --source 127.0.0.1:{port} --topics t"
    ))
    .ok();
    copy.topic("t");
    copy.run("mirror promote site --wait 30s").ok();
    assert_eq!(copy.setting("min.insync.replicas"), "2");
}

#[test]
fn topic_with_unknown_settings_is_copied_only_with_a_cleanup_policy() {
    let (source, copy) = (Site::start(&AUTHORIZER), Site::start(&[]));
    source.broker().topic("t", 1);
    source.put("t", "key", Some("a"));
    for acl in [
        "--allow ANONYMOUS --operation all",
        "--deny ANONYMOUS --operation describe-configs",
    ] {
        source.run(&format!("acls add {acl} --topic t")).ok();
    }
    until(
        || source.run("configs describe topic t").code,
        |code| *code == 1,
    );
    copy.mirror(&source, "--topics t");
    copy.await_remark("t is not mirrored, because its settings are unknown");
    assert_eq!(copy.run("mirror promote site --wait 1s").code, 3);
    assert!(
        !copy
            .run("topics list")
            .ok()
            .lines()
            .any(|line| line.starts_with("t "))
    );

    copy.run("mirror alter site -c cleanup.policy=compact").ok();
    copy.await_equal(&source, "t", 0);
    assert_eq!(copy.setting("cleanup.policy"), "compact");
}
