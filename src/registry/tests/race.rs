//! Registries race on one topic, with lost and late appends, failed reads, restarts and compaction.
//!
//! Everything runs on one thread, so a seed repeats a run: while one registry calls the topic, others serve whole
//! requests. A model follows the records as they are committed, and each answer must be true of one of the model's
//! states between the request and its response.

use super::*;
use crate::api::{Call, handle};
use crate::failure::Code;
use crate::{AppendError, Fetched, NewRecord, TopicError};
use std::cell::RefCell;
use std::collections::BTreeMap;

const REGISTRIES: usize = 3;
/// Two schemas are compatible unless their field has different types.
const TYPES: [&str; 3] = ["", "boolean", "string"];

/// By subject and version: the id, and whether it is soft-deleted.
type Versions = BTreeMap<(String, i64), (i64, bool)>;

#[derive(Default)]
struct World {
    random: fastrand::Rng,
    topic: Memory,
    /// Those that serve no request.
    idle: Vec<Arc<Registry>>,
    /// Appends that their senders have given up on.
    in_flight: Vec<(i64, Vec<NewRecord>)>,
    /// The state after each batch.
    history: Vec<Versions>,
    texts: BTreeMap<i64, String>,
    events: BTreeMap<&'static str, usize>,
}

thread_local! {
    static WORLD: RefCell<World> = RefCell::default();
}

fn world<T>(act: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(act)
}

/// Decides whether something happens, and counts it.
fn happens(event: &'static str, percent: u8) -> bool {
    world(|world| {
        let happens = world.random.u8(..100) < percent;
        *world.events.entry(event).or_default() += usize::from(happens);
        happens
    })
}

fn pick(count: usize) -> usize {
    world(|world| world.random.usize(..count))
}

fn schema(kind: usize, variant: usize) -> Value {
    let mut fields = vec![json!({ "name": format!("v{variant}"), "type": "int", "default": 0 })];
    let default = [json!(null), json!(true), json!("")][kind].clone();
    fields.extend(
        (kind > 0).then(|| json!({ "name": "f", "type": TYPES[kind], "default": default })),
    );
    record("R", fields.into())
}

fn are_compatible(one: &str, other: &str) -> bool {
    !(one.contains("boolean") && other.contains("string")
        || one.contains("string") && other.contains("boolean"))
}

/// The versions of a subject with their ids.
fn select(state: &Versions, subject: &str, with_deleted: bool) -> Vec<(i64, i64)> {
    let selected = state
        .iter()
        .filter(|((name, _), (_, deleted))| name == subject && (with_deleted || !deleted));
    selected
        .map(|((_, number), (id, _))| (*number, *id))
        .collect()
}

impl World {
    fn commit(&mut self, expected_end: i64, records: &[NewRecord]) -> Result<(), AppendError> {
        self.topic.append(expected_end, records)?;
        let before = self.history.last().unwrap().clone();
        let mut state = before.clone();
        for (key, value) in written(&self.topic, expected_end) {
            let key: Value = serde_json::from_str(&key).unwrap();
            let subject = key["subject"].as_str().unwrap().to_owned();
            let number = key["version"].as_i64().unwrap_or_default();
            if key["keytype"] == "DELETE_SUBJECT" {
                state
                    .iter_mut()
                    .for_each(|((name, _), (_, deleted))| *deleted |= *name == subject);
            } else if key["keytype"] == "SCHEMA" && value.is_null() {
                assert!(
                    state.remove(&(subject, number)).unwrap().1,
                    "a live version was removed"
                );
            } else if key["keytype"] == "SCHEMA" {
                let (id, text) = (
                    value["id"].as_i64().unwrap(),
                    value["schema"].as_str().unwrap(),
                );
                let is_in_use = before.values().any(|(other, _)| *other == id);
                let earlier = self.texts.insert(id, text.into());
                assert_eq!(
                    earlier.as_deref(),
                    is_in_use.then_some(text),
                    "id {id} was given twice"
                );
                if value["deleted"] == false {
                    assert!(
                        select(&before, &subject, true)
                            .iter()
                            .all(|(other, _)| *other < number)
                    );
                    let latest = select(&before, &subject, false).pop();
                    assert!(
                        latest.is_none_or(|(_, latest)| are_compatible(&self.texts[&latest], text))
                    );
                }
                state.insert((subject, number), (id, value["deleted"] == true));
            }
        }
        self.history.push(state);
        Ok(())
    }
}

