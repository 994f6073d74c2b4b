//! ShareAcknowledge: its checks, locks, the window, dead letters, and what the broker reports about them.

use crate::broker::{Broker, Directory, Topic};
use crate::members::until;
use crate::metrics::ask;
use crate::records::{batch, batch_in};
use crate::sasl::Secured;
use crate::settings::{self, BROKER, GROUP, TOPIC};
use crate::share_sessions::*;
use millstream::batch::{self, Codec, HEADER_BYTES};
use millstream::wire::ErrorCode;
use millstream_formats::internal::{ShareAcknowledgeRequest, ShareFetchRequest};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const ENABLE: &str = "errors.deadletterqueue.group.enable";

/// Each record's value and headers, as text.
fn dead_letters(broker: &Broker, topic: &Topic) -> Vec<String> {
    let bytes = broker.client().fetch(topic, 0, 0).records;
    let records = batch::scan(bytes)
        .flat_map(|(at, header)| batch::records(&bytes[at + HEADER_BYTES..at + header.size()]));
    let text =
        |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"null")).into_owned();
    let letters = records.map(Result::unwrap).map(|record| {
        let headers = record
            .headers
            .map(|(name, value)| format!(" {}={}", text(Some(name)), text(value)));
        text(record.value) + &headers.collect::<String>().replace("__dlq.errors.", "")
    });
    letters.collect()
}

fn await_dead_letter_error(broker: &Broker, topic: &Topic, text: &str) {
    let has_text = |error: &String| error.contains(text);
    let window = until(
        || window(broker, topic).unwrap(),
        |it| it.dead_letter_error.as_ref().is_some_and(has_text),
    );
    assert_eq!((window.start_offset, window.dead_letters_pending), (0, 1));
}

fn await_start_offset(broker: &Broker, topic: &Topic, offset: i64) {
    until(
        || window(broker, topic),
        |it| it.as_ref().is_some_and(|it| it.start_offset == offset),
    );
}

