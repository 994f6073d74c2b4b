//! The properties of the schema registry, and of the topics that require its ids.

use super::super::property::{Property, boolean, long, string};

const LEVELS: &[&str] = &[
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];
const BY_TOPIC: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const STRATEGIES: &[&str] = &[BY_TOPIC, "TopicNameStrategy"];
const STRATEGY: &str = "How the subject is named. Only TopicNameStrategy is supported.";

#[rustfmt::skip] // one property per two lines reads as a table
pub(super) const TABLE: &[Property] = &[
    string("millstream.schema.registry.listener").default("")
        .doc("Millstream: the HTTP address of the schema registry, as host:port; empty disables it."),
    string("millstream.schema.registry.security.listener.name")
        .doc("Millstream: the Kafka listener whose TLS settings and users the schema registry shares; by default the most secure one."),
    string("millstream.schema.registry.compatibility.level").default("BACKWARD").one_of(LEVELS)
        .doc("Millstream: the compatibility level of the schema registry until one is set through its API."),
    string("millstream.schema.registry.topic").default("_schemas")
        .doc("Millstream: the topic of the schema registry, like kafkastore.topic of Confluent's. It must be the same on all brokers."),
    long("millstream.schema.registry.memory.bytes").at_least(1)
        .doc("Millstream: the memory for schemas, beyond which the registry refuses new ones; by default an eighth of the machine's, and at most 512 MiB."),
    boolean("confluent.key.schema.validation").default("false").topic(&[])
        .doc("Whether a record's key must have a schema id that is registered under the subject TOPIC-key."),
    boolean("confluent.value.schema.validation").default("false").topic(&[])
        .doc("Whether a record's value must have a schema id that is registered under the subject TOPIC-value."),
    string("confluent.key.subject.name.strategy").default(BY_TOPIC).one_of(STRATEGIES).topic(&[])
        .doc(STRATEGY),
    string("confluent.value.subject.name.strategy").default(BY_TOPIC).one_of(STRATEGIES).topic(&[])
        .doc(STRATEGY),
    boolean("redpanda.key.schema.id.validation").default("false").topic(&[])
        .doc("Another name of confluent.key.schema.validation. Either one enables it."),
    boolean("redpanda.value.schema.id.validation").default("false").topic(&[])
        .doc("Another name of confluent.value.schema.validation. Either one enables it."),
    string("redpanda.key.subject.name.strategy").default(BY_TOPIC).one_of(STRATEGIES).topic(&[])
        .doc(STRATEGY),
    string("redpanda.value.subject.name.strategy").default(BY_TOPIC).one_of(STRATEGIES).topic(&[])
        .doc(STRATEGY),
];
