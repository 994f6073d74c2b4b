//! The released enums of all jobs and of their results.

use crate::batch::{Checked, Fault, Header};
use crate::io::{self, Completion, Disk, File, FileRange, Operation, Outcome, Pieces, Token};
use crate::job::{BoxedJob, Job, JobOutput, Pool, jobs};
use crate::log;
use crate::store::quarantine::{self, Reason, Sweep};
use crate::store::{
    Compacted, Compaction, Content, Conversion, CopyStep, HeldSegment, LoadFault, LogToLoad,
    MetadataWrite, OpenedLog, Placed, Relocation, Seal, SegmentSwap, TakePlace, files,
    jobs as file_jobs,
};
use crate::types::{Offset, Timestamp, TopicId};
use millstream_formats::internal::Waiting;
use std::io::Result;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::{error, fmt};

/// Where operations are put for the kernel.
pub type Submissions = Vec<(Token, Operation<Task>)>;

/// Work for the threads beside the shards. Rare beside the operations among which it stands, which are
/// moved often: what is large in it stands apart.
#[derive(Debug)]
pub enum Task {
    /// Creates a partition's directory with its topic id and an empty first segment. -> `Opened`.
    #[deprecated(note = "use `Task::Load`")]
    CreatePartition {
        /// `<log dir>/<topic>-<partition>`.
        directory: PathBuf,
        /// Written to `partition.metadata`.
        topic: TopicId,
    },
    /// Removes all files of these segments, durably. -> `Finished`.
    #[deprecated(note = "use `Task::DeleteSegments`, then `Task::UnlinkDeleted`")]
    RemoveSegments {
        /// The partition's directory.
        directory: PathBuf,
        /// Their base offsets.
        segments: Vec<Offset>,
    },
    /// Makes or opens a partition's log, or cuts it first. -> `Loaded`.
    Load(Box<LogToLoad>),
    /// Exchanges a log with a quarantine entry, then opens it. -> `Loaded`.
    SwapAndLoad(Box<quarantine::SwapAndLoad>),
    /// Makes the file of the next segment. -> `Opened`. Appends wait for this one, so it does
    /// nothing else.
    OpenNext {
        /// The partition's directory.
        directory: PathBuf,
        /// Base offset of the new segment.
        base: Offset,
    },
    /// Leaves a segment as Kafka would: trimmed, its derived files beside it, all durable.
    /// -> `Finished`.
    Seal(Arc<Seal>),
    /// Opens a closed segment and reads its offset index. -> `Segment`.
    OpenSegment {
        /// The partition's directory.
        directory: PathBuf,
        /// The segment.
        base: Offset,
    },
    /// Makes what was appended to a segment durable. -> `Finished`.
    Flush {
        /// The segment's file.
        file: File,
        /// Its bytes that [`files::write_again`] is for.
        doubted: Range<u64>,
        /// The partition's directory, where the names in it are not known to be durable yet.
        names: Option<PathBuf>,
    },
    /// Makes a file's bytes durable. -> `Finished`.
    Sync {
        /// The file.
        file: File,
    },
    /// Cuts a file back after a failed append. -> `Finished`.
    Truncate {
        /// The file.
        file: File,
        /// What stays, in bytes.
        length: u64,
    },
    /// Reserves blocks ahead of the appends. -> `Finished`.
    Allocate {
        /// The file.
        file: File,
        /// Up to which position, in bytes.
        length: u64,
    },
    /// Replaces the content of files, one after the other, so that the old or the new content of
    /// each survives any crash; then removes others. -> `Finished`.
    Replace {
        /// Paths and contents.
        files: Vec<(PathBuf, Vec<u8>)>,
        /// What goes afterwards.
        unlink: Vec<PathBuf>,
    },
    /// Replaces a checkpoint file whose entries were lowered or removed, also on a full disk. -> `Finished`.
    LowerCheckpoint {
        /// The file.
        path: PathBuf,
        /// Its new content.
        content: Vec<u8>,
    },
    /// Writes a file whose content takes a while to make. It has its name when it is whole and durable.
    /// -> `Written`.
    Write {
        /// The file.
        path: PathBuf,
        /// What makes it.
        content: Box<dyn Content>,
    },
    /// Updates a broker's copy of the metadata log. -> `Finished`.
    WriteMetadataCopy(Box<MetadataWrite>),
    /// Updates a metadata voter's journal and log, or runs another job without a variant of its own.
    /// -> `Finished`.
    WriteVoterFiles(Box<VoterWrite>),
    /// Writes a file that can be made again; not synced. -> `Finished`.
    Note {
        /// The file.
        path: PathBuf,
        /// Its content.
        content: Vec<u8>,
    },
    /// Takes a deleted partition's directory out of the way, so that a topic of the same name can
    /// be made. It is removed at once if it cannot be renamed. -> `Finished`.
    SetAside {
        /// The partition's directory.
        directory: PathBuf,
        /// Its new name: `<topic>-<partition>.<32 hex>-delete`.
        renamed: PathBuf,
    },
    /// Makes a partition's topic id durable. -> `Finished`.
    SyncTopicId {
        /// The partition's directory.
        directory: PathBuf,
    },
    /// Moves partitions' directories into the quarantine. -> `Finished`.
    Quarantine {
        /// Which, and why.
        logs: Vec<(PathBuf, Reason)>,
        /// Their age counts from this time.
        now: Timestamp,
    },
    /// Enforces the quarantine's limits. -> `Swept`.
    SweepQuarantine(Box<Sweep>),
    /// Removes a directory and its files. -> `Finished`.
    Remove {
        /// The directory.
        directory: PathBuf,
    },
    /// Gives the files of segments the names of deleted ones, durably. -> `Finished`.
    DeleteSegments {
        /// The partition's directory.
        directory: PathBuf,
        /// Their bases.
        segments: Vec<Offset>,
    },
    /// Unlinks the files of segments that were deleted. -> `Finished`.
    UnlinkDeleted {
        /// The partition's directory.
        directory: PathBuf,
        /// Their bases.
        segments: Vec<Offset>,
    },
    /// Does a step of a compaction. -> `Compacted`.
    Compact(Box<Compaction>),
    /// Puts a compacted segment in the place of others, durably. -> `Finished`.
    SwapSegments {
        /// The partition's directory.
        directory: PathBuf,
        /// Which.
        swap: Box<SegmentSwap>,
    },
    /// Removes what a compaction that was given up has written. -> `Finished`.
    RemoveCleaned {
        /// The partition's directory.
        directory: PathBuf,
    },
    /// Copies more of a partition's log into another log directory. -> `Copied`.
    CopyLog(Box<CopyStep>),
    /// Copies the rest of a closed log, has the copy take its place and opens it. -> `Placed`.
    TakePlace(Box<TakePlace>),
    /// Asks what room directories have. -> `Space`.
    MeasureSpace {
        /// Which.
        directories: Vec<PathBuf>,
    },
    /// Runs a step of a TLS handshake. Touches no file. -> `TlsHandshake`.
    TlsHandshake(Box<io::HandshakeStep>),
    /// Asks where a host may be reached; [`io::literal_address`] spares it for an address. -> `Resolved`.
    Resolve {
        /// Its name.
        host: String,
        /// The port that it is to be reached at.
        port: u16,
    },
    /// Checks the records of a compressed batch, or compresses them anew. Touches no file.
    /// -> `Converted`.
    Convert(Box<Conversion>),
    /// Looks for batches without records. -> `Sifted`.
    Sift(FileRange, Offset),
    /// Reads batches and inflates them. -> `Batches`.
    ReadBatches(FileRange),
    /// Finds the first record of a stretch for a consumer at an offset. -> `Time`.
    TellTime {
        /// The stretch.
        range: FileRange,
        /// The offset.
        offset: Offset,
    },
    /// Finds an offset by time. -> `Found`.
    LookUpTime {
        /// Segments as they were when asked.
        lookup: Box<log::TimeLookup>,
        /// The partition's directory.
        directory: PathBuf,
        /// The segment, while its files have not taken their names.
        held: Option<Box<HeldSegment>>,
    },
}

