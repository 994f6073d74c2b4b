//! A request that a Kafka connection has brought for the schema registry, and its response.

use crate::security::Principal;
use serde_json::json;
use std::net::IpAddr;

/// A request of the REST API, with the user of its connection.
#[derive(Debug)]
pub(crate) struct RegistryCall {
    pub(crate) principal: Principal,
    pub(crate) address: IpAddr,
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) body: Vec<u8>,
}

/// The default is that of a broker whose registry is off.
#[derive(Debug, Default)]
pub(crate) struct RegistryReply {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
}

impl RegistryReply {
    /// With Confluent's error body.
    pub(crate) fn error(status: u16, message: &str) -> RegistryReply {
        let body = json!({ "error_code": status, "message": message });
        RegistryReply {
            status,
            body: body.to_string().into(),
        }
    }
}
