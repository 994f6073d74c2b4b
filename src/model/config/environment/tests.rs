//! From variables and files to a configuration.

use super::*;
use crate::config::{BrokerConfig, Outside};
use millstream_auth::sasl::{ClientConfig, jaas};
use std::os::unix::ffi::OsStringExt;

const MACHINE: Machine = Machine {
    host_name: || "container".into(),
    cores: 1,
    outside: Outside {
        variable: |name| (name == "KAFKA_ZONE").then(|| "zone-a".into()),
        ..Outside::NOTHING
    },
};

const IMAGE_FILE: &str = "log.dirs=/var/lib/millstream\nlisteners=PLAINTEXT://:9092\n";
const MOUNTED_FILE: &str = "/mnt/shared/config/server.properties";
const TLS: &str = "KAFKA_ADVERTISED_LISTENERS=SSL://kafka:9093";
const BITNAMI_TLS: &str = "KAFKA_CFG_LISTENERS=SSL://:9093";
const BITNAMI_SASL: &str = "
    KAFKA_CFG_LISTENERS=CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094
    KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT
    KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_CFG_INTER_BROKER_LISTENER_NAME=INTERNAL
    KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN
    KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512";

struct Container {
    variables: Vec<(OsString, OsString)>,
    file: &'static str,
    overrides: Vec<(String, String)>,
    files: SortedMap<String, String>,
}

/// Millstream's image with these variables, separated by white space.
fn container(variables: &str) -> Container {
    let empty = Container {
        variables: Vec::new(),
        file: IMAGE_FILE,
        overrides: Vec::new(),
        files: SortedMap::new(),
    };
    variables.split_whitespace().fold(empty, |container, word| {
        let (name, value) = word.split_once('=').unwrap();
        container.with(name, value)
    })
}

impl FileView for Container {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let text = self.files.get(path.to_str().unwrap());
        Ok(text.ok_or(io::ErrorKind::NotFound)?.clone().into_bytes())
    }

    fn list(&self, directory: &Path) -> Vec<String> {
        let names = (self.files.keys()).filter_map(|it| Path::new(it).strip_prefix(directory).ok());
        names.map(|name| name.display().to_string()).collect()
    }
}

impl Container {
    fn with(mut self, name: &str, value: impl Into<OsString>) -> Container {
        self.variables.push((name.into(), value.into()));
        self
    }

    fn holding(mut self, path: &str, text: &str) -> Container {
        *self.files.entry(path.into()).or_default() += text;
        self
    }

    fn mounting(self, path: &str) -> Container {
        let line = format!("31 20 8:1 /volume {path} rw - ext4 /dev/sda1 rw\n");
        self.holding("/proc/self/mountinfo", &line)
    }

    fn apply(&self) -> Result<Applied, String> {
        let file = Some(("server.properties", self.file.as_bytes()));
        Environment::new(self.variables.clone(), self).apply(file, &self.overrides, &MACHINE)
    }

    fn config(&self) -> BrokerConfig {
        self.apply().unwrap().loaded.config
    }

    fn value(&self, property: &str) -> String {
        self.config().value(property).unwrap_or("unset").to_owned()
    }

    fn refusal(&self) -> String {
        self.apply().err().expect("it is refused")
    }

    fn log(&self) -> Vec<String> {
        let notes = self.apply().unwrap().loaded.notes.into_iter();
        notes
            .map(|note| match note {
                Note::Warn(text) => format!("WARN {text}"),
                Note::Info(text) => format!("INFO {text}"),
            })
            .collect()
    }

    fn logs(&self, text: &str) -> bool {
        self.log().iter().any(|line| line.contains(text))
    }

    fn warning_without_flag(&self) -> Option<Note> {
        let file = Some(("server.properties", self.file.as_bytes()));
        Environment::new(self.variables.clone(), self).warning_if_unused(file, &self.overrides)
    }

    /// The options of a listener's login module.
    fn jaas(&self, listener_and_mechanism: &str) -> String {
        let text = self.value(&format!(
            "listener.name.{listener_and_mechanism}.sasl.jaas.config"
        ));
        let options = jaas::parse_property(&text).unwrap().options.into_iter();
        let options: Vec<_> = options.map(|(key, it)| format!("{key}={it}")).collect();
        options.join(" ")
    }

