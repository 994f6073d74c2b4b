//! Finds the intact copies of records by reading segments and objects batch by batch, also behind damage.

use super::oracle::Record;
use crate::disk::SimDisk;
use crate::history::RecordId;
use crate::records::identify;
use crate::several::cluster::LOG_DIRS;
use crate::several::tiers::Bucket;
use crate::several::transactions::client::Target;
use crate::staging;
use millstream::batch::{HEADER_BYTES, Header, records, verify};
use millstream_remote::ObjectStore;
use std::collections::BTreeSet;
use std::path::Path;

/// The records in the segments of these partitions on a disk, and those that a staging journal adds to their ends.
pub fn on_disk(disk: &SimDisk, targets: &[Target]) -> BTreeSet<Record> {
    let mut found = BTreeSet::new();
    for_each_segment(disk, targets, |target, bytes| {
        collect(target, bytes, &mut found);
    });
    found
}

/// The offsets of the transaction markers there.
pub fn markers_on_disk(disk: &SimDisk, targets: &[Target]) -> BTreeSet<(Target, i64)> {
    let mut found = BTreeSet::new();
    for_each_segment(disk, targets, |target, bytes| {
        let markers = intact_batches(bytes).filter(|(header, _)| header.is_control());
        found.extend(markers.map(|(header, _)| (target, header.base_offset.0)));
    });
    found
}

fn for_each_segment(disk: &SimDisk, targets: &[Target], mut visit: impl FnMut(Target, &[u8])) {
    for log_dir in LOG_DIRS {
        for target in targets {
            let directory = Path::new(log_dir).join(format!("{}-{}", target.0, target.1));
            let names = disk.names(&directory).unwrap_or_default();
            for name in names.iter().filter(|name| name.ends_with(".log")) {
                visit(*target, &staging::segment(disk, &directory.join(name)));
            }
        }
    }
}

/// The records in the completely uploaded segments of these partitions.
pub fn in_bucket(bucket: &Bucket, targets: &[Target]) -> BTreeSet<Record> {
    let (keys, mut found) = (bucket.keys(), BTreeSet::new());
    for name in keys.iter().filter_map(|key| key.strip_suffix(".log")) {
        let is_of = |(topic, index): &&Target| {
            name.starts_with(&format!("{topic}-")) && name.contains(&format!("/{index}/"))
        };
        if let Some(target) = targets.iter().find(is_of)
            && keys.contains(&format!("{name}.rsm-manifest"))
        {
            let mut bytes = Vec::new();
            let read = bucket.objects.get(&format!("{name}.log"), None, &mut bytes);
            read.expect("it is listed");
            collect(*target, &bytes, &mut found);
        }
    }
    found
}

fn collect(target: Target, bytes: &[u8], found: &mut BTreeSet<Record>) {
    for (header, batch) in intact_batches(bytes).filter(|(header, _)| !header.is_control()) {
        found.extend(contents(&header, batch).map(|(offset, id)| (target, offset, id)));
    }
}

fn intact_batches(mut bytes: &[u8]) -> impl Iterator<Item = (Header, &[u8])> {
    std::iter::from_fn(move || {
        while bytes.len() >= HEADER_BYTES {
            let header = Header::read(bytes).filter(Header::is_plausible);
            let batch = header.and_then(|header| bytes.get(..header.size()));
            if let Some((header, batch)) = batch.and_then(|it| Some((verify(it).ok()?, it))) {
                bytes = &bytes[batch.len()..];
                return Some((header, batch));
            }
            bytes = &bytes[1..];
        }
        None
    })
}

/// The records of a client's valid batch, with their offsets.
pub fn contents(header: &Header, batch: &[u8]) -> impl Iterator<Item = (i64, RecordId)> {
    records(&batch[HEADER_BYTES..]).map(|record| {
        let record = record.expect("a valid record");
        let offset = header
            .base_offset
            .0
            .wrapping_add(record.offset_delta.into());
        (offset, identify(record.value.expect("a value")))
    })
}
