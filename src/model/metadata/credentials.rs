//! Decides changes to SCRAM credentials (KIP-554) and delegation tokens (KIP-48).

use super::records::scram_record;
use super::{Decision, DelegationToken, Image, Refusal, Scram};
use crate::types::Timestamp;
use crate::wire::{
    DelegationTokenRecord, ErrorCode, MetadataRecord, RemoveDelegationTokenRecord,
    RemoveUserScramCredentialRecord,
};

/// metadata.version 3.5-IV2.
const SCRAM_SINCE: i16 = 11;
/// metadata.version 3.6-IV2.
const TOKENS_SINCE: i16 = 14;

/// What a principal of a token is taken to cost in memory, besides its name.
const PRINCIPAL_OVERHEAD_BYTES: usize = 32;
/// A token counts towards the limits once for this many bytes of its principals.
const TOKEN_BYTES: usize = 512;

/// The most delegation tokens. Any user may create them, every node keeps them, and a request about one looks at all.
#[derive(Clone, Copy, Debug)]
pub struct TokenLimits {
    pub per_user: usize,
    pub total: usize,
}

impl TokenLimits {
    /// Checks that there is room for `new` beside the tokens that have not expired.
    fn admit(self, image: &Image, new: &DelegationToken) -> Result<(), Refusal> {
        let (mut owned, mut total) = (new.weight(), new.weight());
        let tokens = image.shared_tokens().values();
        for token in tokens.filter(|token| !token.has_expired(Timestamp(new.issued))) {
            total += token.weight();
            if token.owner == new.owner {
                owned += token.weight();
            }
        }
        let (property, limit) = if owned > self.per_user {
            ("millstream.delegation.token.max.per.user", self.per_user)
        } else if total > self.total {
            ("millstream.delegation.token.max.total", self.total)
        } else {
            return Ok(());
        };
        let message = format!("the token would exceed {property}={limit}");
        Err(Refusal::new(ErrorCode::POLICY_VIOLATION, message))
    }
}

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
    /// How many tokens it counts as: 1, unless it has many renewers or long names.
    fn weight(&self) -> usize {
        let principals = self.renewers.iter().chain([&self.owner, &self.requester]);
        let bytes: usize = principals
            .map(|principal| principal.len() + PRINCIPAL_OVERHEAD_BYTES)
            .sum();
        bytes.div_ceil(TOKEN_BYTES)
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

#[doc(hidden)]
impl DelegationToken {
    /// Whether it can neither be used nor renewed.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.min(self.expires_max) < now.0
    }
}

/// Returns one result per change.
pub fn alter_credentials(
    image: &Image,
    changes: Vec<CredentialChange>,
    limits: TokenLimits,
) -> Decision<Vec<Result<(), Refusal>>> {
    let mut records = Vec::new();
    let outcome = changes
        .into_iter()
        .map(|change| {
            if let CredentialChange::CreateToken(_, token) = &change {
                limits.admit(image, token)?;
                // Expired tokens do not count, so they must not pile up until the next sweep.
                let stored: usize = image
                    .shared_tokens()
                    .values()
                    .map(DelegationToken::weight)
                    .sum();
                if stored + token.weight() > limits.total {
                    records.extend(remove_expired_tokens(image, Timestamp(token.issued)));
                }
            }
            decide(image, change).map(|record| records.push(record))
        })
        .collect();
    Decision { records, outcome }
}

/// The records that remove all expired tokens.
pub fn remove_expired_tokens(image: &Image, now: Timestamp) -> Vec<MetadataRecord<'static>> {
    let expired = image
        .shared_tokens()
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
            .shared_tokens()
            .get(id)
            .ok_or_else(|| Refusal::new(code, code.message()))
    };
    Ok(match change {
        CredentialChange::Scram {
            user,
            mechanism,
            credential: Some(credential),
        } => scram_record(user, mechanism, credential),
        CredentialChange::Scram {
            user,
            mechanism,
            credential: None,
        } => {
            if !image
                .shared_scram()
                .contains_key(&(user.clone(), mechanism))
            {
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
