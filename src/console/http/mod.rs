//! The listener. One thread moves the bytes of all connections; whatever blocks runs in a pool.
//!
//! A connection carries one request and has a deadline, so the number of connections bounds what peers can cost.

mod assets;
mod console;
mod origin;
mod routes;
mod tls;

use crate::access::Access;
use crate::history::{self, Throughput};
use crate::limits::{self, CONNECTION_TIMEOUT, HEAD_TIMEOUT};
use crate::settings::Settings;
use axum::Router;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use millstream::config::Address;
use millstream::console::{Node, Protection};
use millstream::sys;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::thread;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tower_service::Service;

/// How often a port in use is retried.
const BIND_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after an accept has failed for lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What all requests share.
pub struct Server {
    protection: Protection,
    /// `None` if the console is off.
    pub access: Option<Access>,
    /// Set when the shards run.
    pub node: OnceLock<Node>,
    pub own_throughput: Mutex<Throughput>,
    /// Wakes the history's thread for a new viewer.
    sampler: OnceLock<thread::Thread>,
    /// The console's threads. Scrapes and probes use the listener's own pool, at normal priority.
    low_priority: OnceLock<Handle>,
    scrapes: Arc<Semaphore>,
    probes: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    logins: Arc<Semaphore>,
    pub examinations: Arc<Semaphore>,
}

/// The address that a request came from.
#[derive(Clone, Copy)]
struct Peer(IpAddr);

/// The port, open or not.
pub struct Listener {
    address: Address,
    server: Arc<Server>,
    bound: Option<SocketAddr>,
}

impl Listener {
    /// Starts to serve the probes if the port is free. It logs nothing, as the node may yet fail to start.
    pub fn open(address: Address, protection: Protection, settings: Option<Settings>) -> Listener {
        let permits = |count| Arc::new(Semaphore::new(count));
        let server = Arc::new(Server {
            protection,
            access: settings.map(Access::new),
            node: OnceLock::new(),
            own_throughput: Mutex::default(),
            sampler: OnceLock::new(),
            low_priority: OnceLock::new(),
            scrapes: permits(limits::SCRAPES_MAX),
            probes: permits(2),
            calls: permits(limits::CALLS_MAX),
            scans: permits(limits::SCANS_MAX),
            logins: permits(limits::LOGINS_MAX),
            examinations: permits(limits::EXAMINATIONS_MAX),
        });
        Listener {
            bound: listen(&address, &server).ok(),
            address,
            server,
        }
    }

    /// Serves everything from here on, and logs where.
    pub fn attach(&self, node: Node) {
        let (address, server) = (self.address.clone(), self.server.clone());
        server.node.get_or_init(|| node);
        let error = match self.bound.map_or_else(|| listen(&address, &server), Ok) {
            Ok(bound) => return announce(&server, bound),
            Err(error) => error,
        };
        tracing::warn!(
            "no metrics at {address}: {error}; the broker serves without them and tries again \
             (millstream.metrics.listener says where; empty turns them off)"
        );
        let retry = move || loop {
            thread::sleep(BIND_INTERVAL);
            if let Ok(bound) = listen(&address, &server) {
                return announce(&server, bound);
            }
        };
        if let Err(error) = thread::Builder::new().name("http-bind".into()).spawn(retry) {
            tracing::warn!("no metrics: {error}");
        }
    }
}

fn announce(server: &Arc<Server>, mut bound: SocketAddr) {
    let uses_tls = server.protection.uses_tls();
    let scheme = if uses_tls { "https" } else { "http" };
    tracing::info!("metrics at {scheme}://{bound}/metrics");
    let access = server.access.as_ref();
    if access.is_none_or(|access| access.settings.target.is_none()) {
        return;
    }
    if bound.ip().is_unspecified() {
        bound.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    tracing::info!("console at {scheme}://{bound}/console/");
    let sampled = server.clone();
    let sampler = thread::Builder::new().name("console-history".into());
    match sampler.spawn(move || history::sample_forever(&sampled)) {
        Ok(sampler) => {
            server.sampler.get_or_init(|| sampler.thread().clone());
        }
        Err(error) => tracing::warn!("the console keeps no history: {error}"),
    }
}

/// Binds the port and starts the thread that serves it.
fn listen(address: &Address, server: &Arc<Server>) -> io::Result<SocketAddr> {
    let socket = bind(address)?;
    let bound = socket.local_addr()?;
    socket.set_nonblocking(true)?;
    let runtime = Builder::new_current_thread()
        .enable_all()
        .thread_name("http-scrape")
        .build()?;
    let low_priority = Builder::new_current_thread()
        .thread_name("console")
        .on_thread_start(sys::cpu::lower_priority)
        .build()?;
    let socket = {
        let _context = runtime.enter();
        tokio::net::TcpListener::from_std(socket)?
    };
    let server = server.clone();
    let (started, start) = mpsc::channel();
    thread::Builder::new().name("http".into()).spawn(move || {
        // The main thread may not block the stop signals yet, and only the broker's own thread may receive them.
        let _ = started.send(sys::signals::block());
        let pool = low_priority.handle();
        server.low_priority.get_or_init(|| pool.clone());
        runtime.block_on(accept(socket, server));
    })?;
    start.recv().map_err(io::Error::other)??;
    Ok(bound)
}

fn bind(address: &Address) -> io::Result<TcpListener> {
    if address.host.is_empty() {
        // Both families, or IPv4 alone on a machine without IPv6.
        return match TcpListener::bind((Ipv6Addr::UNSPECIFIED, address.port)) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port))
            }
            result => result,
        };
    }
    let mut found = (address.host.as_str(), address.port).to_socket_addrs()?;
    let none = || io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    TcpListener::bind(found.next().ok_or_else(none)?)
}

async fn accept(socket: tokio::net::TcpListener, server: Arc<Server>) {
    let router = routes::router(server.clone());
    let connections = Arc::new(Semaphore::new(limits::CONNECTIONS_MAX));
    loop {
        let Ok((stream, peer)) = socket.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Ok(permit) = connections.clone().try_acquire_owned() else {
            continue;
        };
        let peer = Peer(peer.ip().to_canonical());
        let connection = serve_connection(stream, peer, server.clone(), router.clone());
        tokio::spawn(async move {
            // A peer that fails or stalls is only disconnected.
            let _ = timeout(CONNECTION_TIMEOUT, connection).await;
            drop(permit);
        });
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn serve_connection(
    socket: TcpStream,
    peer: Peer,
    server: Arc<Server>,
    router: Router,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let stream: Box<dyn Stream> = if server.protection.uses_tls() {
        let session = server.protection.accept_tls();
        let handshake = tls::accept(session.ok_or(io::ErrorKind::NotConnected)?, socket);
        Box::new(timeout(HEAD_TIMEOUT, handshake).await??)
    } else {
        Box::new(socket)
    };
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(peer);
        router.clone().call(request)
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .max_buf_size(limits::HEAD_BYTES_MAX)
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}
