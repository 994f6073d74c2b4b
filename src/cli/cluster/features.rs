//! `cluster features`: supported by the broker, finalized by the cluster (KIP-584).

use crate::client::{Client, Connect, Reply, To};
use crate::failure::Failure;
use crate::output::{Out, Table};
use millstream::sorted::SortedMap;
use millstream::wire::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use serde_json::{Value, json};

/// The range that the broker supports and the level that the cluster has agreed on.
#[derive(Default)]
struct Feature {
    supported: Option<(i16, i16)>,
    finalized: Option<i16>,
    /// The groups that the feature enables, if the broker lacks their APIs.
    unserved: Option<&'static str>,
}

/// Features that enable a type of group, each with an API of its members.
#[rustfmt::skip] // a table
const GROUP_FEATURES: [(&str, ApiKey, &str); 2] = [
    ("share.version", ApiKey::SHARE_GROUP_HEARTBEAT, "share"),
    ("streams.version", ApiKey::STREAMS_GROUP_HEARTBEAT, "streams"),
];

/// A broker's ApiVersions response, which has the features.
pub(super) fn describe(client: &mut Client) -> Result<Reply, Failure> {
    let request = ApiVersionsRequest {
        client_software_name: "millstream".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    Ok(client.call(To::Any, &request)?)
}

/// Shows the features.
pub(super) fn run(connect: &Connect) -> Result<(), Failure> {
    let reply = describe(&mut Client::new(connect))?;
    let response: ApiVersionsResponse = reply.body()?;
    let mut features: SortedMap<&str, Feature> = SortedMap::new();
    for it in &response.supported_features {
        let range = (it.min_version, it.max_version);
        features.entry(&it.name).or_default().supported = Some(range);
    }
    for it in &response.finalized_features {
        features.entry(&it.name).or_default().finalized = Some(it.max_version_level);
    }
    // Earlier releases advertise these levels only so that they may join clusters that have finalized them.
    for (name, api, groups) in GROUP_FEATURES {
        if let Some(feature) = features.get_mut(name)
            && feature.supported.is_some()
            && response.api_keys.iter().all(|it| it.api_key != api.0)
        {
            feature.supported = Some((0, 0));
            feature.unserved = Some(groups);
        }
    }
    let mut out = Out::new(connect.json);
    if out.json {
        let features: Vec<Value> = features
            .iter()
            .map(|(name, feature)| {
                json!({
                    "name": name,
                    "min_supported": feature.supported.map(|(first, _)| first),
                    "max_supported": feature.supported.map(|(_, last)| last),
                    "finalized": feature.finalized,
                    "served": feature.supported.is_some() && feature.unserved.is_none(),
                })
            })
            .collect();
        out.document(&json!({
            "epoch": response.finalized_features_epoch,
            "features": features,
        }))?;
        return out.flush();
    }
    let table = Table::of(&features)
        .column("FEATURE", |(name, _)| name)
        .optional(">SUPPORTED FROM", |(_, it)| {
            it.supported.map(|(first, _)| first)
        })
        .optional(">TO", |(_, it)| it.supported.map(|(_, last)| last))
        .optional(">FINALIZED", |(_, it)| it.finalized)
        .optional("NOTE", |(_, it)| {
            Some(format!(
                "this broker does not serve {} groups",
                it.unserved?
            ))
        })
        .build();
    out.table(&table)?;
    out.flush()
}
