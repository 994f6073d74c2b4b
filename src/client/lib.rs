//! The Kafka client of Millstream's tools.

pub mod handshake;
