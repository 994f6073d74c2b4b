//! Subscriptions by regular expression. The expressions of a group are looked up together, all topics
//! against each, a part in every turn; what they stand for is written down, and the group goes by that
//! until it is looked up again: when members bring new expressions, when there are new topics, and from
//! time to time; at most every ten seconds. As in Kafka, internal topics are topics like others, and a
//! name must match as a whole.
//!
//! The syntax is that of RE2/J (`re2`). No expression takes more than linear time, and how large its program
//! may be is bounded.

use super::heartbeat::View;
use super::plan::Plan;
use super::target::TopicHashes;
use super::{Consumer, ConsumerEntry, Pattern, Refusal};
use crate::cost;
use crate::limits::{GROUP_REGEXES_MAX, REGEX_MATCHES_PER_TURN, REGEX_REFRESH_MS_MIN};
use crate::metadata::Image;
use crate::security::TopicFilter;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::Timestamp;
use crate::wire::ErrorCode;
use std::sync::Arc;

/// What a regular expression stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::group) struct Resolved {
    pub(in crate::group) topics: SortedSet<Arc<str>>,
    /// The offset of the metadata record up to which topics were looked at.
    pub(in crate::group) version: i64,
    /// When.
    pub(in crate::group) timestamp: Timestamp,
}

/// How a member's regular expression has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    /// Not.
    Nothing,
    /// What the new one stands for is to be looked up.
    Unresolved,
    /// What the new one stands for is known, or there is none any more.
    Resolved,
}

/// A look-up under way.
#[derive(Clone, Debug)]
pub(super) struct Lookup {
    /// The rights of the member whose heartbeat started it.
    pub(super) filter: Option<Box<TopicFilter>>,
    /// What is looked up yet, the last one first.
    left: Vec<Arc<str>>,
    /// The program of that one, and the topic up to which it is done.
    program: Option<(Pattern, Option<Arc<str>>)>,
    found: SortedMap<Arc<str>, SortedSet<Arc<str>>>,
    version: i64,
    timestamp: Timestamp,
}

impl Plan<'_> {
    /// What comes of a member's having another regular expression, which is written already.
    pub(super) fn change_regex(
        &mut self,
        before: Option<&Arc<str>>,
        after: Option<&Arc<str>>,
    ) -> Result<Change, Refusal> {
        if before == after {
            return Ok(Change::Nothing);
        }
        if let Some(before) = before
            && self.regex_members(before) == 0
        {
            self.write(ConsumerEntry::Regex(before.clone(), None));
        }
        let Some(after) = after else {
            return Ok(Change::Resolved);
        };
        if self.regex_members(after) > 1 {
            return Ok(match self.resolved(after).is_some() {
                true => Change::Resolved,
                false => Change::Unresolved,
            });
        }
        let invalid = |why: &str| {
            let message = format!("{after} is not a regular expression: {why}.");
            Refusal::new(ErrorCode::INVALID_REGULAR_EXPRESSION, message)
        };
        if self.named_regexes().count() > GROUP_REGEXES_MAX {
            return Err(invalid("the group has too many of them"));
        }
        Pattern::compile(after).map_err(|why| invalid(&why))?;
        Ok(Change::Unresolved)
    }

    /// A new look-up, if it is time for one.
    pub(super) fn next_lookup(&self, view: &mut View<'_>) -> Option<Lookup> {
        let (before, now) = (self.before, view.timing.now);
        self.named_regexes().next()?;
        if before.lookup.is_some() || before.lookup_due_in_ms(now) > 0 {
            return None;
        }
        let last = before.regexes.values().next();
        let last_ms = last.map(|resolved| now.0.saturating_sub(resolved.timestamp.0));
        let last_ms = last_ms.filter(|ms| *ms >= 0);
        let newest = view.hashes.newest(view.image_offset);
        let is_due = self.named_regexes().any(|it| self.resolved(it).is_none())
            || last.is_none_or(|resolved| resolved.version < newest)
            || last_ms.is_none_or(|ms| ms > i64::from(view.config.regex_refresh_interval_ms));
        is_due.then(|| Lookup {
            left: self.named_regexes().cloned().collect(),
            filter: None,
            program: None,
            found: SortedMap::new(),
            version: view.image_offset,
            timestamp: now,
        })
    }
}

