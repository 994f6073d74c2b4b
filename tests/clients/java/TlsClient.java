import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client of tls.py, which describes its arguments, input and output. */
public final class TlsClient {
    private static KafkaProducer<String, String> producer;
    private static KafkaConsumer<String, String> consumer;

    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            List<String> words = List.of(line.split(" "));
            System.out.println(switch (words.get(0)) {
                case "open" -> open(args[0], args[1], words.get(1), words.get(2));
                case "write" -> write(words.get(1), words.subList(2, words.size()));
                case "read" -> read(Integer.parseInt(words.get(1)));
                default -> throw new IllegalArgumentException(words.get(0));
            });
        }
    }

    private static String open(String broker, String version, String topic, String authority) {
        if (producer != null) {
            producer.close();
            consumer.close();
        }
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", broker, "security.protocol", "SSL",
            "ssl.protocol", version, "ssl.enabled.protocols", version,
            "ssl.keystore.type", "PEM", "ssl.keystore.location", "alice.pem",
            "ssl.truststore.type", "PEM", "ssl.truststore.location", authority));
        config.putAll(Map.of("enable.idempotence", true, "batch.size", 500_000,
            "max.partition.fetch.bytes", 16 << 20, "fetch.max.wait.ms", 100));
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        var partition = new TopicPartition(topic, 0);
        consumer.assign(List.of(partition));
        consumer.seek(partition, 0);
        return "ok";
    }

    private static String write(String topic, List<String> values) throws Exception {
        try {
            for (var sent : values.stream().map(value -> producer.send(new ProducerRecord<>(topic, value))).toList()) {
                sent.get();
            }
            return "ok";
        } catch (ExecutionException failure) {
            if (failure.getCause() instanceof TopicAuthorizationException) return "denied";
            throw failure;
        }
    }

    private static String read(int count) {
        var values = new ArrayList<String>();
        while (values.size() < count) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
        }
        return String.join(" ", values);
    }
}
