//! `cluster balance`: the plan and the progress of the controller's balancer, and its switch.

use crate::client::{Client, Connect, To, accepted, resource};
use crate::failure::Failure;
use crate::output::{Out, Table, list, or_none, plural, size};
use clap::Args;
use millstream::wire::ErrorCode;
use millstream_client::clock::now_ns;
use millstream_client::internal::{
    BalancerStatus, BrokerBalance, BrokerShare, ConfigChange, PartitionMove,
};
use std::thread::sleep;
use std::time::Duration;

/// Between two requests for the status.
pub(super) const PAUSE: Duration = Duration::from_millis(250);
/// The attempts within which a new controller must answer.
const FAILURES_MAX: u32 = 10;
/// How long a command waits for the first plan.
const STARTING_PAUSES_MAX: u32 = 120;
/// Brokers report their copies with their heartbeats, so a shorter time shows no rate.
const RATE_INTERVAL_MIN: Duration = Duration::from_secs(4);
/// The moves that a table lists.
const MOVES_SHOWN: usize = 20;

/// Shows what the balancer does, or what it would do while it is disabled.
///
/// The balancer runs in the controller. It fills new brokers, evens bytes and leaders, drains full disks, repairs rack
/// violations, and rebuilds the replicas of lost brokers.
#[derive(Args)]
pub(super) struct Balance {
    /// Enable the balancer. It stays enabled after this command.
    #[arg(long, conflicts_with = "disable")]
    enable: bool,

    /// Disable the balancer, and cancel its copies except those of a decommission.
    #[arg(long)]
    disable: bool,

    /// Show the progress until nothing is left to move. Ctrl-C leaves the balancer running.
    #[arg(long)]
    wait: bool,
}

impl Balance {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let mut out = Out::new(connect.json);
        let is_switched = self.enable || self.disable;
        let dry_run = !is_switched && !self.wait;
        // Other controllers would accept the setting and ignore it.
        let mut status = describe(&mut client, dry_run)?;
        if is_switched {
            let change = ConfigChange::Set(if self.enable { "true" } else { "false" });
            set_defaults(&mut client, &[("millstream.balancer.enable", change)])?;
        }
        if is_switched || status.state == "starting" {
            status = settled(&mut client, dry_run)?;
        }
        let mut progress = Progress::default();
        while self.wait
            && !["balanced", "off"].contains(&&*status.state)
            && !status.is_as_even_as_disks_allow
        {
            let line = summary(&status) + &progress.time_left(status.bytes_to_copy, now_ns());
            progress.show(&mut out, line, &status, |_| true)?;
            sleep(PAUSE);
            status = settled(&mut client, false)?;
        }
        if out.json {
            out.document(&serde_json::to_value(&status).expect("its keys are strings"))?;
        } else if self.disable {
            out.line("the balancer is off")?;
        } else {
            show(&mut out, &status, dry_run)?;
        }
        out.flush()
    }
}

pub(super) fn describe(client: &mut Client, dry_run: bool) -> Result<BalancerStatus, Failure> {
    let outcome = client.describe_balancer(dry_run).map_err(|error| {
        let is_closed = matches!(error, millstream_client::Error::Closed { .. });
        match Failure::from(error) {
            failure if is_closed => {
                failure.advise("Apache Kafka and older releases of Millstream have no balancer")
            }
            failure => failure,
        }
    })?;
    if outcome.code == ErrorCode::REQUEST_TIMED_OUT {
        return Err(Failure::connection("no controller of the cluster answers"));
    }
    let is_unsupported = outcome.code == ErrorCode::UNSUPPORTED_VERSION;
    accepted(outcome, "the balancer").map_err(|failure| match is_unsupported {
        true => failure.advise("use `millstream cluster move`"),
        false => failure,
    })
}