impl Consumer {
    /// After how many ms the next look-up may begin; 0: now.
    pub(super) fn lookup_due_in_ms(&self, now: Timestamp) -> i64 {
        let last = self.regexes.values().next();
        let last = last.map(|resolved| resolved.timestamp);
        let since_ms = |then: Timestamp| now.0.saturating_sub(then.0);
        let recent = [last, self.failed_lookup].into_iter().flatten();
        let recent = recent.map(since_ms).filter(|ms| *ms >= 0);
        let left_ms = recent.map(|ms| REGEX_REFRESH_MS_MIN + 1 - ms).max();
        left_ms.unwrap_or(0).max(0)
    }

    /// Goes on with the look-up under way. Returns what it has found when it is done.
    pub(super) fn continue_lookup(&mut self, image: &Image) -> Option<Vec<(Arc<str>, Resolved)>> {
        let lookup = self.lookup.as_mut()?;
        if !lookup.take_turn(image) {
            return None;
        }
        let Lookup {
            found,
            version,
            timestamp,
            ..
        } = self.lookup.take()?;
        let found = found.into_iter().map(|(regex, topics)| {
            let resolved = Resolved {
                topics,
                version,
                timestamp,
            };
            (regex, resolved)
        });
        Some(found.collect())
    }

    /// What is to be written when a look-up has found this.
    pub(super) fn resolve(
        &self,
        found: Vec<(Arc<str>, Resolved)>,
        image: &Image,
        hashes: &mut TopicHashes,
    ) -> Result<Vec<ConsumerEntry>, Refusal> {
        let mut plan = Plan::of(self);
        let mut raise = false;
        for (regex, resolved) in found {
            // Meanwhile nobody may want it any more.
            if plan.regex_members(&regex) == 0 {
                continue;
            }
            let before = self.regexes.get(&regex).map(|before| &before.topics);
            raise |= before.unwrap_or(&SortedSet::new()) != &resolved.topics;
            plan.write(ConsumerEntry::Regex(regex, Some(resolved)));
        }
        let hash = plan.hash(hashes, image);
        if raise || hash != self.membership.metadata_hash {
            plan.raise_epoch(hash)?;
        }
        Ok(plan.finish())
    }
}

impl Lookup {
    /// Matches some names. Returns whether it is done.
    fn take_turn(&mut self, image: &Image) -> bool {
        let Some(regex) = self.left.last().cloned() else {
            return true;
        };
        let found = self.found.entry(regex.clone()).or_default();
        let (program, after) = match self.program.take() {
            Some(under_way) => under_way,
            None => match Pattern::compile(&regex) {
                Ok(program) => (program, None),
                // It was one when a member brought it; a Kafka that takes more may have written it.
                Err(_) => {
                    self.left.pop();
                    return self.left.is_empty();
                }
            },
        };
        let (mut last, mut spent_ns) = (None, 0);
        let topics = image.topics_after(after.as_deref().unwrap_or(""));
        for topic in topics.take(REGEX_MATCHES_PER_TURN) {
            let name: Arc<str> = topic.name.clone();
            if program.matches(&name)
                && self
                    .filter
                    .as_ref()
                    .is_none_or(|filter| filter.allows(image.acl_index(), &name))
            {
                found.insert(name.clone());
            }
            spent_ns += program.match_ns(&name);
            last = Some(name);
            if spent_ns >= cost::TURN_NS {
                break;
            }
        }
        match last {
            Some(last) => self.program = Some((program, Some(last))),
            None => {
                self.left.pop();
            }
        }
        self.left.is_empty()
    }
}
