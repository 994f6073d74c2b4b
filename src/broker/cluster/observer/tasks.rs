//! The work of an observer that grows with the metadata, and so is done off the shard.

use crate::batch;
use crate::cluster::lineage::{self, LastBatch};
use crate::metadata::{LogFault, LogPosition, State};

/// Each begins with the observer's committed state.
pub enum Task {
    /// Of whole batches that are committed.
    Replay(State, Vec<u8>),
    /// Of the snapshot that ends at that position.
    Load(State, LogPosition, Vec<u8>),
}

pub enum TaskResult {
    Replayed(Replayed),
    Loaded(State),
    /// The snapshot lacks committed metadata, as this shows.
    Regressed(String),
}

pub struct Replayed {
    pub(super) state: State,
    pub(super) batches: Vec<u8>,
    /// `None` if the first one is damaged.
    pub(super) last_batch: Option<LastBatch>,
    /// A further batch was damaged on its way.
    pub(super) is_cut: bool,
}

impl Task {
    /// # Errors
    /// When sound bytes make no sense.
    pub fn run(self) -> Result<TaskResult, LogFault> {
        match self {
            Task::Replay(state, batches) => replay(state, batches).map(TaskResult::Replayed),
            Task::Load(committed, id, bytes) => {
                let snapshot = State::from_snapshot(&bytes, id)?;
                Ok(match lineage::find_regression(&committed, &snapshot) {
                    Some(evidence) => TaskResult::Regressed(evidence),
                    None => TaskResult::Loaded(snapshot),
                })
            }
        }
    }
}

fn replay(mut state: State, mut batches: Vec<u8>) -> Result<Replayed, LogFault> {
    let (mut sound, mut last_batch) = (0, None);
    for (start, header) in batch::scan(&batches) {
        let (before, bytes) = (state.position, &batches[start..start + header.size()]);
        if state.replay_log(bytes)? < bytes.len() {
            break;
        }
        last_batch = Some(LastBatch { before, header });
        sound += bytes.len();
    }
    let is_cut = sound < batches.len();
    batches.truncate(sound);
    Ok(Replayed {
        state,
        batches,
        last_batch,
        is_cut,
    })
}
