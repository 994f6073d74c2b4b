//! `consume --group`: records of the partitions that a group gives us, whose offsets are committed when
//! the records are printed. So what is printed and not committed, because the process died in between, is
//! printed again by the member that has the partition next.
//!
//! One thread does it all in turn: tend the membership, fetch, print, commit. An output that nobody takes
//! holds up heartbeats, too, and the group then goes on without us; a pager is no consumer.

use super::Consume;
use super::fetch::{Reader, Which};
use super::printer::Printer;
use super::topics::{PAUSE, Topics};
use crate::client::{At, Client, Part, Partitions, Reply, TopicState, group_by};
use crate::failure::{Failure, warn};
use clap::ValueEnum;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::sys::{random_bytes, signals};
use millstream::types::{Offset, Uuid};
use millstream::wire::{ApiKey, Body, ErrorCode};
use millstream_client::Error;
use millstream_client::clock::{SECOND_NS, now_ns};
use millstream_client::internal::{
    Assignor, ClassicConfig, CoordinatorChannel, FetchPosition, FetchedTopic, Membership,
    Rebalance, SubscribedTopics,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

/// The heartbeat interval is Java's default.
const CLASSIC: ClassicConfig = ClassicConfig {
    assignors: &[Assignor::Range, Assignor::RoundRobin],
    heartbeat_interval_ns: 3 * SECOND_NS,
};
/// How long a rebalance waits for us, ms.
const REBALANCE_MS: i32 = 60_000;
/// What a second signal ends the process with: 128 and the number of SIGINT.
const INTERRUPTED: i32 = 130;

/// By which protocol a group is joined.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Protocol {
    /// `consumer` where the broker and the group have it, else `classic`.
    Auto,
    /// Members agree among themselves.
    Classic,
    /// The broker assigns (KIP-848).
    Consumer,
}

/// A group's coordinator. A request waits for its response, and is repeated while the coordinator moves.
struct Coordinator<'a>(&'a mut Client, &'a str);

impl CoordinatorChannel for Coordinator<'_> {
    type Output = Result<Reply, Failure>;

    fn send<'a, Q: Body<'a>>(
        self,
        delay_max: Duration,
        request: impl Fn(i16) -> Q,
    ) -> Self::Output {
        let Coordinator(client, group) = self;
        let code = |reply: &Reply| Ok(Membership::error_code(reply.response())?);
        client.ask_coordinator_delayed(group, delay_max, request, code)
    }
}

/// A member that reads.
struct Member<'a> {
    consume: &'a Consume,
    group: &'a str,
    /// For the coordinator.
    client: Client,
    reader: Reader,
    membership: Membership,
    /// What is committed of the partitions that it has.
    committed: SortedMap<Part, Offset>,
}

impl Consume {
    /// Consumes as a member of a group until it is told to stop.
    pub(super) fn run_as_member(
        &self,
        group: &str,
        mut topics: Topics,
        mut printer: Printer,
    ) -> Result<(), Failure> {
        let stopped = stop_flag()?;
        let mut client = Client::new(&self.connect);
        let mut found = self.resolve(&mut topics)?;
        while found.is_empty() {
            if stopped.load(Ordering::Relaxed) {
                return Ok(());
            }
            sleep(PAUSE);
            found = topics.match_again().unwrap_or_default();
        }
        let (membership, rebalance) = self.join(&mut client, group, subscribed(&found))?;
        let mut member = Member {
            consume: self,
            group,
            client,
            reader: Reader::new(topics, Which::Assigned, self.until, self.is_committed()),
            membership,
            committed: SortedMap::new(),
        };
        member.add_topics(found);
        let read = member
            .take(rebalance)
            .and_then(|()| member.read(&mut printer, &stopped));
        if read.as_ref().is_err_and(Failure::is_unreachable) {
            // A commit and a leave would each wait for another timeout.
            return read;
        }
        // Whatever has happened, what is printed is committed, and the others need not wait for us.
        let flushed = printer.flush();
        let committed = match flushed {
            Ok(()) => member.commit(),
            Err(_) => Ok(()),
        };
        let left = match committed.as_ref().is_err_and(Failure::is_unreachable) {
            true => Ok(()),
            false => member.leave(),
        };
        read.and(flushed)
            .and(committed)
            .and(left)
            .and(printer.result())
    }

