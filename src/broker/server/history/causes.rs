//! Divides the time of stalls and waits among their causes. It does no I/O.
//!
//! A cause gets only as much time as a counter or a measurement supports. What is left is unknown.

use super::SlowRound;
use crate::metrics::{Wait, WaitFor};
use crate::sys::{Losses, SlowCall};
use millstream_client::diagnostics::clip;
use millstream_client::internal::{Stall, StallCause};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::ops::Range;

/// A signal is blamed only for a longer time, because it says nothing about when the process stood still.
const STOP_US_MIN: u64 = 10_000;
/// A minor fault costs at least this much.
const MINOR_FAULT_US: u64 = 1;

/// The causes that a stall has got so far.
#[derive(Default)]
struct Parts(Vec<(StallCause, u64)>);

impl Parts {
    /// Moves at most `supported_us` of `left_us` to the cause, and returns how much.
    fn take(&mut self, cause: StallCause, left_us: &mut u64, supported_us: u64) -> u64 {
        let us = supported_us.min(*left_us);
        *left_us -= us;
        match self.0.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, sum)) => *sum += us,
            None if us > 0 => self.0.push((cause, us)),
            None => {}
        }
        us
    }

    fn into_stall(mut self, from_us: u64) -> Stall {
        self.0.cold_sort_by_key(|(_, us)| Reverse(*us));
        Stall {
            at_us: from_us as i64,
            duration_us: self.0.iter().map(|(_, us)| us).sum(),
            cause: self.0.first().map(|(cause, _)| *cause).unwrap_or_default(),
            parts: self.0,
            ..Stall::default()
        }
    }
}

/// Explains a slow round, and deducts what it has used of `losses`. Its time is on the monotonic clock.
pub(super) fn explain_round(round: &SlowRound, losses: &mut Losses) -> Stall {
    use StallCause::*;
    let (usage, mut parts) = (round.usage, Parts::default());
    let work_us = round.ended_us - round.due_us - round.gap_us;
    let interrupted_us = round.awake_us.saturating_sub(usage.cpu_us).min(work_us);
    let (mut off_cpu_us, mut on_cpu_us) = (round.gap_us + interrupted_us, work_us - interrupted_us);

    let has_blocked = usage.voluntary_switches > round.sleeps;
    // A throttled thread may count as runnable too, but it does not sleep in a call.
    let asleep_us = match has_blocked {
        true => (round.calls_us.min(interrupted_us)).saturating_sub(usage.run_delay_us),
        false => 0,
    };
    let throttled_us = losses.throttled_us.min(off_cpu_us - asleep_us);
    losses.throttled_us -= parts.take(Throttled, &mut off_cpu_us, throttled_us);
    parts.take(NotScheduled, &mut off_cpu_us, usage.run_delay_us);
    if losses.was_stopped && off_cpu_us >= STOP_US_MIN {
        parts.take(Stopped, &mut off_cpu_us, u64::MAX);
    }
    let blocked_us = if has_blocked {
        interrupted_us.min(off_cpu_us)
    } else {
        0
    };
    let mut unscheduled_us = off_cpu_us - blocked_us;
    losses.steal_us -= parts.take(Stolen, &mut unscheduled_us, losses.steal_us);
    if losses.has_steal && !has_blocked {
        // Nothing else takes the CPU from a thread that runs, and the host's count may not have reached its next step.
        parts.take(
            Stolen,
            &mut unscheduled_us,
            interrupted_us.min(Losses::STEAL_STEP_US),
        );
    }
    // The rest of a gap is unknown. The rest of an interruption is the code's that has blocked.
    parts.take(Unknown, &mut unscheduled_us, round.gap_us);
    let mut blocked_us = blocked_us + unscheduled_us;

    let in_calls_us = round.calls_us.min(blocked_us + on_cpu_us);
    let is_reclaim = in_calls_us > 0 && 2 * losses.reclaim_us >= in_calls_us;
    let of_calls = if is_reclaim { Memory } else { SystemCall };
    let taken_us = parts.take(of_calls, &mut blocked_us, in_calls_us);
    parts.take(of_calls, &mut on_cpu_us, in_calls_us - taken_us);
    if is_reclaim {
        losses.reclaim_us = losses.reclaim_us.saturating_sub(in_calls_us);
    }
    if usage.major_faults > 0 {
        parts.take(Memory, &mut blocked_us, u64::MAX);
    }
    let lap_us = round.lap.as_ref().map_or(0, |lap| lap.us);
    let taken_us = parts.take(Handler, &mut on_cpu_us, lap_us);
    parts.take(Handler, &mut blocked_us, lap_us - taken_us);
    parts.take(Memory, &mut on_cpu_us, usage.minor_faults * MINOR_FAULT_US);
    parts.take(Busy, &mut on_cpu_us, u64::MAX);
    parts.take(Unknown, &mut blocked_us, u64::MAX);

    let mut stall = parts.into_stall(round.due_us);
    // A call or a handler that was preempted for most of its time is still the reason for the stall.
    let is_own = |(cause, us): &&(StallCause, u64)| {
        matches!(cause, SystemCall | Memory | Handler) && *us >= stall.duration_us / 10
    };
    match (
        stall.parts.iter().find(is_own).copied(),
        &round.call,
        &round.lap,
    ) {
        (Some((SystemCall | Memory, _)), Some(call), _) => describe_call(&mut stall, call),
        (Some((Handler, _)), _, Some(lap)) => {
            stall.what = Some(lap.what.to_owned());
            stall.client_id = lap.client_id.as_deref().map(|id| clip(id).to_owned());
        }
        _ => {}
    }
    stall
}

