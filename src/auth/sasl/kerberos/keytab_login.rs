//! Logins to the KDC from a keytab. A KDC may lock an account after a few wrong keys, so this process sends none twice.

use super::error::Error;
use super::identity::Location;
use super::sys::{self, TicketCache};
use crate::internal::lock;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

const REJECTIONS_MAX: usize = 1024;

/// The oldest is first.
static REJECTIONS: Mutex<VecDeque<(Attempt, Error)>> = Mutex::new(VecDeque::new());

#[derive(PartialEq)]
struct Attempt {
    principal: String,
    keys: [u8; 32],
    /// After a correction at the KDC, `touch` has the same keys tried again.
    modified_at: Option<(i64, i64)>,
}

/// Returns the tickets, and the KDC's Unix time.
pub(super) fn log_in(keytab: &Location, principal: &str) -> Result<(TicketCache, Duration), Error> {
    let attempt = Attempt {
        principal: principal.to_owned(),
        keys: sys::digest_of_keys(keytab.name(), principal)?,
        modified_at: keytab.modified_at(),
    };
    if let Some((_, error)) = lock(&REJECTIONS).iter().find(|(it, _)| *it == attempt) {
        return Err(error.clone());
    }
    TicketCache::from_keytab(keytab.name(), principal).map_err(|error| {
        if !error.is_wrong_key() {
            return error;
        }
        let error = error.with_note(
            "the key is not tried again until the keytab changes, for which `touch` suffices",
        );
        let mut rejections = lock(&REJECTIONS);
        if rejections.len() == REJECTIONS_MAX {
            rejections.pop_front();
        }
        rejections.push_back((attempt, error.clone()));
        error
    })
}