/// A job that programs run unread.
#[derive(Debug)]
pub struct VoterWrite(BoxedJob);

impl Default for VoterWrite {
    fn default() -> VoterWrite {
        VoterWrite(BoxedJob::new(crate::store::VoterWrite::default()))
    }
}

/// How a task ended.
#[derive(Debug)]
pub enum TaskOutcome {
    /// The file that was made.
    Opened(Result<File>),
    /// A partition's log.
    Loaded(Box<std::result::Result<OpenedLog, LoadFault>>),
    /// A closed segment's file and the bytes of its offset index, if there is one.
    Segment(Result<(File, Option<Vec<u8>>)>),
    /// A batch as it is to be stored.
    Converted(Box<std::result::Result<(Checked, Pieces), Fault>>),
    /// How many bytes were written.
    Written(Result<u64>),
    /// Success or failure, nothing else.
    Finished(Result<()>),
    /// The room of each directory, in their order.
    Space(Vec<Result<io::Space>>),
    /// The session after the step.
    TlsHandshake(Box<io::HandshakeStep>),
    /// Where a host may be reached, the best address first.
    Resolved(Result<Vec<SocketAddr>>),
    /// What a stretch has for a reader.
    Sifted(Result<log::Sifted>),
    /// What was found by time.
    Found(Result<Option<log::TimeFound>>),
    /// The end of a step.
    Compacted(Box<Compacted>),
    /// What of a log is copied now, and how many bytes this step has copied.
    Copied(Box<(Relocation, Result<u64>)>),
    /// What remains in the quarantine.
    Swept(Box<Sweep>),
    /// Where a log lies now.
    Placed(Box<Placed>),
    /// When a record was written.
    Time(Result<Option<Waiting>>),
    /// The batches that lie whole in a stretch, each with the bytes of its records.
    Batches(Result<Vec<(Header, Vec<u8>)>>),
}

