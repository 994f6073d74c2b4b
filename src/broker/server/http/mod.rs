//! The HTTP listeners: one for metrics, probes and the routes of an [`Extension`], and one for the schema registry.
//! Nothing here runs on a shard.
//!
//! A listener's thread moves the bytes of all connections; whatever blocks runs in a pool. A connection carries one
//! request and has a deadline, so the number of connections bounds what peers can cost.

mod connections;
pub(crate) mod password;
mod routes;
mod tls;

pub(super) use connections::{REGISTRY_GRACE_US, protect_connection};
pub use routes::{acquire, page, plain, respond, run_blocking};

use super::watch::Shards;
use super::{StartError, serve_with};
use crate::config::{Address, BrokerConfig};
use crate::monitoring::{Node, Protection, Watched};
use crate::sys;
use axum::Router;
use connections::{Connections, GRACE_US, Registration, Stage};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use password::PasswordChecks;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tower_service::Service;

/// Connections that wait to be accepted. Beyond it the kernel drops their packets, a probe's too.
const BACKLOG: i32 = 4096;
/// Bytes of a request's head. Browsers send the cookies of every service on the same host.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// The time for the first byte, for the TLS handshake, and again for the request's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a whole connection, which carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Responses of `/metrics` and its siblings that are in memory at once.
const SCRAPES_MAX: usize = 8;
/// How often a port in use is retried.
const BIND_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after an accept has failed, unless a connection can give up its descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Runs a broker with its metrics and probes until SIGTERM or SIGINT has stopped it cleanly.
///
/// # Errors
/// Whatever prevents the start, and a failed disk that the broker cannot do without.
pub fn serve(config: BrokerConfig) -> Result<(), StartError> {
    let server = Server::new(Protection::of(&config));
    serve_extended(config, server, None)
}

/// The same with the routes of `extension`.
///
/// # Errors
/// As [`serve`].
pub fn serve_extended(
    config: BrokerConfig,
    server: Arc<Server>,
    extension: Option<Arc<dyn Extension>>,
) -> Result<(), StartError> {
    if config.registry_address().is_some() {
        let why =
            "millstream.schema.registry.listener is set, but this program has no schema registry";
        return Err(StartError(why.into()));
    }
    serve_beside(config, server, extension, &|_| Ok(()))
}

/// The same with further threads, which `attach` starts just before the shards run.
pub(super) fn serve_beside(
    config: BrokerConfig,
    server: Arc<Server>,
    extension: Option<Arc<dyn Extension>>,
    attach: &dyn Fn(Shards) -> Result<(), StartError>,
) -> Result<(), StartError> {
    let Some(address) = config.metrics_listener.clone() else {
        return serve_with(config, &|_, shards| attach(shards));
    };
    let listener = Listener {
        address,
        server,
        extension,
    };
    // Opened first, so that the probes respond while the node waits for its controller. A failure is logged later,
    // as the node may yet fail to start.
    let bound = listener.listen().ok();
    serve_with(config, &|node, shards| {
        listener.clone().attach(node, bound);
        attach(shards)
    })
}

/// Serves the metrics of `watched` at `address`. A port in use is retried until it is free.
pub fn start(address: &Address, watched: Watched) {
    let listener = Listener {
        address: address.clone(),
        server: Server::new(Protection::default()),
        extension: None,
    };
    listener.attach(Node::new(watched), None);
}

/// Further routes on the listener: the browser console, which is a package of its own.
pub trait Extension: Send + Sync {
    /// Its routes, which take precedence over the node's pages.
    fn routes(self: Arc<Self>) -> Router;

    /// Called once the port is open and the node runs. `origin` is the listener's URL without a path.
    fn start(self: Arc<Self>, origin: &str);
}

/// What all requests share.
pub struct Server {
    protection: Arc<Protection>,
    /// Set when the shards run.
    node: OnceLock<Node>,
    scrapes: Arc<Semaphore>,
    probes: Arc<Semaphore>,
    password_checks: PasswordChecks,
}

impl Server {
    /// A server whose node does not run yet.
    pub fn new(protection: Protection) -> Arc<Server> {
        Arc::new(Server {
            protection: Arc::new(protection),
            node: OnceLock::new(),
            scrapes: Arc::new(Semaphore::new(SCRAPES_MAX)),
            probes: Arc::new(Semaphore::new(2)),
            password_checks: PasswordChecks::default(),
        })
    }

    /// The node, once its shards run.
    pub fn node(&self) -> Option<&Node> {
        self.node.get()
    }
}

/// The address that a request came from. Every request has it as an extension.
#[derive(Clone, Copy)]
pub struct Peer(pub IpAddr);

/// The name in a client's certificate, by the listener's mapping rules. Only requests with one have this extension.
#[derive(Clone)]
pub(super) struct CertifiedName(pub(super) String);