    fn scram_users(&self) -> Vec<String> {
        let users = self.apply().unwrap().format.scram_users;
        let users = users.iter().filter_map(ClientConfig::scram_credential);
        users
            .map(|(user, mechanism, _)| format!("{user}:{}", mechanism.id()))
            .collect()
    }
}

#[test]
fn underscores_stand_for_dots_underscores_and_dashes() {
    for (name, property) in [
        ("KAFKA_NUM_PARTITIONS", "num.partitions"),
        ("KAFKA_CFG_NUM_PARTITIONS", "num.partitions"),
        ("KAFKA_A_B__C___D", "a.b_c-d"),
        ("KAFKA_MILLSTREAM_CONSOLE_MODE", "millstream.console.mode"),
        (
            "KAFKA_SASL_OAUTHBEARER_ASSERTION_FILE",
            "sasl.oauthbearer.assertion.file",
        ),
    ] {
        let expected = names::Meaning::Property(property.into());
        assert_eq!(names::meaning(name, "x", false), expected);
    }
}

#[test]
fn every_broker_property_has_a_variable() {
    let properties = crate::config::PROPERTIES.iter();
    for property in properties.filter(|it| it.scope == crate::config::Scope::Broker) {
        let name = format!("KAFKA_{}", property.name.to_uppercase().replace('.', "_"));
        let expected = names::Meaning::Property(property.name.into());
        assert_eq!(names::meaning(&name, "x", false), expected);
    }
}

#[test]
fn listener_and_mechanism_names_are_recognized_in_any_spelling() {
    let listeners = ["SASL".into(), "SASL_SSL".into(), "SSL-INTERNAL".into()];
    for (spelled, property) in [
        (
            "sasl.ssl.scram.sha.256.sasl.jaas.config",
            "sasl_ssl.scram-sha-256.sasl.jaas.config",
        ),
        ("sasl_ssl.ssl.client.auth", "sasl_ssl.ssl.client.auth"),
        ("sasl.ssl.client.auth", "sasl.ssl.client.auth"),
        (
            "ssl.internal.ssl.client.auth",
            "ssl-internal.ssl.client.auth",
        ),
        ("other.ssl.client.auth", "other.ssl.client.auth"),
    ] {
        assert_eq!(
            names::with_listener_name(&format!("listener.name.{spelled}"), &listeners),
            format!("listener.name.{property}")
        );
    }
}

#[test]
fn overrides_beat_variables_which_beat_the_mounted_file_which_beats_the_file() {
    let mut container = container("KAFKA_NODE_ID=3 KAFKA_NUM_PARTITIONS=3")
        .holding(MOUNTED_FILE, "node.id=2\nnum.partitions=2\nbroker.rack=2");
    container.file = "node.id=1\nnum.partitions=1\nbroker.rack=1\nnum.shards=1";
    container.overrides = vec![("node.id".into(), "4".into())];
    let values = ["num.shards", "broker.rack", "num.partitions", "node.id"];
    assert_eq!(values.map(|it| container.value(it)), ["1", "2", "3", "4"]);
}

#[test]
fn values_are_read_as_in_a_properties_file() {
    let rack = |value| {
        container("")
            .with("KAFKA_BROKER_RACK", value)
            .value("broker.rack")
    };
    assert_eq!(rack("a \\\n   b\n"), "a b");
    assert_eq!(rack("a\\nb\nc=d"), "a\nb\nc=d");
    assert_eq!(rack("zürich\\\\"), "zürich\\");
    let own = container(r"KAFKA_MILLSTREAM_METRICS_PASSWORD=a\b");
    assert_eq!(own.value("millstream.metrics.password"), r"a\b");
}

#[test]
fn listeners_follow_the_advertised_ones_unless_they_are_chosen() {
    const ADVERTISED: &str = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092";
    assert_eq!(
        container(ADVERTISED).value("listeners"),
        "PLAINTEXT://:29092"
    );
    let empty = container(ADVERTISED).with("KAFKA_LISTENERS", "");
    assert_eq!(empty.value("listeners"), "PLAINTEXT://:29092");
    let bitnami = container("KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092");
    assert_eq!(bitnami.value("listeners"), "PLAINTEXT://:9092");
    let mut chosen = container(ADVERTISED);
    chosen.file = "listeners=PLAINTEXT://127.0.0.1:9092";
    assert_eq!(chosen.value("listeners"), "PLAINTEXT://127.0.0.1:9092");
    let mounted = container(ADVERTISED).holding(
        MOUNTED_FILE,
        "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER",
    );
    assert_eq!(
        mounted.value("listeners"),
        "PLAINTEXT://:29092,CONTROLLER://:9093"
    );
}

