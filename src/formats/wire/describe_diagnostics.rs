//! DescribeDiagnostics (10010): a broker's latencies, slow requests, rebalances and clients, as JSON.
//!
//! This is not an API of Kafka. Its key is far outside Kafka's range, and ApiVersions does not list it.

use super::message::*;
use super::{ErrorCode, Octets, Str};

message! {
    /// Asks one broker for its diagnostics.
    DescribeDiagnosticsRequest<'a> key 10010 versions [0] flexible [none] {
        /// A bit for each section of the document. Unknown bits are ignored.
        sections:  i32              [0+];
        /// The only group whose rebalances are wanted.
        group_id:  Option<Str<'a>>  [0+];
    }
}

message! {
    /// The diagnostics.
    DescribeDiagnosticsResponse<'a> key 10010 versions [0] flexible [none] {
        /// Error of the request.
        error_code:  ErrorCode   [0+];
        /// The JSON of `millstream_client::diagnostics::Diagnostics`; empty with an error.
        document:    Octets<'a>  [0+];
    }
}
