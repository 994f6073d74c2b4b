//! `quotas`, `profiles`, the login flags, `debug bundle`, and the spellings of other tools.

use crate::broker::{BINARY, Broker, Directory, free_port};
use crate::command_line::{Ran, run_at};
use crate::http_listener::write_key_store;
use crate::three::Three;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Every secret of these tests contains "planted".
pub const ACCOUNTS: &str = "listener.name.sasl_ssl.plain.sasl.jaas.config=\
    org.apache.kafka.common.security.plain.PlainLoginModule required \
    user_admin=\"admin-planted\" user_bob=\"bob-planted\";";
pub const ADMIN: &str = "--user admin --password admin-planted --sasl-mechanism PLAIN";

/// A broker with SASL and ACLs, without TLS unless `settings` say so.
pub fn secured(directory: &Directory, settings: &[&str]) -> Broker {
    let own = [
        "num.shards=1",
        "offsets.topic.num.partitions=1",
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
        &ACCOUNTS.replace("sasl_ssl", "sasl_plaintext"),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
    ];
    Broker::start(directory, &[&own[..], settings].concat())
}

/// Runs a command with only these variables, in a directory that is also its home.
pub fn run(home: &Directory, arguments: &str, variables: &[(&str, &str)]) -> Ran {
    let output = Command::new(BINARY)
        .args(arguments.split(' '))
        .current_dir(home.path())
        .env_clear()
        .env("HOME", home.path())
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .output();
    Ran::of(output.expect("the binary runs"))
}

fn at(broker: &Broker, arguments: &str) -> Ran {
    run_at(
        broker,
        &arguments.split(' ').collect::<Vec<_>>(),
        b"value\n",
    )
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn quotas_are_set_listed_and_deleted() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let cli = |arguments: &str| at(&broker, &format!("quotas {arguments}"));
    assert_eq!(cli("list").ok(), "no quotas\n");
    cli("set user=CN=a,O=b producer_byte_rate=10M consumer-byte-rate=1MiB").ok();
    cli("set --default client-id user=CN=a,O=b request_percentage=12.5").ok();
    cli("set ip=10.0.0.1 connection_creation_rate=5").ok();
    cli("set --default user producer_byte_rate=1k").ok();
    assert_eq!(
        cli("list").ok(),
        "ENTITY                            QUOTA                        VALUE\n\
         ip=10.0.0.1                       connection_creation_rate         5\n\
         default user                      producer_byte_rate            1000\n\
         user=CN=a,O=b                     consumer_byte_rate         1048576\n\
         user=CN=a,O=b                     producer_byte_rate        10000000\n\
         user=CN=a,O=b, default client-id  request_percentage            12.5\n"
    );
    assert_eq!(
        parse(&cli("list --default client-id --json").ok()),
        json!({"quotas": [{
            "entity": {"user": "CN=a,O=b", "client-id": null},
            "values": {"request_percentage": 12.5},
        }]})
    );
    for (arguments, code, words) in [
        ("set producer_byte_rate=1M", 1, "no entity is named"),
        ("set user producer_byte_rate=1M", 2, "--default user"),
        ("set user=a user=b producer_byte_rate=1M", 1, "one user"),
        ("set user=a producer_byte_rate", 1, "needs a value"),
        ("set user=a producer_byte_rate=fast", 2, "expected a size"),
        ("set user=a speed=1", 1, "Invalid configuration key"),
        ("delete user=a", 1, "user=a has no quotas"),
        ("delete ip=10.0.0.1 typo", 1, "has no typo"),
    ] {
        let error = cli(arguments).failed(code);
        assert!(error.contains(words), "{arguments}: {error}");
    }
    assert_eq!(cli("delete ip=10.0.0.1 typo --if-exists").ok(), "");
    assert_eq!(
        cli("delete user=CN=a,O=b consumer_byte_rate").ok(),
        "deleted consumer_byte_rate of user=CN=a,O=b\n"
    );
    cli("delete --default user").ok();
    let left = parse(&cli("list --json").ok());
    assert_eq!(left["quotas"].as_array().unwrap().len(), 3);
    assert_eq!(
        left["quotas"][1]["values"],
        json!({"producer_byte_rate": 10_000_000})
    );
}

