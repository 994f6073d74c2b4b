//! The open connections of the HTTP listener, and which of them is closed to make room for a new one.
//!
//! A new connection is never refused, because it may be a probe. Connections are grouped by their peer's network and
//! their stage, and the oldest one of the largest group is closed. A flood therefore displaces only its own kind, and a
//! probe that looks the same still lasts for [`GRACE_US`]. A request of the registry's users is never closed: while they
//! are the largest group, new connections wait in the kernel's backlog.

use crate::io::Disk;
use crate::sys::{Files, monotonic_us};
use axum::http::Extensions;
use millstream_auth::internal::lock;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Bounds of the number of open connections, which is a sixteenth of the limit of open files.
const CONNECTIONS_MIN: usize = 64;
const CONNECTIONS_MAX: usize = 512;
/// Groups of up to this size rank alike. A browser opens up to six connections.
const SMALL_GROUP: usize = 8;
/// No younger connection is closed for a new one, which waits in the kernel's backlog instead.
pub(super) const GRACE_US: u64 = 100_000;
/// The same for the registry, which has no probes, and whose clients start in bursts of handshakes and logins.
pub(in crate::server) const REGISTRY_GRACE_US: u64 = 3_000_000;
/// How often a waiting connection checks whether another one has ended.
const POLL: Duration = Duration::from_millis(5);

/// How far a connection has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Stage {
    /// It has sent nothing.
    Silent,
    /// It is in the TLS handshake or in the head of its request.
    Head,
    /// Its request has reached a route.
    Request,
    /// The registry has accepted its user.
    Protected,
}

type Group = (IpAddr, Stage);

/// The connections of one listener. Its tasks all run on one thread.
pub(super) struct Connections {
    table: Mutex<Table<JoinHandle<()>>>,
    grace_us: u64,
}

/// A connection's entry in the table, which ends with it.
pub(super) struct Registration {
    connections: Arc<Connections>,
    network: IpAddr,
    id: u64,
}

impl Connections {
    pub(super) fn new(grace_us: u64) -> Connections {
        Connections {
            table: Mutex::default(),
            grace_us,
        }
    }

    /// Runs a new connection once there is room for it.
    pub(super) async fn spawn<F>(
        self: &Arc<Self>,
        peer: IpAddr,
        serve: impl FnOnce(Registration) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let count_max = (Files.open_files_max() / 16).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        while self.table().len() >= count_max {
            self.make_room().await;
        }
        let (network, id) = (network_of(peer), self.table().next_id());
        let task = tokio::spawn(serve(Registration {
            connections: self.clone(),
            network,
            id,
        }));
        self.table()
            .insert((network, Stage::Silent), id, (monotonic_us(), task));
    }

    /// Closes one connection, or pauses if it may not be closed yet. Returns `false` if too few are open to spare one.
    pub(super) async fn make_room(&self) -> bool {
        let victim = self.table().victim();
        let Some(((network, stage), id, opened_us)) =
            victim.filter(|_| self.table().len() > SMALL_GROUP)
        else {
            return false;
        };
        if stage == Stage::Protected || monotonic_us() < opened_us + self.grace_us {
            sleep(POLL).await;
            return true;
        }
        let removed = self.table().remove(network, id);
        if let Some((_, task)) = removed {
            task.abort();
            // Its descriptor is closed when the task has ended.
            let _ = task.await;
        }
        true
    }

    fn table(&self) -> MutexGuard<'_, Table<JoinHandle<()>>> {
        lock(&self.table)
    }
}

impl Registration {
    pub(super) fn advance(&self, stage: Stage) {
        let mut table = self.connections.table();
        if let Some(entry) = table.remove(self.network, self.id) {
            table.insert((self.network, stage), self.id, entry);
        }
    }
}

/// Keeps the connection of a request with these extensions from being closed for a new one.
pub(in crate::server) fn protect_connection(extensions: &Extensions) {
    if let Some(registration) = extensions.get().and_then(Weak::<Registration>::upgrade) {
        registration.advance(Stage::Protected);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.connections.table().remove(self.network, self.id);
    }
}

/// An IPv4 address, or the /64 of an IPv6 address, all of which one host can use.
pub(super) fn network_of(peer: IpAddr) -> IpAddr {
    match peer {
        IpAddr::V4(_) => peer,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

/// When each connection was opened, in microseconds, and its task. Ids grow with time, and no group is empty.
struct Table<T> {
    groups: BTreeMap<Group, BTreeMap<u64, (u64, T)>>,
    last_id: u64,
}

impl<T> Default for Table<T> {
    fn default() -> Table<T> {
        Table {
            groups: BTreeMap::new(),
            last_id: 0,
        }
    }
}

impl<T> Table<T> {
    fn len(&self) -> usize {
        self.groups.values().map(BTreeMap::len).sum()
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn insert(&mut self, group: Group, id: u64, entry: (u64, T)) {
        self.groups.entry(group).or_default().insert(id, entry);
    }

    fn remove(&mut self, network: IpAddr, id: u64) -> Option<(u64, T)> {
        let mut groups = self
            .groups
            .range_mut((network, Stage::Silent)..=(network, Stage::Protected));
        let (group, entry, is_empty) = groups.find_map(|(group, members)| {
            Some((*group, members.remove(&id)?, members.is_empty()))
        })?;
        if is_empty {
            self.groups.remove(&group);
        }
        Some(entry)
    }

    /// The group, id and opening time of the connection to close next.
    fn victim(&self) -> Option<(Group, u64, u64)> {
        let oldest = self.groups.iter().filter_map(|(group, members)| {
            let (id, (opened_us, _)) = members.first_key_value()?;
            let rank = (members.len().max(SMALL_GROUP), Reverse(*id));
            Some((rank, (*group, *id, *opened_us)))
        });
        oldest.max_by_key(|(rank, _)| *rank).map(|(_, found)| found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The id of the victim among connections that were opened in this order, from 1.
    fn victim(connections: impl IntoIterator<Item = (String, Stage)>) -> u64 {
        let mut table = Table::default();
        for (peer, stage) in connections {
            let id = table.next_id();
            table.insert((network_of(peer.parse().unwrap()), stage), id, (0, ()));
        }
        table.victim().unwrap().1
    }

    #[test]
    fn flood_displaces_no_connection_of_another_network_or_stage() {
        let after_probe = |peer: fn(u8) -> String, stage| {
            let flood = (1..100).map(|index| (peer(index), stage));
            victim(
                [("10.0.0.1".to_owned(), Stage::Head)]
                    .into_iter()
                    .chain(flood),
            )
        };
        assert_eq!(after_probe(|_| "10.0.0.2".into(), Stage::Head), 2);
        assert_eq!(after_probe(|_| "10.0.0.1".into(), Stage::Silent), 2);
        assert_eq!(after_probe(|_| "10.0.0.1".into(), Stage::Request), 2);
        assert_eq!(
            after_probe(|host| format!("2001:db8::{host}"), Stage::Head),
            2
        );
    }

    #[test]
    fn among_many_networks_the_oldest_connection_is_closed() {
        let flood = (1..100).map(|host| (format!("10.0.1.{host}"), Stage::Head));
        let probes = vec![("10.0.0.1".to_owned(), Stage::Head); 3];
        assert_eq!(victim(flood.chain(probes)), 1);
    }
}
