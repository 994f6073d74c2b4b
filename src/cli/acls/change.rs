//! `acls add` and `acls remove`.

use super::{Resources, check, check_applies, operation, principal, show};
use crate::client::Client;
use crate::failure::{Failure, warn};
use crate::output::Out;
use clap::{ArgGroup, Args};
use millstream::metadata::Acl;
use millstream::security::{Operation, Principal, ResourceType, host_address};
use millstream_client::internal::AclBinding;
use millstream_doctor::internal::mistakes;

#[derive(Args)]
#[command(group = ArgGroup::new("principals").required(true), group = ArgGroup::new("rights").required(true).multiple(true))]
pub(super) struct Bindings {
    /// A principal to allow: alice, User:alice, or '*' for everyone.
    #[arg(long, alias = "allow-principal", value_name = "PRINCIPAL", value_parser = principal, group = "principals")]
    allow: Vec<Principal>,
    /// A principal to deny. A denial overrides every ACL that allows.
    #[arg(long, alias = "deny-principal", value_name = "PRINCIPAL", value_parser = principal, group = "principals")]
    deny: Vec<Principal>,
    /// Operations, such as read,write or all.
    #[arg(long, value_delimiter = ',', value_parser = operation, group = "rights")]
    operation: Vec<Operation>,
    /// Write, Describe and Create on the topics; Write and Describe on the transactional ids.
    #[arg(long, group = "rights", requires = "topic")]
    producer: bool,
    /// Read and Describe on the topics; Read on the groups.
    #[arg(long, group = "rights", requires = "topic")]
    consumer: bool,
    /// The client's IP address, or a range such as 10.0.0.0/8.
    #[arg(long, default_value = "*", value_name = "ADDRESS")]
    host: Vec<String>,
    /// Treat the names of the resources as prefixes.
    #[arg(long)]
    prefixed: bool,
    #[command(flatten)]
    resources: Resources,
}

impl Bindings {
    pub(super) fn add(&self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let hosts = self.host.iter().map(|host| {
            canonical_host(host).ok_or_else(|| {
                Failure::new(format!("'{host}' is not an IP address or a range"))
                    .advise("ACLs never match host names")
            })
        });
        let acls = self.acls(&hosts.collect::<Result<Vec<_>, _>>()?)?;
        self.check_effective()?;
        let created = client.create_acls(&bindings(&acls))?;
        let results = acls.into_iter().zip(created).map(|(acl, result)| {
            check(result, &format!("ACL {acl}"))?;
            Ok(Some(acl))
        });
        report(out, results)
    }

    pub(super) fn remove(&self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        // Other tools store a host as it was typed.
        let mut hosts = self.host.clone();
        hosts.extend(
            self.host
                .iter()
                .filter_map(|host| canonical_host(host))
                .filter(|host| !self.host.contains(host)),
        );
        let acls = self.acls(&hosts)?;
        let deleted = client.delete_acls(&bindings(&acls))?;
        let results = acls.into_iter().zip(deleted).map(|(acl, result)| {
            let has_matched = check(result, &format!("ACL {acl}"))?;
            Ok(has_matched.then_some(acl))
        });
        report(out, results)
    }

    /// Catches ACLs that the broker would store, but that would not match what their author means.
    fn check_effective(&self) -> Result<(), Failure> {
        for (resource_type, name) in self.resources.named() {
            for operation in self
                .operation
                .iter()
                .filter(|operation| **operation != Operation::All)
            {
                check_applies(*operation, resource_type)?;
            }
            if let Some(mistake) = mistakes::in_resource(name, self.prefixed) {
                warn(mistake);
            }
        }
        let principals = self.allow.iter().chain(&self.deny);
        principals
            .filter_map(|principal| mistakes::in_principal(principal.as_str()))
            .for_each(warn);
        Ok(())
    }

    fn operations(&self, resource_type: ResourceType) -> Vec<Operation> {
        use Operation::{Create, Describe, Read, Write};
        let (producer, consumer): (&[Operation], &[Operation]) = match resource_type {
            ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
            ResourceType::Group => (&[], &[Read]),
            ResourceType::TransactionalId => (&[Write, Describe], &[]),
            _ => (&[], &[]),
        };
        let mut operations = self.operation.clone();
        operations.extend(producer.iter().filter(|_| self.producer));
        operations.extend(consumer.iter().filter(|_| self.consumer));
        operations
    }

    fn acls(&self, hosts: &[String]) -> Result<Vec<Acl>, Failure> {
        let (principals, permission) = if self.deny.is_empty() {
            (&self.allow, Acl::ALLOW)
        } else {
            (&self.deny, Acl::DENY)
        };
        let mut acls = Vec::new();
        for (resource_type, name) in self.resources.required()? {
            let operations = self.operations(resource_type);
            if operations.is_empty() {
                return Err(Failure::new(format!(
                    "no operation is given for {resource_type:?} '{name}'"
                ))
                .advise("give --operation"));
            }
            let is_prefix = self.prefixed && resource_type != ResourceType::Cluster;
            for operation in operations {
                for principal in principals {
                    acls.extend(hosts.iter().map(|host| Acl {
                        resource_type: resource_type.code(),
                        resource_name: name.to_owned(),
                        pattern_type: if is_prefix {
                            Acl::PREFIXED
                        } else {
                            Acl::LITERAL
                        },
                        principal: principal.to_string(),
                        host: host.clone(),
                        operation: operation.code(),
                        permission,
                    }));
                }
            }
        }
        Ok(acls)
    }
}

fn bindings(acls: &[Acl]) -> Vec<AclBinding> {
    let bindings = acls.iter().cloned().map(|acl| AclBinding {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission: acl.permission,
    });
    bindings.collect()
}

/// A host in the only spelling that brokers match. They validate ranges themselves.
fn canonical_host(host: &str) -> Option<String> {
    if host == Acl::WILDCARD || host.contains('/') {
        return Some(host.to_owned());
    }
    host.parse().ok().map(host_address)
}

/// Shows the ACLs that changed, and returns the first failure.
fn report(
    out: &mut Out,
    results: impl Iterator<Item = Result<Option<Acl>, Failure>>,
) -> Result<(), Failure> {
    let (mut changed, mut outcome) = (Vec::new(), Ok(()));
    for result in results {
        outcome = outcome.and(result.map(|acl| changed.extend(acl)));
    }
    if changed.is_empty() {
        return outcome.and(Err(
            Failure::missing("no such ACL exists").advise("see `millstream acls list`")
        ));
    }
    outcome.and(show(out, changed))
}
