//! The state machines of the control plane: the group and transaction coordinators, the controller and the quorum.
//!
//! They do no I/O and read no clock; the broker runs them on its shards. This package is internal, and follows the rules
//! of `millstream-model` for visibility and log targets.

#![allow(missing_docs)]

pub mod controller;
pub mod group;
pub mod quorum;
pub mod txn;

use millstream_formats::{batch, limits, sorted, types, wire};
use millstream_model::{config, cost, metadata, mutation, random, replica, security};

/// The extension traits of released types, including those of `millstream-model`.
pub mod prelude {
    pub use crate::controller::admin::client_changes::AdminAnswerExt as _;
    pub use crate::controller::admin::client_changes::AdminAskExt as _;
    pub use crate::controller::admin::client_changes::ClientChangeExt as _;
    pub use crate::controller::admin::client_changes::ClientResultExt as _;
    pub use crate::controller::sessions::SessionsExt as _;
    pub use crate::group::admin::ListFilterExt as _;
    pub use crate::group::call::TxnCommitExt as _;
    pub use crate::group::commits::CoordinatorExt as _;
    pub use crate::group::coordinator::CoordinatorExt as _;
    pub use crate::group::history::CoordinatorExt as _;
    pub use crate::group::maintenance::CoordinatorExt as _;
    pub use crate::group::share::state::CoordinatorExt as _;
    pub use crate::group::transactions::CoordinatorExt as _;
    pub use crate::txn::call::ListFilterExt as _;
    pub use crate::txn::call::ReplyExt as _;
    pub use crate::txn::state::ProducerExt as _;
    pub use crate::txn::state::StateExt as _;
    pub use millstream_model::prelude::*;
}
