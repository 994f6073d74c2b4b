//! CallSchemaRegistry (10040): a request of the REST API to a broker's schema registry, as the connection's user.
//!
//! This is not an API of Kafka. Its key is far outside Kafka's range, and ApiVersions does not list it.

use super::message::*;
use super::{Octets, Str};

message! {
    /// An HTTP request without its headers.
    CallSchemaRegistryRequest<'a> key 10040 versions [0] flexible [none] {
        /// `GET`, `POST`, `PUT` or `DELETE`.
        method:  Str<'a>     [0+];
        /// The path and the query, percent-encoded.
        target:  Str<'a>     [0+];
        /// JSON, or empty.
        body:    Octets<'a>  [0+];
    }
}

message! {
    /// The HTTP response.
    CallSchemaRegistryResponse<'a> key 10040 versions [0] flexible [none] {
        /// The HTTP status, or 0 if this broker's registry is off.
        status:  i16         [0+];
        /// JSON, also with an error.
        body:    Octets<'a>  [0+];
    }
}
