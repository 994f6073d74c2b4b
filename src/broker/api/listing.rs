//! Responses with one entry for each name of a request, where a name may expand to any size or take long to describe.
//!
//! Each entry is encoded as soon as it is known, so only the response's bytes accumulate. The work is done in turns,
//! between which the shard serves its other connections.

use super::off_shard;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::session::Session;
use crate::cost;
use crate::mail::Answer;
use crate::metadata::Refusal;
use crate::net::{Part, Parts, Reply};
use crate::wire::{self, Body, ErrorCode, Field};
use bytes::BytesMut;
use millstream_formats::internal::ArrayEncoder;
use std::iter::Peekable;

/// Estimated times: of any item, of gathering and encoding one byte, and of whatever another part of the broker does
/// for an item. That may be much more than its entry shows, such as offsets of topics that the caller may not see.
pub(super) const ITEM_NS: usize = 2_000;
pub(super) const BYTE_NS: usize = 8;
const ASK_NS: usize = cost::LISTING_TURN_NS / 8;

/// A response is sent and freed in chunks of about this size.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;

/// A response that is being built.
pub(super) struct Listing {
    head: Head,
    encoder: ArrayEncoder,
    chunks: Parts,
    /// Estimated time since the turn began.
    spent_ns: usize,
    has_refused: bool,
    /// Replaces the response.
    failure: Option<Progress>,
    deferred: Option<Deferred>,
}

/// See [`Listing::defer`].
type Deferred = Box<dyn FnOnce(&mut Listing) + Send>;

/// Responds with `empty`, whose last array gets the entries that `step` pushes for the items.
///
/// `step` gets each item with `None`. If it asks a shard, it gets the item again with the answer.
pub(super) fn respond<Item: Send + 'static, Response: Body<'static> + Send + 'static>(
    context: &mut Context<'_>,
    head: &Head,
    empty: Response,
    items: Vec<Item>,
    step: impl FnMut(&mut Context<'_>, &mut Listing, &mut Item, Option<Answer>) + Send + 'static,
) -> Progress {
    respond_from(context, head, empty, items.into_iter(), step)
}

/// The same for items that are produced turn by turn, such as a snapshot of stored state. They must not be filtered
/// beforehand, because only the items that `step` gets count towards a turn.
pub(super) fn respond_from<Item: Send + 'static, Response: Body<'static> + Send + 'static>(
    context: &mut Context<'_>,
    head: &Head,
    empty: Response,
    items: impl Iterator<Item = Item> + Send + 'static,
    step: impl FnMut(&mut Context<'_>, &mut Listing, &mut Item, Option<Answer>) + Send + 'static,
) -> Progress {
    let listing = Listing {
        head: *head,
        encoder: ArrayEncoder::new::<Response>(head.version, cost::ENCODED_AT_ONCE_BYTES_MAX),
        chunks: Parts::new(),
        spent_ns: 0,
        has_refused: false,
        failure: None,
        deferred: None,
    };
    let items = items.peekable();
    Box::new(Job {
        listing,
        empty,
        items,
        step,
    })
    .resume(context, None)
}

struct Job<Response, Items: Iterator, Step> {
    listing: Listing,
    empty: Response,
    items: Peekable<Items>,
    step: Step,
}

