//! Who watches the broker: `GET /metrics` for Prometheus, `GET /stats` for `millstream stats`, `GET
//! /groups` for `millstream groups`, `GET /retention` for `millstream topics retention`, `GET /histograms`
//! for readers of HdrHistogram's logs. It only reads.
//!
//! `server::http` serves these pages over HTTP, off the shards, through [`Node`].
//!
//! A question goes to the shards through [`Watched::ask`], which the server provides, and what they say
//! is kept: a shard that does not answer in time is told of as it was, so that no counter goes back, and
//! marked as silent.
//!
//! - `node`: what the HTTP listener needs from the node
//! - `audience`: who sees names
//! - `cluster`: metadata, and the leaders on other brokers
//! - `groups`: how far groups are behind
//! - `retention`: when old segments go, when the disk is full
//! - [`histograms`]: times as an HdrHistogram log, here and in the command line
//! - `prometheus`: the tables of metrics, and their page in Prometheus' format
//! - [`stats`]: reports as JSON, and back again in the command line
//! - `window`: what came within the last minute, which quantiles are of
//!
//! Beyond what the design lets it know it knows `group`: pages of how far groups have come are that room's.

mod audience;
mod cluster;
mod groups;
pub mod histograms;
mod node;
mod prometheus;
mod retention;
pub mod stats;
mod window;

pub(crate) use audience::Audience;
pub(crate) use cluster::{Cluster, LocalLog};
pub use node::{Node, Page, Protection};
pub use retention::LogDirRoom;

use crate::group::{Bookmark, StandingPage};
use crate::metrics::{Report, ShardReport};
use crate::types::{Offset, PartitionId, ShardId, Timestamp};
use cluster::ClusterView;
use millstream_formats::internal::Waiting;
use std::fmt;
use std::sync::{Arc, Mutex};

/// How a shard is asked how far groups have come.
pub type AskStandings = dyn Fn(ShardId, Option<Bookmark>) -> Option<StandingPage> + Send + Sync;

/// How a shard is asked when records were written. The answers come in the order of the places; nothing
/// where there is no record, or it cannot be read.
pub type AskTimes =
    dyn Fn(ShardId, &[(PartitionId, Offset)]) -> Option<Vec<Option<Waiting>>> + Send + Sync;

/// Asks every shard for all of its figures.
pub(crate) type AskReports = dyn Fn() -> Vec<Option<ShardReport>> + Send + Sync;

/// The broker that is watched.
#[derive(Clone)]
pub struct Watched {
    /// `node.id`.
    pub node: i32,
    /// The cluster's id.
    pub cluster_id: Arc<str>,
    /// The names of the listeners, by their index.
    pub listeners: Vec<String>,
    /// Microseconds of the monotonic clock.
    pub clock: fn() -> u64,
    /// The calendar's time.
    pub wall: fn() -> Timestamp,
    /// The log directories and the room that they have.
    pub log_dirs: Arc<dyn Fn() -> Vec<LogDirRoom> + Send + Sync>,
    /// Kafka's name of an API.
    pub api_name: fn(i16) -> &'static str,
    /// Kafka's name of an error code.
    pub error_name: fn(i16) -> &'static str,
    /// Asks every shard: what it says, in their order, or nothing if it says nothing in time.
    pub ask: Arc<dyn Fn() -> Vec<Option<Report>> + Send + Sync>,
    /// Asks a shard how far the groups have come that it coordinates, from some place on; nothing if it
    /// does not answer in time.
    pub standings: Arc<AskStandings>,
    /// Asks a shard when the records at these places were written; nothing if it does not answer in time.
    pub times: Arc<AskTimes>,
}

impl fmt::Debug for Watched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Watched({} of {})", self.node, self.cluster_id)
    }
}

/// What a shard has said last.
#[derive(Clone, Debug)]
struct Said {
    report: ShardReport,
    /// Whether it was said just now.
    answers: bool,
}

struct Console {
    /// When the broker began to be watched, on its monotonic clock.
    begun_us: u64,
    watched: Watched,
    cluster: Option<Box<dyn Cluster>>,
    /// Takes the place of [`Watched::ask`] on a real server.
    reports: Option<Arc<AskReports>>,
    memory: Mutex<Memory>,
    /// Held while groups are gathered, which is done once at a time.
    times: Mutex<groups::Times>,
}

