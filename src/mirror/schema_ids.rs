//! The source's registry may have given out ids that the copy of `_schemas` lacks. Clients have cached them, and copied
//! records may name them, so after a failover they must not come to mean other schemas.
//!
//! The source may itself have skipped or lost ids, which only its id floor shows. So that floor follows to this cluster.

use crate::Result;
use crate::cluster::{Batch, Cluster, Reader};
use crate::cutover::set_mirror;
use crate::link::{Link, Selection};
use crate::protocol::Request;
use crate::status::MirrorStatus;
use crate::timer::Timer;
use millstream_client::Error;
use millstream_client::internal::{
    AdminClient, MirrorView, SCHEMA_ID_FLOOR, SCHEMAS_TOPIC_NAME, To, resource,
};
use millstream_formats::batch::records;
use millstream_formats::internal::{CallMirrorsRequest, inflate};
use millstream_formats::wire::{Body, ErrorCode};
use serde::Deserialize;
use std::time::Duration;

/// The ids that are skipped above the highest copied one.
const HEADROOM: i64 = 10_000;
const REGISTRY_TOPIC: &str = "millstream.schema.registry.topic";

/// How often the source is asked for its floor.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same while it does not respond to that.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The same if it does not tell, so that its whole topic is read.
const ESTIMATE_INTERVAL: Duration = Duration::from_secs(600);
/// The same for another product, which logs the unknown request as an error.
const FOREIGN_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Keeps this cluster's id floor at least as high as the source's, if the mirror has or selects the registry's topic.
#[derive(Default)]
pub(crate) struct IdFloor {
    timer: Timer,
    /// The names that the registry's topic may have.
    topics: Option<Vec<String>>,
    /// Says why the source's floor is only estimated.
    pub(crate) note: Option<String>,
}

/// What a source says of its floor.
enum SourceFloor {
    Known(i32),
    /// It may have one, and does not tell it for this reason.
    Hidden(&'static str),
    /// It has no mirror service, and so no floor.
    Foreign,
}

impl IdFloor {
    pub(crate) fn follow(&mut self, link: &mut Link) -> Result<()> {
        match self.timer.is_due() {
            true => self.copy(link, false),
            false => Ok(()),
        }
    }

    /// Copies it for the last time, before the topics open.
    pub(crate) fn finish(&mut self, link: &mut Link) -> Result<()> {
        self.copy(link, true)
    }

    fn copy(&mut self, link: &mut Link, is_last: bool) -> Result<()> {
        if self.topics.is_none() {
            self.topics = Some(registry_topics(&mut link.local)?);
        }
        let topics = self.topics.iter().flatten();
        let topics = Vec::from_iter(topics.filter(|name| link.has_or_selects(name)));
        if topics.is_empty() {
            return Ok(());
        }
        // An idle connection may have been closed.
        let admin = &mut link.source.admin;
        let told = match ask_floor(admin).or_else(|_| ask_floor(admin)) {
            Ok(told) => told,
            Err(Error::Closed {
                api: Some(CallMirrorsRequest::KEY),
                ..
            }) => SourceFloor::Foreign,
            Err(_) if is_last => SourceFloor::Hidden("it does not respond to the request"),
            Err(_) => {
                self.timer.restart(RETRY_INTERVAL);
                return Ok(());
            }
        };
        self.note = None;
        let (floor, interval) = match told {
            SourceFloor::Known(floor) => (floor.into(), INTERVAL),
            SourceFloor::Foreign => (0, FOREIGN_INTERVAL),
            SourceFloor::Hidden(why) => {
                let mut floor = 0;
                for name in topics {
                    if link.source.topics.contains_key(name) {
                        // As high as a failback at the source would have set it.
                        let highest = highest_id_of_topic(&mut link.source, name)?;
                        floor = floor.max(highest + 1 + 2 * HEADROOM);
                    }
                }
                self.note = (floor > 0).then(|| {
                    format!("schema ids below {floor} are skipped here, because the source's id floor is unknown: {why}")
                });
                (
                    floor,
                    if floor > 0 {
                        ESTIMATE_INTERVAL
                    } else {
                        RETRY_INTERVAL
                    },
                )
            }
        };
        if floor > link.schema_id_floor.into() {
            set_floor(&mut link.local, floor)?;
        }
        self.timer.restart(interval);
        Ok(())
    }
}

fn ask_floor(admin: &mut AdminClient) -> millstream_client::Result<SourceFloor> {
    #[derive(Deserialize)]
    struct Report {
        schema_id_floor: Option<i32>,
    }
    let request = serde_json::to_vec(&Request::Status).expect("it is a string");
    let outcome = admin.call_mirrors(To::Any, &request)?;
    if outcome.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        let why = "the mirror's user lacks DescribeConfigs on the cluster";
        return Ok(SourceFloor::Hidden(why));
    }
    let report = serde_json::from_slice::<Report>(&outcome.check("read the schema id floor")?);
    Ok(match report.ok().and_then(|it| it.schema_id_floor) {
        Some(floor) => SourceFloor::Known(floor),
        None => SourceFloor::Hidden("Millstream 0.1.4 does not report it"),
    })
}

