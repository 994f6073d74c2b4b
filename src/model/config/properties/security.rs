//! Kafka's properties of TLS, SASL, delegation tokens and principals.

use super::super::property::{
    Check, Property, boolean, class, double, int, list, long, password, short, string,
};
use super::SECURITY;

const OPENSSL: &str = "TLS is provided by OpenSSL, not by Java";
const ALGORITHMS: &[&str] = &["ES256", "RS256"];

#[rustfmt::skip] // one property per two lines reads as a table
pub(super) const TABLE: &[Property] = &[
    // -- TLS
    boolean("ssl.allow.dn.changes").default("false").low()
        .doc("Whether a new certificate may have another distinguished name."),
    boolean("ssl.allow.san.changes").default("false").low()
        .doc("Whether a new certificate may have other subject alternative names."),
    list("ssl.cipher.suites").default("").per_broker()
        .doc("The enabled cipher suites, by their Java names; empty for the defaults."),
    string("ssl.client.auth").default("none").one_of(&["required", "requested", "none"]).per_broker()
        .doc("Whether client certificates are required, requested or not used (mutual TLS)."),
    list("ssl.enabled.protocols").default("TLSv1.2,TLSv1.3").per_broker()
        .doc("The versions of TLS to accept."),
    string("ssl.endpoint.identification.algorithm").default("https").low().per_broker()
        .doc("https verifies a server's host name against its certificate; empty disables the check."),
    class("ssl.engine.factory.class").low().per_broker()
        .doc("Kafka's SSL engine factory; a custom class is refused."),
    password("ssl.key.password").per_broker()
        .doc("The password of the private key."),
    string("ssl.keymanager.algorithm").default("SunX509").per_broker().not_needed(OPENSSL)
        .doc("Java's algorithm to choose a key."),
    password("ssl.keystore.certificate.chain").per_broker()
        .doc("The certificate chain as PEM."),
    password("ssl.keystore.key").per_broker()
        .doc("The private key as PEM."),
    string("ssl.keystore.location").per_broker()
        .doc("The key store with the private key and its certificates."),
    password("ssl.keystore.password").per_broker()
        .doc("The password of the key store."),
    string("ssl.keystore.type").default("JKS").per_broker()
        .doc("The key store format: JKS, PKCS12 or PEM. It is detected from the content."),
    string("ssl.principal.mapping.rules").default("DEFAULT").low()
        .doc("The rules that map a certificate's distinguished name to a principal."),
    string("ssl.protocol").default("TLSv1.3").per_broker()
        .doc("The protocol that a TLS context is made for."),
    string("ssl.provider").per_broker().later(SECURITY)
        .doc("The Java security provider for TLS."),
    string("ssl.secure.random.implementation").low().per_broker().not_needed(OPENSSL)
        .doc("Java's source of randomness for TLS."),
    string("ssl.trustmanager.algorithm").default("PKIX").per_broker().not_needed(OPENSSL)
        .doc("Java's algorithm for validating certificates."),
    password("ssl.truststore.certificates").per_broker()
        .doc("The trusted certificates as PEM."),
    string("ssl.truststore.location").per_broker()
        .doc("The trust store with the trusted certificates."),
    password("ssl.truststore.password").per_broker()
        .doc("The password of the trust store."),
    string("ssl.truststore.type").default("JKS").per_broker()
        .doc("The trust store format: JKS, PKCS12 or PEM. It is detected from the content."),
    string("millstream.ssl.library").default("auto").one_of(&["auto", "openssl"]).low()
        .doc("Millstream: auto runs TLS 1.3 with rustls where it can; openssl leaves all of TLS to OpenSSL and its system-wide policy."),
    long("millstream.ssl.key.update.records").default("8388608").at_least(1).internal()
        .doc("Millstream: the TLS 1.3 records sent under one key. RFC 8446 allows AES-GCM about 24 million."),
    int("millstream.login.timeout.ms").default("30000").at_least(1).low()
        .doc("Millstream: how long a new connection may take for its TLS handshake and SASL authentication."),
    boolean("millstream.metrics.ssl.enable").default("false")
        .doc("Millstream: whether the metrics listener uses HTTPS, with the settings listener.name.metrics.ssl.* or ssl.*."),
    string("millstream.metrics.names").default("default").one_of(&["default", "confluent", "grafana", "strimzi"])
        .doc("Millstream: whose dashboards and alerts /metrics also spells its names for."),
    string("millstream.metrics.username").default("metrics")
        .doc("Millstream: the user name that goes with millstream.metrics.password."),
    password("millstream.metrics.password")
        .doc("Millstream: the password that the metrics listener demands by HTTP Basic authentication."),
    // -- the console
    string("millstream.console.mode").default("read-only").one_of(&["off", "read-only", "read-write"])
        .doc("Millstream: whether the metrics listener serves the browser console, and whether the console can administer the cluster, as far as its user's ACLs allow."),
    password("millstream.console.password")
        .doc("Millstream: the console's password on a cluster without SASL. Without it, the console takes the token in the link that the broker logs at its start."),
    string("millstream.console.listener.name")
        .doc("Millstream: the listener that the console connects to. By default the first SASL listener, else the first SSL listener, else the first."),
    string("millstream.console.schema.registry.url")
        .doc("Millstream: the schema registry that the console uses to decode records. Without it, the console uses the \
              broker's own registry if there is one and millstream.console.schema.topic is _schemas. Otherwise it \
              reads that topic."),
    password("millstream.console.schema.registry.basic.auth.user.info")
        .doc("Millstream: user:password for the console's schema registry."),
    string("millstream.console.schema.registry.ssl.ca.location")
        .doc("Millstream: a PEM file with the certificate authorities of the console's schema registry; by default the system's."),
    string("millstream.console.schema.topic").default("_schemas")
        .doc("Millstream: the topic of a schema registry, which the console reads with its user's rights."),
    list("millstream.console.hosts").default("")
        .doc("Millstream: host names under which the console is opened, besides localhost, IP addresses and this broker's listeners."),
    // -- SASL
    class("sasl.client.callback.handler.class")
        .doc("Kafka's SASL client callback handler; a custom class is refused."),
    list("sasl.enabled.mechanisms").default("GSSAPI").per_broker()
        .doc("The enabled SASL mechanisms: GSSAPI, PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER."),
    password("sasl.jaas.config").per_broker()
        .doc("The JAAS login module of a listener and mechanism, set as listener.name.NAME.MECHANISM.sasl.jaas.config."),
    string("sasl.kerberos.kinit.cmd").default("/usr/bin/kinit").per_broker().later("tickets are renewed without another program")
        .doc("The program that renews Kerberos tickets."),
    long("sasl.kerberos.min.time.before.relogin").default("60000").per_broker()
        .doc("The least time between renewals of a Kerberos ticket that would not expire first, in milliseconds."),
    list("sasl.kerberos.principal.to.local.rules").default("DEFAULT").per_broker()
        .doc("How a Kerberos principal becomes a user's name."),
    string("sasl.kerberos.service.name").per_broker()
        .doc("The Kerberos name that brokers run under."),
    double("sasl.kerberos.ticket.renew.jitter").default("0.05").per_broker()
        .doc("The random jitter of a ticket's renewal time."),
    double("sasl.kerberos.ticket.renew.window.factor").default("0.8").per_broker()
        .doc("The share of a ticket's life after which it is renewed."),
    class("sasl.login.callback.handler.class")
        .doc("Kafka's SASL login callback handler; a custom class is refused."),
    class("sasl.login.class")
        .doc("Kafka's SASL login class; a custom class is refused."),
    int("sasl.login.connect.timeout.ms").low()
        .doc("The timeout for connecting to the identity provider."),
    int("sasl.login.read.timeout.ms").low()
        .doc("The timeout for the identity provider's response."),
    short("sasl.login.refresh.buffer.seconds").default("300").per_broker().later(SECURITY)
        .doc("The time that a token must still have when it is refreshed."),
    short("sasl.login.refresh.min.period.seconds").default("60").per_broker().later(SECURITY)
        .doc("The least time between refreshes of a token."),
    double("sasl.login.refresh.window.factor").default("0.8").per_broker()
        .doc("The share of a token's life after which it is refreshed."),
    double("sasl.login.refresh.window.jitter").default("0.05").per_broker().later(SECURITY)
        .doc("The random jitter of a token's refresh time."),
    long("sasl.login.retry.backoff.max.ms").default("10000").low()
        .doc("The maximum backoff between login attempts."),
    long("sasl.login.retry.backoff.ms").default("100").low()
        .doc("The initial backoff between login attempts."),
    string("sasl.mechanism.controller.protocol").default("GSSAPI").high()
        .doc("The SASL mechanism for connections to controllers."),
    string("sasl.mechanism.inter.broker.protocol").default("GSSAPI").per_broker()
        .doc("The SASL mechanism between brokers."),
    class("sasl.server.callback.handler.class")
        .doc("Kafka's SASL server callback handler; a custom class is refused."),
    int("sasl.server.max.receive.size").default("524288")
        .doc("The largest message before a client is authenticated, in bytes."),
    // -- OAuth
    boolean("sasl.oauthbearer.allow.unverified.audience").default("false")
        .doc("Whether tokens are accepted without sasl.oauthbearer.expected.audience."),
    boolean("sasl.oauthbearer.allow.unverified.issuer").default("false")
        .doc("Whether tokens are accepted without sasl.oauthbearer.expected.issuer."),
    string("sasl.oauthbearer.assertion.algorithm").default("RS256").check(Check::OneOfAnyCase(ALGORITHMS)).later(SECURITY)
        .doc("The signature of a JWT assertion."),
    string("sasl.oauthbearer.assertion.claim.aud").later(SECURITY)
        .doc("The audience of a JWT assertion."),
    int("sasl.oauthbearer.assertion.claim.exp.seconds").default("300").between(0, 86_400).low().later(SECURITY)
        .doc("How long a JWT assertion is valid."),
    string("sasl.oauthbearer.assertion.claim.iss").later(SECURITY)
        .doc("The issuer of a JWT assertion."),
    boolean("sasl.oauthbearer.assertion.claim.jti.include").default("false").later(SECURITY)
        .doc("Whether a JWT assertion has an id."),
    int("sasl.oauthbearer.assertion.claim.nbf.seconds").default("60").between(0, 3600).low().later(SECURITY)
        .doc("How far back a JWT assertion is valid."),
    string("sasl.oauthbearer.assertion.claim.sub").later(SECURITY)
        .doc("The subject of a JWT assertion."),
    string("sasl.oauthbearer.assertion.file").later(SECURITY)
        .doc("The file with a JWT assertion made beforehand."),
    string("sasl.oauthbearer.assertion.private.key.file").later(SECURITY)
        .doc("The file with the key that signs JWT assertions."),
    password("sasl.oauthbearer.assertion.private.key.passphrase").later(SECURITY)
        .doc("The passphrase of the key that signs JWT assertions."),
    string("sasl.oauthbearer.assertion.template.file").later(SECURITY)
        .doc("The file with headers and claims of JWT assertions."),
    string("sasl.oauthbearer.client.credentials.client.id")
        .doc("The client's id at the identity provider."),
    password("sasl.oauthbearer.client.credentials.client.secret")
        .doc("The client's secret at the identity provider."),
    int("sasl.oauthbearer.clock.skew.seconds").default("30").low()
        .doc("The allowed clock skew between the broker and the identity provider."),
    list("sasl.oauthbearer.expected.audience").default("").high()
        .doc("The accepted audiences; a token must name one of them."),
    string("sasl.oauthbearer.expected.issuer").high()
        .doc("The required issuer of a token."),
    long("sasl.oauthbearer.jwks.endpoint.refresh.ms").default("3600000").low()
        .doc("How often the identity provider's keys are fetched."),
    long("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms").default("10000").low()
        .doc("The maximum backoff between attempts to fetch the JWKS."),
    long("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms").default("100").low()
        .doc("The initial backoff between attempts to fetch the JWKS."),
    string("sasl.oauthbearer.jwks.endpoint.url")
        .doc("The URL of the identity provider's public keys (JWKS)."),
    class("sasl.oauthbearer.jwt.retriever.class").default("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever")
        .doc("Kafka's JWT retriever; a custom class is refused."),
    class("sasl.oauthbearer.jwt.validator.class").default("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator")
        .doc("Kafka's JWT validator; a custom class is refused."),
    string("sasl.oauthbearer.scope")
        .doc("The scope asked of the identity provider."),
    string("sasl.oauthbearer.scope.claim.name").default("scope").low()
        .doc("The claim that holds a token's scope."),
    string("sasl.oauthbearer.sub.claim.name").default("sub").low()
        .doc("The claim that holds a token's user."),
    string("sasl.oauthbearer.token.endpoint.url")
        .doc("The URL of the identity provider's token endpoint."),
    // -- tokens, principals, connections
    long("connections.max.reauth.ms").default("0")
        .doc("How long a SASL session lasts before the client must re-authenticate; 0 for no limit."),
    int("connection.failed.authentication.delay.ms").default("100").at_least(0).low()
        .doc("How long a connection stays open after a failed authentication."),
    long("delegation.token.expiry.check.interval.ms").default("3600000").at_least(1).low()
        .doc("How often expired delegation tokens are removed."),
    long("delegation.token.expiry.time.ms").default("86400000").at_least(1)
        .doc("How long a delegation token is valid unless it is renewed."),
    long("delegation.token.max.lifetime.ms").default("604800000").at_least(1)
        .doc("The maximum lifetime of a delegation token, including renewals."),
    password("delegation.token.secret.key")
        .doc("The secret key that signs delegation tokens; it must be the same on every node."),
    int("millstream.delegation.token.max.per.user").default("1000").at_least(1).low()
        .doc("Millstream: the most delegation tokens that one user may own."),
    int("millstream.delegation.token.max.total").default("10000").at_least(1).low()
        .doc("Millstream: the most delegation tokens in the cluster."),
    list("early.start.listeners").high().later(SECURITY)
        .doc("The listeners that open before authorization is ready."),
    class("principal.builder.class").default("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder").per_broker()
        .doc("Kafka's principal builder; a custom class is refused."),
    string("security.providers").low().later(SECURITY)
        .doc("Java classes that make security providers."),
];
