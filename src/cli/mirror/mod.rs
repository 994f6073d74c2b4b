//! `millstream mirror`: copies of another cluster's topics that keep their offsets.

mod define;
mod moves;
mod status;

use crate::client::{Client, Connect};
use crate::failure::{Failure, warn};
use crate::output::Out;
use clap::{Args, Subcommand};
use millstream_client::Error;
use millstream_client::internal::Deadline;
use millstream_mirror::{Job, MirrorStatus, Outcome, Statuses, Task, statuses};
use std::thread::sleep;
use std::time::Duration;

/// Between two requests for a status.
const PAUSE: Duration = Duration::from_millis(200);

/// Copies topics from another cluster with their offsets, and moves applications over.
#[derive(Args)]
pub(super) struct Mirror {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Create(define::Create),
    Alter(define::Alter),
    #[command(alias = "list", alias = "describe")]
    Status(status::Status),
    /// Stops copying. The topics stay read-only.
    Pause {
        /// The mirror.
        name: String,
    },
    /// Copies again after a pause, or after an interrupted promotion or failover.
    Resume {
        /// The mirror.
        name: String,
    },
    Verify(moves::Verify),
    Accept(moves::Accept),
    Promote(moves::Promote),
    Failover(moves::Failover),
    Delete(define::Delete),
}

impl Mirror {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (client, out) = (
            &mut Client::new(&self.connect),
            &mut Out::new(self.connect.json),
        );
        let result = match self.command {
            Command::Create(create) => create.run(client, out),
            Command::Alter(alter) => alter.run(client, out),
            Command::Status(status) => status.run(client, out),
            Command::Pause { name } => define::pause(client, &name, out),
            Command::Resume { name } => define::resume(client, &name, out),
            Command::Verify(verify) => verify.run(client, out),
            Command::Accept(accept) => accept.run(client, out),
            Command::Promote(promote) => promote.run(client, out),
            Command::Failover(failover) => failover.run(client, out),
            Command::Delete(delete) => delete.run(client, out),
        };
        out.flush()?;
        result
    }
}

fn all_mirrors(client: &mut Client) -> Result<Statuses, Failure> {
    statuses(client).map_err(|error| match error {
        Error::Closed { api: Some(api), .. } if api.0 > 10_000 => {
            Failure::from(error).advise("Apache Kafka and Millstream 0.1.3 have no mirrors; run this against the copy's cluster")
        }
        error => error.into(),
    })
}

fn mirror(client: &mut Client, name: &str) -> Result<MirrorStatus, Failure> {
    let found = all_mirrors(client)?.take(name);
    found
        .map_err(|why| Failure::missing(why).advise("`millstream mirror status` lists the mirrors"))
}

/// Waits until the broker that the client sticks to has a change, so that the next command sees it.
fn await_change(
    client: &mut Client,
    name: &str,
    has_changed: impl Fn(Option<&MirrorStatus>) -> bool,
) -> Result<(), Failure> {
    let deadline = Deadline::after(client.timeout());
    while !has_changed(all_mirrors(client)?.take(name).ok().as_ref()) && deadline.back_off() {}
    Ok(())
}

/// Has a broker run a task, and shows its progress on stderr. With `limit` it is given up after that time.
fn run_task(
    client: &mut Client,
    node: i32,
    task: Task,
    limit: Option<Duration>,
) -> Result<Outcome, Failure> {
    let job = Job::start(client, node, task)?;
    let (deadline, mut shown) = (
        limit.map(Deadline::after),
        (String::new(), Deadline::after(Duration::ZERO)),
    );
    loop {
        let status = job
            .poll(client)
            .map_err(|error| Failure::from(error).advise("run the command again"))?;
        if let Some(result) = status.result {
            return result.map_err(Failure::new);
        }
        // Past its waiting phase a job may be changing the mirror, so the timeout does not apply.
        if deadline.is_some_and(|it| it.left().is_none()) && status.progress.starts_with("waiting")
        {
            return Err(Failure::not_safe(format!("gave up {}", status.progress))
                .advise("the mirror goes on copying"));
        }
        if status.progress != shown.0 && shown.1.left().is_none() {
            eprintln!("{}", crate::text::for_terminal(&status.progress));
            shown = (status.progress, Deadline::after(10 * PAUSE));
        }
        sleep(PAUSE);
    }
}

/// The broker that coordinates a mirror.
fn coordinator(status: &MirrorStatus) -> Result<i32, Failure> {
    status.version_warning.iter().for_each(warn);
    status
        .coordinator
        .ok_or_else(|| Failure::connection("no broker of the cluster is active"))
}
