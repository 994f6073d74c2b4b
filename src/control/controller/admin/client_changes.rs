//! Metadata changes that the controller attributes to a client: they count against its `controller_mutation_rate`
//! (KIP-599), and reach the events and the audit log when they commit, even if the client has disconnected.

use super::{AdminAnswer, AdminAsk, audit, events};
use crate::config::BrokerConfig;
use crate::controller::Record;
use crate::controller::active::{ActiveController, Then};
use crate::metadata::{Image, QuotaOwner, Refusal};
use crate::security::Requester;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Now, ReturnTo};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// A change, with the client that requests it.
#[derive(Clone, Debug)]
pub struct ClientChange {
    pub(crate) ask: AdminAsk,
    pub(crate) requester: Requester,
    pub(crate) client_id: Option<Arc<str>>,
    is_audited: bool,
    quota: Option<MutationQuota>,
}

#[doc(hidden)]
impl ClientChange {
    /// The change, its requester and the client id.
    pub fn into_parts(self) -> (AdminAsk, Requester, Option<Arc<str>>) {
        (self.ask, self.requester, self.client_id)
    }
}

/// The result of a [`ClientChange`]. Handlers only see it if the client is throttled.
#[derive(Clone, Debug)]
pub struct ClientResult {
    pub(crate) answer: AdminAnswer,
    pub(crate) throttle_time_ms: i32,
    requester: Requester,
    client_id: Option<Arc<str>>,
    is_audited: bool,
    changes: Vec<String>,
}

#[doc(hidden)]
impl ClientResult {
    pub fn throttle_time_ms(&self) -> i32 {
        self.throttle_time_ms
    }

    pub fn into_answer(self) -> AdminAnswer {
        self.answer
    }
}

/// A limit on the partitions that a client creates and deletes.
#[derive(Clone, Debug)]
struct MutationQuota {
    owner: QuotaOwner,
    /// Partitions per second.
    rate: f64,
    /// The client understands THROTTLING_QUOTA_EXCEEDED. Older ones are served, and then throttled.
    is_strict: bool,
}

/// The token buckets that are not full.
#[derive(Default)]
pub struct MutationBuckets(SortedMap<QuotaOwner, Bucket>);

struct Bucket {
    /// Negative after a topic that was larger than what was left.
    tokens: f64,
    rate: f64,
    updated_us: u64,
}

impl MutationBuckets {
    fn refilled(&mut self, quota: &MutationQuota, window_seconds: f64, now: Now) -> &mut Bucket {
        let (rate, updated_us) = (quota.rate, now.monotonic_us);
        if let Some(bucket) = self.0.get_mut(&quota.owner) {
            bucket.rate = rate;
        }
        self.0.retain(|_, bucket| {
            bucket.tokens +=
                bucket.rate * updated_us.saturating_sub(bucket.updated_us) as f64 / 1e6;
            bucket.updated_us = updated_us;
            bucket.tokens < bucket.rate * window_seconds
        });
        self.0.entry(quota.owner.clone()).or_insert(Bucket {
            tokens: rate * window_seconds,
            rate,
            updated_us,
        })
    }
}

impl ActiveController {
    pub(crate) fn decide_for_client(
        &mut self,
        now: Now,
        config: &Arc<BrokerConfig>,
        from: ReturnTo,
        change: ClientChange,
    ) -> (Vec<Record>, Then) {
        let ClientChange {
            mut ask,
            requester,
            client_id,
            is_audited,
            quota,
        } = change;
        let (mut records, mut answer) = match self.decide(now, config, from, ask.clone()) {
            (records, Then::Answer(_, answer)) => (records, answer),
            other => return other,
        };
        let mut throttle_time_ms = 0;
        if let Some(quota) = quota {
            let bucket = self
                .mutation_buckets
                .refilled(&quota, window_seconds(config), now);
            let is_rejected = charge(&self.state.image, &mut ask, &mut answer, |partitions| {
                let is_admitted = !quota.is_strict || bucket.tokens >= 0.0;
                if is_admitted {
                    bucket.tokens -= partitions as f64;
                }
                is_admitted
            });
            if is_rejected || !quota.is_strict {
                throttle_time_ms = (-bucket.tokens / quota.rate * 1000.0).ceil().max(0.0) as i32;
            }
            if is_rejected {
                let then;
                (records, then) = self.decide(now, config, from, ask);
                adopt_topic_ids(&mut answer, then);
            }
        }
        let mut result = ClientResult {
            answer,
            throttle_time_ms,
            requester,
            client_id,
            is_audited,
            changes: Vec::new(),
        };
        self.attribute(now, &records, &mut result);
        (
            records,
            Then::Answer(from, AdminAnswer::ForClient(Box::new(result))),
        )
    }

