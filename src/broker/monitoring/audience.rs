//! Whether a page shows the names of topics, groups, users and clients.

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// The labels whose values no user chooses. Any other label, also a future one, is hidden from strangers.
const PUBLIC_LABELS: [&str; 26] = [
    "backend",
    "broker",
    "by",
    "cause",
    "class",
    // The name of Kafka's replica fetchers. A client's own id is `client_id`.
    "clientId",
    "clientSoftwareName",
    "clientSoftwareVersion",
    "delayedOperation",
    "error",
    "from",
    "limit",
    "listener",
    "log",
    "log_dir",
    "networkProcessor",
    "partition",
    "protocol",
    "quantile",
    "request",
    "shard",
    "stage",
    "state",
    "store",
    "type",
    "version",
];

/// Who reads a page.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum Audience {
    #[default]
    Operator,
    /// Gets pseudonyms instead of names. Every sample stays, so that sums hold and alerts fire.
    Stranger,
}

impl Audience {
    pub(super) fn sees_label(self, label: &str) -> bool {
        self == Audience::Operator || PUBLIC_LABELS.contains(&label)
    }

    pub(super) fn name(self, name: &str) -> String {
        match self {
            Audience::Operator => name.to_owned(),
            Audience::Stranger => pseudonym(&name),
        }
    }
}

/// A keyed hash, so that a guess at a name cannot be checked. The key lasts as long as the process. An empty value
/// stands for no name, and stays.
pub(super) fn pseudonym(name: &dyn Display) -> String {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    match name.to_string() {
        name if name.is_empty() => name,
        name => format!("hidden-{:016x}", KEY.hash_one(name)),
    }
}
