//! Incremental fetch sessions (KIP-227): the client names what changes and hears what has changed.

use crate::broker::{self, Topic};
use crate::client::{Client, FETCH, Fetched, fetch_request, fetch_topic, fetched};
use crate::records::{batch, values};
use millstream::types::Uuid;
use millstream::wire::{ErrorCode, FetchForgotten, FetchRequest, FetchResponse};

const VERSIONS: [i16; 4] = [7, 11, 13, FETCH];

/// An open session over one topic.
struct Session {
    client: Client,
    version: i16,
    topic: Topic,
    id: i32,
    epoch: i32,
}

impl Session {
    /// Opens one with a full request for these partitions from offset 0.
    fn open(name: &str, version: i16, partitions: i32) -> (Session, Vec<Fetched>) {
        let broker = broker::shared();
        let topic = broker.topic(&format!("{name}-{version}"), partitions);
        let mut session = Session {
            client: broker.client(),
            version,
            topic,
            id: 0,
            epoch: 0,
        };
        let wanted: Vec<(i32, i64)> = (0..partitions).map(|partition| (partition, 0)).collect();
        let (error, id, all) = session.ask(&wanted, &[]);
        assert_eq!(error, ErrorCode::NONE);
        assert!(id > 0, "a session has an id");
        session.id = id;
        (session, all)
    }

    /// The next request of the session.
    fn ask(&mut self, changed: &[(i32, i64)], forgotten: &[i32]) -> (ErrorCode, i32, Vec<Fetched>) {
        let mut request = fetch_request(&self.topic, changed);
        if changed.is_empty() {
            request.topics.clear();
        }
        if !forgotten.is_empty() {
            request.forgotten_topics_data = vec![FetchForgotten {
                topic: self.named(),
                topic_id: if self.version >= 13 {
                    self.topic.id
                } else {
                    Uuid::ZERO
                },
                partitions: forgotten.to_vec(),
            }];
        }
        request.session_id = self.id;
        request.session_epoch = self.epoch;
        self.epoch = self.epoch.wrapping_add(1);
        self.exchange(&request)
    }

    /// Sends the next request, which names nothing and waits for `min_bytes` for longer than any test.
    fn begin_wait(&mut self, min_bytes: usize) {
        let request = FetchRequest {
            session_id: self.id,
            session_epoch: self.epoch,
            min_bytes: min_bytes as i32,
            max_wait_ms: i32::MAX,
            topics: Default::default(),
            ..fetch_request(&self.topic, &[])
        };
        self.epoch += 1;
        self.client.send(self.version, &request);
    }

    fn end_wait(&mut self) -> Vec<Fetched> {
        let (response, frame) = self.client.receive::<FetchResponse>(self.version);
        fetched(response, frame)
    }

    fn exchange(&mut self, request: &FetchRequest<'static>) -> (ErrorCode, i32, Vec<Fetched>) {
        self.client.send(self.version, request);
        let (response, frame) = self.client.receive::<FetchResponse>(self.version);
        let (error, id) = (response.error_code, response.session_id);
        (error, id, fetched(response, frame))
    }

    /// The topic's name where the version has names.
    fn named(&self) -> std::borrow::Cow<'static, str> {
        if self.version >= 13 {
            "".into()
        } else {
            self.topic.name.clone().into()
        }
    }

    /// Asks and expects only these partitions, with these values.
    fn expect(&mut self, changed: &[(i32, i64)], forgotten: &[i32], news: &[(i32, &[&str])]) {
        let (error, id, all) = self.ask(changed, forgotten);
        assert_eq!((error, id), (ErrorCode::NONE, self.id));
        let mut told: Vec<(i32, Vec<String>)> = all
            .iter()
            .map(|it| (it.response.partition_index, values(it.records)))
            .collect();
        told.sort();
        let news: Vec<(i32, Vec<String>)> = news
            .iter()
            .map(|(partition, values)| {
                (
                    *partition,
                    values.iter().map(|value| value.to_string()).collect(),
                )
            })
            .collect();
        assert_eq!(told, news, "version {}", self.version);
    }

    fn append(&self, partition: i32, value: &str) {
        broker::shared()
            .client()
            .append(&self.topic, partition, batch(&[value]));
    }
}

