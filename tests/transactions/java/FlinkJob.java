import java.util.HashMap;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** FlinkJob HOST:PORT INCREMENTING|POOLING CHECKPOINT_DIR [CHECKPOINT]: copies `input` to `output` with the exactly-once sink. */
public final class FlinkJob {
    public static void main(String[] args) throws Exception {
        var config = new HashMap<>(Map.of(
            "execution.checkpointing.interval", "1s",
            "execution.checkpointing.dir", "file://" + args[2],
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
            "rest.bind-address", "127.0.0.1",
            "jobmanager.bind-host", "127.0.0.1"));
        if (args.length > 3) config.put("execution.state-recovery.path", "file://" + args[3]);
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(args[0])
            .setTopics("input")
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var sink = KafkaSink.<String>builder()
            .setBootstrapServers(args[0])
            .setRecordSerializer(
                KafkaRecordSerializationSchema.builder().setTopic("output").setValueSerializationSchema(new SimpleStringSchema()).build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(args[1]))
            // Flink's default of an hour is above the broker's transaction.max.timeout.ms.
            .setProperty("transaction.timeout.ms", "900000")
            .build();
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, Configuration.fromMap(config));
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input").uid("source").sinkTo(sink).uid("sink");
        environment.execute();
    }
}
