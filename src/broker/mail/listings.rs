//! The pages in which coordinators list their groups or transactional ids.

use crate::types::PartitionId;
use crate::wire::ErrorCode;
use crate::{group, txn};
use std::sync::Arc;

/// What is listed.
#[derive(Clone, Debug)]
pub(crate) enum PageFilter {
    Groups(Arc<group::ListFilter>),
    Transactions(Arc<txn::ListFilter>),
}

#[derive(Debug)]
pub(crate) struct PageAsk {
    pub(crate) filter: PageFilter,
    /// The `next` of the previous page.
    pub(crate) after: Option<Arc<str>>,
    /// How many ids the coordinator looks at.
    pub(crate) limit: usize,
}

/// A part of one coordinator's listing. A partition without a coordinator has an empty one.
#[derive(Debug)]
pub(crate) struct Page<T> {
    pub(crate) partition: PartitionId,
    /// By id.
    pub(crate) entries: Result<Vec<T>, ErrorCode>,
    /// The id after which the listing continues, if it does.
    pub(crate) next: Option<Arc<str>>,
}
