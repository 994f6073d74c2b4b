//! The source's registry may have given out ids that the copy of `_schemas` lacks. Clients have cached them, and copied
//! records may name them, so after a failover they must not come to mean other schemas.

use crate::Result;
use crate::cluster::{Batch, Cluster, Reader};
use crate::cutover::set_mirror;
use crate::link::Selection;
use crate::status::MirrorStatus;
use millstream_client::internal::{
    AdminClient, MirrorView, SCHEMA_ID_FLOOR, SCHEMAS_TOPIC_NAME, To, resource,
};
use millstream_formats::batch::records;
use millstream_formats::internal::inflate;
use serde::Deserialize;

/// The ids that are skipped above the highest copied one.
const HEADROOM: i64 = 10_000;
const REGISTRY_TOPIC: &str = "millstream.schema.registry.topic";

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
    let configured = registry_topic(&mut local.admin).map_err(|error| error.to_string())?;
    let configured = configured
        .as_deref()
        .filter(|name| *name != SCHEMAS_TOPIC_NAME);
    let selection = Selection::new(&status.definition)?;
    let mut warnings = Vec::new();
    for name in configured.into_iter().chain([SCHEMAS_TOPIC_NAME]) {
        if status.topics.iter().any(|topic| topic.name == name) {
            raise_floor(local, name, status)?;
        } else if selection.contains(name) {
            warnings.extend(raise_floor(local, name, status).err().map(|why| {
                format!("the source's schema ids may be given out again; set {SCHEMA_ID_FLOOR} above them: {why}")
            }));
        }
    }
    Ok(warnings)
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
    let floor = (next + headroom).min(i32::MAX.into());
    let setting = (SCHEMA_ID_FLOOR.to_owned(), Some(floor.to_string()));
    set_mirror(&mut local.admin, &[setting])
}

fn highest_id_of_topic(local: &mut Cluster, name: &str) -> Result<i64> {
    let part = (name.to_owned(), 0);
    let (start, end) = local.bounds(&part)?;
    // Each deleted record may have given an id.
    let mut highest = start;
    let mut reader = Reader::new(local, &part, start..end);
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
