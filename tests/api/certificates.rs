//! Certificates are judged as time passes. `src/auth` tests which renewals are accepted.

use crate::broker::{Broker, Directory, free_port};
use crate::findings::{await_cleared, await_finding};
use crate::members::until;
use crate::metrics::metric;
use crate::records::now_ms;
use crate::tiers_command::run;
use crate::voters::Voters;
use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::x509::{X509, X509Name};
use std::fs;
use std::ops::Range;
use std::path::Path;

pub const DAY: i64 = 86_400;
const EXPIRY: &str =
    "millstream_certificate_expiry_timestamp_seconds{listener=\"SSL\",store=\"key\"}";

/// Replaces a key store by one with a self-signed certificate, valid for these seconds from now. Returns its expiry.
pub fn issue(store: &Path, validity: Range<i64>) -> u64 {
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&curve).unwrap()).unwrap();
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_nid(Nid::COMMONNAME, "node").unwrap();
    let (name, now) = (name.build(), now_ms() / 1000);
    let at = |seconds| Asn1Time::from_unix(now + seconds).unwrap();
    let mut builder = X509::builder().unwrap();
    builder.set_subject_name(&name).unwrap();
    builder.set_issuer_name(&name).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder.set_not_before(&at(validity.start)).unwrap();
    builder.set_not_after(&at(validity.end)).unwrap();
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    let key = key.private_key_to_pem_pkcs8().unwrap();
    let next = store.with_extension("next");
    fs::write(&next, [key, builder.build().to_pem().unwrap()].concat()).unwrap();
    fs::rename(next, store).unwrap();
    (now + validity.end) as u64
}

pub fn start(directory: &Directory, store: &Path) -> Broker {
    let listeners = format!(
        "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:{}",
        free_port()
    );
    let store = format!("ssl.keystore.location={}", store.display());
    Broker::start(directory, &[&listeners, &store])
}

#[test]
fn renewal_is_loaded_once_it_is_valid_and_not_before() {
    let directory = Directory::new();
    let store = directory.path().join("node.pem");
    let old = issue(&store, -DAY..DAY);
    let broker = start(&directory, &store);
    issue(&store, DAY / 2..2 * DAY);
    let refusal = "keeps its TLS stores: the new certificate is not yet valid";
    until(|| broker.said(), |log| log.contains(refusal));
    assert_eq!(metric(&broker, EXPIRY), old);
    let cause = "listener SSL: the new certificate is not yet valid";
    await_finding(&broker, "unusable_renewal", cause);
    let check = run(&broker, "cluster check --stop 1");
    assert!(
        check.out.contains("that listener SSL has refused"),
        "{}",
        check.out
    );

    let renewed = issue(&store, 3..3 * DAY);
    until(|| metric(&broker, EXPIRY), |expiry| *expiry == renewed);
    assert!(now_ms() / 1000 >= renewed as i64 - 3 * DAY + 3);
    await_cleared(&broker, "unusable_renewal");
}

#[test]
fn expiry_is_a_warning_at_first_and_then_makes_the_cluster_unhealthy() {
    let directory = Directory::new();
    let store = directory.path().join("node.pem");
    issue(&store, -300 * DAY..-60);
    let broker = start(&directory, &store);
    let kind = "expiring_certificate";
    await_finding(&broker, kind, "in the key store of listener SSL expired");
    assert_eq!(run(&broker, "cluster health").code, 3);

    issue(&store, -300 * DAY..20 * DAY);
    await_finding(&broker, kind, "in the key store of listener SSL expires in");
    run(&broker, "cluster health").ok();
    until(
        || broker.said(),
        |log| log.contains("in its key store expires within 480 h"),
    );

    // A short-lived certificate is not due yet.
    issue(&store, -DAY..DAY);
    await_cleared(&broker, kind);
}

#[test]
fn expired_certificate_of_an_unused_listener_blocks_only_a_restart_without_a_trial() {
    let directories = [(); 2].map(|()| Directory::new());
    let store = directories[0].path().join("node.pem");
    issue(&store, -2 * DAY..-DAY);
    let port = free_port();
    let common = [
        "controller.listener.names=CONTROLLER,SPARE",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SPARE:SSL",
    ];
    let listeners = format!(
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port},SPARE://127.0.0.1:{}",
        free_port()
    );
    let key = format!("ssl.keystore.location={}", store.display());
    let own = [
        "node.id=1",
        "process.roles=broker,controller",
        &listeners,
        &key,
    ];
    let first = Broker::start(&directories[0], &[&common[..], &own].concat());
    let bootstrap = format!("controller.quorum.bootstrap.servers=127.0.0.1:{port}");
    let own = ["node.id=2", "process.roles=broker", &bootstrap];
    let second = Broker::start(&directories[1], &[&common[..], &own].concat());

    let check = || run(&first, "cluster check --stop 2");
    until(check, |ran| ran.code == 0 && ran.err.is_empty());
    second.kill();
    let reason = "a certificate of broker 1 has expired";
    until(check, |ran| ran.code == 3 && ran.out.contains(reason));
    issue(&store, -DAY..DAY);
    until(check, |ran| ran.code == 0);
}

#[test]
fn voters_restart_with_stores_that_were_moved_dynamically() {
    let stores = Directory::new();
    let [old, new] = ["old.pem", "new.pem"].map(|name| stores.path().join(name));
    issue(&old, -DAY..DAY);
    fs::copy(&old, &new).unwrap();
    let locations = |store: &Path| {
        ["keystore", "truststore"].map(|kind| {
            let path = store.display();
            format!("listener.name.controller.ssl.{kind}.location={path}")
        })
    };
    let mut voters = Voters::new(3);
    voters.settings.extend(locations(&old));
    voters.settings.extend([
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL".into(),
        "ssl.endpoint.identification.algorithm=".into(),
    ]);
    voters.start(&[1, 2, 3]);
    let [key, trust] = locations(&new);
    for id in 1..=3 {
        let alter = format!("configs alter broker {id} --set {key} --set {trust}");
        until(|| run(voters.node(id), &alter), |ran| ran.code == 0);
    }
    voters.wait_for_voters(&[1, 2, 3]);
    (1..=3).for_each(|id| voters.take(id).kill());
    fs::remove_file(old).unwrap();

    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
}
