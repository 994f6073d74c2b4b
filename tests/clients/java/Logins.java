import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import javax.security.auth.Subject;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client of authentication.sh, for kafka-clients 2.1 and later. */
public final class Logins {
    private static final String SECURITY = "org.apache.kafka.common.security.";
    private static final String SECRETS = System.getenv("SECRETS");
    private static final String PASSWORD = System.getenv("PASSWORD");
    private static final String MUTUAL_TLS = "mutual-TLS";
    private static final TopicPartition PARTITION = new TopicPartition("logins", 0);
    private static final String OIDC_HANDLER = SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler";
    /** Version 2.1 can neither request a token nor re-authenticate. */
    private static final boolean IS_OLD = ClassLoader.getSystemResource(OIDC_HANDLER.replace('.', '/') + ".class") == null;

    public static void main(String[] args) throws Exception {
        for (String mechanism : List.of("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", MUTUAL_TLS)) {
            roundTrip(config(mechanism, PASSWORD));
            System.out.println("ok " + mechanism);
        }
        try {
            roundTrip(config("SCRAM-SHA-512", "wrong"));
            throw new AssertionError("a wrong password was accepted");
        } catch (ExecutionException refused) {
            if (!(refused.getCause() instanceof SaslAuthenticationException)) throw refused;
            System.out.println("ok wrong password");
        }
        if (!IS_OLD) reauthenticate();
    }

    private static Map<String, Object> config(String mechanism, String password) {
        Map<String, Object> config = new HashMap<>(Map.of("ssl.truststore.location", SECRETS + "/ca.p12",
            "ssl.truststore.password", PASSWORD, "enable.auto.commit", false, "fetch.max.wait.ms", 10));
        if (mechanism.equals(MUTUAL_TLS)) {
            config.putAll(Map.of("bootstrap.servers", System.getenv("MUTUAL_BROKER"), "security.protocol", "SSL",
                "ssl.keystore.location", SECRETS + "/alice.p12", "ssl.keystore.password", PASSWORD));
            return config;
        }
        String module = (mechanism.equals("PLAIN") ? "plain.Plain" : "scram.Scram")
            + "LoginModule required username=alice password=" + password;
        if (mechanism.equals("OAUTHBEARER")) {
            module = "oauthbearer.OAuthBearerLoginModule required clientId=alice clientSecret=" + password
                + " ssl.truststore.type=PEM ssl.truststore.location=\"" + SECRETS + "/ca.pem\"";
            config.put("sasl.login.callback.handler.class", IS_OLD ? TokenFile.class.getName() : OIDC_HANDLER);
            config.put("sasl.oauthbearer.token.endpoint.url", System.getenv("TOKEN_URL"));
        }
        if (IS_OLD) config.put("sasl.client.callback.handler.class", SubjectCredentials.class.getName());
        config.putAll(Map.of("bootstrap.servers", System.getenv("SASL_BROKER"), "security.protocol", "SASL_SSL",
            "sasl.mechanism", mechanism, "sasl.jaas.config", SECURITY + module + ";"));
        return config;
    }

    private static void roundTrip(Map<String, Object> config) throws Exception {
        String value = UUID.randomUUID().toString();
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            long offset = producer.send(new ProducerRecord<>(PARTITION.topic(), value)).get().offset();
            consumer.assign(List.of(PARTITION));
            consumer.seek(PARTITION, offset);
            String read = consumer.poll(Duration.ofSeconds(30)).iterator().next().value();
            if (!read.equals(value)) throw new AssertionError("wrote " + value + " and read " + read);
        }
    }

    /** Produces until the client has renewed its session. */
    private static void reauthenticate() throws Exception {
        Map<String, Object> config = config("PLAIN", PASSWORD);
        config.put("bootstrap.servers", System.getenv("EXPIRING_BROKER"));
        long deadline = System.currentTimeMillis() + 30_000;
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            var renewals = producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("successful-reauthentication-total"))
                .findAny().orElseThrow();
            while ((double) renewals.metricValue() == 0) {
                if (System.currentTimeMillis() > deadline) throw new AssertionError("no re-authentication");
                producer.send(new ProducerRecord<>(PARTITION.topic(), "renewing")).get();
            }
        }
        System.out.println("ok re-authentication");
    }

    private record Token(String value, Set<String> scope, long lifetimeMs, String principalName, Long startTimeMs)
        implements OAuthBearerToken {}

    private abstract static class Handler implements AuthenticateCallbackHandler {
        @Override
        public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {}

        @Override
        public void close() {}
    }

    /** Supplies the token that the identity provider has written to a file. */
    public static final class TokenFile extends Handler {
        @Override
        public void handle(Callback[] callbacks) throws IOException {
            if (callbacks[0] instanceof OAuthBearerTokenCallback callback) {
                long now = System.currentTimeMillis();
                callback.token(new Token(Files.readString(Path.of(SECRETS, "token")), Set.of(), now + 600_000, "alice", now));
            }
        }
    }

    /** Replaces the handlers of version 2.1. They call Subject.getSubject, which throws since Java 24. */
    public static final class SubjectCredentials extends Handler {
        @Override
        public void handle(Callback[] callbacks) {
            Subject subject = Subject.current();
            for (Callback callback : callbacks) {
                switch (callback) {
                    case NameCallback name -> name.setName(subject.getPublicCredentials(String.class).iterator().next());
                    case PasswordCallback password -> password.setPassword(secret(subject, String.class).toCharArray());
                    case OAuthBearerTokenCallback token -> token.token(secret(subject, OAuthBearerToken.class));
                    // The others ask for extensions, and there are none.
                    default -> {}
                }
            }
        }

        private static <T> T secret(Subject subject, Class<T> type) {
            return subject.getPrivateCredentials(type).iterator().next();
        }
    }
}
