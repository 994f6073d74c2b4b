//! CreateAcls: answered when every shard of the controller's node enforces the new ACLs.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::controller::admin::{AdminAsk, Alteration};
use crate::io::Pieces;
use crate::mail::{Answer, Ask};
use crate::metadata::{Acl, Refusal};
use crate::wire::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse, DecodeError, ErrorCode,
};

pub(super) fn no_authorizer() -> Refusal {
    Refusal::new(ErrorCode::SECURITY_DISABLED, "No Authorizer is configured.")
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: CreateAclsRequest<'_> = head.decode(&frame)?;
    if context.config.authorizer.is_none() {
        return Ok(respond(
            head,
            vec![Err(no_authorizer()); request.creations.len()],
        ));
    }
    let acls = request.creations.into_iter().map(|creation| Acl {
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.into_owned(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.into_owned(),
        host: creation.host.into_owned(),
        operation: creation.operation,
        permission: creation.permission_type,
    });
    let ask = Ask::Admin(AdminAsk::Alter(Alteration::CreateAcls(acls.collect())));
    context.ask_controller(ask);
    let head = *head;
    Ok(Progress::Wait(Pending::boxed(
        move |_, answer| match answer {
            Answer::Admin(answer) => respond(&head, answer.altered()),
            answer => unreachable!("CreateAcls did not request {answer:?}"),
        },
    )))
}

fn respond(head: &Head, results: Vec<Result<(), Refusal>>) -> Progress {
    let results = results.into_iter().map(|result| match result {
        Ok(()) => AclCreationResult::default(),
        Err(refusal) => AclCreationResult {
            error_code: refusal.code,
            error_message: Some(refusal.message.into()),
        },
    });
    head.reply(&CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    })
}
