//! Says before a command runs which records it will delete, and when.
//!
//! The notices go to stderr and never keep a command from running: what a broker does not answer soon is left out.

use crate::client::{Client, Connect};
use crate::failure::warn;
use std::time::Duration;

/// How long one of the requests may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Prints the notices of an estimate, which gets connections of its own.
pub(crate) fn announce<Notices: IntoIterator<Item = String>>(
    connect: &Connect,
    estimate: impl FnOnce(&mut Client) -> Notices,
) {
    let mut client = Client::new(&connect.with_timeout_max(TIMEOUT));
    estimate(&mut client).into_iter().for_each(warn);
}
