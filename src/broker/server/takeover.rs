//! Asks the other brokers whether they have taken over from this one, for a thread that cannot rely on the shards.

use super::outbound::Outbound;
use crate::config::BrokerConfig;
use crate::limits::DESCRIPTION_BYTES_MAX;
use crate::metadata::Image;
use crate::sys::monotonic_us;
use crate::types::NodeId;
use crate::wire::{MetadataRequest, MetadataResponse};
use crossbeam_channel::{Receiver, Sender, bounded};
use std::io;
use std::sync::Arc;

const CLIENT_ID: &str = "millstream-stalled";
const METADATA: i16 = 12;
/// How old the known addresses of the other brokers may be, and how long one of them has to respond, in microseconds.
const REFRESH_US: u64 = 1_000_000;
const ATTEMPT_US: u64 = 400_000;

pub(super) struct Takeover<'a> {
    config: &'a BrokerConfig,
    /// Has shard 0 send its image, whenever it can.
    request_image: Box<dyn Fn(Sender<Arc<Image>>) + Send + 'a>,
    awaited: Option<Receiver<Arc<Image>>>,
    image: Arc<Image>,
    refresh_us: u64,
    attempts: usize,
}

impl<'a> Takeover<'a> {
    pub(super) fn new(
        config: &'a BrokerConfig,
        request_image: impl Fn(Sender<Arc<Image>>) + Send + 'a,
    ) -> Takeover<'a> {
        Takeover {
            config,
            request_image: Box::new(request_image),
            awaited: None,
            image: Arc::default(),
            refresh_us: 0,
            attempts: 0,
        }
    }

    /// Keeps the addresses current, without waiting.
    pub(super) fn refresh(&mut self) {
        if let Some(image) = self.awaited.as_ref().and_then(|it| it.try_recv().ok()) {
            (self.image, self.awaited) = (image, None);
        }
        if self.awaited.is_none() && self.refresh_us <= monotonic_us() {
            let (sender, receiver) = bounded(1);
            (self.request_image)(sender);
            (self.awaited, self.refresh_us) = (Some(receiver), monotonic_us() + REFRESH_US);
        }
    }

    /// Whether the next of the other brokers says that this one is fenced.
    pub(super) fn is_fenced(&mut self) -> bool {
        let ids = self.image.brokers().map(|broker| broker.id);
        let others: Vec<NodeId> = ids.filter(|id| *id != self.config.node_id).collect();
        self.attempts += 1;
        let other = others.get(self.attempts % others.len().max(1));
        other.is_some_and(|id| self.ask(*id).unwrap_or(false))
    }

    fn ask(&self, broker: NodeId) -> io::Result<bool> {
        let deadline_us = monotonic_us() + ATTEMPT_US;
        let mut connection =
            Outbound::to_broker((&self.image, self.config), broker, CLIENT_ID, deadline_us)?;
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let reply = connection.call(METADATA, &request, DESCRIPTION_BYTES_MAX)?;
        let response: MetadataResponse<'_> = reply.body()?;
        let own = self.config.node_id.0;
        Ok(response.brokers.iter().all(|it| it.node_id != own))
    }
}
