//! DescribeGroups: classic groups and their members.

use super::group_calls;
use super::request::{Context, Head, Progress};
use crate::group::{Call, Describe, Described, DescribedMember, Reply};
use crate::io::Pieces;
use crate::security::ResourceType;
use crate::wire::{
    DecodeError, DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
    DescribedGroupMember, ErrorCode,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeGroupsRequest<'_> = head.decode(&frame)?;
    let with_operations = request.include_authorized_operations;
    let groups: Vec<String> = request.groups.into_iter().map(Into::into).collect();
    let version = head.version;
    Ok(group_calls::make_each(
        context,
        head,
        DescribeGroupsResponse::default(),
        groups,
        move |_, group| {
            Call::Describe(Describe {
                group: group.clone(),
                knows_group_id_not_found: version >= 6,
            })
        },
        move |context, listing, group, reply| {
            let Reply::Described(described) = reply else {
                unreachable!("a description is not {reply:?}")
            };
            listing.push(&described_group(
                context,
                version,
                group,
                &described,
                with_operations,
            ));
        },
    ))
}

fn described_group<'a>(
    context: &Context<'_>,
    version: i16,
    group: &'a str,
    described: &'a Described,
    with_operations: bool,
) -> DescribedGroup<'a> {
    let message = described.message.as_deref().filter(|_| version >= 6);
    DescribedGroup {
        error_code: described.error,
        error_message: message.map(Into::into),
        group_id: group.into(),
        group_state: described.state.into(),
        protocol_type: described.protocol_type.as_ref().into(),
        protocol_data: described.protocol.as_ref().into(),
        members: described.members.iter().map(member).collect(),
        authorized_operations: match described.error {
            ErrorCode::NONE if with_operations => {
                context.authorized_operations(ResourceType::Group, group)
            }
            _ => i32::MIN,
        },
    }
}

fn member(member: &DescribedMember) -> DescribedGroupMember<'_> {
    DescribedGroupMember {
        member_id: member.member.as_ref().into(),
        group_instance_id: member.instance.as_deref().map(Into::into),
        client_id: member.client_id.as_ref().into(),
        client_host: member.client_host.as_ref().into(),
        member_metadata: member.metadata.as_ref().into(),
        member_assignment: member.assignment.as_ref().into(),
    }
}
