//! The errors of Kerberos, each with its remedy.

use std::fmt;

/// The library's code for error 0 of the protocol (RFC 4120, 7.5.9). Its own errors follow those of the protocol.
const BASE: i32 = -1_765_328_384;

const CLIENT_UNKNOWN: i32 = BASE + 6;
const SERVICE_UNKNOWN: i32 = BASE + 7;
const CLIENT_NOT_YET_VALID: i32 = BASE + 21;
const PREAUTHENTICATION_FAILED: i32 = BASE + 24;
const SERVICE_UNAVAILABLE: i32 = BASE + 29;
const BAD_INTEGRITY: i32 = BASE + 31;
const TICKET_EXPIRED: i32 = BASE + 32;
const TICKET_NOT_YET_VALID: i32 = BASE + 33;
const REPLAY: i32 = BASE + 34;
const NOT_US: i32 = BASE + 35;
const CLOCK_SKEW: i32 = BASE + 37;
const BAD_KEY_VERSION: i32 = BASE + 44;
const NO_KEY: i32 = BASE + 45;
const NO_DEFAULT_REALM: i32 = BASE + 224;
const NOT_IN_CACHE: i32 = BASE + 141;
const WRONG_PRINCIPAL: i32 = BASE + 144;
const REPLY_CLOCK_SKEW: i32 = BASE + 148;
const REALM_UNKNOWN: i32 = BASE + 154;
const KDC_UNREACHABLE: i32 = BASE + 156;
pub(super) const KEYTAB_END: i32 = BASE + 182;
const NO_CACHE: i32 = BASE + 195;
const REALM_UNRESOLVED: i32 = BASE + 220;
const KEY_VERSION_NOT_IN_KEYTAB: i32 = BASE + 230;

/// The library's messages quote names from a client's token.
const TEXT_BYTES_MAX: usize = 400;

/// Why a Kerberos operation has failed. It contains no secret.
#[derive(Clone, Debug)]
pub struct Error {
    /// 0 if the error is not the library's.
    code: i32,
    text: String,
}

impl Error {
    pub(super) fn new(code: i32, text: &str) -> Error {
        let text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ");
        Error { code, text }
    }

    pub(super) fn other(text: impl AsRef<str>) -> Error {
        Error::new(0, text.as_ref())
    }

    pub(super) fn unreachable(text: &str) -> Error {
        Error::new(KDC_UNREACHABLE, text)
    }

    /// The KDC has not responded in time.
    pub fn timed_out() -> Error {
        Error::unreachable("timed out waiting for the KDC")
    }

    pub(super) fn clock_skew(text: &str) -> Error {
        Error::new(CLOCK_SKEW, text)
    }

    pub(super) fn replay(text: &str) -> Error {
        Error::new(REPLAY, text)
    }

    pub(super) fn expired(text: &str) -> Error {
        Error::new(TICKET_EXPIRED, text)
    }

    pub(super) fn with_note(self, note: &str) -> Error {
        let text = format!("{} ({note})", self.text);
        Error { text, ..self }
    }

    /// Whether the KDC did not respond, so that the same login may succeed later.
    pub fn is_outage(&self) -> bool {
        matches!(
            self.code,
            KDC_UNREACHABLE | REALM_UNRESOLVED | SERVICE_UNAVAILABLE
        )
    }

    /// Whether a login to the KDC has failed for its key, with or without pre-authentication.
    pub(super) fn is_wrong_key(&self) -> bool {
        matches!(self.code, PREAUTHENTICATION_FAILED | BAD_INTEGRITY)
    }

    /// Whether the keytab has the ticket's principal, but not its key version.
    pub(super) fn is_unknown_key_version(&self) -> bool {
        matches!(self.code, BAD_KEY_VERSION | KEY_VERSION_NOT_IN_KEYTAB)
    }

    /// Whether a client should try again with a new token. Kafka closes the connection then, since Java's clients give
    /// up on an error response (KAFKA-7119).
    pub(super) fn is_retriable(&self) -> bool {
        matches!(
            self.code,
            CLIENT_NOT_YET_VALID | TICKET_NOT_YET_VALID | REPLAY
        )
    }

    fn remedy(&self) -> Option<&'static str> {
        Some(match self.code {
            CLIENT_UNKNOWN => "correct the principal, or create it in the KDC",
            SERVICE_UNKNOWN => {
                "the KDC needs a principal SERVICE/HOST for sasl.kerberos.service.name and each host name that is connected to; \
                 dns_canonicalize_hostname = false and qualify_shortname = \"\" in krb5.conf keep DNS from changing that name"
            }
            PREAUTHENTICATION_FAILED
            | BAD_INTEGRITY
            | BAD_KEY_VERSION
            | KEY_VERSION_NOT_IN_KEYTAB => {
                "add the principal's current key to the keytab (compare `klist -k` with `kvno`), or have the client get a new ticket"
            }
            NOT_US | NO_KEY | WRONG_PRINCIPAL => {
                "the broker's principal and keytab must match the client's sasl.kerberos.service.name, the host name that it connects to, and the realm"
            }
            CLOCK_SKEW | REPLY_CLOCK_SKEW | TICKET_NOT_YET_VALID => {
                "synchronize the clocks of the clients, the brokers and the KDC"
            }
            TICKET_EXPIRED | NO_CACHE | NOT_IN_CACHE => {
                "the client needs a new ticket: run kinit, or use a keytab"
            }
            KDC_UNREACHABLE | SERVICE_UNAVAILABLE => "check the KDC, and its address in krb5.conf",
            REALM_UNKNOWN | REALM_UNRESOLVED | NO_DEFAULT_REALM => {
                "name the realm and its KDC in /etc/krb5.conf, or in the file of KRB5_CONFIG"
            }
            _ => return None,
        })
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)?;
        self.remedy()
            .map_or(Ok(()), |remedy| write!(formatter, "; {remedy}"))
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}
