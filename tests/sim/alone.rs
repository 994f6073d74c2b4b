//! A shard without a broker around it, for tests of what happens to one partition.

use crate::disk::SimDisk;
use crate::random::Random;
use crate::weather::{Weather, Window};
use millstream::batch::Builder;
use millstream::config::BrokerConfig;
use millstream::io::{Completion, Disk, Operation, Outcome, Pieces};
use millstream::log::Isolation;
use millstream::metadata::Image;
use millstream::shard::{
    Answer, Ask, Change, Checkpoint, Checkpoints, Known, Mail, OffsetPart, Outbox, Placement,
    ProduceAsk, ProducePart, RECOVERY_POINTS, Shard, StopStep,
};
use millstream::store::Task;
use millstream::types::{
    Desk, Few, LeaderEpoch, Now, Offset, PartitionId, PartitionIndex, ReturnTo, ShardId, Timestamp,
    Uuid,
};
use millstream::wire::{ErrorCode, MetadataRecord, PartitionRecord, TopicRecord};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const TOPIC: Uuid = Uuid([7; 16]);

/// The partition. This broker is 1.
pub const PARTITION: PartitionId = PartitionId {
    topic: TOPIC,
    index: PartitionIndex(0),
};

/// Its topic is made.
pub fn topic() -> MetadataRecord<'static> {
    MetadataRecord::Topic(TopicRecord {
        name: "t".into(),
        topic_id: TOPIC,
    })
}

/// The brokers that have the partition, and the one that leads it in that epoch.
pub fn partition(
    replicas: &[i32],
    isr: &[i32],
    leader: i32,
    epoch: i32,
) -> MetadataRecord<'static> {
    let record = PartitionRecord {
        partition_id: 0,
        topic_id: TOPIC,
        replicas: replicas.to_vec(),
        isr: isr.to_vec(),
        leader,
        leader_epoch: epoch,
        partition_epoch: epoch,
        ..Default::default()
    };
    record.into()
}

/// A shard, alone on its disk.
pub struct Alone {
    pub shard: Shard,
    disk: Arc<SimDisk>,
    pub out: Outbox,
    pub now: Now,
    /// The cluster as this shard was told.
    image: Image,
    tickets: u64,
    answers: Vec<(u64, Answer)>,
    /// What `recovery-point-offset-checkpoint` has said when a log was cut.
    pub said_at_cut: Vec<String>,
    /// The error that the reads of a coordinator's load get.
    pub load_errno: Option<i32>,
    /// The replicas that the shard reports as offline.
    pub offline: Vec<PartitionId>,
    /// The sender of images. Only the installs of `Desk::Cluster` are watched for stalls.
    pub installer: Desk,
}

impl Alone {
    pub fn new(disk: Arc<SimDisk>) -> Alone {
        Alone::with_log_dirs(disk, &[("/data", Uuid([1; 16]))])
    }

    /// A shard with these log directories, each with its id.
    pub fn with_log_dirs(disk: Arc<SimDisk>, log_dirs: &[(&str, Uuid)]) -> Alone {
        Alone::with_settings(disk, log_dirs, &[], 1)
    }

    /// The same with more settings of the broker, and the seed of the shard.
    pub fn with_settings(
        disk: Arc<SimDisk>,
        log_dirs: &[(&str, Uuid)],
        more: &[(&str, &str)],
        seed: u64,
    ) -> Alone {
        let paths: Vec<&str> = log_dirs.iter().map(|(path, _)| *path).collect();
        let paths = paths.join(",");
        let settings = [&[("log.dirs", paths.as_str()), ("num.shards", "1")], more].concat();
        let config = BrokerConfig::of(&settings).unwrap_or_else(|error| panic!("{error}"));
        let none = |name| Checkpoint::new(name, log_dirs.iter().map(|_| Known::new()).collect());
        let checkpoints = Checkpoints::new(
            none(RECOVERY_POINTS),
            none("starts"),
            none("cleaned"),
            none("marks"),
        );
        let placement = Placement {
            log_dirs: log_dirs
                .iter()
                .map(|(path, id)| (PathBuf::from(path), *id))
                .collect(),
        };
        let image = (Arc::new(Image::new()), Offset(0));
        let shard = Shard::new(
            ShardId(0),
            Arc::new(config),
            image,
            placement,
            None,
            checkpoints,
            seed,
        );
        Alone {
            shard,
            disk,
            out: Outbox::default(),
            now: Now {
                monotonic_us: 1_000_000,
                wall: Timestamp(1_700_000_000_000),
            },
            image: Image::new(),
            tickets: 0,
            answers: Vec::new(),
            said_at_cut: Vec::new(),
            load_errno: None,
            offline: Vec::new(),
            installer: Desk::Console,
        }
    }

