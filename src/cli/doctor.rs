//! `millstream doctor`: prints what the doctor package finds.

use crate::client::Connect;
use crate::failure::Failure;
use crate::output::{Out, counted, seconds};
use clap::Args;
use millstream_doctor::{Options, Report, Severity, examine};
use std::io::IsTerminal;
use std::time::Duration;

/// Finds common mistakes in a cluster and its clients, and names the settings to change.
#[derive(Args)]
#[command(
    after_help = "It changes nothing. With Apache Kafka brokers, or without Describe on the cluster, some checks\n\
    are skipped and listed.\n\n\
    The exit status is 0 without findings, 3 with findings, and 1 if the cluster cannot be examined.\n\
    Notes about the stalls of the last hour are not findings."
)]
pub(super) struct Doctor {
    #[command(flatten)]
    connect: Connect,

    /// How long to watch offsets and traffic, in seconds. Growing lag shows only across two commits.
    #[arg(short, long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=3600),
        default_value_t = Options::default().interval.as_secs())]
    interval: u64,

    /// The size of each broker's page cache, in MiB [default: all the memory of a Millstream broker].
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    page_cache_mib: Option<u32>,
}

impl Doctor {
    pub(super) fn run(self) -> Result<(), Failure> {
        let options = Options {
            interval: Duration::from_secs(self.interval),
            page_cache_bytes: self.page_cache_mib.map(|mib| u64::from(mib) << 20),
        };
        let mut admin = self.connect.admin()?;
        if std::io::stderr().is_terminal() {
            eprintln!("watching the cluster for {} s", self.interval);
        }
        let report = examine(&mut admin, None, &options)?;
        let mut out = Out::new(self.connect.json);
        if out.json {
            out.document(&serde_json::to_value(&report).map_err(|error| error.to_string())?)?;
        } else {
            show(&report, &mut out)?;
        }
        out.flush()?;
        match report.findings.len() {
            0 => Ok(()),
            findings => Err(Failure::not_safe(counted(findings, "finding"))),
        }
    }
}

fn show(report: &Report, out: &mut Out) -> Result<(), Failure> {
    out.line(format!(
        "cluster {}: {}, {} and {}, watched for {} s",
        report.cluster_id,
        counted(report.brokers, "broker"),
        counted(report.topics, "topic"),
        counted(report.groups, "group"),
        seconds(report.interval_ms as i64),
    ))?;
    for note in &report.notes {
        show_entry(out, "NOTE", &note.problem, &note.evidence, note.fix)?;
    }
    for finding in &report.findings {
        let severity = match finding.severity {
            Severity::Critical => "CRITICAL",
            Severity::Degraded | Severity::Warning => "WARNING",
            Severity::Note => "NOTE",
        };
        show_entry(
            out,
            severity,
            &finding.problem,
            &finding.evidence,
            &finding.fix,
        )?;
        let settings = finding.settings.iter();
        let settings = settings.map(|setting| format!("{} ({})", setting.name, setting.scope));
        if !finding.settings.is_empty() {
            out.line(format!("settings  {}", Vec::from_iter(settings).join(", ")))?;
        }
    }
    let mut by_reason: Vec<(&str, Vec<&str>)> = Vec::new();
    for skipped in &report.skipped {
        match by_reason
            .iter_mut()
            .find(|(reason, _)| *reason == skipped.reason)
        {
            Some((_, checks)) => checks.push(skipped.check.name()),
            None => by_reason.push((&skipped.reason, vec![skipped.check.name()])),
        }
    }
    for (reason, checks) in by_reason {
        out.line("")?;
        out.line(format!("SKIPPED   {reason}"))?;
        out.line(format!("checks    {}", checks.join(", ")))?;
    }
    if report.findings.is_empty() {
        if !report.skipped.is_empty() || !report.notes.is_empty() {
            out.line("")?;
        }
        out.line("no findings")?;
    }
    Ok(())
}

fn show_entry(
    out: &mut Out,
    label: &str,
    problem: &str,
    evidence: &[String],
    fix: &str,
) -> Result<(), Failure> {
    out.line("")?;
    out.line(format!("{label:8}  {problem}"))?;
    for (index, fact) in evidence.iter().enumerate() {
        let label = if index == 0 { "evidence" } else { "" };
        out.line(format!("{label:8}  {fact}"))?;
    }
    out.line(format!("fix       {fix}"))
}