/// Repeats a step through a failover of the broker or of the controller.
pub(super) fn retry<T>(mut step: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 1..FAILURES_MAX {
        match step() {
            Err(failure) if failure.is_unreachable() => sleep(4 * PAUSE),
            result => return result,
        }
    }
    step()
}

/// The status once there is a plan.
pub(super) fn settled(client: &mut Client, dry_run: bool) -> Result<BalancerStatus, Failure> {
    let mut pauses = 0;
    loop {
        let status = retry(|| describe(client, dry_run))?;
        if status.state != "starting" || pauses == STARTING_PAUSES_MAX {
            return Ok(status);
        }
        sleep(PAUSE);
        pauses += 1;
    }
}

/// Changes dynamic defaults of the cluster.
pub(super) fn set_defaults(
    client: &mut Client,
    changes: &[(&str, ConfigChange<'_>)],
) -> Result<(), Failure> {
    let outcome = client.alter_configs(To::Any, resource::BROKER, "", changes, false)?;
    accepted(outcome, changes[0].0)
}

/// Prints progress for people: a line every two seconds at most, and each reason to wait when it appears.
#[derive(Default)]
pub(super) struct Progress {
    line: String,
    calls_until_line: u32,
    reasons: Vec<String>,
    /// The most bytes that were left to copy, and the last time at which they were, in ns.
    peak: (u64, u64),
}

impl Progress {
    /// The end of a line with the time that is left at the rate so far. It is empty until there is a rate.
    pub(super) fn time_left(&mut self, bytes_left: u64, now_ns: u64) -> String {
        if bytes_left >= self.peak.0 {
            self.peak = (bytes_left, now_ns);
        }
        let copied = self.peak.0 - bytes_left;
        let elapsed = Duration::from_nanos(now_ns - self.peak.1);
        if bytes_left == 0 || elapsed < RATE_INTERVAL_MIN {
            return String::new();
        }
        match elapsed.as_secs_f64() * bytes_left as f64 / copied as f64 {
            seconds @ ..120.0 => format!("; about {:.0} s to go", seconds.ceil()),
            seconds @ ..7_200.0 => format!("; about {:.0} min to go", seconds / 60.0),
            seconds => format!("; about {:.1} h to go", seconds / 3_600.0),
        }
    }

    pub(super) fn show(
        &mut self,
        out: &mut Out,
        line: String,
        status: &BalancerStatus,
        is_relevant: impl Fn(&PartitionMove) -> bool,
    ) -> Result<(), Failure> {
        if out.json {
            return Ok(());
        }
        self.calls_until_line = self.calls_until_line.saturating_sub(1);
        if self.calls_until_line == 0 && line != self.line {
            out.line(&line)?;
            (self.line, self.calls_until_line) = (line, 8);
        }
        let known = std::mem::take(&mut self.reasons);
        for waiting in status.moves.iter().filter(|it| is_relevant(it)) {
            let Some(reason) = waiting
                .reason
                .as_ref()
                .filter(|it| !self.reasons.contains(it))
            else {
                continue;
            };
            if !known.contains(reason) {
                out.line(format!(
                    "{}-{} waits: {reason}",
                    waiting.topic, waiting.partition
                ))?;
            }
            self.reasons.push(reason.clone());
        }
        out.flush()
    }
}

fn summary(status: &BalancerStatus) -> String {
    let mut parts = Vec::new();
    if status.replica_moves + status.leader_moves > 0 {
        parts.push(totals(status));
    }
    parts.extend(status.reason.clone());
    match parts.is_empty() {
        true => status.state.clone(),
        false => format!("{}: {}", status.state, parts.join("; ")),
    }
}

fn totals(status: &BalancerStatus) -> String {
    let (replicas, leaders) = (status.replica_moves, status.leader_moves);
    format!(
        "{replicas} {} with {} to copy, {leaders} {} to change",
        plural(replicas, "replica"),
        size(status.bytes_to_copy),
        plural(leaders, "leader")
    )
}

fn show(out: &mut Out, status: &BalancerStatus, dry_run: bool) -> Result<(), Failure> {
    out.line(format!("the balancer is {}", summary(status)))?;
    if let Some(rate) = status.throttle_bytes_per_second {
        let ms = |us: Option<u64>| or_none(us.map(|us| format!("{:.1}", us as f64 / 1e3)));
        out.line(format!(
            "each broker may copy {}/s; the producers' p99 is {} ms, and {} ms without copies",
            size(rate),
            ms(status.produce_p99_us),
            ms(status.baseline_p99_us)
        ))?;
    }
    if status.state == "starting" || status.state == "off" && !dry_run {
        return Ok(());
    }
    out.line("")?;
    out.table(&brokers(status))?;
    if !status.moves.is_empty() {
        out.line("")?;
        out.table(&moves(status))?;
    }
    let omitted = status.moves.len().saturating_sub(MOVES_SHOWN) as u64 + status.moves_omitted;
    if omitted > 0 {
        out.line(format!("and {omitted} more"))?;
    }
    if !status.enabled && dry_run {
        let mut states = status.brokers.iter().map(|it| it.state.as_str());
        out.line(match states.any(|state| state == "decommissioning") {
            true => "the decommission's moves run; any others need --enable",
            false => "dry run; use --enable to apply",
        })?;
    }
    Ok(())
}

fn brokers(status: &BalancerStatus) -> Table {
    let change = |it: &BrokerBalance, value: fn(&BrokerShare) -> String| {
        let (before, after) = (value(&it.before), value(&it.after));
        match before == after {
            true => before,
            false => format!("{before} -> {after}"),
        }
    };
    let disk = |it: &BrokerBalance| {
        let used = 100.0 - 100.0 * it.free_bytes? as f64 / it.disk_bytes?.max(1) as f64;
        Some(format!("{used:.0}%"))
    };
    Table::of(&status.brokers)
        .column(">BROKER", |it| it.id)
        .optional("RACK", |it| it.rack.as_ref())
        .column("STATE", |it| &it.state)
        .column(">LEADERS", |it| change(it, |it| it.leaders.to_string()))
        .column(">REPLICAS", |it| change(it, |it| it.replicas.to_string()))
        .column(">BYTES", |it| change(it, |it| size(it.bytes)))
        .column(">BYTES-IN/S", |it| {
            change(it, |it| size(it.bytes_per_second))
        })
        .optional(">DISK", disk)
        .build()
}

fn moves(status: &BalancerStatus) -> Table {
    Table::of(status.moves.iter().take(MOVES_SHOWN))
        .column("TOPIC", |it| &it.topic)
        .column(">PARTITION", |it| it.partition)
        .column("REPLICAS", |it| list(&it.from))
        .column("NEW-REPLICAS", |it| list(&it.to))
        .column("GOAL", |it| &it.goal)
        .column(">BYTES", |it| size(it.bytes))
        .column("STATE", |it| match &it.reason {
            Some(reason) => format!("{}: {reason}", it.state),
            None if it.state == "copying" => {
                format!(
                    "copying: {:.0}%",
                    100.0 * it.copied_bytes as f64 / it.bytes.max(1) as f64
                )
            }
            None => it.state.clone(),
        })
        .build()
}

#[cfg(test)]
mod tests {
    use super::Progress;

    #[test]
    fn time_left_follows_the_rate_since_the_copies_began() {
        let mut progress = Progress::default();
        for (seconds, bytes_left, expected) in [
            (0, 1000, ""),
            (60, 1000, ""),
            (61, 990, ""),
            (70, 900, "; about 90 s to go"),
            (660, 500, "; about 10 min to go"),
            (670, 2000, ""),
            (680, 0, ""),
        ] {
            let shown = progress.time_left(bytes_left, seconds * 1_000_000_000);
            assert_eq!(shown, expected);
        }
    }
}
