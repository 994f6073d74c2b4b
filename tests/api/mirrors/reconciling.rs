//! No group skips a record, a refused command deletes nothing, and a mirror removes only what it has created.

use super::{Site, mirrored};
use crate::create_acls::AUTHORIZER;
use crate::delete_records::delete;
use crate::members::{Member, commit, subscription, until};
use crate::transactor::Transactor;
use millstream::wire::ErrorCode;

impl Site {
    fn commit(&self, group: &str, offset: i64) {
        commit(&mut self.client(), group, &self.topic("t"), &[(0, offset)]);
    }

    fn await_offset(&self, group: &str, offset: i64) {
        until(|| self.offset(group, "t"), |it| *it == offset);
    }

    pub(super) fn await_remark(&self, text: &str) {
        until(
            || self.run("mirror status site").ok(),
            |it| it.contains(text),
        );
    }
}

#[test]
fn offset_is_copied_beside_members_of_other_topics_and_reported_beside_its_own() {
    let (source, copy) = mirrored(&["a", "b", "c"]);
    let [mut elsewhere, mut early] = ["elsewhere", "early"].map(|id| Member::of(copy.broker(), id));
    elsewhere.metadata = subscription(&["moved"]);
    elsewhere.settle(b"");
    early.settle(b"");
    source.commit("elsewhere", 1);
    source.commit("early", 1);
    copy.await_offset("elsewhere", 1);
    assert_eq!(
        [elsewhere.heartbeat(), early.heartbeat()],
        [ErrorCode::NONE; 2]
    );
    until(|| copy.metric("millstream_mirror_problems"), |it| *it > 0.0);

    let expected = "\"early\" has members here but no offset in t-0";
    let refused = copy.run("mirror promote site --wait 30s").failed(1);
    assert!(refused.contains(expected), "{refused}");
    let report = copy.json("mirror failover site");
    assert!(
        report["warnings"][0].as_str().unwrap().contains(expected),
        "{report}"
    );
}

#[test]
fn offsets_return_with_a_deleted_topic_and_a_restart_rewinds_no_consumer() {
    let (source, mut copy) = mirrored(&["a", "b", "c"]);
    source.commit("g", 2);
    copy.await_offset("g", 2);
    source.commit("g", 1);
    copy.await_offset("g", 1);
    copy.run("topics delete t").ok();
    copy.await_equal(&source, "t", 0);
    copy.await_offset("g", 1);

    copy.commit("g", 3);
    copy.restart();
    copy.await_remark("has read further in t-0");
    assert_eq!(copy.offset("g", "t"), 3);
}

#[test]
fn groups_get_the_log_start_while_an_open_transaction_stalls_their_offsets() {
    let (source, copy) = mirrored(&["a", "b"]);
    let mut writer = Transactor::new(source.broker(), "writer");
    assert_eq!(writer.produce(12, &source.topic("t"), 0), ErrorCode::NONE);
    for group in ["old", "new"] {
        source.commit(group, 1);
        copy.await_offset(group, 0);
    }
    until(
        || copy.metric("millstream_mirror_offsets_lag_seconds"),
        |it| *it >= 3.0,
    );
    assert_eq!(writer.end(5, true), ErrorCode::NONE);
    copy.await_offset("new", 1);
}

#[test]
fn promotion_without_records_that_the_source_has_needs_force() {
    let (source, copy) = mirrored(&["a", "b", "c"]);
    source.commit("g", 1);
    delete(&mut copy.client(), &copy.topic("t"), 2);
    let refused = copy
        .run("mirror promote site --no-verify --wait 30s")
        .failed(1);
    assert!(refused.contains("offsets 0 to 1 of t-0"), "{refused}");
    let forced = copy.json("mirror promote site --force --wait 30s");
    assert_eq!(forced["losses"].as_array().unwrap().len(), 1, "{forced}");
    assert_eq!(copy.offset("g", "t"), 2);
}

#[test]
fn promotion_names_expired_records_that_all_groups_have_read() {
    let (source, copy) = mirrored(&["a", "b", "c"]);
    source.commit("g", 2);
    delete(&mut copy.client(), &copy.topic("t"), 2);
    let promoted = copy.json("mirror promote site --no-verify --wait 30s");
    let notes = promoted["notes"].to_string();
    assert!(notes.contains("offsets 0 to 1 of t-0"), "{promoted}");
}

