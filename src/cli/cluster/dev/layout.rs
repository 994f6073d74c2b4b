//! The directory of a trial cluster: `node-N/server.properties` and `node-N/data` for each node.

use super::ports::{Claims, listen};
use crate::failure::{Failure, warn};
use crate::serve;
use millstream::config::Address;
use millstream::sys::random_bytes;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

pub(super) const FILE: &str = "server.properties";

const NODES_DEFAULT: u16 = 3;
/// The preferred first ports for clients, controllers, consoles and schema registries.
const PORTS_DEFAULT: [u16; 4] = [9092, 19092, 9644, 8081];
/// The position of the registries among them.
const REGISTRIES: u16 = 3;
pub(super) const REGISTRY: &str = "millstream.schema.registry.listener";

/// A temporary directory is removed when this is dropped.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) is_temporary: bool,
}

/// A node as its file describes it.
pub(super) struct Node {
    pub(super) id: u16,
    pub(super) directory: PathBuf,
    pub(super) address: Address,
    pub(super) console: Option<Address>,
    pub(super) registry: Option<Address>,
    /// The registry's port in the file, if it only forwards to `registry`.
    pub(super) forwarded_port: Option<u16>,
}

impl Directory {
    pub(super) fn create(given: Option<&Path>) -> Result<Directory, Failure> {
        let path = given.map_or_else(
            || {
                let suffix = u32::from_ne_bytes(random_bytes());
                std::env::temp_dir().join(format!("millstream-dev-{suffix:08x}"))
            },
            Path::to_owned,
        );
        let mut builder = DirBuilder::new();
        let created = builder.mode(0o700).recursive(given.is_some()).create(&path);
        created.map_err(|error| file_failure(&path, &error))?;
        Ok(Directory {
            path,
            is_temporary: given.is_none(),
        })
    }

    /// Reads the nodes' files, and writes them first if there are none.
    pub(super) fn nodes(
        &self,
        count: Option<u16>,
        first_port: Option<u16>,
        overrides: &[(String, String)],
        claims: &mut Claims,
    ) -> Result<Vec<Node>, Failure> {
        let has_file = |id: &u16| self.node(*id).join(FILE).exists();
        if !has_file(&1) {
            let count = count.unwrap_or(NODES_DEFAULT);
            if let Some(first @ 1..) = first_port {
                claims.add(first, count.into());
            }
            self.write(&ports(count, first_port)?)?;
        }
        let nodes = (1..=u16::MAX)
            .take_while(has_file)
            .map(|id| self.read(id, overrides));
        let mut nodes = nodes.collect::<Result<Vec<Node>, Failure>>()?;
        let port = nodes.first().map_or(0, |node| node.address.port);
        if count.is_some_and(|count| usize::from(count) != nodes.len())
            || first_port.is_some_and(|first| first != 0 && first != port)
        {
            return Err(Failure::new(format!(
                "{} holds a cluster with --nodes {} --port {port}",
                self.path.display(),
                nodes.len()
            ))
            .advise("omit these options, or choose another --dir"));
        }
        let console = nodes.first().and_then(|node| node.console.as_ref());
        let is_consecutive =
            console.is_some_and(|it| usize::from(it.port) == usize::from(port) + 2 * nodes.len());
        if is_consecutive {
            claims.add(port, nodes.len());
            move_registries(&mut nodes, port).map_err(|error| {
                Failure::new(format!("no free port for a schema registry: {error}"))
            })?;
        }
        Ok(nodes)
    }

    fn node(&self, id: u16) -> PathBuf {
        self.path.join(format!("node-{id}"))
    }