struct Faulty;

impl SchemasTopic for Faulty {
    fn read(&self, from: i64) -> Result<Option<Fetched>, TopicError> {
        interfere(10);
        if happens("failed read", 2) {
            return Err(TopicError("no leader".into()));
        }
        world(|world| world.topic.read(from))
    }

    fn append(&self, expected_end: i64, records: &[NewRecord]) -> Result<(), AppendError> {
        let unknown = Err(AppendError::Unknown("timed out".into()));
        interfere(50);
        if happens("late append", 15) {
            world(|world| world.in_flight.push((expected_end, records.to_vec())));
            return unknown;
        }
        let result = world(|world| world.commit(expected_end, records));
        happens("conflict", if result.is_err() { 100 } else { 0 });
        interfere(30);
        if happens("lost acknowledgement", 25) {
            unknown
        } else {
            result
        }
    }

    fn id_floor(&self) -> i32 {
        world(|world| world.topic.id_floor())
    }

    fn raise_id_floor(&self, floor: i32, waits: bool) {
        world(|world| world.topic.raise_id_floor(floor, waits));
    }

    fn cluster_id(&self) -> Result<String, TopicError> {
        world(|world| world.topic.cluster_id())
    }

    fn other_registry(&self) -> Result<Option<String>, TopicError> {
        Ok(None)
    }
}

fn new_registry() -> Arc<Registry> {
    Registry::new(
        Box::new(Faulty),
        Settings {
            timeout: PATIENT,
            ..Settings::default()
        },
    )
}

fn interfere(percent: u8) {
    if happens("interleaving", percent) {
        serve_one();
    }
    if let Some((end, records)) =
        world(|world| world.in_flight.pop_if(|_| world.random.u8(..4) == 0))
    {
        world(|world| world.commit(end, &records).is_ok());
    }
    if happens("compaction", 3) {
        world(|world| world.topic.log().compact(false));
    }
}

fn send(registry: &Registry, method: &str, path: &str, body: &Value) -> Result<Value, Code> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let call = Call::new(
        method.parse().unwrap(),
        path,
        query,
        body.to_string().into(),
        true,
    )
    .unwrap();
    let reply = handle(registry, &registry.visit(Arc::new(User(None))), &call);
    reply
        .map(|body| serde_json::from_slice(&body).unwrap())
        .map_err(|failure| failure.code)
}

