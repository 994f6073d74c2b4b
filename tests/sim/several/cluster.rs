//! The configuration of each machine, and how its process starts. The first machine is the controller.

use super::plan::Plan;
use crate::disk::SimDisk;
use crate::world::{Boot, World};
use millstream::api::Endpoint;
use millstream::config::{Address, BrokerConfig};
use millstream::internal::Round;
use millstream::io::{Disk, Socket};
use millstream::metadata::Image;
use millstream::server::{self, Listening, Progress, Seat};
use millstream::types::NodeId;
use std::cell::{Cell, OnceCell};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The machine that has the controller.
pub const CONTROLLER: usize = 0;
/// Where brokers keep their logs. The first directory also has the metadata log.
pub const LOG_DIRS: [&str; 2] = ["/data", "/more"];
const BROKER_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

/// A machine's host.
pub fn host(machine: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1 + machine as u8))
}

/// The last byte of a host's address, which is one more than the index of its machine.
pub fn host_number(host: &str) -> i32 {
    let address: Ipv4Addr = host.parse().expect("an IPv4 address");
    address.octets()[3].into()
}

/// Where the broker on the host of that number listens for clients and for other brokers.
pub fn address(host_number: i32) -> SocketAddr {
    SocketAddr::new(host(host_number as usize - 1), BROKER_PORT)
}

/// Where the controller listens.
pub fn controller_address() -> SocketAddr {
    SocketAddr::new(host(CONTROLLER), CONTROLLER_PORT)
}

/// The machine that holds a node's registration.
pub fn registered_machine(image: &Image, node: NodeId) -> Option<usize> {
    let endpoint = image.broker(node)?.endpoints.first()?;
    Some(host_number(&endpoint.host) as usize - 1)
}

/// What processes are started with.
#[derive(Default)]
pub struct Launcher {
    /// The next process is to be a cluster of its own.
    pub is_standalone: Cell<bool>,
    /// The id that the controller drew at its first start.
    cluster_id: OnceCell<String>,
}

/// Sets the machines up. None runs yet.
pub fn build(world: &mut World<Round>, plan: &Plan) -> Rc<Launcher> {
    let launcher = Rc::new(Launcher::default());
    for (machine, (_, clock)) in plan.machines.iter().enumerate() {
        let listeners = listeners(plan, machine).into_iter();
        let addresses: Vec<_> = listeners.map(|(_, address)| address).collect();
        let boot = boot(plan.clone(), machine, launcher.clone());
        world.add_machine(addresses, *clock, boot);
    }
    launcher
}

fn listeners(plan: &Plan, machine: usize) -> Vec<(&'static str, SocketAddr)> {
    let mut listeners = Vec::new();
    if machine >= plan.brokers.start {
        listeners.push(("PLAINTEXT", SocketAddr::new(host(machine), BROKER_PORT)));
    }
    if machine == CONTROLLER {
        listeners.push(("CONTROLLER", controller_address()));
    }
    listeners
}

/// A machine's `server.properties`.
pub fn config(plan: &Plan, machine: usize, is_controller: bool) -> BrokerConfig {
    let listeners = listeners(plan, machine).into_iter();
    let listeners: Vec<_> = listeners
        .map(|(name, address)| format!("{name}://{address}"))
        .collect();
    let roles = match (machine >= plan.brokers.start, is_controller) {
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
        ("process.roles", roles.into()),
        ("listeners", listeners.join(",")),
    ];
    if !is_controller {
        let controller = format!("{}:{CONTROLLER_PORT}", host(CONTROLLER));
        settings.push(("controller.quorum.bootstrap.servers", controller));
    }
    let all = settings.iter().chain(&plan.settings);
    let all: Vec<_> = all.map(|(name, value)| (*name, value.as_str())).collect();
    BrokerConfig::of(&all).unwrap_or_else(|error| panic!("{error}"))
}

fn boot(plan: Plan, machine: usize, launcher: Rc<Launcher>) -> Boot<Round> {
    Box::new(
        move |disk: &Arc<SimDisk>, sockets: Vec<Socket>, seed, now| {
            for log_dir in LOG_DIRS {
                if let Err(error) = disk.create_directory(Path::new(log_dir)) {
                    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
                }
            }
            disk.sync_directory(Path::new("/")).expect("a working disk");
            let listeners = sockets.into_iter().zip(listeners(&plan, machine));
            let listeners = listeners
                .map(|(socket, (_, address))| Listening {
                    socket,
                    advertised: Endpoint {
                        host: address.ip().to_string(),
                        port: address.port(),
                    },
                })
                .collect();
            let is_controller = launcher.is_standalone.take() || machine == CONTROLLER;
            let config = Arc::new(config(&plan, machine, is_controller));
            let workers = if is_controller {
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
                let cluster_id = launcher.cluster_id.get().expect("the controller has run");
                let seat = Seat {
                    servers: vec![Address {
                        host: host(CONTROLLER).to_string(),
                        port: CONTROLLER_PORT,
                    }],
                    cluster_id: cluster_id.clone(),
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
