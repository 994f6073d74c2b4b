//! AddRaftVoter: makes a controller that observes the quorum a voter, once it has caught up. The controller reports its
//! listeners itself, so those of the request are not stored.

use super::request::{Context, Head, Progress};
use super::voters;
use crate::io::Pieces;
use crate::quorum::VoterChange;
use crate::types::NodeId;
use crate::wire::{AddRaftVoterRequest, AddRaftVoterResponse, DecodeError};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: AddRaftVoterRequest<'_> = head.decode(&frame)?;
    let change = VoterChange {
        node: NodeId(request.voter_id),
        directory: request.voter_directory_id,
        is_addition: true,
    };
    let head = *head;
    Ok(voters::change(
        context,
        request.cluster_id.as_deref(),
        change,
        request.timeout_ms,
        move |error_code, message| {
            head.reply(&AddRaftVoterResponse {
                error_code,
                error_message: message.map(Into::into),
                ..Default::default()
            })
        },
    ))
}