#[test]
fn refusals_name_the_variable_as_it_was_spelled() {
    for (variables, begins) in [
        (
            "KAFKA_CFG_NUM_PARTITIONS=x",
            "KAFKA_CFG_NUM_PARTITIONS: num.partitions: 'x' is not",
        ),
        (
            "KAFKA_ADVERTISED_LISTENERS=kafka:9092",
            "KAFKA_ADVERTISED_LISTENERS: ",
        ),
        (
            "KAFKA_AUTHORIZER_CLASS_NAME=a.B",
            "KAFKA_AUTHORIZER_CLASS_NAME: ",
        ),
        ("KAFKA_AUTHORISER_CLASS=a.B", "KAFKA_AUTHORISER_CLASS: "),
        ("KAFKA_SSL_CLIENT_AUHT=required", "KAFKA_SSL_CLIENT_AUHT: "),
        ("KAFKA_LOGS_DIRS=/data", "KAFKA_LOGS_DIRS: "),
        (
            "KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME=a.B",
            "KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME: ",
        ),
        (
            "KAFKA_NODE_ID_COMMAND=hostname",
            "KAFKA_NODE_ID_COMMAND: commands are not run",
        ),
        (
            "KAFKA_CFG_ZOOKEEPER_CONNECT=zk:2181",
            "KAFKA_CFG_ZOOKEEPER_CONNECT: ",
        ),
        (
            "KAFKA_NODE_ID=1 KAFKA_CFG_NODE_ID=2",
            "KAFKA_NODE_ID: KAFKA_CFG_NODE_ID sets node.id",
        ),
        (
            "EXTRA_ARGS=-Djava.security.auth.login.config=/a",
            "EXTRA_ARGS: move",
        ),
        ("KAFKA_OPTS_FILE=/a", "KAFKA_OPTS_FILE: "),
        ("CLUSTER_ID=a\\b", "CLUSTER_ID: "),
        (
            "KAFKA_INITIAL_CONTROLLERS=1@a:9093",
            "KAFKA_INITIAL_CONTROLLERS: '1@a:9093' is not",
        ),
        (
            "KAFKA_INITIAL_CONTROLLERS=2@a:9093:id",
            "KAFKA_INITIAL_CONTROLLERS does not name",
        ),
        (
            "KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_TLS_TYPE=DER",
            "KAFKA_TLS_TYPE: 'DER'",
        ),
    ] {
        let refusal = container(variables).refusal();
        assert!(refusal.starts_with(begins), "{variables}: {refusal}");
    }
}

#[test]
fn refusals_quote_no_secret() {
    let binary = OsString::from_vec(b"hunter2\xff".to_vec());
    for (container, name) in [
        (container(TLS), "KAFKA_SSL_KEY_CREDENTIALS"),
        (container(""), "KAFKA_CLIENT_PASSWORDS_FILE"),
    ] {
        let refusal = container.with(name, "hunter2").refusal();
        assert!(
            refusal.starts_with(name) && !refusal.contains("hunter2"),
            "{refusal}"
        );
    }
    for (name, value) in [
        ("KAFKA_CLIENT_PASSWORDS", "hunter2,hunter2".into()),
        (
            "KAFKA_OPTS",
            "-Djavax.net.ssl.keyStorePassword=hunter2".into(),
        ),
        ("KAFKA_SSL_KEY_PASSWORD", "hunter2\\u".into()),
        ("KAFKA_SSL_KEY_PASSWORD", binary),
    ] {
        let refusal = container(BITNAMI_SASL).with(name, value).refusal();
        assert!(
            refusal.contains(name) && !refusal.contains("hunter2"),
            "{refusal}"
        );
    }
}

