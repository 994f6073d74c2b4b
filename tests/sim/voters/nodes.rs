//! The configuration of each machine, and how its process starts.

use super::plan::Plan;
use crate::disk::SimDisk;
use crate::world::{Boot, World};
use millstream::api::Endpoint;
use millstream::config::{Address, BrokerConfig};
use millstream::internal::Round;
use millstream::io::{Disk, Socket};
use millstream::server::{self, Listening, Progress, Seat};
use millstream::types::{NodeId, Uuid};
use std::cell::{Cell, OnceCell};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

pub const LOG_DIR: &str = "/data";
pub const CONTROLLER_PORT: u16 = 9093;
const BROKER_PORT: u16 = 9092;

pub fn host(machine: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1 + machine as u8))
}

/// A machine's listeners: that for clients first.
pub fn listeners(plan: &Plan, machine: usize) -> Vec<(&'static str, SocketAddr)> {
    let roles = plan.machines[machine];
    let listeners = [
        roles.is_broker.then_some(("PLAINTEXT", BROKER_PORT)),
        roles
            .is_controller
            .then_some(("CONTROLLER", CONTROLLER_PORT)),
    ];
    let listeners = listeners.into_iter().flatten();
    listeners
        .map(|(name, port)| (name, SocketAddr::new(host(machine), port)))
        .collect()
}

/// What a process is started as.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub enum Launch {
    #[default]
    Member,
    /// The single controller that the cluster begins with, or that of another cluster.
    Single,
    /// A voter with the same settings and another cluster id.
    ForeignVoter,
}

/// What processes are started with.
#[derive(Default)]
pub struct Launcher {
    pub next: Cell<Launch>,
    /// The machine whose `node.id` the spare has.
    pub duplicated: Cell<Option<usize>>,
    cluster_id: OnceCell<String>,
}

impl Launcher {
    /// Sets the machines up. None runs yet.
    pub fn build(world: &mut World<Round>, plan: &Plan) -> Rc<Launcher> {
        let (launcher, shared) = (Rc::new(Launcher::default()), Rc::new(plan.clone()));
        for (index, machine) in plan.machines.iter().enumerate() {
            let addresses = listeners(plan, index)
                .into_iter()
                .map(|(_, address)| address);
            let boot = boot(shared.clone(), index, launcher.clone());
            world.add_machine(addresses.collect(), machine.clock, boot);
        }
        launcher
    }

    fn node(&self, plan: &Plan, machine: usize) -> NodeId {
        let original = self.duplicated.get().filter(|_| machine == plan.voters);
        NodeId(original.unwrap_or(machine) as i32 + 1)
    }

    /// The controllers in a machine's settings. The spare has its own address in place of the original's.
    fn controllers(&self, plan: &Plan, machine: usize) -> Vec<Address> {
        let is_own = |other| self.node(plan, other) == self.node(plan, machine);
        let address = |other| Address {
            host: host(if is_own(other) { machine } else { other }).to_string(),
            port: CONTROLLER_PORT,
        };
        (0..plan.voters).map(address).collect()
    }

    fn config(&self, plan: &Plan, machine: usize) -> BrokerConfig {
        let listeners = listeners(plan, machine).into_iter();
        let listeners: Vec<_> = listeners
            .map(|(name, address)| format!("{name}://{address}"))
            .collect();
        let own = plan.machines[machine];
        let roles = match (own.is_broker, own.is_controller) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, _) => "controller",
        };
        let mut settings = vec![
            ("node.id", self.node(plan, machine).to_string()),
            ("num.shards", own.shards.to_string()),
            ("log.dirs", LOG_DIR.into()),
            ("controller.listener.names", "CONTROLLER".into()),
            ("process.roles", roles.into()),
            ("listeners", listeners.join(",")),
        ];
        if self.next.get() != Launch::Single {
            let controllers = (1..).zip(self.controllers(plan, machine));
            let (name, list): (_, Vec<_>) = if plan.is_static {
                let voters = controllers.map(|(node, address)| format!("{node}@{address}"));
                ("controller.quorum.voters", voters.collect())
            } else {
                let servers = controllers.map(|(_, address)| address.to_string());
                ("controller.quorum.bootstrap.servers", servers.collect())
            };
            settings.push((name, list.join(",")));
        }
        let all = settings.iter().chain(&plan.settings);
        let all: Vec<_> = all.map(|(name, value)| (*name, value.as_str())).collect();
        BrokerConfig::of(&all).unwrap_or_else(|error| panic!("{error}"))
    }
}

fn boot(plan: Rc<Plan>, machine: usize, launcher: Rc<Launcher>) -> Boot<Round> {
    Box::new(
        move |disk: &Arc<SimDisk>, sockets: Vec<Socket>, seed, now| {
            if disk.list(Path::new(LOG_DIR)).is_err() {
                disk.replace(Path::new(LOG_DIR), &Default::default());
            }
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
            let config = Arc::new(launcher.config(&plan, machine));
            let seat = |cluster_id| Seat {
                servers: launcher.controllers(&plan, machine),
                cluster_id,
            };
            let workers = match launcher.next.get() {
                Launch::Single => {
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
                }
                Launch::Member => {
                    let cluster_id = launcher
                        .cluster_id
                        .get_or_init(|| Uuid([1; 16]).to_string());
                    server::boot_member(&config, &**disk, seat(cluster_id.clone()), listeners, seed)
                }
                Launch::ForeignVoter => {
                    let seat = seat(Uuid([2 + machine as u8; 16]).to_string());
                    server::boot_member(&config, &**disk, seat, listeners, seed)
                }
            };
            let workers = workers.map_err(|error| error.to_string())?;
            launcher
                .cluster_id
                .get_or_init(|| workers[0].cluster_id().to_string());
            Ok(workers)
        },
    )
}
