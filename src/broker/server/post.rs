//! Mail to other shards, and the credit that produces cost.
//!
//! Messages gather in one batch per target, which costs one channel operation and at most one wake-up. The receiver
//! reuses the emptied batch for its own messages.
//!
//! A connection may have many produces in flight, so they are paid for with credit ([`limits::MAIL_CREDIT`] per
//! shard, given back by their answers). What cannot be paid waits here, in order. All other mail passes: a connection
//! has one such request at a time, and produces with acks=all hold their credit until followers, whose messages must
//! come through, have their batches. Only the fence of a moving partition waits behind them.

use crate::limits;
use crate::mail::{Ask, Mail, Outbox};
use crate::metrics::ShardTraffic;
use crate::types::ShardId;
use std::collections::VecDeque;

/// A batch that has grown beyond this many messages is not reused.
const SPARE_BATCH_CAPACITY_MAX: usize = 256;

/// One shard's way to the others.
pub(super) struct Post {
    /// By shard: mail that can leave.
    batches: Vec<Vec<Mail>>,
    /// The shards whose batch is not empty.
    targets: Vec<ShardId>,
    spares: Vec<Vec<Mail>>,
    /// The event loop takes whole batches. Otherwise it finds the messages in the outbox.
    pub(super) is_batching: bool,
    /// By shard: how many more produces it takes.
    credit: Vec<usize>,
    /// By shard: produces that wait for credit.
    unpaid: Vec<VecDeque<Mail>>,
}

impl Post {
    pub(super) fn new(shards: u16) -> Post {
        Post {
            batches: (0..shards).map(|_| Vec::new()).collect(),
            targets: Vec::new(),
            spares: Vec::new(),
            is_batching: false,
            credit: vec![limits::MAIL_CREDIT; shards.into()],
            unpaid: (0..shards).map(|_| VecDeque::new()).collect(),
        }
    }

    /// Whether [`Post::hand_over`] has nothing to do.
    pub(super) fn is_empty(&self) -> bool {
        self.is_batching || self.targets.is_empty()
    }

    #[inline(always)]
    pub(super) fn has_batches(&self) -> bool {
        !self.targets.is_empty()
    }

    /// The batch for a message that is about to be added. It is apart from that, so that the message is moved only once.
    #[inline(always)]
    fn batch_for(&mut self, to: ShardId) -> &mut Vec<Mail> {
        let batch = &mut self.batches[usize::from(to.0)];
        if batch.is_empty() {
            self.targets.push(to);
            if batch.capacity() == 0 {
                take_spare(batch, &mut self.spares);
            }
        }
        batch
    }

    #[inline(always)]
    fn push(&mut self, to: ShardId, mail: Mail) {
        self.batch_for(to).push(mail);
    }

    /// Whether a produce could leave for that shard now. If so, it is paid for and has to be added to the batch.
    #[inline(always)]
    pub(super) fn pay_for_produce(&mut self, to: ShardId) -> Option<&mut Vec<Mail>> {
        let credit = &mut self.credit[usize::from(to.0)];
        *credit = credit.checked_sub(1)?;
        Some(self.batch_for(to))
    }

    /// Passes each target's batch to `send`.
    #[inline]
    pub(super) fn flush(
        &mut self,
        traffic: &mut ShardTraffic,
        mut send: impl FnMut(ShardId, Vec<Mail>),
    ) {
        for &to in &self.targets {
            let batch = std::mem::take(&mut self.batches[usize::from(to.0)]);
            traffic.messages += batch.len() as u64;
            traffic.batches += 1;
            send(to, batch);
        }
        self.targets.clear();
    }

    /// Keeps an emptied batch, if possible for the reply to its sender.
    #[inline]
    pub(super) fn recycle(&mut self, from: ShardId, batch: Vec<Mail>) {
        debug_assert!(batch.is_empty());
        if batch.capacity() > SPARE_BATCH_CAPACITY_MAX {
            return;
        }
        let reply = &mut self.batches[usize::from(from.0)];
        if reply.capacity() == 0 {
            *reply = batch;
        } else if self.spares.len() < self.batches.len() {
            self.spares.push(batch);
        }
    }

