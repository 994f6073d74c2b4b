//! The promises of the configuration as a whole.

mod listeners;

use super::*;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::NodeId;
use std::path::PathBuf;

const MACHINE: Machine = Machine {
    host_name: || "mill.example".into(),
    cores: 4,
    outside: Outside {
        variable: |name| (name == "DATA").then(|| "/srv/data".into()),
        ..Outside::NOTHING
    },
};

fn file(text: &str) -> Result<Loaded, ConfigError> {
    load(Some(("server.properties", text.as_bytes())), &[], &MACHINE)
}

fn config(text: &str) -> BrokerConfig {
    file(text).unwrap().config
}

fn refused(text: &str) -> String {
    file(text).unwrap_err().to_string()
}

fn warnings(text: &str) -> Vec<String> {
    let notes = file(text).unwrap().notes.into_iter();
    notes
        .filter_map(|note| match note {
            Note::Warn(text) => Some(text),
            Note::Info(_) => None,
        })
        .collect()
}

fn topic_may_have(settings: &[(&str, &str)]) -> Result<(), String> {
    validate_topic(&config(""), &overrides(settings))
}

fn overrides(settings: &[(&str, &str)]) -> SortedMap<String, String> {
    let owned = settings.iter().map(|(n, v)| (n.to_string(), v.to_string()));
    owned.collect()
}

#[test]
fn every_default_of_the_table_is_valid_and_normal() {
    for property in PROPERTIES {
        let Some(default) = property.default else {
            continue;
        };
        assert_eq!(
            property.normalise(default).as_deref(),
            Ok(default),
            "{}",
            property.name
        );
    }
}

#[test]
fn no_property_stands_twice_and_each_is_documented() {
    let mut names = SortedSet::new();
    for property in PROPERTIES {
        let kind = match property.scope {
            Scope::Broker => 4,
            Scope::Topic(_) => 2,
            Scope::ClientMetrics => 16,
            Scope::Group(_) => 32,
        };
        assert!(
            names.insert((property.name, kind)),
            "{} twice",
            property.name
        );
        assert!(
            property.doc.ends_with('.') || property.doc.ends_with("..."),
            "{}",
            property.name
        );
    }
}

#[test]
fn every_topic_default_is_that_of_its_broker_properties() {
    for property in PROPERTIES {
        let Scope::Topic(synonyms @ [_, ..]) = property.scope else {
            continue;
        };
        let default = synonyms.iter().find_map(|synonym| {
            let broker = broker_property(synonym).unwrap_or_else(|| panic!("{synonym}"));
            Some(topic::in_topic_unit(synonym, broker.default?))
        });
        assert_eq!(default.as_deref(), property.default, "{}", property.name);
    }
}

#[test]
fn without_a_file_the_broker_is_node_1_on_loopback_with_its_data_in_data() {
    let Loaded { config, notes } = load(None, &[], &MACHINE).unwrap();
    assert_eq!(config.node_id, NodeId(1));
    assert_eq!(
        config.listeners[0].to_string(),
        "PLAINTEXT://127.0.0.1:9092"
    );
    assert_eq!(config.advertised_listeners, config.listeners);
    assert_eq!(config.log_dirs, [PathBuf::from("./data")]);
    assert_eq!(config.metadata_log_dir, PathBuf::from("./data"));
    assert_eq!(config.shards, 4);
    assert_eq!(config.topic_defaults.segment_bytes, 1 << 30);
    assert_eq!(config.topic_defaults.segment_ms, 604_800_000);
    assert_eq!(config.topic_defaults.flush_ms, i64::MAX);
    assert_eq!(notes, []);
}

#[test]
fn kafkas_sample_file_is_served_as_it_is() {
    let loaded = file(
        "process.roles=broker,controller\n\
         node.id=1\n\
         controller.quorum.bootstrap.servers=localhost:9093\n\
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
         inter.broker.listener.name=PLAINTEXT\n\
         advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL\n\
         num.network.threads=3\n\
         num.io.threads=8\n\
         socket.send.buffer.bytes=102400\n\
         socket.receive.buffer.bytes=102400\n\
         socket.request.max.bytes=104857600\n\
         log.dirs=/tmp/kraft-combined-logs\n\
         num.partitions=1\n\
         num.recovery.threads.per.data.dir=1\n\
         offsets.topic.replication.factor=1\n\
         share.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         log.retention.hours=168\n\
         log.segment.bytes=1073741824\n\
         log.retention.check.interval.ms=300000\n",
    )
    .unwrap();
    let config = loaded.config;
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.listeners[0].to_string(), "PLAINTEXT://:9092");
    assert_eq!(
        config.advertised_listeners[0].to_string(),
        "PLAINTEXT://localhost:9092"
    );
    assert_eq!(config.advertised_listeners.len(), 1);
    assert_eq!(
        config.controller_listeners[0].to_string(),
        "CONTROLLER://:9093"
    );
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kraft-combined-logs")]);
    assert!(
        loaded
            .notes
            .iter()
            .all(|note| matches!(note, Note::Info(_))),
        "{:?}",
        loaded.notes
    );
    assert_eq!(config.controllers, Controllers::Own);
}

