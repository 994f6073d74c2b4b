//! Promotion, failover and failback.

use super::{Site, mirrored};
use crate::create_acls::AUTHORIZER;
use crate::members::{Member, commit, until};
use crate::records::{batch, headers, values};
use crate::schema_registry::{LISTENER, Registry};
use crate::transactor::Transactor;
use millstream::wire::ErrorCode;
use std::time::Duration;

#[test]
fn promotion_waits_for_transactions_and_opens_the_topics_with_the_last_offsets() {
    let (source, mut copy) = mirrored(&["a"]);
    let topic = source.topic("t");
    let mut writer = Transactor::new(source.broker(), "writer");
    assert_eq!(writer.produce(12, &topic, 0), ErrorCode::NONE);
    let refused = copy.run("mirror promote site --wait 2s").failed(3);
    assert!(refused.contains("open transaction"), "{refused}");
    assert_eq!(writer.end(5, true), ErrorCode::NONE);
    commit(&mut source.client(), "g", &topic, &[(0, 2)]);

    let promoted = copy.json("mirror promote site --wait 30s");
    assert_eq!(
        (&promoted["partitions"], &promoted["groups"]),
        (&1.into(), &1.into())
    );
    assert_eq!(copy.offset("g", "t"), 2);
    assert!(Transactor::new(copy.broker(), "writer").id > writer.id);
    copy.append("t", &["b"]);
    source.append("t", &["late"]);
    copy.restart();
    copy.append("t", &["c"]);
    assert_eq!(values(copy.log("t", 0, 3)), ["b", "c"]);
    let batches = headers(copy.log("t", 0, 2));
    assert!(batches[0].leader_epoch < batches[1].leader_epoch);
    assert!(
        !copy
            .run("configs describe topic t")
            .ok()
            .contains("millstream.mirror=")
    );
}

#[test]
fn failover_aborts_open_transactions_and_fences_their_producers() {
    let (mut source, copy) = mirrored(&["a"]);
    let mut writer = Transactor::new(source.broker(), "writer");
    assert_eq!(writer.produce(12, &source.topic("t"), 0), ErrorCode::NONE);
    copy.await_equal(&source, "t", 0);
    source.kill();

    let report = copy.json("mirror failover site");
    assert_eq!(report["partitions"][0]["end"], 2);
    assert!(report["partitions"][0]["timestamp_ms"].is_i64(), "{report}");
    assert_eq!(report["ended"][0]["producer_id"], writer.id);
    assert_eq!(report["ended"][0]["is_commit"], false);
    copy.append("t", &["b"]);
    writer.client = copy.client();
    assert_eq!(writer.stable(&copy.topic("t")), (4, vec![1]));
    assert_ne!(writer.produce(12, &copy.topic("t"), 1), ErrorCode::NONE);
}

#[test]
fn failover_completes_a_commit_whose_records_were_written_long_before_it() {
    let (source, copy) = (Site::start(&[]), Site::start(&[]));
    let (ahead, behind) = (source.broker().topic("t", 1), source.broker().topic("u", 1));
    let mut writer = Transactor::new(source.broker(), "writer");
    assert_eq!(writer.produce(12, &ahead, 0), ErrorCode::NONE);
    assert_eq!(writer.produce(12, &behind, 0), ErrorCode::NONE);
    copy.mirror(&source, "--topics t|u");
    copy.await_equal(&source, "u", 0);
    // The search for markers begins a second before the slowest partition was complete.
    std::thread::sleep(Duration::from_secs(2));
    source.run("topics delete u").ok();
    assert_eq!(writer.end(5, true), ErrorCode::NONE);
    let produce = || writer.produce(12, &ahead, 0);
    until(produce, |error| error.is_none());
    copy.await_equal(&source, "t", 0);

    let report = copy.json("mirror failover site");
    let mut ended = report["ended"].as_array().unwrap().iter();
    let in_u = ended.find(|it| it["open_at"][0]["topic"] == "u").unwrap();
    assert_eq!(in_u["is_commit"], true, "{report}");
}

#[test]
fn failover_keeps_the_registry_from_repeating_an_id_that_the_copy_has_missed() {
    let (source, mut copy) = (Site::start(&[LISTENER]), Site::start(&[LISTENER]));
    let copied = Registry::of(source.broker()).register("t-value", "First");
    copy.mirror(&source, "--topics _schemas");
    copy.await_equal(&source, "_schemas", 0);
    let refused = copy.run("mirror delete site --with-topics").failed(3);
    assert!(refused.contains("--force"), "{refused}");
    copy.run("mirror failover site").ok();
    copy.restart();
    let registry = Registry::of(copy.broker());
    assert_eq!(registry.register("u-value", "First"), copied);
    assert_eq!(registry.register("v-value", "Second"), copied + 10_001);
    assert_eq!(registry.register("w-value", "Third"), copied + 10_002);
}

