//! DeleteAcls: the controller applies the filters, so that they see every committed ACL.

use super::create_acls::no_authorizer;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::io::Pieces;
use crate::mail::{Answer, Ask};
use crate::metadata::{Acl, Refusal};
use crate::security::AclFilter;
use crate::wire::{
    DecodeError, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DeleteAclsRequest<'_> = head.decode(&frame)?;
    if context.config.authorizer.is_none() {
        return Ok(respond(
            head,
            vec![Err(no_authorizer()); request.filters.len()],
        ));
    }
    let filters = request.filters.into_iter().map(|filter| {
        AclFilter::new(
            filter.resource_type_filter,
            filter.resource_name_filter.map(Into::into),
            filter.pattern_type_filter,
            filter.principal_filter.map(Into::into),
            filter.host_filter.map(Into::into),
            filter.operation,
            filter.permission_type,
        )
    });
    let ask = Ask::Admin(AdminAsk::DeleteAcls(filters.collect()));
    context.ask_controller(ask);
    let head = *head;
    Ok(Progress::Wait(Pending::boxed(
        move |_, answer| match answer {
            Answer::Admin(AdminAnswer::AclsDeleted(results)) => respond(&head, results),
            answer => unreachable!("DeleteAcls did not request {answer:?}"),
        },
    )))
}

fn respond(head: &Head, results: Vec<Result<Vec<Acl>, Refusal>>) -> Progress {
    let results = results.into_iter().map(|result| match result {
        Ok(acls) => DeleteAclsFilterResult {
            matching_acls: acls.into_iter().map(matching_acl).collect(),
            ..Default::default()
        },
        Err(refusal) => DeleteAclsFilterResult {
            error_code: refusal.code,
            error_message: Some(refusal.message.into()),
            matching_acls: Vec::new(),
        },
    });
    head.reply(&DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    })
}

fn matching_acl(acl: Acl) -> DeleteAclsMatchingAcl<'static> {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.into(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.into(),
        host: acl.host.into(),
        operation: acl.operation,
        permission_type: acl.permission,
        ..Default::default()
    }
}
