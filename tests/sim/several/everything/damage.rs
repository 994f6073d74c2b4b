//! Damages files of one node. They are picked from the disk's listing, so a new kind of file is hit without being named here.

use super::copies;
use super::kinds::Kind;
use super::run::Run;
use super::scenario::SOLE;
use crate::disk::{Crash, SimDisk};
use crate::random::Random;
use crate::several::cluster::{CONTROLLER, LOG_DIRS};
use crate::several::faults::SECOND_US;
use millstream::batch::{HEADER_BYTES, Header, scan};
use millstream::metadata::DIRECTORY;
use millstream_remote::METADATA_TOPIC;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The end of a file, where its latest entry is.
const TAIL_BYTES: usize = 16;
const DECAYED_BITS_MAX: u64 = 4;
/// The field of a batch that has its base offset.
const BASE_OFFSET_BYTES: usize = 8;

/// What happens to a file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Harm {
    /// Any bit flips: in a segment often one of a batch header, and in a text one that changes a digit.
    Flip,
    /// A few bits in its tail are cleared, which makes numbers smaller.
    Decay,
    Truncate,
    Remove,
    /// So are the other files of its segment.
    RemoveSegment,
}

/// When files are damaged.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Timing {
    /// While their node runs.
    Running,
    /// Between a controlled shutdown and the next start.
    Shutdown,
    Crash(Crash),
    /// While all nodes are down.
    Outage,
}

/// How many of the files with one name or suffix are damaged.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Extent {
    One,
    Third,
    All,
}

/// What a seed decides about an incident's damage before the run.
#[derive(Clone, Copy, Debug)]
pub struct Damage {
    pub timing: Timing,
    pub harm: Harm,
    pub extent: Extent,
}

impl Damage {
    /// `flushes` says that every append is flushed.
    pub fn draw(kind: Kind, circumstances: &[Kind], flushes: bool, random: &mut Random) -> Damage {
        // A running node reads segments, but most other files only when it starts.
        let running_percent = if kind == Kind::Segment { 40 } else { 15 };
        // After a power failure, a sole replica may have records only in the journal, where the oracle does not look.
        let may_lose_power = flushes && !circumstances.contains(&Kind::SoleReplica);
        let timing = if circumstances.contains(&Kind::Outage) && random.one_in(2) {
            Timing::Outage
        } else if random.percent(running_percent) {
            Timing::Running
        } else if may_lose_power && random.one_in(3) {
            Timing::Crash(Crash::PowerLoss)
        } else {
            *random.pick(&[Timing::Shutdown, Timing::Crash(Crash::Kill)])
        };
        let is_segment = matches!(
            kind,
            Kind::Segment | Kind::InternalSegment | Kind::SoleSegment
        );
        let mut harms = [Harm::Flip, Harm::Decay].repeat(3);
        // A voter cannot tell a shorter journal from a backup, with which it may elect a stale leader.
        let only_bits =
            timing == Timing::Running || timing == Timing::Outage && kind == Kind::ClusterMetadata;
        if !only_bits {
            harms.extend([Harm::Truncate, Harm::Remove]);
            if is_segment {
                harms.extend([Harm::Truncate, Harm::RemoveSegment, Harm::RemoveSegment]);
            }
        }
        let extents = match is_segment || kind == Kind::RemoteMetadata {
            true => [Extent::One, Extent::Third, Extent::Third, Extent::All],
            false => [Extent::Third, Extent::All, Extent::All, Extent::All],
        };
        Damage {
            timing,
            harm: *random.pick(&harms),
            extent: *random.pick(&extents),
        }
    }
}

