//! `consume --share-group`: the records that a share group delivers to this member.
//!
//! A record is accepted or rejected only after it has been written to the output. Any other is released, so another member gets it.

use super::Consume;
use super::member::stop_flag;
use super::printer::Printer;
use super::topics::Topics;
use crate::client::TopicState;
use crate::failure::{Failure, warn};
use millstream::sys::random_bytes;
use millstream::types::Uuid;
use millstream_client::admin::Admin;
use millstream_client::clock::{MILLISECOND_NS, SECOND_NS, nanoseconds, now_ns};
use millstream_client::internal::{
    Delivery, Settings, ShareConfig, ShareConsumer, ShareListener, Verdict,
};
use millstream_client::reactor::{Event, Reactor};
use millstream_client::{Config, Error};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The defaults of Kafka's consumer.
const RECORDS_PER_FETCH: u64 = 500;
const FETCH_BYTES: i32 = 50 << 20;
/// How long a fetch waits for records, and therefore a stop for that fetch.
const FETCH_WAIT: Duration = Duration::from_millis(250);
/// How long nothing must arrive for `--exit`. The partitions of several topics may be assigned one after another.
const QUIET_NS: u64 = SECOND_NS;
const METADATA_PAUSE_NS: u64 = 100 * MILLISECOND_NS;
/// Finds the new leaders when a broker hangs without closing its connections.
const METADATA_AGE_MAX_NS: u64 = 30 * SECOND_NS;

impl Consume {
    /// Consumes as a member of a share group until it is told to stop.
    pub(super) fn run_in_share_group(
        &self,
        group: &str,
        mut topics: Topics,
        printer: Printer,
    ) -> Result<(), Failure> {
        let stopped = stop_flag()?;
        let subscribed = names(self.resolve(&mut topics)?);
        let mut admin = self.connect.admin()?;
        let metadata = admin.metadata(&subscribed)?;
        let config = ShareConfig {
            group_id: group.to_owned(),
            member_id: Uuid::from_random(random_bytes()).to_string(),
            max_records: 1,
            max_wait_ms: FETCH_WAIT.as_millis() as i32,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
        };
        let timeout = self.connect.timeout();
        let (mut reactor, _waker) = Reactor::new(Config {
            timeout: timeout + FETCH_WAIT,
            ..Settings::config(&self.connect)?
        })?;
        reactor.handle_metadata(&metadata);
        let mut member = Member {
            consumer: ShareConsumer::new(config, subscribed.clone(), &metadata),
            reactor,
            admin,
            topics,
            subscribed,
            metadata_ns: now_ns(),
            needs_metadata: false,
            timeout_ns: nanoseconds(timeout),
            failing_since_ns: None,
            output: Output {
                printer,
                verdict: match (self.reject, self.release) {
                    (true, _) => Verdict::Reject,
                    (_, true) => Verdict::Release,
                    _ => Verdict::Accept,
                },
                is_open: true,
                delivered_ns: now_ns(),
                failure: None,
            },
        };
        let read = member.read(self.exit, &stopped);
        let closed = match &read {
            Err(failure) if failure.is_connection() => Ok(()),
            _ => member.close(),
        };
        let decoded = member.output.printer.result();
        member
            .output
            .failure
            .map_or(read.and(closed).and(decoded), Err)
    }
}

fn names(topics: Vec<TopicState>) -> Vec<String> {
    topics.into_iter().map(|topic| topic.name).collect()
}

struct Member {
    consumer: ShareConsumer,
    reactor: Reactor,
    admin: Admin,
    topics: Topics,
    subscribed: Vec<String>,
    /// When the metadata was last requested.
    metadata_ns: u64,
    needs_metadata: bool,
    timeout_ns: u64,
    /// Since when requests have been retried without a record, or a response that shows that there is none.
    failing_since_ns: Option<u64>,
    output: Output,
}

