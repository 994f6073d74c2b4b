//! ACLs and SCRAM users.

use super::{AdminClient, ByName, Outcome, To};
use crate::Result;
use millstream_formats::wire::{
    DescribeAclsRequest, DescribeAclsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ScramCredentialInfo, ScramUserName,
};

/// In an ACL filter: any value, and any pattern that matches the resource's name.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// An access control entry; the numbers are those of Kafka's protocol.
pub struct AclBinding {
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

impl AdminClient {
    /// DescribeAcls: all ACLs, or those that affect the resource of this type and name.
    pub fn describe_acls(
        &mut self,
        resource: Option<(i8, &str)>,
    ) -> Result<Outcome<Vec<AclBinding>>> {
        let request = DescribeAclsRequest {
            resource_type_filter: resource.map_or(ANY, |(resource_type, _)| resource_type),
            resource_name_filter: resource.map(|(_, name)| name.into()),
            pattern_type_filter: MATCH,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let reply = self.call(To::Any, &request)?;
        let response: DescribeAclsResponse = reply.body()?;
        let acls = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().map(move |entry| AclBinding {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.to_string(),
                pattern_type: resource.pattern_type,
                principal: entry.principal.to_string(),
                host: entry.host.to_string(),
                operation: entry.operation,
                permission: entry.permission_type,
            })
        });
        let (code, message) = (response.error_code, response.error_message);
        Ok(Outcome::new(code, message, acls.collect()))
    }

    /// DescribeUserScramCredentials of these users, or of all if none is given.
    pub fn describe_users(
        &mut self,
        users: &[String],
    ) -> Result<Outcome<ByName<Vec<ScramCredentialInfo>>>> {
        let names = users.iter().map(|user| ScramUserName { name: user.into() });
        let request = DescribeUserScramCredentialsRequest {
            users: (!users.is_empty()).then(|| names.collect()),
        };
        let reply = self.call(To::Any, &request)?;
        let response: DescribeUserScramCredentialsResponse = reply.body()?;
        let users = response.results.into_iter().map(|it| {
            let outcome = Outcome::new(it.error_code, it.error_message, it.credential_infos);
            (it.user.into_owned(), outcome)
        });
        let (code, message) = (response.error_code, response.error_message);
        Ok(Outcome::new(code, message, users.collect()))
    }
}
