//! Partitions that the start finds in several log directories: after a crash at the end of a move, a copy by hand, or a
//! run without one of the disks.
//!
//! The copy that covers all others (`log_copy`) is kept, and they go to the quarantine. Without such a copy the start is
//! refused. Modification times decide nothing, and the controller's assignment only breaks a tie: it names the copy that
//! was served last, which may be an empty stand-in. If the longer copy is stale, because the follower has since truncated
//! the shorter one, the follower truncates again by leader epochs.
//!
//! Directories of different topic ids are no copies of each other, and the first image chooses among them.

mod log_copy;

use super::boot::{Directory, StartError, at, parse_partition_directory};
use crate::cluster::StoredMetadata;
use crate::config::BrokerConfig;
use crate::io::Disk;
use crate::log::is_near_topic_id;
use crate::metadata::{self, Image, Resource};
use crate::shard::RECOVERY_POINTS;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::probable_topic_of;
use crate::store::quarantine::deleted::links;
use crate::store::side_files::move_count;
use crate::types::{NodeId, Offset, PartitionIndex, TopicId};
use log_copy::{Coverage, LogCopy};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::fmt;
use std::path::PathBuf;

/// The most partitions that the error names.
const NAMED_MAX: usize = 50;

/// A topic's name and a partition, as in the checkpoints.
pub(super) type Name = (String, i32);

/// The partition directories of each name, with the indexes of their log directories.
pub(super) type Places = SortedMap<Name, Vec<(usize, PathBuf)>>;

/// What the comparison of copies has decided.
#[derive(Default)]
pub(super) struct Duplicates {
    /// The directories for the quarantine.
    pub(super) redundant: SortedSet<PathBuf>,
    /// Kept logs that no clean shutdown of their log directory vouches for.
    pub(super) unclean: SortedSet<PathBuf>,
    /// Log start offsets, by log directory, that only a redundant copy knew.
    pub(super) log_starts: Vec<(usize, Name, Offset)>,
}

struct Candidate {
    log: LogCopy,
    log_dir: usize,
    topic: Option<TopicId>,
    /// The checkpoints of a move's destination list the partition. Those beside a copy made by hand do not.
    is_checkpointed: bool,
    /// A move's destination has one more than its source.
    moves: u64,
    is_assigned: bool,
}

impl Candidate {
    /// Of copies that cover each other, the one with the highest rank is kept.
    fn rank(&self) -> impl Ord + use<> {
        let log = &self.log;
        let offsets = (log.end, log.start, Reverse(log.local_start));
        (offsets, self.is_checkpointed, self.moves, self.is_assigned)
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.log)?;
        if self.topic.is_none() {
            f.write_str(" without a topic id")?;
        }
        if self.is_assigned {
            f.write_str(" in the directory that the controller has assigned")?;
        }
        Ok(())
    }
}

/// Lists the partition directories, unless there is only one log directory. A symbolic link to a partition directory
/// in another log directory, or to the target of another link, is an alias and no copy: it is returned apart.
pub(super) fn list_places(
    disk: &dyn Disk,
    directories: &[Directory],
) -> Result<(Places, Vec<PathBuf>), StartError> {
    let (mut by_name, mut aliases) = (Places::new(), Vec::new());
    if directories.len() == 1 {
        return Ok((by_name, aliases));
    }
    let online = directories
        .iter()
        .enumerate()
        .filter(|(_, it)| !it.is_failed);
    for (log_dir, Directory { path, .. }) in online {
        for entry in disk.list(path).map_err(|error| at(path, &error))? {
            if entry.is_directory
                && entry.name != metadata::DIRECTORY
                && let Some((topic, index)) = parse_partition_directory(&entry.name)
            {
                let places = by_name.entry((topic.to_owned(), index.0)).or_default();
                places.push((log_dir, path.join(&entry.name)));
            }
        }
    }
    for places in by_name.values_mut().filter(|places| places.len() > 1) {
        for index in (0..places.len()).rev() {
            let link = &places[index].1;
            let Some(target) = links::target(link) else {
                continue;
            };
            let others = || places.iter().map(|(_, path)| path).filter(|it| *it != link);
            if others().any(|path| path.canonicalize().is_ok_and(|it| it == target))
                && !others().any(|path| links::leads_through(path, link))
            {
                aliases.push(places.remove(index).1);
            }
        }
    }
    Ok((by_name, aliases))
}

