//! What a voter asks the other controllers before it touches its directories: whether they are Millstream's, and, if
//! it is unformatted, which cluster they are.
//!
//! Unformatted voters have to agree on a cluster id before any of them can serve. While one waits, it greets every
//! probe of its controller port with its node id. When all configured controllers greet, the one with the lowest
//! id draws the cluster id and starts, and the others learn it from that one.

use super::boot::StartError;
use super::notify::ControllerWait;
use super::{discover, serve};
use crate::cluster::check_voter_apis;
use crate::config::{Address, BrokerConfig, ListenerRole, ListenerSpec, VoterConfig};
use crate::quorum::duplicate_id;
use crate::sys;
use crate::types::{NodeId, Uuid};
use crate::wire::{ApiVersionsRequest, ApiVersionsResponse};
use millstream_formats::internal::ColdSort;
use std::io::{self, Read, Write};
use std::net::{Ipv6Addr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Asks for the greeting. No Kafka request or TLS record begins with it, and a serving controller waits for more.
const PROBE: [u8; 1] = *b"?";
/// How long a silent connection may delay the greetings of others.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// Followed by the node id in four bytes, and by eight random ones that identify the process.
const GREETING: &[u8] = b"millstream: waiting for the other voters\n";
/// How long one controller may take to connect, to greet or to name its APIs.
const ATTEMPT: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(20);
/// When waiting is first logged, and how often after that, in microseconds.
const WARN_AFTER_US: u64 = 3_000_000;
const WARN_AGAIN_US: u64 = 60_000_000;

/// A process that waits for the other voters. Several configured addresses may lead to one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Waiter {
    node: NodeId,
    nonce: [u8; 8],
}

pub(super) fn find_cluster_id(
    config: &BrokerConfig,
    voter: &VoterConfig,
    stored: Option<String>,
) -> Result<String, StartError> {
    let listener = config
        .listener_with_role(ListenerRole::Controller)
        .expect("a voter has a listener for its quorum");
    if let Some(cluster_id) = stored {
        return voter
            .servers
            .iter()
            .try_for_each(|server| check_apis(server, listener))
            .map(|()| cluster_id);
    }
    let socket = bind(config, voter)?;
    let deadline_us = config
        .is_broker()
        .then(|| sys::monotonic_us() + config.registration_timeout_ms() * 1000);
    let is_done = AtomicBool::new(false);
    let own = Waiter {
        node: config.node_id,
        nonce: sys::random_bytes(),
    };
    thread::scope(|scope| {
        thread::Builder::new()
            .spawn_scoped(scope, || greet(&socket, own, &is_done))
            .map_err(|error| StartError(format!("cannot start a thread: {error}")))?;
        let mut wait = ControllerWait::default();
        let cluster_id = agree(own, &voter.servers, listener, deadline_us, &mut wait);
        wait.end();
        is_done.store(true, Ordering::Relaxed);
        cluster_id
    })
}

fn agree(
    own: Waiter,
    servers: &[Address],
    listener: &ListenerSpec,
    deadline_us: Option<u64>,
    wait: &mut ControllerWait,
) -> Result<String, StartError> {
    let (mut warn_us, mut pause) = (sys::monotonic_us() + WARN_AFTER_US, PAUSE);
    loop {
        let (mut waiting, mut failures) = (Vec::new(), Vec::new());
        let mut down = 0;
        for server in servers {
            match connect(server)
                .inspect_err(|_| down += 1)
                .and_then(read_greeting)
            {
                Ok(Some(waiter)) => waiting.push(waiter),
                Ok(None) => {
                    check_apis(server, listener)?;
                    match discover::ask(server, listener) {
                        Ok(cluster_id) => return Ok(cluster_id),
                        Err(error) => failures.push(format!("{server}: {error}")),
                    }
                }
                Err(error) => failures.push(format!("{server}: {error}")),
            }
        }
        wait.observe(|| down > 0 && down == failures.len());
        if waiting
            .iter()
            .any(|other| other.node == own.node && *other != own)
        {
            return Err(StartError(duplicate_id(own.node)));
        }
        waiting.cold_sort();
        waiting.dedup();
        let duplicates = waiting
            .windows(2)
            .filter(|pair| pair[0].node == pair[1].node);
        failures.extend(duplicates.map(|pair| duplicate_id(pair[0].node)));
        if failures.is_empty() {
            super::initial_users::check_unformatted_founding(listener)?;
            match waiting.first() {
                Some(first) if *first == own => {
                    return Ok(Uuid::from_random(sys::random_bytes()).to_string());
                }
                Some(first) => failures.push(format!(
                    "node {} has yet to choose the cluster id",
                    first.node
                )),
                None => {}
            }
        }
        if deadline_us.is_some_and(|deadline_us| sys::monotonic_us() >= deadline_us) {
            return Err(StartError(format!(
                "timed out waiting for the other controllers ({}): start them all, or raise or remove \
                 initial.broker.registration.timeout.ms",
                failures.join("; ")
            )));
        }
        if sys::monotonic_us() >= warn_us {
            warn_us = sys::monotonic_us() + WARN_AGAIN_US;
            warn!(
                "waiting for the other controllers, because this node's directories are new: {}. Start them all, and check the \
                 quorum's addresses against their controller listeners",
                failures.join("; ")
            );
        }
        thread::sleep(pause);
        pause = (pause + PAUSE).min(ATTEMPT);
    }
}

