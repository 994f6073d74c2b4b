import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;

/**
 * Waits for a single Apache Kafka node to apply what its controller has committed. The controller's no-op records
 * (metadata.max.idle.interval.ms) set the pace.
 */
final class MetadataBarrier {
    private static final int SECONDS_MAX = 60;

    private final Admin admin;

    MetadataBarrier(String broker) {
        admin = Admin.create(Map.of("bootstrap.servers", broker));
    }

    void await() throws ExecutionException, InterruptedException {
        long cached = awaitImage(admin.describeMetadataQuorum().quorumInfo().get().highWatermark() - 1);
        // The broker caches an image before it updates its replicas, configs and coordinators, and the next one afterwards.
        awaitImage(cached + 1);
    }

    /** The offset of the broker's metadata image, which Kafka reports as the features epoch, once it is at least `minimum`. */
    private long awaitImage(long minimum) throws ExecutionException, InterruptedException {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(SECONDS_MAX);
        while (true) {
            long offset = admin.describeFeatures().featureMetadata().get().finalizedFeaturesEpoch().orElse(-1L);
            if (offset >= minimum) return offset;
            if (System.nanoTime() - deadline > 0) throw new IllegalStateException("the broker is at metadata offset " + offset + " of " + minimum);
            Thread.sleep(10);
        }
    }
}
