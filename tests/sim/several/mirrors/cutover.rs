//! The requests of a promotion and of a failover (`src/mirror/cutover.rs`): the mirror closes, its topics are sealed,
//! their transactions end, and they open.

use super::admin::Part;
use super::oracle::Status;
use super::run::Run;
use super::settings::{self, MIRROR, PRODUCER_ID_FLOOR, SEALED, mirror_key, set, unset};
use millstream::metadata::Resource;
use millstream::wire::*;

/// The room above the highest known producer id.
const PRODUCER_ID_HEADROOM: i64 = 1 << 32;

impl Run<'_> {
    /// Waits for the source's end. A copy that has lost records before it was sealed copies again, and one with a stopped
    /// partition can only fail over.
    pub fn promote(&mut self) {
        loop {
            self.drain();
            if self.statuses().iter().any(|it| self.stays_stopped(it)) {
                return self.fail_over();
            }
            let sealed = self.seal();
            if self.lag().is_none() {
                self.oracle.is_promoted = true;
                self.open(sealed);
                return self.count("promotions", 1);
            }
            for name in self.mirror_topics() {
                self.configure(&Resource::topic(&name), &[unset(SEALED)]);
            }
            self.set_state("copying");
        }
    }

    /// Needs only the copy.
    pub fn fail_over(&mut self) {
        let sealed = self.seal();
        for status in &sealed {
            let part = (&*status.topic, status.key.1);
            for producer in self.producers(part) {
                if producer.current_txn_start_offset >= 0 {
                    self.insist("a marker", |run| run.abort(part, &producer));
                    self.count("transactions ended by a failover", 1);
                }
            }
        }
        self.open(sealed);
        self.count("failovers", 1);
    }

    fn mirror_topics(&self) -> Vec<String> {
        let image = self.image(self.copy());
        let topics = settings::mirror_topics(&image);
        topics.map(|(topic, _)| topic.name.to_string()).collect()
    }

    fn set_state(&mut self, state: &str) {
        self.configure(&Resource::cluster(), &[set(&mirror_key("state"), state)]);
    }

    /// Ends the copying, and waits until every log is committed.
    fn seal(&mut self) -> Vec<Status> {
        self.set_state("closing");
        let mut sealed = Vec::new();
        self.wait(|run| {
            let image = run.image(run.copy());
            sealed = run.statuses();
            sealed.retain(|status| run.is_current(status) && status.state == "Sealed");
            for (topic, _) in settings::mirror_topics(&image) {
                if settings::value(&image, &topic.name, SEALED).is_none() {
                    run.try_configure(&Resource::topic(&topic.name), &[set(SEALED, true)]);
                }
            }
            settings::mirror_topics(&image).find_map(|(topic, _)| {
                let mut keys = topic.partitions.iter().map(|(it, _)| (topic.id, it.0));
                let late = keys.find(|key| sealed.iter().all(|it| it.key != *key))?;
                Some(format!("{}-{} is not sealed", topic.name, late.1))
            })
        });
        sealed
    }

    fn producers(&mut self, part: Part<'_>) -> Vec<DescribedProducer> {
        self.insist("DescribeProducers", |run| {
            let topics = vec![DescribeProducersTopic {
                name: part.0.to_owned().into(),
                partition_indexes: vec![part.1],
            }];
            let request = DescribeProducersRequest { topics };
            let response = run.call_leader(run.copy(), part, 0, request)?;
            let body: DescribeProducersResponse<'_> = response.body();
            let result = &body.topics[0].partitions[0];
            (result.error_code.is_none()).then(|| result.active_producers.clone())
        })
    }

    /// The marker raises the epoch, which fences the producer if it comes from the source.
    fn abort(&mut self, part: Part<'_>, producer: &DescribedProducer) -> Option<()> {
        let marker = WritableTxnMarker {
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch as i16 + 1,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: part.0.to_owned().into(),
                partition_indexes: vec![part.1],
            }],
            coordinator_epoch: producer.coordinator_epoch.max(0),
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest {
            markers: vec![marker],
        };
        let response = self.call_leader(self.copy(), part, 1, request)?;
        let body: WriteTxnMarkersResponse<'_> = response.body();
        let error = body.markers[0].topics[0].partitions[0].error_code;
        error.is_none().then_some(())
    }

    /// Makes the sealed topics ordinary ones, and removes the mirror.
    fn open(&mut self, sealed: Vec<Status>) {
        let mut highest = self.wall_ms() * 1_000;
        for status in &sealed {
            for producer in self.producers((&status.topic, status.key.1)) {
                assert!(
                    producer.current_txn_start_offset < 0,
                    "{status:?} has an open transaction: {producer:?}"
                );
                highest = highest.max(producer.producer_id);
            }
        }
        let next = self.image(self.copy()).producer_ids().next;
        let floor = highest.max(next) + PRODUCER_ID_HEADROOM;
        self.configure(&Resource::cluster(), &[set(PRODUCER_ID_FLOOR, floor)]);
        for status in sealed.iter().filter(|it| it.key.1 == 0) {
            let changes = settings::OF_TOPIC.map(unset);
            self.configure(&Resource::topic(&status.topic), &changes);
        }
        let keys = [
            "source",
            "cluster.id",
            "connections",
            "bytes.per.second",
            "state",
        ];
        let changes = keys.map(|key| unset(&mirror_key(key)));
        self.configure(&Resource::cluster(), &changes);
        // Until a broker has learnt of it, it refuses producers with an error that they do not retry.
        self.wait(|run| {
            let machines = &run.sites[run.copy()].fleet.world.machines;
            let mut workers = machines.iter().flat_map(|machine| machine.nodes());
            let is_behind = workers.any(|worker| {
                let is_mirrored = |it: &Status| {
                    settings::value(worker.applied_image(), &it.topic, MIRROR).is_some()
                };
                worker.is_ready() && sealed.iter().any(is_mirrored)
            });
            is_behind.then(|| "a broker keeps the topics read-only".to_owned())
        });
        self.oracle.sealed = sealed;
    }
}