#[derive(Deserialize)]
struct Registered {
    id: i32,
}

/// The cluster's id floor, which DescribeConfigs does not show.
pub(crate) fn floor(view: &MirrorView) -> i32 {
    let floor = view.settings.0.get(SCHEMA_ID_FLOOR);
    floor.and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

/// Has this cluster's registry skip ahead, if the mirror has or selects its topic or `_schemas`. A selected topic counts
/// before it is created or taken over, because other topics may already have records with the source's ids.
///
/// Returns a warning for such a topic that cannot be read, which must not hold up the failover of the others.
pub(crate) fn reserve(local: &mut Cluster, status: &MirrorStatus) -> Result<Vec<String>> {
    let selection = Selection::new(&status.definition)?;
    let mut warnings = Vec::new();
    for name in &registry_topics(local)? {
        if status.topics.iter().any(|topic| topic.name == *name) {
            raise_floor(local, name, status)?;
        } else if selection.contains(name) {
            warnings.extend(raise_floor(local, name, status).err().map(|why| {
                format!("the source's schema ids may be given out again; set {SCHEMA_ID_FLOOR} above them: {why}")
            }));
        }
    }
    Ok(warnings)
}

/// The topic of this cluster's registry, and `_schemas`.
fn registry_topics(local: &mut Cluster) -> Result<Vec<String>> {
    let configured = registry_topic(&mut local.admin).map_err(|error| error.to_string())?;
    let other = configured.filter(|name| name != SCHEMAS_TOPIC_NAME);
    Ok(other
        .into_iter()
        .chain([SCHEMAS_TOPIC_NAME.to_owned()])
        .collect())
}

/// The setting of the first broker that answers. Earlier releases have none.
fn registry_topic(admin: &mut AdminClient) -> millstream_client::Result<Option<String>> {
    let mut described = Ok(Vec::new());
    for node in admin.brokers()? {
        described = admin.config_values(
            To::Node(node),
            resource::BROKER,
            &[node.to_string()],
            &[REGISTRY_TOPIC],
        );
        if described.is_ok() {
            break;
        }
    }
    let Some((_, outcome)) = described?.pop() else {
        return Ok(None);
    };
    let values = outcome.check("find the schema registry's topic")?;
    Ok(values.get(REGISTRY_TOPIC).map(|it| it.trim().to_owned()))
}

fn raise_floor(local: &mut Cluster, name: &str, status: &MirrorStatus) -> Result<()> {
    let highest = match local.topics.contains_key(name) {
        true => highest_id_of_topic(local, name)?,
        false => 0,
    };
    // Each site may have skipped ids at its own failover, which no copied record need show.
    let next = (highest + 1).max(status.schema_id_floor.into());
    let headroom = HEADROOM * (1 + i64::from(status.definition.failback));
    set_floor(local, next + headroom)
}

fn set_floor(local: &mut Cluster, floor: i64) -> Result<()> {
    let floor = floor.min(i32::MAX.into());
    let setting = (SCHEMA_ID_FLOOR.to_owned(), Some(floor.to_string()));
    set_mirror(&mut local.admin, &[setting])
}

fn highest_id_of_topic(cluster: &mut Cluster, name: &str) -> Result<i64> {
    let part = (name.to_owned(), 0);
    let (start, end) = cluster.bounds(&part)?;
    // Each deleted record may have given an id.
    let mut highest = start;
    let mut reader = Reader::new(cluster, &part, start..end);
    while let Some(batch) = reader.next()? {
        highest = highest.max(highest_id(&batch).unwrap_or(0).into());
    }
    Ok(highest)
}

fn highest_id(batch: &Batch) -> Option<i32> {
    let contents = inflate(&batch.header, &batch.bytes).ok()?;
    let values = records(&contents.records)
        .map_while(|it| it.ok())
        .filter_map(|it| it.value);
    let registered = values.filter_map(|value| serde_json::from_slice::<Registered>(value).ok());
    registered.map(|it| it.id).max()
}