fn bind(config: &BrokerConfig, voter: &VoterConfig) -> Result<TcpListener, StartError> {
    let listener = config
        .controller_listeners
        .iter()
        .find(|listener| listener.name == voter.listener)
        .expect("a voter has that listener");
    let address = serve::resolve(listener)?;
    let socket = serve::retry_while_in_use(|| {
        let dual_stack = listener
            .host
            .is_empty()
            .then(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, address.port())).ok());
        dual_stack
            .flatten()
            .map_or_else(|| TcpListener::bind(address), Ok)
    });
    socket
        .and_then(|socket| socket.set_nonblocking(true).map(|()| socket))
        .map_err(|error| serve::listen_error(address, &error))
}

fn greet(socket: &TcpListener, own: Waiter, is_done: &AtomicBool) {
    while !is_done.load(Ordering::Relaxed) {
        match socket.accept() {
            // A peer that is gone asks again.
            Ok((stream, _)) => drop(answer_probe(stream, own)),
            Err(_) => thread::sleep(PAUSE),
        }
    }
}

/// Any other connection is closed without a byte: a Kafka client would take the greeting for the size of a response.
fn answer_probe(mut stream: TcpStream, own: Waiter) -> io::Result<()> {
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    let mut first = [0; PROBE.len()];
    stream.read_exact(&mut first)?;
    if first == PROBE {
        stream.write_all(&[GREETING, &own.node.0.to_be_bytes(), &own.nonce].concat())?;
    }
    Ok(())
}

fn connect(server: &Address) -> io::Result<TcpStream> {
    let mut stream = Err(io::Error::other("the name has no address"));
    for address in (server.host.as_str(), server.port).to_socket_addrs()? {
        stream = stream.or_else(|_| TcpStream::connect_timeout(&address, 4 * ATTEMPT));
    }
    stream
}

/// The process that waits at the other end; `None` if something there is silent, as a serving controller is.
fn read_greeting(mut stream: TcpStream) -> io::Result<Option<Waiter>> {
    stream.set_read_timeout(Some(ATTEMPT))?;
    stream.write_all(&PROBE)?;
    let mut bytes = [0; GREETING.len() + 12];
    match stream.read_exact(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Err(error) => Err(error),
        Ok(()) => Ok(bytes.strip_prefix(GREETING).and_then(|rest| {
            let (id, nonce) = rest.split_first_chunk()?;
            Some(Waiter {
                node: NodeId(i32::from_be_bytes(*id)),
                nonce: nonce.try_into().ok()?,
            })
        })),
    }
}

/// Refuses a controller of Apache Kafka. One that cannot be asked now is checked when the voter connects to it.
fn check_apis(server: &Address, listener: &ListenerSpec) -> Result<(), StartError> {
    let request = ApiVersionsRequest::default();
    if let Ok(reply) = discover::call(server, listener, 0, &request, ATTEMPT.as_micros() as u64)
        && let Ok(response) = reply.body::<ApiVersionsResponse>()
    {
        check_voter_apis(&response)
            .map_err(|why| StartError(format!("cannot form a quorum with {server}: {why}")))?;
    }
    Ok(())
}
