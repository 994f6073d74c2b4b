//! The broker on real threads: one pinned thread and one kernel per shard, a few threads for tasks,
//! one for signals.

use super::boot::{self, Listening, StartError};
use super::discover::find_cluster;
use super::event_loop::{self, Channels};
use super::events::{self, EventThreads};
use super::history::{Probe, Sampler};
use super::hung_writes::HungWrites;
use super::member::{Prepared, WorkerBuilder, prepare_member};
use super::placement::Placement;
use super::preflight::Lookups;
use super::progress::Progress;
use super::restart_trial::{self, Trials};
use super::signals::StopHandler;
use super::takeover::Takeover;
use super::threads::Threads;
use super::watch::{self, Shards};
use super::worker::Event;
use crate::api::Endpoint;
use crate::config::{self, BrokerConfig, Listener};
use crate::events::EventRecorder;
use crate::io::Socket;
use crate::job::BoxedJob;
use crate::monitoring::Node;
use crate::shard_env::ExpiryClock;
use crate::store::journal::REPLAY_SYNC_THREADS;
use crate::sys::{
    self, BackendKind, Files, InlineWrites, Kernel, KernelConfig, KernelError, Residency,
    TaskThreads, Waker,
};
use crate::types::ShardId;
use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Gives the threads beside the shards their access to them.
pub(super) type Attach<'a> = dyn Fn(Node, Shards) -> Result<(), StartError> + 'a;

/// Runs a broker until SIGTERM or SIGINT has stopped it cleanly. It opens no HTTP listener: `attach` is called once,
/// just before the shards run, with what such a listener needs.
///
/// # Errors
/// Everything that keeps it from starting, each in one line that says what to do; and a failed disk
/// without which it cannot go on.
pub(super) fn serve_with(config: BrokerConfig, attach: &Attach<'_>) -> Result<(), StartError> {
    let stop = StopHandler::install().map_err(|error| StartError(format!("signals: {error}")))?;
    // Before the data directory is touched: a start that fails later has consumed the marker of the last clean shutdown.
    let (config, backend) = check_surroundings(config, Lookups::Awaited)?;
    let seat = find_cluster(&config)?;
    stop.defer();
    raise_descriptors();
    let listeners = open_listeners(&config)?;
    let bound: Vec<SocketAddr> = listeners
        .iter()
        .map_while(|listener| sys::local_address(&listener.socket).ok())
        .collect();
    for address in &bound {
        info!("listening on {address}");
    }
    let sockets = listeners.iter().map(|listener| listener.socket.clone());
    let hung_writes = HungWrites::new(
        config.shards.into(),
        sockets.collect(),
        config.listeners.len(),
        config.socket_listen_backlog,
    );
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or(path.to_owned());
    for directory in &config.log_dirs {
        info!("the data is in {}", absolute(directory).display());
    }
    if !config.log_dirs.contains(&config.metadata_log_dir) {
        let directory = absolute(&config.metadata_log_dir);
        info!("the metadata log is in {}", directory.display());
    }
    let config = Arc::new(config);
    let files = Arc::new(Files);
    let seed = u64::from_ne_bytes(sys::random_bytes());
    tell_residency();
    let placement = Placement::choose(&config)?;
    let progress = Progress::default();
    let node = progress.tell_during(|| {
        let now = sys::clock();
        match seat {
            Some(seat) => {
                prepare_member(&config, &*files, seat, listeners, seed, REPLAY_SYNC_THREADS)
            }
            None => boot::prepare(&config, &*files, listeners, seed, now, REPLAY_SYNC_THREADS),
        }
    })?;
    let _notes = super::mounts::note(&config);
    super::private_files::close_to_others(&config);
    let threads = Threads::start(
        &config,
        placement,
        backend,
        node.recovery_threads,
        node.remote_threads,
    )?;
    run(&config, node, &threads, bound, hung_writes, &stop, attach)
}

