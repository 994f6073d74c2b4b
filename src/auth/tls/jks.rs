//! Java's JKS container. The `jks` crate decrypts keys; its reader is not used, because it allocates whatever length
//! a damaged file announces and cannot open a trust store without the password.
//!
//! ```text
//! file:        magic u32, version u32, count u32, entries, SHA-1 checksum
//! entry:       tag u32, alias, timestamp u64, then (tag 1) key, count u32, certificates or (tag 2) one certificate
//! certificate: type name (version 2 only), DER
//! ```
//!
//! Names have a u16 length in front, keys and DER a u32 length. Numbers are big-endian.

use super::store::{Entries, WRONG_KEY_PASSWORD, Wanted, decrypt_keys};
use openssl::pkey::{PKey, Private};
use openssl::x509::X509;

const MALFORMED: &str = "the JKS store is truncated or damaged";
const KEY_ENTRY: u32 = 1;
const TRUSTED_ENTRY: u32 = 2;
const KEY_PROTECTOR_OID: [u64; 11] = [1, 3, 6, 1, 4, 1, 42, 2, 17, 1, 1];

/// Parses a store. As in Java, the checksum is verified only if there is a password.
pub(super) fn parse(
    bytes: &[u8],
    password: Option<&str>,
    wanted: Wanted<'_>,
) -> Result<Entries, String> {
    let (content, checksum) = bytes.split_last_chunk::<20>().ok_or(MALFORMED)?;
    if let Some(password) = password {
        let signed = [&utf16(password)[..], jks::common::WHITENER_MESSAGE, content].concat();
        if openssl::sha::sha1(&signed) != *checksum {
            return Err("the store password is wrong, or the file is damaged".into());
        }
    }
    let mut reader = Reader(content);
    let (_magic, version) = (reader.u32()?, reader.u32()?);
    let (mut entries, mut encrypted_keys) = (Entries::default(), Vec::new());
    for _ in 0..reader.u32()? {
        let tag = reader.u32()?;
        reader.skip_name()?;
        reader.take(8)?;
        let (key, count) = match tag {
            KEY_ENTRY => (Some(reader.blob()?), reader.u32()?),
            TRUSTED_ENTRY => (None, 1),
            _ => return Err(MALFORMED.into()),
        };
        let mut chain = Vec::new();
        for _ in 0..count {
            if version == 2 {
                reader.skip_name()?;
            }
            chain.push(X509::from_der(reader.blob()?).map_err(|_| MALFORMED)?);
        }
        match (wanted, key) {
            (Wanted::Trusted, _) => entries.certificates.extend(chain.into_iter().take(1)),
            (Wanted::Key { .. }, Some(key)) => {
                encrypted_keys.push(key);
                entries.certificates.extend(chain);
            }
            (Wanted::Key { .. }, None) => {}
        }
    }
    if let Wanted::Key { password } = wanted {
        entries.keys = decrypt_keys(&encrypted_keys, |key| decrypt(key, password.unwrap_or("")))?;
    }
    Ok(entries)
}

fn decrypt(encrypted: &[u8], password: &str) -> Result<PKey<Private>, &'static str> {
    // The crate panics on malformed DER, so the structure is checked first.
    let algorithm = yasna::parse_der(encrypted, |info| {
        info.read_sequence(|info| {
            let oid = info.next().read_sequence(|algorithm| {
                let oid = algorithm.next().read_oid()?;
                algorithm.read_optional(|parameters| parameters.read_null())?;
                Ok(oid)
            })?;
            info.next().read_bytes()?;
            Ok(oid)
        })
    });
    if !algorithm.is_ok_and(|oid| oid.components()[..] == KEY_PROTECTOR_OID) {
        return Err(MALFORMED);
    }
    let der = jks::keyprotector::decrypt(encrypted, &utf16(password), <[u8]>::to_vec)
        .map_err(|_| WRONG_KEY_PASSWORD)?;
    PKey::private_key_from_pkcs8(&der).map_err(|_| "the private key is malformed")
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..count).ok_or(MALFORMED)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        self.take(N)?.try_into().map_err(|_| MALFORMED)
    }

    fn u32(&mut self) -> Result<u32, &'static str> {
        self.array().map(u32::from_be_bytes)
    }

    fn blob(&mut self) -> Result<&'a [u8], &'static str> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn skip_name(&mut self) -> Result<(), &'static str> {
        let length = u16::from_be_bytes(self.array()?);
        self.take(length.into()).map(drop)
    }
}