#[test]
fn errors_of_the_start_get_the_variables_behind_their_properties() {
    let container = container(TLS)
        .with("KAFKA_LISTENER_NAME_SSL_SSL_KEY_PASSWORD", "a")
        .with("KAFKA_SSL_KEYSTORE_PASSWORD", "b");
    let origins = container.apply().unwrap().origins;
    assert_eq!(
        origins.annotate("ssl.key.password is wrong".into()),
        "ssl.key.password is wrong (KAFKA_LISTENER_NAME_SSL_SSL_KEY_PASSWORD sets listener.name.ssl.ssl.key.password)"
    );
    assert_eq!(origins.annotate("wrong password".into()), "wrong password");
}

#[test]
fn service_variables_of_kubernetes_are_passed_over() {
    let container = container(
        "KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_SERVICE_HOST=10.0.0.1 KAFKA_SERVICE_PORT=9092
         KAFKA_PORT_9092_TCP=tcp://10.0.0.1:9092 KAFKA_PORT_9092_TCP_ADDR=10.0.0.1 KAFKA_PORT_9092_TCP_PORT=9092
         KAFKA_PORT_9092_TCP_PROTO=tcp KAFKA_HEADLESS_SERVICE_PORT_TCP_CLIENT=9092
         KAFKA_0_EXTERNAL_PORT=tcp://10.0.0.2:9094 KAFKA_JMX_PORT=tcp://10.0.0.3:5556 KAFKA_SSL_PORT=udp://10.0.0.4:1",
    )
    .with("LANG", OsString::from_vec(vec![0xff]));
    assert_eq!(container.log(), [""; 0]);
    assert_eq!(container.warning_without_flag(), None);
}

#[test]
fn harmless_variables_are_named_once() {
    let container = container(
        "KAFKA_HEAP_OPTS=-Xmx1g KAFKA_JMX_PORT=9101 KAFKA_LOG4J_LOGGERS=kafka=WARN KAFKA_HOME=/opt/kafka
         KAFKA_OPTS=-Djava.security.auth.login.config=/a KAFKA_SECURITY_PROTOCOL=SSL",
    );
    assert_eq!(
        container.log(),
        [
            "INFO not needed by Millstream: KAFKA_HEAP_OPTS, KAFKA_HOME, KAFKA_JMX_PORT, KAFKA_LOG4J_LOGGERS",
            "WARN KAFKA_SECURITY_PROTOCOL: security.protocol is not a known property",
        ]
    );
    assert_eq!(container.warning_without_flag(), None);
}

#[test]
fn without_the_flag_one_warning_names_what_would_apply() {
    let mut container = container(
        "KAFKA_NODE_ID=1 KAFKA_SUPER_USERS=User:a CLUSTER_ID=a KAFKA_CLIENT_USERS=a KAFKA_TOPIC=a",
    );
    container.file = "node.id=${env:KAFKA_NODE_ID}";
    let Some(Note::Warn(warning)) = container.warning_without_flag() else {
        panic!("there is a warning");
    };
    assert!(
        warning.contains(
            "variables CLUSTER_ID, KAFKA_CLIENT_USERS, KAFKA_SUPER_USERS: add --kafka-env"
        ),
        "{warning}"
    );
}

#[test]
fn config_providers_work_in_variables() {
    let container = container(
        "KAFKA_CONFIG_PROVIDERS=env KAFKA_BROKER_RACK=${env:KAFKA_ZONE} KAFKA_ZONE=zone-a
         KAFKA_CONFIG_PROVIDERS_ENV_CLASS=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    );
    assert_eq!(container.value("broker.rack"), "zone-a");
    assert!(!container.logs("WARN"));
}

