//! `bench worker`: runs a part of the load for one coordinator at a time.
//!
//! The load ends with the coordinator's connection: when that closes, or is silent for the coordinator's `--timeout`.

use super::channel::{Channel, Token};
use super::protocol::{
    Command, ENTRIES_PER_RESPONSE, Greeting, Job, OPENING_BYTES_MAX, REQUEST_BYTES_MAX,
    RESPONSE_BYTES_MAX, Reply, Request, Response, TIME_NS_MAX, Terms, VERSION, security_protocol,
};
use crate::cluster::Cluster;
use crate::generator::{ClockOffset, Control, Generator, Portion};
use crate::ledger::Entry;
use crate::settings::Rate;
use crate::units::RATE_MIN;
use crate::workload::{Plan, named_servers};
use crate::{Environment, Properties, ReportApplied, Result, host, print, progress};
use millstream_client::clock::now_ns;
use millstream_client::{ClientSecurity, Config};
use std::cell::RefCell;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

/// Bounds the threads that peers without the token can occupy. Further connections are closed at once.
const CONNECTIONS_MAX: usize = 64;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves until the process is ended.
pub(crate) fn serve(
    address: &str,
    token: Token,
    environment: &Environment,
    report_applied: Option<ReportApplied<'_>>,
) -> Result<()> {
    let server = Server::new(token, environment, report_applied)?;
    let listener = TcpListener::bind(address)
        .map_err(|error| format!("failed to listen on {address}: {error}"))?;
    let address = listener.local_addr()?;
    print(&match environment.json {
        true => format!("{}\n", serde_json::json!({ "listening": address })),
        false => format!("listening on {address}\n"),
    })?;
    let (server, connections) = (Arc::new(server), Arc::default());
    loop {
        let spawned = listener.accept().and_then(|(stream, peer)| {
            if let Some(permit) = Permit::acquire(&connections, CONNECTIONS_MAX) {
                let server = server.clone();
                std::thread::Builder::new()
                    .name("coordinator".into())
                    .spawn(move || {
                        if let Err(error) = server.converse(stream, peer) {
                            progress(&format!("dropped the connection from {peer}: {error}"));
                        }
                        drop(permit);
                    })?;
            }
            Ok(())
        });
        if let Err(error) = spawned {
            progress(&format!("warning: failed to accept a connection: {error}"));
            std::thread::sleep(ACCEPT_BACKOFF);
        }
    }
}

/// One of a limited number of slots.
struct Permit(Arc<AtomicUsize>);