#[derive(Default)]
struct Memory {
    said: Vec<Option<Said>>,

    window: window::Window,
}

impl Console {
    fn answer(&self, target: &str) -> Option<Page> {
        self.answer_for(Audience::Operator, target)
    }

    /// A stranger gets no page that is only of use with its names.
    fn answer_for(&self, audience: Audience, target: &str) -> Option<Page> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        match path {
            "/metrics" => Some(Page {
                kind: "text/plain; version=0.0.4; charset=utf-8",
                body: self.scrape().page(audience),
            }),
            "/stats" => {
                let (said, _) = self.look();
                Some(Page {
                    kind: "application/json",
                    body: stats::document(&self.watched, &said, audience).to_string(),
                })
            }
            "/groups" if audience == Audience::Operator => {
                let mut pairs = form_urlencoded::parse(query.as_bytes());
                let group = pairs.find(|(name, _)| name == "group");
                let lags = match (group, self.cluster_view()) {
                    (Some((_, group)), Some(view)) => {
                        groups::gather_one(&self.watched, &view, &group)
                    }
                    (_, view) => self.lags(&self.look().0, view.as_ref()),
                };
                Some(Page {
                    kind: "application/json",
                    body: lags.document(&self.watched).to_string(),
                })
            }
            "/retention" if audience == Audience::Operator => {
                let (said, _) = self.look();
                Some(Page {
                    kind: "application/json",
                    body: retention::document(&self.watched, &said).to_string(),
                })
            }
            "/histograms" => {
                let (said, _) = self.look();
                Some(Page {
                    kind: "text/plain; charset=utf-8",
                    body: stats::histogram_log(&self.watched, &said, self.begun_us),
                })
            }
            "/" => Some(Page {
                kind: "text/plain; charset=utf-8",
                body: format!(
                    "Millstream {}, node {} of cluster {}\n\
                     /metrics  for Prometheus\n\
                     /groups   how far groups are behind\n\
                     /histograms  how long requests took, as an HdrHistogram log\n\
                     /retention  when old segments go\n\
                     /stats    for millstream stats\n",
                    env!("CARGO_PKG_VERSION"),
                    self.watched.node,
                    self.watched.cluster_id
                ),
            }),
            _ => None,
        }
    }

    fn scrape(&self) -> prometheus::Scrape {
        let (said, recent) = self.look();
        let view = self.cluster_view();
        let have_all_responded = said.iter().all(|shard| shard.answers);
        let cluster = self.cluster.as_ref().filter(|_| have_all_responded);
        prometheus::Scrape {
            watched: self.watched.clone(),
            has_shard_reports: self.reports.is_some(),
            recent,
            lags: self.lags(&said, view.as_ref()),
            log_dirs: retention::forecast(&self.watched, &said),
            image: view.map(|view| view.image),
            transactions: cluster.and_then(|cluster| cluster.transactions()),
            quota_owners: Default::default(),
            now: (self.watched.wall)(),
            said,
        }
    }

    fn cluster_view(&self) -> Option<ClusterView<'_>> {
        let cluster = self.cluster.as_deref()?;
        let image = cluster.image()?;
        Some(ClusterView { cluster, image })
    }

    fn lags(&self, said: &[Said], view: Option<&ClusterView<'_>>) -> groups::Lags {
        let mut times = self.times.lock().expect("nobody panics with it");
        groups::gather(&self.watched, said, view, &mut times)
    }

    /// Asks the shards, and remembers.
    fn look(&self) -> (Vec<Said>, window::Recent) {
        let heard = match &self.reports {
            Some(ask) => ask(),
            None => Vec::from_iter(
                (self.watched.ask)()
                    .into_iter()
                    .map(|report| Some(report?.into())),
            ),
        };
        let mut memory = self.memory.lock().expect("nobody panics with it");
        memory.said.resize(heard.len(), None);
        for (said, report) in memory.said.iter_mut().zip(heard) {
            match report {
                Some(report) => {
                    *said = Some(Said {
                        report,
                        answers: true,
                    });
                }
                None => {
                    if let Some(said) = said {
                        said.answers = false;
                    }
                }
            }
        }
        let said: Vec<Said> = memory.said.iter().flatten().cloned().collect();
        let recent = memory.window.look(said.iter().map(|it| &it.report));
        (said, recent)
    }
}

#[cfg(test)]
mod tests;
