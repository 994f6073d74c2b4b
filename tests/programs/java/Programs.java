import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs the steps of drivers.py with Apache Kafka's clients. */
public class Programs {
    static final int TIMEOUT_MS = 120_000;
    static final ObjectMapper JSON = new ObjectMapper();
    static final Map<String, Producer<String, String>> PRODUCERS = new ConcurrentHashMap<>();

    record Got(int partition, long offset, long timestamp, String key, String value, String header) {}

    final JsonNode step;
    final String topic, group, brokers;
    final TopicPartition partition;
    final List<Got> got = new ArrayList<>();

    Programs(JsonNode step) {
        this.step = step;
        topic = step.path("topic").asText();
        group = step.path("group").asText();
        brokers = String.join(",", texts("brokers"));
        partition = new TopicPartition(topic, step.path("partition").asInt());
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            Thread.ofPlatform().daemon().start(new Programs(JSON.readTree(line))::respond);
        }
    }

    void respond() {
        var response = JSON.createObjectNode().put("id", step.get("id").asInt());
        try {
            response.putPOJO("value", run()).put("error", 0);
        } catch (Exception error) {
            response.putPOJO("value", got.isEmpty() ? null : got).putPOJO("error", code(error));
        }
        System.out.println(response);
    }

    /** Kafka's error code, or the text of an error that has none. */
    static Object code(Throwable error) {
        if (error instanceof ExecutionException) return code(error.getCause());
        return error instanceof ApiException ? Errors.forException(error).code() : error.toString();
    }

    Object run() throws Exception {
        var name = brokers + step.path("producer").asText();
        switch (step.get("op").asText()) {
            case "open" -> PRODUCERS.put(name, open());
            case "begin" -> PRODUCERS.get(name).beginTransaction();
            case "produce" -> {
                return produce(PRODUCERS.get(name));
            }
            case "end" -> {
                if (step.get("commit").asBoolean()) PRODUCERS.get(name).commitTransaction();
                else PRODUCERS.get(name).abortTransaction();
            }
            case "close" -> PRODUCERS.remove(name).close();
            case "read" -> {
                return read();
            }
            case "consume" -> {
                return consume();
            }
            default -> {
                try (var admin = Admin.create(settings())) {
                    return administer(admin);
                }
            }
        }
        return null;
    }

    List<String> texts(String field) {
        return step.get(field).valueStream().map(JsonNode::asText).toList();
    }

    Map<String, Object> settings() {
        return new HashMap<>(Map.of("bootstrap.servers", brokers, "request.timeout.ms", TIMEOUT_MS,
                "default.api.timeout.ms", TIMEOUT_MS, "retry.backoff.ms", 20, "enable.metrics.push", false,
                "metric.reporters", ""));
    }

    IsolationLevel isolation() {
        return step.get("read_committed").asBoolean() ? IsolationLevel.READ_COMMITTED : IsolationLevel.READ_UNCOMMITTED;
    }

    Object administer(Admin admin) throws Exception {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        var settings = new HashMap<String, String>();
        step.path("settings").forEachEntry((name, value) -> settings.put(name, value.textValue()));
        int partitions = step.path("partitions").asInt();
        long offset = step.path("offset").asLong();
        return switch (step.get("op").asText()) {
            case "create" -> {
                var replicas = step.get("replicas").shortValue();
                var topics = texts("topics").stream().map(name -> new NewTopic(name, partitions, replicas).configs(settings));
                yield codes(admin.createTopics(topics.toList()).values());
            }
            case "grow" -> {
                var counts = new HashMap<String, NewPartitions>();
                texts("topics").forEach(name -> counts.put(name, NewPartitions.increaseTo(partitions)));
                yield codes(admin.createPartitions(counts).values());
            }
            case "configure" -> {
                var changes = new ArrayList<AlterConfigOp>();
                settings.forEach((name, value) -> changes.add(new AlterConfigOp(new ConfigEntry(name, value),
                        value == null ? AlterConfigOp.OpType.DELETE : AlterConfigOp.OpType.SET)));
                yield admin.incrementalAlterConfigs(Map.of(resource, changes)).all().get();
            }
            case "describe" -> {
                var described = admin.describeConfigs(List.of(resource)).all().get().get(resource);
                texts("names").forEach(name -> settings.put(name, described.get(name).value()));
                yield settings;
            }
            case "delete_records" -> admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(offset))).all().get();
            case "offset" -> {
                long timestamp = step.get("timestamp").asLong();
                var wanted = switch ((int) Math.min(timestamp, 0)) {
                    case -3 -> OffsetSpec.maxTimestamp();
                    case -2 -> OffsetSpec.earliest();
                    case -1 -> OffsetSpec.latest();
                    default -> OffsetSpec.forTimestamp(timestamp);
                };
                var listed = admin.listOffsets(Map.of(partition, wanted), new ListOffsetsOptions(isolation()));
                yield listed.partitionResult(partition).get().offset();
            }
            case "commit" -> admin.alterConsumerGroupOffsets(group, Map.of(partition, new OffsetAndMetadata(offset))).all().get();
            case "committed" -> {
                var offsets = new HashMap<Integer, Long>();
                admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get()
                        .forEach((it, committed) -> offsets.put(it.partition(), committed.offset()));
                yield offsets;
            }
            default -> throw new IllegalArgumentException("unknown step " + step);
        };
    }

    static Map<String, Object> codes(Map<String, KafkaFuture<Void>> results) throws InterruptedException {
        var codes = new HashMap<String, Object>();
        for (var result : results.entrySet()) {
            try {
                result.getValue().get();
                codes.put(result.getKey(), 0);
            } catch (ExecutionException error) {
                codes.put(result.getKey(), code(error));
            }
        }
        return codes;
    }

    Producer<String, String> open() {
        var guarantee = step.get("guarantee").asText();
        var settings = settings();
        // A batch is sent when it is flushed.
        settings.putAll(Map.of("compression.type", step.get("codec").asText(), "linger.ms", TIMEOUT_MS,
                "delivery.timeout.ms", 2 * TIMEOUT_MS, "max.block.ms", TIMEOUT_MS, "acks", guarantee.equals("leader") ? "1" : "all",
                "enable.idempotence", Set.of("idempotent", "transactional").contains(guarantee)));
        if (guarantee.equals("transactional")) {
            settings.putAll(Map.of("transactional.id", step.get("producer").asText(), "transaction.timeout.ms", 5 * TIMEOUT_MS));
        }
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        if (guarantee.equals("transactional")) producer.initTransactions();
        return producer;
    }

    List<Long> produce(Producer<String, String> producer) throws Exception {
        var sent = new ArrayList<Future<RecordMetadata>>();
        for (var it : step.get("records")) {
            var record = new ProducerRecord<>(topic, it.get("partition").asInt(), it.get("timestamp").asLong(),
                    it.get("key").textValue(), it.get("value").textValue());
            if (it.hasNonNull("header")) record.headers().add("trace", it.get("header").asText().getBytes(StandardCharsets.UTF_8));
            sent.add(producer.send(record));
        }
        producer.flush();
        var offsets = new ArrayList<Long>();
        for (var result : sent) offsets.add(result.get().offset());
        return offsets;
    }

    Consumer<String, String> consumer() {
        var settings = settings();
        settings.putAll(Map.of("isolation.level", isolation().toString(), "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "fetch.max.wait.ms", 300,
                "max.partition.fetch.bytes", step.get("fetch_bytes").asInt()));
        if (!group.isEmpty()) settings.putAll(Map.of("group.id", group, "group.protocol", step.get("protocol").asText()));
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    /** Polls until each partition has delivered its last offset, and returns the offsets to commit. */
    Map<TopicPartition, OffsetAndMetadata> poll(Consumer<String, String> consumer) {
        var awaited = new HashMap<Integer, Long>();
        step.get("until").forEachEntry((index, offset) -> awaited.put(Integer.valueOf(index), offset.asLong()));
        var next = new HashMap<TopicPartition, OffsetAndMetadata>();
        for (var deadline = Instant.now().plusMillis(TIMEOUT_MS); !awaited.isEmpty(); ) {
            if (Instant.now().isAfter(deadline)) throw new IllegalStateException("stuck");
            for (var it : consumer.poll(Duration.ofSeconds(1))) {
                var header = it.headers().lastHeader("trace");
                got.add(new Got(it.partition(), it.offset(), it.timestamp(), it.key(), it.value(),
                        header == null ? null : new String(header.value(), StandardCharsets.UTF_8)));
                next.put(new TopicPartition(topic, it.partition()), new OffsetAndMetadata(it.offset() + 1, it.leaderEpoch(), ""));
                awaited.computeIfPresent(it.partition(), (_, last) -> it.offset() >= last ? null : last);
            }
        }
        return next;
    }

    List<Got> read() {
        try (var consumer = consumer()) {
            consumer.assign(List.of(partition));
            for (var start : step.get("starts")) {
                if (start.asLong() < 0) consumer.seekToBeginning(List.of(partition));
                else consumer.seek(partition, start.asLong());
                poll(consumer);
            }
        }
        return got;
    }

    List<Got> consume() {
        try (var consumer = consumer()) {
            consumer.subscribe(List.of(topic));
            consumer.commitSync(poll(consumer));
        }
        return got;
    }
}