fn serve_one() {
    let count = world(|world| world.idle.len());
    if count == 0 {
        return;
    }
    let index = pick(count);
    let mut registry = world(|world| world.idle.swap_remove(index));
    if happens("restart", 4) {
        registry = new_registry();
    }
    let (subject, number) = (["a", "b"][pick(2)], 1 + pick(3) as i64);
    let (body, id) = (
        schema(pick(3), pick(4)),
        world(|world| world.texts.len()) as i64 + 1 - pick(4) as i64,
    );
    let (action, is_permanent) = (pick(10), pick(2) == 0);
    let (method, path) = match action {
        0..4 => ("POST", format!("/subjects/{subject}/versions")),
        4 | 5 => (
            "DELETE",
            format!("/subjects/{subject}?permanent={is_permanent}"),
        ),
        6 | 7 => (
            "DELETE",
            format!("/subjects/{subject}/versions/{number}?permanent={is_permanent}"),
        ),
        8 => ("GET", format!("/subjects/{subject}/versions?deleted=true")),
        _ => ("GET", format!("/schemas/ids/{id}")),
    };
    let first = world(|world| world.history.len() - 1);
    let answer = send(&registry, method, &path, &body);
    world(|world| {
        world.idle.push(registry);
        let (states, text) = (&world.history[first..], body["schema"].as_str().unwrap());
        let once = |holds: &dyn Fn(&Versions) -> bool| states.iter().any(holds);
        let step = |holds: &dyn Fn(&Versions, &Versions) -> bool| {
            states.windows(2).any(|it| holds(&it[0], &it[1]))
        };
        let numbers = |state: &Versions, deleted| {
            Value::from_iter(select(state, subject, deleted).iter().map(|it| it.0))
        };
        let is_empty = |state: &Versions, deleted| select(state, subject, deleted).is_empty();
        let flag = |state: &Versions| {
            state
                .get(&(subject.into(), number))
                .map(|(_, deleted)| *deleted)
        };
        let is_true = match (action, &answer) {
            (0..4, Ok(it)) => {
                let version = (it["version"].as_i64().unwrap(), it["id"].as_i64().unwrap());
                world.texts[&version.1] == text
                    && once(&|state| select(state, subject, false).contains(&version))
            }
            (0..4, Err(Code::Incompatible)) => once(&|state| {
                select(state, subject, false)
                    .pop()
                    .is_some_and(|(_, id)| !are_compatible(&world.texts[&id], text))
            }),
            (4 | 5, Ok(it)) => {
                step(&|old, new| numbers(old, is_permanent) == *it && is_empty(new, is_permanent))
            }
            (6 | 7, Ok(_)) => {
                step(&|old, new| flag(old) == Some(is_permanent) && flag(new) != flag(old))
            }
            (8, Ok(it)) => once(&|state| numbers(state, true) == *it),
            (9, Ok(it)) => it["schema"] == world.texts[&id],
            (9, Err(Code::SchemaNotFound)) => {
                once(&|state| state.values().all(|(other, _)| *other != id))
            }
            (4..9, Err(Code::SubjectNotFound)) => once(&|state| is_empty(state, true)),
            (4 | 5, Err(Code::SubjectSoftDeleted)) => {
                once(&|state| is_empty(state, false) && !is_empty(state, true))
            }
            (4 | 5, Err(Code::SubjectNotSoftDeleted)) => once(&|state| !is_empty(state, false)),
            (6 | 7, Err(Code::VersionNotFound)) => once(&|state| flag(state).is_none()),
            (6 | 7, Err(Code::VersionSoftDeleted)) => once(&|state| flag(state) == Some(true)),
            (6 | 7, Err(Code::VersionNotSoftDeleted)) => once(&|state| flag(state) == Some(false)),
            // Compaction has hidden the outcome, which takes later batches.
            (0..8, Err(Code::Timeout)) => states.len() > 2,
            _ => false,
        };
        assert!(is_true, "{method} {path} gave {answer:?} in {states:#?}");
    });
}

fn run(seed: u64) -> BTreeMap<&'static str, usize> {
    println!("seed {seed}");
    WORLD.set(World {
        random: fastrand::Rng::with_seed(seed),
        idle: (0..REGISTRIES).map(|_| new_registry()).collect(),
        history: vec![Versions::new()],
        ..World::default()
    });
    world(|world| world.topic.log().page = 2 + seed as usize % 8);
    world(|world| world.topic.log().id_floor = (seed % 2 == 1).then_some(0));
    for _ in 0..80 {
        serve_one();
        // A tombstone outlives every request, and every load that is not interrupted.
        if happens("expiry of tombstones", 15) {
            world(|world| world.topic.log().compact(true));
        }
    }
    let mut registries = world(|world| {
        world.in_flight.clear();
        std::mem::take(&mut world.idle)
    });
    registries.push(new_registry());
    for registry in registries {
        let list = send(&registry, "GET", "/schemas?deleted=true", &Value::Null).unwrap();
        let entry = |it: &Value| {
            let place = (
                it["subject"].as_str().unwrap().to_owned(),
                it["version"].as_i64().unwrap(),
            );
            (place, (it["id"].as_i64().unwrap(), it["deleted"] == true))
        };
        let state: Versions = list.as_array().unwrap().iter().map(entry).collect();
        world(|world| assert_eq!(&state, world.history.last().unwrap()));
    }
    WORLD.take().events
}

/// `REGISTRY_SEEDS=1000` runs more seeds.
#[test]
fn each_id_is_given_once_and_every_answer_is_true() {
    let seeds = std::env::var("REGISTRY_SEEDS").map_or(10, |count| count.parse().unwrap());
    let mut events = BTreeMap::<&str, usize>::new();
    for (event, count) in (0..seeds).flat_map(run) {
        *events.entry(event).or_default() += count;
    }
    println!("{events:?}");
    assert!(events.values().all(|count| *count >= 25), "{events:?}");
}
