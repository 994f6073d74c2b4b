//! Requests to a broker's schema registry over the Kafka connection, which needs no further address or login.

use super::{AdminClient, To};
use crate::{Error, Result};
use millstream_formats::internal::{CallSchemaRegistryRequest, CallSchemaRegistryResponse};
use millstream_formats::wire::Body;

/// A request of Confluent's REST API.
#[derive(Clone, Copy, Debug)]
pub struct RestRequest<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The path and the query, percent-encoded.
    pub target: &'a str,
    /// JSON, or empty.
    pub body: &'a [u8],
}

/// The response to a [`RestRequest`].
#[derive(Clone, Debug)]
pub struct RestResponse {
    /// The HTTP status.
    pub status: u16,
    /// JSON, also with an error.
    pub body: Vec<u8>,
}

impl AdminClient {
    /// Returns `None` if the broker's registry is off, or if it closes the connection instead, as Apache Kafka and
    /// Millstream 0.1.3 do. They log an error each time, so ask such a broker only once.
    ///
    /// # Errors
    /// No response has arrived.
    pub fn call_schema_registry(
        &mut self,
        to: To,
        request: RestRequest<'_>,
    ) -> Result<Option<RestResponse>> {
        let request = CallSchemaRegistryRequest {
            method: request.method.into(),
            target: request.target.into(),
            body: request.body.into(),
        };
        let reply = match self.call_extension(to, &request) {
            Err(Error::Closed {
                api: Some(CallSchemaRegistryRequest::KEY),
                ..
            }) => return Ok(None),
            reply => reply?,
        };
        let response: CallSchemaRegistryResponse = reply.body()?;
        let status = u16::try_from(response.status).ok().filter(|it| *it > 0);
        Ok(status.map(|status| RestResponse {
            status,
            body: response.body.to_vec(),
        }))
    }
}
