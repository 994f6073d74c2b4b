//! PKCS12 stores. OpenSSL's parser returns one key, and fails unless it has the store's password. Java allows several
//! keys with a password of their own, so the keys are taken out and decrypted one by one.
//!
//! ```text
//! file:    version, content (safes), optional MAC
//! content: type, [0] value; a safe of the type `data` holds bags, and an encrypted one holds the certificates
//! bag:     type, [0] value, optional attributes
//! ```

use super::distinguished_name;
use super::error::reason;
use super::store::{Entries, WRONG_KEY_PASSWORD, Wanted, decrypt_keys};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkcs12::{ParsedPkcs12_2, Pkcs12};
use openssl::pkey::PKey;
use openssl::sign::Signer;
use openssl::x509::X509;
use yasna::models::ObjectIdentifier;
use yasna::{ASN1Result, DERWriter, Tag};

const DATA: &[u64] = &[1, 2, 840, 113_549, 1, 7, 1];
const ENCRYPTED_KEY_BAG: &[u64] = &[1, 2, 840, 113_549, 1, 12, 10, 1, 2];
const SHA256: &[u64] = &[2, 16, 840, 1, 101, 3, 4, 2, 1];

pub(super) fn parse(bytes: &[u8], password: &str, wanted: Wanted<'_>) -> Result<Entries, String> {
    let store = Pkcs12::from_der(bytes).map_err(|_| "it is not a valid JKS, PKCS12 or PEM file")?;
    let split = Split::of(bytes).ok();
    let parsed = store
        .parse2(password)
        // As in Java, a store without a MAC opens with any password.
        .or_else(|stack| match &split {
            Some(split) if !is_mac_failure(&stack) => split.parse_safes(password),
            _ => Err(stack),
        })
        .map_err(|stack| match reason(&stack) {
            "mac verify failure" => "the store password is wrong or missing".to_owned(),
            other => format!("failed to decrypt the PKCS12 store: {other}"),
        })?;
    let encrypted_keys = split.map(|split| split.keys).unwrap_or_default();
    let mut others: Vec<X509> = parsed.ca.into_iter().flatten().collect();
    let keys = match wanted {
        Wanted::Trusted => {
            if parsed.pkey.is_some() || !encrypted_keys.is_empty() {
                // Java does not trust the issuers in a key's chain. They have no alias, or their subject as one.
                others.retain(|certificate| {
                    let subject = distinguished_name::subject(certificate).unwrap_or_default();
                    certificate
                        .alias()
                        .is_some_and(|alias| alias != subject.as_bytes())
                });
            }
            Vec::new()
        }
        Wanted::Key { password: own } => {
            let decrypt = |key: &Vec<u8>| {
                let mut passwords = own.into_iter().chain([password]);
                passwords
                    .find_map(|password| {
                        PKey::private_key_from_pkcs8_passphrase(key, password.as_bytes()).ok()
                    })
                    .ok_or(WRONG_KEY_PASSWORD)
            };
            match (decrypt_keys(&encrypted_keys, decrypt), parsed.pkey) {
                (Ok(keys), _) if !keys.is_empty() => keys,
                (_, Some(key)) => vec![key],
                (none, None) => none?,
            }
        }
    };
    Ok(Entries {
        keys,
        certificates: parsed.cert.into_iter().chain(others).collect(),
    })
}

fn is_mac_failure(stack: &ErrorStack) -> bool {
    let mut reasons = stack.errors().iter().filter_map(|error| error.reason());
    reason(stack) != "mac absent" && reasons.any(|reason| reason == "mac verify failure")
}

/// A store's encrypted keys, and its safes without them.
#[derive(Default)]
struct Split {
    keys: Vec<Vec<u8>>,
    safes: Vec<Vec<u8>>,
}

