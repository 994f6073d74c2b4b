//! The source's registry may have given out ids that the copy of `_schemas` lacks. Clients have cached them, and copied
//! records may name them, so after a failover they must not come to mean other schemas.

use crate::Result;
use crate::cluster::{Batch, Cluster, Reader};
use crate::cutover::set_mirror;
use crate::status::MirrorStatus;
use millstream_client::internal::{InternalTopic, SCHEMA_ID_FLOOR};
use millstream_formats::batch::records;
use millstream_formats::internal::inflate;
use serde::Deserialize;

/// The ids that are skipped above the highest copied one.
const HEADROOM: i64 = 10_000;

#[derive(Deserialize)]
struct Registered {
    id: i32,
}

/// Has this cluster's registry skip ahead, if `_schemas` is one of the mirror's topics.
pub(crate) fn reserve(local: &mut Cluster, status: &MirrorStatus) -> Result<()> {
    let mut names = status.topics.iter().map(|topic| &topic.name);
    let Some(name) = names.find(|name| InternalTopic::named(name) == Some(InternalTopic::Schemas))
    else {
        return Ok(());
    };
    let part = (name.clone(), 0);
    let (start, end) = local.bounds(&part)?;
    // Each deleted record may have given an id.
    let mut highest = start;
    let mut reader = Reader::new(local, &part, start..end);
    while let Some(batch) = reader.next()? {
        highest = highest.max(highest_id(&batch).unwrap_or(0).into());
    }
    let floor = (highest + 1 + HEADROOM).min(i32::MAX.into());
    let setting = (SCHEMA_ID_FLOOR.to_owned(), Some(floor.to_string()));
    set_mirror(&mut local.admin, &[setting])
}

fn highest_id(batch: &Batch) -> Option<i32> {
    let contents = inflate(&batch.header, &batch.bytes).ok()?;
    let values = records(&contents.records)
        .map_while(|it| it.ok())
        .filter_map(|it| it.value);
    let registered = values.filter_map(|value| serde_json::from_slice::<Registered>(value).ok());
    registered.map(|it| it.id).max()
}