impl Permit {
    fn acquire(taken: &Arc<AtomicUsize>, limit: usize) -> Option<Permit> {
        let permit = Permit(taken.clone());
        (taken.fetch_add(1, SeqCst) < limit).then_some(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

/// The worker's own settings. Its servers and client id, if any, override the coordinator's.
struct Server {
    token: Token,
    handshake_timeout: Duration,
    bootstrap: Vec<String>,
    client_id: Option<String>,
    security: ClientSecurity,
    security_protocol: String,
    runs: Arc<AtomicUsize>,
}

impl Server {
    fn new(
        token: Token,
        environment: &Environment,
        report_applied: Option<ReportApplied<'_>>,
    ) -> Result<Server> {
        let (properties, applied) = (&environment.properties, RefCell::new(Vec::new()));
        let security = ClientSecurity::with_kerberos(&|name| {
            applied.borrow_mut().push(name.to_owned());
            properties.get(name).cloned()
        })?;
        if let Some(report_applied) = report_applied {
            report_applied(&applied.borrow());
        }
        let bootstrap = named_servers(environment, properties);
        if security.sasl.is_some() && bootstrap.is_empty() {
            return Err("a worker with a login needs its own --bootstrap-server, so that no coordinator can send the login elsewhere".into());
        }
        Ok(Server {
            token,
            handshake_timeout: environment.timeout,
            bootstrap,
            client_id: environment
                .client_id
                .clone()
                .or(properties.get("client.id").cloned()),
            security,
            security_protocol: security_protocol(properties),
            runs: Arc::default(),
        })
    }

    fn converse(&self, stream: TcpStream, peer: SocketAddr) -> Result<()> {
        let mut channel = Channel::accept(stream, &self.token, self.handshake_timeout)?;
        let permit = Permit::acquire(&self.runs, 1);
        let greeting = Greeting {
            version: VERSION.into(),
            is_busy: permit.is_none(),
            machine: host::facts(),
        };
        channel.send(&greeting, OPENING_BYTES_MAX)?;
        let permit = permit.ok_or("another run is in progress")?;
        let Terms {
            portion,
            timeout_ms,
        } = channel.receive(OPENING_BYTES_MAX)?;
        if portion.index >= portion.count {
            return Err("the portion of the load is out of range".into());
        }
        channel.set_timeout(Duration::from_millis(timeout_ms.into()));
        progress(&format!(
            "serving {peer} as worker {} of {}",
            portion.index + 1,
            portion.count
        ));
        let mut session = Session {
            server: self,
            portion,
            clock: ClockOffset::default(),
            run: None,
        };
        let closed = session.obey(&mut channel);
        if let Some(mut run) = session.run {
            Box::new(run.generator).close(&mut run.cluster.admin);
        }
        // The coordinator may begin its next run as soon as it has the response.
        drop(permit);
        let received_ns = closed?;
        progress(&format!("finished the run of {peer}"));
        respond(&mut channel, received_ns, Ok(Reply::Done))
    }

    fn plan(&self, job: &Job) -> Result<Plan> {
        if job.security_protocol != self.security_protocol {
            return Err(format!(
                "its security.protocol is {}, but the coordinator's is {}; start it with its own --command-config",
                self.security_protocol, job.security_protocol
            ).into());
        }
        let (settings, payloads) = job.load()?;
        let bootstrap = if self.bootstrap.is_empty() {
            &job.bootstrap
        } else {
            &self.bootstrap
        };
        if bootstrap.is_empty() {
            return Err("the job names no broker".into());
        }
        Ok(Plan {
            name: String::new(),
            settings,
            arguments: Vec::new(),
            shown: Properties::new(),
            payloads: Arc::new(payloads),
            epoch_ns: job.epoch_ns,
            bootstrap: bootstrap.clone(),
            client: Config {
                client_id: self.client_id.as_ref().unwrap_or(&job.client_id).clone(),
                timeout: Duration::from_millis(job.timeout_ms.max(1).into()),
                security: self.security.clone(),
            },
            properties: Properties::new(),
            notes: Vec::new(),
            is_repeated: false,
            needs_new_topics: false,
        })
    }
}

fn respond(channel: &mut Channel, received_ns: u64, reply: Result<Reply>) -> Result<()> {
    let response = Response {
        received_ns,
        answered_ns: now_ns(),
        reply: reply.map_err(|error| error.to_string()),
    };
    channel.send(&response, RESPONSE_BYTES_MAX)
}

/// The state for one coordinator.
struct Session<'a> {
    server: &'a Server,
    portion: Portion,
    clock: ClockOffset,
    run: Option<Run>,
}

impl Session<'_> {
    /// Returns the time at which [`Command::Close`] arrived, without responding to it.
    fn obey(&mut self, channel: &mut Channel) -> Result<u64> {
        loop {
            let request: Request<Command> = channel.receive(REQUEST_BYTES_MAX)?;
            let received_ns = now_ns();
            self.clock.set(request.clock_offset_ns);
            let reply = match (request.command, &mut self.run) {
                (Command::Close, _) => return Ok(received_ns),
                (command, Some(run)) => run.handle(command, &self.clock),
                (Command::Start(job), None) => self.start(*job),
                (Command::Heartbeat, None) => Ok(Reply::Done),
                (_, None) => Err("the run has not started".into()),
            };
            respond(channel, received_ns, reply)?;
        }
    }

    fn start(&mut self, job: Job) -> Result<Reply> {
        let mut plan = self.server.plan(&job)?;
        // An unreachable cluster must be reported before the coordinator gives up on this worker.
        let timeout = plan.client.timeout;
        plan.client.timeout = timeout / 2;
        let cluster = Cluster::attach(&plan, &job.cluster_id, job.run_id, job.topics)?;
        plan.client.timeout = timeout;
        let generator = Generator::start(&plan, &cluster, self.portion, &self.clock)?;
        self.run = Some(Run {
            generator,
            cluster,
            start_ns: now_ns(),
            entries: None,
        });
        Ok(Reply::Done)
    }
}

struct Run {
    generator: Generator,
    cluster: Cluster,
    /// Of the current schedule.
    start_ns: u64,
    /// The ledger entries that the coordinator has yet to fetch, once it has begun.
    entries: Option<Box<dyn Iterator<Item = Entry>>>,
}

impl Run {
    fn handle(&mut self, command: Command, clock: &ClockOffset) -> Result<Reply> {
        let generator = &mut self.generator;
        let reply = match command {
            Command::Heartbeat => Reply::Done,
            Command::Start(_) | Command::Close => return Err("the run has already started".into()),
            Command::Reset => {
                generator.stop_at(0);
                generator.reset();
                Reply::Done
            }
            Command::Produce {
                rate,
                end,
                start_ns,
            } => {
                let start_ns = clock.to_local(start_ns);
                if start_ns > TIME_NS_MAX || rate.is_some_and(|rate| rate < RATE_MIN) {
                    return Err("the schedule is out of range".into());
                }
                self.start_ns = start_ns;
                generator.schedule(rate.map_or(Rate::Unlimited, Rate::PerSecond), end, start_ns);
                Reply::Done
            }
            Command::Stop { after_ns } => {
                generator.stop_at(self.start_ns.saturating_add(after_ns));
                Reply::Done
            }
            Command::Abandon => Reply::Abandoned(generator.abandon()),
            Command::PauseConsumers(is_paused) => {
                generator.pause_consumers(is_paused);
                Reply::Done
            }
            Command::HasConsumed(offsets) => {
                let mut topics = self.cluster.topics.iter().enumerate();
                if topics.any(|(index, topic)| {
                    offsets.get(index).map_or(0, Vec::len) < topic.start_offsets.len()
                }) {
                    return Err("the end offsets do not cover all partitions".into());
                }
                Reply::HasConsumed(generator.has_consumed(offsets.into()))
            }
            Command::Sample => Reply::Sample(Box::new(generator.take_sample())),
            Command::Status => Reply::Status(generator.status()),
            Command::LastRetriedError => Reply::LastRetriedError(generator.last_retried_error()),
            Command::Ledgers => {
                let entries = self
                    .entries
                    .get_or_insert_with(|| Box::new(generator.take_ledgers().into_entries()));
                Reply::Ledgers(entries.take(ENTRIES_PER_RESPONSE).collect())
            }
        };
        generator.check().map(|()| reply)
    }
}