    /// From now on the disk has room, or none.
    pub fn fill_disk(&mut self, is_full: bool) {
        let mut weather = Weather::calm().disk;
        weather.full = Window {
            from_us: 0,
            until_us: if is_full { u64::MAX } else { 0 },
        };
        self.disk.set_weather(weather);
    }

    pub fn ask(&mut self, ask: Ask) -> u64 {
        self.tickets += 1;
        let from = ReturnTo {
            shard: ShardId(0),
            desk: match ask {
                Ask::Install(_) => self.installer,
                _ => Desk::Requests,
            },
            ticket: self.tickets,
        };
        let mail = Mail::Ask { from, ask };
        self.shard.handle_mail(self.now, mail, &mut self.out);
        self.tickets
    }

    /// Gives this broker the partition.
    pub fn install(&mut self) {
        self.take_records(&[topic(), partition(&[1], &[1], 1, 0)]);
        self.settle();
    }

    /// Metadata records come into force.
    pub fn take_records(&mut self, records: &[MetadataRecord<'_>]) {
        let before = self.image.clone();
        for record in records {
            self.image.replay(record).expect("a sound record");
        }
        let change = Change {
            touched: self.image.topics_changed_since(&before),
            image: Arc::new(self.image.clone()),
            offset: Offset(1),
        };
        self.ask(Ask::Install(Arc::new(change)));
    }

    pub fn produce(&mut self, acks: i16) -> u64 {
        self.produce_value(acks, b"value")
    }

    pub fn produce_value(&mut self, acks: i16, value: &[u8]) -> u64 {
        self.produce_to(PARTITION, acks, value)
    }

    pub fn produce_to(&mut self, partition: PartitionId, acks: i16, value: &[u8]) -> u64 {
        self.produce_keyed(partition, acks, None, value)
    }

    pub fn produce_keyed(
        &mut self,
        partition: PartitionId,
        acks: i16,
        key: Option<&[u8]>,
        value: &[u8],
    ) -> u64 {
        let mut builder = Builder::new(Offset(0), LeaderEpoch::UNKNOWN);
        builder.push(self.now.wall, key, Some(value), &[]);
        let part = ProducePart {
            index: 0,
            partition,
            records: Pieces::from(&builder.finish()[..]),
        };
        self.ask(Ask::Produce(ProduceAsk {
            parts: Few::from_buf([part]),
            version: 9,
            acks,
            timeout_ms: 1000,
        }))
    }

    /// The error and the offset that a produce was answered with.
    pub fn produced(&mut self, ticket: u64) -> (ErrorCode, i64) {
        match self.answer(ticket) {
            Answer::Produce(parts) => (parts[0].1.error, parts[0].1.base.0),
            other => panic!("{other:?} answers no produce"),
        }
    }

    /// The error and the end of the log.
    pub fn end(&mut self) -> (ErrorCode, i64) {
        let part = OffsetPart {
            index: 0,
            partition: PARTITION,
            timestamp: -1,
            epoch: LeaderEpoch::UNKNOWN,
            of_leader: true,
        };
        let ticket = self.ask(Ask::Offsets {
            parts: Few::from_buf([part]),
            isolation: Isolation::ReadUncommitted,
        });
        self.deliver();
        match self.answer(ticket) {
            Answer::Offsets(parts) => (parts[0].1.error, parts[0].1.offset.0),
            other => panic!("{other:?} tells no offset"),
        }
    }

    /// The partition's leader has sent these records.
    pub fn follow(&mut self, records: Vec<u8>) {
        let records = Pieces::from(&records[..]);
        self.shard.append_fetched(self.now, PARTITION, records);
        self.settle();
    }

    /// Where the records of epoch 0 end, in any later epoch.
    pub fn end_here(&mut self) -> i64 {
        let epoch = LeaderEpoch(0);
        self.shard.epoch_end_here(PARTITION, epoch).end.0
    }

    /// Begins to close the logs.
    pub fn stop(&mut self) {
        let close = Mail::Stop(StopStep::Close);
        self.shard.handle_mail(self.now, close, &mut self.out);
    }

    /// Whether it has its answer.
    pub fn is_answered(&self, ticket: u64) -> bool {
        self.answers.iter().any(|(of, _)| *of == ticket)
    }

    pub fn answer(&mut self, ticket: u64) -> Answer {
        let at = self.answers.iter().position(|(of, _)| *of == ticket);
        self.answers.remove(at.expect("it is answered")).1
    }

    pub fn deliver(&mut self) {
        while let Some((_, mail)) = self.out.mail.pop_front() {
            if let Mail::Missing {
                partition,
                is_missing,
            } = mail
            {
                self.offline.retain(|id| *id != partition);
                self.offline.extend(is_missing.then_some(partition));
            }
            match mail {
                Mail::Answer {
                    desk,
                    ticket,
                    answer,
                } if desk != Desk::Leaders => self.answers.push((ticket, answer)),
                mail => self.shard.handle_mail(self.now, mail, &mut self.out),
            }
        }
    }

    /// Lets everything end that is under way, time included.
    pub fn settle(&mut self) {
        for _ in 0..200 {
            self.shard.end_round(self.now, &mut self.out);
            self.deliver();
            self.finish_round();
        }
    }

    fn finish_round(&mut self) {
        self.finish_operations();
        self.now.monotonic_us += 50_000;
        self.shard.handle_timeout(self.now, &mut self.out);
    }

    /// Lets everything end that is under way, in no time.
    pub fn finish(&mut self) {
        self.shard.end_round(self.now, &mut self.out);
        while !self.out.operations.is_empty() {
            self.finish_operations();
            self.shard.end_round(self.now, &mut self.out);
        }
    }

    /// Lets everything end that has been begun, and no more.
    pub fn finish_operations(&mut self) {
        for (token, operation) in std::mem::take(&mut self.out.operations) {
            let outcome = self.perform(operation);
            let completion = Completion { token, outcome };
            self.shard
                .handle_completion(self.now, completion, &mut self.out);
            self.deliver();
        }
    }

    fn perform(
        &mut self,
        operation: Operation<Task>,
    ) -> Outcome<<Task as millstream::io::Task>::Outcome> {
        if matches!(&operation, Operation::Task(Task::Load(load)) if load.cut.is_some()) {
            let said = self.disk.content(&Path::new("/data").join(RECOVERY_POINTS));
            let said = said.map(|text| String::from_utf8_lossy(&text).into_owned());
            self.said_at_cut.push(said.unwrap_or_default());
        }
        // The released enum has no variant for a coordinator's read, and wraps its job.
        if let (Operation::Task(Task::WriteVoterFiles(job)), Some(errno)) =
            (&operation, self.load_errno)
            && format!("{job:?}").contains("ReadOn")
        {
            self.disk.fail_next_read(errno);
        }
        self.disk.perform(operation)
    }
}

/// Runs the shard until the condition holds, which is checked before each round of disk operations.
pub fn run_until(alone: &mut Alone, mut condition: impl FnMut(&mut Alone) -> bool) {
    for _ in 0..200 {
        alone.shard.end_round(alone.now, &mut alone.out);
        alone.deliver();
        if condition(alone) {
            return;
        }
        alone.finish_round();
    }
    panic!("the condition never holds");
}

/// A disk with an empty log directory.
pub fn disk() -> Arc<SimDisk> {
    let disk = SimDisk::new(Random::new(1));
    disk.create_directory(Path::new("/data"))
        .expect("calm weather");
    Arc::new(disk)
}