    fn join(
        &self,
        client: &mut Client,
        group: &str,
        topics: SubscribedTopics,
    ) -> Result<(Membership, Option<Rebalance>), Failure> {
        let classic = Membership::classic(group, topics.clone(), REBALANCE_MS, CLASSIC);
        let serves = client.coordinator_serves(group, ApiKey::CONSUMER_GROUP_HEARTBEAT)?;
        let protocol = self.group_protocol.unwrap_or(Protocol::Auto);
        if protocol == Protocol::Classic || protocol == Protocol::Auto && !serves {
            return Ok((classic, None));
        }
        let member_id = Uuid::from_random(random_bytes()).to_string();
        let mut membership = Membership::consumer(group, topics, REBALANCE_MS, member_id);
        let reply = membership.send(Coordinator(client, group))??;
        match membership.handle_response(now_ns(), reply.response()) {
            Ok(rebalance) => Ok((membership, rebalance)),
            Err(Error::Broker {
                code:
                    ErrorCode::UNSUPPORTED_VERSION
                    | ErrorCode::GROUP_ID_NOT_FOUND
                    | ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
                ..
            }) if protocol == Protocol::Auto => Ok((classic, None)),
            Err(error) => Err(refused(group, error)),
        }
    }
}

impl Member<'_> {
    fn read(&mut self, printer: &mut Printer, stopped: &AtomicBool) -> Result<(), Failure> {
        while !stopped.load(Ordering::Relaxed) {
            self.follow_patterns()?;
            let rebalance = self.heartbeat()?;
            self.take(rebalance)?;
            if self.reader.fetcher.is_done() {
                if self.consume.exit && self.places().next().is_some() {
                    return Ok(());
                }
                sleep(PAUSE);
                continue;
            }
            let flow = self.reader.round(printer);
            printer.flush()?;
            let flow = flow?;
            self.commit()?;
            if flow.is_break() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sends a heartbeat if one is due, or makes one attempt to join.
    fn heartbeat(&mut self) -> Result<Option<Rebalance>, Failure> {
        while self.membership.due_ns() <= now_ns() {
            if let Some(names) = self.membership.topics_to_assign() {
                let topics = self.client.topics(Some(&names), false)?.into_iter();
                let topics = topics.filter(|topic| topic.error.is_none());
                let counts = topics.map(|topic| (topic.name, topic.partitions.len() as i32));
                self.membership.assign(&counts.collect())?;
            }
            let reply = (self.membership).send(Coordinator(&mut self.client, self.group))??;
            let handled = self.membership.handle_response(now_ns(), reply.response());
            let rebalance = handled.map_err(|error| refused(self.group, error))?;
            if !self.membership.is_syncing() {
                return Ok(rebalance);
            }
        }
        Ok(None)
    }

    /// A refusal is ignored, because the session expires anyway.
    fn leave(&mut self) -> Result<(), Failure> {
        self.membership.leave();
        if !self.membership.has_left() {
            (self.membership).send(Coordinator(&mut self.client, self.group))??;
        }
        Ok(())
    }

    fn add_topics(&mut self, topics: Vec<TopicState>) {
        for topic in topics {
            self.reader.fetcher.insert(topic, SortedMap::new());
        }
    }

    /// Changes the subscription if other topics match now. What was printed is committed already.
    fn follow_patterns(&mut self) -> Result<(), Failure> {
        let Some(found) = self.reader.topics.match_again() else {
            return Ok(());
        };
        let now = subscribed(&found);
        let before = self.membership.topics().clone();
        let stays = |name: &String| before.get(name) == now.get(name);
        self.reader.fetcher.retain(|topic| stays(&topic.state.name));
        self.committed.retain(|(name, _), _| stays(name));
        self.add_topics(found);
        if before == now {
            return Ok(());
        }
        let rebalance = self.membership.subscribe(now);
        self.take(Some(rebalance))
    }

    /// Gives up what it has no more, and begins with what it has got.
    fn take(&mut self, rebalance: Option<Rebalance>) -> Result<(), Failure> {
        let now = match rebalance {
            None => return Ok(()),
            Some(Rebalance::Assigned(assigned)) => assigned,
            Some(Rebalance::Revoked | Rebalance::Lost) => SortedSet::new(),
        };
        let before: SortedSet<Part> = self.places().map(|(part, _)| part).collect();
        if !before.is_subset(&now) {
            self.commit()?;
            self.reader
                .fetcher
                .retain(|FetchedTopic { state, positions }| {
                    positions.retain(|index, _| now.contains(&state.part(*index)));
                    true
                });
            self.committed.retain(|part, _| now.contains(part));
        }
        for (topic, partitions) in group_by(now.difference(&before).cloned()) {
            match self.begin(&topic, &partitions) {
                Err(failure)
                    if failure.is_missing() && self.reader.topics.subscription.is_pattern() => {}
                begun => begun?,
            }
        }
        self.membership.acknowledge(&now);
        Ok(())
    }

    /// Begins with partitions: where the group has come to or, where it has not been or the log is not
    /// any more, at the place that the command line says.
    fn begin(&mut self, name: &str, partitions: &[i32]) -> Result<(), Failure> {
        let Some(mut committed) = self.fetch_committed(name, partitions)? else {
            return Ok(());
        };
        let client = &mut self.reader.topics.client;
        let Some(fetched) = self.reader.fetcher.topic_mut(name) else {
            return Ok(());
        };
        let topic = &mut fetched.state;
        if partitions.iter().any(|it| topic.partition(*it).is_err()) {
            // It has grown.
            *topic = client.topic(name, false)?;
        }
        let mut places = self
            .consume
            .places(client, topic, partitions, self.consume.start())?;
        let all = |at: At| partitions.iter().map(|index| (*index, at)).collect();
        let earliest = client.await_offsets(topic, &all(At::Earliest), false)?;
        let latest = client.await_offsets(topic, &all(At::Latest), false)?;
        let stored = SortedMap::from_iter(committed.iter().map(|(index, it)| (*index, it.next)));
        super::truncation::rewind(client, topic, committed.iter_mut());
        let mut of_command_line = SortedMap::new();
        for (index, place) in places.iter_mut() {
            let bounds = earliest[index].offset.zip(latest[index].offset);
            if let Some(resumed) = committed.get(index)
                && let Some((first, end)) = bounds
                && (first..=end).contains(&resumed.next)
            {
                (place.next, place.epoch) = (resumed.next, resumed.epoch);
                self.committed.insert(topic.part(*index), stored[index]);
            } else {
                if let Some((offset, (first, end))) =
                    committed.get(index).map(|it| it.next).zip(bounds)
                {
                    let why = match offset < first {
                        true => format!(
                            "the records up to offset {} were deleted before they were read",
                            first.plus(-1)
                        ),
                        false => format!("the partition ends before {end}"),
                    };
                    warn(format_args!(
                        "'{name}' partition {index}: the group is at offset {offset}, but {why}; it continues at {}",
                        place.next
                    ));
                }
                of_command_line.insert(*index, *place);
            }
        }
        // Of a topic that is shared out, others may have what the command line means.
        if of_command_line.len() == topic.partitions.len() {
            self.consume.check_places(name, &of_command_line)?;
        }
        // The fetcher never advances a position past its end, so no record beyond --until is committed.
        if let Some(until) = self.consume.until {
            until.limit(client, topic, &mut places, self.consume.is_committed())?;
        }
        fetched.positions.extend(places);
        Ok(())
    }

    fn places(&self) -> impl Iterator<Item = (Part, &FetchPosition)> {
        self.reader.fetcher.topics().iter().flat_map(|topic| {
            let positions = topic.positions.iter();
            positions.map(|(index, place)| (topic.state.part(*index), place))
        })
    }

    /// What the group has committed; nothing if this is no member any more, of which its next heartbeat
    /// tells.
    fn fetch_committed(
        &mut self,
        topic: &str,
        partitions: &[i32],
    ) -> Result<Option<SortedMap<i32, FetchPosition>>, Failure> {
        let parts = SortedMap::from([(topic.to_owned(), partitions.to_vec())]);
        let who = self.membership.committer();
        let committed = self.client.committed(self.group, who, Some(&parts))?;
        match committed {
            Ok(committed) => {
                let offsets = committed.into_iter();
                let offsets = offsets.filter_map(|((_, index), it)| {
                    let position = FetchPosition {
                        next: it.offset?,
                        end: None,
                        has_moved: false,
                        epoch: Some(it.epoch).filter(|epoch| epoch.0 >= 0),
                    };
                    Some((index, position))
                });
                Ok(Some(offsets.collect()))
            }
            Err(code) if is_outdated(code) => Ok(None),
            Err(code) => Err(Failure::refused(
                &format!("the offsets of group '{}'", self.group),
                code,
                None,
            )),
        }
    }

    /// Commits how far it has come, where that is news.
    fn commit(&mut self) -> Result<(), Failure> {
        let news = self
            .places()
            .filter(|(part, place)| is_news(self.committed.get(part), place));
        let news = SortedMap::from_iter(news.map(|(part, place)| (part, *place)));
        if news.is_empty() {
            return Ok(());
        }
        let who = self.membership.committer();
        let went = self.client.commit_positions(self.group, who, &news)?;
        for ((topic, index), code) in went {
            match code {
                ErrorCode::NONE => {
                    let part = (topic, index);
                    self.committed
                        .extend(news.get(&part).map(|it| (part.clone(), it.next)));
                }
                // Others may have the partition by now, and print it from where we have committed last.
                code if is_outdated(code) => {}
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID
                    if self.reader.topics.subscription.is_pattern() => {}
                code => {
                    let subject = format!("'{topic}' partition {index} of group '{}'", self.group);
                    return Err(Failure::refused(&subject, code, None));
                }
            }
        }
        Ok(())
    }
}

fn refused(group: &str, error: Error) -> Failure {
    match error {
        Error::Broker { code, message, .. } => {
            Failure::refused(&format!("group '{group}'"), code, message.as_deref())
        }
        error => error.into(),
    }
}

fn subscribed(topics: &[TopicState]) -> SubscribedTopics {
    topics.iter().map(|it| (it.name.clone(), it.id)).collect()
}

/// Whether a partition has come further than is committed. A place at which nothing was read yet is none.
fn is_news(committed: Option<&Offset>, place: &FetchPosition) -> bool {
    match committed {
        Some(offset) => *offset != place.next,
        None => place.has_moved,
    }
}

/// Codes of a membership that is not what it was, of which its next heartbeat tells.
fn is_outdated(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::STALE_MEMBER_EPOCH
            | ErrorCode::FENCED_MEMBER_EPOCH
    )
}

/// Is set by the first SIGINT or SIGTERM; a second one ends the process at once.
pub(super) fn stop_flag() -> Result<Arc<AtomicBool>, Failure> {
    let stopped = Arc::new(AtomicBool::new(false));
    let flag = stopped.clone();
    signals::block()
        .and_then(|()| {
            signals::on_stop(move |_| {
                if flag.swap(true, Ordering::Relaxed) {
                    std::process::exit(INTERRUPTED);
                }
            })
        })
        .map_err(|error| Failure::new(format!("no thread for signals: {error}")))?;
    Ok(stopped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_committed_again_is_what_has_moved() {
        let place = |next, has_moved| FetchPosition {
            next: Offset(next),
            end: None,
            has_moved,
            epoch: None,
        };
        assert!(!is_news(Some(&Offset(5)), &place(5, true)));
        assert!(is_news(Some(&Offset(5)), &place(6, true)));
        assert!(!is_news(None, &place(5, false)));
        assert!(is_news(None, &place(6, true)));
    }
}