#[test]
fn the_data_directory_is_the_one_with_data_or_else_on_a_volume() {
    let dirs = |container: &Container| container.config().log_dirs[0].display().to_string();
    let image = || {
        container("")
            .mounting("/var/lib/millstream")
            .mounting("/tmp")
    };
    assert_eq!(dirs(&image()), "/var/lib/millstream");
    for (volume, directory) in [
        ("/bitnami", "/bitnami/kafka/data"),
        ("/bitnami/kafka", "/bitnami/kafka/data"),
        ("/bitnami/kafka/config", "/var/lib/millstream"),
        ("/var/lib/kafka/data", "/var/lib/kafka/data"),
        ("/tmp/kafka-logs", "/tmp/kafka-logs"),
    ] {
        assert_eq!(dirs(&image().mounting(volume)), directory);
    }
    let volume = || image().mounting("/var/lib/kafka");
    assert!(volume().logs("using /var/lib/kafka/data, which is on a volume"));
    for directory in ["/tmp/kraft-combined-logs", "/var/lib/millstream"] {
        let used = volume().holding(&format!("{directory}/meta.properties"), "");
        assert_eq!(dirs(&used), directory);
        assert!(used.logs("WARN /var/lib/kafka/data is not used"));
        let twice = used.holding("/var/lib/kafka/data/meta.properties", "");
        assert!(
            twice
                .refusal()
                .contains("have data: choose with KAFKA_LOG_DIRS")
        );
    }
    assert!(
        volume()
            .mounting("/bitnami")
            .refusal()
            .contains("KAFKA_LOG_DIRS")
    );
    assert_eq!(
        dirs(&volume().mounting("/a").with("KAFKA_LOG_DIRS", "/a")),
        "/a"
    );
    assert_eq!(
        dirs(&image().mounting("/a").with("KAFKA_LOG_DIR", "/a")),
        "/a"
    );
    let mut chosen = volume().mounting("/srv");
    chosen.file = "log.dirs=/srv/kafka";
    assert_eq!(dirs(&chosen), "/srv/kafka");
}

#[test]
fn data_stays_on_a_volume_where_apache_kafka_has_one() {
    let image = |variables| {
        let root = format!("/var/lib/docker/volumes/{}/_data", "0f".repeat(32));
        let line = format!("30 20 8:1 {root} /var/lib/millstream rw - ext4 /dev/sda1 rw\n");
        (container(variables).mounting("/")).holding("/proc/self/mountinfo", &line)
    };
    let declared = || image("KAFKA_LOG_DIRS=/var/lib/kafka/data");
    assert_eq!(declared().value("log.dirs"), "/var/lib/millstream");
    let mounted = declared().mounting("/var/lib/kafka");
    assert_eq!(mounted.value("log.dirs"), "/var/lib/kafka/data");
    assert!(!mounted.logs("WARN"));
    let used = declared().holding("/var/lib/kafka/data/meta.properties", "");
    assert_eq!(used.value("log.dirs"), "/var/lib/kafka/data");
    assert!(used.logs("WARN /var/lib/kafka/data is not on a volume"));
    let several = image("KAFKA_LOG_DIRS=/var/lib/kafka/data/a,/b");
    assert_eq!(
        several.value("log.dirs"),
        "/var/lib/millstream/a,/var/lib/millstream/.root/b"
    );
    assert!(!several.logs("WARN"));
    let earlier = || declared().holding("/var/lib/millstream/meta.properties", "");
    assert_eq!(earlier().value("log.dirs"), "/var/lib/millstream");
    let mounted_later = earlier().mounting("/var/lib/kafka/data");
    assert!(mounted_later.logs("the data in /var/lib/millstream is not used"));
    for (variables, directory) in [
        ("", "/var/lib/millstream"),
        ("KAFKA_LOG_DIRS=/var/lib/kafka/data", "/var/lib/kafka/data"),
    ] {
        let root = "29 1 0:50 / / rw - overlay overlay rw\n";
        let without_volumes = container(variables).holding("/proc/self/mountinfo", root);
        assert_eq!(without_volumes.value("log.dirs"), directory);
        assert!(without_volumes.logs(&format!("WARN {directory} is not on a volume")));
    }

    assert_eq!(
        image("").mounting("/tmp").value("log.dirs"),
        "/tmp/kafka-logs"
    );
    let scratch = "32 20 0:40 / /tmp rw - tmpfs tmpfs rw\n";
    let scratch = image("").holding("/proc/self/mountinfo", scratch);
    assert_eq!(scratch.value("log.dirs"), "/var/lib/millstream");
}

