//! A topic that is unavailable, loses records, or hides the outcome of an append.

use super::*;
use crate::{AppendError, Fetched, NewRecord, TopicError};
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Poll;
use std::thread;

type Append = Box<dyn FnOnce(&Memory, i64, &[NewRecord]) -> Result<(), AppendError> + Send>;

#[derive(Clone, Default)]
struct Scripted {
    topic: Memory,
    /// They replace the next appends, from the end.
    appends: Arc<Mutex<Vec<Append>>>,
    /// The next read reports that it has its result, and then waits.
    gate: Arc<Mutex<Option<Gate>>>,
}

type Gate = (Sender<()>, Receiver<()>);

impl Scripted {
    fn on_append(
        &self,
        append: impl FnOnce(&Memory, i64, &[NewRecord]) -> Result<(), AppendError> + Send + 'static,
    ) {
        self.appends.lock().unwrap().insert(0, Box::new(append));
    }

    /// Starts a round that goes on when the result is dropped.
    fn stall(&self, client: &Client) -> Sender<()> {
        let ((entered, has_entered), (release, released)) = (channel(), channel());
        *self.gate.lock().unwrap() = Some((entered, released));
        let registry = client.registry.clone();
        thread::spawn(move || registry.follow());
        has_entered.recv().unwrap();
        release
    }
}

impl SchemasTopic for Scripted {
    fn read(&self, from: i64) -> Result<Option<Fetched>, TopicError> {
        let result = self.topic.read(from);
        let gate = self.gate.lock().unwrap().take();
        if let Some((entered, released)) = gate {
            entered.send(()).unwrap();
            released.recv().unwrap_err();
        }
        result
    }

    fn append(&self, expected_end: i64, records: &[NewRecord]) -> Result<(), AppendError> {
        let scripted = self.appends.lock().unwrap().pop();
        match scripted {
            Some(append) => append(&self.topic, expected_end, records),
            None => self.topic.append(expected_end, records),
        }
    }

    fn id_floor(&self) -> i32 {
        self.topic.id_floor()
    }

    fn raise_id_floor(&self, floor: i32, waits: bool) {
        self.topic.raise_id_floor(floor, waits);
    }

    fn cluster_id(&self) -> Result<String, TopicError> {
        self.topic.cluster_id()
    }

    fn other_registry(&self) -> Result<Option<String>, TopicError> {
        self.topic.other_registry()
    }
}

fn scripted() -> (Scripted, Client) {
    let topic = Scripted::default();
    (topic.clone(), Client::new(topic, PATIENT))
}

fn timed_out() -> Result<(), AppendError> {
    Err(AppendError::Unknown("timed out".into()))
}

/// Sends requests that all wait in the registry when `release` is called.
fn queue_up(client: &Client, requests: Vec<Request<Body>>, release: impl FnOnce()) -> Vec<Answer> {
    runtime().block_on(async {
        let mut waiting = Vec::new();
        for request in requests {
            let mut response = Box::pin(tokio::task::unconstrained(client.respond(request)));
            let first =
                std::future::poll_fn(|context| Poll::Ready(response.as_mut().poll(context))).await;
            waiting.push((first, response));
        }
        release();
        let mut answers = Vec::new();
        for (first, response) in waiting {
            answers.push(match first {
                Poll::Ready(answer) => answer,
                Poll::Pending => response.await,
            });
        }
        answers
    })
}

#[test]
fn a_lost_acknowledgement_is_resolved_by_reading() {
    let (script, client) = scripted();
    client.register("s", &numbered(1));
    script.on_append(|_, _, _| timed_out());
    script.on_append(|_, _, _| Err(AppendError::Refused("too few replicas".into())));
    script.on_append(|topic, end, records| topic.append(end, records).and(timed_out()));
    assert_eq!(client.delete("/subjects/s").ok(), json!([1]));
    assert_eq!(script.topic.log().end, 2);
}

#[test]
fn the_loser_of_a_race_decides_again() {
    let (script, client) = scripted();
    let rival = Client::new(script.topic.clone(), PATIENT);
    script.on_append(move |topic, end, records| {
        thread::spawn(move || rival.register("s", &numbered(1)))
            .join()
            .unwrap();
        topic.append(end, records)
    });
    client.try_register("s", &demanding()).fails(409);
    assert_eq!(script.topic.log().end, 1);
}

