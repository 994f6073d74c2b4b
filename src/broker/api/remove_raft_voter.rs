//! RemoveRaftVoter: makes a voter an observer, unless the remaining voters would have no running majority.

use super::request::{Context, Head, Progress};
use super::voters;
use crate::io::Pieces;
use crate::quorum::VoterChange;
use crate::types::NodeId;
use crate::wire::{DecodeError, RemoveRaftVoterRequest, RemoveRaftVoterResponse};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: RemoveRaftVoterRequest<'_> = head.decode(&frame)?;
    let change = VoterChange {
        node: NodeId(request.voter_id),
        directory: request.voter_directory_id,
        is_addition: false,
    };
    let head = *head;
    Ok(voters::change(
        context,
        request.cluster_id.as_deref(),
        change,
        i32::MAX,
        move |error_code, message| {
            head.reply(&RemoveRaftVoterResponse {
                error_code,
                error_message: message.map(Into::into),
                ..Default::default()
            })
        },
    ))
}