#[test]
fn spellings_of_rpk_and_kafka_are_accepted() {
    let directory = Directory::new();
    let settings = [
        "num.shards=1",
        "offsets.topic.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
    ];
    let broker = Broker::start(&directory, &settings);
    let cli = |arguments: &str| at(&broker, arguments).ok();
    cli("topic create a --replicas 1 --topic-config retention.bytes=2G");
    cli("topics --create --topic b --partitions 2 --replication-factor 1");
    assert!(cli("topics --describe --topic a").contains("retention.bytes=2000000000"));
    cli("topic produce a");
    assert_eq!(cli("topic consume a --group g --exit"), "value\n");
    assert!(cli("group ls").contains("\ng "));
    assert!(cli("groups --describe --group g").contains("\ng "));
    let reset = cli("groups --reset-offsets --group g --topic a --to-earliest");
    assert!(reset.contains("dry run"), "{reset}");
    cli("group seek copy --to-group g");
    cli("group seek g --to start");
    assert_eq!(cli("topic consume a --group g --exit"), "value\n");
    assert_eq!(cli("topic consume a --group copy --exit"), "");
    fs::write(directory.path().join("offsets"), "\u{feff}a  0 0\r\n").unwrap();
    let file = directory.path().join("offsets").display().to_string();
    cli(&format!("group seek copy --topics a --to-file {file}"));
    assert_eq!(cli("topic consume a --group copy --exit"), "value\n");
    let seek = "group seek new --to end --topics a";
    assert!(at(&broker, seek).failed(1).contains("--allow-new-topics"));
    cli(&format!("{seek} --allow-new-topics"));
    assert_eq!(cli("topic consume a --group new --exit"), "");
    assert_eq!(cli("topics --delete --topic b"), "deleted 'b'\n");
    let list = format!("topics --brokers 127.0.0.1:{} --list", broker.port());
    assert!(run(&directory, &list, &[]).ok().contains("\na "));
    at(&broker, "topics create").failed(2);
}

#[test]
fn login_flags_override_the_file() {
    let directory = Directory::new();
    let store = write_key_store(&directory);
    let settings = [
        "listeners=SASL_SSL://127.0.0.1:0",
        ACCOUNTS,
        &store,
        &store.replace("keystore", "truststore"),
        "listener.name.sasl_ssl.ssl.client.auth=required",
    ];
    let broker = secured(&directory, &settings);
    let cli = |arguments: &str, variables: &[(&str, &str)]| {
        let arguments = format!("{arguments} -b 127.0.0.1:{}", broker.port());
        run(&directory, &arguments, variables)
    };
    let tls = "--tls-ca broker.pem --tls-cert broker.pem";
    cli(&format!("quotas list {ADMIN} --tls-ca broker.pem"), &[]).failed(1);
    cli(
        &format!("quotas list {ADMIN} {tls} --tls-key broker.pem"),
        &[],
    )
    .ok();

    // `users set` has a user and a password of its own.
    let password = "a \"planted\" ${env:x} \\";
    fs::write(directory.path().join("password"), password).unwrap();
    let set = format!("user set carol --password-file password {ADMIN} {tls}");
    assert!(cli(&set, &[]).ok().contains("credential of 'carol'"));
    let as_carol = format!("topics list --user carol {tls}");
    assert!(
        cli(&as_carol, &[])
            .failed(1)
            .contains("set MILLSTREAM_PASSWORD")
    );
    cli(&as_carol, &[("MILLSTREAM_PASSWORD", password)]).ok();

    let file = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.ca.location=broker.pem\n\
                ssl.keystore.location=broker.pem\nsasl.username=admin\nsasl.password=admin-planted";
    fs::write(directory.path().join("admin"), file).unwrap();
    let of_bob = [("MILLSTREAM_PASSWORD", "bob-planted")];
    assert_eq!(cli("quotas list --command-config admin", &of_bob).err, "");
    let bob = cli("quotas list --command-config admin --user bob", &of_bob).failed(1);
    assert!(bob.contains("CLUSTER_AUTHORIZATION_FAILED"), "{bob}");
    assert!(
        bob.contains("command: sasl.username, sasl.password\n"),
        "{bob}"
    );
}

