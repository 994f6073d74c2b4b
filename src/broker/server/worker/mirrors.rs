//! A worker's way to the mirror service, and its figures of mirrors.

use super::Worker;
use crate::mail::{Answer, MirrorRequest, Outbox};
use crate::sorted::SortedMap;
use crate::types::{Now, ReturnTo};
use crate::wire::ErrorCode;
use millstream_client::internal::{CopyState, MirrorMetrics, MirrorService, MirroredPartition};
use std::sync::Arc;

/// Passes a request on without blocking, and has it answered later.
type Submit = Box<dyn Fn(ReturnTo, MirrorRequest) + Send>;

#[derive(Default)]
pub(super) struct State {
    submit: Option<Submit>,
    /// By mirror and topic, as of the last report.
    figures: SortedMap<(String, String), Figures>,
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

    pub(super) fn measure_mirrors(&mut self, now: Now) {
        if self.shard.id().0 == 0
            && let Some(service) = self.shard.replicator().mirror_service()
        {
            self.mirrors.coordinated = service.metrics();
        }
        self.mirrors.figures.clear();
        for partition in self.mirrored_partitions(now) {
            let lag_records = partition.lag_records().unwrap_or(0);
            let figures = self
                .mirrors
                .figures
                .entry((partition.mirror, partition.topic))
                .or_default();
            figures.lag_records += lag_records;
            figures.lag_seconds = figures
                .lag_seconds
                .max(partition.lag_ms.unwrap_or(0) / 1000);
            figures.stopped += u64::from(partition.state == CopyState::Stopped);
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

    /// One figure of each mirrored topic, after its mirror, its name and the shard. `None` without any.
    pub(super) fn mirror_samples(
        &self,
        figure: fn(&Figures) -> u64,
    ) -> Option<impl Iterator<Item = (&str, &str, u16, u64)>> {
        let (figures, shard) = (&self.mirrors.figures, self.shard.id().0);
        let samples = figures
            .iter()
            .map(move |((mirror, topic), it)| (&**mirror, &**topic, shard, figure(it)));
        (!figures.is_empty()).then_some(samples)
    }
}
