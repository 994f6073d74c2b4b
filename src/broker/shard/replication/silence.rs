//! Finds the partitions whose followers cannot reach their leader here.
//!
//! Such a leader still sends heartbeats, so nothing fences it, and it can commit nothing. It asks the controller to
//! elect one of the followers instead ([`crate::replica::Leadership::check_followers`]).
//! A single follower that cannot reach it leaves the ISR.
//!
//! A leader that serves `acks=1` stays, as in Kafka. A follower is not silent while it receives records, and only those
//! that report this can be told from slow ones: Apache Kafka and earlier releases get `replica.lag.time.max.ms`.

use crate::mail::ReplicaNews;
use crate::metadata::announced_acks::supports_early_failover;
use crate::mutation::bug::Bug;
use crate::shard::data::{Leadership, Partitions};
use crate::sorted::SortedSet;
use crate::types::Now;

/// Makes the check if it is due.
pub(super) fn check_silence(partitions: &mut Partitions, now: Now) {
    let config = partitions.env().config.clone();
    let Some(since_us) = partitions
        .replica_timers_mut()
        .take_silence_check(now, &config)
    else {
        return;
    };
    // A follower that fetches any partition reaches this broker, even if it has yet to open the others.
    let (mut heard, mut led) = (SortedSet::new(), Vec::new());
    let brokers = partitions.env().image.brokers();
    let unreporting = brokers.filter(|broker| !supports_early_failover(broker));
    heard.extend(unreporting.map(|broker| broker.id));
    for (slot, partition) in partitions.iter() {
        if let Leadership::Leading(leadership) = &partition.leadership {
            led.push(slot);
            heard.extend(leadership.followers_heard_since(since_us));
        }
    }
    let expires_followers = config.detects_silent_followers();
    for slot in led {
        partitions.replica_timers_mut().continue_silence_checks(now);
        let partition = partitions.slot(slot);
        let may_resign = partition.leader_acks.is_held() && !partition.has_uncommitted_acks()
            || Bug::ResignedDespiteAcks.is_planted();
        let Leadership::Leading(leadership) = &mut partition.leadership else {
            continue;
        };
        let (id, is_resigning) = (partition.id, leadership.is_resigning());
        let has_expired = expires_followers && leadership.expire_silent_followers(&heard);
        if !may_resign {
            leadership.forget_silence();
        } else if let Some(change) = leadership.check_followers(&heard) {
            partitions
                .env_mut()
                .replica_news
                .push(ReplicaNews::Change { id, change });
        }
        // The ISR may shrink again after this check.
        if is_resigning || has_expired {
            partitions
                .replica_timers_mut()
                .schedule_isr_check(now, slot, u64::MAX);
        }
    }
}