/// The part of the start that neither opens a port nor leaves a file.
pub(super) fn check_surroundings(
    config: BrokerConfig,
    lookups: Lookups,
) -> Result<(BrokerConfig, BackendKind), StartError> {
    // The rings of a running broker count against the same limit, and it ends before the checked start.
    let is_replacing = lookups == Lookups::Immediate && super::check::is_running(&config);
    let rings = if is_replacing { 1 } else { config.shards };
    let backend = super::io_backend::choose(&config, rings.into())?;
    super::temporary_dirs::check(&config)?;
    // Only a start needs to know, and finding out may create a file.
    let ignores_case = lookups == Lookups::Awaited && super::case_probe::ignores_case(&config);
    let config = super::preflight::check(config, lookups)?.on_host(config::Host {
        ignores_case,
        io_backend: Some(backend.name()),
        memory_bytes: sys::memory::limit_bytes(),
        writeback: Some(sys::count_writeback),
    });
    super::security::load(&config)?;
    Ok((config, backend))
}

/// What a shard's thread needs to start.
struct Start {
    core: Option<usize>,
    backend: BackendKind,
    kernel: KernelConfig,
    inline_writes: Arc<InlineWrites>,
    accepted: sys::AcceptedSockets,
    has_hung_write: Arc<AtomicBool>,
    clock: ExpiryClock,
    restart_trials: Arc<Trials>,
    channels: Channels,
    probe: Probe,
    recorder: EventRecorder,
    ready: Sender<(ShardId, Result<Waker, KernelError>)>,
    go: Receiver<Arc<Vec<Waker>>>,
}

