//! The configuration and the disks of each machine, and how its process starts. The controllers come first.

use super::plan::Plan;
use super::tiers::Bucket;
use crate::disk::{SimDisk, Tree};
use crate::world::{Boot, World};
use millstream::api::Endpoint;
use millstream::config::{Address, BrokerConfig};
use millstream::internal::Round;
use millstream::io::Socket;
use millstream::metadata::Image;
use millstream::server::{self, Listening, Progress, Seat};
use millstream::types::{NodeId, Uuid};
use std::cell::{Cell, OnceCell};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The machine of a single controller.
pub const CONTROLLER: usize = 0;
/// Where brokers keep their logs. The first directory also has the metadata log.
pub const LOG_DIRS: [&str; 2] = ["/data", "/more"];
/// For clients and other brokers.
pub const BROKER_PORT: u16 = 9092;
/// For the controller listener.
pub const CONTROLLER_PORT: u16 = 9093;
/// For the SASL listener of a cluster with ACLs. On all other listeners, everyone is a super user.
pub const SASL_PORT: u16 = 9094;
/// For the brokers of another site.
pub const EXTERNAL_PORT: u16 = 9095;

/// A copy of each log directory.
pub type Copies = [Tree; LOG_DIRS.len()];

/// Copies all log directories at one instant.
pub fn copy(disk: &SimDisk) -> Copies {
    LOG_DIRS.map(|log_dir| disk.copy(Path::new(log_dir)))
}

/// Replaces the log directories from that one on.
pub fn mount(disk: &SimDisk, copies: &Copies, first_log_dir: usize) {
    for (log_dir, copy) in LOG_DIRS.iter().zip(copies).skip(first_log_dir) {
        disk.replace(Path::new(log_dir), copy);
    }
}

/// A machine's host.
pub fn host(machine: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1 + machine as u8))
}

/// The address at which another site reaches a machine's broker.
pub fn external_address(machine: usize) -> SocketAddr {
    SocketAddr::from(([10, 1, 0, 1 + machine as u8], EXTERNAL_PORT))
}

/// The last byte of a host's address, which is one more than the index of its machine.
pub fn host_number(host: &str) -> i32 {
    let address: Ipv4Addr = host.parse().expect("an IPv4 address");
    address.octets()[3].into()
}

/// That port on the host of that number.
pub fn address(host_number: i32, port: u16) -> SocketAddr {
    SocketAddr::new(host(host_number as usize - 1), port)
}

/// The machine that holds a node's registration.
pub fn registered_machine(image: &Image, node: NodeId) -> Option<usize> {
    let endpoint = image.broker(node)?.endpoints.first()?;
    Some(host_number(&endpoint.host) as usize - 1)
}

/// What a process is started as.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub enum Launch {
    /// A broker or a voter of the cluster.
    #[default]
    Member,
    /// The cluster's single controller, or that of another cluster.
    Single,
    /// A voter with the same settings and another cluster id.
    ForeignVoter,
}

/// What processes are started with.
#[derive(Default)]
pub struct Launcher {
    /// Holds for the next process.
    pub next: Cell<Launch>,
    /// A single controller draws it at its first start.
    cluster_id: OnceCell<String>,
    /// The store of a cluster with tiered storage.
    pub bucket: Option<Arc<Bucket>>,
    /// The next process is not configured for tiered storage.
    pub lacks_store: Cell<bool>,
}

/// Sets the machines up. None runs yet.
pub fn build(world: &mut World<Round>, plan: &Plan) -> Rc<Launcher> {
    let launcher = Rc::new(Launcher {
        bucket: plan
            .tiering
            .as_ref()
            .map(|_| Arc::new(Bucket::new(plan.seed))),
        ..Launcher::default()
    });
    for (machine, (_, clock)) in plan.machines.iter().enumerate() {
        let listeners = listeners(plan, machine).into_iter();
        let addresses: Vec<_> = listeners.map(|(_, address)| address).collect();
        let boot = boot(plan.clone(), machine, launcher.clone());
        world.add_machine(addresses, *clock, boot);
        mount(&world.machines[machine].disk, &Copies::default(), 0);
    }
    launcher
}

/// A machine's listeners, that for clients first.
pub fn listeners(plan: &Plan, machine: usize) -> Vec<(&'static str, SocketAddr)> {
    let listeners = [
        plan.is_broker(machine)
            .then_some(("PLAINTEXT", BROKER_PORT)),
        (plan.is_broker(machine) && plan.has_acls).then_some(("SASL_PLAINTEXT", SASL_PORT)),
        (plan.is_broker(machine) && plan.site.is_some()).then_some(("EXTERNAL", EXTERNAL_PORT)),
        plan.is_controller(machine)
            .then_some(("CONTROLLER", CONTROLLER_PORT)),
    ];
    let listeners = listeners.into_iter().flatten();
    listeners
        .map(|(name, port)| (name, SocketAddr::new(host(machine), port)))
        .collect()
}