/// A site that has skipped the ids from 2 to 10,001 in a failover, and has given none since.
fn site_after_a_failover(settings: &[&str]) -> Site {
    let (first, second) = (Site::start(&[LISTENER]), Site::start(settings));
    assert_eq!(Registry::of(first.broker()).register("t-value", "First"), 1);
    second.mirror(&first, "--topics _schemas");
    second.await_equal(&first, "_schemas", 0);
    second.run("mirror failover site").ok();
    second
}

#[test]
fn promotions_carry_the_id_floor_through_a_chain_of_sites() {
    let mut source = site_after_a_failover(&[LISTENER]);
    for _ in 0..2 {
        let copy = Site::start(&[LISTENER]);
        copy.mirror(&source, "--topics _schemas");
        copy.run("mirror promote site --wait 30s").ok();
        source = copy;
    }
    let id = Registry::of(source.broker()).register("u-value", "Second");
    assert_eq!(id, 10_002);
}

#[test]
fn second_failover_skips_the_ids_that_the_site_of_the_first_may_have_given() {
    let (mut second, third) = (site_after_a_failover(&[LISTENER]), Site::start(&[LISTENER]));
    third.mirror(&second, "--topics _schemas");
    third.await_equal(&second, "_schemas", 0);
    second.kill();
    third.run("mirror failover site").ok();
    let id = Registry::of(third.broker()).register("u-value", "Second");
    assert_eq!(id, 20_002);
}

#[test]
fn promotion_skips_ids_if_the_source_does_not_tell_its_floor() {
    let second = site_after_a_failover(&[LISTENER, AUTHORIZER[0], AUTHORIZER[1]]);
    for acl in [
        "--allow ANONYMOUS --operation all",
        "--deny ANONYMOUS --operation describe-configs",
    ] {
        second.run(&format!("acls add {acl} --cluster")).ok();
    }
    until(|| second.run("mirror list").code, |code| *code == 1);
    let third = Site::start(&[LISTENER]);
    third.mirror(&second, "--topics _schemas");
    let promoted = third.run("mirror promote site --wait 30s --json").ok();
    assert!(promoted.contains("lacks DescribeConfigs"), "{promoted}");
    let id = Registry::of(third.broker()).register("u-value", "Second");
    assert_eq!(id, 20_002);
}

#[test]
fn failover_raises_the_id_floor_for_a_registry_topic_with_another_name() {
    let settings = &[LISTENER, "millstream.schema.registry.topic=store"];
    let (source, copy) = (Site::start(settings), Site::start(settings));
    let copied = Registry::of(source.broker()).register("t-value", "First");
    copy.mirror(&source, "--topics store");
    copy.await_equal(&source, "store", 0);
    copy.run("mirror failover site").ok();
    let registry = Registry::of(copy.broker());
    assert_eq!(registry.register("u-value", "Second"), copied + 10_001);
}

#[test]
fn failback_moves_a_group_back_to_the_offset_of_the_new_site() {
    let (first, second) = mirrored(&["a", "b", "c"]);
    commit(&mut first.client(), "g", &first.topic("t"), &[(0, 1)]);
    until(|| second.offset("g", "t"), |offset| *offset == 1);
    second.run("mirror failover site").ok();
    let mut member = Member::of(first.broker(), "g");
    member.settle(b"");
    assert_eq!(member.commit(&first.topic("t"), &[(0, 3)]), ErrorCode::NONE);
    assert_eq!(member.leave(), ErrorCode::NONE);

    first.mirror(&second, "--topics t --failback");
    first.await_state("copying");
    first.run("mirror promote site --wait 30s").ok();
    assert_eq!(first.offset("g", "t"), 1);
}

#[test]
fn failback_does_not_shorten_the_retention_of_the_old_site() {
    let (first, second) = mirrored(&["a"]);
    second.run("mirror failover site").ok();
    second
        .run("configs alter topic t --set retention.ms=4560000 --set segment.ms=7200000")
        .ok();
    first.mirror(&second, "--topics t --failback");
    let settings = || first.run("configs describe topic t").ok();
    let followed = until(settings, |shown| shown.contains("7200000"));
    assert!(!followed.contains("4560000"), "{followed}");
    until(
        || first.run("mirror status site").ok(),
        |shown| shown.contains("retention.ms of t does not follow"),
    );
    first.run("mirror alter site -c retention.ms=4560000").ok();
    until(settings, |shown| shown.contains("4560000"));
}