jobs! {
    CreatePartition(disk, directory: PathBuf, topic: TopicId) in Disk -> Result<File> {
        files::create_partition(disk, &directory, topic)
    }

    RemoveSegments(disk, directory: PathBuf, segments: Vec<Offset>) in Bulk -> Result<()> {
        files::remove_segments(disk, &directory, &segments)
    }
}

/// Returns the conversion of the first of these types that `$value` holds, or else leaves it in `$value`.
macro_rules! return_if_is {
    ($value:ident: $($type:ty, $found:pat => $converted:expr;)*) => {$(
        let $value = match $value.downcast::<$type>() {
            Ok($found) => return $converted,
            Err(other) => other,
        };
    )*};
}

/// Defines both conversions of tasks: those with a job of the same name and fields, those with a boxed job, the rest.
macro_rules! tasks {
    ([$($name:ident { $($field:ident),* },)*] [$($variant:ident($type:ty),)*]) => {
        fn engine_job(task: Task) -> BoxedJob {
            match task {
                $(Task::$name { $($field),* } => BoxedJob::new(file_jobs::$name { $($field),* }),)*
                $(Task::$variant(job) => BoxedJob::new(*job),)*
                Task::CreatePartition { directory, topic } => BoxedJob::new(CreatePartition { directory, topic }),
                Task::RemoveSegments { directory, segments } => BoxedJob::new(RemoveSegments { directory, segments }),
                Task::Seal(seal) => BoxedJob::new(seal),
                Task::Compact(pass) => BoxedJob::new(pass),
                Task::Sift(range, offset) => BoxedJob::new(file_jobs::Sift { range, offset }),
                Task::ReadBatches(range) => BoxedJob::new(file_jobs::ReadBatches { range }),
                Task::WriteVoterFiles(other) => other.0,
            }
        }

        pub(super) fn released_task(job: BoxedJob) -> Task {
            return_if_is! { job:
                $(file_jobs::$name, it => Task::$name { $($field: it.$field),* };)*
                $($type, it => Task::$variant(it);)*
                Arc<Seal>, it => Task::Seal(*it);
                Box<Compaction>, it => Task::Compact(*it);
                file_jobs::Sift, it => Task::Sift(it.range, it.offset);
                file_jobs::ReadBatches, it => Task::ReadBatches(it.range);
            }
            Task::WriteVoterFiles(Box::new(VoterWrite(job)))
        }
    };
}

tasks!([
    OpenNext { directory, base }, OpenSegment { directory, base }, Flush { file, doubted, names }, Sync { file },
    Truncate { file, length }, Allocate { file, length }, Replace { files, unlink },
    LowerCheckpoint { path, content }, Write { path, content }, Note { path, content },
    SetAside { directory, renamed }, SyncTopicId { directory }, Quarantine { logs, now }, Remove { directory },
    DeleteSegments { directory, segments }, UnlinkDeleted { directory, segments }, SwapSegments { directory, swap },
    RemoveCleaned { directory }, MeasureSpace { directories }, Resolve { host, port }, TellTime { range, offset },
    LookUpTime { lookup, directory, held },
] [
    Load(LogToLoad), SwapAndLoad(quarantine::SwapAndLoad), WriteMetadataCopy(MetadataWrite), SweepQuarantine(Sweep),
    CopyLog(CopyStep), TakePlace(TakePlace), TlsHandshake(io::HandshakeStep), Convert(Conversion),
]);

/// Defines both conversions of results. The type of a result decides its variant.
macro_rules! outcomes {
    ([$($plain:ident,)*] [$($boxed:ident,)*]) => {
        fn engine_output(outcome: TaskOutcome) -> JobOutput {
            match outcome {
                TaskOutcome::Finished(Err(error)) => match error.downcast::<OtherOutput>() {
                    Ok(other) => other.0.into_inner().unwrap_or_else(PoisonError::into_inner),
                    Err(error) => JobOutput::new(Result::<()>::Err(error)),
                },
                $(TaskOutcome::$plain(output) => JobOutput::new(output),)*
                $(TaskOutcome::$boxed(output) => JobOutput::new(*output),)*
            }
        }

        fn released_outcome(output: JobOutput) -> TaskOutcome {
            return_if_is! { output:
                $(_, it => TaskOutcome::$plain(*it);)*
                $(_, it => TaskOutcome::$boxed(it);)*
            }
            TaskOutcome::Finished(Err(std::io::Error::other(OtherOutput(Mutex::new(output)))))
        }
    };
}

