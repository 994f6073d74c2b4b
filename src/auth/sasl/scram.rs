//! SCRAM (RFC 5802, RFC 7677) without channel binding. Like Kafka, it applies no SASLprep to names and passwords.

use super::{constant_time_eq, gs2, random_bytes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use openssl::hash::{MessageDigest, hash};
use openssl::pkey::PKey;
use openssl::sign::Signer;
use std::ops::RangeInclusive;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl ScramMechanism {
    /// The iteration counts that Kafka accepts.
    pub const ITERATIONS: RangeInclusive<i32> = 4096..=16384;

    /// The mechanism with that number in requests and metadata records.
    pub fn from_id(id: i8) -> Option<ScramMechanism> {
        [Self::Sha256, Self::Sha512]
            .into_iter()
            .find(|mechanism| mechanism.id() == id)
    }

    /// Its number in requests and metadata records.
    pub fn id(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// The registered name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Runs PBKDF2, which takes milliseconds.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        self.hash().salted_password(password, salt, iterations)
    }

    /// Derives what a server stores.
    pub fn credential(
        self,
        salted_password: &[u8],
        salt: &[u8],
        iterations: i32,
    ) -> ScramCredential {
        self.hash().credential(salted_password, salt, iterations)
    }

    pub(super) fn hash(self) -> Hash {
        Hash(match self {
            Self::Sha256 => MessageDigest::sha256(),
            Self::Sha512 => MessageDigest::sha512(),
        })
    }
}

/// What a server stores of a password.
#[derive(Clone)]
pub struct ScramCredential {
    /// The PBKDF2 salt.
    pub salt: Vec<u8>,
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the server's final message.
    pub server_key: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: i32,
}

/// The functions of RFC 5802, section 2.2. OpenSSL fails them only when it is out of memory.
#[derive(Clone, Copy)]
pub(super) struct Hash(MessageDigest);

impl Hash {
    pub(super) fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        // OpenSSL rejects an empty key. HMAC pads keys with zeros, so one zero byte is equivalent.
        let key = if key.is_empty() { &[0] } else { key };
        PKey::hmac(key)
            .and_then(|key| Signer::new(self.0, &key)?.sign_oneshot_to_vec(data))
            .expect("HMAC accepts any input")
    }

    fn digest(self, data: &[u8]) -> Vec<u8> {
        hash(self.0, data)
            .expect("a digest accepts any input")
            .to_vec()
    }

    fn salted_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let mut output = vec![0; self.0.size()];
        openssl::pkcs5::pbkdf2_hmac(
            password.as_bytes(),
            salt,
            iterations.max(1) as usize,
            self.0,
            &mut output,
        )
        .expect("PBKDF2 accepts any input");
        output
    }

    fn credential(self, salted_password: &[u8], salt: &[u8], iterations: i32) -> ScramCredential {
        ScramCredential {
            salt: salt.to_vec(),
            stored_key: self.digest(&self.hmac(salted_password, b"Client Key")),
            server_key: self.hmac(salted_password, b"Server Key"),
            iterations,
        }
    }
}

pub(super) fn new_nonce() -> String {
    format!("{:032x}", u128::from_be_bytes(random_bytes()))
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter()
        .zip(right)
        .map(|(left, right)| left ^ right)
        .collect()
}

/// The client-first-message.
pub(super) struct ClientFirst {
    pub(super) user: String,
    pub(super) authorization_id: Option<String>,
    /// Whether `user` is the id of a delegation token.
    pub(super) is_token: bool,
    nonce: String,
    header: String,
    bare: String,
}

impl ClientFirst {
    /// Bounds what a server keeps for a client that has not authenticated.
    const BYTES_MAX: usize = 4096;

    pub(super) fn new(user: &str, nonce: String, is_token: bool) -> ClientFirst {
        let extension = if is_token { ",tokenauth=true" } else { "" };
        ClientFirst {
            user: user.to_owned(),
            authorization_id: None,
            is_token,
            header: "n,,".to_owned(),
            bare: format!("n={},r={nonce}{extension}", gs2::escape(user)),
            nonce,
        }
    }