#[test]
fn a_bad_value_is_refused_with_file_line_and_reason() {
    let text = "# a comment\nnode.id=1\nlog.segment.bytes=abc\n";
    assert_eq!(
        refused(text),
        "server.properties:3: log.segment.bytes: 'abc' is not a number (bytes, at least 1048576)"
    );
    assert_eq!(
        refused("log.segment.bytes=10"),
        "server.properties:1: log.segment.bytes: 10 is too small (bytes, at least 1048576)"
    );
    assert_eq!(
        refused("log.segment.bytes=4294967296"),
        "server.properties:1: log.segment.bytes: '4294967296' is not a whole number below 2^31 (bytes, at least 1048576)"
    );
    assert_eq!(
        refused("log.append.mode=fast"),
        "server.properties:1: log.append.mode: 'fast' is not valid (of: auto, uring, inline)"
    );
    assert_eq!(
        refused("millstream.metrics.listener=9644"),
        "server.properties:1: millstream.metrics.listener: '9644' is not host:port"
    );
    assert_eq!(
        refused("auto.create.topics.enable=yes"),
        "server.properties:1: auto.create.topics.enable: 'yes' is neither true nor false"
    );
    assert_eq!(
        refused("a=1\nb=\\u12"),
        "server.properties:2: \\u needs four hexadecimal digits"
    );
}

#[test]
fn a_file_is_read_as_editors_of_windows_save_it() {
    let text = "log.dirs=/data\r\nnum.partitions=7\r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    for bytes in [
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        [&b"\xff\xfe"[..], &utf16(u16::to_le_bytes)].concat(),
        [&b"\xfe\xff"[..], &utf16(u16::to_be_bytes)].concat(),
        utf16(u16::to_le_bytes),
    ] {
        let config = load(Some(("f", &bytes)), &[], &MACHINE).unwrap().config;
        assert_eq!(config.log_dirs, [PathBuf::from("/data")]);
        assert_eq!(config.partitions_default, 7);
    }
    let utf32 = load(Some(("f", b"\xff\xfe\0\0a\0\0\0")), &[], &MACHINE).unwrap_err();
    assert!(utf32.to_string().contains("UTF-32"), "{utf32}");
}

#[test]
fn references_are_filled_in_or_refused_by_name() {
    let provider = "config.providers=env\nconfig.providers.env.class=\
                    org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";
    let loaded = file(&format!(
        "{provider}log.dirs=${{env:DATA}}/a\nrack=${{env:DATA}}"
    ))
    .unwrap();
    assert_eq!(loaded.config.log_dirs, [PathBuf::from("/srv/data/a")]);
    assert_eq!(
        refused(&format!("{provider}log.dirs=${{env:NONE}}")),
        "server.properties:3: log.dirs: ${env:NONE}: the environment has no NONE"
    );
    assert_eq!(
        refused("log.dirs=${env:DATA}"),
        "server.properties:1: log.dirs: ${env:DATA}: config.providers does not name env"
    );
    // Where a value has no effect, what it refers to has none either.
    assert_eq!(warnings("ssl.keystore.password=${vault:a:b}").len(), 1);
}

#[test]
fn metrics_have_an_address_of_their_own_or_none() {
    let address = |text: &str| config(text).metrics_listener.map(|it| it.to_string());
    assert_eq!(address("").as_deref(), Some("127.0.0.1:9644"));
    assert_eq!(address("millstream.metrics.listener="), None);
    for text in [":9644", "0.0.0.0:0", "[::1]:80", "metrics.example:65535"] {
        let set = format!("millstream.metrics.listener={text}");
        assert_eq!(address(&set).as_deref(), Some(text));
    }
    for bad in [
        "host",
        "host:",
        "host:65536",
        "::1:80",
        "http://a:80",
        "a b:80",
    ] {
        let said = refused(&format!("millstream.metrics.listener={bad}"));
        assert!(
            said.ends_with(&format!("'{bad}' is not host:port")),
            "{said}"
        );
    }
}

#[test]
fn a_broker_value_that_no_topic_could_have_is_refused() {
    assert_eq!(
        refused("log.roll.ms=0"),
        "server.properties:1: log.roll.ms: 0 is too small (milliseconds, at least 1)"
    );
    assert_eq!(
        refused("log.retention.ms=-2"),
        "server.properties:1: log.retention.ms: -2 is too small (milliseconds, at least -1)"
    );
}

#[test]
fn an_override_goes_before_the_file_and_a_later_line_before_an_earlier() {
    let text = b"num.partitions=2\nnum.partitions=3\nnode.id=7";
    let overrides = [("node.id".to_owned(), "9".to_owned())];
    let config = load(Some(("f", text)), &overrides, &MACHINE)
        .unwrap()
        .config;
    assert_eq!(config.partitions_default, 3);
    assert_eq!(config.node_id, NodeId(9));
    let bad = [("node.id".to_owned(), "x".to_owned())];
    let error = load(None, &bad, &MACHINE).unwrap_err().to_string();
    assert_eq!(
        error,
        "--override node.id: 'x' is not a number (at least 0)"
    );
}

#[test]
fn unknown_properties_warn_and_a_slip_is_corrected() {
    assert_eq!(
        warnings(
            "log.segment.byte=5000000\nfoo.bar=1\nsegment.bytes=2000000\nssl.keystore.type=PEM"
        ),
        [
            "server.properties:1: log.segment.byte is not a known property; did you mean log.segment.bytes?",
            "server.properties:2: foo.bar is not a known property",
            "server.properties:3: segment.bytes is not a known property; did you mean log.segment.bytes?",
            "server.properties:4: ssl.keystore.type: has no effect without an SSL or SASL_SSL listener",
        ]
    );
    let zookeeper = warnings("zookeeper.connect=localhost:2181");
    assert!(
        zookeeper[0].contains("there is no ZooKeeper"),
        "{zookeeper:?}"
    );
}

#[test]
fn what_has_no_effect_yet_is_said_when_it_is_set_to_something_unusual() {
    let notes =
        file("alter.log.dirs.replication.quota.window.num=2\noffsets.topic.num.partitions=50")
            .unwrap()
            .notes;
    assert_eq!(
        notes,
        [Note::Info(
            "server.properties:1: alter.log.dirs.replication.quota.window.num has no effect in this release: the throttle applies, but its window cannot be set"
                .into()
        )]
    );
}