#[test]
fn a_session_tells_only_what_has_changed() {
    for version in VERSIONS {
        let (mut session, all) = Session::open("session-changes", version, 6);
        assert_eq!(all.len(), 6, "the first answer tells all");
        session.expect(&[], &[], &[]);
        session.append(4, "news");
        session.expect(&[], &[], &[(4, &["news"])]);
        // As long as the client does not move on, it is told again.
        session.expect(&[], &[], &[(4, &["news"])]);
        session.expect(&[(4, 1)], &[], &[]);
        session.append(1, "b");
        session.append(4, "a");
        session.expect(&[], &[], &[(1, &["b"]), (4, &["a"])]);
    }
}

#[test]
fn a_forgotten_partition_is_not_told_any_more() {
    for version in VERSIONS {
        let (mut session, _) = Session::open("session-forget", version, 3);
        session.append(0, "a");
        session.append(1, "b");
        session.expect(&[], &[0], &[(1, &["b"])]);
        session.expect(&[], &[1], &[]);
        // Named again, it is told as if it were new.
        session.expect(&[(0, 0)], &[], &[(0, &["a"])]);
    }
}

#[test]
fn a_partition_can_be_added_later() {
    for version in VERSIONS {
        let (mut session, _) = Session::open("session-add", version, 3);
        let broker = broker::shared();
        let other = broker.topic(&format!("session-added-{version}"), 1);
        broker.client().append(&other, 0, batch(&["other"]));
        let mut request = fetch_request(&other, &[(0, 0)]);
        request.session_id = session.id;
        request.session_epoch = 1;
        let (error, _, all) = session.exchange(&request);
        assert_eq!(error, ErrorCode::NONE);
        assert_eq!(all.len(), 1);
        assert_eq!(values(all[0].records), ["other"]);
    }
}