/// Chooses among the copies of each partition that has several.
///
/// # Errors
/// Each copy of a partition has records that another lacks, or one cannot be read.
pub(super) fn find_duplicates(
    config: &BrokerConfig,
    disk: &dyn Disk,
    directories: &[Directory],
    places: &Places,
) -> Result<Duplicates, StartError> {
    let mut repeated = places.iter().filter(|(_, it)| it.len() > 1).peekable();
    if repeated.peek().is_none() {
        return Ok(Duplicates::default());
    }
    let mut comparison = Comparison {
        disk,
        directories,
        node: config.node_id,
        image: StoredMetadata::newest_image(config, disk),
        duplicates: Duplicates::default(),
        decisions: Vec::new(),
        conflicts: Vec::new(),
    };
    for (name, places) in repeated {
        comparison.judge(name, places)?;
    }
    let mut conflicts = comparison.conflicts;
    if conflicts.is_empty() {
        for decision in comparison.decisions {
            warn!("{decision}");
        }
        return Ok(comparison.duplicates);
    }
    let omitted = conflicts.split_off(conflicts.len().min(NAMED_MAX)).len();
    if omitted > 0 {
        conflicts.push(format!("and {omitted} more"));
    }
    Err(StartError(format!(
        "partitions have different logs in two log directories: move one of the two out of log.dirs, and keep it, because \
         it has records that the other lacks (`millstream log dump` prints them). {}",
        conflicts.join("; ")
    )))
}

struct Comparison<'a> {
    disk: &'a dyn Disk,
    directories: &'a [Directory],
    node: NodeId,
    /// It may be outdated.
    image: Image,
    duplicates: Duplicates,
    /// Log lines for a start that goes on.
    decisions: Vec<String>,
    conflicts: Vec<String>,
}

