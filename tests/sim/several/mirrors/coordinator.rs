//! The mirror service's requests while a mirror copies (`src/mirror/topics.rs` and `realign.rs`), and an operator who
//! accepts whatever has stopped a partition. It reads both controllers' metadata directly.

use super::admin::{Part, TIMEOUT_MS};
use super::oracle::{Status, Stop};
use super::run::Run;
use super::settings::{self, CUTS, REALIGN, SINCE_MS, SKIPS, mirror_key, set, unset};
use crate::history::RecordId;
use crate::records;
use crate::several::cluster::external_address;
use crate::several::{COMPACTED, SCRATCH, TOPIC};
use millstream::batch::Codec;
use millstream::metadata::{Image, Resource, Topic};
use millstream::wire::*;

/// The settings that follow, of those that the source's topics have.
const COPIED: [&str; 4] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.cleanable.dirty.ratio",
    "retention.ms",
];
/// The producer of records that no mirror topic may take.
const INTRUDER: u32 = 999;

impl Run<'_> {
    /// The topics that the mirror selects. A failback leaves the other ones alone.
    pub fn selected(&self) -> &'static [&'static str] {
        match self.source {
            0 => &[TOPIC, SCRATCH, COMPACTED],
            _ => &[TOPIC],
        }
    }

    /// The calendar of the coordinator.
    pub fn wall_ms(&self) -> i64 {
        let site = &self.sites[self.copy()];
        site.fleet.world.machines[0].now(self.now_us()).wall.0
    }

    /// `mirror create`.
    pub fn define_mirror(&mut self) {
        let cluster_id = self.insist("the source's start", |run| {
            let fleet = &run.sites[run.source].fleet;
            let mut machines = 0..fleet.world.machines.len();
            let is_member = |it: &usize| !fleet.audit.impostors.contains(it);
            let machine = machines.find(|it| fleet.world.is_ready(*it) && is_member(it))?;
            Some(fleet.world.machines[machine].first()?.cluster_id())
        });
        let brokers = self.sites[self.source].plan.brokers.clone();
        let servers = Vec::from_iter(brokers.map(|it| external_address(it).to_string()));
        let mut changes = vec![
            set(&mirror_key("source"), servers.join(",")),
            set(&mirror_key("cluster.id"), cluster_id),
            set(&mirror_key("connections"), self.scenario.connections),
            set(&mirror_key("state"), "copying"),
        ];
        let throttle = self.scenario.bytes_per_second;
        changes.extend(throttle.map(|rate| set(&mirror_key("bytes.per.second"), rate)));
        self.configure(&Resource::cluster(), &changes);
    }

    /// One round. What fails is tried again in the next.
    pub fn coordinate(&mut self) {
        for name in self.selected() {
            let (source, copy) = (self.image(self.source), self.image(self.copy()));
            match (source.topic(name), copy.topic(name)) {
                (Some(original), None) => self.create(&source, original),
                (Some(_), Some(topic)) if settings::value(&copy, name, REALIGN).is_some() => {
                    self.realign(&copy, topic);
                }
                _ => {}
            }
        }
        let statuses = self.statuses();
        let stopped = statuses.iter().find(|it| it.stop.is_some());
        if let Some(status) = stopped.filter(|_| self.random.one_in(3)) {
            self.accept(status);
        }
        if !statuses.is_empty() && self.random.one_in(4) {
            let status = self.random.pick(&statuses);
            self.intrude(status);
        }
    }

    fn create(&mut self, source: &Image, original: &Topic) {
        let (name, plan) = (&*original.name, self.sites[self.copy()].plan);
        let is_compacted = settings::is_compacted(source, name);
        let segment_bytes = if is_compacted {
            1_500
        } else {
            plan.segment_bytes
        };
        let mut configs = settings::membership(original);
        configs.extend([
            set(SINCE_MS, self.wall_ms()),
            set("min.insync.replicas", plan.min_in_sync),
            set("internal.segment.bytes", segment_bytes),
        ]);
        let copied = |key: &&str| Some(set(key, settings::value(source, name, key)?));
        configs.extend(COPIED.iter().filter_map(copied));
        if let Some(tiering) = plan.tiering.as_ref().filter(|_| !is_compacted) {
            let tiered = tiering.topic_settings.iter();
            configs.extend(tiered.map(|(key, value)| set(key, value)));
        }
        self.note(format_args!("creates {name}: {configs:?}"));
        let configs = configs.into_iter().map(|(name, value)| CreateTopicConfig {
            name: name.into(),
            value: value.map(Into::into),
        });
        let request = CreateTopicsRequest {
            topics: vec![CreateTopic {
                name: name.to_owned().into(),
                num_partitions: original.partitions.iter().count() as i32,
                replication_factor: plan.replicas,
                assignments: Vec::new(),
                configs: configs.collect(),
            }],
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        if let Some(response) = self.call_any(self.copy(), 7, request) {
            let body: CreateTopicsResponse<'_> = response.body();
            assert_ne!(
                body.topics[0].error_code,
                ErrorCode::INVALID_CONFIG,
                "{body:?}"
            );
        }
    }

    /// Whether the operator leaves a partition stopped: uploaded records cannot be truncated.
    pub fn stays_stopped(&self, status: &Status) -> bool {
        self.scenario.is_tiered() && status.stop.is_some_and(|it| it != Stop::Recreated)
    }

    /// `mirror accept`, or the deletion of a topic that has to be copied anew.
    fn accept(&mut self, status: &Status) {
        let image = self.image(self.copy());
        if self.stays_stopped(status) || image.topic_by_id(status.key.0).is_none() {
            return;
        }
        // The cleaner may have removed records that those beyond the common end had replaced.
        if status.stop == Some(Stop::Recreated) || status.topic == COMPACTED {
            self.note(format_args!("deletes {}", status.topic));
            let request = DeleteTopicsRequest {
                topics: vec![DeleteTopic {
                    name: None,
                    topic_id: status.key.0,
                }],
                timeout_ms: TIMEOUT_MS,
                ..Default::default()
            };
            self.call_any(self.copy(), 6, request);
        } else {
            self.try_configure(&Resource::topic(&status.topic), &[set(REALIGN, true)]);
        }
    }

    /// Makes a topic of the old source the copy of the new one's.
    pub fn adopt(&mut self, name: &str) {
        let source = self.image(self.source);
        let mut changes = settings::membership(source.topic(name).expect("it was opened"));
        changes.push(set(REALIGN, true));
        self.configure(&Resource::topic(name), &changes);
    }

    fn realign(&mut self, image: &Image, topic: &Topic) -> Option<()> {
        let (source, copy, name) = (self.source, self.copy(), &*topic.name);
        let is_of_source = |run: &Self| {
            let original = run.image(source).topic(name).map(|it| it.id.to_string());
            original.as_deref() == settings::value(image, name, settings::SOURCE_ID)
        };
        let (mut cuts, mut skips) = (Vec::new(), Vec::new());
        let partitions = topic.partitions.iter().filter({
            let is_of_source = is_of_source(self);
            move |_| is_of_source
        });
        for (index, partition) in partitions {
            let part = (name, index.0);
            let (last_epoch, log_end) = self.epoch_end(copy, part, partition.leader_epoch.0)??;
            let (own_start, own_end) = self.bounds(copy, part)?;
            let (start, _) = self.bounds(source, part)?;
            let common = self.common_end(part)?.min(log_end);
            if !is_of_source(self) || common < log_end && own_end < log_end {
                return None;
            }
            if common < log_end {
                let epoch = self.epoch_at(part, common.max(own_start), last_epoch)?;
                if !self.has_left_epoch(part, epoch, common)? {
                    return None;
                }
                cuts.push(format!("{index}:{common}:{epoch}:{last_epoch}"));
            }
            if common < start {
                skips.push(format!("{index}:{common}"));
                self.oracle.skips.insert(((topic.id, index.0), common));
            }
        }
        let list = |key, entries: &[String]| match entries {
            [] => unset(key),
            _ => set(key, entries.join(",")),
        };
        let changes = [
            list(CUTS, &cuts),
            list(SKIPS, &skips),
            set(SINCE_MS, self.wall_ms()),
            unset(REALIGN),
        ];
        self.try_configure(&Resource::topic(name), &changes)?;
        self.count("truncations", cuts.len());
        self.count("skips", skips.len());
        Some(())
    }

    /// Whether the source's record at that offset has another epoch, or will have.
    fn has_left_epoch(&mut self, part: Part<'_>, epoch: i32, offset: i64) -> Option<bool> {
        let current = self.leader_epoch(self.source, part)?;
        Some(
            match self.epoch_end(self.source, part, epoch.min(current))? {
                Some((found, end)) if end > offset => found != epoch,
                _ => current > epoch,
            },
        )
    }

    /// The offset up to which the leader epochs of both logs agree (KIP-279).
    fn common_end(&mut self, part: Part<'_>) -> Option<i64> {
        let (source, copy) = (self.source, self.copy());
        let mut epoch = (self.leader_epoch(source, part)?).min(self.leader_epoch(copy, part)?);
        while epoch >= 0
            && let Some((own_epoch, own_end)) = self.epoch_end(copy, part, epoch)?
            && let Some((source_epoch, source_end)) = self.epoch_end(source, part, own_epoch)?
        {
            if source_epoch >= own_epoch {
                return Some(own_end.min(source_end));
            }
            epoch = source_epoch;
        }
        let own_end = self.bounds(copy, part)?.1;
        Some(own_end.min(self.bounds(source, part)?.1))
    }

    /// The leader epoch of the copy's record at that offset, in a log whose last epoch is `epoch`.
    fn epoch_at(&mut self, part: Part<'_>, offset: i64, mut epoch: i32) -> Option<i32> {
        while epoch > 0
            && let Some((earlier, end)) = self.epoch_end(self.copy(), part, epoch - 1)?
            && end > offset
        {
            epoch = earlier;
        }
        Some(epoch)
    }

    /// Produces to the leader of a mirrored partition.
    fn intrude(&mut self, status: &Status) {
        // The first record's number gives it a key.
        let id = RecordId {
            producer: INTRUDER,
            number: 1,
        };
        let batch = records::batch(id, &[16], self.wall_ms(), Codec::None, None);
        let partition = ProducePartition {
            index: status.key.1,
            records: Records::Bytes(batch.into()),
        };
        let topic = ProduceTopic {
            name: status.topic.clone().into(),
            topic_id: status.key.0,
            partition_data: vec![partition].into(),
        };
        let request = ProduceRequest {
            acks: 1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![topic].into(),
            ..Default::default()
        };
        if let Some(response) = self.call((self.copy(), status.machine), 13, request) {
            let body: ProduceResponse<'_> = response.body();
            let error = body.responses[0].partition_responses[0].error_code;
            assert!(!error.is_none(), "{status:?} takes a produced record");
            let is_refused = error == ErrorCode::POLICY_VIOLATION;
            self.count("refused produce requests", is_refused.into());
        }
    }
}
