//! What a command says before it deletes records, and what is left to rescue afterwards. `tests/sim/undo.rs` has the timing.

use crate::broker::{Broker, Directory};
use crate::command_line::{Ran, run_at};
use crate::delete_records::earliest;
use crate::members::until;
use crate::quarantine::{offsets, quarantine, reasons};
use crate::records::{batch, batch_at, now_ms};
use millstream::batch::Codec;

const DAY_MS: i64 = 86_400_000;

fn run(broker: &Broker, line: &str) -> Ran {
    let ran = run_at(broker, &Vec::from_iter(line.split(' ')), b"");
    assert_eq!(ran.code, 0, "{ran:?}");
    ran
}

#[test]
fn deleted_topic_can_be_exported_until_its_delay_is_over_also_after_a_restart() {
    let directory = Directory::new();
    let at_once = [
        "log.segment.delete.delay.ms=0",
        "log.initial.task.delay.ms=0",
    ];
    let broker = Broker::start(&directory, &[]);
    let own_delay = [("file.delete.delay.ms", "3600000")];
    for topic in [
        broker.topic("t", 1),
        broker.topic_with("long", 1, &own_delay),
    ] {
        broker.client().append(&topic, 0, batch(&["a", "b"]));
    }
    assert_eq!(
        run(&broker, "topics delete t long").err,
        "millstream: this deletes 'long' with up to 2 records; its files stay for 1 h, while `millstream log quarantine export` can read them\n\
         millstream: this deletes 't' with up to 2 records; its files stay for 1 min, while `millstream log quarantine export` can read them\n"
    );
    let export = |topic: &str| {
        offsets(&quarantine(&format!("export --topic {topic}"), &directory.data()).ok())
    };
    assert_eq!(export("t"), [0, 1]);
    broker.kill();
    Broker::start(&directory, &[]).stop();
    assert_eq!(reasons(&directory.data()), ["deleted", "deleted"]);

    let broker = Broker::start(&directory, &at_once);
    until(|| reasons(&directory.data()), |left| left.len() < 2);
    assert_eq!(export("long"), [0, 1]);
    quarantine("purge --execute", &directory.data()).ok();
    assert!(reasons(&directory.data()).is_empty());
    broker.stop();
}

#[test]
fn commands_say_what_they_will_delete_and_when() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["log.retention.hours=48"]);
    let archive = broker.topic_with("archive", 1, &[("retention.ms", "-1")]);
    let plain = broker.topic("plain", 1);
    let mut client = broker.client();
    let times = [30 * DAY_MS, 3 * DAY_MS, DAY_MS + 1000, 0].map(|age| now_ms() - age);
    for time in times {
        client.append(&archive, 0, batch_at(Codec::None, &[time]));
    }
    client.append(&plain, 0, batch_at(Codec::None, &times[2..]));
    let notice =
        |change: &str| run(&broker, &format!("configs alter {change} --validate-only")).err;

    assert_eq!(
        notice("topic archive --delete retention.ms"),
        "millstream: this deletes up to 2 records of 'archive', those older than 2 d, in 5 min unless you undo it\n"
    );
    assert_eq!(
        notice("broker default --set log.retention.ms=1d"),
        "millstream: this deletes up to 1 record of 'plain', those older than 1 d, in 5 min unless you undo it\n"
    );
    let by_size = notice("topic archive --set retention.bytes=1");
    assert!(
        by_size.contains("B of 'archive' from the disks in 5 min"),
        "{by_size}"
    );
    let compacts = notice("topic archive --append cleanup.policy=compact");
    assert!(
        compacts.contains("4 records") && compacts.contains("in 75 s"),
        "{compacts}"
    );
    let lagging = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "86400000"),
    ];
    let keyed = broker.topic_with("keyed", 1, &lagging);
    run_at(&broker, &["produce", &keyed.name, "--key", "k"], b"v\n").ok();
    assert_eq!(
        notice("topic keyed --set min.compaction.lag.ms=1000"),
        "millstream: this deletes the replaced values of 'keyed' that are older than 1 s, in 15 s unless you undo it\n"
    );
    for harmless in [
        "topic plain --set delete.retention.ms=1",
        "topic archive --set retention.ms=365d",
        "topic archive --set retention.bytes=1G",
        "topic plain --set retention.ms=-1",
        "topic plain --delete retention.ms",
        "topic plain --subtract cleanup.policy=delete",
    ] {
        assert_eq!(notice(harmless), "", "{harmless}");
    }

    run(&broker, "configs alter topic archive --set retention.ms=1");
    assert_eq!(earliest(&mut client, &archive).0, 0);
    assert_eq!(
        run(&broker, "topics delete-records archive --before 3").err,
        "millstream: this deletes up to 3 records of 'archive' at once\n"
    );
    broker.stop();
}
