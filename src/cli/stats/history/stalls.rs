//! `millstream stats --stalls`: each broker's stalls and waits by cause, and the longest of them.

use super::{Histories, heading, milliseconds, stall_json};
use crate::failure::Failure;
use crate::output::{Out, Table};
use crate::time;
use millstream::types::Timestamp;
use millstream_client::internal::{History, Stall, StallCause};
use millstream_doctor::internal::{CauseTotal, causes, detail, fold, longest};
use serde_json::{Value, json};

/// How many stalls, and how many waits, are listed.
const LONGEST: usize = 10;

pub(super) fn show(histories: &Histories, out: &mut Out) -> Result<(), Failure> {
    if out.json {
        let missing = histories.missing.iter();
        let missing = missing.map(|(node, why)| json!({ "node": node, "error": why.to_string() }));
        return out.document(&json!({
            "cluster_id": histories.cluster_id,
            "brokers": histories.brokers.iter().map(broker_json).collect::<Value>(),
            "missing": missing.collect::<Value>(),
        }));
    }
    for (index, history) in histories.brokers.iter().enumerate() {
        if index > 0 {
            out.line("")?;
        }
        show_broker(history, out)?;
    }
    Ok(())
}

fn show_broker(history: &History, out: &mut Out) -> Result<(), Failure> {
    let heading = heading(history);
    if history.threshold_us == 0 {
        return out.line(format!(
            "{heading}: it records no stalls, because millstream.stall.threshold.ms is 0"
        ));
    }
    let [stalls, waits] = [false, true].map(|of_waits| totals(history, of_waits));
    let sum_us = |totals: &[CauseTotal]| totals.iter().map(|it| it.us).fold(0, u64::saturating_add);
    out.line(format!(
        "{heading}: {} ms of stalls and {} ms of waits, added up over the shards",
        milliseconds(sum_us(&stalls)),
        milliseconds(sum_us(&waits)),
    ))?;
    for shard in history
        .seconds
        .last()
        .iter()
        .flat_map(|it| &it.silent_shards)
    {
        out.line(format!(
            "shard {shard} does not respond; its stall is listed when it ends"
        ))?;
    }
    for (title, totals) in [("STALLS", stalls), ("WAITS", waits)] {
        if !totals.is_empty() {
            out.line("")?;
            out.table(&cause_table(title, &totals))?;
        }
    }
    for (title, of_waits) in [("LONGEST STALLS", false), ("LONGEST WAITS", true)] {
        let stalls = longest(&history.seconds, of_waits, LONGEST);
        if !stalls.is_empty() {
            out.line("")?;
            out.table(&stall_table(title, &stalls))?;
        }
    }
    Ok(())
}

/// If there is any cause, the unknown share is stated even if it is zero.
fn totals(history: &History, of_waits: bool) -> Vec<CauseTotal> {
    let mut totals = causes(&history.seconds, of_waits);
    if !totals.is_empty() && totals.iter().all(|it| it.cause != StallCause::Unknown) {
        totals.push(CauseTotal {
            cause: StallCause::Unknown,
            is_wait: of_waits,
            us: 0,
            share: 0.0,
            longest: None,
        });
    }
    totals
}

fn cause_table(title: &'static str, totals: &[CauseTotal]) -> Table {
    Table::of(totals)
        .column(title, |total| total.cause.name())
        .column(">TOTAL", |total| milliseconds(total.us))
        .column(">SHARE", |total| format!("{:.1} %", total.share * 100.0))
        .optional(">LONGEST", |total| {
            Some(milliseconds(total.longest.as_ref()?.duration_us))
        })
        .column("MEANING", |total| total.cause.text())
        .build()
}

fn stall_table(title: &'static str, stalls: &[&Stall]) -> Table {
    Table::of(stalls.iter().copied())
        .column(title, |it| time::format(Timestamp(it.at_us / 1_000)))
        .column(">SHARD", |it| it.shard)
        .column(">DURATION", |it| milliseconds(it.duration_us))
        .column("CAUSES", main_parts)
        .optional("DETAIL", detail)
        .build()
}

/// The main cause, or all that have a tenth of the time, with their shares.
fn main_parts(stall: &Stall) -> String {
    let share = |us: u64| us as f64 / stall.duration_us.max(1) as f64;
    let parts = stall.parts.iter().filter(|(_, us)| share(*us) >= 0.1);
    let parts = parts.map(|(cause, us)| format!("{} {:.0} %", cause.name(), share(*us) * 100.0));
    match Vec::from_iter(parts) {
        parts if parts.len() > 1 => parts.join(", "),
        _ => stall.cause.name().to_owned(),
    }
}

fn broker_json(history: &History) -> Value {
    let of = |of_waits| {
        let totals = totals(history, of_waits).into_iter();
        let totals = totals.map(|it| json!({ "cause": it.cause, "us": it.us, "share": it.share }));
        let longest = longest(&history.seconds, of_waits, LONGEST).into_iter();
        json!({
            "causes": totals.collect::<Value>(),
            "longest": longest.map(stall_json).collect::<Value>(),
        })
    };
    json!({
        "node": history.node,
        "shards": history.shards,
        "now_ms": history.now_ms,
        "length_ms": fold(&history.seconds).length_ms,
        "threshold_us": history.threshold_us,
        "stalls": of(false),
        "waits": of(true),
    })
}
