//! The stalls and waits of the last hour, by cause.
//!
//! They are notes and not findings: a stall is over and may be no mistake, and it would change the exit status for an hour.

use crate::history::{CauseTotal, detail};
use crate::observation::{Observation, Stalls};
use crate::report::Note;
use crate::text::{age, count, duration, first_few, list};
use millstream_client::internal::{StallCause, group_by};

/// A cause is noted for one stall of this length...
const LONGEST_US_MIN: u64 = 100_000;
/// ...or for this share of the shards' time, once that is more than a moment...
const SHARE_MIN: f64 = 0.01;
const TOTAL_US_MIN: u64 = 1_000_000;
/// ...and this share of all stall time. On a starved machine, every cause has some.
const CAUSE_SHARE_MIN: f64 = 0.1;
/// A wait holds up only some requests, so its thresholds are this many times higher.
const WAIT_FACTOR: u64 = 10;
/// A broker was overloaded if its shards were loaded for this much longer than their longest round.
const OVERLOAD_MS_MIN: u64 = 3_000;

pub(crate) fn notes(seen: &Observation) -> Vec<Note> {
    let totals = seen.brokers.iter().flat_map(|(&node, broker)| {
        let stalls = &broker.stalls;
        let notable = stalls.causes.iter().filter(|it| is_notable(it, stalls));
        notable.map(move |total| ((total.is_wait, total.cause), (node, stalls, total)))
    });
    let notes = group_by(totals).into_iter().map(|(key, mut brokers)| {
        let (is_wait, cause) = key;
        let (kind, subject, verb) = match is_wait {
            true => ("waits", "Requests", "were delayed"),
            false => ("stalls", "Shards", "stalled"),
        };
        let nodes = Vec::from_iter(brokers.iter().map(|(node, ..)| *node));
        let reason = match cause {
            StallCause::Unknown => "the cause is unknown",
            cause => cause.text(),
        };
        brokers.sort_by_key(|(_, _, total)| std::cmp::Reverse(total.us));
        let has_load = (brokers.iter()).any(|(_, stalls, total)| was_overloaded(total, stalls));
        let facts = brokers.into_iter().map(evidence);
        Note {
            kind,
            cause,
            problem: format!("{subject} of broker {} {verb}: {reason}.", list(&nodes)),
            brokers: nodes,
            evidence: first_few(facts.collect()),
            fix: remedy(cause, has_load),
        }
    });
    notes.collect()
}

fn is_notable(total: &CauseTotal, stalls: &Stalls) -> bool {
    let factor = if total.is_wait { WAIT_FACTOR } else { 1 };
    let shards_us = f64::from(stalls.shards) * stalls.length_ms as f64 * 1e3;
    let longest_us = total.longest.as_ref().map_or(0, |it| it.duration_us);
    longest_us >= LONGEST_US_MIN * factor
        || (total.us >= TOTAL_US_MIN
            && total.share >= CAUSE_SHARE_MIN
            && total.us as f64 >= SHARE_MIN * factor as f64 * shards_us)
}

fn was_overloaded(total: &CauseTotal, stalls: &Stalls) -> bool {
    let longest_ms = total.longest.as_ref().map_or(0, |it| it.duration_us / 1000);
    stalls.loaded_ms >= longest_ms + OVERLOAD_MS_MIN
}

fn evidence((node, stalls, total): (i32, &Stalls, &CauseTotal)) -> String {
    let time = |us: u64| match us {
        ..1_000_000 => format!("{} ms", us / 1_000),
        _ => format!("{:.1} s", us as f64 / 1e6),
    };
    let mut fact = format!(
        "broker {node}: {} on {} in the last {}",
        time(total.us),
        count(stalls.shards, "shard"),
        duration(stalls.length_ms as f64 / 1e3)
    );
    if let Some(stall) = &total.longest {
        let ago = age(stall.at_us / 1_000, stalls.now_ms);
        fact += &format!("; the longest took {}, {ago} ago", time(stall.duration_us));
        fact.extend(detail(stall).map(|detail| format!(" ({detail})")));
    }
    fact
}