#[test]
fn a_wrong_epoch_is_refused_and_the_right_one_still_works() {
    for version in VERSIONS {
        let (mut session, _) = Session::open("session-epoch", version, 1);
        for epoch in [2, 5, i32::MAX] {
            session.epoch = epoch;
            let (error, id, all) = session.ask(&[], &[]);
            assert_eq!(error, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
            assert_eq!(id, 0);
            assert!(all.is_empty());
            session.epoch = 0;
        }
        session.epoch = 1;
        session.expect(&[], &[], &[]);
        session.epoch = 1;
        let (error, ..) = session.ask(&[], &[]);
        assert_eq!(
            error,
            ErrorCode::INVALID_FETCH_SESSION_EPOCH,
            "it is used up"
        );
    }
}

#[test]
fn an_unknown_session_is_refused() {
    for version in VERSIONS {
        let (mut session, _) = Session::open("session-unknown", version, 1);
        session.id += 1;
        let (error, id, _) = session.ask(&[], &[]);
        assert_eq!(error, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        assert_eq!(id, 0);
        // On another connection, without any session.
        session.client = broker::shared().client();
        let (error, ..) = session.ask(&[], &[]);
        assert_eq!(error, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    }
}

#[test]
fn a_closed_session_is_unknown() {
    for version in VERSIONS {
        let (mut session, _) = Session::open("session-close", version, 1);
        session.append(0, "a");
        session.epoch = -1;
        let (error, id, all) = session.ask(&[(0, 0)], &[]);
        assert_eq!((error, id), (ErrorCode::NONE, 0));
        assert_eq!(
            values(all[0].records),
            ["a"],
            "the closing request is a full one"
        );
        session.epoch = 1;
        let (error, ..) = session.ask(&[], &[]);
        assert_eq!(error, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    }
}

#[test]
fn a_new_session_replaces_the_one_before() {
    for version in VERSIONS {
        let (mut session, _) = Session::open("session-reopen", version, 2);
        let before = session.id;
        session.epoch = 0;
        let (error, id, all) = session.ask(&[(0, 0), (1, 0)], &[]);
        assert_eq!(error, ErrorCode::NONE);
        assert_eq!(all.len(), 2);
        assert_ne!(id, before);
        session.id = id;
        session.expect(&[], &[], &[]);
    }
}

#[test]
fn an_error_is_told_each_time_until_it_is_over() {
    let (mut session, _) = Session::open("session-error", FETCH, 1);
    let (error, _, all) = session.ask(&[(0, 7)], &[]);
    assert_eq!(error, ErrorCode::NONE);
    assert_eq!(all[0].response.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
    let (_, _, all) = session.ask(&[], &[]);
    assert_eq!(all[0].response.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
    session.expect(&[(0, 0)], &[], &[(0, &[])]);
    session.expect(&[], &[], &[]);
}

#[test]
fn an_unknown_topic_id_is_told_within_a_session() {
    let (mut session, _) = Session::open("session-unknown-id", FETCH, 1);
    let missing = Topic {
        name: String::new(),
        id: Uuid([3; 16]),
    };
    let mut request = fetch_request(&missing, &[(0, 0)]);
    request.session_id = session.id;
    request.session_epoch = 1;
    let (error, _, all) = session.exchange(&request);
    assert_eq!(error, ErrorCode::NONE);
    assert_eq!(all[0].response.error_code, ErrorCode::UNKNOWN_TOPIC_ID);
}

/// Java's consumer does so when a topic of its goes, and when one comes back: without the id of every topic it
/// names them all.
#[test]
fn a_session_of_names_does_not_go_on_by_ids_nor_the_reverse() {
    for (opened, other) in [(12, FETCH), (FETCH, 12)] {
        let name = format!("session-names-and-ids-{opened}");
        let (mut session, _) = Session::open(&name, opened, 1);
        session.append(0, "a");
        session.version = other;
        let (error, id, all) = session.ask(&[], &[]);
        assert_eq!(error, ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        assert!(id == 0 && all.is_empty());
        // The client closes the session and opens another, by which it gets its records.
        session.epoch = 0;
        let (error, id, all) = session.ask(&[(0, 0)], &[]);
        assert_eq!(error, ErrorCode::NONE);
        assert_ne!(id, session.id);
        assert_eq!(values(all[0].records), ["a"]);
    }
}

#[test]
fn a_session_without_partitions_is_over() {
    for version in VERSIONS {
        let (mut session, _) = Session::open("session-emptied", version, 2);
        session.append(0, "a");
        // What the request names is answered all the same.
        let (error, id, all) = session.ask(&[(0, 0)], &[0, 1]);
        assert_eq!((error, id), (ErrorCode::NONE, 0));
        assert_eq!(values(all[0].records), ["a"]);
        let (error, ..) = session.ask(&[], &[]);
        assert_eq!(error, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    }
}

#[test]
fn a_topic_made_anew_is_another_topic_to_the_session() {
    let (mut session, _) = Session::open("session-recreated", FETCH, 1);
    crate::delete_topics::delete(&session.topic.name);
    let (_, _, all) = session.ask(&[], &[]);
    let gone = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(all[0].response.error_code, gone);
    let again = broker::shared().topic(&session.topic.name, 1);
    let (_, _, all) = session.ask(&[], &[]);
    let replaced = ErrorCode::INCONSISTENT_TOPIC_ID;
    assert_eq!(all[0].response.error_code, replaced);
    let mut request = fetch_request(&again, &[(0, 0)]);
    request.topics.push(fetch_topic(&session.topic, &[(0, 0)]));
    request.session_id = session.id;
    request.session_epoch = session.epoch;
    let (_, _, all) = session.exchange(&request);
    let codes: Vec<ErrorCode> = all.iter().map(|it| it.response.error_code).collect();
    assert!(codes.contains(&ErrorCode::NONE) && codes.contains(&replaced));
}

#[test]
fn min_bytes_are_summed_over_the_partitions_of_all_shards() {
    const APPENDS: usize = 160;
    let (mut session, _) = Session::open("session-min-bytes", FETCH, 4);
    session.begin_wait(APPENDS * batch(&["a"]).len());
    let mut producer = broker::shared().client();
    for count in 0..APPENDS {
        producer.append(&session.topic, count as i32 % 4, batch(&["a"]));
    }
    let counts = session
        .end_wait()
        .into_iter()
        .map(|fetched| values(fetched.records).len());
    assert_eq!(counts.collect::<Vec<_>>(), [APPENDS / 4; 4]);
}

#[test]
fn a_forgotten_partition_does_not_end_a_wait() {
    let (mut session, _) = Session::open("session-forgotten-wait", FETCH, 2);
    session.expect(&[], &[0], &[]);
    session.begin_wait(1);
    session.append(0, "forgotten");
    session.append(1, "wanted");
    let all = session.end_wait();
    assert_eq!(all.len(), 1);
    assert_eq!(values(all[0].records), ["wanted"]);
}

#[test]
fn an_idle_partition_reports_its_new_log_start_offset() {
    let (mut session, _) = Session::open("session-log-start", FETCH, 2);
    session.append(0, "a");
    session.expect(&[(0, 1)], &[], &[(0, &[])]);
    crate::delete_records::delete(&mut broker::shared().client(), &session.topic, 1);
    let (_, _, all) = session.ask(&[], &[]);
    assert_eq!(all.len(), 1);
    assert_eq!(
        (
            all[0].response.log_start_offset,
            all[0].response.high_watermark
        ),
        (1, 1)
    );
}

#[test]
fn deleting_an_idle_partition_ends_a_wait() {
    let (mut session, _) = Session::open("session-deleted-wait", FETCH, 1);
    session.begin_wait(1);
    crate::delete_topics::delete(&session.topic.name);
    assert_ne!(session.end_wait()[0].response.error_code, ErrorCode::NONE);
}

#[test]
fn a_new_epoch_of_the_same_leader_fences_a_waiting_fetch() {
    let three = crate::three::Three::start(&[]);
    let topic = three.topic_on("t", &[1, 2]);
    let clients = [-1, 0].map(|session_epoch| {
        let mut request = FetchRequest {
            session_epoch,
            min_bytes: 1,
            max_wait_ms: i32::MAX,
            ..fetch_request(&topic, &[(0, 0)])
        };
        request.topics[0].partitions[0].current_leader_epoch = 0;
        let mut client = three.client(1);
        client.send(FETCH, &request);
        client
    });
    three.move_to(&topic, &[1]);
    for mut client in clients {
        let (response, _) = client.receive::<FetchResponse>(FETCH);
        assert_eq!(
            response.responses[0].partitions[0].error_code,
            ErrorCode::FENCED_LEADER_EPOCH
        );
    }
}

#[test]
fn partitions_take_turns_when_a_response_has_room_for_one_batch() {
    let (mut session, _) = Session::open("session-turns", FETCH, 3);
    for partition in [2, 1, 0, 2, 1, 0] {
        session.append(partition, "a");
    }
    let mut moved = Vec::new();
    for turn in 0..6 {
        let request = FetchRequest {
            session_id: session.id,
            session_epoch: 1 + turn,
            max_bytes: 1,
            ..fetch_request(&session.topic, &moved)
        };
        let (_, _, all) = session.exchange(&request);
        let served = all.iter().filter(|it| !it.records.is_empty());
        let served: Vec<i32> = served.map(|it| it.response.partition_index).collect();
        assert_eq!(served, [turn % 3]);
        moved = vec![(turn % 3, i64::from(turn / 3 + 1))];
    }
}

#[test]
fn an_idle_partition_of_a_session_by_name_follows_its_recreated_topic() {
    let (mut session, _) = Session::open("session-recreated-name", 12, 1);
    crate::delete_topics::delete(&session.topic.name);
    session.topic = broker::shared().topic(&session.topic.name, 1);
    session.expect(&[], &[], &[]);
    session.append(0, "new");
    session.expect(&[], &[], &[(0, &["new"])]);
}

/// Each append races with the request that waits for it, on whichever shard the connection has migrated to.
#[test]
fn every_append_wakes_the_waiting_session() {
    let (mut session, _) = Session::open("session-races", FETCH, 4);
    let mut producer = broker::shared().client();
    let mut moved = Vec::new();
    for count in 0..2000 {
        let (partition, offset) = (count / 500, i64::from(count % 500));
        let request = FetchRequest {
            session_id: session.id,
            session_epoch: 1 + count,
            max_wait_ms: i32::MAX,
            ..fetch_request(&session.topic, &moved)
        };
        session.client.send(FETCH, &request);
        let value = count.to_string();
        producer.append(&session.topic, partition, batch(&[&value]));
        let all = session.end_wait();
        assert_eq!(all.len(), 1);
        assert_eq!(values(all[0].records), [value]);
        moved = vec![(partition, offset + 1)];
    }
}