#[derive(Clone)]
struct Listener {
    address: Address,
    server: Arc<Server>,
    extension: Option<Arc<dyn Extension>>,
}

impl Listener {
    /// Serves everything from here on, and logs where. It opens the port unless that is `bound` already.
    fn attach(self, node: Node, bound: Option<SocketAddr>) {
        self.server.node.get_or_init(|| node);
        let error = match bound.map_or_else(|| self.listen(), Ok) {
            Ok(bound) => return self.announce(bound),
            Err(error) => error,
        };
        warn!(
            "no metrics at {}: {error}; the broker serves without them and tries again \
             (millstream.metrics.listener says where; empty turns them off)",
            self.address
        );
        let retry = move || loop {
            thread::sleep(BIND_INTERVAL);
            if let Ok(bound) = self.listen() {
                return self.announce(bound);
            }
        };
        if let Err(error) = thread::Builder::new().name("http-bind".into()).spawn(retry) {
            warn!("no metrics: {error}");
        }
    }

    fn announce(&self, mut bound: SocketAddr) {
        let uses_tls = self.server.protection.uses_tls();
        let scheme = if uses_tls { "https" } else { "http" };
        info!("metrics at {scheme}://{bound}/metrics");
        if bound.ip().is_unspecified() {
            bound.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        if let Some(extension) = self.extension.clone() {
            extension.start(&format!("{scheme}://{bound}"));
        }
    }

    fn listen(&self) -> io::Result<SocketAddr> {
        let extra = self.extension.clone().map(Extension::routes);
        let router = routes::router(self.server.clone()).merge(extra.unwrap_or_default());
        let protection = self.server.protection.clone();
        listen(
            &self.address,
            ("http", "http-scrape"),
            GRACE_US,
            protection,
            router,
        )
        .map(|(bound, _)| bound)
    }
}

/// Binds a port and starts the thread that serves it. The names are those of that thread and of its pool.
pub(super) fn listen(
    address: &Address,
    (name, pool_name): (&str, &str),
    grace_us: u64,
    protection: Arc<Protection>,
    router: Router,
) -> io::Result<(SocketAddr, Handle)> {
    let socket = bind(address)?;
    let bound = socket.local_addr()?;
    rustix::net::listen(&socket, BACKLOG)?;
    socket.set_nonblocking(true)?;
    let runtime = Builder::new_current_thread()
        .enable_all()
        .thread_name(pool_name)
        .build()?;
    let socket = {
        let _context = runtime.enter();
        tokio::net::TcpListener::from_std(socket)?
    };
    let handle = runtime.handle().clone();
    let (started, start) = mpsc::channel();
    thread::Builder::new().name(name.into()).spawn(move || {
        // The main thread may not block the stop signals yet, and only the broker's own thread may receive them.
        let _ = started.send(sys::signals::block());
        runtime.block_on(accept(socket, grace_us, protection, router));
    })?;
    start.recv().map_err(io::Error::other)??;
    Ok((bound, handle))
}

pub(super) fn bind(address: &Address) -> io::Result<TcpListener> {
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

async fn accept(
    socket: tokio::net::TcpListener,
    grace_us: u64,
    protection: Arc<Protection>,
    router: Router,
) {
    let connections = Arc::new(Connections::new(grace_us));
    loop {
        let (stream, peer) = match socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                let lacks_descriptors =
                    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE));
                if !(lacks_descriptors && connections.make_room().await) {
                    sleep(ACCEPT_PAUSE).await;
                }
                continue;
            }
        };
        let peer = Peer(peer.ip().to_canonical());
        let (protection, router) = (protection.clone(), router.clone());
        let serve = move |registration| async move {
            let connection = serve_connection(stream, peer, registration, protection, router);
            // A peer that fails or stalls is only disconnected.
            let _ = timeout(CONNECTION_TIMEOUT, connection).await;
        };
        connections.spawn(peer.0, serve).await;
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn serve_connection(
    socket: TcpStream,
    peer: Peer,
    registration: Registration,
    protection: Arc<Protection>,
    router: Router,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    timeout(HEAD_TIMEOUT, socket.readable()).await??;
    registration.advance(Stage::Head);
    let mut certified = None;
    let stream: Box<dyn Stream> = if protection.uses_tls() {
        let session = protection.accept_tls();
        let handshake = tls::accept(session.ok_or(io::ErrorKind::NotConnected)?, socket);
        let stream = timeout(HEAD_TIMEOUT, handshake).await??;
        certified = stream.principal_name()?.map(CertifiedName);
        Box::new(stream)
    } else {
        Box::new(socket)
    };
    let registration = Arc::new(registration);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        registration.advance(Stage::Request);
        request.extensions_mut().insert(peer);
        request
            .extensions_mut()
            .insert(Arc::downgrade(&registration));
        if let Some(name) = certified.clone() {
            request.extensions_mut().insert(name);
        }
        router.clone().call(request)
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}
