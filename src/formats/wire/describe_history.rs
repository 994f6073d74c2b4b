//! DescribeHistory (10030): a page of a broker's last hour, by the second, as JSON.
//!
//! This is not an API of Kafka. Its key is far outside Kafka's range, and ApiVersions does not list it.

use super::message::*;
use super::{ErrorCode, Octets};

message! {
    /// Asks one broker for its history.
    DescribeHistoryRequest key 10030 versions [0] flexible [none] {
        /// The number of the first second, counted from the broker's start; if negative, from the end.
        from:  i64  [0+];
    }
}

message! {
    /// The page.
    DescribeHistoryResponse<'a> key 10030 versions [0] flexible [none] {
        /// Error of the request.
        error_code:  ErrorCode   [0+];
        /// The JSON of the admin client's `History`; empty with an error.
        document:    Octets<'a>  [0+];
    }
}