/// Explains a wait, without the time of `stalls`, which are disjoint. Its time is on the monotonic clock.
pub(super) fn explain_wait(
    wait: Wait,
    stalls: &[Range<u64>],
    disk_operations: &[SlowCall],
) -> Stall {
    let span = wait.from_us..wait.until_us;
    let overlap_us =
        |other: &Range<u64>| (other.end.min(span.end)).saturating_sub(other.start.max(span.start));
    let stalled_us = stalls.iter().map(overlap_us).sum();
    let mut left_us = overlap_us(&span).saturating_sub(stalled_us);
    let mut parts = Parts::default();
    let is_commit = matches!(wait.what, WaitFor::LocalCommit | WaitFor::Replication(_));
    if is_commit {
        let spans = disk_operations.iter().map(|it| it.from_us..it.until_us);
        let union = union(spans.chain(stalls.iter().cloned()).collect());
        let covered_us: u64 = union.iter().map(overlap_us).sum();
        parts.take(
            StallCause::Disk,
            &mut left_us,
            covered_us.saturating_sub(stalled_us),
        );
    }
    let cause = match wait.what {
        WaitFor::LocalCommit => StallCause::Unknown,
        WaitFor::Replication(_) => StallCause::Follower,
        WaitFor::Quota(_) => StallCause::Quota,
        WaitFor::FullSocket(_) => StallCause::FullSocket,
        WaitFor::Read => StallCause::DiskRead,
        WaitFor::RequestMemory => StallCause::RequestMemory,
        WaitFor::Handshake => StallCause::Handshake,
        WaitFor::Compression => StallCause::Compression,
        WaitFor::Descriptors => StallCause::Descriptors,
    };
    parts.take(cause, &mut left_us, u64::MAX);
    let mut stall = parts.into_stall(wait.from_us);
    stall.is_wait = true;
    let longest = disk_operations
        .iter()
        .max_by_key(|it| overlap_us(&(it.from_us..it.until_us)));
    match (stall.cause, wait.what, longest) {
        (StallCause::Disk, _, Some(operation)) => describe_call(&mut stall, operation),
        (_, WaitFor::Replication(follower), _) => stall.follower = follower.map(|id| id.0),
        _ => {}
    }
    stall
}

fn describe_call(stall: &mut Stall, call: &SlowCall) {
    (stall.what, stall.file) = (Some(call.name.to_owned()), call.file.clone());
}

