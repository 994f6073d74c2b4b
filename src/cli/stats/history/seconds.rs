//! `millstream stats --history`: each broker's seconds, folded into rows.

use super::{
    Histories, causes_json, heading, milliseconds, per_second, percentiles, slowness_us, stall_json,
};
use crate::failure::Failure;
use crate::output::{Out, Table, or_none};
use crate::stats::view::{size, whole};
use crate::time;
use millstream::types::Timestamp;
use millstream_client::internal::{History, HistoryEvent, Second, Stage, StallCause};
use millstream_doctor::internal::{periods, total_us};
use serde_json::{Value, json};
use std::cmp::Reverse;

/// The seconds of a row: the first of these that needs at most `ROWS` rows, or the last.
const STEPS: [u32; 8] = [1, 2, 5, 10, 20, 30, 60, 120];
const ROWS: usize = 30;
/// The seconds that are listed singly below longer rows.
const SLOWEST: usize = 5;

pub(super) fn show(
    histories: &Histories,
    step: Option<u32>,
    stage: Stage,
    out: &mut Out,
) -> Result<(), Failure> {
    let brokers = &histories.brokers;
    let most = brokers.iter().map(|it| it.seconds.len()).max().unwrap_or(0);
    let fits = |step: &u32| out.json || most <= ROWS * *step as usize;
    let step = step.or_else(|| STEPS.into_iter().find(fits));
    let step = step.unwrap_or(STEPS[STEPS.len() - 1]);
    for (index, history) in brokers.iter().enumerate() {
        let folded = (step > 1).then(|| periods(&history.seconds, step * 1_000));
        let rows = folded.as_ref().unwrap_or(&history.seconds);
        if out.json {
            for row in rows {
                out.object(&second_json(history.node, row))?;
            }
            continue;
        }
        if index > 0 {
            out.line("")?;
        }
        let (heading, name) = (heading(history), stage.name());
        out.line(match step {
            1 => format!("{heading}; P50, P99 and MAX are of {name}"),
            _ => format!(
                "{heading} in rows of {step} s; P50, P99 and MAX of {name} and BUSY are the highest of any second"
            ),
        })?;
        if history.threshold_us == 0 {
            out.line(
                "millstream.stall.threshold.ms is 0: stalls are not recorded, and times omit a request's wait in the kernel",
            )?;
        }
        out.table(&table("TIME", rows, stage))?;
        let slowest = slowest(history, stage);
        if step > 1 && !slowest.is_empty() {
            out.line("")?;
            out.table(&table("SLOWEST SECONDS", slowest, stage))?;
        }
    }
    Ok(())
}

fn slowest(history: &History, stage: Stage) -> Vec<&Second> {
    let seconds = history.seconds.iter();
    let mut seconds = Vec::from_iter(seconds.filter(|it| slowness_us(it, stage) > 0));
    seconds.sort_by_cached_key(|second| Reverse(slowness_us(second, stage)));
    seconds.truncate(SLOWEST);
    seconds
}

fn table<'a>(
    title: &'static str,
    seconds: impl IntoIterator<Item = &'a Second>,
    stage: Stage,
) -> Table {
    let lost = |parts: &[(StallCause, u64)]| match total_us(parts) {
        0 => "-".to_owned(),
        us => milliseconds(us),
    };
    let words = |words: Vec<String>| or_none((!words.is_empty()).then(|| words.join(", ")));
    // The main cause of the stalls, and that of the waits, the longer first.
    let causes = |second: &Second| {
        let causes = [&second.stalled_us, &second.waited_us].into_iter();
        let causes = causes.filter_map(|parts| parts.iter().max_by_key(|(_, us)| *us));
        let mut causes = Vec::from_iter(causes);
        causes.sort_by_key(|(_, us)| Reverse(*us));
        causes.dedup_by_key(|(cause, _)| *cause);
        let silent = &second.silent_shards;
        let silent = if silent.len() > 1 && silent.len() == second.busy_percent.len() {
            vec!["all shards silent".to_owned()]
        } else {
            Vec::from_iter(silent.iter().map(|shard| format!("shard {shard} silent")))
        };
        let causes = causes.iter().map(|(cause, _)| cause.name().to_owned());
        words(causes.chain(silent).collect())
    };
    let events = |second: &Second| {
        let events = second.events.iter().map(|(event, count)| match event {
            HistoryEvent::ScrubbedBytes => format!("scrubbed {}", size(*count as f64)),
            _ => format!("{} {count}", event.name()),
        });
        words(events.collect())
    };
    let times = |second: &Second| percentiles(second, stage).copied();
    Table::of(seconds)
        .column(title, |it| time::format(Timestamp(it.at_ms)))
        .column(">RECORDS/S", |it| whole(per_second(it.records_in, it)))
        .column(">IN/S", |it| size(per_second(it.bytes_received, it)))
        .column(">OUT/S", |it| size(per_second(it.bytes_sent, it)))
        .optional(">P50", |it| times(it).map(|it| milliseconds(it.p50_us)))
        .optional(">P99", |it| times(it).map(|it| milliseconds(it.p99_us)))
        .optional(">MAX", |it| times(it).map(|it| milliseconds(it.max_us)))
        .optional(">BUSY", |it| {
            Some(format!("{} %", it.busy_percent.iter().max()?))
        })
        .optional(">SHARDS", |it| {
            (it.active_shards > 0).then(|| it.active_shards.to_string())
        })
        .column(">STALLED", |it| lost(&it.stalled_us))
        .column(">WAITED", |it| lost(&it.waited_us))
        .column("CAUSES", causes)
        .column("EVENTS", events)
        .build()
}

/// The broker's lists of pairs become objects.
fn second_json(node: i32, second: &Second) -> Value {
    let stages = second.stages.iter().map(|it| {
        let times = json!({ "count": it.count, "p50_us": it.p50_us, "p99_us": it.p99_us, "max_us": it.max_us });
        (it.stage.name(), times)
    });
    let events = second.events.iter().map(|(it, count)| (it.name(), *count));
    json!({
        "node": node,
        "at_ms": second.at_ms,
        "length_ms": second.length_ms,
        "records_in": second.records_in,
        "requests": second.requests,
        "bytes_received": second.bytes_received,
        "bytes_sent": second.bytes_sent,
        "busy_percent": second.busy_percent,
        "active_shards": second.active_shards,
        "silent_shards": second.silent_shards,
        "steal_us": second.steal_us,
        "stages": stages.collect::<Value>(),
        "events": events.collect::<Value>(),
        "stalled_us": causes_json(&second.stalled_us),
        "waited_us": causes_json(&second.waited_us),
        "stalls": second.stalls.iter().map(stall_json).collect::<Value>(),
        "stalls_omitted": second.stalls_omitted,
    })
}
