//! Credentials that a service issues. The tests start that service themselves, on loopback.

use super::super::credentials::{Provider, first_configured};
use super::*;
use object_store::aws::AmazonS3ConfigKey;
use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::ssl::{SslAcceptor, SslMethod};
use openssl::x509::{X509, X509Name};

const IDENTITY: &str = "THE-IDENTITY";
const ISSUED_JSON: &str = r#"{"AccessKeyId": "ROLE-ID", "SecretAccessKey": "ROLE-SECRET", "Token": "ROLE-TOKEN",
    "Expiration": "2100-01-01T00:00:00Z"}"#;
const ISSUED_XML: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>ROLE-ID</AccessKeyId><SecretAccessKey>ROLE-SECRET</SecretAccessKey>\
    <SessionToken>ROLE-TOKEN</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";

/// A service that issues credentials, and a file with the token that it asks for.
struct Issuer {
    url: String,
    token_file: String,
    requests: Receiver<String>,
}

impl Issuer {
    fn start(is_https: bool, responses: Vec<String>) -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let name = format!("millstream-token-{}-{}", std::process::id(), address.port());
        let token_file = std::env::temp_dir().join(name);
        std::fs::write(&token_file, IDENTITY).unwrap();
        let (scheme, requests) = if is_https {
            let acceptor = self_signed();
            let open = move |socket| acceptor.accept(socket).unwrap();
            ("https", serve(listener, responses, open))
        } else {
            ("http", serve(listener, responses, |socket| socket))
        };
        Issuer {
            url: format!("{scheme}://{address}"),
            token_file: token_file.display().to_string(),
            requests,
        }
    }

    /// Uploads twice with the credentials that this provider finds. Returns the heads of the store's requests.
    fn upload(&self, provider: Provider) -> Result<Vec<String>> {
        let variable = |name: &str| match name {
            "AWS_ENDPOINT_URL_STS"
            | "AWS_CONTAINER_CREDENTIALS_FULL_URI"
            | "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(self.url.clone()),
            "AWS_WEB_IDENTITY_TOKEN_FILE" | "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => {
                Some(self.token_file.clone())
            }
            "AWS_ROLE_ARN" => Some("the-role".into()),
            _ => None,
        };
        let Ok(Credentials::Service(mut settings)) = first_configured(&[provider], &variable)
        else {
            panic!("{provider:?} is not configured");
        };
        // The client falls back on the instance's role, which must never be that of the machine that runs the test.
        let endpoint = (AmazonS3ConfigKey::MetadataEndpoint, self.url.clone());
        if provider == Provider::Instance {
            assert!(settings.contains(&endpoint));
        }
        settings.push(endpoint);

        let (mut store, requests) = scripted(vec![stored(MD5_OF_0); 2]);
        store.config.check_certificate = false;
        let session = store.open_session(Purpose::Upload, Credentials::Service(settings), u64::MAX);
        let idle = store.sessions[Purpose::Upload as usize].get_mut().unwrap();
        idle.push(session.unwrap());
        for _ in 0..2 {
            store.put("key", 1, &mut &b"0"[..])?;
        }
        Ok(requests.try_iter().collect())
    }

    /// Returns the heads of the service's requests.
    fn assert_signs_uploads(&self, provider: Provider) -> Vec<String> {
        let uploads = self.upload(provider).unwrap();
        assert_eq!(uploads.len(), 2);
        for head in uploads {
            assert!(head.contains("Credential=ROLE-ID/"), "{head}");
            assert!(head.contains("x-amz-security-token: ROLE-TOKEN"), "{head}");
        }
        self.requests.try_iter().collect()
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.token_file);
    }
}

fn self_signed() -> SslAcceptor {
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&curve).unwrap()).unwrap();
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_text("CN", "issuer").unwrap();
    let (name, mut certificate) = (name.build(), X509::builder().unwrap());
    let day = |days| Asn1Time::days_from_now(days).unwrap();
    certificate.set_subject_name(&name).unwrap();
    certificate.set_issuer_name(&name).unwrap();
    certificate.set_not_before(&day(0)).unwrap();
    certificate.set_not_after(&day(1)).unwrap();
    certificate.set_pubkey(&key).unwrap();
    certificate.sign(&key, MessageDigest::sha256()).unwrap();
    let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
    acceptor.set_private_key(&key).unwrap();
    acceptor.set_certificate(&certificate.build()).unwrap();
    acceptor.build()
}

#[test]
fn web_identity_is_exchanged_once_for_credentials() {
    let issuer = Issuer::start(true, vec![response(200, "", ISSUED_XML)]);
    let requests = issuer.assert_signs_uploads(Provider::WebIdentity);
    for parameter in ["RoleArn=the-role", "WebIdentityToken=THE-IDENTITY"] {
        assert!(requests[0].contains(parameter), "{requests:?}");
    }
}

#[test]
fn refused_web_identity_denies_the_upload_and_is_not_quoted() {
    let issuer = Issuer::start(true, vec![failure(403, "AccessDenied")]);
    let error = issuer.upload(Provider::WebIdentity).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    assert!(!error.to_string().contains(IDENTITY), "{error}");
}

#[test]
fn container_role_is_fetched_once_with_its_token() {
    let issuer = Issuer::start(false, vec![response(200, "", ISSUED_JSON)]);
    let requests = issuer.assert_signs_uploads(Provider::Container);
    let header = format!("authorization: {IDENTITY}");
    assert!(requests[0].contains(&header), "{requests:?}");
}

#[test]
fn instance_role_is_fetched_once_within_a_metadata_session() {
    let responses = ["SESSION", "the-role", ISSUED_JSON].map(|body| response(200, "", body));
    let issuer = Issuer::start(false, responses.into());
    let requests = issuer.assert_signs_uploads(Provider::Instance);
    for part in ["/the-role ", "x-aws-ec2-metadata-token: SESSION"] {
        assert!(requests[2].contains(part), "{requests:?}");
    }
}

#[test]
fn anonymous_uploads_are_unsigned_and_ask_no_service() {
    let issuer = Issuer::start(false, vec![failure(403, "AccessDenied")]);
    let uploads = issuer.upload(Provider::Anonymous).unwrap();
    assert!(!uploads.concat().contains("authorization"), "{uploads:?}");
    assert!(issuer.requests.try_recv().is_err());
}
