//! Planted bugs that the simulation must catch. Without the feature `mutations` none can be switched on.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// Reopening a failback turns it into an ordinary mirror.
    ReopenDropsFailback,
    /// An ACL that both clusters have counts as created by the mirror.
    SharedAclClaimed,
    /// A group with members here is ignored, whatever they consume.
    ActiveGroupIgnored,
    /// An offset that was copied once is assumed to be there still.
    CopiedOffsetTrusted,
    /// The source's groups are not read while a snapshot waits.
    PendingSnapshotReused,
    /// A promotion compares only the ends of the logs.
    LogStartsIgnored,
    /// An offset of unknown origin counts as copied.
    UnknownOffsetRewound,
    /// A topic whose settings the source refuses to describe is never created.
    RefusedSettingsAwaited,
}

#[cfg(feature = "mutations")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    /// Switches one bug on, or all off, for this thread.
    #[cfg(feature = "mutations")]
    pub fn plant(bug: Option<Bug>) {
        PLANTED.set(bug);
    }

    pub(super) fn is_planted(self) -> bool {
        #[cfg(feature = "mutations")]
        return PLANTED.get() == Some(self);
        #[cfg(not(feature = "mutations"))]
        false
    }
}
