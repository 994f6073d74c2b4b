//! AlterUserScramCredentials (51): sets and deletes SCRAM credentials (KIP-554).

use super::message::*;
use super::{ErrorCode, Octets, Str};

message! {
    /// The changes.
    AlterUserScramCredentialsRequest<'a> key 51 versions [0] flexible [0+] {
        /// The credentials to delete.
        deletions:   Vec<ScramCredentialDeletion<'a>>   [0+];
        /// The credentials to create or replace.
        upsertions:  Vec<ScramCredentialUpsertion<'a>>  [0+];
    }

    /// A credential to delete.
    struct ScramCredentialDeletion<'a> {
        /// The user.
        name:       Str<'a>  [0+];
        /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism:  i8       [0+];
    }

    /// A credential to create or replace.
    struct ScramCredentialUpsertion<'a> {
        /// The user.
        name:             Str<'a>     [0+];
        /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism:        i8          [0+];
        /// The PBKDF2 iteration count.
        iterations:       i32         [0+];
        /// The PBKDF2 salt.
        salt:             Octets<'a>  [0+];
        /// The PBKDF2 output.
        salted_password:  Octets<'a>  [0+];
    }
}

message! {
    /// The outcome per user.
    AlterUserScramCredentialsResponse<'a> key 51 versions [0] flexible [0+] {
        /// How long the client is throttled.
        throttle_time_ms:  i32                                       [0+];
        /// One per user.
        results:           Vec<AlterUserScramCredentialsResult<'a>>  [0+];
    }

    /// The outcome for one user.
    struct AlterUserScramCredentialsResult<'a> {
        /// The user.
        user:           Str<'a>          [0+];
        /// Error of this user.
        error_code:     ErrorCode        [0+];
        /// The reason for the error.
        error_message:  Option<Str<'a>>  [0+];
    }
}
