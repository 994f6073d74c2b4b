//! Key stores and trust stores in PEM, JKS and PKCS12, and the names in their certificates.

use super::allocation::within;
use millstream_auth::tls::store_subjects;

pub fn run(input: &[u8]) {
    // Without a store password, no checksum hides a damaged JKS file from the parser.
    for password in [None, Some("store-secret")] {
        for key_password in [None, Some("key-secret")] {
            let result = within(64 * input.len() + 65_536, || {
                store_subjects(input, password, key_password)
            });
            assert!(!result.is_err_and(|error| error.contains("-secret")));
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    macro_rules! fixtures {
        ($($name:literal),*) => {
            vec![$(include_bytes!(concat!("../../../src/auth/tls/fixtures/", $name)).to_vec()),*]
        };
    }
    fixtures!(
        "broker.pem",
        "pbes2.pem",
        "traditional.pem",
        "broker.jks",
        "trust.jks",
        "rc2.p12"
    )
}
