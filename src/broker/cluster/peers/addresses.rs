//! The addresses of a peer's host name, and the order in which they are tried.
//!
//! One attempt to connect goes through all of them. It starts with the address that worked last, or after one that
//! accepted a connection and never responded.

use std::net::SocketAddr;

#[derive(Default)]
pub(super) struct Addresses {
    all: Vec<SocketAddr>,
    /// How many of `all` the current attempt has tried.
    tried: usize,
    /// Where the next attempt starts.
    preferred: Option<SocketAddr>,
}

impl Addresses {
    /// Starts an attempt with the result of a name lookup.
    pub(super) fn start(&mut self, mut all: Vec<SocketAddr>) {
        let first = all
            .iter()
            .position(|address| Some(*address) == self.preferred);
        all.rotate_left(first.unwrap_or(0));
        (self.all, self.tried) = (all, 0);
    }

    /// The next address of this attempt.
    pub(super) fn try_next(&mut self) -> Option<SocketAddr> {
        let address = *self.all.get(self.tried)?;
        self.tried += 1;
        Some(address)
    }

    /// Whether the attempt is at its first address.
    pub(super) fn is_at_first(&self) -> bool {
        self.tried == 1
    }

    /// The current address has accepted the connection.
    pub(super) fn on_connect(&mut self) {
        self.preferred = self.all.get(self.tried).or(self.all.first()).copied();
    }

    /// The address that was tried last.
    pub(super) fn current(&self) -> Option<SocketAddr> {
        self.all[..self.tried].last().copied()
    }

    /// The current address works.
    pub(super) fn confirm(&mut self) {
        self.preferred = self.current();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(addresses: &mut Addresses, tries: usize) -> Vec<u16> {
        addresses.start((1..=3).map(|port| ([127, 0, 0, 1], port).into()).collect());
        let tried = std::iter::from_fn(|| addresses.try_next()).take(tries);
        tried.map(|address| address.port()).collect()
    }

    #[test]
    fn every_address_is_tried_starting_with_the_one_that_worked() {
        let mut addresses = Addresses::default();
        assert_eq!(attempt(&mut addresses, 2), [1, 2]);
        addresses.on_connect();
        addresses.confirm();
        assert_eq!(attempt(&mut addresses, 9), [2, 3, 1]);
    }

    #[test]
    fn address_that_accepts_but_never_responds_is_tried_last() {
        let mut addresses = Addresses::default();
        for expected in [1, 2, 3, 1] {
            assert_eq!(attempt(&mut addresses, 1), [expected]);
            addresses.on_connect();
        }
    }
}
