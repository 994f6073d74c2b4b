//! A topic in memory.

use crate::{AppendError, Fetched, NewRecord, Record, SchemasTopic, TopicError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<Log>>);

#[derive(Default)]
pub struct Log {
    pub exists: bool,
    pub id: u8,
    pub epoch: i32,
    pub start: i64,
    pub end: i64,
    pub records: Vec<Record>,
    /// Records in one read. 0 means 1000.
    pub page: usize,
    pub is_down: bool,
    pub other_registry: Option<String>,
    pub reads: usize,
    pub corrupt: Option<i64>,
    /// `None` without a controller, so that only the topic protects its ids.
    pub id_floor: Option<i32>,
    pub is_mirrored: bool,
    /// A failover sets this floor and opens the topic, just before the next check.
    pub failover: Option<i32>,
}

impl Memory {
    pub fn log(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap()
    }
}

impl Log {
    pub fn push(&mut self, key: impl Into<Vec<u8>>, value: Option<Vec<u8>>) {
        self.exists = true;
        self.records.push(Record {
            offset: self.end,
            timestamp: 1000 + self.end,
            key: key.into(),
            value,
        });
        self.end += 1;
    }

    /// Keeps the last record of each key.
    pub fn compact(&mut self, expire_tombstones: bool) {
        let last: BTreeMap<_, _> = self
            .records
            .iter()
            .map(|it| (it.key.clone(), it.offset))
            .collect();
        self.records
            .retain(|it| last[&it.key] == it.offset && (it.value.is_some() || !expire_tombstones));
    }

    pub fn truncate(&mut self, end: i64) {
        self.records.retain(|record| record.offset < end);
        self.end = end;
    }

    fn check(&self) -> Result<(), TopicError> {
        match self.is_down {
            true => Err(TopicError("it has no leader".into())),
            false => Ok(()),
        }
    }
}

impl SchemasTopic for Memory {
    fn read(&self, from: i64) -> Result<Option<Fetched>, TopicError> {
        let mut log = self.log();
        log.reads += 1;
        log.check()?;
        let is_inside = (log.start..=log.end).contains(&from);
        let first = log.records.partition_point(|record| record.offset < from);
        let rest = if is_inside {
            &log.records[first..]
        } else {
            &[]
        };
        let is_corrupt = log.corrupt == Some(from);
        let intact = rest.iter().take_while(|it| Some(it.offset) != log.corrupt);
        let count = intact
            .take(if log.page == 0 { 1000 } else { log.page })
            .count();
        Ok(log.exists.then(|| Fetched {
            topic_id: [log.id; 16],
            leader_epoch: log.epoch,
            log_start: log.start,
            high_watermark: log.end,
            lost_records: 0,
            is_corrupt,
            records: rest[..count].to_vec(),
            next_offset: match rest.get(count) {
                _ if is_corrupt => from + 1,
                Some(next) => next.offset,
                None if is_inside => log.end,
                None => from,
            },
        }))
    }

    fn append(&self, expected_end: i64, records: &[NewRecord]) -> Result<(), AppendError> {
        let mut log = self.log();
        log.check().map_err(|error| AppendError::Unknown(error.0))?;
        if log.end != expected_end {
            return Err(AppendError::Conflict);
        }
        for record in records {
            log.push(record.key.clone(), record.value.clone());
        }
        Ok(())
    }

    fn check_writable(&self) -> Result<(), TopicError> {
        let mut log = self.log();
        if let Some(floor) = log.failover.take() {
            (log.id_floor, log.is_mirrored) = (Some(floor), false);
        }
        match log.is_mirrored {
            true => Err(TopicError("it belongs to a mirror".into())),
            false => Ok(()),
        }
    }

    fn id_floor(&self) -> i32 {
        self.log().id_floor.unwrap_or(0)
    }

    fn raise_id_floor(&self, floor: i32, _: bool) {
        let mut log = self.log();
        log.id_floor = log.id_floor.map(|it| it.max(floor));
    }

    fn cluster_id(&self) -> Result<String, TopicError> {
        Ok("cluster".into())
    }

    fn other_registry(&self) -> Result<Option<String>, TopicError> {
        Ok(self.log().other_registry.clone())
    }
}