#[test]
fn mounted_files_that_would_be_lost_are_refused() {
    let path = "/opt/kafka/config/server.properties";
    assert!(container("").holding(path, "").apply().is_ok());
    let mounted = container("").holding(path, "").mounting(path);
    assert!(mounted.refusal().starts_with(path));
    let script = "/docker-entrypoint-initdb.d/acls.sh";
    assert!(
        container("KAFKA_CFG_LISTENERS=PLAINTEXT://:9092")
            .holding(script, "")
            .refusal()
            .starts_with(script)
    );
}

#[test]
fn stores_and_passwords_come_from_the_secrets_directory() {
    let secured = || {
        container(TLS)
            .with("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks")
            .with("KAFKA_SSL_KEYSTORE_LOCATION", "/overwritten.jks")
            .with("KAFKA_SSL_KEYSTORE_CREDENTIALS", "password")
            .with("KAFKA_SSL_TRUSTSTORE_FILENAME", "a.jks")
            .holding("/etc/kafka/secrets/password", "hunter2\n")
    };
    let missing = secured().refusal();
    assert!(missing.starts_with("KAFKA_SSL_KEYSTORE_FILENAME: /etc/kafka/secrets/a.jks: "));
    let container = secured().holding("/etc/kafka/secrets/a.jks", "");
    assert_eq!(
        container.value("ssl.keystore.location"),
        "/etc/kafka/secrets/a.jks"
    );
    assert_eq!(
        container.value("ssl.truststore.location"),
        "/etc/kafka/secrets/a.jks"
    );
    assert_eq!(container.value("ssl.keystore.password"), "hunter2");
    assert!(!container.logs("WARN"));
    // Without ssl.client.auth, the images leave the trust store's location alone.
    let located = container.with("KAFKA_SSL_TRUSTSTORE_LOCATION", "/kept.jks");
    assert_eq!(located.value("ssl.truststore.location"), "/kept.jks");
    assert!(located.logs("WARN ignoring KAFKA_SSL_TRUSTSTORE_FILENAME"));
}

#[test]
fn bitnami_finds_its_stores_and_requires_client_certificates() {
    let key_store =
        || container(BITNAMI_TLS).holding("/opt/bitnami/kafka/config/certs/kafka.keystore.jks", "");
    assert!(key_store().refusal().contains("kafka.truststore.jks"));
    let trust_store = "/bitnami/kafka/config/certs/kafka.truststore.jks";
    let jks = key_store()
        .holding(trust_store, "")
        .holding("/run/secrets/password", "hunter2\n")
        .with("KAFKA_CERTIFICATE_PASSWORD_FILE", "/run/secrets/password");
    assert_eq!(jks.value("ssl.truststore.location"), trust_store);
    assert_eq!(jks.value("ssl.truststore.password"), "hunter2");
    assert_eq!(jks.value("ssl.client.auth"), "required");
    let relaxed = jks.with("KAFKA_TLS_SSL_CLIENT_AUTH", "none");
    assert_eq!(relaxed.value("listener.name.ssl.ssl.client.auth"), "none");

    let pem = container(BITNAMI_TLS)
        .with("KAFKA_TLS_TYPE", "PEM")
        .with(
            "KAFKA_TLS_TRUSTSTORE_FILE",
            "/opt/bitnami/kafka/config/ca.pem",
        )
        .holding("/bitnami/kafka/config/ca.pem", "")
        .holding("/bitnami/kafka/config/certs/kafka.keystore.key", "key")
        .holding("/bitnami/kafka/config/certs/kafka.keystore.pem", "chain");
    assert_eq!(pem.value("ssl.keystore.key"), "key");
    assert_eq!(pem.value("ssl.keystore.certificate.chain"), "chain");
    assert_eq!(
        pem.value("ssl.truststore.location"),
        "/bitnami/kafka/config/ca.pem"
    );
}

#[test]
fn bitnami_users_log_in_only_where_their_role_does() {
    let container = container(BITNAMI_SASL)
        .with("KAFKA_CLIENT_USERS", "a, b")
        .with("KAFKA_CLIENT_PASSWORDS", "1;\"\\${x:y}")
        .with("KAFKA_INTER_BROKER_USER", "i")
        .with("KAFKA_INTER_BROKER_PASSWORD", "3,3")
        .with("KAFKA_CONTROLLER_USER", "c")
        .with("KAFKA_CONTROLLER_PASSWORD", "4");
    assert_eq!(container.jaas("client.plain"), "user_a=1 user_b=\"\\${x:y}");
    assert_eq!(
        container.jaas("internal.scram-sha-512"),
        "password=3,3 username=i"
    );
    assert_eq!(
        container.jaas("controller.plain"),
        "password=4 user_c=4 username=c"
    );
    assert_eq!(
        container.value("listener.name.controller.sasl.enabled.mechanisms"),
        "PLAIN"
    );
    assert_eq!(container.scram_users(), ["a:1", "b:1", "a:2", "b:2", "i:2"]);
    assert!(!container.logs("WARN"), "{:?}", container.log());
}

