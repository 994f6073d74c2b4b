//! What a shard tells of itself: metrics, diagnostics, and the answers to requests that change nothing.

mod diagnostics;
mod inspect;
mod metrics;