pub(super) fn union(mut spans: Vec<Range<u64>>) -> Vec<Range<u64>> {
    spans.cold_sort_by_key(|span| span.start);
    spans.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::worker::Lap;
    use crate::sys::ThreadUsage;
    use crate::types::NodeId;
    use StallCause::*;

    /// 50 ms: `gap_us` asleep, then `cpu_us` on the CPU, and the rest neither.
    fn round(gap_us: u64, cpu_us: u64) -> SlowRound {
        SlowRound {
            gap_us,
            ended_us: 50_000,
            usage: ThreadUsage {
                cpu_us,
                voluntary_switches: 3,
                ..ThreadUsage::default()
            },
            awake_us: 50_000 - gap_us,
            sleeps: 3,
            ..SlowRound::default()
        }
    }

    fn call(name: &'static str, from_us: u64, until_us: u64) -> SlowCall {
        SlowCall {
            name,
            file: Some("/data/t-0/0.log".into()),
            from_us,
            until_us,
            is_inline: true,
        }
    }

    fn blocked_in_a_write() -> SlowRound {
        let mut round = SlowRound {
            call: Some(call("pwritev", 0, 49_500)),
            calls_us: 49_500,
            ..round(0, 1_000)
        };
        round.usage.voluntary_switches += 1;
        round
    }

    fn parts(round: &SlowRound, mut losses: Losses) -> Vec<(StallCause, u64)> {
        let stall = explain_round(round, &mut losses);
        assert_eq!(stall.duration_us, 50_000);
        stall.parts
    }

    const QUIET: Losses = Losses {
        steal_us: 0,
        has_steal: false,
        throttled_us: 0,
        reclaim_us: 0,
        was_stopped: false,
    };
    const STEALING: Losses = Losses {
        steal_us: 60_000,
        has_steal: true,
        ..QUIET
    };

    #[test]
    fn a_gap_has_the_cause_that_a_counter_supports() {
        let mut gap = round(49_000, 1_000);
        let of = |cause| [(cause, 49_000), (Busy, 1_000)];
        assert_eq!(parts(&gap, QUIET), of(Unknown));
        assert_eq!(
            parts(
                &gap,
                Losses {
                    has_steal: true,
                    ..QUIET
                }
            ),
            of(Unknown)
        );
        assert_eq!(parts(&gap, STEALING), of(Stolen));
        assert_eq!(
            parts(
                &gap,
                Losses {
                    was_stopped: true,
                    ..STEALING
                }
            ),
            of(Stopped)
        );
        gap.usage.run_delay_us = 49_500;
        assert_eq!(parts(&gap, STEALING), of(NotScheduled));
        assert_eq!(
            parts(
                &gap,
                Losses {
                    throttled_us: 80_000,
                    ..QUIET
                }
            ),
            of(Throttled)
        );
    }

    #[test]
    fn steal_explains_no_more_than_was_stolen() {
        let (gap, mut losses) = (round(50_000, 0), STEALING);
        assert_eq!(explain_round(&gap, &mut losses).parts, [(Stolen, 50_000)]);
        assert_eq!(
            explain_round(&gap, &mut losses).parts,
            [(Unknown, 40_000), (Stolen, 10_000)]
        );
    }

    #[test]
    fn a_call_is_blamed_if_it_blocked_and_not_if_it_was_preempted() {
        let mut round = blocked_in_a_write();
        assert_eq!(parts(&round, STEALING), [(SystemCall, 49_500), (Busy, 500)]);
        assert_eq!(
            parts(
                &round,
                Losses {
                    reclaim_us: 40_000,
                    ..QUIET
                }
            )[0],
            (Memory, 49_500)
        );
        let throttling = Losses {
            throttled_us: 80_000,
            ..QUIET
        };
        assert_eq!(parts(&round, throttling)[0], (SystemCall, 49_500));
        let stall = explain_round(&round, &mut { QUIET });
        assert_eq!(
            (stall.what.unwrap(), stall.file.unwrap()),
            ("pwritev".into(), "/data/t-0/0.log".into())
        );
        round.usage.voluntary_switches = round.sleeps;
        assert_eq!(parts(&round, QUIET)[0], (SystemCall, 49_500));
        assert_eq!(parts(&round, STEALING)[0], (Stolen, 49_000));
        round.usage.run_delay_us = 49_000;
        assert_eq!(parts(&round, QUIET)[0], (NotScheduled, 49_000));
    }

    #[test]
    fn work_is_a_handler_or_faults_or_load() {
        let mut work = round(0, 50_000);
        assert_eq!(parts(&work, STEALING), [(Busy, 50_000)]);
        work.usage.minor_faults = 30_000;
        assert_eq!(parts(&work, QUIET), [(Memory, 30_000), (Busy, 20_000)]);
        work.lap = Some(Lap {
            what: "Metadata",
            client_id: Some("app".into()),
            us: 45_000,
        });
        let stall = explain_round(&work, &mut { QUIET });
        assert_eq!(stall.parts[0], (Handler, 45_000));
        assert_eq!(
            (stall.what.unwrap(), stall.client_id.unwrap()),
            ("Metadata".into(), "app".into())
        );
        (work.usage.cpu_us, work.usage.run_delay_us) = (20_000, 30_000);
        let stall = explain_round(&work, &mut { QUIET });
        assert_eq!(
            (stall.cause, stall.what.as_deref()),
            (NotScheduled, Some("Metadata"))
        );
        let mut faulted = SlowRound {
            call: None,
            calls_us: 0,
            ..blocked_in_a_write()
        };
        assert_eq!(parts(&faulted, QUIET)[0], (Unknown, 49_000));
        faulted.usage.major_faults = 1;
        assert_eq!(parts(&faulted, QUIET)[0], (Memory, 49_000));
    }

    #[test]
    fn a_follower_is_not_blamed_for_the_leaders_stall_or_disk() {
        let wait = Wait {
            what: WaitFor::Replication(Some(NodeId(2))),
            from_us: 100,
            until_us: 200,
        };
        let stall = explain_wait(wait, &[0..110, 150..160], &[]);
        assert_eq!(
            (&stall.parts[..], stall.follower),
            (&[(Follower, 80)][..], Some(2))
        );
        let syncs = [call("Commit", 90, 180), call("Flush", 120, 130)];
        let stall = explain_wait(wait, &[0..110, 150..160], &syncs);
        assert_eq!(stall.parts, [(Disk, 60), (Follower, 20)]);
        assert_eq!(
            (stall.what.as_deref(), stall.follower),
            (Some("Commit"), None)
        );
    }
}