fn run(
    config: &BrokerConfig,
    node: Prepared,
    pools: &Threads,
    bound: Vec<SocketAddr>,
    hung_writes: HungWrites,
    stop: &StopHandler,
    attach: &Attach<'_>,
) -> Result<(), StartError> {
    let Prepared {
        workers,
        cluster_id,
        ..
    } = node;
    let shards = workers.len();
    let placement = &pools.placement;
    let crowded = shards > placement.cpu_count();
    let (senders, events): (Vec<_>, Vec<_>) = (0..shards).map(|_| unbounded()).unzip();
    let (mail_senders, inboxes): (Vec<_>, Vec<_>) = (0..shards).map(|_| unbounded()).unzip();
    let (ready, readiness) = bounded(shards);
    let (go, wait) = bounded(shards);
    let has_started = Arc::new(AtomicBool::new(false));
    let trials = Arc::new(Trials::default());
    let sampler = Sampler::new(shards, config.stall_threshold_us());
    let event_log = events::new_log(config);
    let (clock, _clock_file) = super::clock_file::start(config);
    std::thread::scope(|scope| {
        let mut threads = Vec::with_capacity(shards);
        for (shard, ((worker, events), inbox)) in
            workers.into_iter().zip(events).zip(inboxes).enumerate()
        {
            let numa_node = placement.node_of_shard(shard);
            let tasks = pools.tasks_of_node(numa_node);
            let start = Start {
                core: placement.cpu_of_shard(shard),
                backend: pools.backend,
                kernel: KernelConfig {
                    worker_cores: placement.affinity_of_node(numa_node),
                    ..kernel_config(config, crowded)
                },
                inline_writes: hung_writes.counter(shard),
                accepted: hung_writes.accepted(),
                has_hung_write: hung_writes.flag(),
                clock: clock.clone(),
                restart_trials: trials.clone(),
                channels: Channels {
                    events,
                    inbox,
                    senders: mail_senders.clone(),
                    has_started: has_started.clone(),
                },
                probe: sampler.probe(shard),
                recorder: EventRecorder::new(event_log.clone()),
                ready: ready.clone(),
                go: wait.clone(),
            };
            let spawned = std::thread::Builder::new()
                .name(format!("shard-{shard}"))
                .spawn_scoped(scope, move || start.run(worker, tasks));
            match spawned {
                Ok(thread) => threads.push(thread),
                Err(error) => {
                    drop(go);
                    return Err(StartError(format!("cannot start a thread: {error}")));
                }
            }
        }
        // The shards that are up wait for `go` and end when it is dropped without a word.
        let wakers = collect_wakers(shards, &readiness);
        let started = wakers.and_then(|wakers| {
            let (sender, waker) = (senders[0].clone(), wakers[0].clone());
            stop.deliver_to(move || {
                let _ = sender.send((ShardId(0), Event::Stop));
                waker.wake();
            });
            let shards = Shards::new(senders.clone(), wakers.clone(), has_started.clone());
            super::security::start_reloading(config, trials.clone(), shards.clone())?;
            restart_trial::start(config, trials.clone(), shards.clone())?;
            Ok((wakers, shards))
        });
        let attached = started.and_then(|(wakers, shards)| {
            let node = watch::node(config, cluster_id, shards.clone(), bound);
            attach(node, shards).map(|()| wakers)
        });
        let wakers = match attached {
            Ok(wakers) => {
                (0..shards).for_each(|_| go.send(wakers.clone()).expect("shards wait for it"));
                wakers
            }
            Err(error) => {
                drop(go);
                return Err(error);
            }
        };
        let for_events = Shards::new(senders.clone(), wakers.clone(), has_started.clone());
        let _event_threads = EventThreads::start(config, event_log.clone(), for_events);
        let (_watching, stop_watching) = bounded::<()>(0);
        let stop_sampling = stop_watching.clone();
        let (sender, waker) = (senders[0].clone(), wakers[0].clone());
        let takeover = Takeover::new(config, move |to| {
            let _ = sender.send((ShardId(0), Event::image(to)));
            waker.wake();
        });
        let sample = move || sampler.run(&wakers, &stop_sampling);
        if let Err(error) = std::thread::Builder::new()
            .name("history".into())
            .spawn_scoped(scope, sample)
        {
            warn!("failed to start the thread that keeps the history: {error}");
        }
        // A single controller's node has no successor, and an explicit session timeout applies to blocked shards too.
        if config.controllers != config::Controllers::Own && config.detects_dead_machines() {
            let watcher = std::thread::Builder::new().name("hung-writes".into());
            if let Err(error) =
                watcher.spawn_scoped(scope, move || hung_writes.run(&stop_watching, takeover))
            {
                warn!("failed to start the thread that watches for hanging writes: {error}");
            }
        }
        let ends = threads.into_iter().map(|thread| thread.join());
        let failures = ends.map(|end| end.expect("a panic ends the process"));
        match failures.collect::<Vec<_>>().into_iter().flatten().next() {
            Some(why) => Err(StartError(format!("stopped: {why}"))),
            None => Ok(()),
        }
    })
}

fn collect_wakers(
    shards: usize,
    readiness: &Receiver<(ShardId, Result<Waker, KernelError>)>,
) -> Result<Arc<Vec<Waker>>, StartError> {
    let mut wakers = vec![None; shards];
    for _ in 0..shards {
        let (shard, waker) = readiness.recv().expect("each shard reports");
        wakers[shard.0 as usize] = Some(waker.map_err(|error| StartError(error.to_string()))?);
    }
    Ok(Arc::new(
        wakers
            .into_iter()
            .map(|waker| waker.expect("each reported"))
            .collect(),
    ))
}

impl Start {
    /// Runs the shard until it has stopped; says why, if that was by itself.
    fn run(self, build: WorkerBuilder, tasks: &TaskThreads<BoxedJob>) -> Option<String> {
        if let Some(core) = self.core {
            sys::cpu::pin(core);
        }
        // Built after pinning, so that its memory is on this CPU's NUMA node.
        let mut worker = build();
        worker.measure_with(sys::monotonic_ns);
        worker.prefetch_with(sys::prefetch);
        let shard = worker.shard();
        worker.watch_machine(self.has_hung_write, self.clock);
        worker.report_restart_trials(self.restart_trials);
        worker.record_events_with(self.recorder);
        let mut kernel = match Kernel::with_backend(self.backend, &self.kernel, tasks) {
            Ok(kernel) => kernel,
            Err(error) => {
                let _ = self.ready.send((shard, Err(error)));
                return None;
            }
        };
        kernel.count_inline_writes(self.inline_writes);
        kernel.list_accepted(self.accepted);
        self.ready
            .send((shard, Ok(kernel.waker())))
            .expect("the main thread collects");
        let Ok(wakers) = self.go.recv() else {
            return None;
        };
        event_loop::run(worker, kernel, self.channels, wakers, self.probe)
    }
}

