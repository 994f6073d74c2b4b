//! `cluster dev`: a cluster of combined nodes on loopback, each a child process, for a trial.

mod layout;
mod ports;
mod process;

use crate::client::{Connect, Deadline};
use crate::failure::{Failure, warn};
use crate::key_value;
use crate::output::{Out, Table, or_none};
use clap::Args;
use layout::{Directory, Node};
use millstream_client::internal::procfs;
use millstream_console::internal::Token;
use nix::sys::signal::{SigSet, Signal};
use ports::{Claims, Forwarder};
use process::Process;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(25);
/// Long enough to watch the failover.
const RESTART_DELAY: Duration = Duration::from_secs(10);
/// Wrappers such as timeout(1) deliver one signal twice within this time.
const SIGNAL_ECHO: Duration = Duration::from_millis(300);
/// Properties that must differ from node to node, or that would put data outside the directory.
const PER_NODE: [&str; 9] = [
    "node.id",
    "broker.id",
    "listeners",
    "advertised.listeners",
    "controller.quorum.voters",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "millstream.metrics.listener",
];

/// Runs a local cluster of three nodes for a trial, until Ctrl-C.
///
/// Each node is a process that is both broker and controller, and listens on 127.0.0.1. Their logs go to stderr; of
/// the start, only warnings and errors unless --log is given. Kill a node to watch a failover: it is restarted after 10 s.
#[derive(Args)]
pub(super) struct Dev {
    /// The number of nodes [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=5))]
    nodes: Option<u16>,

    /// The first of four consecutive ports per node: all client ports, then the controllers', the consoles' and the schema
    /// registries', which another trial cluster may take over. 0 picks free ports
    /// [default: 9092, 19092, 9644 and 8081 upwards, or free ports where those are in use].
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,

    /// Keep the nodes' configuration and data here, and resume a cluster that is already here [default: a temporary
    /// directory that is removed at the end].
    #[arg(long, value_name = "PATH")]
    dir: Option<PathBuf>,

    /// Set a property on every node; repeatable.
    #[arg(long = "override", value_name = "key=value", value_parser = shared_property)]
    overrides: Vec<(String, String)>,

    /// The nodes' log level, as for serve.
    #[arg(long, value_name = "LEVELS")]
    log: Option<String>,

    /// Become a node of the command with this process id.
    #[arg(long, hide = true)]
    child_of: Option<i32>,

    /// That node's schema registry listens here.
    #[arg(long, hide = true, requires = "child_of")]
    child_registry: Option<String>,
}

enum State {
    Running(Process),
    RestartsAt(Deadline),
}

/// The nodes and their processes.
struct Supervisor {
    nodes: Vec<(Node, State)>,
    /// For `serve`.
    options: Vec<String>,
    /// Opens the console of every node.
    token: Token,
    forwarders: Vec<Forwarder>,
    signals: Receiver<()>,
    /// Until the table is printed, which the log of the start would bury.
    is_quiet: Arc<AtomicBool>,
}

impl Dev {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let overrides = self.overrides.iter();
        let overrides = overrides.map(|(key, value)| format!("--override={key}={value}"));
        let log = self.log.iter().map(|levels| format!("--log={levels}"));
        let registry = self.child_registry.iter();
        let registry = registry.map(|address| format!("--override={}={address}", layout::REGISTRY));
        let options: Vec<String> = overrides.chain(registry).chain(log).collect();
        if let Some(parent) = self.child_of {
            return process::exec_node(parent, &options).map_err(start_failure);
        }
        let signals = stop_signals().map_err(start_failure)?;
        // Declared before the processes, so that it is removed after they have ended.
        let directory = Directory::create(self.dir.as_deref())?;
        let wants_log =
            connect.json || self.log.is_some() || std::env::var_os("RUST_LOG").is_some();
        let is_quiet = Arc::new(AtomicBool::new(!wants_log));
        let token = Token::random();
        let (mut nodes, mut claims) = (Vec::new(), Claims::default());
        for node in directory.nodes(self.nodes, self.port, &self.overrides, &mut claims)? {
            let process =
                Process::start(&node, &options, &token, &is_quiet).map_err(start_failure)?;
            nodes.push((node, State::Running(process)));
        }
        let mut supervisor = Supervisor {
            nodes,
            options,
            token,
            forwarders: Vec::new(),
            signals,
            is_quiet,
        };
        let served = supervisor.serve(&directory, connect.json);
        let stopped = supervisor.stop();
        served.and(stopped)
    }
}

impl Supervisor {
    /// Returns at a signal, or when a node fails to start.
    fn serve(&mut self, directory: &Directory, json: bool) -> Result<(), Failure> {
        while !self.all_are_ready()? {
            if self.signals.recv_timeout(POLL).is_ok() {
                return Ok(());
            }
        }
        self.start_forwarders();
        self.announce(directory, json)?;
        self.is_quiet.store(false, Ordering::Relaxed);
        while self.signals.recv_timeout(POLL).is_err() {
            self.release_claimed_ports();
            self.restart_ended_nodes()?;
        }
        Ok(())
    }

    fn start_forwarders(&mut self) {
        for (node, _) in &self.nodes {
            if let (Some(port), Some(registry)) = (node.forwarded_port, &node.registry) {
                match Forwarder::start(port, registry.port) {
                    Ok(forwarder) => self.forwarders.push(forwarder),
                    Err(error) => warn(format!(
                        "port {port}: {error}; the schema registry is only at {registry}"
                    )),
                }
            }
        }
    }

    fn release_claimed_ports(&mut self) {
        for released in self
            .forwarders
            .extract_if(.., |it| ports::is_claimed(it.port))
        {
            let (port, target) = (released.port, released.target);
            report(&format!(
                "another cluster takes port {port}; the schema registry stays on port {target}"
            ));
        }
    }