impl Comparison<'_> {
    fn judge(&mut self, name: &Name, places: &[(usize, PathBuf)]) -> Result<(), StartError> {
        let index = PartitionIndex(name.1);
        let topic = self.image.topic(&name.0).cloned();
        let partition = topic.as_ref().and_then(|it| it.partitions.get(&index));
        let assigned = partition.and_then(|it| it.directory_of(self.node));
        // As in the inventory, a name without a topic id identifies only an only replica.
        let name_suffices = partition.is_some_and(|it| it.replicas == [self.node]);
        let (mut by_topic, mut unidentified) = (Vec::<(TopicId, Vec<_>)>::new(), Vec::new());
        for (log_dir, path) in places {
            let (disk, directory) = (self.disk, &self.directories[*log_dir]);
            let fault = |error| at(path, &error);
            let candidate = Candidate {
                topic: probable_topic_of(disk, path).map_err(fault)?,
                log: LogCopy::read(disk, path, directory.remembered(&name.0, index))
                    .map_err(fault)?,
                log_dir: *log_dir,
                is_checkpointed: directory.checkpoints[RECOVERY_POINTS].contains_key(name),
                moves: move_count(disk, path).map_err(fault)?,
                is_assigned: assigned == Some(directory.id),
            };
            let Some(id) = candidate.topic else {
                unidentified.extend(name_suffices.then_some(candidate));
                continue;
            };
            match by_topic
                .iter()
                .position(|(other, _)| is_near_topic_id(id, *other))
            {
                Some(group) => by_topic[group].1.push(candidate),
                None => by_topic.push((id, vec![candidate])),
            }
        }
        let mut current = None;
        for (id, copies) in by_topic {
            let kept = self.choose(name, copies)?;
            if topic.as_ref().is_some_and(|it| is_near_topic_id(id, it.id)) {
                current = kept;
            }
        }
        match (current, self.choose(name, unidentified)?) {
            (Some(current), Some(unidentified)) => self.identify(name, current, unidentified),
            _ => Ok(()),
        }
    }

    /// Returns the copy that covers all others, if there is one.
    fn choose(
        &mut self,
        name: &Name,
        mut copies: Vec<Candidate>,
    ) -> Result<Option<Candidate>, StartError> {
        if copies.len() < 2 {
            return Ok(copies.pop());
        }
        copies.cold_sort_by_key(|it| Reverse(it.rank()));
        let mut first_difference = Offset::MAX;
        'candidates: for kept in 0..copies.len() {
            let mut others = Vec::new();
            for (_, other) in copies.iter().enumerate().filter(|(at, _)| *at != kept) {
                match self.coverage(name, &copies[kept], other)? {
                    Coverage::Covers { shares_batches } => others.push((other, shares_batches)),
                    Coverage::DiffersAt(offset) => {
                        first_difference = first_difference.min(offset);
                        continue 'candidates;
                    }
                }
            }
            for (other, shares_batches) in others {
                self.set_aside(name, &copies[kept], other, shares_batches);
            }
            return Ok(Some(copies.swap_remove(kept)));
        }
        self.refuse(name, first_difference, &copies);
        Ok(None)
    }

    /// A log without a topic id may be that of an earlier topic of the same name, so only common batches identify it.
    /// Otherwise it is quarantined for good, unless an only replica would then begin again at offset 0.
    fn identify(
        &mut self,
        name: &Name,
        current: Candidate,
        unidentified: Candidate,
    ) -> Result<(), StartError> {
        let is_continuation = Coverage::Covers {
            shares_batches: true,
        };
        if current.log.end == Offset(0) && unidentified.log.has_records() {
            self.refuse(name, Offset(0), &[unidentified, current]);
        } else if unidentified.log.end > current.log.end
            && self.coverage(name, &unidentified, &current)? == is_continuation
        {
            self.set_aside(name, &unidentified, &current, true);
        }
        Ok(())
    }

    fn coverage(
        &self,
        name: &Name,
        kept: &Candidate,
        other: &Candidate,
    ) -> Result<Coverage, StartError> {
        let topic = Resource::topic(&name.0);
        let is_tiered = self.image.config_value(&topic, "remote.storage.enable") == Some("true");
        let coverage = kept.log.covers(self.disk, &other.log, is_tiered);
        coverage.map_err(|error| {
            let (kept, other) = (kept.log.path.display(), other.log.path.display());
            StartError(format!("cannot compare {kept} with {other}: {error}"))
        })
    }

    fn set_aside(
        &mut self,
        name: &Name,
        kept: &Candidate,
        other: &Candidate,
        shares_batches: bool,
    ) {
        let duplicates = &mut self.duplicates;
        duplicates.redundant.insert(other.log.path.clone());
        if kept.log.is_torn || !kept.is_checkpointed {
            duplicates.unclean.insert(kept.log.path.clone());
        }
        // A log that ends earlier in a newer leader epoch has deleted records of its own, at the same offsets.
        let is_same_history = shares_batches || other.log.latest_epoch() <= kept.log.latest_epoch();
        if is_same_history && other.log.start > kept.log.start {
            let start = (kept.log_dir, name.clone(), other.log.start);
            duplicates.log_starts.push(start);
        }
        self.decisions.push(format!(
            "{}-{} is in two log directories: choosing {kept} over {other}, which has no further records",
            name.0, name.1
        ));
    }

    fn refuse(&mut self, (topic, index): &Name, first_difference: Offset, copies: &[Candidate]) {
        let copies = Vec::from_iter(copies.iter().map(Candidate::to_string));
        self.conflicts.push(format!(
            "{topic}-{index} first differs at offset {first_difference}: {}",
            copies.join(" and ")
        ));
    }
}
