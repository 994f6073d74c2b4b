//! What the included files import from the rest of the broker. They only carry these values.

pub mod io {
    pub type AppendedBytes = Vec<u8>;
    pub type FileIdentity = ();
}

pub mod limits {
    pub const SESSION_COPIED_BYTES_MAX: usize = usize::MAX;
}

pub mod log {
    pub type Isolation = ();
}

pub mod mutation {
    #[derive(Debug)]
    pub enum Mutation {
        SessionWakeUpLost,
    }

    /// A planted bug counts as a weakened operation.
    #[track_caller]
    pub fn planted(mutation: Mutation) -> bool {
        std::weakening::is_weakened(format!("the check for {mutation:?}"))
    }
}

pub mod replica {
    #[derive(Default, Debug)]
    pub struct LastFetch(());
}

pub mod types {
    pub type Offset = i64;
    pub type ReturnTo = ();

    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct NodeId(pub i32);

    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ShardId(pub u16);
}
