//! Finds the intact copies of records by reading segments and objects batch by batch, also behind damage.

use super::oracle::Record;
use crate::disk::SimDisk;
use crate::history::RecordId;
use crate::records::identify;
use crate::several::cluster::LOG_DIRS;
use crate::several::tiers::Bucket;
use crate::several::transactions::client::Target;
use millstream::batch::{HEADER_BYTES, Header, crc32c, records, verify};
use millstream_remote::ObjectStore;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The sizes of a staging journal's page, of its checksum, and of the header of an entry.
const PAGE_BYTES: usize = 4096;
const PAGE_CRC_BYTES: usize = 4;
const ENTRY_HEADER_BYTES: usize = 22;

/// The entries of staging journals, by the names of their marker and segment, then by position.
type Staged = BTreeMap<(String, String), BTreeMap<usize, Vec<u8>>>;

/// The records in the segments of these partitions on a disk, and those that a staging journal adds to their ends.
pub fn on_disk(disk: &SimDisk, targets: &[Target]) -> BTreeSet<Record> {
    let mut found = BTreeSet::new();
    for log_dir in LOG_DIRS {
        let staged = staged_entries(disk, Path::new(log_dir));
        for target in targets {
            let directory = Path::new(log_dir).join(format!("{}-{}", target.0, target.1));
            let names = disk.names(&directory).unwrap_or_default();
            for name in names.iter().filter(|name| name.ends_with(".log")) {
                let mut bytes = disk.content(&directory.join(name)).expect("it is listed");
                let own = staged
                    .iter()
                    .filter(|((marker, segment), _)| segment == name && names.contains(marker));
                for (position, entry) in own.flat_map(|(_, entries)| entries) {
                    let rest = bytes
                        .len()
                        .checked_sub(*position)
                        .and_then(|at| entry.get(at..));
                    bytes.extend_from_slice(rest.unwrap_or_default());
                }
                collect(*target, &bytes, &mut found);
            }
        }
    }
    found
}

fn staged_entries(disk: &SimDisk, log_dir: &Path) -> Staged {
    let mut staged = Staged::new();
    let names = disk.names(log_dir).unwrap_or_default();
    for name in names
        .iter()
        .filter(|it| it.starts_with("millstream.staging."))
    {
        let journal = disk.content(&log_dir.join(name).join("journal"));
        for page in journal.unwrap_or_default().chunks_exact(PAGE_BYTES) {
            let (crc, mut rest) = page.split_at(PAGE_CRC_BYTES);
            let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, it| sum << 8 | usize::from(*it));
            let (mut headers, mut entries) = (Vec::new(), Vec::new());
            while let Some(header) = rest.split_off(..ENTRY_HEADER_BYTES)
                && let Some(bytes @ [_, ..]) = rest.split_off(..number(&header[20..]))
            {
                headers.extend_from_slice(header);
                entries.push((header, bytes));
            }
            for (header, bytes) in entries
                .into_iter()
                .filter(|_| crc32c(&headers).to_be_bytes() == crc)
            {
                let marker = format!("{:020}.txnindex.deleted", number(&header[..8]));
                let segment = format!("{:020}.log", number(&header[8..16]));
                let entries = staged.entry((marker, segment)).or_default();
                entries.insert(number(&header[16..20]), bytes.to_vec());
            }
        }
    }
    staged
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

fn collect(target: Target, mut bytes: &[u8], found: &mut BTreeSet<Record>) {
    while bytes.len() >= HEADER_BYTES {
        let header = Header::read(bytes).filter(Header::is_plausible);
        let batch = header.and_then(|header| bytes.get(..header.size()));
        let Some((batch, header)) = batch.and_then(|batch| Some((batch, verify(batch).ok()?)))
        else {
            bytes = &bytes[1..];
            continue;
        };
        if !header.is_control() {
            found.extend(contents(&header, batch).map(|(offset, id)| (target, offset, id)));
        }
        bytes = &bytes[batch.len()..];
    }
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