/// Kafka's default of `socket.send.buffer.bytes` and `socket.receive.buffer.bytes`. Its sample
/// server.properties repeats it, so this value is no choice of the operator's.
const KAFKAS_SOCKET_BUFFER_BYTES: u32 = 102_400;

/// A buffer size that the operator chose. Otherwise the kernel tunes it: with Kafka's 100 KiB a large record
/// set takes more than twice as many receives.
pub fn chosen_buffer_bytes(bytes: Option<u32>) -> Option<u32> {
    bytes.filter(|bytes| *bytes != KAFKAS_SOCKET_BUFFER_BYTES)
}

fn kernel_config(config: &BrokerConfig, crowded: bool) -> KernelConfig {
    KernelConfig {
        append_mode: match config.append_mode {
            // An inline write to a hanging disk would block a shard that also serves other disks.
            config::AppendMode::Auto if config.log_dirs.len() > 1 => sys::AppendMode::Uring,
            config::AppendMode::Auto => sys::AppendMode::Auto,
            config::AppendMode::Uring => sys::AppendMode::Uring,
            config::AppendMode::Inline => sys::AppendMode::Inline,
        },
        // A shard that spins on a core it shares keeps the other one from working.
        spin_us: if crowded { 0 } else { config.shard_spin_us },
        send_buffer_bytes: chosen_buffer_bytes(config.socket_send_buffer_bytes),
        receive_buffer_bytes: chosen_buffer_bytes(config.socket_receive_buffer_bytes),
        ..KernelConfig::default()
    }
}

/// Says so where sending records costs more than it has to.
fn tell_residency() {
    match Residency::of_this_process() {
        Residency::Cachestat => {}
        Residency::Mincore => info!(
            "there is no cachestat here (Linux 6.5, or a seccomp profile that allows it): mincore tells which \
             records are in memory, for some 20 us of processor time per MiB fetched"
        ),
        Residency::Unknown => warn!(
            "neither cachestat nor mincore tells which records are in memory: worker threads read what is \
             fetched, which costs processor time; allow cachestat in the seccomp profile"
        ),
    }
}

fn raise_descriptors() {
    match sys::rlimit::raise_descriptors() {
        Ok(limit) => info!(
            "up to {} open files: connections, and segments in use",
            limit.now
        ),
        Err(error) => warn!("the limit of open files stays as it is: {error}"),
    }
}

pub(super) fn open_listeners(config: &BrokerConfig) -> Result<Vec<Listening>, StartError> {
    let mut open = Vec::with_capacity(config.listeners.len());
    for (listener, advertised) in config.listeners.iter().zip(&config.advertised_listeners) {
        open.push(open_listener(config, listener, advertised)?);
    }
    let controllers = config.controller_listeners.iter();
    for (listener, advertised) in controllers.zip(&config.advertised_controller_listeners) {
        match open_listener(config, listener, advertised) {
            Ok(listening) => open.push(listening),
            Err(why) if !may_serve_alone(config) => return Err(why),
            Err(why) => {
                warn!("other brokers cannot join this one: {why}");
                // A listener's index selects its security, so none may move up.
                break;
            }
        }
    }
    Ok(open)
}

/// Whether a single controller may start without its controller listener. A new one may not, because the port's owner
/// may be the cluster that it was meant for, unless its quorum is `localhost`: several nodes on one machine may use
/// Kafka's sample file. The start also fails later if the metadata has other brokers.
fn may_serve_alone(config: &BrokerConfig) -> bool {
    config.is_broker()
        && config.voter().is_none()
        && (config.has_local_quorum() || super::preflight::has_metadata_log(config))
}

