//! ApiVersions: what this broker serves, and the features of the cluster.

use super::request::{Context, Head, Progress};
use super::{APIS, Api, Identity, table};
use crate::io::Pieces;
use crate::metadata::Image;
use crate::metadata::versions::FEATURES;
use crate::metrics::Software;
use crate::wire::{
    ApiKey, ApiVersion, ApiVersionsFinalized, ApiVersionsRequest, ApiVersionsResponse,
    ApiVersionsSupported, Body, DecodeError, ErrorCode,
};
use millstream_formats::internal::{OpenPushRequest, REPLICA_SOFTWARE_NAME};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ApiVersionsRequest<'_> = head.decode(&frame)?;
    if let Err(error_code) = check(context.identity, head, &request) {
        let response = ApiVersionsResponse {
            error_code,
            ..Default::default()
        };
        return Ok(head.reply(&response));
    }
    if head.version >= 3 {
        let software = Software::new(
            &request.client_software_name,
            &request.client_software_version,
        );
        context.session.activity.software = Some(Box::new(software));
    }
    // A follower sends this while it receives a large response.
    if let Some(session) = &context.session.fetch_session {
        session.keep_alive(context.now);
    }
    // Version 3 cannot say that a feature may be off (KAFKA-17011): those are left out.
    let supported = FEATURES
        .iter()
        .filter(|(_, first, ..)| head.version >= 4 || *first > 0)
        .map(|(name, first, last, _)| ApiVersionsSupported {
            name: (*name).into(),
            min_version: *first,
            max_version: *last,
        });
    let finalized = context
        .image
        .finalized_features()
        .map(|(name, level)| ApiVersionsFinalized {
            name: name.into(),
            max_version_level: level,
            min_version_level: level,
        });
    let offers_push =
        request.client_software_name == REPLICA_SOFTWARE_NAME && context.config.is_push_enabled();
    let response = ApiVersionsResponse {
        api_keys: match context.is_for_controllers() {
            true => table::of_controllers()
                .iter()
                .map(|api| row(api.key, api.advertised))
                .collect(),
            false => APIS
                .iter()
                .map(|api| row(api.key, advertised(api, context.image)))
                .chain(offers_push.then(|| row(OpenPushRequest::KEY, (0, 0))))
                .collect(),
        },
        supported_features: supported.collect(),
        finalized_features_epoch: context.image.features_epoch(),
        finalized_features: finalized.collect(),
        ..Default::default()
    };
    Ok(head.reply(&response))
}

/// Whether the client says properly who it is and, from version 5 on, whom it believes to talk to: one that
/// has been led to another broker than it meant looks for its own cluster again (KIP-1242).
fn check(
    identity: &Identity,
    head: &Head,
    request: &ApiVersionsRequest<'_>,
) -> Result<(), ErrorCode> {
    let is_named = head.version < 3
        || is_software_name(&request.client_software_name)
            && is_software_name(&request.client_software_version);
    match (&request.cluster_id, request.node_id) {
        _ if !is_named => Err(ErrorCode::INVALID_REQUEST),
        (None, -1) => Ok(()),
        (None, _) | (Some(_), -1) => Err(ErrorCode::INVALID_REQUEST),
        (Some(cluster), node) => match **cluster == *identity.cluster_id && node == identity.node.0
        {
            true => Ok(()),
            false => Err(ErrorCode::REBOOTSTRAP_REQUIRED),
        },
    }
}

/// The answer to a version that is not served: version 0, with the one row that lets the client
/// choose a version that is (KIP-511).
pub(super) fn unsupported(head: &Head) -> Progress {
    let own = APIS
        .iter()
        .find(|api| api.key == ApiKey::API_VERSIONS)
        .expect("it is in the table");
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: vec![row(own.key, own.advertised)],
        ..Default::default()
    };
    head.reply(&response)
}

/// What is told of an API. From version 12 on, Produce itself brings partitions into a transaction
/// (KIP-890): only where transaction.version says that transactions work so.
fn advertised(api: &Api, image: &Image) -> (i16, i16) {
    const IMPLICIT_PARTITIONS: i16 = 12;
    let (first, last) = api.advertised;
    match api.key {
        ApiKey::PRODUCE if image.feature("transaction.version") < 2 => {
            (first, last.min(IMPLICIT_PARTITIONS - 1))
        }
        _ => (first, last),
    }
}

fn row(key: ApiKey, (min_version, max_version): (i16, i16)) -> ApiVersion {
    ApiVersion {
        api_key: key.0,
        min_version,
        max_version,
    }
}

/// KIP-511's rule: letters and digits, with dots and dashes between them.
fn is_software_name(name: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    let bytes = name.as_bytes();
    match (bytes.first(), bytes.last()) {
        (Some(first), Some(last)) => {
            first.is_ascii_alphanumeric()
                && last.is_ascii_alphanumeric()
                && bytes.iter().all(|byte| is_inner(*byte))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::is_software_name;

    #[test]
    fn software_names_are_checked_as_kafka_does() {
        for good in ["apache-kafka-java", "4.2.0", "a", "librdkafka"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "a_b", "\u{e4}"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }
}
