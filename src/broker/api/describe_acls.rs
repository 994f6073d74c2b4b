//! DescribeAcls: the ACLs that this node enforces, by resource pattern. Without an authorizer the answer is
//! SECURITY_DISABLED, which tools that copy ACLs between clusters expect.

use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::security::AclFilter;
use crate::sorted::SortedMap;
use crate::wire::{
    AclDescription, DecodeError, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
    ErrorCode,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeAclsRequest<'_> = head.decode(&frame)?;
    if context.config.authorizer.is_none() {
        return Ok(head.reply(&DescribeAclsResponse {
            error_code: ErrorCode::SECURITY_DISABLED,
            error_message: Some("No Authorizer is configured on the broker".into()),
            ..Default::default()
        }));
    }
    let filter = AclFilter::new(
        request.resource_type_filter,
        request.resource_name_filter.map(Into::into),
        request.pattern_type_filter,
        request.principal_filter.map(Into::into),
        request.host_filter.map(Into::into),
        request.operation,
        request.permission_type,
    );
    let mut patterns: SortedMap<(i8, &str, i8), Vec<AclDescription<'_>>> = SortedMap::new();
    for acl in context
        .image
        .acls()
        .values()
        .filter(|acl| filter.matches(acl))
    {
        let pattern = (
            acl.resource_type,
            acl.resource_name.as_str(),
            acl.pattern_type,
        );
        patterns.entry(pattern).or_default().push(AclDescription {
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation,
            permission_type: acl.permission,
        });
    }
    let resources = patterns
        .into_iter()
        .map(
            |((resource_type, name, pattern_type), acls)| DescribeAclsResource {
                resource_type,
                resource_name: name.into(),
                pattern_type,
                acls,
            },
        );
    Ok(head.reply(&DescribeAclsResponse {
        resources: resources.collect(),
        ..Default::default()
    }))
}
