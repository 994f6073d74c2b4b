//! One identity that looks at the cluster: a logged-in Kafka user, or the anonymous user that all others share.

use crate::api::Examination;
use crate::history::History;
use crate::kafka::Client;
use millstream_client::clock::now_ns;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// Credentials, and everything that was learned with them.
pub struct Viewer {
    /// The Kafka user; `None` on a listener without SASL.
    pub user: Option<String>,
    pub client: Client,
    /// Shared by the sessions of one user, and by no others.
    pub history: Arc<Mutex<History>>,
    pub examination: Mutex<Examination>,
    used_ns: AtomicU64,
}

impl Viewer {
    pub fn new(user: Option<String>, client: Client, history: Arc<Mutex<History>>) -> Viewer {
        Viewer {
            user,
            client,
            history,
            examination: Mutex::default(),
            used_ns: AtomicU64::new(now_ns()),
        }
    }

    pub fn touch(&self) {
        self.used_ns.store(now_ns(), Ordering::Relaxed);
    }

    /// The time since its last call.
    pub fn idle_ns(&self) -> u64 {
        now_ns().saturating_sub(self.used_ns.load(Ordering::Relaxed))
    }
}