impl Member {
    fn read(&mut self, exits: bool, stopped: &AtomicBool) -> Result<(), Failure> {
        while self.output.is_open && !stopped.load(Ordering::Relaxed) {
            if !self.consumer.is_ready() {
                self.output.delivered_ns = now_ns();
            } else if self.consumer.is_caught_up() {
                self.failing_since_ns = None;
                if exits && now_ns() > self.output.delivered_ns + QUIET_NS {
                    break;
                }
            }
            if let Some(found) = self.topics.match_again() {
                self.subscribed = names(found);
                self.consumer.subscribe(self.subscribed.clone());
            }
            let wanted = self.output.printer.left.min(RECORDS_PER_FETCH);
            self.consumer.set_max_records(wanted as i32);
            self.turn()?;
        }
        Ok(())
    }

    fn close(&mut self) -> Result<(), Failure> {
        self.output.is_open = false;
        self.consumer.close();
        while self.consumer.is_member() {
            self.turn()?;
        }
        Ok(())
    }

    /// Sends what is due, and handles what arrives within a sweep of the reactor.
    fn turn(&mut self) -> Result<(), Failure> {
        let now = now_ns();
        let deadline_ns = (self.consumer).poll(now, &mut self.reactor.transport(0, now))?;
        self.reactor.flush();
        self.reactor.wait(deadline_ns)?;
        let (consumer, output) = (&mut self.consumer, &mut self.output);
        let (mut result, left_before) = (Ok(()), output.printer.left);
        self.reactor.dispatch(|_, peer, event| {
            let handled = match event {
                Event::Response(response) => {
                    consumer.handle_response(now_ns(), peer, response, output)
                }
                Event::Disconnected(error) => consumer.handle_disconnect(peer, error, output),
                Event::Ready => Ok(()),
            };
            if result.is_ok() {
                result = handled;
            }
        });
        result?;
        if self.output.printer.left != left_before || self.consumer.is_idle() {
            self.failing_since_ns = None;
        }
        self.retry()
    }

    /// Fetches metadata if it is needed. Fails when retries have been in vain for the whole timeout.
    fn retry(&mut self) -> Result<(), Failure> {
        let mut retries = self.consumer.take_retries();
        self.needs_metadata |= retries.needs_metadata;
        let age_ns = now_ns() - self.metadata_ns;
        if self.needs_metadata && age_ns > METADATA_PAUSE_NS || age_ns > METADATA_AGE_MAX_NS {
            match self.admin.metadata(&self.subscribed) {
                Ok(metadata) => {
                    self.needs_metadata = false;
                    // Without topics it does not join, so no heartbeat shows that the cluster works.
                    if self.subscribed.is_empty() {
                        self.failing_since_ns = None;
                    }
                    self.reactor.handle_metadata(&metadata);
                    self.consumer.handle_metadata(&metadata);
                }
                Err(error) => retries.last_error = Some(error),
            }
            self.metadata_ns = now_ns();
        }
        let now = now_ns();
        match retries.last_error {
            Some(error) if now - *self.failing_since_ns.get_or_insert(now) > self.timeout_ns => {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }
}

struct Output {
    printer: Printer,
    verdict: Verdict,
    /// Whether further records are printed.
    is_open: bool,
    delivered_ns: u64,
    failure: Option<Failure>,
}

impl Output {
    fn fail(&mut self, failure: Failure) {
        self.is_open = false;
        self.failure.get_or_insert(failure);
    }
}

impl ShareListener for Output {
    fn record(&mut self, delivery: &Delivery<'_>) -> bool {
        if !self.is_open {
            return false;
        }
        match self.printer.print(delivery) {
            Ok(flow) => self.is_open = flow.is_continue(),
            Err(failure) => self.fail(failure),
        }
        self.failure.is_none()
    }

    fn verdict(&self) -> Verdict {
        self.verdict
    }

    fn fetched(&mut self, _: u64) -> bool {
        if let Err(failure) = self.printer.flush() {
            self.fail(failure);
        }
        self.delivered_ns = now_ns();
        self.failure.is_none()
    }

    fn unacknowledged(&mut self, records: u64, cause: &Error) {
        warn(format_args!(
            "{records} of the printed records may be delivered again: {cause}"
        ));
    }
}
