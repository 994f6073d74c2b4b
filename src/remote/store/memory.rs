//! A store in memory, for tests and the simulation.

use super::{ObjectInfo, ObjectStore, Page, read_source};
use crate::{Error, ErrorKind, Result};
use bytes::Bytes;
use millstream_client::internal::lock;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::ops::{Bound, Range};
use std::sync::{Mutex, MutexGuard};

/// Small, so that a segment's objects span pages.
const PAGE_OBJECTS: usize = 7;

/// A store that never fails and has no clock. It holds no lock while it calls a source or a sink.
#[derive(Default, Debug)]
pub struct MemoryStore(Mutex<BTreeMap<String, Bytes>>);

impl MemoryStore {
    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        lock(&self.0)
    }
}

impl ObjectStore for MemoryStore {
    fn put(&self, key: &str, size: u64, source: &mut dyn Read) -> Result<()> {
        let mut bytes = vec![0; size as usize];
        read_source(source, &mut bytes)?;
        self.objects().insert(key.to_owned(), bytes.into());
        Ok(())
    }

    fn get(&self, key: &str, range: Option<Range<u64>>, sink: &mut dyn Write) -> Result<u64> {
        let Some(bytes) = self.objects().get(key).cloned() else {
            return Err(Error::new(
                ErrorKind::MissingObject,
                format!("cannot read {key}: the object does not exist"),
            ));
        };
        let range = range.unwrap_or(0..u64::MAX);
        let end = range.end.min(bytes.len() as u64);
        let start = range.start.min(end);
        sink.write_all(&bytes[start as usize..end as usize])
            .map_err(Error::local)?;
        Ok(end - start)
    }

    fn delete(&self, key: &str) -> Result<()> {
        self.objects().remove(key);
        Ok(())
    }

    fn list(&self, prefix: &str, page: Option<&str>) -> Result<Page> {
        let start = page.map_or(Bound::Included(prefix), Bound::Excluded);
        let objects = self
            .objects()
            .range::<str, _>((start, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(PAGE_OBJECTS)
            .map(|(key, bytes)| ObjectInfo {
                key: key.clone(),
                size: bytes.len() as u64,
                modified_ms: 0,
            })
            .collect();
        Ok(Page::up_to(PAGE_OBJECTS, objects))
    }
}