#[test]
fn the_more_precise_unit_wins_as_in_kafka() {
    let both = config(
        "log.roll.hours=1\nlog.roll.ms=5000\nlog.retention.hours=2\nlog.retention.minutes=3",
    );
    assert_eq!(both.topic_defaults.segment_ms, 5000);
    assert_eq!(both.topic_defaults.retention_ms, 180_000);
    assert_eq!(
        config("log.roll.hours=1").topic_defaults.segment_ms,
        3_600_000
    );
    assert_eq!(
        config("log.retention.hours=-1").topic_defaults.retention_ms,
        -1
    );
    assert_eq!(
        config("log.flush.scheduler.interval.ms=7")
            .topic_defaults
            .flush_ms,
        7
    );
    let dirs = config("log.dir=/a\nlog.dirs=/b, /c").log_dirs;
    assert_eq!(dirs, [PathBuf::from("/b"), PathBuf::from("/c")]);
    assert_eq!(config("log.dir=/a").log_dirs, [PathBuf::from("/a")]);
}

#[test]
fn broker_id_is_an_older_name_of_node_id() {
    assert_eq!(config("broker.id=5").node_id, NodeId(5));
    assert_eq!(config("broker.id=5\nnode.id=5").node_id, NodeId(5));
    assert!(refused("broker.id=5\nnode.id=6").contains("differs from node.id=6"));
    assert!(refused("broker.id=5\nnode.id=1").contains("differs from node.id=1"));
    assert!(refused("broker.id=-2").contains("set node.id"));
}

#[test]
fn a_listener_without_a_host_is_every_address_and_advertises_the_machines_name() {
    let config = config("listeners=PLAINTEXT://:9092");
    assert_eq!(config.listeners[0].host, "");
    assert_eq!(
        config.advertised_listeners[0].to_string(),
        "PLAINTEXT://mill.example:9092"
    );
}

#[test]
fn listeners_of_several_names_and_families_are_kept_apart() {
    let config = config(
        "listeners=internal://[::1]:9092,EXTERNAL://127.0.0.1:9093\n\
         listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT\n\
         advertised.listeners=EXTERNAL://mill.example.org:19093,INTERNAL://[::1]:9092\n\
         inter.broker.listener.name=INTERNAL",
    );
    assert_eq!(config.listeners[0].to_string(), "INTERNAL://[::1]:9092");
    assert_eq!(
        config.advertised_listeners[1].to_string(),
        "EXTERNAL://mill.example.org:19093"
    );
    assert_eq!(config.inter_broker_listener, "INTERNAL");
}

#[test]
fn what_is_advertised_alone_is_listened_to() {
    for (advertised, listening) in [
        ("PLAINTEXT://192.0.2.10:9092", "PLAINTEXT://:9092"),
        ("PLAINTEXT://mill.example:19092", "PLAINTEXT://:19092"),
        ("PLAINTEXT://localhost:9092", "PLAINTEXT://127.0.0.1:9092"),
        ("PLAINTEXT://[::1]:9092", "PLAINTEXT://[::1]:9092"),
    ] {
        let config = config(&format!("advertised.listeners={advertised}"));
        assert_eq!(config.listeners[0].to_string(), listening);
        assert_eq!(config.advertised_listeners[0].to_string(), advertised);
        let described = describe_broker(&config);
        let described = described.iter().find(|it| it.name == "listeners").unwrap();
        assert_eq!(described.value.as_deref(), Some(listening));
    }
}

#[test]
fn an_advertised_address_that_cannot_be_reached_is_warned_of() {
    for (listening, advertised, warned) in [
        ("127.0.0.1:9092", "192.0.2.10:9092", true),
        ("localhost:9092", "mill.example:9092", true),
        ("192.0.2.10:9092", "localhost:9092", true),
        ("0.0.0.0:9092", "[2001:db8::1]:9092", true),
        ("[2001:db8::1]:9092", "192.0.2.10:9092", true),
        (":9092", "localhost:9092", false),
        ("0.0.0.0:9092", "localhost:9092", false),
        ("[::]:9092", "192.0.2.10:9092", false),
        // Another machine may pass connections on.
        ("192.0.2.10:9092", "198.51.100.7:31092", false),
        ("127.0.0.1:9092", "localhost:9092", false),
    ] {
        let text = format!(
            "listeners=PLAINTEXT://{listening}\nadvertised.listeners=PLAINTEXT://{advertised}"
        );
        let warnings = warnings(&text);
        assert_eq!(warnings.len(), usize::from(warned), "{text}: {warnings:?}");
        let begin = "server.properties:2: advertised.listeners: clients are sent to";
        assert!(
            warnings.iter().all(|it| it.starts_with(begin)),
            "{warnings:?}"
        );
    }
}

#[test]
fn paths_that_were_meant_for_a_shell_are_warned_of() {
    for (path, advice) in [
        ("/data #log directory", "write /data"),
        ("# /data", "write the path alone"),
        ("~/kafka-logs", "write the whole path"),
        ("${KAFKA_HOME}/logs", "write the whole path, or ${env:NAME}"),
        ("'/data'", "write /data"),
        ("\"/data\"", "write /data"),
        ("[/data]", "write /data"),
        ("=/data", "write /data"),
        ("C:\\kafka\\kafka-logs", "write one of this machine"),
        ("/data\\tmp", "write the path with / alone"),
        ("file:///data", "write what is behind the colon"),
        ("%HOME%/logs", "write the whole path"),
        ("/data;/more", "separated by commas"),
        ("/data:/more", "separated by commas"),
        ("/data /more", "separated by commas"),
    ] {
        for name in ["log.dirs", "log.dir", "metadata.log.dir"] {
            let warnings = warnings(&format!("{name}={path}"));
            assert_eq!(warnings.len(), 1, "{path}");
            let begin = format!("server.properties:1: {name}: '");
            assert!(
                warnings[0].starts_with(&begin) && warnings[0].contains(advice),
                "{}",
                warnings[0]
            );
        }
    }
    assert_eq!(
        warnings("log.dirs=/data/a-b_c.d, ./e f"),
        Vec::<String>::new()
    );
}