#[test]
fn profile_applies_when_named_or_when_no_cluster_is() {
    let (home, other) = (Directory::new(), Directory::new());
    let (secure, open) = (
        secured(&home, &[]),
        Broker::start(&other, &["num.shards=1"]),
    );
    let [secure_server, open_server] =
        [&secure, &open].map(|it| format!("127.0.0.1:{}", it.port()));
    open.topic("open", 1);
    let cli = |arguments: &str| run(&home, arguments, &[]);
    let password = ("MILLSTREAM_PASSWORD", "admin-planted");
    let add = format!("-b {secure_server} --user admin --sasl-mechanism plain -s acks=1");
    run(
        &home,
        &format!("profiles add saved {add} --save-password"),
        &[password],
    )
    .ok();
    run(&home, &format!("profiles add asks {add}"), &[password]).ok();
    assert!(
        cli(&format!("profiles add asks {add}"))
            .failed(1)
            .contains("--replace")
    );
    cli(&format!("profiles add ../outside {add}")).failed(1);
    fs::write(
        home.path().join("file"),
        format!("bootstrap.servers={open_server}"),
    )
    .unwrap();
    cli("profiles add imported --from file").ok();
    let profiles = home.path().join(".config/millstream/profiles");
    assert_eq!(
        (mode(&profiles), mode(&profiles.join("saved.properties"))),
        (0o700, 0o600)
    );

    assert_eq!(cli("topics create secure --profile saved").err, "");
    assert!(
        cli("topics list --profile asks")
            .failed(1)
            .contains("needs a password")
    );
    cli("profiles use absent").failed(1);
    cli("profiles use saved").ok();
    let listed = cli("profiles list --json").ok();
    let saved = &parse(&listed)["profiles"][2];
    assert_eq!(
        (&saved["current"], &saved["user"]),
        (&json!(true), &json!("admin"))
    );
    assert!(!listed.contains("planted"));

    let server = ("MILLSTREAM_BOOTSTRAP_SERVER", open_server.as_str());
    let (file, profile) = (
        ("MILLSTREAM_COMMAND_CONFIG", "file"),
        ("MILLSTREAM_PROFILE", "saved"),
    );
    let cases: [(&str, &[_], &str); 9] = [
        ("", &[], "secure"),
        (&format!(" -b {open_server}"), &[], "open"),
        (" --command-config file", &[profile], "open"),
        (" --profile imported", &[profile], "open"),
        (" --profile asks", &[password], "secure"),
        (" --profile saved", &[server, file], "secure"),
        ("", &[server], "open"),
        ("", &[server, profile], "secure"),
        ("", &[file, profile], "open"),
    ];
    for (flags, variables, topic) in cases {
        let topics = run(&home, &format!("topics list{flags}"), variables).ok();
        assert!(topics.contains(topic), "{flags} {variables:?}: {topics}");
    }
    cli("topics list --profile saved --command-config file").failed(2);
    cli("topics list --profile absent").failed(2);
    // `--keep-topics` is refused for the temporary broker, which `bench` starts unless a cluster is named.
    cli("bench --dry-run --keep-topics").failed(2);
    cli("bench --dry-run --keep-topics --profile saved").ok();

    fs::rename(profiles.join("saved.properties"), profiles.join("moved")).unwrap();
    assert!(cli("topics list").failed(2).contains("the current profile"));
    cli("profiles use asks").ok();
    cli("profiles delete asks").ok();
    assert_eq!(fs::read_to_string(profiles.join("current")).unwrap(), "");
}

/// The files of a bundle, by their names below its directory.
fn unpack(directory: &Directory, bundle: &str) -> BTreeMap<String, String> {
    let tar = |arguments: &[&str]| {
        let output = Command::new("tar")
            .args(arguments)
            .current_dir(directory.path())
            .output();
        Ran::of(output.unwrap()).ok()
    };
    let names = tar(&["-xvzf", bundle]);
    let files = names.lines().map(|name| {
        let text = fs::read_to_string(directory.path().join(name)).unwrap();
        (name.split_once('/').unwrap().1.to_owned(), text)
    });
    files.collect()
}