    pub(super) fn parse(message: &[u8]) -> Option<ClientFirst> {
        if message.len() > Self::BYTES_MAX {
            return None;
        }
        let message = gs2::parse(message)?;
        let mut attributes = message.body.split(',');
        let user = gs2::unescape(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=")?;
        if nonce.is_empty() || !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let mut is_token = false;
        for extension in attributes {
            if let ("tokenauth", value) = extension.split_once('=')? {
                is_token = value.eq_ignore_ascii_case("true");
            }
        }
        Some(ClientFirst {
            user,
            authorization_id: message.authorization_id,
            is_token,
            nonce: nonce.to_owned(),
            header: message.header.to_owned(),
            bare: message.body.to_owned(),
        })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        format!("{}{}", self.header, self.bare).into_bytes()
    }
}

/// The first two messages, which both sides sign.
pub(super) struct Challenge {
    pub(super) client_first: ClientFirst,
    pub(super) server_first: String,
    pub(super) salt: Vec<u8>,
    pub(super) iterations: i32,
    /// The client's nonce followed by the server's.
    nonce: String,
}

impl Challenge {
    /// Creates the server-first-message.
    pub(super) fn new(
        client_first: ClientFirst,
        server_nonce: &str,
        salt: Vec<u8>,
        iterations: i32,
    ) -> Challenge {
        let nonce = format!("{}{server_nonce}", client_first.nonce);
        let server_first = format!("r={nonce},s={},i={iterations}", BASE64.encode(&salt));
        Challenge {
            client_first,
            server_first,
            salt,
            iterations,
            nonce,
        }
    }

    /// Parses the server-first-message, whose nonce must extend the client's.
    pub(super) fn parse(client_first: ClientFirst, message: &[u8]) -> Option<Challenge> {
        let message = str::from_utf8(message).ok()?;
        let mut attributes = message.split(',');
        let nonce = attributes.next()?.strip_prefix("r=")?;
        if nonce.strip_prefix(&client_first.nonce)?.is_empty() {
            return None;
        }
        Some(Challenge {
            client_first,
            server_first: message.to_owned(),
            salt: BASE64.decode(attributes.next()?.strip_prefix("s=")?).ok()?,
            iterations: attributes.next()?.strip_prefix("i=")?.parse().ok()?,
            nonce: nonce.to_owned(),
        })
    }

    /// Returns the client-final-message and the server-final-message that must follow it.
    pub(super) fn prove(&self, hash: Hash, salted_password: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let without_proof = format!(
            "c={},r={}",
            BASE64.encode(&self.client_first.header),
            self.nonce
        );
        let credential = hash.credential(salted_password, &self.salt, self.iterations);
        let (client_signature, server_final) = self.sign(hash, &credential, &without_proof);
        let proof = xor(
            &hash.hmac(salted_password, b"Client Key"),
            &client_signature,
        );
        (
            format!("{without_proof},p={}", BASE64.encode(proof)).into_bytes(),
            server_final,
        )
    }

    /// Verifies the client-final-message and returns the server-final-message.
    pub(super) fn verify(
        &self,
        hash: Hash,
        credential: &ScramCredential,
        message: &[u8],
    ) -> Result<Vec<u8>, &'static str> {
        let parse = || {
            let (without_proof, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
            let mut attributes = without_proof.split(',');
            let binding = BASE64.decode(attributes.next()?.strip_prefix("c=")?).ok()?;
            let nonce = attributes.next()?.strip_prefix("r=")?;
            Some((without_proof, binding, nonce, BASE64.decode(proof).ok()?))
        };
        let (without_proof, binding, nonce, proof) = parse().ok_or("malformed final message")?;
        if binding != self.client_first.header.as_bytes() {
            return Err("the channel binding does not match the first message");
        }
        // librdkafka before 2.6.1 sends its own nonce once more in front.
        if nonce != self.nonce && nonce.strip_prefix(&self.client_first.nonce) != Some(&self.nonce)
        {
            return Err("the nonce does not match the challenge");
        }
        let (client_signature, server_final) = self.sign(hash, credential, without_proof);
        let stored_key = hash.digest(&xor(&proof, &client_signature));
        if proof.len() != client_signature.len()
            || !constant_time_eq(&stored_key, &credential.stored_key)
        {
            return Err("wrong password");
        }
        Ok(server_final)
    }