#[test]
fn failover_raises_an_offset_that_the_log_start_has_passed() {
    let (mut source, copy) = mirrored(&["a", "b", "c"]);
    source.commit("g", 1);
    copy.await_offset("g", 1);
    source.kill();
    delete(&mut copy.client(), &copy.topic("t"), 2);
    copy.run("mirror failover site").ok();
    assert_eq!(copy.offset("g", "t"), 2);
}

#[test]
fn failback_keeps_its_retention_after_a_refused_and_an_interrupted_promotion() {
    let (mut first, second) = mirrored(&["a", "b"]);
    second.run("mirror failover site").ok();
    second
        .run("configs alter topic t --set retention.ms=4560000")
        .ok();
    second.commit("g", 1);
    first.mirror(&second, "--topics t --failback");
    first.await_offset("g", 1);
    first.commit("g", 2);
    first.run("mirror promote site --wait 30s").failed(1);
    first
        .run("configs alter broker default --set millstream.mirror.site.state=closing")
        .ok();
    first.await_remark("closing");
    first.run("mirror resume site").ok();

    first.restart();
    first.await_remark("retention.ms of t does not follow");
    first.await_remark("has read further in t-0");
    assert_eq!(first.json("mirror status site")["failback"], true);
    assert!(
        !first
            .run("configs describe topic t")
            .ok()
            .contains("4560000")
    );
}

#[test]
fn only_acls_that_the_mirror_has_created_are_deleted_even_across_a_restart() {
    let settings = [AUTHORIZER[0], "super.users=User:ANONYMOUS"];
    let (source, mut copy) = (Site::start(&settings), Site::start(&settings));
    let change = |site: &Site, verb: &str, user: &str| {
        site.run(&format!(
            "acls {verb} --allow-principal User:{user} --operation Read --topic t"
        ))
        .ok()
    };
    source.broker().topic("t", 1);
    for (site, user) in [
        (&source, "copied"),
        (&source, "shared"),
        (&copy, "shared"),
        (&copy, "own"),
    ] {
        change(site, "add", user);
    }
    copy.mirror(&source, "--topics t --acls");
    until(
        || copy.run("acls list").out,
        |it| it.contains("User:copied"),
    );
    copy.kill();
    change(&source, "remove", "shared");
    change(&source, "remove", "copied");
    copy.restart();
    let listed = until(
        || copy.run("acls list").ok(),
        |it| !it.contains("User:copied"),
    );
    assert!(
        listed.contains("User:shared") && listed.contains("User:own"),
        "{listed}"
    );
    copy.await_remark("unless the mirror has created them: 2");
}

#[test]
fn reset_during_a_restart_is_copied_unless_a_consumer_has_joined_here() {
    let (source, mut copy) = mirrored(&["a", "b", "c"]);
    for (site, group) in [(&source, "reset"), (&source, "moved"), (&copy, "moved")] {
        let mut member = Member::of(site.broker(), group);
        member.settle(b"");
        assert_eq!(member.commit(&site.topic("t"), &[(0, 3)]), ErrorCode::NONE);
        assert_eq!(member.leave(), ErrorCode::NONE);
    }
    copy.await_offset("reset", 3);
    copy.kill();
    source.commit("reset", 1);
    source.commit("moved", 1);
    copy.restart();
    copy.await_offset("reset", 1);
    copy.await_remark("\"moved\" has read further");
    assert_eq!(copy.offset("moved", "t"), 3);
}

#[test]
fn failover_warns_of_a_group_that_an_earlier_coordinator_has_found() {
    let (mut source, mut copy) = mirrored(&["a", "b", "c"]);
    copy.commit("g", 3);
    source.commit("g", 1);
    copy.await_remark("has read further");
    source.kill();
    copy.restart();
    let warnings = copy.json("mirror failover site")["warnings"].to_string();
    assert!(warnings.contains("has read further in t-0"), "{warnings}");
}

#[test]
fn promotion_waits_until_a_failback_has_truncated() {
    let (first, second) = mirrored(&["a"]);
    second.run("mirror failover site").ok();
    first.append("t", &["diverged"]);
    second.append("t", &["b"]);
    let mut reader = Member::of(first.broker(), "g");
    reader.settle(b"");
    assert_eq!(reader.commit(&first.topic("t"), &[(0, 2)]), ErrorCode::NONE);
    first.mirror(&second, "--topics t --failback");
    first.await_remark("stop its members");
    let waited = first.run("mirror promote site --wait 1s");
    assert!(!waited.err.contains("differs"), "{}", waited.err);
    reader.leave();
    first.run("mirror promote site --wait 30s").ok();
    assert_eq!(first.log("t", 0, 0), second.log("t", 0, 0));
}