fn remedy(cause: StallCause, has_load: bool) -> &'static str {
    match cause {
        StallCause::NotScheduled => {
            "Other threads use the shards' CPUs. Move other programs to other cores or machines, or lower num.shards."
        }
        StallCause::Stolen => "Use a virtual machine with dedicated cores, or bare metal.",
        StallCause::Throttled => {
            "Raise or remove the CPU limit of the broker's container or unit, or lower num.shards to fit it."
        }
        StallCause::Stopped => {
            "Find what sends SIGSTOP to the broker, such as a debugger or a shell's job control."
        }
        StallCause::Memory => {
            "Give the broker more memory, and run `millstream tune` to check swapping and writeback."
        }
        StallCause::SystemCall => {
            "If the call names a file, check its disk and what else writes to it. `millstream tune` checks the writeback settings."
        }
        StallCause::Handler => {
            "If a client is named, have it send smaller requests or limit it with a request_percentage quota."
        }
        StallCause::Busy if !has_load => {
            "Single rounds were long, and the shards were otherwise not busy. Find what happened then, such as a change of many partitions or a burst of requests."
        }
        StallCause::Busy => {
            "The shards are overloaded. Use larger batches, more shards or more brokers."
        }
        StallCause::Disk => {
            "Use a faster disk, or sync less often: see flush.messages and flush.ms."
        }
        StallCause::DiskRead => {
            "A consumer or a follower reads a backlog from the disk. Check its lag, and millstream.backlog.bytes.per.second."
        }
        StallCause::Follower => {
            "Check that follower's own stalls with `millstream stats --stalls`, then its disk and the network."
        }
        StallCause::Quota => {
            "If that is not intended, raise the quota that `millstream quotas list` shows."
        }
        StallCause::FullSocket => {
            "That client reads its responses too slowly. Check its process and its network."
        }
        StallCause::RequestMemory => {
            "Requests that arrive or commit slowly fill queued.max.request.bytes. Raise it, or check those producers' links."
        }
        StallCause::Handshake => {
            "Many TLS clients connect at once. Have them keep their connections, or set max.connection.creation.rate."
        }
        StallCause::Compression => {
            "Let the topic keep its producers' codec with compression.type=producer, or have them send smaller batches."
        }
        StallCause::Descriptors => {
            "Find the client that leaks connections: the broker's log names its address. Otherwise raise LimitNOFILE= or `ulimit -n`."
        }
        StallCause::Unknown => {
            "`millstream stats --trace FILE` shows what else happened then. Check whether the machine was suspended or migrated."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::Broker;
    use millstream_client::internal::Stall;

    /// Two shards have lost `us` in 100 s.
    fn noted(is_wait: bool, us: u64, longest_us: u64) -> Vec<Note> {
        noted_of(StallCause::SystemCall, is_wait, (us, longest_us), 0)
    }

    fn noted_of(
        cause: StallCause,
        is_wait: bool,
        (us, longest_us): (u64, u64),
        loaded_ms: u64,
    ) -> Vec<Note> {
        let longest = Stall {
            at_us: 70_000_000,
            duration_us: longest_us,
            what: Some("pwritev".into()),
            ..Stall::default()
        };
        let stalls = Stalls {
            shards: 2,
            now_ms: 100_000,
            length_ms: 100_000,
            loaded_ms,
            causes: vec![CauseTotal {
                cause,
                is_wait,
                us,
                share: 1.0,
                longest: Some(longest),
            }],
        };
        let broker = Broker {
            stalls,
            ..Broker::default()
        };
        notes(&Observation {
            brokers: [(7, broker)].into(),
            ..Observation::default()
        })
    }

    #[test]
    fn one_long_round_on_an_idle_broker_is_no_overload() {
        for (us, longest_us, loaded_ms, expected) in [
            (235_000, 235_000, 0, false),
            (7_800_000, 7_800_000, 9_000, false),
            (30_000_000, 20_000, 60_000, true),
        ] {
            let notes = noted_of(StallCause::Busy, false, (us, longest_us), loaded_ms);
            assert_eq!(notes[0].fix.contains("overloaded"), expected, "{us}");
        }
    }

    #[test]
    fn cause_is_noted_for_one_long_stall_or_many_short_ones() {
        for (is_wait, us, longest_us, expected) in [
            (false, 1_900_000, 99_000, 0),
            (false, 2_100_000, 3_000, 1),
            (false, 100_000, 100_000, 1),
            (true, 19_000_000, 990_000, 0),
            (true, 21_000_000, 30_000, 1),
            (true, 1_000_000, 1_000_000, 1),
        ] {
            assert_eq!(noted(is_wait, us, longest_us).len(), expected, "{us}");
        }
        assert_eq!(
            noted(false, 1_500_000, 250_000)[0].evidence,
            [
                "broker 7: 1.5 s on 2 shards in the last 100 s; the longest took 250 ms, 30 s ago (pwritev)"
            ]
        );
    }
}
