//! What follows the source, and what an operator can do meanwhile.

use super::{Site, mirrored};
use crate::client::{FETCH, fetch_request};
use crate::create_acls::AUTHORIZER;
use crate::delete_records::{delete, earliest};
use crate::members::{commit, until};
use crate::records::{batch, batch_in, headers, large, sequenced};
use crate::schema_registry::{LISTENER, Registry};
use crate::transactor::Transactor;
use millstream::batch::Codec;
use millstream::wire::ErrorCode;
use std::time::{Duration, Instant};

#[test]
fn batches_are_copied_unchanged_with_their_epochs_producers_and_markers() {
    let (mut source, mut copy) = mirrored(&["a"]);
    source.restart();
    let topic = source.topic("t");
    source.append("t", &["b"]);
    source
        .client()
        .append(&topic, 0, batch_in(Codec::Zstd, &["c", "d"]));
    source.client().append(&topic, 0, sequenced(77, 0, 0, 3));
    let mut writer = Transactor::new(source.broker(), "writer");
    for is_commit in [false, true] {
        assert_eq!(writer.produce(12, &topic, 0), ErrorCode::NONE);
        assert_eq!(writer.end(5, is_commit), ErrorCode::NONE);
    }
    copy.await_equal(&source, "t", 0);
    let batches = headers(copy.log("t", 0, 0));
    assert!(batches[0].leader_epoch < batches[1].leader_epoch);

    copy.restart();
    source.append("t", &["e"]);
    copy.await_equal(&source, "t", 0);
    writer.client = copy.client();
    assert_eq!(writer.stable(&copy.topic("t")), (12, vec![7]));
    let refused = copy.client().produce(&copy.topic("t"), 0, batch(&["x"]));
    assert_eq!(refused.error_code, ErrorCode::POLICY_VIOLATION);
    assert!(copy.run("mirror verify site").ok().starts_with("equal"));
}

#[test]
fn topics_partitions_and_settings_follow_and_a_copy_begins_at_the_log_start() {
    let (source, copy) = (
        Site::start(&["log.retention.ms=123456789"]),
        Site::start(&[]),
    );
    copy.mirror(&source, "--topics orders.* --exclude .*test");
    source.broker().topic("orders-test", 1);
    copy.run("mirror pause site").ok();
    let topic = source.broker().topic("orders", 1);
    source.append("orders", &["a", "b", "c"]);
    delete(&mut source.client(), &topic, 2);
    copy.run("mirror resume site").ok();
    until(
        || copy.log("orders", 0, 2) == source.log("orders", 0, 2),
        |it| *it,
    );
    assert_eq!(earliest(&mut copy.client(), &copy.topic("orders")).0, 2);
    let settings = || copy.run("configs describe topic orders --json").ok();
    assert!(settings().contains("123456789"));

    source.run("topics alter orders -p 2").ok();
    source
        .run("configs alter topic orders --set max.message.bytes=55555")
        .ok();
    source.client().append(&topic, 1, batch(&["new"]));
    copy.await_equal(&source, "orders", 1);
    until(settings, |shown| shown.contains("55555"));
    assert!(!copy.run("topics list").ok().contains("orders-test"));
}

#[test]
fn group_offset_follows_but_never_beyond_the_copy() {
    let (source, copy) = mirrored(&["a", "b"]);
    let topic = source.topic("t");
    commit(&mut source.client(), "g", &topic, &[(0, 1)]);
    until(|| copy.offset("g", "t"), |offset| *offset == 1);

    copy.run("mirror alter site --throttle 200K").ok();
    let began = Instant::now();
    for _ in 0..10 {
        source.client().append(&topic, 0, large(100_000));
    }
    commit(&mut source.client(), "g", &topic, &[(0, 12)]);
    until(
        || copy.metric("millstream_mirror_lag_records"),
        |lag| *lag > 0.0,
    );
    let offset_and_end = || {
        let offset = copy.offset("g", "t");
        let end = copy
            .client()
            .fetch(&copy.topic("t"), 0, 0)
            .response
            .high_watermark;
        assert!(offset <= end, "{offset} is beyond {end}");
        offset
    };
    until(offset_and_end, |offset| *offset == 12);
    assert!(began.elapsed() > Duration::from_secs(2));
}

#[test]
fn group_offset_waits_for_a_topic_that_cannot_be_created() {
    let (source, copy) = mirrored(&["a", "b"]);
    // Its name collides with the source's, in which the dot is an underscore.
    copy.broker().topic("out.put", 1);
    copy.run("mirror alter site --topics t|out_put").ok();
    source.broker().topic("out_put", 1);
    until(
        || copy.run("mirror status site").ok(),
        |shown| shown.contains("create out_put"),
    );
    commit(&mut source.client(), "g", &source.topic("t"), &[(0, 2)]);
    assert_eq!(until(|| copy.offset("g", "t"), |offset| *offset >= 0), 0);
    copy.run("topics delete out.put").ok();
    until(|| copy.offset("g", "t"), |offset| *offset == 2);
}

