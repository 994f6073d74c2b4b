//! The throttle times in responses, by which brokers enforce quotas (KIP-219).

use crate::units::{micros, plural};
use millstream_client::Response;
use millstream_formats::internal::RequestTrace;
use millstream_formats::wire::{ApiKey, ProduceResponse, Reader, decode_response_header};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The responses with a throttle time.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Throttling {
    pub(crate) produce_responses: u64,
    pub(crate) fetch_responses: u64,
    pub(crate) longest_ms: u32,
}

impl Throttling {
    /// Returns the throttle time, if any. Ignores a malformed response, which its client reports.
    pub(crate) fn observe(&mut self, response: Response<'_>) -> Option<u32> {
        let (time_ms, responses) = match response.api {
            ApiKey::PRODUCE => (produce_throttle_ms(response), &mut self.produce_responses),
            ApiKey::FETCH | ApiKey::SHARE_FETCH => {
                (fetch_throttle_ms(response), &mut self.fetch_responses)
            }
            _ => return None,
        };
        let time_ms = time_ms.filter(|time_ms| *time_ms > 0)? as u32;
        *responses += 1;
        self.longest_ms = self.longest_ms.max(time_ms);
        Some(time_ms)
    }

    pub(crate) fn add(&mut self, other: Throttling) {
        self.produce_responses += other.produce_responses;
        self.fetch_responses += other.fetch_responses;
        self.longest_ms = self.longest_ms.max(other.longest_ms);
    }

    pub(crate) fn occurred(self) -> bool {
        self.longest_ms > 0
    }
}

impl fmt::Display for Throttling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (self.produce_responses, "produce request"),
            (self.fetch_responses, "fetch request"),
        ];
        let counts = counts.into_iter().filter(|(number, _)| *number > 0);
        let counts = Vec::from_iter(counts.map(|(number, noun)| plural(number as usize, noun)));
        let longest = micros(f64::from(self.longest_ms) * 1e3);
        write!(
            f,
            "a quota throttled {} for up to {longest}",
            counts.join(" and ")
        )
    }
}

/// Only tagged fields follow it, so a response that ends in zeros, or in zeros and a trace, need not be decoded.
fn produce_throttle_ms(response: Response<'_>) -> Option<i32> {
    let is_flexible = response.api.response_header_version(response.version) >= 1;
    let frame = response.frame;
    let is_zero = match RequestTrace::length_in(frame).filter(|_| is_flexible) {
        Some(length) => frame[..frame.len() - length].ends_with(&[0; 4]),
        None => frame.ends_with(&[0; 5][..4 + usize::from(is_flexible)]),
    };
    if is_zero {
        return None;
    }
    Some(response.body::<ProduceResponse>().ok()?.throttle_time_ms)
}

/// It is the first field in every version.
fn fetch_throttle_ms(response: Response<'_>) -> Option<i32> {
    let mut reader = Reader::new([response.frame]);
    decode_response_header(&mut reader, response.api, response.version).ok()?;
    reader.int32().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_formats::wire::{Body, FetchResponse, encode_response};

    fn observe_all_versions<'a, R: Body<'a>>(body: &R, throttling: &mut Throttling) -> u64 {
        let versions = R::VERSIONS.first..=R::VERSIONS.last;
        for version in versions.clone() {
            let encoded = encode_response(version, 1, body).unwrap();
            throttling.observe(Response {
                api: R::KEY,
                version,
                frame: &encoded.bytes[4..],
            });
        }
        versions.count() as u64
    }

    #[test]
    fn throttle_times_are_read_in_every_version() {
        for throttle_time_ms in [0, 1, 256, 1 << 24] {
            let mut seen = Throttling::default();
            let produce = ProduceResponse {
                throttle_time_ms,
                ..Default::default()
            };
            let fetch = FetchResponse {
                throttle_time_ms,
                ..Default::default()
            };
            let each = u64::from(throttle_time_ms > 0);
            let expected = Throttling {
                produce_responses: each * observe_all_versions(&produce, &mut seen),
                fetch_responses: each * observe_all_versions(&fetch, &mut seen),
                longest_ms: throttle_time_ms as u32,
            };
            assert_eq!(seen, expected);
        }
    }
}