/// The controllers in a machine's settings. The spare has its own address in place of the original's.
fn controllers(plan: &Plan, machine: usize) -> Vec<Address> {
    let is_own = |other| plan.node(other) == plan.node(machine);
    let address = |other| Address {
        host: host(if is_own(other) { machine } else { other }).to_string(),
        port: CONTROLLER_PORT,
    };
    (0..plan.voters.max(1)).map(address).collect()
}

/// A machine's `server.properties`.
pub fn config(plan: &Plan, machine: usize, is_single: bool) -> BrokerConfig {
    let listeners = listeners(plan, machine).into_iter();
    let listeners: Vec<_> = listeners
        .map(|(name, address)| format!("{name}://{address}"))
        .collect();
    let roles = match (
        plan.is_broker(machine),
        is_single || plan.is_controller(machine),
    ) {
        (true, true) => "broker,controller",
        (true, false) => "broker",
        (false, _) => "controller",
    };
    let mut settings = vec![
        ("node.id", plan.node(machine).to_string()),
        ("num.shards", plan.machines[machine].0.to_string()),
        ("log.dirs", LOG_DIRS[..plan.log_dirs].join(",")),
        ("auto.create.topics.enable", "false".into()),
        ("controller.listener.names", "CONTROLLER".into()),
        // The operator gives up each disk that is replaced.
        ("millstream.lost.directory.ids", "*".into()),
        ("process.roles", roles.into()),
        ("listeners", listeners.join(",")),
    ];
    if !is_single {
        let controllers = (1..).zip(controllers(plan, machine));
        let (name, list): (_, Vec<_>) = if plan.is_static && plan.voters > 0 {
            let voters = controllers.map(|(node, address)| format!("{node}@{address}"));
            ("controller.quorum.voters", voters.collect())
        } else {
            let servers = controllers.map(|(_, address)| address.to_string());
            ("controller.quorum.bootstrap.servers", servers.collect())
        };
        settings.push((name, list.join(",")));
    }
    let all = settings.iter().chain(&plan.settings);
    let mut all: Vec<_> = all.map(|(name, value)| (*name, value.as_str())).collect();
    all.extend(crate::staging::settings(plan.seed));
    all.push(crate::shard_moves::setting(plan.seed));
    BrokerConfig::of(&all).unwrap_or_else(|error| panic!("{error}"))
}

fn boot(plan: Plan, machine: usize, launcher: Rc<Launcher>) -> Boot<Round> {
    Box::new(
        move |disk: &Arc<SimDisk>, sockets: Vec<Socket>, seed, now| {
            let listeners = sockets.into_iter().zip(listeners(&plan, machine));
            let listeners = listeners
                .map(|(socket, (_, address))| {
                    let address = match address.port() {
                        EXTERNAL_PORT => external_address(machine),
                        _ => address,
                    };
                    let advertised = Endpoint {
                        host: address.ip().to_string(),
                        port: address.port(),
                    };
                    Listening { socket, advertised }
                })
                .collect();
            let launch = launcher.next.take();
            let (mut plan, lacks_store) = (plan.clone(), launcher.lacks_store.take());
            plan.settings.retain(|(name, _)| {
                !lacks_store
                    || !["remote.", "rsm.", "rlmm."]
                        .iter()
                        .any(|it| name.starts_with(it))
            });
            let config = Arc::new(config(&plan, machine, launch == Launch::Single));
            config.load_security()?;
            if let Some(bucket) = launcher.bucket.as_ref().filter(|_| !lacks_store) {
                config.use_object_store(bucket.clone());
            }
            let workers = if launch == Launch::Single {
                let progress = Progress::default();
                server::boot(
                    &config,
                    &**disk,
                    usize::MAX,
                    listeners,
                    seed,
                    now,
                    &progress,
                )
            } else {
                let cluster_id = match launch {
                    Launch::ForeignVoter => Uuid([2 + machine as u8; 16]).to_string(),
                    _ => launcher
                        .cluster_id
                        .get_or_init(|| {
                            Uuid([1 + 64 * plan.site.unwrap_or(0) as u8; 16]).to_string()
                        })
                        .clone(),
                };
                let seat = Seat {
                    servers: controllers(&plan, machine),
                    cluster_id,
                };
                server::boot_member(&config, &**disk, seat, listeners, seed)
            };
            let workers = workers.map_err(|error| error.to_string())?;
            launcher
                .cluster_id
                .get_or_init(|| workers[0].cluster_id().to_string());
            Ok(workers)
        },
    )
}
