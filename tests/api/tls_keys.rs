//! A client whose store has several keys. `src/auth` tests the stores and the verification of certificates.

use crate::broker::{BINARY, Broker, Directory, free_port};
use std::process::Command;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/auth/tls/fixtures");

#[test]
fn client_presents_the_key_from_an_authority_that_the_broker_names() {
    let (directory, port) = (Directory::new(), free_port());
    let _broker = Broker::start(
        &directory,
        &[
            &format!("listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:{port}"),
            &format!("ssl.keystore.location={FIXTURES}/named.pem"),
            &format!("ssl.truststore.location={FIXTURES}/root.crt"),
            "ssl.client.auth=required",
        ],
    );
    for store in ["two-keys.p12", "two-keys.jks"] {
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let file = directory.path().join("client.properties");
            let settings = format!(
                "security.protocol=SSL\nssl.enabled.protocols={protocol}\nssl.truststore.location={FIXTURES}/root.crt\n\
                 ssl.keystore.location={FIXTURES}/{store}\nssl.keystore.password=store-secret\nssl.key.password=key-secret\n"
            );
            std::fs::write(&file, settings).unwrap();
            let output = Command::new(BINARY)
                .args(["topics", "list", "--bootstrap-server"])
                .arg(format!("127.0.0.1:{port}"))
                .arg("--command-config")
                .arg(file)
                .output()
                .unwrap();
            assert!(output.status.success(), "{store} {protocol}: {output:?}");
        }
    }
}
