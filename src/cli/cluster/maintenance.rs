//! `cluster maintenance`: brokers that keep replicating, but lead only the partitions that no other replica can lead.
//!
//! The mode is a list among the cluster's dynamic defaults. Apache Kafka's controllers and those of earlier releases
//! would store such a setting and ignore it, but they refuse APPEND and SUBTRACT for a name that they do not know as a
//! list. So it is only ever changed by those operations, and their success shows that the active controller obeys it.

use super::health::{impatient_client, observe};
use crate::client::{Client, Connect, Deadline, Snapshot, To, accepted, required, resource};
use crate::failure::Failure;
use crate::output::{Out, Table, list, plural};
use clap::{Args, Subcommand};
use millstream_client::internal::{ConfigChange, MAINTENANCE, Marks};
use millstream_doctor::internal::{Led, name_partitions, nodes_are};
use millstream_doctor::{Finding, Tool};
use serde_json::{Value, json};
use std::thread::sleep;
use std::time::Duration;

/// Between two looks at a broker's leaders.
const PAUSE: Duration = Duration::from_millis(250);

/// Lists the brokers in maintenance, which replicate but do not lead, or changes that mode.
#[derive(Args)]
pub(super) struct Maintenance {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Lists the brokers in maintenance, and how many partitions they still lead.
    List,
    /// Takes the leadership off a broker, and waits until that is done. The mode outlasts restarts.
    ///
    /// The broker keeps leading partitions that have no other in-sync replica. Exits with 3 if the cluster is not
    /// healthy, apart from this broker's full disk, or another broker is in maintenance.
    Enable {
        /// The broker's id.
        #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
        id: i32,

        /// Even if the broker is unknown, another one is in maintenance, or the cluster is not healthy.
        #[arg(long)]
        force: bool,
    },
    /// Lets a broker lead again.
    Disable {
        /// The broker's id.
        #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
        id: i32,
    },
}

impl Maintenance {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let (mut client, mut out) = (Client::new(connect), Out::new(connect.json));
        match self.command.unwrap_or(Command::List) {
            Command::List => show(&mut client, &mut out)?,
            Command::Enable { id, force } => enable(&mut client, &mut out, id, force)?,
            Command::Disable { id } => disable(&mut client, &mut out, id)?,
        }
        out.flush()
    }
}

/// The brokers in maintenance, ascending.
fn brokers(client: &mut Client) -> Result<Vec<i32>, Failure> {
    Ok(load_marks(client, &mut Snapshot::default())?
        .maintenance
        .clone())
}

/// Fails unless the broker shows which brokers are in maintenance.
pub(super) fn load_marks<'a>(
    client: &mut Client,
    snapshot: &'a mut Snapshot,
) -> Result<&'a Marks, Failure> {
    let marks = required(snapshot.load_marks(client), "the cluster's settings")?;
    match marks.is_maintenance_hidden {
        true => Err(unsupported()),
        false => Ok(marks),
    }
}

fn alter(
    client: &mut Client,
    change: ConfigChange<'_>,
    validate_only: bool,
) -> Result<(), Failure> {
    let changes = [(MAINTENANCE, change)];
    let outcome = client.alter_configs(To::Any, resource::BROKER, "", &changes, validate_only)?;
    let names_setting = |message: &str| message.contains(MAINTENANCE);
    match !outcome.code.is_none() && outcome.message.as_deref().is_some_and(names_setting) {
        true => Err(unsupported()),
        false => accepted(outcome, "the cluster's settings"),
    }
}

fn unsupported() -> Failure {
    Failure::new(
        "maintenance mode is not supported: the active controller or the bootstrap broker is Apache Kafka or an earlier \
         release of Millstream",
    )
    .advise("a broker also hands over its partitions when it gets SIGTERM")
}

/// Waits until the bootstrap broker shows the committed change, and returns the brokers in maintenance.
fn await_mode(client: &mut Client, id: i32, is_enabled: bool) -> Result<Vec<i32>, Failure> {
    let is_stale = |ids: &Vec<i32>| ids.contains(&id) != is_enabled;
    let ids = Deadline::after(client.timeout()).retry(|| brokers(client), is_stale)?;
    match is_stale(&ids) {
        true => Err(Failure::new(
            "the change is committed, but the bootstrap broker does not show it",
        )
        .advise("run the command again")),
        false => Ok(ids),
    }
}

fn enable(client: &mut Client, out: &mut Out, id: i32, force: bool) -> Result<(), Failure> {
    let element = id.to_string();
    alter(client, ConfigChange::Append(&element), true)?;
    let before = brokers(client)?;
    let is_checked = !force && !before.contains(&id);
    if is_checked {
        expect_registered(client, id)?;
        expect_alone(id, before)?;
        expect_healthy(client.options(), id)?;
    }
    alter(client, ConfigChange::Append(&element), false)?;
    let after = await_mode(client, id, true)?;
    // Of two commands that have passed the checks at the same time, the later one sees both brokers.
    if is_checked && let Err(failure) = expect_alone(id, after) {
        alter(client, ConfigChange::Subtract(&element), false)?;
        return Err(failure);
    }
    let led = drain(client, out, id)?;
    if out.json {
        return out.document(&document(&led, id));
    }
    out.line(match led.kept.len() {
        0 => format!("broker {id} is in maintenance and leads no partition"),
        count => format!(
            "broker {id} is in maintenance, but leads {count} {} that no other replica can lead: {}",
            plural(count as u64, "partition"),
            name_partitions(&led.kept),
        ),
    })
}

