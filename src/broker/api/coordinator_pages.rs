//! Collects the listings of a broker's coordinators in waves of pages, and merges them by id.
//!
//! The first wave asks every coordinator, and each further one a few of those that have more, always for a bounded
//! number of ids in all. The shards serve other requests
//! between two waves. An id that exists throughout is listed exactly once, also if its partition moves to another shard.

use super::request::Context;
use crate::mail::{Ask, Page, PageAsk, PageFilter};
use crate::sorted::SortedMap;
use crate::types::PartitionId;
use crate::wire::ErrorCode;
use std::iter::Flatten;
use std::sync::Arc;
use std::vec::IntoIter;

/// The ids that one wave looks at, and the fewest for one coordinator.
const IDS_PER_WAVE: usize = 500;
const IDS_PER_PAGE_MIN: usize = 8;

/// The coordinators that a wave after the first asks. Few long pages take fewer messages than many short ones.
const PAGES_PER_WAVE: usize = 4;

pub(super) struct Pages<T> {
    filter: PageFilter,
    /// The coordinators that have more, each with the id after which it continues.
    unfinished: Vec<(PartitionId, Option<Arc<str>>)>,
    /// The answers that the current wave lacks.
    missing: usize,
    pages: SortedMap<PartitionId, Vec<Vec<T>>>,
    count: usize,
    error: Option<ErrorCode>,
}

/// What a listing waits for.
pub(super) enum Awaited {
    Page,
    /// Its next turn, to call [`Pages::ask`].
    Turn,
    Nothing,
}

impl<T> Pages<T> {
    /// For the coordinators of this internal topic.
    pub(super) fn new(context: &Context<'_>, topic: &str, filter: PageFilter) -> Pages<T> {
        let mut unfinished = Vec::new();
        if let Some(topic) = context.image.topic(topic) {
            for (index, partition) in &topic.partitions {
                if partition.replicas.contains(&context.config.node_id) {
                    unfinished.push((PartitionId::new(topic.id, index.0), None));
                }
            }
        }
        Pages {
            filter,
            unfinished,
            missing: 0,
            pages: SortedMap::new(),
            count: 0,
            error: None,
        }
    }

    /// Begins the next wave.
    pub(super) fn ask(&mut self, context: &mut Context<'_>) {
        self.missing = match self.unfinished.first() {
            Some((_, Some(_))) => self.unfinished.len().min(PAGES_PER_WAVE),
            _ => self.unfinished.len(),
        };
        let limit = (IDS_PER_WAVE / self.missing.max(1)).max(IDS_PER_PAGE_MIN);
        for (partition, after) in self.unfinished.drain(..self.missing) {
            let page = Box::new(PageAsk {
                filter: self.filter.clone(),
                after,
                limit,
            });
            let owner = context.owner(partition);
            (context.asks.asks).push((owner, Ask::ListPage { partition, page }));
        }
    }

    pub(super) fn add(&mut self, page: Page<T>) {
        self.missing -= 1;
        match page.entries {
            Ok(entries) if entries.is_empty() => {}
            Ok(entries) => {
                self.count += entries.len();
                self.pages.entry(page.partition).or_default().push(entries);
            }
            Err(error) => self.error = self.error.or(Some(error)),
        }
        if page.next.is_some() {
            self.unfinished.push((page.partition, page.next));
        }
    }

    pub(super) fn awaited(&self) -> Awaited {
        match self.missing {
            0 if self.unfinished.is_empty() || self.error.is_some() => Awaited::Nothing,
            0 => Awaited::Turn,
            _ => Awaited::Page,
        }
    }

    /// The entries in the order of `id`.
    ///
    /// # Errors
    /// That of the first coordinator that could not tell: a part of the ids would be taken for all of them.
    pub(super) fn merge(self, id: fn(&T) -> &Arc<str>) -> Result<Merged<T>, ErrorCode> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let sources = self.pages.into_values();
        let mut merged = Merged {
            sources: sources.map(|pages| pages.into_iter().flatten()).collect(),
            heads: SortedMap::new(),
            id,
            count: self.count,
        };
        (0..merged.sources.len()).for_each(|source| merged.advance(source));
        Ok(merged)
    }
}

/// Merges the coordinators' listings an entry at a time.
pub(super) struct Merged<T> {
    sources: Vec<Flatten<IntoIter<Vec<T>>>>,
    /// The next entry of each source.
    heads: SortedMap<(Arc<str>, usize), T>,
    id: fn(&T) -> &Arc<str>,
    count: usize,
}

impl<T> Merged<T> {
    /// An item of `listing::respond` for each entry, which takes no memory.
    pub(super) fn items(&self) -> Vec<()> {
        vec![(); self.count]
    }

    /// The entry of the next item.
    pub(super) fn pop(&mut self) -> T {
        let ((_, source), entry) = self.heads.pop_first().expect("each item has an entry");
        self.advance(source);
        entry
    }

    fn advance(&mut self, source: usize) {
        if let Some(entry) = self.sources[source].next() {
            self.heads
                .insert(((self.id)(&entry).clone(), source), entry);
        }
    }
}
