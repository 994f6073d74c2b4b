//! TLS and SASL for Millstream's broker and clients.

pub mod sasl;