#[test]
fn a_log_directory_within_another_is_refused_by_name() {
    let within = "/a/b lies in /a, which is for logs only";
    for (text, name) in [
        ("log.dirs=/a,/a/b", "log.dirs"),
        ("log.dirs=/a/b,/a", "log.dirs"),
        ("log.dirs=/a\nmetadata.log.dir=/a/b", "metadata.log.dir"),
    ] {
        let said = refused(text);
        assert!(said.contains(&format!("{name}: {within}")), "{said}");
    }
    let dirs = config("log.dirs=/a,/ab,/a/.b\nmetadata.log.dir=/a").log_dirs;
    assert_eq!(dirs.len(), 3);
}

#[test]
fn too_little_memory_for_the_keys_of_compactions_is_warned_of() {
    let few = warnings("log.cleaner.dedupe.buffer.size=1");
    assert!(
        few[0].contains("dedupe.buffer.size: 1 bytes are less"),
        "{few:?}"
    );
    let enough = warnings("log.cleaner.dedupe.buffer.size=1048577");
    assert_eq!(enough, Vec::<String>::new());
    let of_two = warnings("log.cleaner.dedupe.buffer.size=2097153\nlog.cleaner.threads=2");
    assert_eq!(of_two.len(), 1, "{of_two:?}");
}

#[test]
fn replicas_that_one_broker_cannot_have_are_warned_of() {
    let warnings = warnings("default.replication.factor=3");
    assert!(
        warnings[0].contains("default.replication.factor: 3 replicas need"),
        "{warnings:?}"
    );
    let joined = "process.roles=broker\ncontroller.quorum.bootstrap.servers=127.0.0.1:9093\n\
                  default.replication.factor=3";
    assert_eq!(self::warnings(joined), Vec::<String>::new());
}

#[test]
fn listeners_that_cannot_be_served_are_refused_by_name() {
    for (text, reason) in [
        (
            "listeners=PLAINTEXT:9092",
            "'PLAINTEXT:9092' is not NAME://host:port",
        ),
        ("listeners=PLAINTEXT://::1:9092", "is not NAME://host:port"),
        ("listeners=PLAINTEXT://h:99999", "is not NAME://host:port"),
        ("listeners=", "names no listener"),
        ("listeners=A://:1,A://:2", "A stands twice"),
        ("listeners=PLAINTEXT://:1,SSL://:1", "port 1 stands twice"),
        (
            "listeners=FOO://:9092",
            "FOO is not in listener.security.protocol.map",
        ),
        (
            "listener.security.protocol.map=A:B",
            "B is none of PLAINTEXT",
        ),
        (
            "listeners=PLAINTEXT://0.0.0.0:9092",
            "set advertised.listeners",
        ),
        (
            "listeners=PLAINTEXT://:1\nadvertised.listeners=OTHER://h:1",
            "OTHER is not among the listeners",
        ),
        (
            "advertised.listeners=OTHER://h:1",
            "OTHER is not in listener.security.protocol.map",
        ),
        (
            "advertised.listeners=PLAINTEXT://a:1,SSL://b:1",
            "advertised.listeners: port 1 stands twice",
        ),
        (
            "inter.broker.listener.name=X",
            "X is none of the advertised listeners",
        ),
        (
            "listeners=C://:1\ncontroller.listener.names=C",
            "names no listener for clients",
        ),
    ] {
        let error = refused(text);
        assert!(error.contains(reason), "{text}: {error}");
        assert!(error.starts_with("server.properties:"), "{error}");
    }
}

