//! Conversions between parts of the image and their records, shared by decisions, snapshots and recovery.

use super::image::{Acl, Endpoint, Scram};
use crate::types::{TopicId, Uuid};
use crate::wire::{
    AccessControlEntryRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord, RegisteredEndpoint,
    RegisteredFeature, TopicRecord, UserScramCredentialRecord,
};

pub fn topic_record(name: &str, topic_id: TopicId) -> MetadataRecord<'static> {
    let name = name.to_owned().into();
    MetadataRecord::Topic(TopicRecord { name, topic_id })
}

/// Sets a property of a resource, or deletes it if there is no value.
pub fn config_record(
    resource_type: i8,
    resource_name: &str,
    name: &str,
    value: Option<&str>,
) -> MetadataRecord<'static> {
    MetadataRecord::Config(ConfigRecord {
        resource_type,
        resource_name: resource_name.to_owned().into(),
        name: name.to_owned().into(),
        value: value.map(|value| value.to_owned().into()),
    })
}

pub fn feature_record(name: &str, feature_level: i16) -> MetadataRecord<'static> {
    MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: name.to_owned().into(),
        feature_level,
    })
}

pub fn acl_record(id: Uuid, acl: &Acl) -> MetadataRecord<'static> {
    MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
        id,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone().into(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone().into(),
        host: acl.host.clone().into(),
        operation: acl.operation,
        permission_type: acl.permission,
    })
}

pub fn recorded_acl(record: &AccessControlEntryRecord<'_>) -> Acl {
    Acl {
        resource_type: record.resource_type,
        resource_name: record.resource_name.to_string(),
        pattern_type: record.pattern_type,
        principal: record.principal.to_string(),
        host: record.host.to_string(),
        operation: record.operation,
        permission: record.permission_type,
    }
}

pub(super) fn scram_record(user: String, mechanism: i8, scram: Scram) -> MetadataRecord<'static> {
    MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: user.into(),
        mechanism,
        salt: scram.salt.into(),
        stored_key: scram.stored_key.into(),
        server_key: scram.server_key.into(),
        iterations: scram.iterations,
    })
}

pub fn endpoints_to_wire(of: &[Endpoint]) -> Vec<RegisteredEndpoint<'static>> {
    of.iter()
        .map(|endpoint| RegisteredEndpoint {
            name: endpoint.name.clone().into(),
            host: endpoint.host.clone().into(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        })
        .collect()
}

pub fn features_to_wire(of: &[(String, i16, i16)]) -> Vec<RegisteredFeature<'static>> {
    of.iter()
        .map(|(name, min, max)| RegisteredFeature {
            name: name.clone().into(),
            min_supported_version: *min,
            max_supported_version: *max,
        })
        .collect()
}