    fn running(&mut self) -> impl Iterator<Item = (&Node, &mut Process)> {
        self.nodes
            .iter_mut()
            .filter_map(|(node, state)| match state {
                State::Running(process) => Some((&*node, process)),
                State::RestartsAt(_) => None,
            })
    }

    fn all_are_ready(&mut self) -> Result<bool, Failure> {
        let mut all = true;
        for (node, process) in self.running() {
            if let Some(status) = process.exit_status() {
                let what = format!("node {} failed to start ({status})", node.id);
                return Err(Failure::new(what).advise("its log above says why"));
            }
            all &= process.is_ready();
        }
        Ok(all)
    }

    fn announce(&mut self, directory: &Directory, json: bool) -> Result<(), Failure> {
        let mut table = Table::new(&[">NODE", ">PID", "ADDRESS", "CONSOLE", "SCHEMA REGISTRY"]);
        let (mut addresses, mut documents) = (Vec::new(), Vec::<Value>::new());
        let token = self.token.clone();
        for (node, process) in self.running() {
            let (pid, address) = (process.pid(), node.address.to_string());
            let console = node.console.as_ref().map(|it| format!("http://{it}"));
            let link = console.as_ref().map(|origin| token.link(origin));
            let registry = node.registry.as_ref().map(|it| format!("http://{it}"));
            documents.push(json!({
                "id": node.id, "pid": pid, "address": address, "console": console, "console_link": link,
                "schema_registry": registry,
            }));
            table.row([
                node.id.to_string(),
                pid.to_string(),
                address.clone(),
                or_none(link),
                or_none(registry),
            ]);
            addresses.push(address);
        }
        let (bootstrap, path) = (addresses.join(","), directory.path.display().to_string());
        let mut out = Out::new(json);
        if json {
            out.object(&json!({"bootstrap": bootstrap, "directory": path, "nodes": documents}))?;
            return out.flush();
        }
        let fate = if directory.is_temporary {
            "removes"
        } else {
            "keeps"
        };
        out.line("")?;
        out.table(&table)?;
        out.line("")?;
        out.line(format!("export MILLSTREAM_BOOTSTRAP_SERVER={bootstrap}"))?;
        out.line("")?;
        out.line(format!(
            "The cluster is ready. Ctrl-C stops it and {fate} {path}"
        ))?;
        out.flush()
    }

    fn restart_ended_nodes(&mut self) -> Result<(), Failure> {
        for (node, state) in &mut self.nodes {
            match state {
                State::Running(process) => {
                    if let Some(status) = process.exit_status() {
                        *state = State::RestartsAt(Deadline::after(RESTART_DELAY));
                        let (id, seconds) = (node.id, RESTART_DELAY.as_secs());
                        report(&format!(
                            "node {id} ended ({status}); restarting it in {seconds} s"
                        ));
                    }
                }
                State::RestartsAt(deadline) if deadline.left().is_none() => {
                    let process = Process::start(node, &self.options, &self.token, &self.is_quiet)
                        .map_err(start_failure)?;
                    report(&format!("node {} is process {}", node.id, process.pid()));
                    *state = State::Running(process);
                }
                State::RestartsAt(_) => {}
            }
        }
        Ok(())
    }

    /// Shuts the nodes down cleanly, unless another signal comes first.
    fn stop(mut self) -> Result<(), Failure> {
        report("stopping; another Ctrl-C kills the nodes");
        self.forwarders.clear();
        // A node that is still starting may be waiting for its peers, deaf to SIGTERM. Dropping it kills it.
        self.nodes.retain_mut(|(_, state)| match state {
            State::Running(process) => process.is_ready(),
            State::RestartsAt(_) => false,
        });
        self.running().for_each(|(_, process)| process.terminate());
        let echo = Deadline::after(SIGNAL_ECHO);
        while self
            .running()
            .any(|(_, process)| process.exit_status().is_none())
        {
            if self.signals.recv_timeout(POLL).is_ok() && echo.left().is_none() {
                return Err(Failure::new("killed the nodes before they had shut down"));
            }
        }
        for (node, process) in self.running() {
            if let Some(status) = process.exit_status().filter(|status| !status.success()) {
                return Err(Failure::new(format!(
                    "node {} did not stop cleanly ({status})",
                    node.id
                )));
            }
        }
        Ok(())
    }
}

/// Turns SIGINT, SIGTERM and SIGHUP into messages. Call it before any other thread starts.
fn stop_signals() -> io::Result<Receiver<()>> {
    let mut signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM]);
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    // Linux queues a blocked signal even if it is ignored.
    if !procfs::ignores_hangup(&status) {
        signals.add(Signal::SIGHUP);
    }
    signals.thread_block()?;
    let (sender, receiver) = channel();
    thread::Builder::new()
        .name("signals".into())
        .spawn(move || while signals.wait().is_ok() && sender.send(()).is_ok() {})?;
    Ok(receiver)
}

/// Unlike `eprintln!`, survives a closed terminal, so that the cleanup still runs.
fn report(message: &str) {
    let _ = io::stderr().write_all(format!("millstream: {message}\n").as_bytes());
}

fn start_failure(error: io::Error) -> Failure {
    Failure::new(format!("cannot start a node: {error}"))
}

fn shared_property(text: &str) -> Result<(String, String), String> {
    let (key, value) = key_value(text)?;
    // An empty address turns every registry off.
    if PER_NODE.contains(&key.as_str()) || key == layout::REGISTRY && !value.is_empty() {
        return Err(format!(
            "{key} is set for each node: use --port and --dir, or edit the files in --dir"
        ));
    }
    Ok((key, value))
}