#[test]
fn a_deletion_does_not_take_the_tombstone_of_a_registration_for_its_own() {
    let (script, client) = scripted();
    client.register("s", &numbered(1));
    client.register("t", &numbered(2));
    client.purge("t");
    client.delete("/subjects/s").ok();
    let rival = Client::new(script.topic.clone(), PATIENT);
    script.on_append(move |topic, end, records| {
        thread::spawn(move || rival.register("s", &numbered(1)))
            .join()
            .unwrap();
        topic.append(end, records)
    });
    client.delete("/subjects/s?permanent=true").fails(40405);
}

#[test]
fn a_failed_append_is_no_success() {
    let (script, client) = scripted();
    script.on_append(|_, _, _| Err(AppendError::Refused("it is not compacted".into())));
    assert!(
        client
            .try_register("s", &numbered(1))
            .fails(50001)
            .contains("not compacted")
    );
    script.on_append(|topic, end, records| {
        topic.append(end, records)?;
        topic.log().push(records[0].key.clone(), None);
        topic.log().compact(false);
        timed_out()
    });
    assert!(
        client
            .try_register("s", &numbered(1))
            .fails(50002)
            .contains("may or may not")
    );
}

#[test]
fn nothing_is_written_while_another_registry_is_active() {
    let (topic, client) = start();
    client.register("s", &numbered(1));
    topic.log().other_registry = Some("the group schema-registry has members".into());
    assert!(
        client
            .try_register("s", &numbered(2))
            .fails(42205)
            .contains("has members")
    );
    client
        .put("/mode", json!({ "mode": "READONLY" }))
        .fails(42205);
    assert_eq!(client.register("s", &numbered(1)), 1);
    store(&topic, "s", 2, 2, numbered(2));
    assert_eq!(client.register("s", &numbered(2)), 2);
    assert_eq!(topic.log().end, 2);
}

#[test]
fn only_known_ids_are_served_without_the_topic() {
    let topic = Memory::default();
    store(&topic, "s", 1, 1, numbered(1));
    let client = Client::new(topic.clone(), Duration::from_millis(20));
    client.registry.follow().unwrap();
    topic.log().is_down = true;
    assert_eq!(client.get("/schemas/ids/1").ok(), numbered(1));
    let reads = topic.log().reads;
    assert_eq!(client.get("/schemas/ids/1").ok(), numbered(1));
    assert_eq!(topic.log().reads, reads);
    for path in ["/schemas/ids/2", "/subjects", "/subjects/s/versions/latest"] {
        assert!(client.get(path).fails(50001).contains("no leader"));
    }
    client.try_register("s", &numbered(2)).fails(50001);
    topic.log().is_down = false;
    client.get("/schemas/ids/2").fails(40403);
}

#[test]
fn a_known_id_does_not_wait_for_a_hanging_read() {
    let (script, client) = scripted();
    client.register("s", &numbered(1));
    client.registry.follow().unwrap();
    let release = script.stall(&client);
    let requests = (0..20).map(|_| {
        client
            .request("GET", "/subjects")
            .body(Body::empty())
            .unwrap()
    });
    queue_up(&client, requests.collect(), || {
        thread::scope(|scope| {
            assert_eq!(
                scope
                    .spawn(|| client.get("/schemas/ids/1").ok())
                    .join()
                    .unwrap(),
                numbered(1)
            );
        });
        drop(release);
    });
}

#[test]
fn waiting_requests_share_one_round_that_began_after_them() {
    let (script, client) = scripted();
    let release = script.stall(&client);
    store(&script.topic, "s", 1, 1, numbered(1));
    let count = crate::limits::QUEUE_MAX;
    let requests = (0..=count).map(|_| {
        client
            .request("GET", "/subjects")
            .body(Body::empty())
            .unwrap()
    });
    let mut answers = queue_up(&client, requests.collect(), || drop(release));
    answers.pop().unwrap().fails(503);
    assert!(
        answers
            .into_iter()
            .all(|answer| answer.ok() == json!(["s"]))
    );
    assert_eq!(script.topic.log().reads, 2);
}