impl<Response, Item, Items, Step> Job<Response, Items, Step>
where
    Response: Body<'static> + Send + 'static,
    Item: Send + 'static,
    Items: Iterator<Item = Item> + Send + 'static,
    Step: FnMut(&mut Context<'_>, &mut Listing, &mut Item, Option<Answer>) + Send + 'static,
{
    fn resume(
        mut self: Box<Self>,
        context: &mut Context<'_>,
        mut answer: Option<Answer>,
    ) -> Progress {
        while let Some(item) = self.items.peek_mut() {
            let listing = &mut self.listing;
            if answer.is_none() && listing.spent_ns >= cost::LISTING_TURN_NS {
                listing.spent_ns = 0;
                let resume = move |context: &mut Context<'_>| self.resume(context, None);
                return Progress::Wait(Pending::next_turn(context.now, resume));
            }
            (self.step)(context, listing, item, answer.take());
            if !context.asks.is_empty() {
                listing.spend(ASK_NS);
                let resume =
                    move |context: &mut Context<'_>, answer| self.resume(context, Some(answer));
                return Progress::Wait(Pending::boxed(resume));
            }
            if let Some(push) = listing.deferred.take() {
                let work = move || {
                    push(&mut self.listing);
                    self
                };
                return off_shard::compute(context, work, |context, mut job| {
                    job.listing.spent_ns = 0;
                    let failure = job.end_item(context.session);
                    failure.unwrap_or_else(|| job.resume(context, None))
                });
            }
            if let Some(failure) = self.end_item(context.session) {
                return failure;
            }
        }
        let reply = self.listing.finish(context.session, &self.empty);
        reply.map_or_else(Progress::Disconnect, Progress::Reply)
    }

    /// Returns what replaces the response, if the listing has failed.
    fn end_item(&mut self, session: &Session) -> Option<Progress> {
        self.listing.end_item(session);
        self.items.next();
        self.listing.failure.take()
    }
}

impl Listing {
    /// Appends an entry.
    pub(super) fn push<'a>(&mut self, entry: &impl Field<'a>) {
        let before = self.encoder.total_bytes();
        if let Err(error) = self.encoder.push(entry) {
            self.fail(Progress::Disconnect(self.head.unencodable(error)));
        }
        self.spend((self.encoder.total_bytes() - before) * BYTE_NS);
    }

    /// Appends an entry that has no field for an error, so that the limit of the response ends the connection.
    pub(super) fn push_or_disconnect<'a>(&mut self, entry: &impl Field<'a>) {
        match self.check_room() {
            Ok(()) => self.push(entry),
            Err(limit) => {
                let why = format!("{}: {}", self.head.key.name(), limit.message);
                self.fail(Progress::Disconnect(why));
            }
        }
    }

    /// Has another thread push the entry of an item that may take longer than a turn.
    pub(super) fn defer(&mut self, push: impl FnOnce(&mut Listing) + Send + 'static) {
        self.deferred = Some(Box::new(push));
    }

    /// Whether another item may be described.
    ///
    /// # Errors
    /// The error for its entry, if the response has reached its limit.
    pub(super) fn check_room(&mut self) -> Result<(), Refusal> {
        if self.encoder.total_bytes() < cost::RESPONSE_BYTES_MAX {
            return Ok(());
        }
        self.has_refused = true;
        let limit = cost::response_limit(cost::RESPONSE_BYTES_MAX);
        Err(Refusal::new(ErrorCode::POLICY_VIOLATION, limit))
    }

    /// Accounts for work that the entries' size does not reflect.
    pub(super) fn spend(&mut self, ns: usize) {
        self.spent_ns += ns;
    }

    /// Ends the request with this instead of the response.
    pub(super) fn fail(&mut self, failure: Progress) {
        self.failure = Some(failure);
    }

    fn end_item(&mut self, session: &Session) {
        self.spend(ITEM_NS);
        if self.encoder.chunk_bytes() >= CHUNK_BYTES && self.failure.is_none() {
            let (chunk, total) = (self.encoder.take_chunk(), self.encoder.total_bytes());
            match part(session, chunk, total) {
                Ok(part) => self.chunks.push(part),
                Err(limit) => self.fail(Progress::Disconnect(limit)),
            }
        }
    }

    fn finish(self, session: &Session, empty: &impl Body<'static>) -> Result<Reply, String> {
        let (head, total) = (self.head, self.encoder.total_bytes());
        let finished = self.encoder.finish(head.correlation_id, empty);
        let (start, last) = finished.map_err(|error| head.unencodable(error))?;
        let start = head.checked(Ok(start))?;
        let mut parts = self.chunks;
        parts.insert(0, Part::Bytes(start.bytes.freeze()));
        if !last.is_empty() {
            parts.push(part(session, last, total)?);
        }
        let refusal = match self.has_refused {
            true => Some(Box::new(wire::Refusal {
                api: head.key,
                code: ErrorCode::POLICY_VIOLATION,
                texts: vec![cost::response_limit(cost::RESPONSE_BYTES_MAX)],
            })),
            false => start.refusal,
        };
        Ok(Reply { parts, refusal })
    }
}

/// A chunk of a response that has `total_bytes` so far.
fn part(session: &Session, chunk: BytesMut, total_bytes: usize) -> Result<Part, String> {
    if total_bytes < cost::LARGE_RESPONSE_BYTES {
        return Ok(Part::Bytes(chunk.freeze()));
    }
    // Growth by doubling has left up to half of the chunk unused.
    let mut chunk = Vec::from(chunk);
    chunk.shrink_to_fit();
    let owner = session.principal().as_owner();
    let held = session.client_memory.hold_response(owner, chunk.into());
    held.map(Part::Bytes)
}
