//! The way to a broker's mirror service, and what that service and its broker need of each other. Neither's package
//! depends on the other's.

use super::{AdminClient, MirrorDefinition, Outcome, SecretProperties, To};
use crate::{Config, Result};
use millstream_formats::internal::{CallMirrorsRequest, CallMirrorsResponse};
use millstream_formats::sorted::SortedMap;
use millstream_formats::wire::ErrorCode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What a mirrored partition does.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    Copying,
    /// It goes on by itself when the reason has passed.
    #[default]
    Waiting,
    /// The source cannot be believed, and an operator has to decide.
    Stopped,
    Paused,
    /// Copying has ended, and the whole log is committed.
    Sealed,
}

/// A mirrored partition as its leader sees it.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroredPartition {
    pub mirror: String,
    pub topic: String,
    pub partition: i32,
    pub leader_epoch: i32,
    pub state: CopyState,
    /// Why it waits or has stopped.
    pub reason: Option<String>,
    /// Whether it has stopped because the source lacks records after the copy's end.
    pub has_gap: bool,
    /// The copy's high watermark.
    pub end: i64,
    /// The highest high watermark that this leader has seen at the source.
    pub source_end: Option<i64>,
    pub lag_ms: Option<u64>,
    /// How long ago the source had nothing that the copy lacks now, if this leader has seen such a moment.
    pub complete_ago_ms: Option<u64>,
}

impl MirroredPartition {
    pub fn lag_records(&self) -> Option<u64> {
        Some(
            self.source_end?
                .saturating_sub(self.end)
                .max(0)
                .unsigned_abs(),
        )
    }
}

/// A mirror topic in a broker's metadata.
#[derive(Clone, Debug)]
pub struct MirrorTopic {
    pub name: String,
    /// The leader epoch of each partition.
    pub epochs: Vec<i32>,
    /// Its own settings, including those of [`mirror_topic`](super::mirror_topic).
    pub settings: Arc<SortedMap<String, String>>,
}

/// The mirrors in a broker's metadata at one moment.
#[derive(Clone, Debug)]
pub struct MirrorView {
    pub node: i32,
    pub cluster_id: String,
    /// The unfenced brokers that are not shutting down, ascending, each with the address at which brokers reach it.
    pub active_brokers: Vec<(i32, String)>,
    pub registered_brokers: usize,
    /// This broker's `default.replication.factor`.
    pub default_replication_factor: i16,
    /// The cluster's dynamic defaults, which include the mirrors' secrets.
    pub settings: SecretProperties,
    /// The first producer id that the controller has not given out.
    pub next_producer_id: i64,
    pub mirrors: Vec<(MirrorDefinition, Vec<MirrorTopic>)>,
}

/// A broker as its mirror service sees it. The calls wait for shards.
pub trait MirrorHost: Send + Sync {
    /// `None` while the broker starts, or has no current metadata.
    fn view(&self) -> Option<MirrorView>;

    /// The mirrored partitions that the broker leads.
    fn partitions(&self) -> Vec<MirroredPartition>;

    /// How the broker connects to others, as a client.
    fn client_config(&self) -> std::result::Result<Config, String>;
}

/// A CallMirrors request on its way to the service.
pub struct MirrorCall {
    pub document: Vec<u8>,
    /// Whether its user has AlterConfigs on the cluster.
    pub may_alter: bool,
    /// Takes the response's document, or its error.
    pub respond: Box<dyn FnOnce(MirrorReply) + Send>,
}

pub type MirrorReply = std::result::Result<Vec<u8>, (ErrorCode, String)>;

/// The metrics of a mirror at its coordinator.
#[derive(Clone, Debug)]
pub struct MirrorMetrics {
    pub name: String,
    pub offsets_lag_seconds: u64,
    pub problems: u64,
}

/// A mirror service as its broker's shards see it. No call waits for I/O.
pub trait MirrorService: Send + Sync {
    fn call(&self, call: MirrorCall);

    /// The metadata has changed, and has mirrors.
    fn wake(&self);

    /// The mirrors that this broker coordinates.
    fn metrics(&self) -> Vec<MirrorMetrics>;
}

impl AdminClient {
    /// CallMirrors. Apache Kafka and Millstream 0.1.3 close the connection instead, and log an error.
    pub fn call_mirrors(&mut self, to: To, document: &[u8]) -> Result<Outcome<Vec<u8>>> {
        let request = CallMirrorsRequest {
            document: document.into(),
        };
        let reply = self.call_extension(to, &request)?;
        let response: CallMirrorsResponse = reply.body()?;
        let document = response.document.to_vec();
        Ok(Outcome::new(
            response.error_code,
            response.error_message,
            document,
        ))
    }
}
