//! A worker's way to the mirror service, and its figures of mirrors.

use super::Worker;
use crate::mail::{Answer, MirrorRequest, Outbox};
use crate::sorted::SortedMap;
use crate::types::{Now, ReturnTo, ShardId};
use crate::wire::ErrorCode;
use millstream_client::internal::{CopyState, MirrorMetrics, MirrorService, MirroredPartition};
use std::sync::Arc;

/// Passes a request on without blocking, and has it answered later.
type Submit = Box<dyn Fn(ReturnTo, MirrorRequest) + Send>;

#[derive(Default)]
pub(super) struct State {
    submit: Option<Submit>,
    /// The mirrors that the broker coordinates, as of the last report. Only shard 0 has them.
    coordinated: Vec<MirrorMetrics>,
}

/// Of the partitions of a topic that a shard leads.
#[derive(Clone, Copy, Default)]
pub(super) struct Figures {
    pub(super) lag_records: u64,
    /// The largest.
    pub(super) lag_seconds: u64,
    pub(super) stopped: u64,
}

/// The topics of which a shard leads mirrored partitions.
pub(crate) struct MirroredTopics {
    shard: ShardId,
    /// By mirror and topic.
    figures: SortedMap<(String, String), Figures>,
}

impl MirroredTopics {
    pub(super) fn of<'a>(
        shard: ShardId,
        partitions: impl Iterator<Item = &'a MirroredPartition>,
    ) -> MirroredTopics {
        let mut figures: SortedMap<_, Figures> = SortedMap::new();
        for partition in partitions {
            let key = (partition.mirror.clone(), partition.topic.clone());
            let topic = figures.entry(key).or_default();
            topic.lag_records += partition.lag_records().unwrap_or(0);
            topic.lag_seconds = topic.lag_seconds.max(partition.lag_ms.unwrap_or(0) / 1000);
            topic.stopped += u64::from(partition.state == CopyState::Stopped);
        }
        MirroredTopics { shard, figures }
    }

    /// One figure of each topic, after its mirror, its name and the shard. `None` without any.
    pub(super) fn samples(
        &self,
        figure: fn(&Figures) -> u64,
    ) -> Option<impl Iterator<Item = (&str, &str, u16, u64)>> {
        let samples = (self.figures.iter())
            .map(move |((mirror, topic), it)| (&**mirror, &**topic, self.shard.0, figure(it)));
        (!self.figures.is_empty()).then_some(samples)
    }
}

impl Worker {
    pub(in crate::server) fn serve_mirrors_with(
        &mut self,
        service: Arc<dyn MirrorService>,
        submit: Submit,
    ) {
        *self.shard.replicator().mirror_service() = Some(service);
        self.mirrors.submit = Some(submit);
    }

    pub(super) fn call_mirrors(
        &mut self,
        from: ReturnTo,
        request: MirrorRequest,
        out: &mut Outbox,
    ) {
        if let Some(submit) = &self.mirrors.submit {
            return submit(from, request);
        }
        let refusal = (
            ErrorCode::UNSUPPORTED_VERSION,
            "This program has no mirror service.".into(),
        );
        out.answer(from, Answer::Mirrors(Box::new(Err(refusal))));
    }

    /// The mirrored partitions that its shard leads.
    #[doc(hidden)]
    pub fn mirrored_partitions(&self, now: Now) -> Vec<MirroredPartition> {
        self.cluster.mirrored_partitions(now, &self.shard)
    }

    pub(super) fn measure_coordinated_mirrors(&mut self) {
        if self.shard.id().0 == 0
            && let Some(service) = self.shard.replicator().mirror_service()
        {
            self.mirrors.coordinated = service.metrics();
        }
    }

    /// One metric of each mirror that the broker coordinates. `None` without any.
    pub(super) fn mirror_coordinator_samples(
        &self,
        metric: fn(&MirrorMetrics) -> u64,
    ) -> Option<impl Iterator<Item = (&str, u64)>> {
        let mirrors = &self.mirrors.coordinated;
        (!mirrors.is_empty()).then(|| mirrors.iter().map(move |it| (&*it.name, metric(it))))
    }
}
