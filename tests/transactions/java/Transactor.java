import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Transactor HOST:PORT,...: runs the commands of driver.py with Kafka's Java client. */
public class Transactor {
    final String bootstrap;
    private final Map<String, KafkaProducer<String, String>> producers = new HashMap<>();

    Transactor(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    public static void main(String[] args) {
        new Transactor(args[0]).serve();
    }

    final void serve() {
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            String[] words = lines.nextLine().split(" ");
            try {
                if (words[0].equals("read")) {
                    System.out.println("ok " + read(new TopicPartition(words[1], Integer.parseInt(words[2]))));
                } else {
                    run(words);
                    System.out.println("ok");
                }
            } catch (Exception error) {
                Throwable cause = error;
                while (cause.getCause() != null) cause = cause.getCause();
                System.out.println("error " + cause.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    void run(String[] words) throws Exception {
        var producer = producers.get(words[1]);
        switch (words[0]) {
            case "init" -> {
                producers.put(words[1], new KafkaProducer<>(config(words)));
                producers.get(words[1]).initTransactions();
            }
            case "begin" -> producer.beginTransaction();
            case "send" -> producer.send(record(words)).get();
            case "offsets" -> producer.sendOffsetsToTransaction(offsets(words), group(words));
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            default -> throw new AssertionError("unknown command " + words[0]);
        }
    }

    final Map<String, Object> config(String[] words) {
        return Map.of("bootstrap.servers", bootstrap, "transactional.id", words[2], "transaction.timeout.ms", words[3],
            "key.serializer", StringSerializer.class, "value.serializer", StringSerializer.class, "reconnect.backoff.max.ms", 200);
    }

    static ProducerRecord<String, String> record(String[] words) {
        return new ProducerRecord<>(words[2], Integer.valueOf(words[3]), null, words[4]);
    }

    static Map<TopicPartition, OffsetAndMetadata> offsets(String[] words) {
        return Map.of(new TopicPartition(words[3], 0), new OffsetAndMetadata(Long.parseLong(words[4])));
    }

    @SuppressWarnings("removal")
    static ConsumerGroupMetadata group(String[] words) {
        return new ConsumerGroupMetadata(words[2]);
    }

    private String read(TopicPartition partition) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed", "fetch.max.wait.ms", 50);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            for (var values = new StringJoiner(" "); ; ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    if (record.value().equals("end")) return values.toString();
                    values.add(record.value());
                }
            }
        }
    }
}