#[test]
fn bundle_has_the_state_but_no_secret_and_no_record() {
    let directory = Directory::new();
    let settings = [
        "sasl.oauthbearer.token.endpoint.url=https://id:url-planted@idp.invalid/token?key=query-planted",
        "ssl.key.password=key-planted",
        "delegation.token.secret.key=token-planted",
        "plugin.option=unknown-planted",
        "group.initial.rebalance.delay.ms=0",
        "log.retention.hours=77",
    ];
    let broker = secured(&directory, &settings);
    let connect = format!("-b 127.0.0.1:{} {ADMIN}", broker.port());
    let cli = |arguments: &str| run(&directory, &format!("{arguments} {connect}"), &[]);
    fs::write(directory.path().join("record"), "record-planted").unwrap();
    cli("produce orders record").ok();
    cli("consume orders --group billing --exit").ok();
    cli("acls add --allow principal-planted --operation read --topic orders").ok();
    cli("quotas set user=bob producer_byte_rate=1M").ok();
    let config = format!(
        "{}\n{ACCOUNTS}\n# ssl.keystore.password=comment-planted\nuncontinued-planted\n",
        settings.join("\n")
    );
    fs::write(directory.path().join("server.properties"), config).unwrap();
    let log = "cut-planted\nfirst line\nsaw bob-planted and key-planted\nx.password=shape-planted\nlast line\n";
    fs::write(directory.path().join("log"), log).unwrap();

    let local = format!(
        "--config server.properties --machine --log-file log --log-bytes {}",
        log.len() - 2
    );
    let command = format!("debug bundle -o b.tar.gz -i 1 --time-limit 180 {local}");
    assert!(cli(&command).ok().starts_with("wrote b.tar.gz"));
    assert_eq!(mode(&directory.path().join("b.tar.gz")), 0o600);
    let files = unpack(&directory, "b.tar.gz");
    for (name, text) in &files {
        assert!(!text.contains("planted"), "{name}: {text}");
    }
    for (name, fact) in [
        ("cluster.json", "\"cluster_id\""),
        ("quorum.json", "\"voters\""),
        ("features.json", "metadata.version"),
        ("topics.json", "\"orders\""),
        ("groups.json", "\"billing\""),
        ("group-offsets.json", "\"offset\": 1"),
        ("transactions.json", "transactions"),
        ("quotas.json", "1000000"),
        ("acls.json", "\"acls\": 1"),
        ("doctor.json", "\"findings\""),
        (
            "brokers/1/config.json",
            "https://[redacted]@idp.invalid/token",
        ),
        ("brokers/1/diagnostics.json", "\"unscrubbed_logs\""),
        ("brokers/1/log-dirs.json", "\"orders\""),
        ("brokers/1/log-levels.json", "\"root\": \"INFO\""),
        ("node/server.properties", "log.retention.hours=77"),
        (
            "node/log.txt",
            "first line\nsaw [redacted] and [redacted]\n",
        ),
        ("node/machine.txt", "MemTotal"),
    ] {
        let text = files.get(name).unwrap_or(&files["manifest.json"]);
        assert!(text.contains(fact), "{name}: {text}");
    }
    assert!(!files["group-offsets.json"].contains("metadata"));
    assert!(cli(&command).failed(1).contains("File exists"));
}

#[test]
fn bundle_names_the_parts_of_hung_and_dead_brokers() {
    let mut three = Three::start(&[]);
    let directory = Directory::new();
    let servers = [2, 3, 1].map(|id| format!("127.0.0.1:{}", three.broker(id).port()));
    three.take(3).kill();
    three.broker(2).pause();
    let command = format!(
        "debug bundle -o b.tar.gz -i 1 --time-limit 12 -b {}",
        servers.join(",")
    );
    let ran = run(&directory, &command, &[]);
    assert!(
        ran.code == 0 && ran.err.contains("brokers/2/config.json: "),
        "{ran:?}"
    );
    let files = unpack(&directory, "b.tar.gz");
    let incomplete = &parse(&files["manifest.json"])["incomplete"];
    for name in ["brokers/2/diagnostics.json", "brokers/3/log-dirs.json"] {
        assert!(incomplete[name].is_string(), "{name}: {incomplete}");
    }
    for name in ["quorum.json", "brokers/1/config.json"] {
        assert!(files.contains_key(name), "{name}: {incomplete}");
    }

    let nowhere = format!("debug bundle -o c.tar.gz -b 127.0.0.1:{}", free_port());
    assert!(
        run(&directory, &nowhere, &[])
            .failed(1)
            .contains("no broker answers")
    );
    run(&directory, &format!("{nowhere} --machine"), &[]).ok();
    assert!(unpack(&directory, "c.tar.gz")["manifest.json"].contains("no broker answers"));
}