impl Split {
    fn of(store: &[u8]) -> ASN1Result<Split> {
        let content = elements(store)?.into_iter().nth(1).unwrap_or_default();
        let mut split = Split::default();
        for safe in elements(&octets(&type_and_value(&content)?.1)?)? {
            let (kind, value) = type_and_value(&safe)?;
            if kind.components() != DATA {
                split.safes.push(safe);
                continue;
            }
            let mut bags = Vec::new();
            for bag in elements(&octets(&value)?)? {
                match type_and_value(&bag)? {
                    (kind, key) if kind.components() == ENCRYPTED_KEY_BAG => split.keys.push(key),
                    _ => bags.push(bag),
                }
            }
            let safe = yasna::construct_der(|writer| write_data(writer, &sequence(&bags)));
            split.safes.push(safe);
        }
        Ok(split)
    }

    /// Has OpenSSL decrypt the safes. It insists on a MAC, which protects nothing here: the original's is verified.
    fn parse_safes(&self, password: &str) -> Result<ParsedPkcs12_2, ErrorStack> {
        let content = sequence(&self.safes);
        let salt = [0; 8];
        let key = PKey::hmac(&mac_key(password))?;
        let mac = Signer::new(MessageDigest::sha256(), &key)?.sign_oneshot_to_vec(&content)?;
        let store = yasna::construct_der(|writer| {
            writer.write_sequence(|store| {
                store.next().write_u8(3);
                write_data(store.next(), &content);
                store.next().write_sequence(|mac_data| {
                    mac_data.next().write_sequence(|digest| {
                        digest.next().write_sequence(|algorithm| {
                            let oid = ObjectIdentifier::from_slice(SHA256);
                            algorithm.next().write_oid(&oid);
                            algorithm.next().write_null();
                        });
                        digest.next().write_bytes(&mac);
                    });
                    mac_data.next().write_bytes(&salt);
                });
            });
        });
        Pkcs12::from_der(&store)?.parse2(password)
    }
}

/// The MAC key of RFC 7292, appendix B.2, for SHA-256, one iteration and a salt of zeros.
fn mac_key(password: &str) -> [u8; 32] {
    const BLOCK_BYTES: usize = 64;
    const PURPOSE_MAC: u8 = 3;
    let units = password.encode_utf16().chain([0]);
    let password: Vec<u8> = units.flat_map(u16::to_be_bytes).collect();
    let repeated = password.iter().cycle();
    let mut input = [[PURPOSE_MAC; BLOCK_BYTES], [0; BLOCK_BYTES]].concat();
    input.extend(repeated.take(password.len().next_multiple_of(BLOCK_BYTES)));
    openssl::sha::sha256(&input)
}

/// The encoded elements of a sequence.
fn elements(der: &[u8]) -> ASN1Result<Vec<Vec<u8>>> {
    yasna::parse_ber(der, |sequence| {
        sequence.collect_sequence_of(|element| element.read_der())
    })
}

fn octets(der: &[u8]) -> ASN1Result<Vec<u8>> {
    yasna::parse_ber(der, |string| string.read_bytes())
}

/// Reads a content or a bag.
fn type_and_value(der: &[u8]) -> ASN1Result<(ObjectIdentifier, Vec<u8>)> {
    yasna::parse_ber(der, |reader| {
        reader.read_sequence(|fields| {
            let kind = fields.next().read_oid()?;
            let value = fields
                .next()
                .read_tagged(Tag::context(0), |value| value.read_der())?;
            fields.read_optional(|attributes| attributes.read_der())?;
            Ok((kind, value))
        })
    })
}

fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|sequence| {
            for element in elements {
                sequence.next().write_der(element);
            }
        });
    })
}

fn write_data(writer: DERWriter<'_>, data: &[u8]) {
    writer.write_sequence(|fields| {
        fields.next().write_oid(&ObjectIdentifier::from_slice(DATA));
        fields
            .next()
            .write_tagged(Tag::context(0), |value| value.write_bytes(data));
    });
}