#[test]
fn waiting_bodies_have_a_budget() {
    use crate::limits::{REQUEST_BYTES_MAX, REQUESTS_BYTES_MAX};
    let (script, client) = scripted();
    let release = script.stall(&client);
    let request = |_| {
        client
            .request("GET", "/subjects")
            .body(vec![b' '; REQUEST_BYTES_MAX].into())
            .unwrap()
    };
    let requests = (0..=REQUESTS_BYTES_MAX / REQUEST_BYTES_MAX).map(request);
    let mut answers = queue_up(&client, requests.collect(), || drop(release));
    answers.pop().unwrap().fails(503);
    assert!(answers.iter().all(|answer| answer.0 == 200));
    runtime().block_on(client.respond(request(0))).ok();
}

#[test]
fn a_truncated_topic_is_read_again_and_its_lost_ids_stay_used() {
    let (topic, client) = start();
    client.register("a", &numbered(1));
    client.register("b", &numbered(2));
    client.registry.follow().unwrap();
    topic.log().truncate(1);
    assert_eq!(client.get("/subjects").ok(), json!(["a"]));
    assert_eq!(client.register("c", &numbered(3)), 3);
    client.registry.follow().unwrap();

    // A new leader's log has the same length, but not the same records.
    topic.log().truncate(1);
    topic.log().epoch += 1;
    store(&topic, "d", 1, 4, numbered(4));
    assert_eq!(client.get("/subjects").ok(), json!(["a", "d"]));
    let generation = client.registry.stats().generation;
    topic.log().epoch += 1;
    client.registry.follow().unwrap();
    assert_eq!(client.registry.stats().generation, generation);

    topic.log().start = 1;
    assert_eq!(client.get("/subjects").ok(), json!(["d"]));
}

#[test]
fn a_recreated_topic_without_an_id_floor_is_a_new_registry() {
    let (topic, client) = start();
    store(&topic, "old", 1, 9, numbered(1));
    client.registry.follow().unwrap();
    *topic.log() = memory::Log {
        id: 1,
        ..Default::default()
    };
    store(&topic, "new", 1, 1, numbered(2));
    client.get("/schemas/ids/9").fails(40403);
    assert_eq!(client.register("new", &numbered(3)), 2);
    *topic.log() = memory::Log {
        id: 2,
        ..Default::default()
    };
    assert_eq!(client.get("/subjects").ok(), json!([]));
    assert_eq!(client.register("s", &numbered(4)), 1);
}

#[test]
fn a_tombstone_that_expired_unread_is_not_missed() {
    let (topic, client) = start();
    client.register("s", &numbered(1));
    client.registry.follow().unwrap();
    Client::new(topic.clone(), PATIENT).purge("s");
    topic.log().compact(true);
    assert_eq!(client.get("/subjects?deleted=true").ok(), json!([]));
}

#[test]
fn threads_on_several_registries_get_distinct_ids() {
    let topic = Memory::default();
    let clients = [(); 3].map(|()| Client::new(topic.clone(), PATIENT));
    let mut ids: Vec<i64> = thread::scope(|scope| {
        let threads = [0, 1, 2, 3, 4, 5].map(|index| {
            let client = &clients[index % 3];
            scope.spawn(move || {
                Vec::from_iter((0..10).map(|n| client.register("s", &numbered(10 * index + n))))
            })
        });
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    });
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(1..=60));
    assert_eq!(
        clients[0].get("/subjects/s/versions").ok(),
        Value::from_iter(1..=60)
    );
}

#[test]
fn ids_that_retention_has_deleted_are_not_given_again_after_a_restart() {
    let (topic, client) = start();
    assert_eq!(
        [1, 2, 3].map(|it| client.register("s", &numbered(it))),
        [1, 2, 3]
    );
    let end = topic.log().end;
    topic.log().records.clear();
    topic.log().start = end;
    let restarted = Client::new(topic, PATIENT);
    assert_eq!(restarted.register("t", &numbered(4)), 4);
}

#[test]
fn requests_wait_for_the_end_of_a_brief_outage() {
    let topic = Memory::default();
    store(&topic, "s", 1, 1, numbered(1));
    let client = Client::new(topic.clone(), Duration::from_secs(10));
    client.registry.follow().unwrap();
    topic.log().is_down = true;
    // It is answered once the failures count as an outage.
    client.get("/subjects/s/versions/1").ok();
    let reads = topic.log().reads;
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| client.get("/subjects/s/versions/latest").ok());
        }
        // One request retries on its thread.
        while topic.log().reads < reads + 10 {
            thread::sleep(Duration::from_millis(5));
        }
        topic.log().is_down = false;
    });
}