    /// Names the client in the events and the audit log of these records.
    pub(crate) fn attribute(&mut self, now: Now, records: &[Record], result: &mut ClientResult) {
        let image = &self.state.image;
        let client = (&result.requester, result.client_id.as_deref());
        (self.events).extend(events::of_change(now, image, records, client));
        if result.is_audited {
            let changes = records.iter().filter_map(|it| audit::describe(image, it));
            result.changes.extend(changes);
        }
    }
}

#[doc(hidden)]
impl AdminAsk {
    /// Attributes this change to a client, which has that `controller_mutation_rate`.
    pub fn for_client(
        self,
        (requester, client_id): (Requester, Option<Arc<str>>),
        is_audited: bool,
        quota: Option<(QuotaOwner, f64)>,
        is_strict: bool,
    ) -> AdminAsk {
        let quota = quota.map(|(owner, rate)| MutationQuota {
            owner,
            rate,
            is_strict,
        });
        AdminAsk::ForClient(Box::new(ClientChange {
            ask: self,
            requester,
            client_id,
            is_audited,
            quota,
        }))
    }
}

#[doc(hidden)]
impl AdminAnswer {
    /// Logs the changes behind this answer, which have committed.
    pub fn audited(self) -> AdminAnswer {
        let AdminAnswer::ForClient(mut result) = self else {
            return self;
        };
        for change in std::mem::take(&mut result.changes) {
            result.requester.audit(change);
        }
        if result.throttle_time_ms > 0 {
            AdminAnswer::ForClient(result)
        } else {
            result.answer
        }
    }
}

/// The time whose mutations a client may make at once.
fn window_seconds(config: &BrokerConfig) -> f64 {
    let factors = [
        "controller.quota.window.num",
        "controller.quota.window.size.seconds",
    ];
    factors
        .iter()
        .filter_map(|name| config.value(name)?.parse::<f64>().ok())
        .product()
}

/// Offers the partitions of each valid topic to `admit`. A topic that it rejects fails in `answer` and is removed from
/// `ask`. Returns whether there was one.
fn charge(
    image: &Image,
    ask: &mut AdminAsk,
    answer: &mut AdminAnswer,
    mut admit: impl FnMut(usize) -> bool,
) -> bool {
    let exceeded = || {
        Refusal::new(
            ErrorCode::THROTTLING_QUOTA_EXCEEDED,
            "The controller_mutation_rate quota is exceeded.",
        )
    };
    let size = |name: &str| image.topic(name).map_or(0, |topic| topic.partitions.len());
    let mut is_rejected = false;
    let mut rejects = |partitions| {
        let is_admitted = admit(partitions);
        is_rejected |= !is_admitted;
        !is_admitted
    };
    match (ask, answer) {
        (AdminAsk::CreateTopics { topics, .. }, AdminAnswer::Created(results)) => {
            for (_, result) in results.iter_mut() {
                if result
                    .as_ref()
                    .is_ok_and(|topic| rejects(topic.partitions as usize))
                {
                    *result = Err(exceeded());
                }
            }
            let admitted = succeeded(results);
            topics.retain(|topic| admitted.contains(topic.name.as_str()));
        }
        (AdminAsk::CreatePartitions { topics, .. }, AdminAnswer::Grown(results)) => {
            let counts: SortedMap<String, usize> = topics
                .iter()
                .map(|topic| (topic.name.clone(), topic.count as usize))
                .collect();
            for (name, result) in results.iter_mut() {
                if result.is_ok() && rejects(counts[name.as_str()] - size(name)) {
                    *result = Err(exceeded());
                }
            }
            let admitted = succeeded(results);
            topics.retain(|topic| admitted.contains(topic.name.as_str()));
        }
        (AdminAsk::DeleteTopics { topics }, AdminAnswer::Deleted(results)) => {
            topics.clear();
            for topic in results {
                if topic
                    .result
                    .as_ref()
                    .is_ok_and(|(_, name)| rejects(size(name)))
                {
                    topic.result = Err(exceeded());
                } else {
                    topics.push(topic.asked.clone());
                }
            }
        }
        _ => {}
    }
    is_rejected
}

fn succeeded<T>(results: &[(String, Result<T, Refusal>)]) -> SortedSet<&str> {
    results
        .iter()
        .filter(|(_, result)| result.is_ok())
        .map(|(name, _)| name.as_str())
        .collect()
}

/// Deciding again draws other topic ids. Both answers list the admitted topics in the order of the request.
fn adopt_topic_ids(answer: &mut AdminAnswer, decided: Then) {
    if let (AdminAnswer::Created(all), Then::Answer(_, AdminAnswer::Created(admitted))) =
        (answer, decided)
    {
        for (first, second) in all
            .iter_mut()
            .filter(|(_, result)| result.is_ok())
            .zip(admitted)
        {
            *first = second;
        }
    }
}