    fn write(
        &self,
        [clients, controllers, consoles, registries]: &[Vec<u16>; 4],
    ) -> Result<(), Failure> {
        let voters = (1..)
            .zip(controllers)
            .map(|(id, port)| format!("{id}@127.0.0.1:{port}"));
        let voters = voters.collect::<Vec<_>>().join(",");
        let replicas = clients.len().min(3);
        let min_isr = replicas.min(2);
        // The first node's file marks the layout as complete.
        for index in (0..clients.len()).rev() {
            let id = index as u16 + 1;
            let [client, controller, console, registry] =
                [clients, controllers, consoles, registries].map(|ports| ports[index]);
            let text = format!(
                "# Written by `millstream cluster dev`, which runs the node in this file's directory.\n\
                 node.id={id}\n\
                 process.roles=broker,controller\n\
                 log.dirs=data\n\
                 listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}\n\
                 controller.listener.names=CONTROLLER\n\
                 controller.quorum.voters={voters}\n\
                 millstream.metrics.listener=127.0.0.1:{console}\n\
                 {REGISTRY}=127.0.0.1:{registry}\n\
                 default.replication.factor={replicas}\n\
                 min.insync.replicas={min_isr}\n\
                 num.shards=1\n\
                 shard.cpus=none\n"
            );
            let directory = self.node(id);
            fs::create_dir_all(&directory)
                .and_then(|()| fs::write(directory.join(FILE), text))
                .map_err(|error| file_failure(&directory, &error))?;
        }
        Ok(())
    }

    fn read(&self, id: u16, overrides: &[(String, String)]) -> Result<Node, Failure> {
        let directory = self.node(id);
        let config = serve::configuration(Some(&directory.join(FILE)), overrides, false)?;
        let listener = config.advertised_listeners.first();
        let listener =
            listener.ok_or_else(|| Failure::new(format!("node {id} is not a broker")))?;
        Ok(Node {
            id,
            directory,
            address: Address {
                host: listener.host.clone(),
                port: listener.port,
            },
            console: config.metrics_listener.clone(),
            registry: config.value(REGISTRY).and_then(Address::parse),
            forwarded_port: None,
        })
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.is_temporary
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            warn(file_failure(&self.path, &error));
        }
    }
}

/// Each node's port for clients, for controllers, for its console and for its registry.
fn ports(nodes: u16, first: Option<u16>) -> Result<[Vec<u16>; 4], Failure> {
    // Held until all are chosen, so that none is chosen twice.
    let mut held = Vec::new();
    let mut reserve = |port: u16| -> Result<u16, Failure> {
        let bound = listen(port).and_then(|listener| Ok((listener.local_addr()?.port(), listener)));
        let (port, listener) = bound.map_err(|error| {
            Failure::new(format!("port {port}: {error}"))
                .advise("choose another --port, or 0 for free ports")
        })?;
        held.push(listener);
        Ok(port)
    };
    let mut ports: [Vec<u16>; 4] = Default::default();
    for (kind, chosen) in (0u16..).zip(&mut ports) {
        for node in 0..nodes {
            chosen.push(match first {
                None => reserve(PORTS_DEFAULT[usize::from(kind)] + node).or_else(|_| reserve(0))?,
                Some(0) => reserve(0)?,
                // Scripts for earlier releases keep only three ports per node free.
                Some(first) if kind == REGISTRIES => {
                    let port = first.checked_add(kind * nodes + node);
                    reserve(port.unwrap_or(0)).or_else(|_| reserve(0))?
                }
                Some(first) => {
                    let port = first.checked_add(kind * nodes + node);
                    reserve(port.ok_or_else(|| {
                        format!("--port {first} leaves no room for {} ports", 3 * nodes)
                    })?)?
                }
            });
        }
    }
    Ok(ports)
}

/// Gives free ports to the registries whose ports follow the cluster's other ones.
fn move_registries(nodes: &mut [Node], first: u16) -> io::Result<()> {
    let (first, count) = (usize::from(first), nodes.len());
    // Held until all are chosen, so that none is chosen twice.
    let mut held = Vec::new();
    for (port, node) in (first + usize::from(REGISTRIES) * count..).zip(nodes) {
        if let Some(registry) = &mut node.registry
            && registry.host == "127.0.0.1"
            && usize::from(registry.port) == port
        {
            node.forwarded_port = Some(registry.port);
            while (first..first + PORTS_DEFAULT.len() * count).contains(&usize::from(registry.port))
            {
                let listener = listen(0)?;
                registry.port = listener.local_addr()?.port();
                held.push(listener);
            }
        }
    }
    Ok(())
}

fn file_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("{}: {error}", path.display()))
}
