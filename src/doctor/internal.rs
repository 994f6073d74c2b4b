//! The facts, previews and words that the command line and the console share.

pub use crate::history::{
    CauseTotal, HISTORY_SECONDS, causes, detail, fold, longest, periods, total_us,
};
pub use crate::maintenance::Led;
pub use crate::open_transaction::{OpenTransaction, OpenTransactions};
pub use crate::quorum::{QuorumState, caught_up_voters, majority};
pub use crate::rules::partitions::{degraded_document, degraded_state, eligible_leaders};
pub use crate::rules::quorum::{NO_CONTROLLER, OUTAGE_REMEDY, TWO_VOTERS};
pub use crate::text::{name_partitions, nodes_are};

/// What a change will delete.
pub mod losses {
    pub use crate::losses::{Changes, Level, of_change, of_deletion, of_truncation};
}

/// Names that would not match what their author means.
pub mod mistakes {
    pub use crate::mistakes::{in_any_name, in_entity, in_principal, in_resource, in_user};
}
