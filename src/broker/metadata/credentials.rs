//! Decides changes to SCRAM credentials (KIP-554) and delegation tokens (KIP-48).

use super::{Decision, DelegationToken, Image, Refusal, Scram};
use crate::types::Timestamp;
use crate::wire::{
    DelegationTokenRecord, ErrorCode, MetadataRecord, RemoveDelegationTokenRecord,
    RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};

/// metadata.version 3.5-IV2.
const SCRAM_SINCE: i16 = 11;
/// metadata.version 3.6-IV2.
const TOKENS_SINCE: i16 = 14;

/// A validated and authorized change. The changes of one request concern different users.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum CredentialChange {
    /// Creates, replaces or deletes a SCRAM credential.
    Scram {
        /// The user name.
        user: String,
        /// The mechanism's number.
        mechanism: i8,
        /// `None` deletes it.
        credential: Option<Scram>,
    },
    /// Creates the token with that id.
    CreateToken(String, DelegationToken),
    /// Sets the expiry time of the token with that id.
    SetTokenExpiry(String, Timestamp),
    /// Removes the token with that id.
    RevokeToken(String),
}

impl DelegationToken {
    /// Whether it can neither be used nor renewed.
    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.min(self.expires_max) < now.0
    }

    pub(super) fn to_record(&self, id: &str) -> MetadataRecord<'static> {
        MetadataRecord::DelegationToken(DelegationTokenRecord {
            owner: self.owner.clone().into(),
            requester: self.requester.clone().into(),
            renewers: self.renewers.iter().cloned().map(Into::into).collect(),
            issue_timestamp: self.issued,
            max_timestamp: self.expires_max,
            expiration_timestamp: self.expires,
            token_id: id.to_owned().into(),
        })
    }
}

/// Returns one result per change.
pub(crate) fn alter_credentials(
    image: &Image,
    changes: Vec<CredentialChange>,
) -> Decision<Vec<Result<(), Refusal>>> {
    let mut records = Vec::new();
    let outcome = changes
        .into_iter()
        .map(|change| decide(image, change).map(|record| records.push(record)))
        .collect();
    Decision { records, outcome }
}

/// The records that remove all expired tokens.
pub(crate) fn remove_expired_tokens(image: &Image, now: Timestamp) -> Vec<MetadataRecord<'static>> {
    let expired = image
        .tokens()
        .iter()
        .filter(|(_, token)| token.has_expired(now));
    expired.map(|(id, _)| remove_token(id)).collect()
}

fn decide(image: &Image, change: CredentialChange) -> Result<MetadataRecord<'static>, Refusal> {
    let (feature, since) = match change {
        CredentialChange::Scram { .. } => ("SCRAM", SCRAM_SINCE),
        _ => ("delegation tokens", TOKENS_SINCE),
    };
    if image.metadata_version() < since {
        let message = format!("The current metadata.version does not support {feature}");
        return Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, message));
    }
    // A token may have been revoked since the handler saw it; a renewal must not bring it back.
    let token = |id: &str| {
        let code = ErrorCode::DELEGATION_TOKEN_NOT_FOUND;
        image
            .tokens()
            .get(id)
            .ok_or_else(|| Refusal::new(code, code.message()))
    };
    Ok(match change {
        CredentialChange::Scram {
            user,
            mechanism,
            credential: Some(credential),
        } => MetadataRecord::UserScramCredential(UserScramCredentialRecord {
            name: user.into(),
            mechanism,
            salt: credential.salt.into(),
            stored_key: credential.stored_key.into(),
            server_key: credential.server_key.into(),
            iterations: credential.iterations,
        }),
        CredentialChange::Scram {
            user,
            mechanism,
            credential: None,
        } => {
            if !image.scram().contains_key(&(mechanism, user.clone())) {
                let message = "Attempt to delete a user credential that does not exist";
                return Err(Refusal::new(ErrorCode::RESOURCE_NOT_FOUND, message));
            }
            MetadataRecord::RemoveUserScramCredential(RemoveUserScramCredentialRecord {
                name: user.into(),
                mechanism,
            })
        }
        CredentialChange::CreateToken(id, token) => token.to_record(&id),
        CredentialChange::SetTokenExpiry(id, Timestamp(expires)) => DelegationToken {
            expires,
            ..token(&id)?.clone()
        }
        .to_record(&id),
        CredentialChange::RevokeToken(id) => token(&id).map(|_| remove_token(&id))?,
    })
}

fn remove_token(id: &str) -> MetadataRecord<'static> {
    MetadataRecord::RemoveDelegationToken(RemoveDelegationTokenRecord {
        token_id: id.to_owned().into(),
    })
}