#[test]
fn failback_copies_what_is_new_and_keeps_what_only_the_old_site_had() {
    let (mut first, second) = mirrored(&["a", "b"]);
    second.run("mirror pause site").ok();
    second.await_state("paused");
    first.append("t", &["stranded"]);
    commit(&mut first.client(), "g", &first.topic("t"), &[(0, 3)]);
    first.kill();
    second.run("mirror failover site").ok();
    second.append("t", &["c", "d"]);
    commit(&mut second.client(), "g", &second.topic("t"), &[(0, 2)]);

    first.restart();
    let id = first.topic("t").id;
    first.mirror(&second, "--topics t --failback");
    first.await_equal(&second, "t", 0);
    assert_eq!(first.topic("t").id, id);
    assert_eq!(
        first.run("consume t.diverged --from-beginning -n 1").ok(),
        "stranded\n"
    );
    first.run("mirror promote site --wait 30s").ok();
    assert_eq!(first.offset("g", "t"), 2);
    first.append("t", &["e"]);
    first.restart();
    until(
        || values(first.log("t", 0, 0)),
        |all| *all == ["a", "b", "c", "d", "e"],
    );

    // Each site saves its own diverged records, whatever the pattern.
    second.append("t", &["stray"]);
    second.mirror(&first, "--topics t.* --failback");
    second.await_equal(&first, "t", 0);
    assert_eq!(values(second.log("t.diverged", 0, 0)), ["stray"]);
}

#[test]
fn failback_keeps_a_transaction_that_the_old_site_committed_and_the_failover_aborted() {
    let (first, second) = mirrored(&["a"]);
    let mut writer = Transactor::new(first.broker(), "writer");
    assert_eq!(writer.produce(12, &first.topic("t"), 0), ErrorCode::NONE);
    first.append("t", &["b"]);
    second.await_equal(&first, "t", 0);
    second.run("mirror pause site").ok();
    second.await_state("paused");
    assert_eq!(writer.end(5, true), ErrorCode::NONE);
    second.run("mirror failover site").ok();

    first.mirror(&second, "--topics t --failback");
    first.await_equal(&second, "t", 0);
    assert_eq!(values(first.log("t.diverged", 0, 0)), ["value"]);
}

#[test]
fn failback_across_compacted_records_truncates_only_once() {
    let (mut first, second) = (
        Site::start(&[]),
        Site::start(&["log.cleaner.backoff.ms=50"]),
    );
    let settings = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("segment.ms", "1"),
    ];
    first.broker().topic_with("t", 1, &settings);
    first.put("t", "common", Some("a"));
    second.mirror(&first, "--topics t");
    second.await_equal(&first, "t", 0);
    second.run("mirror failover site").ok();
    first.put("t", "stranded", Some("b"));
    let offset_after_gap = || {
        second.put("t", "new", Some("c"));
        headers(second.log("t", 0, 1))[0].base_offset.0
    };
    until(offset_after_gap, |offset| *offset > 5);

    first.mirror(&second, "--topics t --failback");
    let end = |site: &Site| {
        site.client()
            .fetch(&site.topic("t"), 0, 0)
            .response
            .high_watermark
    };
    until(|| end(&first), |it| *it == end(&second));
    // A replica that has missed the truncation learns that the old epoch ends there.
    let epochs = first
        .broker()
        .partition(&first.topic("t"), 0)
        .join("leader-epoch-checkpoint");
    until(
        || std::fs::read_to_string(&epochs).unwrap(),
        |text| text.ends_with(" 1\n"),
    );
    // Epochs that are rebuilt from the batches have the old one go on through the gap.
    first.with_files("mv", "data/t-0/leader-epoch-checkpoint", "lost");
    first.run("mirror failover site").ok();
    assert_eq!(end(&first), end(&second));
}

#[test]
fn promotion_names_a_group_that_has_read_further_in_the_copy() {
    let (source, copy) = mirrored(&["a", "b", "c"]);
    let mut trial = Member::of(copy.broker(), "g");
    trial.settle(b"");
    assert_eq!(trial.commit(&copy.topic("t"), &[(0, 3)]), ErrorCode::NONE);
    assert_eq!(trial.leave(), ErrorCode::NONE);
    commit(&mut source.client(), "g", &source.topic("t"), &[(0, 1)]);
    let refused = copy.run("mirror promote site --wait 30s").failed(1);
    assert!(refused.contains("has read further in t-0"), "{refused}");

    copy.run("groups delete g").ok();
    copy.run("mirror promote site --wait 30s").ok();
    assert_eq!(copy.offset("g", "t"), 1);
}

#[test]
fn failback_leaves_a_topic_with_another_history_alone() {
    let (source, site) = (Site::start(&[]), Site::start(&[]));
    let topic = source.broker().topic("t", 1);
    source.client().append(&topic, 0, batch(&["the", "irs"]));
    site.broker().topic("t", 1);
    site.append("t", &["ours"]);
    site.mirror(&source, "--topics t --failback");
    until(
        || site.run("mirror status site").ok(),
        |shown| shown.contains("t is not mirrored"),
    );
    site.append("t", &["more"]);
    assert_eq!(values(site.log("t", 0, 0)), ["ours", "more"]);
}
