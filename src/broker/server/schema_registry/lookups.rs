//! The threads that keep the registry current, and answer the shards' lookups of schema ids.
//!
//! A batch that waits for a lookup holds up its partition, so a lookup waits for `_schemas` only briefly, and not at all
//! once a read has failed. On a broker without the registry's listener nothing is read until the first lookup.

use super::Host;
use crate::server::watch::Shards;
use crate::server::worker::RegistryFigures;
use crate::shard::{IdLookup, RecordPart, RegisteredIds, SchemaId};
use crate::sorted::SortedSet;
use crate::types::ShardId;
use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use millstream_auth::internal::lock;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// Requests catch up by themselves. This keeps what they have to read short.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// During an outage most requests fail without a read of their own, so its end must be noticed soon.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const START_POLL: Duration = Duration::from_millis(50);
/// How long lookups wait for a read.
const PATIENCE: Duration = Duration::from_secs(2);
/// The first registration creates `_schemas`, of which this broker may learn so much later than the producer.
const NEW_TOPIC_DELAY: Duration = Duration::from_millis(300);
/// Requests for a read. More than one wait only while the topic is unavailable.
const REQUESTS_MAX: usize = 16;

/// The registry's state.
pub trait Catalog: Send + Sync {
    /// Applies every record that was committed before this call.
    ///
    /// # Errors
    /// Why the topic is unavailable.
    fn catch_up(&self) -> Result<(), String>;

    /// The ids and the GUIDs of a subject's versions. `None` while the state is being loaded.
    fn ids_of(&self, subject: &str) -> Option<(Vec<i32>, Vec<[u8; 16]>)>;

    /// The versions of all subjects, and their bytes in memory.
    fn size(&self) -> (usize, usize);

    /// The memory budget in bytes, if the schemas have used it up.
    fn exhausted_bytes(&self) -> Option<usize>;
}

/// Why the catalog may lack the newest ids.
type Failure = Option<Arc<str>>;

struct Lookups {
    host: Arc<Host>,
    catalog: Arc<dyn Catalog>,
    /// Of the last read, or of one that takes too long.
    failure: Mutex<Failure>,
}

/// Called before the shards run.
pub(super) fn start(host: Arc<Host>, catalog: Arc<dyn Catalog>) -> io::Result<()> {
    // A shard has one lookup in flight for a topic at most.
    let (sender, lookups) = unbounded();
    let shards = host.shards.get().expect("they are attached first");
    for shard in shards.ids() {
        let sender = sender.clone();
        shards.run(shard, move |worker, _, _| {
            let send = move |lookup| drop(sender.send(lookup));
            worker.engine().look_up_ids_with(send);
        });
    }
    let answering = Arc::new(Lookups {
        host,
        catalog,
        failure: Mutex::default(),
    });
    let (following, (requester, requests)) = (answering.clone(), bounded(REQUESTS_MAX));
    let named = |name: &str| thread::Builder::new().name(name.into());
    named("registry").spawn(move || following.follow(&requests))?;
    named("registry-ids").spawn(move || answering.answer(&lookups, &requester))?;
    Ok(())
}

impl Lookups {
    fn shards(&self) -> &Shards {
        self.host.shards.get().expect("they are attached first")
    }

    fn failure(&self) -> MutexGuard<'_, Failure> {
        lock(&self.failure)
    }

    /// Answers each request with the outcome of a read that began after it was sent.
    fn follow(&self, requests: &Receiver<Sender<Failure>>) {
        let (mut pause, mut published) = (START_POLL, None);
        loop {
            let first = match self.host.address {
                Some(_) => (requests.recv_timeout(pause)).map_err(|it| it.is_disconnected()),
                None => requests.recv().map_err(|_| true),
            };
            match first {
                Err(true) => return,
                Err(false) if !self.shards().has_started() => continue,
                _ => pause = FOLLOW_INTERVAL,
            }
            let waiting: Vec<_> = first.into_iter().chain(requests.try_iter()).collect();
            let mut result = self.catalog.catch_up();
            if result.is_ok() && !waiting.is_empty() && self.catalog.size().0 == 0 {
                thread::sleep(NEW_TOPIC_DELAY);
                result = self.catalog.catch_up();
            }
            let failure: Failure = result.err().map(Arc::from);
            if failure.is_some() {
                pause = RETRY_INTERVAL;
            }
            self.failure().clone_from(&failure);
            for reply in waiting {
                // Its lookups may have been answered without it.
                let _ = reply.send(failure.clone());
            }
            let (versions, bytes) = self.catalog.size();
            let figures = RegistryFigures {
                is_current: failure.is_none(),
                versions: versions as u64,
                bytes: bytes as u64,
                exhausted_bytes: self.catalog.exhausted_bytes().map(|it| it as u64),
            };
            if published.replace(figures) != Some(figures) {
                self.shards().run(ShardId(0), move |worker, _, _| {
                    worker.set_registry_figures(figures)
                });
            }
        }
    }

    fn answer(&self, lookups: &Receiver<IdLookup>, requests: &Sender<Sender<Failure>>) {
        for first in lookups {
            // Taken first, so that the read begins after each of them was sent.
            let waiting: Vec<IdLookup> = [first].into_iter().chain(lookups.try_iter()).collect();
            let (reply, outcome) = bounded(1);
            // If the queue is full, the reply is dropped, which counts as a timeout.
            let _ = requests.try_send(reply);
            let known = self.failure().clone();
            let failure = known.or_else(|| {
                outcome.recv_timeout(PATIENCE).unwrap_or_else(|_| {
                    Some(
                        self.failure()
                            .insert("reading _schemas takes long".into())
                            .clone(),
                    )
                })
            });
            for IdLookup { shard, topic, name } in waiting {
                let ids = ids_of_topic(&*self.catalog, &name);
                let loading = || ids.is_none().then(|| "_schemas is being loaded".into());
                let registered = RegisteredIds {
                    failure: failure.clone().or_else(loading),
                    ids: ids.unwrap_or_default(),
                };
                self.shards().run(shard, move |worker, now, out| {
                    (worker.engine()).on_registered_ids(now, topic, registered, out);
                });
            }
        }
    }
}

fn ids_of_topic(catalog: &dyn Catalog, topic: &str) -> Option<SortedSet<(RecordPart, SchemaId)>> {
    let of_part = |part: RecordPart| {
        let (numbers, guids) = catalog.ids_of(&part.subject(topic))?;
        let ids = numbers.into_iter().map(SchemaId::Number);
        let ids = ids.chain(guids.into_iter().map(SchemaId::Guid));
        Some(ids.map(move |id| (part, id)))
    };
    let ids = of_part(RecordPart::Key)?.chain(of_part(RecordPart::Value)?);
    Some(ids.collect())
}