outcomes!(
    [Opened, Segment, Written, Finished, Space, Resolved, Sifted, Found, Time, Batches,]
    [Loaded, Converted, TlsHandshake, Compacted, Copied, Swept, Placed,]
);

/// A result of a type that no variant holds. An I/O error is the only released payload that can carry any value.
#[derive(Debug)]
struct OtherOutput(Mutex<JobOutput>);

impl fmt::Display for OtherOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the result of a private job")
    }
}

impl error::Error for OtherOutput {}

impl Task {
    fn pool(&self) -> Pool {
        match self {
            Task::Load(load) => load.pool(),
            Task::WriteVoterFiles(other) => other.0.pool(),
            Task::Convert(_) => Pool::Cpu,
            Task::Sync { .. } | Task::WriteMetadataCopy(_) => Pool::Control,
            Task::Resolve { .. } => Pool::Lookup,
            Task::TlsHandshake(_) => Pool::Handshake,
            Task::CreatePartition { .. }
            | Task::OpenNext { .. }
            | Task::OpenSegment { .. }
            | Task::Flush { .. }
            | Task::Truncate { .. }
            | Task::TakePlace(_)
            | Task::Sift(..)
            | Task::ReadBatches(_)
            | Task::SyncTopicId { .. }
            | Task::Quarantine { .. }
            | Task::SetAside { .. } => Pool::Disk,
            _ => Pool::Bulk,
        }
    }
}

impl io::Task for Task {
    type Outcome = TaskOutcome;

    fn is_awaited(&self) -> bool {
        matches!(
            self.pool(),
            Pool::Disk | Pool::Cpu | Pool::Control | Pool::Metadata
        )
    }

    fn is_name_lookup(&self) -> bool {
        self.pool() == Pool::Lookup
    }

    fn is_handshake(&self) -> bool {
        self.pool() == Pool::Handshake
    }

    fn is_cpu_bound(&self) -> bool {
        matches!(self.pool(), Pool::Cpu | Pool::Metadata)
    }

    fn is_control(&self) -> bool {
        self.pool() == Pool::Control
    }

    fn tls_handshake(step: Box<io::HandshakeStep>) -> Option<Task> {
        Some(Task::TlsHandshake(step))
    }

    fn completed_tls_handshake(outcome: TaskOutcome) -> Option<Box<io::HandshakeStep>> {
        engine_output(outcome).downcast().ok()
    }

    fn run(self, disk: &dyn Disk) -> TaskOutcome {
        released_outcome(engine_job(self).run(disk))
    }
}

pub(super) fn released_operation(operation: Operation<BoxedJob>) -> Operation<Task> {
    convert!(operation, Operation => Operation, [
        Accept { listener }, Connect { address }, Poll { socket, interest }, Receive { socket, buffers },
        Send { socket, parts, more }, SendFile { socket, range, more }, Fill { range },
        Drain { socket, pipe, bytes, more }, Shutdown { socket }, Append { file, position, pieces },
        Read { file, position, length, buffer, patience },
    ] Operation::Task(job) => Operation::Task(released_task(job)))
}

pub(super) fn engine_outcome(outcome: Outcome<TaskOutcome>) -> Outcome<JobOutput> {
    convert!(outcome, Outcome => Outcome, [
        Accepted(a), Connecting(a), Ready(a), Received { buffers, result }, Sent(a), SentFile(a), Filled(a),
        Drained { pipe, result }, ShutDown, Appended { pieces, result, took_ns }, Read { buffer, result },
    ] Outcome::Done(outcome) => Outcome::Done(engine_output(outcome)))
}

pub(super) fn engine_completion(completion: Completion<TaskOutcome>) -> Completion<JobOutput> {
    Completion {
        token: completion.token,
        outcome: engine_outcome(completion.outcome),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Task as _;
    use crate::sys::Files;

    jobs! {
        Double(_disk, value: u8) in Cpu -> u8 { 2 * value }
    }

    #[test]
    fn a_job_without_a_released_variant_keeps_its_pool_and_its_result() {
        let task = released_task(BoxedJob::new(Double { value: 21 }));
        assert!(task.is_cpu_bound());
        assert_eq!(engine_output(task.run(&Files)).of::<Double>(), 42);
    }

    #[test]
    fn an_error_keeps_its_code() {
        let failed = TaskOutcome::Finished(Err(std::io::Error::from_raw_os_error(28)));
        let result = engine_output(failed).of::<file_jobs::Remove>();
        assert_eq!(result.unwrap_err().raw_os_error(), Some(28));
    }
}