#[test]
fn invalid_acknowledgements_change_nothing() {
    let topic = queue(broker(), "share-checks", 1, &[]);
    broker()
        .client()
        .append(&topic, 0, batch(&["a", "b", "c", "d"]));
    let [mut member, mut other] =
        ["m", "other"].map(|id| ShareMember::new(broker(), &topic, 1, id));
    assert_eq!(
        member.try_acknowledge(&[]),
        ErrorCode::INVALID_SHARE_SESSION_EPOCH
    );
    assert_eq!(
        member.try_acknowledge(&[]),
        ErrorCode::SHARE_SESSION_NOT_FOUND
    );
    member.epoch = 0;
    assert_eq!(
        (member.take(3), other.take(1)),
        (vec![(0, 2, 1)], vec![(3, 3, 1)])
    );
    let malformed: [&[Ack<'_>]; 7] = [
        &[(1, 0, &[ACCEPT])],
        &[(-1, 0, &[ACCEPT])],
        &[(0, 1, &[ACCEPT]), (1, 2, &[ACCEPT])],
        &[(0, 2, &[])],
        &[(0, 2, &[ACCEPT, ACCEPT])],
        &[(0, 0, &[5])],
        &[(0, i64::MAX, &[ACCEPT])],
    ];
    for acks in malformed {
        assert_eq!(
            member.try_acknowledge(acks),
            ErrorCode::INVALID_REQUEST,
            "{acks:?}"
        );
    }
    let unflagged = ShareAcknowledgeRequest {
        is_renew_ack: false,
        ..member.acknowledge_request(&[(0, 0, &[RENEW])])
    };
    assert_eq!(
        member.send_acknowledge(1, &unflagged),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        member.try_acknowledge(&[(0, 3, &[ACCEPT])]),
        ErrorCode::INVALID_RECORD_STATE
    );
    assert_eq!(window(broker(), &topic).unwrap().in_flight, 4);
    let closing = ShareAcknowledgeRequest {
        share_session_epoch: -1,
        ..member.acknowledge_request(&[(0, 1, &[ACCEPT])])
    };
    assert_eq!(member.send_acknowledge(1, &closing), ErrorCode::NONE);
    assert_eq!(other.take(3), [(2, 2, 2)]);
}

#[test]
fn a_session_is_not_found_under_another_principal() {
    let secured = Secured::start(&SETTINGS[1..]);
    let topic = queue(&secured.broker, "q", 1, &[]);
    secured.broker.client().append(&topic, 0, batch(&["a"]));
    let mut member = ShareMember::new(&secured.broker, &topic, 1, "m");
    member.client = secured.client("alice");
    assert_eq!(member.take(1), [(0, 0, 1)]);
    let request = member.acknowledge_request(&[(0, 0, &[ACCEPT])]);
    let _opener = std::mem::replace(&mut member.client, secured.client("bob"));
    assert_eq!(
        member.send_acknowledge(NEWEST, &request),
        ErrorCode::SHARE_SESSION_NOT_FOUND
    );
    let mut namesake = ShareMember::new(&secured.broker, &topic, 1, "m");
    namesake.client = secured.client("bob");
    assert_eq!(namesake.poll(), []);
    assert_eq!(
        namesake.try_acknowledge(&[(0, 0, &[ACCEPT])]),
        ErrorCode::INVALID_RECORD_STATE
    );
    member.client = secured.client("alice");
    assert_eq!(member.send_acknowledge(NEWEST, &request), ErrorCode::NONE);
}

#[test]
fn a_principal_that_has_all_sessions_does_not_lock_out_another() {
    let limits = ["group.share.max.size=8", "group.share.max.share.sessions=8"];
    let secured = Secured::start(&[&SETTINGS[1..], &limits].concat());
    let topic = queue(&secured.broker, "q", 1, &[]);
    let mut members = Vec::new();
    let mut open = |user| {
        let mut member = ShareMember::new(&secured.broker, &topic, 1, &members.len().to_string());
        (member.client, member.template.max_wait_ms) = (secured.client(user), 0);
        let error = member.fetch(1, &[]).response.error_code;
        members.push(member);
        error
    };
    assert_eq!(["alice"; 8].map(&mut open), [ErrorCode::NONE; 8]);
    assert_eq!(open("alice"), ErrorCode::SHARE_SESSION_LIMIT_REACHED);
    assert_eq!(open("bob"), ErrorCode::NONE);
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    let mut names = (0..).map(|attempt| format!("share-locks-{attempt}"));
    until(
        || renew_one_of_two_locks(&names.next().unwrap()),
        |was_in_time| *was_in_time,
    );
}

/// Returns false if the machine was too busy for a renewal to come within the lock's duration.
fn renew_one_of_two_locks(name: &str) -> bool {
    let topic = queue(
        broker(),
        name,
        1,
        &[("share.record.lock.duration.ms", "1000")],
    );
    broker()
        .client()
        .append(&topic, 0, batch(&["renewed", "expired"]));
    let [mut member, mut other] =
        ["m", "other"].map(|id| ShareMember::new(broker(), &topic, 1, id));
    let mut locked = Instant::now();
    assert_eq!(
        member.fetch(2, &[]).response.acquisition_lock_timeout_ms,
        1000
    );
    let renew_and_poll = || {
        let request = member.request(0, &[(0, 0, &[RENEW])]);
        let request = ShareFetchRequest {
            is_renew_ack: true,
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes: 0,
            ..request
        };
        let previous = std::mem::replace(&mut locked, Instant::now());
        let (renewal, acquired) = (member.call(&request), other.poll());
        if previous.elapsed() >= Duration::from_millis(900) {
            return None;
        }
        assert_eq!(renewal.acquired(), []);
        Some(acquired)
    };
    let Some(acquired) = until(renew_and_poll, |it| !it.as_ref().is_some_and(Vec::is_empty)) else {
        return false;
    };
    assert_eq!(acquired, [(1, 1, 2)]);
    assert_eq!(
        member.try_acknowledge(&[(1, 1, &[ACCEPT])]),
        ErrorCode::INVALID_RECORD_STATE
    );
    settings::set(
        &mut broker().client(),
        GROUP,
        name,
        "share.renew.acknowledge.enable",
        "false",
    );
    assert_eq!(
        member.try_acknowledge(&[(0, 0, &[RENEW])]),
        ErrorCode::INVALID_RECORD_STATE
    );
    true
}

#[test]
fn a_record_that_blocks_its_window_is_reported_with_its_holder() {
    let topic = queue(
        broker(),
        "share-blocked",
        1,
        &[("share.partition.max.record.locks", "100")],
    );
    broker().client().append(&topic, 0, batch(&["x"; 150]));
    let [mut slow, mut fast] = ["slow", "fast"].map(|id| ShareMember::new(broker(), &topic, 1, id));
    assert_eq!(
        (slow.take(1), fast.take(500)),
        (vec![(0, 0, 1)], vec![(1, 99, 1)])
    );
    let request = fast.request(500, &[(1, 99, &[ACCEPT])]);
    fast.client.send(NEWEST, &request);
    let window = until(|| window(broker(), &topic).unwrap(), |it| it.in_flight == 1);
    let oldest = window.oldest.unwrap();
    assert_eq!(
        (
            window.blocked,
            window.lag,
            oldest.offset,
            oldest.member.as_deref()
        ),
        (true, 51, 0, Some("slow"))
    );
    let blocked =
        r#"millstream_share_blocked_partitions{group="share-blocked",topic="share-blocked"} 1"#;
    until(
        || ask(broker().metrics_port(), b"GET /metrics HTTP/1.0\r\n\r\n").contains(blocked),
        |found| *found,
    );
    slow.acknowledge(&[(0, 0, &[ACCEPT])]);
    assert_eq!(fast.receive().acquired(), [(100, 149, 1)]);
}

#[test]
fn a_released_record_returns_after_a_growing_pause_and_does_not_hold_others_up() {
    let topic = queue(
        broker(),
        "share-pause",
        1,
        &[("millstream.share.redelivery.backoff.ms", "100")],
    );
    broker()
        .client()
        .append(&topic, 0, batch(&["failing", "next"]));
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    assert_eq!(member.take(1), [(0, 0, 1)]);
    let mut began = Instant::now();
    assert_eq!(
        member.fetch(1, &[(0, 0, &[RELEASE])]).acquired(),
        [(1, 1, 1)]
    );
    for (count, pause_ms) in [(2, 100), (3, 200)] {
        assert_eq!(member.take(1), [(0, 0, count)]);
        assert!(began.elapsed() >= Duration::from_millis(pause_ms));
        began = Instant::now();
        member.acknowledge(&[(0, 0, &[RELEASE])]);
    }
}

#[test]
fn rejected_and_exhausted_records_become_dead_letters() {
    let dead = broker().topic_with("dlq.share-letters", 1, &[(ENABLE, "true")]);
    let group_settings = [
        (DEAD_LETTER_TOPIC, "dlq.share-letters"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("share.delivery.count.limit", "2"),
    ];
    let topic = queue(broker(), "share-letters", 1, &group_settings);
    broker()
        .client()
        .append(&topic, 0, batch_in(Codec::Gzip, &["good", "bad", "poison"]));
    let mut member = ShareMember::new(broker(), &topic, 1, "m");
    assert_eq!(member.take(3), [(0, 2, 1)]);
    assert_eq!(
        member
            .fetch(3, &[(0, 2, &[ACCEPT, REJECT, RELEASE])])
            .acquired(),
        [(2, 2, 2)]
    );
    member.acknowledge(&[(2, 2, &[RELEASE])]);
    await_start_offset(broker(), &topic, 3);
    assert_eq!(
        dead_letters(broker(), &dead),
        [
            "bad topic=share-letters partition=0 offset=1 group=share-letters delivery.count=1 \
             message=Offset rejected by client.",
            "poison topic=share-letters partition=0 offset=2 group=share-letters delivery.count=2 \
             message=Offset delivery count exceeded the threshold.",
        ]
    );
}

#[test]
fn the_dead_letter_of_an_original_that_stays_corrupt_has_only_headers() {
    let directory = Directory::new();
    let broker = start(&directory, &["millstream.unclean.recovery.timeout.ms=100"]);
    let dead = broker.topic_with("dlq.q", 1, &[(ENABLE, "true")]);
    let group_settings = [
        (DEAD_LETTER_TOPIC, "dlq.q"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let topic = queue(&broker, "q", 1, &group_settings);
    broker.client().append(&topic, 0, batch(&["a", "b"]));
    broker.client().append(&topic, 0, batch(&["intact"]));
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(3), [(0, 2, 1)]);
    let segment = broker.partition(&topic, 0).join(format!("{:020}.log", 0));
    let file = std::fs::File::options().write(true).open(segment).unwrap();
    file.write_all_at(b"??", HEADER_BYTES as u64 + 6).unwrap();
    let began = Instant::now();
    member.acknowledge(&[(0, 2, &[REJECT])]);
    await_start_offset(&broker, &topic, 3);
    assert!(began.elapsed() >= Duration::from_millis(100));
    let letters = dead_letters(&broker, &dead);
    let values = letters.iter().flat_map(|letter| letter.split(' ').next());
    assert_eq!(Vec::from_iter(values), ["null", "null", "intact"]);
}

#[test]
fn a_record_waits_through_a_kill_until_its_dead_letter_topic_is_usable() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = queue(&broker, "q", 1, &[(DEAD_LETTER_TOPIC, "failed")]);
    broker.client().append(&topic, 0, batch(&["bad"]));
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(1), [(0, 0, 1)]);
    member.acknowledge(&[(0, 0, &[REJECT])]);
    await_dead_letter_error(&broker, &topic, "must begin with \"dlq.\"");
    until(
        || broker.said(),
        |log| log.contains("failed to write the dead letters of q-0"),
    );
    settings::set(
        &mut broker.client(),
        BROKER,
        "",
        "errors.deadletterqueue.topic.name.prefix",
        "fail",
    );
    await_dead_letter_error(&broker, &topic, "does not exist");
    let dead = broker.topic("failed", 1);
    broker.kill();

    let broker = start(&directory, &[]);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.poll(), []);
    until(|| window(&broker, &topic), Option::is_some);
    await_dead_letter_error(&broker, &topic, ENABLE);
    settings::set(&mut broker.client(), TOPIC, "failed", ENABLE, "true");
    await_start_offset(&broker, &topic, 1);
    let letter = "null topic=q partition=0 offset=0 group=q delivery.count=1 message=Offset rejected by client.";
    assert_eq!(dead_letters(&broker, &dead), [letter]);
    assert_eq!(window(&broker, &topic).unwrap().dead_letter_error, None);
}

#[test]
fn a_dead_letter_topic_is_created_once_that_is_enabled() {
    let directory = Directory::new();
    let broker = start(&directory, &[]);
    let topic = queue(&broker, "q", 1, &[(DEAD_LETTER_TOPIC, "dlq.q")]);
    broker.client().append(&topic, 0, batch(&["bad"]));
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    assert_eq!(member.take(1), [(0, 0, 1)]);
    member.acknowledge(&[(0, 0, &[REJECT])]);
    await_dead_letter_error(&broker, &topic, "does not exist");
    settings::set(
        &mut broker.client(),
        BROKER,
        "",
        "errors.deadletterqueue.auto.create.topics.enable",
        "true",
    );
    await_start_offset(&broker, &topic, 1);
    assert_eq!(
        settings::value(&mut broker.client(), TOPIC, "dlq.q", ENABLE).as_deref(),
        Some("true")
    );
}
