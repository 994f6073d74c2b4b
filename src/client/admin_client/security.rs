//! ACLs and SCRAM users.

use super::{AdminClient, ByName, Outcome, To};
use crate::Result;
use millstream_auth::sasl::{ScramMechanism, random_bytes};
use millstream_formats::wire::{
    AclCreation, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    CreateAclsRequest, CreateAclsResponse, DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ErrorCode, ScramCredentialDeletion, ScramCredentialInfo,
    ScramCredentialUpsertion, ScramUserName,
};

/// In an ACL filter: any value, and any pattern that matches the resource's name.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// An access control entry; the numbers are those of Kafka's protocol.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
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

    /// CreateAcls. The outcomes are in the order of the bindings.
    pub fn create_acls(&mut self, acls: &[AclBinding]) -> Result<Vec<Outcome<()>>> {
        let creations = acls.iter().map(|acl| AclCreation {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.as_str().into(),
            resource_pattern_type: acl.pattern_type,
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation,
            permission_type: acl.permission,
        });
        let request = CreateAclsRequest {
            creations: creations.collect(),
        };
        let reply = self.call(To::Any, &request)?;
        let results = reply.body::<CreateAclsResponse>()?.results.into_iter();
        let outcomes = results.map(|it| Outcome::new(it.error_code, it.error_message, ()));
        Ok(outcomes.collect())
    }

    /// DeleteAcls, with each binding as a filter. The outcomes are in their order, and say whether any ACL matched.
    pub fn delete_acls(&mut self, acls: &[AclBinding]) -> Result<Vec<Outcome<bool>>> {
        let filters = acls.iter().map(|acl| DeleteAclsFilter {
            resource_type_filter: acl.resource_type,
            resource_name_filter: Some(acl.resource_name.as_str().into()),
            pattern_type_filter: acl.pattern_type,
            principal_filter: Some(acl.principal.as_str().into()),
            host_filter: Some(acl.host.as_str().into()),
            operation: acl.operation,
            permission_type: acl.permission,
        });
        let request = DeleteAclsRequest {
            filters: filters.collect(),
        };
        let reply = self.call(To::Any, &request)?;
        let response: DeleteAclsResponse = reply.body()?;
        let outcomes = response.filter_results.into_iter().map(|result| {
            let has_matched = !result.matching_acls.is_empty();
            let mut matches = result.matching_acls.into_iter();
            match matches.find(|it| !it.error_code.is_none()) {
                Some(failed) => Outcome::new(failed.error_code, failed.error_message, true),
                None => Outcome::new(result.error_code, result.error_message, has_matched),
            }
        });
        Ok(outcomes.collect())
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

    /// Creates or replaces one SCRAM credential. The password is salted here and never sent.
    pub fn set_credential(
        &mut self,
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
        iterations: i32,
    ) -> Result<Outcome<()>> {
        let salt = random_bytes::<32>();
        let upsertion = ScramCredentialUpsertion {
            name: user.into(),
            mechanism: mechanism.id(),
            iterations,
            salt: salt.to_vec().into(),
            salted_password: mechanism
                .salted_password(password, &salt, iterations)
                .into(),
        };
        self.alter_credential(&AlterUserScramCredentialsRequest {
            upsertions: vec![upsertion],
            deletions: Vec::new(),
        })
    }

    /// Deletes one SCRAM credential.
    pub fn delete_credential(
        &mut self,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Result<Outcome<()>> {
        let deletion = ScramCredentialDeletion {
            name: user.into(),
            mechanism: mechanism.id(),
        };
        self.alter_credential(&AlterUserScramCredentialsRequest {
            upsertions: Vec::new(),
            deletions: vec![deletion],
        })
    }

    /// A request may name a user only once, so each mechanism takes its own.
    fn alter_credential(
        &mut self,
        request: &AlterUserScramCredentialsRequest<'_>,
    ) -> Result<Outcome<()>> {
        let reply = self.call(To::Any, request)?;
        let response: AlterUserScramCredentialsResponse = reply.body()?;
        Ok(match response.results.into_iter().next() {
            Some(result) => Outcome::new(result.error_code, result.error_message, ()),
            None => Outcome::new(ErrorCode::UNKNOWN_SERVER_ERROR, None, ()),
        })
    }
}
