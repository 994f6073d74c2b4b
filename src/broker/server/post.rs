//! Mail to other shards, and the credit that produces cost.
//!
//! A connection may have many produces in flight, so they are paid for with credit ([`limits::MAIL_CREDIT`] per
//! shard, given back by their answers). What cannot be paid waits here, in order. All other mail passes: a connection
//! has one such request at a time, and produces with acks=all hold their credit until the fetches of followers have
//! come through.

use crate::limits;
use crate::shard::{Ask, Mail, Outbox};
use crate::types::ShardId;
use std::collections::VecDeque;

/// One shard's way to the others.
pub(super) struct Post {
    /// Mail that can leave.
    ready: Vec<(ShardId, Mail)>,
    /// By shard: how many more produces it takes.
    credit: Vec<usize>,
    /// By shard: produces that wait for credit.
    unpaid: Vec<VecDeque<Mail>>,
}

impl Post {
    pub(super) fn new(shards: u16) -> Post {
        Post {
            ready: Vec::new(),
            credit: vec![limits::MAIL_CREDIT; shards.into()],
            unpaid: (0..shards).map(|_| VecDeque::new()).collect(),
        }
    }

    /// Whether nothing can leave.
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    /// Takes mail that was routed before.
    pub(super) fn keep(&mut self, out: &mut Outbox) {
        self.ready.extend(out.mail.drain(..));
    }

    /// Mail to another shard. A produce is paid for, or waits until it can be.
    pub(super) fn route(&mut self, to: ShardId, mail: Mail) {
        if let Mail::Ask {
            ask: Ask::Produce(_),
            ..
        } = &mail
        {
            match &mut self.credit[to.0 as usize] {
                0 => return self.unpaid[to.0 as usize].push_back(mail),
                credit => *credit -= 1,
            }
        }
        self.ready.push((to, mail));
    }

    /// That shard has answered a produce: the next one can be sent.
    pub(super) fn give_credit_back(&mut self, from: ShardId) {
        match self.unpaid[from.0 as usize].pop_front() {
            Some(mail) => self.ready.push((from, mail)),
            None => self.credit[from.0 as usize] += 1,
        }
    }

    /// No connection is left that has asked.
    pub(super) fn forget_unpaid(&mut self) {
        self.unpaid.iter_mut().for_each(VecDeque::clear);
    }

    /// Gives all that can leave to the event loop.
    pub(super) fn hand_over(&mut self, out: &mut Outbox) {
        if !self.ready.is_empty() {
            out.mail.extend(self.ready.drain(..));
        }
    }
}