fn open_listener(
    config: &BrokerConfig,
    listener: &Listener,
    advertised: &Listener,
) -> Result<Listening, StartError> {
    let address = resolve(listener)?;
    let everywhere = listener.host.is_empty();
    let socket = listen(address, everywhere, config.socket_listen_backlog).map_err(|error| {
        if error.kind() == ErrorKind::AddrInUse && config.controller_listeners.contains(listener) {
            let port = address.port();
            return StartError(format!(
                "port {port} is in use: stop what listens there (ss -ltnp 'sport = :{port}' names it), or give the \
                 controller listener {} another port in listeners and in the quorum settings",
                listener.name
            ));
        }
        listen_error(address, &error)
    })?;
    let bound =
        sys::local_address(&socket).map_err(|error| StartError(format!("{address}: {error}")))?;
    Ok(Listening {
        socket,
        advertised: Endpoint {
            host: advertised.host.clone(),
            port: match advertised.port {
                0 => bound.port(),
                port => port,
            },
        },
    })
}

fn listen(address: SocketAddr, everywhere: bool, backlog: u32) -> std::io::Result<Socket> {
    retry_while_in_use(|| match everywhere {
        true => listen_everywhere(address, backlog),
        false => sys::listen(address, backlog),
    })
}

/// The kernel takes some milliseconds to end a process that was killed, and its sockets are
/// the last to go: a port in use is asked for a few times.
pub(super) fn retry_while_in_use<T>(listen: impl Fn() -> std::io::Result<T>) -> std::io::Result<T> {
    for _ in 0..LISTEN_AGAIN {
        match listen() {
            Err(error) if error.kind() == ErrorKind::AddrInUse => std::thread::sleep(LISTEN_PAUSE),
            result => return result,
        }
    }
    listen()
}

/// One socket for IPv6 and IPv4; for IPv4 alone where the machine has no IPv6.
fn listen_everywhere(v4: SocketAddr, backlog: u32) -> std::io::Result<Socket> {
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, v4.port()));
    match sys::listen(both, backlog) {
        Err(error) if error.kind() != ErrorKind::AddrInUse => sys::listen(v4, backlog),
        result => result,
    }
}

const LISTEN_AGAIN: u32 = 20;
const LISTEN_PAUSE: Duration = Duration::from_millis(20);

/// The address that a listener binds; no host stands for every address.
pub(super) fn resolve(listener: &Listener) -> Result<SocketAddr, StartError> {
    let (host, port) = (listener.host.as_str(), listener.port);
    if host.is_empty() {
        return Ok(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
    }
    let failed = |why: String| StartError(format!("listeners={listener}: {why}"));
    let mut found = (host, port)
        .to_socket_addrs()
        .map_err(|error| failed(error.to_string()))?;
    found
        .next()
        .ok_or_else(|| failed("the name has no address".into()))
}

pub(super) fn listen_error(address: SocketAddr, error: &std::io::Error) -> StartError {
    let port = address.port();
    let host = match address.ip() {
        every if every.is_unspecified() => String::new(),
        one => one.to_string(),
    };
    StartError(match error.kind() {
        ErrorKind::AddrInUse => format!(
            "port {port} is in use: stop what listens there (ss -ltnp 'sport = :{port}' names it) or \
             choose another with --override listeners=PLAINTEXT://{host}:PORT"
        ),
        ErrorKind::PermissionDenied => format!(
            "listening on port {port} is not permitted: choose one above 1023 or grant CAP_NET_BIND_SERVICE"
        ),
        ErrorKind::AddrNotAvailable => format!(
            "{} is not an address of this machine: set listeners to one that is (ip addr shows them)",
            address.ip()
        ),
        _ => format!("cannot listen on {address}: {error}"),
    })
}
