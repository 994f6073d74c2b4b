//! A snapshot for brokers that the published batches cannot bring up to date. It is encoded off the shard, once, when the
//! first of them fetches it.

use crate::limits;
use crate::mail::{Answer, Computation, Outbox, SnapshotPart};
use crate::metadata::State;
use crate::shard_env::ShardEnv;
use crate::types::ReturnTo;
use bytes::Bytes;
use millstream_auth::internal::lock;
use std::sync::{Arc, Mutex};

/// Shared with the job's continuation, so that waiting fetches are answered even if a newer snapshot has replaced this one.
pub(super) struct OfferedSnapshot(Arc<Mutex<Encoding>>);

enum Encoding {
    Due(Box<State>),
    /// With the waiting fetches and their positions.
    Running(Vec<(ReturnTo, usize)>),
    Done(Bytes),
}

impl OfferedSnapshot {
    pub(super) fn of(state: &State) -> OfferedSnapshot {
        OfferedSnapshot(Arc::new(Mutex::new(Encoding::Due(Box::new(state.clone())))))
    }

    /// Responds with the part that begins at `position`, now or when it is encoded.
    pub(super) fn serve(
        &self,
        env: &mut ShardEnv,
        from: ReturnTo,
        position: usize,
        out: &mut Outbox,
    ) {
        let mut encoding = lock(&self.0);
        let state = match &mut *encoding {
            Encoding::Done(all) => return respond(all, from, position, out),
            Encoding::Running(waiting) => return waiting.push((from, position)),
            Encoding::Due(state) => state.clone(),
        };
        *encoding = Encoding::Running(vec![(from, position)]);
        let (job, shared) = (Computation::new(move || state.snapshot()), self.0.clone());
        env.submit_computation(job, out, move |result, out| {
            let all = Bytes::from(result.into_inner::<Vec<u8>>());
            let mut encoding = lock(&shared);
            if let Encoding::Running(waiting) = &*encoding {
                for (from, position) in waiting {
                    respond(&all, *from, *position, out);
                }
            }
            *encoding = Encoding::Done(all);
        });
    }
}

/// The part is empty if the position is past the end.
fn respond(all: &Bytes, to: ReturnTo, position: usize, out: &mut Outbox) {
    let start = position.min(all.len());
    let part = SnapshotPart {
        bytes: all.slice(start..all.len().min(start + limits::METADATA_ANSWER_BYTES)),
        size: all.len(),
    };
    out.answer(to, Answer::MetadataSnapshot(Some(part)));
}
