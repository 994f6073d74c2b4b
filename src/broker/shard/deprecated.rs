//! Released methods and fields that the broker itself does not use.

use super::{Answer, Ask, ClosedLog, ControlMessage, FoundPartition, Mail, Placement};
use crate::group::{Call, Reply};
use crate::store::{OpenedLog, Remembered};
use crate::types::Uuid;
use std::ops::Deref;

/// Keeps `log_start`, `high_watermark`, `cleaned`, `recovery_point` and `clean` readable as direct fields.
impl Deref for ClosedLog {
    type Target = Remembered;

    fn deref(&self) -> &Remembered {
        &self.remembered
    }
}

/// Keeps `log`, `active` and `recovery_point` readable as direct fields.
impl Deref for FoundPartition {
    type Target = OpenedLog;

    fn deref(&self) -> &OpenedLog {
        &self.opened
    }
}

impl Placement {
    /// The index of a log directory by its id; 0 for an unknown id.
    #[deprecated(note = "use `find`")]
    pub fn index_of(&self, id: Uuid) -> usize {
        self.find(id).unwrap_or(0)
    }
}

impl Ask {
    /// Whether this is a JoinGroup or SyncGroup request, which may wait for other members.
    #[deprecated(note = "match on `Ask::Group`")]
    pub fn waits_for_clients(&self) -> bool {
        matches!(self, Ask::Group { call, .. } if matches!(**call, Call::Join(_) | Call::Sync(_)))
    }
}

impl Answer {
    /// Whether this is a JoinGroup or SyncGroup response.
    #[deprecated(note = "match on `Answer::Group`")]
    pub fn waited_for_clients(&self) -> bool {
        matches!(self, Answer::Group(reply) if matches!(**reply, Reply::Joined(_) | Reply::Synced(_)))
    }
}

impl Mail {
    /// The control message for a released variant that stands for one.
    #[expect(deprecated, reason = "released messages stay served")]
    #[cold]
    pub(super) fn into_control(self) -> Option<ControlMessage> {
        Some(match self {
            Mail::Durable {
                log_dir,
                topic,
                partition,
                recovery_point,
            } => ControlMessage::Durable {
                log_dir,
                topic,
                partition,
                recovery_point,
            },
            Mail::Cleaned {
                log_dir,
                topic,
                partition,
                cleaned,
            } => ControlMessage::Cleaned {
                log_dir,
                topic,
                partition,
                cleaned,
            },
            Mail::LogStart {
                log_dir,
                topic,
                partition,
                log_start,
                first_segment,
            } => ControlMessage::LogStart {
                log_dir,
                topic,
                partition,
                log_start,
                first_segment,
            },
            Mail::Cut { from, log } => ControlMessage::Cut { from, log },
            Mail::Place { from, log } => ControlMessage::Place { from, log },
            Mail::HighWatermarks(marks) => ControlMessage::HighWatermarks(marks),
            _ => return None,
        })
    }
}