#[test]
fn share_group_keeps_its_start_offset_and_its_settings() {
    let (source, copy) = mirrored(&["a", "b"]);
    source.run("configs alter group queue --set share.isolation.level=read_committed --set share.auto.offset.reset=earliest").ok();
    assert_eq!(source.run("consume t --share-group queue -n 1").ok(), "a\n");
    source
        .run("configs alter group unused --set share.auto.offset.reset=earliest")
        .ok();
    copy.run("mirror promote site --wait 30s").ok();
    assert_eq!(copy.run("consume t --share-group unused -n 1").ok(), "a\n");
    let settings = copy.run("configs describe group queue").ok();
    assert!(
        settings.contains("read_committed") && settings.contains("earliest"),
        "{settings}"
    );
    assert_eq!(copy.run("consume t --share-group queue -n 1").ok(), "b\n");
}

#[test]
fn paused_mirror_and_absent_source_only_delay() {
    let (mut source, copy) = mirrored(&["a"]);
    copy.run("mirror pause site").ok();
    copy.await_state("paused");
    source.append("t", &["b"]);
    source.kill();
    assert_eq!(headers(copy.log("t", 0, 0)).len(), 1);
    copy.run("mirror resume site").ok();
    copy.await_state("waiting");
    until(
        || copy.metric("millstream_mirror_lag_seconds"),
        |lag| *lag > 0.0,
    );
    source.restart();
    copy.await_equal(&source, "t", 0);
}

#[test]
fn topic_of_this_cluster_is_not_taken_over_and_deleting_a_mirror_needs_consent() {
    let (source, copy) = (Site::start(&[]), Site::start(&[]));
    for site in [&source, &copy] {
        site.broker().topic("both", 1);
    }
    source.broker().topic("t", 1);
    source.append("t", &["a"]);
    copy.mirror(&source, "--topics .*");
    copy.await_equal(&source, "t", 0);
    until(
        || copy.run("mirror status site").ok(),
        |shown| shown.contains("both is not mirrored"),
    );
    copy.append("both", &["own"]);
    let itself = format!(
        "mirror create self --source 127.0.0.1:{} --topics .*",
        copy.port
    );
    copy.run(&itself).failed(1);

    copy.run("mirror delete site").failed(3);
    copy.run("mirror delete site --with-topics").ok();
    assert_eq!(copy.json("mirror status")["mirrors"], serde_json::json!([]));
    assert!(!copy.run("topics list").ok().contains("\nt "));
    assert!(
        !copy
            .run("configs describe broker default")
            .ok()
            .contains("millstream.mirror.site")
    );
}

#[test]
fn acls_follow_on_request() {
    let settings = [AUTHORIZER[0], "super.users=User:ANONYMOUS"];
    let (source, copy) = (Site::start(&settings), Site::start(&settings));
    source.broker().topic("t", 1);
    let acl = |topic: &str| format!("--allow-principal User:app --operation Read --topic {topic}");
    for topic in ["t", "other"] {
        source.run(&format!("acls add {}", acl(topic))).ok();
    }
    copy.mirror(&source, "--topics t --acls");
    let listed = until(
        || copy.run("acls list").out,
        |shown| shown.contains("User:app"),
    );
    assert!(!listed.contains("other"), "{listed}");
    // A wildcard must not open this cluster's own topics.
    copy.broker().topic("own", 1);
    source
        .run("acls add --allow-principal User:all --operation Read --topic *")
        .ok();
    let listed = until(
        || copy.run("acls list --topic t").out,
        |shown| shown.contains("User:all"),
    );
    assert!(
        !copy.run("acls list --topic own").ok().contains("User:all"),
        "{listed}"
    );
    source.run(&format!("acls remove {}", acl("t"))).ok();
    until(
        || copy.run("acls list").out,
        |shown| !shown.contains("User:app"),
    );
}

#[test]
fn registry_serves_copied_schemas_and_registers_after_the_promotion() {
    let (source, copy) = (Site::start(&[LISTENER]), Site::start(&[LISTENER]));
    let id = Registry::of(source.broker()).register("t-value", "First");
    copy.mirror(&source, "--topics _schemas");
    let registry = Registry::of(copy.broker());
    until(
        || registry.call(&format!("GET /schemas/ids/{id}"), "").0,
        |status| *status == 200,
    );
    copy.run("mirror promote site --wait 30s").ok();
    assert_eq!(registry.register("u-value", "Second"), id + 1);
    let settings = copy.run("configs describe topic _schemas").ok();
    for key in ["flush.messages", "unclean.leader.election.enable"] {
        assert!(settings.contains(key), "{settings}");
    }
}