#[test]
fn inconsistent_quorum_settings_are_refused() {
    assert_eq!(
        config("controller.quorum.voters=1@localhost:9093").node_id,
        NodeId(1)
    );
    for (text, reason) in [
        ("process.roles=broker", "a broker alone needs controllers"),
        (
            "process.roles=controller",
            "set process.roles=broker,controller",
        ),
        (
            "process.roles=broker\ncontroller.quorum.voters=1@a:1",
            "1 is this broker, which is no controller",
        ),
        (
            "process.roles=broker\nlisteners=PLAINTEXT://:1,C://:2\ncontroller.listener.names=C\n\
             controller.quorum.bootstrap.servers=h:3",
            "C://:2 is for controllers",
        ),
        (
            "controller.quorum.voters=2@b:1",
            "2@b:1 is another node than 1",
        ),
        (
            "controller.quorum.voters=2@a:1,3@b:1",
            "does not name this controller, node 1",
        ),
        (
            "controller.quorum.voters=1@a:1,2@a:1",
            "2@a:1 repeats the id or the address",
        ),
        ("controller.quorum.voters=a:1", "'a:1' is not id@host:port"),
        (
            "controller.quorum.bootstrap.servers=a:1,b:1",
            "a voter needs a listener",
        ),
        (
            "listeners=PLAINTEXT://:1,C://:2\ncontroller.listener.names=C\ncontroller.quorum.bootstrap.servers=h:3",
            "h:3 names another node",
        ),
    ] {
        let error = refused(text);
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn a_broker_alone_finds_its_controllers() {
    let found = |text: &str| match config(text).controllers {
        Controllers::Own => Vec::new(),
        Controllers::Others(servers) => servers.iter().map(Address::to_string).collect(),
    };
    assert!(found("controller.quorum.bootstrap.servers=localhost:9093").is_empty());
    let broker = "process.roles=broker\ncontroller.listener.names=CONTROLLER\n";
    let voters = format!("{broker}controller.quorum.voters=2@a:1,3@[::1]:2\n");
    assert_eq!(found(&voters), ["a:1", "[::1]:2"]);
    // Where both are set Kafka goes by the servers.
    let both = format!("{voters}controller.quorum.bootstrap.servers=b:3\n");
    assert_eq!(found(&both), ["b:3"]);
}

#[test]
fn bounds_of_shards_and_their_default_fit() {
    assert_eq!(config("num.shards=1024").shards, 1024);
    assert!(refused("num.shards=0").contains("0 is too small (1 to 1024)"));
    assert!(refused("num.shards=1025").contains("1025 is too large (1 to 1024)"));
    assert_eq!(
        config("queued.max.request.bytes=-1").queued_request_bytes_max,
        None
    );
    assert_eq!(
        config("connections.max.idle.ms=-1").connections_idle_ms_max,
        None
    );
    assert_eq!(
        config("socket.send.buffer.bytes=-1").socket_send_buffer_bytes,
        None
    );
    assert!(refused("socket.send.buffer.bytes=0").contains("neither -1 nor a size"));
}

#[test]
fn a_topic_has_its_own_settings_over_the_brokers() {
    let broker = config("log.segment.bytes=2000000\nmessage.max.bytes=77");
    let own = overrides(&[
        ("segment.bytes", " +3000000 "),
        ("cleanup.policy", "compact, delete"),
    ]);
    let topic = TopicConfig::resolve(&broker, &own).unwrap();
    assert_eq!(topic.segment_bytes, 3_000_000);
    assert_eq!(topic.max_message_bytes, 77);
    assert!(topic.cleanup_policy.compact && topic.cleanup_policy.delete);
    let none = TopicConfig::resolve(&broker, &SortedMap::new()).unwrap();
    assert_eq!(none, broker.topic_defaults);
    assert_eq!(none.segment_bytes, 2_000_000);
    let tiny = overrides(&[("internal.segment.bytes", "500")]);
    assert_eq!(
        TopicConfig::resolve(&broker, &tiny).unwrap().segment_bytes,
        500
    );
}

/// The right side is what Apache Kafka 4.4.0's `LogConfig.validate` says.
#[test]
fn a_bad_topic_setting_is_refused_in_kafkas_words() {
    for (name, value, words) in [
        (
            "segment.bytes",
            "abc",
            "Invalid value abc for configuration segment.bytes: Not a number of type INT",
        ),
        (
            "segment.bytes",
            "10",
            "Invalid value 10 for configuration segment.bytes: Value must be at least 1048576",
        ),
        (
            "segment.bytes",
            "99999999999",
            "Invalid value 99999999999 for configuration segment.bytes: Not a number of type INT",
        ),
        (
            "segment.bytes",
            "1.0",
            "Invalid value 1.0 for configuration segment.bytes: Not a number of type INT",
        ),
        ("nope", "1", "Unknown topic config name: nope"),
        (
            "cleanup.policy",
            "x",
            "Invalid value x for configuration cleanup.policy: String must be one of: compact, delete",
        ),
        (
            "preallocate",
            "yes",
            "Invalid value yes for configuration preallocate: Expected value to be either true or false",
        ),
        (
            "compression.type",
            "GZIP",
            "Invalid value GZIP for configuration compression.type: String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer",
        ),
        (
            "compression.gzip.level",
            "0",
            "Invalid value 0 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1",
        ),
        (
            "compression.zstd.level",
            "30",
            "Invalid value 30 for configuration compression.zstd.level: Value must be no more than 22",
        ),
        (
            "retention.ms",
            "-2",
            "Invalid value -2 for configuration retention.ms: Value must be at least -1",
        ),
        (
            "min.cleanable.dirty.ratio",
            "x",
            "Invalid value x for configuration min.cleanable.dirty.ratio: Not a number of type DOUBLE",
        ),
    ] {
        assert_eq!(topic_may_have(&[(name, value)]).unwrap_err(), words);
    }
    for (name, value) in [
        ("cleanup.policy", ""),
        ("cleanup.policy", "delete,delete"),
        ("preallocate", "TRUE"),
        ("retention.ms", " 5 "),
        ("retention.bytes", "-7"),
        ("segment.bytes", "+5000000"),
        ("leader.replication.throttled.replicas", "*"),
        ("leader.replication.throttled.replicas", "0:1,1:2"),
        ("internal.segment.bytes", "5"),
    ] {
        assert_eq!(topic_may_have(&[(name, value)]), Ok(()), "{name}={value}");
    }
    assert!(topic_may_have(&[("leader.replication.throttled.replicas", "x")]).is_err());
    assert!(topic_may_have(&[("remote.storage.enable", "true")]).is_err());
    // An unknown name goes before a bad value, whatever their order.
    assert_eq!(
        topic_may_have(&[("flush.ms", "x"), ("no.such", "1")]).unwrap_err(),
        "Unknown topic config name: no.such"
    );
}

#[test]
fn a_leftover_is_ignored_alone_and_what_is_described_is_in_force() {
    let broker = config("log.segment.bytes=2000000");
    let own = overrides(&[
        ("message.format.version", "2.8"),
        ("segment.bytes", "102400"),
        ("remote.storage.enable", "true"),
        ("cleanup.policy", "compact"),
        ("flush.messages", "1"),
        ("min.compaction.lag.ms", "10"),
        ("max.compaction.lag.ms", "5"),
    ]);
    let topic = TopicConfig::in_force(&broker, &own);
    assert!(topic.cleanup_policy.compact);
    assert_eq!((topic.flush_messages, topic.segment_bytes), (1, 2_000_000));
    let (low, high) = (topic.compaction_lag_ms_min, topic.compaction_lag_ms_max);
    assert_eq!((low, high), (10, 5));
    let entries = describe_topic(&own, &broker);
    let of = |name: &str| entries.iter().find(|entry| entry.name == name).unwrap();
    assert_eq!(of("segment.bytes").value.as_deref(), Some("2000000"));
    assert_eq!(of("segment.bytes").source, Source::StaticBroker);
    assert_eq!(of("remote.storage.enable").value.as_deref(), Some("true"));
    assert!(
        entries
            .iter()
            .all(|entry| entry.name != "message.format.version")
    );
}

#[test]
fn settings_of_a_topic_that_contradict_each_other_are_refused() {
    let own = overrides(&[
        ("min.compaction.lag.ms", "10"),
        ("max.compaction.lag.ms", "5"),
    ]);
    assert_eq!(
        TopicConfig::resolve(&config(""), &own)
            .unwrap_err()
            .to_string(),
        "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)"
    );
}

#[test]
fn an_internal_size_beyond_any_file_is_refused() {
    let own = overrides(&[("internal.segment.bytes", "-1")]);
    assert!(TopicConfig::resolve(&config(""), &own).is_err());
}

#[test]
fn a_topic_is_described_with_every_visible_property_and_where_it_comes_from() {
    let broker = config("log.segment.bytes=2000000\nlog.retention.hours=1");
    let own = overrides(&[("segment.bytes", "3000000")]);
    let entries = describe_topic(&own, &broker);
    assert!(entries.is_sorted_by_key(|entry| &entry.name));
    assert!(
        entries
            .iter()
            .all(|entry| entry.name != "internal.segment.bytes")
    );
    let of = |name: &str| entries.iter().find(|entry| entry.name == name).unwrap();

    let segment = of("segment.bytes");
    assert_eq!(segment.value.as_deref(), Some("3000000"));
    assert_eq!(segment.source, Source::DynamicTopic);
    assert_eq!(segment.kind, 3);
    let synonyms: Vec<_> = segment
        .synonyms
        .iter()
        .map(|s| (s.name.as_str(), s.value.as_deref().unwrap(), s.source as i8))
        .collect();
    assert_eq!(
        synonyms,
        [
            ("segment.bytes", "3000000", 1),
            ("log.segment.bytes", "2000000", 4),
            ("log.segment.bytes", "1073741824", 5)
        ]
    );
    let retention = of("retention.ms");
    assert_eq!(retention.value.as_deref(), Some("3600000"));
    assert!(!retention.is_read_only);
    assert_eq!(of("flush.ms").value.as_deref(), Some("9223372036854775807"));
}

/// What a file makes the broker do, without what it only describes.
fn behaviour(text: &str) -> (String, Vec<&'static str>) {
    let mut config = config(text);
    let names = PROPERTIES.iter().map(|property| property.name);
    let set = names.filter(|name| config.is_set(name)).collect();
    config.set.clear();
    (format!("{config:?}"), set)
}

#[test]
fn a_property_that_is_set_to_its_default_behaves_as_if_it_were_unset() {
    let files = [
        "",
        "broker.id=7\nadvertised.listeners=INTERNAL://mill.example:9092\ninter.broker.listener.name=INTERNAL\n\
         listener.security.protocol.map=INTERNAL:PLAINTEXT",
        "process.roles=broker\ncontroller.quorum.voters=2@mill.example:9093\ncontroller.listener.names=CONTROLLER",
    ];
    for text in files {
        let unset = behaviour(text);
        // A later line replaces an earlier one.
        let differs = |it: &&Property| {
            let with = |default| behaviour(&format!("{}={default}\n{text}", it.name));
            it.scope == Scope::Broker
                && it
                    .shown_default()
                    .is_some_and(|default| with(default) != unset)
        };
        let differing = Vec::from_iter(PROPERTIES.iter().filter(differs).map(|it| it.name));
        assert!(differing.is_empty(), "{differing:?} beside {text:?}");
    }
}

#[test]
fn auto_is_described_as_the_default_beside_a_value_of_the_propertys_type() {
    const NAME: &str = "broker.session.timeout.ms";
    let described = |text: &str| {
        let entries = describe_broker(&config(text));
        printed(entries.iter().find(|entry| entry.name == NAME).unwrap())
    };
    let unset = format!("  {NAME}=9000 sensitive=false synonyms={{DEFAULT_CONFIG:{NAME}=auto}}");
    assert_eq!(described(""), unset);
    assert_eq!(described(&format!("{NAME}=9000\n{NAME}=auto")), unset);
    assert!(config(&format!("{NAME}=9000")).is_set(NAME));
    assert!(refused("log.segment.bytes=auto").contains("is not a number"));
}

/// An entry as `kafka-configs --describe --all` prints it.
fn printed(entry: &Entry) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or("null".into());
    let synonyms: Vec<String> = entry
        .synonyms
        .iter()
        .map(|synonym| {
            let source = match synonym.source {
                Source::DynamicTopic => "DYNAMIC_TOPIC_CONFIG",
                Source::StaticBroker => "STATIC_BROKER_CONFIG",
                Source::Default => "DEFAULT_CONFIG",
                Source::DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
                Source::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
                Source::BrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
                Source::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
                Source::Group => "DYNAMIC_GROUP_CONFIG",
            };
            format!("{source}:{}={}", synonym.name, value(&synonym.value))
        })
        .collect();
    format!(
        "  {}={} sensitive={} synonyms={{{}}}",
        entry.name,
        value(&entry.value),
        entry.is_sensitive,
        synonyms.join(", ")
    )
}

/// The broker that Apache Kafka 4.4.0 was when it printed the files `kafka-*.txt`.
fn described_by_kafka() -> BrokerConfig {
    config(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:29093\n\
         listeners=PLAINTEXT://127.0.0.1:29092,CONTROLLER://127.0.0.1:29093\n\
         controller.listener.names=CONTROLLER\nlog.dirs=/kafka\nlog.retention.hours=168\n\
         log.roll.hours=100\nlog.segment.bytes=2000000\noffsets.topic.replication.factor=1\nfoo.bar=1\n",
    )
}

/// The same with what Kafka's first start sets for all brokers.
fn started_by_kafka() -> BrokerConfig {
    let cluster = overrides(&[("min.insync.replicas", "1")]);
    described_by_kafka().with_dynamic(&cluster, &SortedMap::new())
}

#[test]
fn what_the_cluster_has_as_default_stands_before_the_brokers_file() {
    let cluster = overrides(&[("min.insync.replicas", "2")]);
    let broker = config("min.insync.replicas=3").with_dynamic(&cluster, &SortedMap::new());
    let of = |own: &[(&str, &str)]| {
        let entries = describe_topic(&overrides(own), &broker);
        let entry = entries.iter().find(|it| it.name == "min.insync.replicas");
        let entry = entry.unwrap();
        let sources: Vec<i8> = entry.synonyms.iter().map(|s| s.source as i8).collect();
        (entry.value.clone().unwrap(), entry.source as i8, sources)
    };
    assert_eq!(of(&[]), ("2".to_owned(), 3, vec![3, 4, 5]));
    let own = of(&[("min.insync.replicas", "1")]);
    assert_eq!(own, ("1".to_owned(), 1, vec![1, 3, 4, 5]));
}

#[test]
fn a_topic_is_described_as_kafka_describes_it() {
    let own = overrides(&[("segment.bytes", "3000000")]);
    let entries = describe_topic(&own, &started_by_kafka());
    let ours: Vec<String> = entries.iter().map(printed).collect();
    let theirs: Vec<&str> = include_str!("kafka-topic.txt").lines().collect();
    assert_eq!(ours, theirs);
}

/// Replaces each `auto` by the value that it starts from, which has to be Kafka's default.
fn with_kafkas_defaults(mut entries: Vec<Entry>) -> Vec<Entry> {
    for synonym in entries.iter_mut().flat_map(|entry| &mut entry.synonyms) {
        let is_auto = |it: &&Property| it.is_auto(synonym.value.as_deref().unwrap_or(""));
        if let Some(property) = broker_property(&synonym.name).filter(is_auto) {
            synonym.value = property.default.map(str::to_owned);
        }
    }
    entries
}

#[test]
fn a_group_is_described_as_kafka_describes_it() {
    let entries = with_kafkas_defaults(describe_group(&SortedMap::new(), &started_by_kafka()));
    let ours: Vec<String> = entries.iter().map(printed).collect();
    let theirs: Vec<&str> = include_str!("kafka-group.txt").lines().collect();
    assert_eq!(ours, theirs);
}

#[test]
fn a_broker_is_described_as_kafka_describes_it_but_for_our_defaults() {
    let entries = with_kafkas_defaults(describe_broker(&started_by_kafka()));
    let ours: SortedSet<String> = entries.iter().map(printed).collect();
    let theirs: SortedSet<String> = include_str!("kafka-broker.txt")
        .lines()
        .map(str::to_owned)
        .collect();
    let name = |line: &String| line.trim().split('=').next().unwrap().to_owned();
    // Nothing of Kafka's is missing.
    let described: Vec<&str> = entries.iter().map(|entry| &*entry.name).collect();
    let missing: Vec<String> = theirs.difference(&ours).map(name).collect();
    assert_eq!(
        missing
            .iter()
            .filter(|name| !described.contains(&name.as_str()))
            .count(),
        0,
        "{missing:?}"
    );
    assert_eq!(
        ours.difference(&theirs).map(name).collect::<Vec<_>>(),
        [
            "controller.listener.names",
            "fetch.cold.mode",
            "follower.fetch.last.tiered.offset.enable",
            "listeners",
            "log.append.mode",
            "log.dir",
            "millstream.auto.format.enable",
            "millstream.backlog.bytes.per.second",
            "millstream.backlog.cache.bytes",
            "millstream.backlog.threads",
            "millstream.balancer.disk.max.percent",
            "millstream.balancer.enable",
            "millstream.balancer.excluded.topics",
            "millstream.balancer.latency.ratio",
            "millstream.balancer.max.bytes.per.second",
            "millstream.balancer.max.copies.per.broker",
            "millstream.balancer.min.bytes.per.second",
            "millstream.balancer.rebuild.timeout.ms",
            "millstream.console.hosts",
            "millstream.console.listener.name",
            "millstream.console.mode",
            "millstream.console.password",
            "millstream.console.schema.registry.basic.auth.user.info",
            "millstream.console.schema.registry.ssl.ca.location",
            "millstream.console.schema.registry.url",
            "millstream.console.schema.topic",
            "millstream.decommission.brokers",
            "millstream.delegation.token.max.per.user",
            "millstream.delegation.token.max.total",
            "millstream.file.check.interval.ms",
            "millstream.group.share.redelivery.backoff.max.ms",
            "millstream.group.share.redelivery.backoff.ms",
            "millstream.ignore.unsupported",
            "millstream.io.backend",
            "millstream.journal.bytes",
            "millstream.login.timeout.ms",
            "millstream.lost.directory.ids",
            "millstream.maintenance.brokers",
            "millstream.metrics.listener",
            "millstream.metrics.names",
            "millstream.metrics.password",
            "millstream.metrics.ssl.enable",
            "millstream.metrics.username",
            "millstream.produce.validation",
            "millstream.quarantine.retention.bytes",
            "millstream.quarantine.retention.ms",
            "millstream.remote.cache.bytes",
            "millstream.replica.connection.sharing.ms",
            "millstream.replica.linger.contention.percent",
            "millstream.replica.linger.us",
            "millstream.replica.push.enable",
            "millstream.retention.clock",
            "millstream.schema.registry.compatibility.level",
            "millstream.schema.registry.listener",
            "millstream.schema.registry.memory.bytes",
            "millstream.schema.registry.security.listener.name",
            "millstream.schema.registry.topic",
            "millstream.scrub.bytes.per.second",
            "millstream.scrub.interval.ms",
            "millstream.shard.active.min",
            "millstream.shard.balancing.enable",
            "millstream.shard.gather.ms",
            "millstream.ssl.library",
            "millstream.staging.bytes",
            "millstream.staging.min.writes.per.second",
            "millstream.stall.threshold.ms",
            "millstream.tail.cache.bytes",
            "millstream.unclean.recovery.timeout.ms",
            "millstream.writeback.bytes",
            "node.id",
            "num.shards",
            "process.roles",
            "shard.cpus",
            "shard.spin.us",
        ]
    );
}

#[test]
fn a_broker_is_described_without_showing_what_it_does_not_know() {
    let broker = config("num.partitions=3\nsome.password=secret");
    let entries = describe_broker(&broker);
    let of = |name: &str| entries.iter().find(|entry| entry.name == name).unwrap();
    assert_eq!(of("num.partitions").value.as_deref(), Some("3"));
    assert_eq!(of("num.partitions").source, Source::StaticBroker);
    assert!(of("num.partitions").is_read_only);
    assert!(!of("log.segment.bytes").is_read_only);
    assert_eq!(of("log.segment.bytes").source, Source::Default);
    assert_eq!(of("node.id").value.as_deref(), Some("1"));
    let secret = of("some.password");
    assert!(secret.is_sensitive);
    assert_eq!((&secret.value, &secret.synonyms[0].value), (&None, &None));
}

#[test]
fn help_lists_every_property_with_what_it_may_be() {
    let help = help();
    for property in PROPERTIES.iter().filter(|property| !property.internal) {
        assert!(help.contains(property.name), "{}", property.name);
    }
    assert!(help.contains(
        "  log.segment.bytes = 1073741824\n      int (bytes, at least 1048576). The largest segment file.\n"
    ));
    assert!(!help.contains("internal.segment.bytes"));
    assert!(help.contains("  broker.session.timeout.ms = auto\n"));
    assert!(help.contains("\n      auto is 9000, but partitions without acks=1"));
}

#[test]
fn throttles_of_replication_are_a_brokers_own_or_those_of_all() {
    const LEADERS: &str = "leader.replication.throttled.rate";
    let settings = |pairs: &[(&str, &str)]| -> SortedMap<String, String> {
        let pairs = pairs.iter();
        pairs.map(|(a, b)| (a.to_string(), b.to_string())).collect()
    };
    let all = settings(&[
        (LEADERS, "500"),
        ("follower.replication.throttled.rate", "600"),
    ]);
    let rates = |own: &[(&str, &str)]| {
        let broker = config("").with_dynamic(&all, &settings(own));
        let replication = &broker.replication;
        (replication.sent_rate_max, replication.fetched_rate_max)
    };
    assert_eq!(rates(&[]), (Some(500), Some(600)));
    assert_eq!(rates(&[(LEADERS, "7")]), (Some(7), Some(600)));
    let none = config("").replication;
    assert_eq!((none.sent_rate_max, none.fetched_rate_max), (None, None));
}

#[test]
fn a_list_may_end_in_a_comma() {
    let config = config(
        "listeners=A://:1,\nlistener.security.protocol.map=A:PLAINTEXT, ,\ninter.broker.listener.name=A\n\
         log.dirs=/a,/b,\nmax.connections.per.ip.overrides=10.0.0.1:5,",
    );
    assert_eq!((config.listeners.len(), config.log_dirs.len()), (1, 2));
    assert_eq!(config.connections_per_ip_overrides.len(), 1);
    for replicas in ["0:1,1:1,", "*,"] {
        assert_eq!(
            topic_may_have(&[("leader.replication.throttled.replicas", replicas)]),
            Ok(())
        );
    }
    // Apache Kafka refuses it, and could not load it from the metadata log.
    assert!(topic_may_have(&[("cleanup.policy", "compact,")]).is_err());
}

#[test]
fn utf_8_is_read_as_java_reads_it_with_a_warning_that_shows_no_secret() {
    let text = "# caf\u{e9}\nbroker.rack=z\u{fc}rich\u{1f600}\nmillstream.metrics.password=\u{e4}";
    assert!(config(text).rack.unwrap().starts_with("z\u{c3}\u{bc}rich"));
    let warned = warnings(text);
    assert!(
        warned[0].starts_with("server.properties:2: broker.rack is in UTF-8"),
        "{warned:?}"
    );
    assert!(
        warned[0].contains("\u{fc} as \\u00fc, \u{1f600} as \\ud83d\\ude00"),
        "{warned:?}"
    );
    assert!(
        warned[1].starts_with("server.properties:3: this setting"),
        "{warned:?}"
    );
    assert!(
        warned[1].is_ascii() && !warned[1].contains("00e4"),
        "{warned:?}"
    );
    for bytes in [
        &b"broker.rack=z\xfcrich"[..],
        b"broker.rack=\\u00c3\\u00bc",
        b"\xef\xbb\xbfbroker.rack=\xc3\xbc",
    ] {
        let notes = load(Some(("f", bytes)), &[], &MACHINE).unwrap().notes;
        assert!(!format!("{notes:?}").contains("8859"), "{notes:?}");
    }
}