#[test]
fn bitnami_accounts_have_no_default_password_and_give_way_to_a_jaas_file() {
    let names = [
        "KAFKA_CLIENT_PASSWORDS",
        "KAFKA_INTER_BROKER_PASSWORD",
        "KAFKA_CONTROLLER_PASSWORD",
    ];
    for missing in names {
        let given = names.into_iter().filter(|name| *name != missing);
        let container = given.fold(container(BITNAMI_SASL), |it, name| it.with(name, "x"));
        let refusal = container.refusal();
        assert!(
            refusal.starts_with(&format!("{missing} is not set")),
            "{refusal}"
        );
    }
    let only_nodes = container(&BITNAMI_SASL.replace("CLIENT:SASL_", "CLIENT:"))
        .with("KAFKA_INTER_BROKER_USER", "i")
        .with("KAFKA_INTER_BROKER_PASSWORD", "1")
        .with("KAFKA_CONTROLLER_PASSWORD", "2");
    assert_eq!(
        only_nodes.jaas("internal.plain"),
        "password=1 user_i=1 username=i"
    );
    assert_eq!(only_nodes.scram_users(), ["i:2"]);

    let option = container(BITNAMI_SASL).with("KAFKA_OPTS", "-Djava.security.auth.login.config=/a");
    assert_eq!(
        option.value("listener.name.client.plain.sasl.jaas.config"),
        "unset"
    );
    assert_eq!(option.scram_users(), [""; 0]);

    let mounted = container(BITNAMI_SASL).holding(
        "/bitnami/kafka/config/kafka_jaas.conf",
        "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required username=a password=b; };
         client.KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_c=d; };",
    );
    assert_eq!(mounted.jaas("client.plain"), "user_c=d");
    assert_eq!(
        mounted.jaas("internal.scram-sha-512"),
        "password=b username=a"
    );
    assert_eq!(mounted.scram_users(), [""; 0]);

    let stray = container("KAFKA_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_CFG_NUM_PARTITIONS=2");
    assert_eq!(stray.scram_users(), [""; 0]);
    assert!(container("KAFKA_CLIENT_USERS=a").logs("WARN ignoring KAFKA_CLIENT_USERS"));
    let stray = container("KAFKA_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_CLIENT_USERS=a");
    assert!(
        stray
            .refusal()
            .contains("is not set, and Bitnami's public default")
    );
}

#[test]
fn stray_bitnami_variables_delete_no_data_and_weaken_no_default() {
    let confluent = |more: &str| container(&format!("KAFKA_LISTENERS=PLAINTEXT://:9092 {more}"));
    for (variable, property, value) in [
        ("LOG_RETENTION_HOURS=1", "log.retention.hours", "168"),
        ("LOG_RETENTION_MS=1000", "log.retention.ms", "unset"),
        ("LOG_RETENTION_BYTES=1000", "log.retention.bytes", "-1"),
        (
            "LOG_RETENTION_MINUTES=99999 KAFKA_LOG_RETENTION_HOURS=-1",
            "log.retention.minutes",
            "unset",
        ),
        (
            "UNCLEAN_LEADER_ELECTION_ENABLE=true",
            "unclean.leader.election.enable",
            "false",
        ),
    ] {
        let stray = confluent(&format!("KAFKA_CFG_{variable}"));
        assert_eq!(stray.value(property), value);
        assert!(stray.logs("WARN ignoring KAFKA_CFG_"), "{variable}");
    }
    let relied_on = confluent("KAFKA_CFG_LOG_RETENTION_HOURS=-1 KAFKA_CFG_LOG_DIRS=/data");
    assert_eq!(relied_on.value("log.retention.hours"), "-1");
    assert_eq!(relied_on.value("log.dirs"), "/data");
    assert!(relied_on.logs("WARN applying KAFKA_CFG_LOG_DIRS, KAFKA_CFG_LOG_RETENTION_HOURS"));
    for others in ["", "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092"] {
        let meant = container(others).with("KAFKA_CFG_LOG_RETENTION_HOURS", "1");
        assert_eq!(meant.value("log.retention.hours"), "1");
        assert!(!meant.logs("WARN"));
    }

    let strays = "KAFKA_CFG_NUM_PARTITIONS=2 KAFKA_CLIENT_USERS=a CLUSTER_ID=a";
    let secured = container(strays).with("KAFKA_LISTENERS", "SASL_PLAINTEXT://:9092");
    assert!(secured.refusal().contains("Bitnami's public default"));
    let format = confluent(strays).apply().unwrap().format;
    assert!(format.cluster_id.unwrap().must_match);
}

