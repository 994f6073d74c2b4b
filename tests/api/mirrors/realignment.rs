//! Partitions that are empty or quiet on one side, in `mirror accept` and in a failback.

use super::{Site, mirrored};
use crate::delete_records::delete;
use crate::members::{commit, until};
use crate::records::values;

#[test]
fn partition_that_was_mirrored_while_empty_stops_at_deleted_records() {
    let (source, mut copy) = (Site::start(&[]), Site::start(&[]));
    let topic = source.broker().topic("t", 1);
    copy.mirror(&source, "--topics t");
    copy.await_state("copying");
    copy.kill();
    source.append("t", &["a", "b", "c"]);
    delete(&mut source.client(), &topic, 2);
    copy.restart();
    let reason = copy.await_state("stopped");
    assert!(reason.contains("deleted offsets 0 to 1"), "{reason}");
    let verified = copy.run("mirror verify site");
    assert_eq!(verified.code, 3);
    assert!(verified.out.contains("t-0 has stopped"), "{}", verified.out);

    copy.run("mirror accept site --topic t").ok();
    until(|| values(copy.log("t", 0, 2)), |all| *all == ["c"]);
}

#[test]
fn failback_resumes_a_partition_that_the_old_site_has_purged() {
    let (mut first, second) = mirrored(&["a", "b"]);
    delete(&mut first.client(), &first.topic("t"), 2);
    second.run("mirror failover site").ok();
    second.append("t", &["c"]);
    // Its empty log then has only an epoch that the new site has never seen.
    first.restart();
    first.mirror(&second, "--topics t --failback");
    until(|| values(first.log("t", 0, 2)), |all| *all == ["c"]);

    // The purged records are a difference only while a group needs them.
    commit(&mut second.client(), "g", &second.topic("t"), &[(0, 2)]);
    first.run("mirror verify site").ok();
    commit(&mut second.client(), "g", &second.topic("t"), &[(0, 1)]);
    let verified = first.run("mirror verify site");
    assert_eq!(verified.code, 3);
    assert!(
        verified.out.contains("deleted offsets 0 to 1"),
        "{}",
        verified.out
    );
}

#[test]
fn failover_drill_is_undone_while_the_source_is_quiet() {
    let (first, mut second) = mirrored(&["a"]);
    second.run("mirror failover site").ok();
    second.append("t", &["drill"]);
    second.mirror(&first, "--topics t --failback");
    second.await_equal(&first, "t", 0);
    assert_eq!(values(second.log("t.diverged", 0, 0)), ["drill"]);

    first.append("t", &["b"]);
    second.await_equal(&first, "t", 0);
    // The truncation is not repeated.
    drop(first);
    second.restart();
    until(|| values(second.log("t", 0, 0)), |all| *all == ["a", "b"]);
}