impl Run<'_> {
    /// Damages files of that kind under a running node, or between its end and its next start.
    pub fn damage(&mut self, kind: Kind, damage: Damage) {
        let mut machines = self.machines();
        machines.retain(|machine| {
            let (disk, files) = (self.disk(*machine), self.files(*machine, kind));
            files.iter().any(|path| size(&disk, path) > 0)
        });
        if machines.is_empty() {
            return self.note(format!("no node has a file of {kind:?}"));
        }
        let machine = *self.random.pick(&machines);
        self.victim = machine;
        let crash = match damage.timing {
            Timing::Running => return self.harm_files(machine, kind, damage),
            Timing::Outage => return self.damage_in_outage(machine, kind, damage),
            Timing::Shutdown => None,
            Timing::Crash(how) => Some(how),
        };
        self.halt(&[machine], crash);
        self.harm_files(machine, kind, damage);
        self.fleet.resume(&[machine]);
    }

    /// One node misses records and a change of the metadata. Then all crash, and it returns first, with the damaged one.
    fn damage_in_outage(&mut self, machine: usize, kind: Kind, damage: Damage) {
        let mut others = self.machines();
        others.retain(|other| *other != machine);
        let first = usize::from(self.is_single_controller(others[0]));
        let stale = others.remove(self.random.between(first as u64, 1) as usize);
        self.halt(&[stale], None);
        self.fleet.run_for(SECOND_US);
        self.change_retention(None);
        self.halt(&[&others[..], &[machine]].concat(), Some(Crash::Kill));
        self.harm_files(machine, kind, damage);
        self.fleet.resume(&[stale, machine]);
        self.fleet.run_for(4 * SECOND_US);
        self.note(format!("machines {others:?} return last"));
        self.fleet.resume(&others);
    }

    /// Harms some or all files of one name or suffix.
    fn harm_files(&mut self, machine: usize, kind: Kind, damage: Damage) {
        let mut files = self.files(machine, kind);
        if files.is_empty() {
            return;
        }
        let chosen = self.pick_class(machine, &files);
        files.retain(|path| class(path) == chosen);
        self.random.shuffle(&mut files);
        files.truncate(match damage.extent {
            Extent::One => 1,
            Extent::Third => files.len().div_ceil(3),
            Extent::All => files.len(),
        });
        files.sort();
        let harm = damage.harm;
        self.history.borrow_mut().has_damage = true;
        let markers = copies::markers_on_disk(&self.disk(machine), &self.targets);
        self.history.borrow_mut().exposed_markers.extend(markers);
        self.fleet.set_damaged(machine, true);
        self.count("damaged files", files.len());
        self.destroy(&[machine], |run| {
            let disk = run.disk(machine);
            let details = files.iter().map(|path| {
                let name = path
                    .display()
                    .to_string()
                    .replace("/0000000000000000", "/..");
                name + &run.harm(&disk, path, harm)
            });
            let details = details.collect::<Vec<_>>().join(" ");
            run.note(format!("{harm:?} on machine {machine}: {details}"));
        });
    }

    /// Any name or suffix of these files, or else that of any byte in them.
    fn pick_class(&mut self, machine: usize, files: &[PathBuf]) -> String {
        let (disk, by_size) = (self.disk(machine), self.random.one_in(2));
        let mut weights: BTreeMap<String, u64> = BTreeMap::new();
        for path in files {
            let bytes = if by_size { size(&disk, path) } else { 0 };
            *weights.entry(class(path)).or_insert(1) += bytes as u64;
        }
        let (point, mut sum) = (self.random.below(weights.values().sum()), 0u64);
        let found = weights.into_iter().find(|(_, weight)| {
            sum += weight;
            point < sum
        });
        found.expect("the point is below the sum").0
    }

    /// Returns the details for the report.
    fn harm(&mut self, disk: &SimDisk, path: &Path, harm: Harm) -> String {
        let content = disk.content(path).unwrap_or_default();
        let length = size(disk, path);
        let is_segment = path.extension().is_some_and(|it| it == "log");
        let batches = scan(&content).filter(|_| is_segment);
        let starts: Vec<usize> = batches.map(|(start, _)| start).collect();
        let is_aimed = !starts.is_empty() && self.random.one_in(2);
        let is_text = content.is_ascii() && content.ends_with(b"\n");
        let digits = (0..length).filter(|at| is_text && content[*at].is_ascii_digit());
        let mut digits: Vec<usize> = digits.collect();
        // Another version or count is seen at once. The entries follow those two lines, and end with an offset.
        let line_ends = digits.iter().filter(|at| content[**at + 1] == b'\n');
        let offsets: Vec<usize> = line_ends.skip(2).copied().collect();
        if !offsets.is_empty() && !self.random.one_in(4) {
            digits = offsets;
        }
        let (position, bit) = match harm {
            Harm::Remove | Harm::RemoveSegment => {
                let siblings = disk.files(path.parent().expect("it is in a directory"));
                let is_of_segment = |other: &Path| {
                    harm == Harm::RemoveSegment
                        && is_segment
                        && other.file_stem() == path.file_stem()
                };
                for other in siblings
                    .iter()
                    .filter(|it| *it == path || is_of_segment(it))
                {
                    disk.remove(other);
                }
                return String::new();
            }
            _ if length == 0 => return "(empty)".into(),
            Harm::Truncate => {
                let kept = match is_aimed {
                    true => *self.random.pick(&starts),
                    false if self.random.one_in(3) => 0,
                    false => self.random.below(length as u64) as usize,
                };
                disk.shorten(path, kept);
                return format!("({kept} of {length})");
            }
            Harm::Flip if !digits.is_empty() && !self.random.one_in(8) => {
                (*self.random.pick(&digits), self.random.below(2))
            }
            Harm::Flip if is_aimed => (
                self.random.pick(&starts) + self.random.below(HEADER_BYTES as u64) as usize,
                self.random.below(8),
            ),
            Harm::Flip => (
                self.random.below(length as u64) as usize,
                self.random.below(8),
            ),
            Harm::Decay => {
                let tail = length.saturating_sub(TAIL_BYTES)..length;
                let bits = tail.flat_map(|position| (0..8u8).map(move |bit| (position, bit)));
                let mut set: Vec<_> = bits
                    .filter(|(at, bit)| (content[*at] >> bit) & 1 == 1)
                    .collect();
                self.random.shuffle(&mut set);
                set.truncate(self.random.between(1, DECAYED_BITS_MAX) as usize);
                for (position, bit) in &set {
                    disk.flip(path, *position, 1 << bit);
                }
                return format!("({set:?} of {length})");
            }
        };
        disk.flip(path, position, 1 << bit);
        let is_hit = |start: &&usize| (**start..**start + BASE_OFFSET_BYTES).contains(&position);
        if let Some(start) = starts.iter().find(is_hit) {
            let flipped = disk.content(path).expect("it exists");
            let header = Header::decode(flipped[*start..].first_chunk().expect("a whole batch"));
            let mut passes = self.passes.borrow_mut();
            passes.misplaced.insert((header.crc, header.base_offset.0));
        }
        format!("({position}.{bit} of {length})")
    }

    fn files(&self, machine: usize, kind: Kind) -> Vec<PathBuf> {
        if kind == Kind::ClusterMetadata && self.is_single_controller(machine) {
            return Vec::new();
        }
        let disk = self.disk(machine);
        let files = LOG_DIRS.iter().flat_map(|it| disk.files(Path::new(it)));
        files.filter(|path| kind_of(path) == kind).collect()
    }

    /// Whether the machine has the only controller.
    pub fn is_single_controller(&self, machine: usize) -> bool {
        self.scenario.plan.voters == 0 && machine == CONTROLLER
    }
}

