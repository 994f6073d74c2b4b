//! DescribeAcls: the ACLs that this node enforces, by resource pattern. Without an authorizer the answer is
//! SECURITY_DISABLED, which tools that copy ACLs between clusters expect.

use super::listing::{self, Listing};
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::metadata::PatternAcls;
use crate::security::AclFilter;
use crate::wire::{
    AclDescription, DecodeError, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
    ErrorCode,
};

/// Estimated time to compare an ACL with the filter.
const COMPARISON_NS: usize = 50;
/// A pattern with more ACLs is described off the shard.
const PATTERN_ACLS_MAX: usize = 256;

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
    let patterns = filter.patterns(context.image.acl_index());
    let empty = DescribeAclsResponse::default();
    Ok(listing::respond_from(
        context,
        head,
        empty,
        patterns,
        move |_, listing, pattern, _| {
            if filter
                .candidates_in(pattern)
                .nth(PATTERN_ACLS_MAX)
                .is_none()
            {
                return push_pattern(listing, &filter, pattern);
            }
            let (filter, pattern) = (filter.clone(), pattern.clone());
            listing.defer(move |listing| push_pattern(listing, &filter, &pattern));
        },
    ))
}

fn push_pattern(listing: &mut Listing, filter: &AclFilter, pattern: &PatternAcls) {
    let candidates = filter.candidates_in(pattern).map(|(_, acl)| acl);
    let candidates = candidates.inspect(|_| listing.spend(COMPARISON_NS));
    let matches: Vec<_> = candidates.filter(|acl| filter.matches(acl)).collect();
    let Some(first) = matches.first() else {
        return;
    };
    let acls = matches.iter().map(|acl| AclDescription {
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation,
        permission_type: acl.permission,
    });
    listing.push_or_disconnect(&DescribeAclsResource {
        resource_type: first.resource_type,
        resource_name: first.resource_name.as_str().into(),
        pattern_type: first.pattern_type,
        acls: acls.collect(),
    });
}