fn expect_registered(client: &mut Client, id: i32) -> Result<(), Failure> {
    let brokers = client.cluster()?.brokers;
    let mut ids: Vec<i32> = brokers.iter().map(|broker| broker.broker_id).collect();
    ids.sort_unstable();
    match ids.contains(&id) {
        true => Ok(()),
        false => Err(Failure::missing(format!("there is no broker {id}"))
            .advise(format!("the brokers are {}", list(&ids)))),
    }
}

fn expect_alone(id: i32, mut in_maintenance: Vec<i32>) -> Result<(), Failure> {
    in_maintenance.retain(|other| *other != id);
    if in_maintenance.is_empty() {
        return Ok(());
    }
    let others = nodes_are("broker", &in_maintenance);
    Err(
        Failure::not_safe(format!("{others} already in maintenance"))
            .advise("disable that first, or use --force"),
    )
}

fn expect_healthy(connect: &Connect, id: i32) -> Result<(), Failure> {
    let mut status = observe(&mut impatient_client(connect))?;
    status.to_drain = Some(id);
    let mut reasons = status.findings(Tool::Maintenance);
    reasons.retain(|it| it.severity.is_unhealthy());
    if reasons.is_empty() {
        return Ok(());
    }
    let messages = Vec::from_iter(reasons.iter().map(Finding::summary));
    let why = format!("the cluster is not healthy: {}", messages.join("; "));
    Err(Failure::not_safe(why)
        .advise("wait with `millstream cluster health --wait`, or use --force"))
}

/// Waits until the broker leads only what it must. Fails if no leader moves for the client's timeout.
fn drain(client: &mut Client, out: &mut Out, id: i32) -> Result<Led, Failure> {
    let (mut fewest, mut deadline) = (usize::MAX, Deadline::after(client.timeout()));
    loop {
        let mut snapshot = Snapshot::default();
        if !load_marks(client, &mut snapshot)?.maintenance.contains(&id) {
            return Err(Failure::new(format!(
                "the maintenance of broker {id} was disabled meanwhile"
            )));
        }
        client.load_topics(&mut snapshot)?;
        let led = Led::by(id, &snapshot);
        let left = led.movable.len();
        if left == 0 {
            return Ok(led);
        }
        if left < fewest {
            (fewest, deadline) = (left, Deadline::after(client.timeout()));
            if !out.json {
                out.line(format!("{left} {} to move", plural(left as u64, "leader")))?;
                out.flush()?;
            }
        } else if deadline.left().is_none() {
            // A controller of an earlier release may have taken over.
            alter(client, ConfigChange::Append(&id.to_string()), true)?;
            let named = name_partitions(&led.movable);
            return Err(Failure::new(format!(
                "broker {id} is in maintenance, but still leads {named}"
            ))
            .advise(
                "see `millstream cluster health`, and run this command again to keep waiting",
            ));
        }
        sleep(PAUSE);
    }
}

fn disable(client: &mut Client, out: &mut Out, id: i32) -> Result<(), Failure> {
    let mut snapshot = Snapshot::default();
    let mut elements = load_marks(client, &mut snapshot)?
        .maintenance_elements(id)
        .join(",");
    let changed = !elements.is_empty();
    if !changed {
        expect_registered(client, id)?;
        // The bootstrap broker may not show a recent `enable` yet.
        elements = id.to_string();
    }
    alter(client, ConfigChange::Subtract(&elements), false)?;
    await_mode(client, id, false)?;
    match (out.json, changed) {
        (true, _) => out.document(&json!({"broker": id, "changed": changed})),
        (false, true) => out.line(format!("broker {id} is no longer in maintenance")),
        (false, false) => out.line(format!("broker {id} is not in maintenance")),
    }
}

fn show(client: &mut Client, out: &mut Out) -> Result<(), Failure> {
    let mut snapshot = Snapshot::default();
    load_marks(client, &mut snapshot)?;
    client.load_topics(&mut snapshot)?;
    let ids = snapshot.in_maintenance();
    let all = ids.iter().map(|id| (*id, Led::by(*id, &snapshot)));
    if out.json {
        let documents: Vec<Value> = all.map(|(id, led)| document(&led, id)).collect();
        return out.document(&json!({"brokers": documents}));
    }
    if ids.is_empty() {
        return out.line("no broker is in maintenance");
    }
    let mut table = Table::new(&[">BROKER", "STATE", ">LEADS", "CANNOT-MOVE"]);
    for (id, led) in all {
        let kept = match led.kept.is_empty() {
            true => "-".to_owned(),
            false => name_partitions(&led.kept),
        };
        let (state, leads) = (state(&led).to_owned(), led.count().to_string());
        table.row([id.to_string(), state, leads, kept]);
    }
    out.table(&table)
}

fn state(led: &Led) -> &'static str {
    match led.movable.is_empty() {
        true => "drained",
        false => "draining",
    }
}

fn document(led: &Led, id: i32) -> Value {
    let kept = led.kept.iter();
    let kept = kept.map(|(topic, index)| json!({"topic": topic, "partition": index}));
    json!({
        "broker": id,
        "state": state(led),
        "leads": led.count(),
        "cannot_move": Value::from_iter(kept),
    })
}
