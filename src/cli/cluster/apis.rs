//! `cluster api-versions`: which APIs a broker serves, and which version this client would use.

use crate::client::{Client, Connect, To};
use crate::failure::Failure;
use crate::output::{Out, Table};
use clap::Args;
use millstream::sorted::SortedMap;
use millstream::types::NodeId;
use millstream::wire::ApiKey;
use serde_json::{Value, json};

/// Lists the APIs that a broker serves and their versions.
#[derive(Args)]
pub(super) struct ApiVersions {
    /// The broker to query; by default the first bootstrap server that responds.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
}

impl ApiVersions {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let to = self.broker.map_or(To::Any, |id| To::Node(NodeId(id)));
        let mut client = Client::new(connect);
        let apis = client.versions(to)?.iter();
        let apis: SortedMap<i16, _> = apis.map(|(key, range)| (key.0, range)).collect();
        let mut out = Out::new(connect.json);
        if out.json {
            let apis: Vec<Value> = apis
                .iter()
                .map(|(key, (first, last))| {
                    json!({
                        "key": key,
                        "name": ApiKey(*key).name(),
                        "min_version": first,
                        "max_version": last,
                    })
                })
                .collect();
            out.document(&json!({ "apis": apis }))?;
            return out.flush();
        }
        let table = Table::of(apis)
            .column(">KEY", |(key, _)| key)
            .column("API", |(key, _)| ApiKey(key).name())
            .column(">FIRST", |(_, (first, _))| first)
            .column(">LAST", |(_, (_, last))| last)
            .build();
        out.table(&table)?;
        out.flush()
    }
}