    /// Returns the ClientSignature and the server-final-message.
    fn sign(
        &self,
        hash: Hash,
        credential: &ScramCredential,
        without_proof: &str,
    ) -> (Vec<u8>, Vec<u8>) {
        let auth_message = format!(
            "{},{},{without_proof}",
            self.client_first.bare, self.server_first
        );
        let server_signature = hash.hmac(&credential.server_key, auth_message.as_bytes());
        (
            hash.hmac(&credential.stored_key, auth_message.as_bytes()),
            format!("v={}", BASE64.encode(server_signature)).into_bytes(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays both sides of an example in which `user` has the password `pencil`.
    fn check_vector(hash: Hash, [client_nonce, server_nonce, salt, proof, signature]: [&str; 5]) {
        let client_first = format!("n,,n=user,r={client_nonce}");
        let server_first = format!("r={client_nonce}{server_nonce},s={salt},i=4096");
        let client_final = format!("c=biws,r={client_nonce}{server_nonce},p={proof}").into_bytes();
        let server_final = format!("v={signature}").into_bytes();
        let salt = BASE64.decode(salt).unwrap();
        let salted = hash.salted_password("pencil", &salt, 4096);
        let credential = hash.credential(&salted, &salt, 4096);

        let first = ClientFirst::parse(client_first.as_bytes()).unwrap();
        let server = Challenge::new(first, server_nonce, salt, 4096);
        assert_eq!(server.server_first, server_first);
        assert_eq!(
            server.verify(hash, &credential, &client_final),
            Ok(server_final.clone())
        );

        let first = ClientFirst::new("user", client_nonce.to_owned(), false);
        assert_eq!(first.to_bytes(), client_first.as_bytes());
        let client = Challenge::parse(first, server_first.as_bytes()).unwrap();
        assert_eq!(client.prove(hash, &salted), (client_final, server_final));
    }

    #[test]
    fn rfc_5802_vector() {
        check_vector(
            Hash(MessageDigest::sha1()),
            [
                "fyko+d2lbbFgONRv9qkxdawL",
                "3rfcNHYJY1ZVvWVs7j",
                "QSXCR+Q6sek8bf92",
                "v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=",
                "rmF9pqV8S7suAoZWja4dJRkFsKQ=",
            ],
        );
    }

    #[test]
    fn rfc_7677_vector() {
        check_vector(
            ScramMechanism::Sha256.hash(),
            [
                "rOprNGfwEbeRWgbNEkqO",
                "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
                "W22ZaJ0SNY7soEsUEjb6gQ==",
                "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
                "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
            ],
        );
    }

    #[test]
    fn only_the_issued_nonce_and_librdkafkas_form_of_it_are_accepted() {
        let hash = ScramMechanism::Sha512.hash();
        let credential = hash.credential(b"salted", b"salt", 4096);
        let challenge = || {
            Challenge::new(
                ClientFirst::new("user", "C".to_owned(), false),
                "S",
                b"salt".to_vec(),
                4096,
            )
        };
        for (nonce, accepted) in [
            ("CS", true),
            ("CCS", true),
            ("CCCS", false),
            ("xCS", false),
            ("CSx", false),
            ("S", false),
        ] {
            let client = Challenge {
                nonce: nonce.to_owned(),
                ..challenge()
            };
            let (message, _) = client.prove(hash, b"salted");
            assert_eq!(
                challenge().verify(hash, &credential, &message).is_ok(),
                accepted,
                "{nonce}"
            );
        }
    }

    #[test]
    fn malformed_first_messages_are_rejected() {
        for message in [
            "",
            "n,,n=,r=x",
            "n,,n=a=b,r=x",
            "n,,n=a,r=",
            "p=tls-unique,,n=a,r=x",
            "n,,m=x,n=a,r=x",
            "n,a,n=a,r=x",
        ] {
            assert!(
                ClientFirst::parse(message.as_bytes()).is_none(),
                "{message}"
            );
        }
        assert_eq!(
            ClientFirst::parse(b"n,,n=a=2Cb=3D2C,r=x").unwrap().user,
            "a,b=2C"
        );
    }

    #[test]
    fn empty_inputs_do_not_panic() {
        let scram = ScramMechanism::Sha256;
        assert_eq!(scram.salted_password("", b"", 0).len(), 32);
        assert_eq!(scram.credential(b"", b"", 0).stored_key.len(), 32);
    }
}