/// A file's length without the space that is allocated ahead.
fn size(disk: &SimDisk, path: &Path) -> usize {
    let content = disk.content(path).unwrap_or_default();
    let last = content.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last + 1)
}

/// A file's name without the numbers in it.
fn class(path: &Path) -> String {
    let name = path.file_name().expect("a file").to_string_lossy();
    name.replace(|it: char| it.is_ascii_digit(), "")
}

fn kind_of(path: &Path) -> Kind {
    let parts: Vec<_> = path.iter().skip(2).filter_map(|it| it.to_str()).collect();
    let (directory, name) = match parts[..] {
        [name] if name.ends_with("-checkpoint") => return Kind::Checkpoint,
        [DIRECTORY, ..] => return Kind::ClusterMetadata,
        [directory, name] => (directory, name),
        _ => return Kind::OtherFile,
    };
    let partition = directory.rsplit_once('-');
    let Some((topic, _)) = partition.filter(|(_, index)| index.parse::<i32>().is_ok()) else {
        return Kind::OtherFile;
    };
    match name.rsplit('.').next().unwrap_or(name) {
        "log" if topic == METADATA_TOPIC => Kind::RemoteMetadata,
        "log" if topic.starts_with("__") => Kind::InternalSegment,
        "log" if topic == SOLE => Kind::SoleSegment,
        "log" => Kind::Segment,
        "index" => Kind::Index,
        "timeindex" => Kind::TimeIndex,
        "txnindex" => Kind::TxnIndex,
        "snapshot" => Kind::Snapshot,
        "leader-epoch-checkpoint" => Kind::Epochs,
        _ => Kind::OtherFile,
    }
}