#[test]
fn bitnami_generated_jaas_path_stands_for_the_variables() {
    let path = "/opt/bitnami/kafka/conf/kafka_jaas.conf";
    let named = container(BITNAMI_SASL)
        .with(
            "KAFKA_OPTS",
            format!("-Djava.security.auth.login.config={path}"),
        )
        .with("KAFKA_CLIENT_USERS", "a")
        .with("KAFKA_CLIENT_PASSWORDS", "b")
        .with("KAFKA_INTER_BROKER_PASSWORD", "c")
        .with("KAFKA_CONTROLLER_PASSWORD", "d");
    assert_eq!(named.jaas("client.plain"), "user_a=b");
    let mounted = named.holding(path, "");
    assert_eq!(
        mounted.value("listener.name.client.plain.sasl.jaas.config"),
        "unset"
    );
}

#[test]
fn store_settings_can_come_from_files() {
    let container = container(
        "KAFKA_RSM_CONFIG_STORAGE_AWS_SECRET_ACCESS_KEY_FILE=/run/key
         KAFKA_RSM_CONFIG_STORAGE_AWS_CREDENTIALS_FILE=/run/credentials",
    )
    .holding("/run/key", "hunter2\n");
    let value = |name: &str| container.value(&format!("rsm.config.storage.aws.{name}"));
    assert_eq!(value("secret.access.key"), "hunter2");
    assert_eq!(value("credentials.file"), "/run/credentials");
}

#[test]
fn bitnami_mounted_file_replaces_the_variables() {
    let container =
        container("KAFKA_CFG_LISTENERS=PLAINTEXT://:1 KAFKA_MILLSTREAM_CONSOLE_MODE=off").holding(
            "/bitnami/kafka/config/server.properties",
            "listeners=SSL://:2",
        );
    assert_eq!(container.value("listeners"), "SSL://:2");
    assert_eq!(container.value("millstream.console.mode"), "off");
    assert!(container.logs("WARN ignoring KAFKA_CFG_LISTENERS"));
}

#[test]
fn initial_controllers_become_the_voters() {
    let container = container(
        "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER
         KAFKA_INITIAL_CONTROLLERS=0@a:9093:x,1@[::1]:9093:y",
    );
    assert_eq!(
        container.value("controller.quorum.voters"),
        "0@a:9093,1@[::1]:9093"
    );
}

#[test]
fn each_image_has_its_own_variable_for_the_cluster_id() {
    let id = |variables: &str| {
        let id = container(variables).apply().unwrap().format.cluster_id;
        id.map(|it| (it.id, it.must_match))
    };
    let both = "CLUSTER_ID=a KAFKA_KRAFT_CLUSTER_ID=b";
    assert_eq!(id(both), Some(("a".into(), true)));
    assert_eq!(
        id("CLUSTER_ID=a KAFKA_CLIENT_USERS=b"),
        Some(("a".into(), true))
    );
    let bitnami = format!("{both} KAFKA_CFG_LISTENERS=PLAINTEXT://:9092");
    assert_eq!(id(&bitnami), Some(("b".into(), false)));
    assert_eq!(
        id(&format!("{bitnami} KAFKA_SKIP_KRAFT_STORAGE_INIT=true")),
        None
    );
    assert_eq!(id("CLUSTER_ID="), None);
}
