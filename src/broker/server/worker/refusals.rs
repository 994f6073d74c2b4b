//! Counts and logs rejected requests.

use super::{ConnectionId, Worker};
use crate::metadata::Image;
use crate::types::{Now, Uuid};
use crate::wire::{ApiKey, ErrorCode, Refusal};

impl Worker {
    /// A request was refused: counted, and said once in the broker's log.
    pub(super) fn refused(&mut self, now: Now, connection: ConnectionId, refusal: &Refusal) {
        let Some(live) = self.connections.get_mut(connection) else {
            return;
        };
        let (api, code) = (refusal.api, refusal.code);
        let counted_as = live.session.counted_as(api);
        self.metrics.refused(counted_as.0, code.0);
        let client = live.session.client_id.as_deref();
        // With that refusal a newer client learns which version to ask with (KIP-511).
        let negotiates = api == ApiKey::API_VERSIONS && code == ErrorCode::UNSUPPORTED_VERSION;
        // Brokers apply a metadata change at different times. A follower logs these errors itself if they persist.
        let is_metadata_lag = live.session.is_follower
            && matches!(
                code,
                ErrorCode::FENCED_LEADER_EPOCH
                    | ErrorCode::UNKNOWN_LEADER_EPOCH
                    | ErrorCode::UNKNOWN_TOPIC_ID
                    | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    | ErrorCode::INCONSISTENT_TOPIC_ID
            );
        // Clients find a group's type by describing it as each type in turn.
        let probes_group_type = code == ErrorCode::GROUP_ID_NOT_FOUND
            && matches!(
                api,
                ApiKey::DESCRIBE_GROUPS
                    | ApiKey::CONSUMER_GROUP_DESCRIBE
                    | ApiKey::SHARE_GROUP_DESCRIBE
                    | ApiKey::STREAMS_GROUP_DESCRIBE
            );
        // Two brokers' schema registries have appended at once, and one tries again.
        let is_race = api == ApiKey::PRODUCE && code == crate::shard::LOG_ENDS_ELSEWHERE;
        if negotiates
            || is_race
            || probes_group_type
            || is_metadata_lag
            || code.is_ordinary()
            || !self.complaints.is_news(now, client, api, code)
        {
            return;
        }
        if self.complaints.may_say(now) {
            let peer = live.connection.peer();
            if code == ErrorCode::INCONSISTENT_CLUSTER_ID {
                error!(
                    %peer,
                    "{} refused: INCONSISTENT_CLUSTER_ID: the sender belongs to another cluster than {}. If this \
                     node was its controller and has lost its disk, stop it now, before clients write to it, and run \
                     `millstream cluster recover`; otherwise correct the sender's configuration",
                    api.name(),
                    self.identity.cluster_id,
                );
                return;
            }
            let refusal = with_topic_name(refusal, self.shard.image());
            warn!(
                %peer,
                client = client.unwrap_or(""),
                "{} refused: {}: {}{}",
                api.name(),
                code.name(),
                code.message(),
                refusal.details(),
            );
        }
    }
}

/// Newer versions of Produce and Fetch have only a topic's id.
fn with_topic_name(refusal: &Refusal, image: &Image) -> Refusal {
    let mut refusal = refusal.clone();
    for text in &mut refusal.texts {
        if let Some(topic) = Uuid::parse(text).and_then(|id| image.topic_by_id(id)) {
            *text = topic.name.to_string();
        }
    }
    refusal
}
