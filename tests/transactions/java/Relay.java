import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Relay HOST:PORT: copies `input` to `output` in a read-process-write loop, as a member of a KIP-848 group. */
public final class Relay {
    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", args[0], "transactional.id", "relay");
        Map<String, Object> consumerConfig = Map.of("bootstrap.servers", args[0], "group.id", "relay", "group.protocol", "consumer",
            "enable.auto.commit", false, "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer());
        producer.initTransactions();
        consumer.subscribe(List.of("input"));
        while (true) {
            var records = consumer.poll(Duration.ofSeconds(1));
            if (records.isEmpty()) continue;
            producer.beginTransaction();
            records.forEach(record -> producer.send(new ProducerRecord<>("output", record.value(), record.value())));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            // Keeps the transaction open for most of the time, so that a crash hits one.
            Thread.sleep(200);
            producer.commitTransaction();
        }
    }
}