    /// Routes the answers to other shards that are at the front of the outbox.
    #[inline(always)]
    pub(super) fn route_answers(&mut self, own: ShardId, out: &mut Outbox) {
        while let Some(&(to, Mail::Answer { .. })) = out.mail.front()
            && to != own
        {
            let batch = self.batch_for(to);
            if let Some((_, answer)) = out.mail.pop_front() {
                batch.push(answer);
            }
        }
    }

    /// Takes mail that was routed before.
    #[inline(never)]
    pub(super) fn keep(&mut self, out: &mut Outbox) {
        while let Some((to, mail)) = out.mail.pop_front() {
            self.push(to, mail);
        }
    }

    /// Mail to another shard. A produce is paid for, or waits until it can be.
    #[inline]
    pub(super) fn route(&mut self, to: ShardId, mail: Mail) {
        if let Mail::Ask {
            ask: Ask::Produce(_) | Ask::TransactionalProduce(..),
            ..
        } = &mail
        {
            match self.pay_for_produce(to) {
                Some(batch) => batch.push(mail),
                None => self.unpaid[to.0 as usize].push_back(mail),
            }
        } else if mail.is_fence() && !self.unpaid[to.0 as usize].is_empty() {
            self.unpaid[to.0 as usize].push_back(mail);
        } else {
            self.push(to, mail);
        }
    }

    /// That shard has answered a produce: the next one can be sent.
    #[inline]
    pub(super) fn give_credit_back(&mut self, from: ShardId) {
        match self.unpaid[from.0 as usize].pop_front() {
            Some(mail) => self.send_unpaid(from, mail),
            None => self.credit[from.0 as usize] += 1,
        }
    }

    /// Sends a produce that has waited, and the fences behind it.
    #[cold]
    fn send_unpaid(&mut self, to: ShardId, produce: Mail) {
        self.push(to, produce);
        while let Some(fence) = self.unpaid[to.0 as usize].pop_front_if(|mail| mail.is_fence()) {
            self.push(to, fence);
        }
    }

    /// No connection is left that has asked.
    pub(super) fn forget_unpaid(&mut self) {
        self.unpaid.iter_mut().for_each(VecDeque::clear);
    }

    /// Moves all mail that can leave into the outbox, unless the event loop takes batches.
    #[inline]
    pub(super) fn hand_over(&mut self, out: &mut Outbox) {
        if self.is_empty() {
            return;
        }
        for to in self.targets.drain(..) {
            out.mail.extend(
                self.batches[usize::from(to.0)]
                    .drain(..)
                    .map(|mail| (to, mail)),
            );
        }
    }
}

#[inline(never)]
fn take_spare(batch: &mut Vec<Mail>, spares: &mut Vec<Vec<Mail>>) {
    if let Some(spare) = spares.pop() {
        *batch = spare;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mail::{Fence, ProduceAsk, ShardMoveMail};
    use crate::types::{Few, ReturnTo};

    #[test]
    fn a_fence_does_not_overtake_produces_that_wait_for_credit() {
        let (from, to) = (ShardId(0), ShardId(1));
        let produce = || Mail::Ask {
            from: ReturnTo::request(from, 0),
            ask: Ask::Produce(ProduceAsk {
                parts: Few::new(),
                version: 13,
                acks: 1,
                timeout_ms: 0,
            }),
        };
        let sent = |post: &mut Post| -> Vec<bool> {
            let mut out = Outbox::default();
            post.hand_over(&mut out);
            out.mail.iter().map(|(_, mail)| mail.is_fence()).collect()
        };
        let mut post = Post::new(2);
        for _ in 0..=limits::MAIL_CREDIT {
            post.route(to, produce());
        }
        post.route(
            to,
            ShardMoveMail::Fence(Fence {
                source: to,
                number: 0,
            })
            .into(),
        );
        post.route(to, produce());
        assert_eq!(sent(&mut post), [false; limits::MAIL_CREDIT]);
        post.give_credit_back(to);
        assert_eq!(sent(&mut post), [false, true]);
        post.give_credit_back(to);
        assert_eq!(sent(&mut post), [false]);
    }
}
