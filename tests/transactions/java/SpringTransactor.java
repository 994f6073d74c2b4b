import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.transaction.TransactionStatus;

/** SpringTransactor HOST:PORT,...: runs the commands of driver.py with KafkaTemplate and KafkaTransactionManager. */
public final class SpringTransactor extends Transactor {
    private final Map<String, Instance> instances = new HashMap<>();

    private SpringTransactor(String bootstrap) {
        super(bootstrap);
    }

    public static void main(String[] args) {
        new SpringTransactor(args[0]).serve();
    }

    @Override
    void run(String[] words) throws Exception {
        var instance = instances.computeIfAbsent(words[1], name -> new Instance());
        instance.thread.submit(() -> instance.run(words)).get();
    }

    private final class Instance {
        /** Spring binds a transaction to a thread. */
        final ExecutorService thread = Executors.newSingleThreadExecutor();
        private KafkaTemplate<String, String> template;
        private KafkaTransactionManager<String, String> manager;
        private TransactionStatus transaction;

        void run(String[] words) {
            switch (words[0]) {
                case "init" -> {
                    var factory = new DefaultKafkaProducerFactory<String, String>(config(words));
                    template = new KafkaTemplate<>(factory);
                    manager = new KafkaTransactionManager<>(factory);
                }
                case "begin" -> transaction = manager.getTransaction(null);
                case "send" -> template.send(record(words)).join();
                case "offsets" -> template.sendOffsetsToTransaction(offsets(words), group(words));
                case "commit" -> manager.commit(transaction);
                case "abort" -> manager.rollback(transaction);
                default -> throw new AssertionError("unknown command " + words[0]);
            }
        }
    }
}
