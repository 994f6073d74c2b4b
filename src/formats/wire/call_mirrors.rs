//! CallMirrors (10050): a request to a broker's mirror service. The package `millstream-mirror` defines the documents.
//!
//! This is not an API of Kafka. Its key is far outside Kafka's range, and ApiVersions does not list it.

use super::message::*;
use super::{ErrorCode, Octets, Str};

message! {
    /// Asks for the status of the mirrors, or starts or polls a job.
    CallMirrorsRequest<'a> key 10050 versions [0] flexible [none] {
        /// JSON.
        document:       Octets<'a>       [0+];
    }
}

message! {
    /// The service's response.
    CallMirrorsResponse<'a> key 10050 versions [0] flexible [none] {
        /// Why there is no document.
        error_code:     ErrorCode        [0+];
        /// The same for people.
        error_message:  Option<Str<'a>>  [0+];
        /// JSON.
        document:       Octets<'a>       [0+];
    }
}