#[test]
fn failover_of_a_failback_skips_the_ids_of_the_first_failover() {
    let (first, second) = (Site::start(&[LISTENER]), Site::start(&[LISTENER]));
    let [here, there] = [&first, &second].map(|site| Registry::of(site.broker()));
    let id = here.register("t-value", "First");
    second.mirror(&first, "--topics _schemas");
    let lookup = || there.call(&format!("GET /schemas/ids/{id}"), "").0;
    until(lookup, |status| *status == 200);
    second.run("mirror failover site").ok();
    first.mirror(&second, "--topics _schemas --failback");
    first.await_state("copying");
    first.run("mirror failover site").ok();
    assert_eq!(there.register("u-value", "Second"), id + 10_001);
    assert!(here.register("v-value", "Third") >= id + 20_001);
}

#[test]
fn repeated_failovers_without_registrations_give_the_sites_different_ids() {
    let (first, second) = (Site::start(&[LISTENER]), Site::start(&[LISTENER]));
    let [here, there] = [&first, &second].map(|site| Registry::of(site.broker()));
    let id = here.register("t-value", "First");
    second.mirror(&first, "--topics _schemas");
    let lookup = || there.call(&format!("GET /schemas/ids/{id}"), "").0;
    until(lookup, |status| *status == 200);
    second.run("mirror failover site").ok();
    for (copy, source) in [(&first, &second), (&second, &first)] {
        copy.mirror(source, "--topics _schemas --failback");
        copy.await_state("copying");
        copy.run("mirror failover site").ok();
    }
    let second_id = here.register("u-value", "Second");
    assert!(second_id >= id + 20_001);
    assert!(there.register("v-value", "Third") >= second_id + 10_000);
}

#[test]
fn failover_skips_ids_if_the_selected_registry_topic_is_not_created_yet() {
    for (options, first_id) in [("--topics .*", 10_001), ("--topics .* --exclude _.*", 1)] {
        let (mut source, copy) = (Site::start(&[LISTENER]), Site::start(&[LISTENER]));
        source.broker().topic("t", 1);
        copy.mirror(&source, options);
        copy.await_state("copying");
        source.kill();
        copy.run("mirror failover site").ok();
        let id = Registry::of(copy.broker()).register("t-value", "First");
        assert_eq!(id, first_id, "{options}");
    }
}

#[test]
fn failover_of_a_failback_skips_ids_if_the_registry_topic_is_not_taken_over() {
    let (first, second) = (Site::start(&[LISTENER]), Site::start(&[LISTENER]));
    let here = Registry::of(first.broker());
    let id = here.register("t-value", "First");
    second.broker().topic("t", 1);
    // The source lacks the topic, so the failback never takes it over.
    first.mirror(&second, "--topics t|_schemas --failback");
    first.await_state("copying");
    first.run("mirror failover site").ok();
    assert_eq!(here.register("u-value", "Second"), id + 20_001);
}

#[test]
fn consumer_that_names_its_last_epoch_is_told_where_it_diverges() {
    let mut site = Site::start(&[]);
    let topic = site.broker().topic("t", 1);
    site.append("t", &["a"]);
    site.restart();
    site.append("t", &["b", "c"]);
    let batches = headers(site.log("t", 0, 0));
    let (first, last) = (batches[0].leader_epoch.0, batches[2].leader_epoch.0);
    for (offset, epoch, diverging, count) in [
        (3, first, (first, 1), 0),
        (9, last, (last, 3), 0),
        (1, first, (-1, -1), 2),
        (2, last, (-1, -1), 1),
    ] {
        let mut request = fetch_request(&topic, &[]);
        let mut wanted = crate::client::fetch_topic(&topic, &[(0, offset)]);
        wanted.partitions = (wanted.partitions.iter())
            .map(|it| millstream::wire::FetchPartition {
                last_fetched_epoch: epoch,
                ..it.clone()
            })
            .collect();
        request.topics = vec![wanted].into();
        let fetched = site.client().fetch_all(FETCH, &request).remove(0);
        let told = &fetched.response.diverging_epoch;
        assert_eq!(
            (
                (told.epoch, told.end_offset),
                headers(fetched.records).len()
            ),
            (diverging, count),
            "offset {offset} after epoch {epoch}"
        );
    }
}
