//! RecoveryState: this broker's committed metadata and log ends, for `millstream cluster recover`.
//!
//! The request needs ClusterAction. Without an authorizer any client has that, so the response leaves out credentials
//! and the settings that DescribeConfigs hides.

use super::pending::Pending;
use super::request::{Context, Head, Progress, respond_with};
use crate::config::{self, Controllers};
use crate::io::Pieces;
use crate::mail::{Answer, Ask, InspectAsk, Inspected};
use crate::metadata::{Image, Resource, State, config_record};
use crate::types::ShardId;
use crate::wire::{
    DecodeError, MetadataRecord, RecoveryStateRequest, RecoveryStateResponse,
    RemoveDelegationTokenRecord, RemoveUserScramCredentialRecord, encode_response,
};

/// A request that waits for every shard.
struct RecoveryState {
    head: Head,
    response: RecoveryStateResponse<'static>,
    missing: usize,
}

#[cold]
pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: RecoveryStateRequest = head.decode(&frame)?;
    let (peer, controller) = (context.session.peer, request.controller_id);
    debug!("sending the metadata to {peer} for the recovery of controller {controller}");
    let response = RecoveryStateResponse {
        cluster_id: context.identity.cluster_id.to_string().into(),
        node_id: context.identity.node.0,
        is_controller: !matches!(context.config.controllers, Controllers::Others(_)),
        ..Default::default()
    };
    if response.is_controller {
        return Ok(head.reply(&response));
    }
    let asks = &mut context.asks.asks;
    asks.push((
        Context::CONTROLLER,
        Ask::Inspect(InspectAsk::CommittedMetadata),
    ));
    asks.extend(
        (0..context.shards).map(|shard| (ShardId(shard), Ask::Inspect(InspectAsk::LogEnds))),
    );
    let request = RecoveryState {
        head: *head,
        response,
        missing: usize::from(context.shards) + 1,
    };
    Ok(request.wait())
}

impl RecoveryState {
    fn wait(self) -> Progress {
        Progress::Wait(Pending::boxed(|_, answer| self.answered(answer)))
    }

    /// Takes the answer of one shard.
    fn answered(mut self, answer: Answer) -> Progress {
        match answer {
            Answer::Inspected(Inspected::LogEnds(logs)) => self.response.logs.extend(logs),
            Answer::Inspected(Inspected::CommittedMetadata(state)) => self.add_metadata(*state),
            answer => unreachable!("RecoveryState did not request {answer:?}"),
        }
        self.missing -= 1;
        if self.missing > 0 {
            return self.wait();
        }
        // The metadata is as large as it is: the limits for clients' requests do not apply.
        let head = &self.head;
        respond_with(head.checked(encode_response(
            head.version,
            head.correlation_id,
            &self.response,
        )))
    }

    fn add_metadata(&mut self, mut state: State) {
        if state.image.metadata_version() == 0 {
            return;
        }
        let removals = secret_removals(&state.image);
        // Inside a metadata transaction the removals would not take effect.
        let abort = state
            .image
            .in_transaction()
            .then(crate::metadata::abort_transaction);
        for record in abort.iter().chain(&removals) {
            state
                .image
                .replay(record)
                .expect("the records are derived from the image");
        }
        self.response.secrets_omitted = i32::try_from(removals.len()).unwrap_or(i32::MAX);
        self.response.metadata_end = state.position.end.0;
        self.response.metadata_epoch = state.position.epoch.0;
        self.response.snapshot = state.snapshot().into();
    }
}

/// The records that remove every secret from the image.
fn secret_removals(image: &Image) -> Vec<MetadataRecord<'static>> {
    let mut records = Vec::new();
    for (user, mechanism) in image.shared_scram().keys() {
        let record = RemoveUserScramCredentialRecord {
            name: user.clone().into(),
            mechanism: *mechanism,
        };
        records.push(MetadataRecord::RemoveUserScramCredential(record));
    }
    for id in image.shared_tokens().keys() {
        let record = RemoveDelegationTokenRecord {
            token_id: id.clone().into(),
        };
        records.push(MetadataRecord::RemoveDelegationToken(record));
    }
    for (resource, settings) in image
        .configs()
        .filter(|(resource, _)| resource.kind == Resource::BROKER)
    {
        for name in settings.keys().filter(|name| config::may_be_secret(name)) {
            records.push(config_record(resource.kind, &resource.name, name, None));
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::UserScramCredentialRecord;

    #[test]
    fn credentials_passwords_and_unknown_settings_are_left_out() {
        let mut image = Image::new();
        let credential = UserScramCredentialRecord::default();
        image
            .replay(&MetadataRecord::UserScramCredential(credential))
            .unwrap();
        let public = ["leader.replication.throttled.rate", "log.retention.ms"];
        for name in ["ssl.key.password", "plugin.token"]
            .into_iter()
            .chain(public)
        {
            let record = config_record(Resource::BROKER, "", name, Some("1"));
            image.replay(&record).unwrap();
        }
        for record in secret_removals(&image) {
            image.replay(&record).unwrap();
        }
        assert!(image.scram().is_empty());
        assert_eq!(image.cluster_config().keys().collect::<Vec<_>>(), public);
    }
}
