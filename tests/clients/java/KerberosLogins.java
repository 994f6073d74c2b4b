import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client of tests/kerberos/clients.py, which describes its arguments and output. */
public final class KerberosLogins {
    public static void main(String[] args) throws Exception {
        for (String attempt : List.of(args).subList(1, args.length)) {
            String[] fields = attempt.split(",");
            Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", fields[1], "security.protocol", fields[2],
                "ssl.truststore.type", "PEM", "ssl.truststore.location", args[0], "sasl.kerberos.service.name", "kafka",
                "enable.idempotence", false, "enable.auto.commit", false, "fetch.max.wait.ms", 10));
            config.put("sasl.jaas.config", "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true"
                + " storeKey=true principal=\"" + fields[3] + "\" keyTab=\"" + fields[4] + "\";");
            try {
                System.out.println(fields[0].equals("reauthenticate") ? reauthenticate(config, fields[5]) : roundTrip(config, fields[5]));
            } catch (ExecutionException failed) {
                if (failed.getCause() instanceof SaslAuthenticationException) System.out.println("refused");
                else if (failed.getCause() instanceof TopicAuthorizationException) System.out.println("denied");
                else throw failed;
            }
        }
    }

    private static String roundTrip(Map<String, Object> config, String topic) throws Exception {
        String value = UUID.randomUUID().toString();
        TopicPartition partition = new TopicPartition(topic, 0);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            long offset = producer.send(new ProducerRecord<>(topic, value)).get().offset();
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            String read = consumer.poll(Duration.ofSeconds(60)).iterator().next().value();
            return read.equals(value) ? "ok" : "wrote " + value + " and read " + read;
        }
    }

    /** Produces until the client has renewed its session. */
    private static String reauthenticate(Map<String, Object> config, String topic) throws Exception {
        config.put("linger.ms", 50);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            var renewals = producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("successful-reauthentication-total"))
                .findAny().orElseThrow();
            while ((double) renewals.metricValue() == 0) producer.send(new ProducerRecord<>(topic, "before")).get();
            producer.send(new ProducerRecord<>(topic, "after")).get();
            return "ok";
        }
    }
}
