import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Hosts Java share consumers. tests/clients/shares.py drives it and describes its input and output. */
public final class ShareWorker {
    /** The driver sets locks of one second where records are renewed or stall. */
    private static final long OUTLAST_MS = 2500;

    private ShareWorker() {}

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            new Thread(() -> {
                try {
                    run(words[0], words[1]);
                } catch (InterruptedException | RuntimeException error) {
                    error.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
            }).start();
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(String name, String queue) throws InterruptedException {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", System.getenv("BROKER"),
            "group.id", queue,
            "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit",
            "max.poll.records", 5,
            "fetch.max.wait.ms", 200);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(queue));
        System.out.println(name + " polling " + micros());
        long renewUntil = 0;
        while (true) {
            List<ConsumerRecord<String, String>> records = new ArrayList<>();
            consumer.poll(Duration.ofMillis(1000)).forEach(records::add);
            // A renewed record returns from the next poll.
            if (renewUntil == 0) {
                report(name, "received", records);
            }
            List<ConsumerRecord<String, String>> finished = new ArrayList<>();
            for (var record : records) {
                String[] script = record.value().split(",");
                AcknowledgeType type = AcknowledgeType.ACCEPT;
                switch (script[Math.min(record.deliveryCount().orElseThrow(), script.length) - 1]) {
                    case "release" -> type = AcknowledgeType.RELEASE;
                    case "reject" -> type = AcknowledgeType.REJECT;
                    case "work" -> Thread.sleep(5);
                    case "stall" -> Thread.sleep(OUTLAST_MS);
                    case "hang" -> Thread.sleep(Long.MAX_VALUE);
                    case "renew" -> {
                        renewUntil = renewUntil == 0 ? micros() + OUTLAST_MS * 1000 : renewUntil;
                        if (micros() < renewUntil) {
                            Thread.sleep(100);
                            consumer.acknowledge(record, AcknowledgeType.RENEW);
                            continue;
                        }
                        renewUntil = 0;
                    }
                    default -> { }
                }
                report(name, "finished", List.of(record));
                finished.add(record);
                consumer.acknowledge(record, type);
            }
            if (!records.isEmpty()) {
                report(name, commit(consumer) ? "answered" : "failed", finished);
            }
        }
    }

    private static boolean commit(KafkaShareConsumer<String, String> consumer) {
        try {
            var results = consumer.commitSync(Duration.ofSeconds(20)).values();
            return !results.isEmpty() && results.stream().allMatch(Optional::isEmpty);
        } catch (KafkaException error) {
            return false;
        }
    }

    private static void report(String name, String event, List<ConsumerRecord<String, String>> records) {
        for (var record : records) {
            System.out.println(name + " " + event + " " + micros() + " " + record.partition() + " " + record.offset()
                + " " + record.deliveryCount().orElseThrow());
        }
    }

    private static long micros() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }
}
