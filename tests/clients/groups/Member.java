import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.function.BiConsumer;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A consumer on a thread of its own. A record counts once its offset is committed; after a refused commit it is read again. */
final class Member implements ConsumerRebalanceListener {
    /** Subscribes a consumer, with this listener. */
    interface Subscription extends BiConsumer<KafkaConsumer<String, String>, ConsumerRebalanceListener> {}

    private static final int ABORT_EVERY = 4;

    final String name;
    /** All partitions that were ever taken from this member. */
    final Set<TopicPartition> revoked = ConcurrentHashMap.newKeySet();
    private final Scene scene;
    private final Map<String, Object> settings;
    private final Thread thread;
    private final CountDownLatch stopping = new CountDownLatch(1);
    private volatile boolean mustHang, hangs;
    private int transactions;

    /** With `copyTo`, it copies each record to that topic in transactions, of which it aborts some. */
    Member(Scene scene, String name, Map<String, Object> more, Subscription subscription, String copyTo) {
        this.scene = scene;
        this.name = name;
        settings = more;
        thread = new Thread(() -> run(subscription, copyTo), name);
        scene.members.add(this);
        thread.start();
    }

    static KafkaConsumer<String, String> consumer(Scene scene, String name, Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", scene.bootstrap, "group.id", scene.group,
            "client.id", name, "group.protocol", "consumer", "enable.auto.commit", false, "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "enable.metrics.push", false));
        settings.putAll(more);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private void run(Subscription subscription, String copyTo) {
        try (var consumer = consumer(scene, name, settings);
             var producer = copyTo == null ? null : scene.producer(Map.of("transactional.id", scene.group + "-" + name))) {
            if (producer != null) {
                producer.initTransactions();
            }
            subscription.accept(consumer, this);
            while (stopping.getCount() > 0 && !mustHang) {
                var records = consumer.poll(Duration.ofMillis(100));
                if (records.isEmpty()) {
                    continue;
                }
                if (producer == null ? commit(consumer, records) : copy(consumer, records, producer, copyTo)) {
                    records.forEach(record -> scene.process(name, record));
                } else {
                    records.partitions().stream().filter(consumer.assignment()::contains)
                        .forEach(partition -> consumer.seek(partition, records.records(partition).get(0).offset()));
                }
            }
            hangs = mustHang;
            stopping.await();
        } catch (InterruptedException | RuntimeException e) {
            scene.fault(name + " has failed: " + e + ", " + e.getCause());
        }
    }

    private static boolean commit(KafkaConsumer<String, String> consumer, ConsumerRecords<String, String> records) {
        try {
            consumer.commitSync(records.nextOffsets());
            return true;
        } catch (CommitFailedException | RebalanceInProgressException e) {
            return false;
        }
    }

    private boolean copy(KafkaConsumer<String, String> consumer, ConsumerRecords<String, String> records,
                         KafkaProducer<String, String> producer, String to) {
        producer.beginTransaction();
        boolean commits = ++transactions % ABORT_EVERY != 0;
        try {
            records.forEach(record -> producer.send(new ProducerRecord<>(to, record.partition(), null, record.value())));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            producer.flush();
        } catch (KafkaException e) {
            commits = false;
        }
        if (commits) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
        return commits;
    }

    /** Stops polling without leaving the group. From then on, others may get its partitions. */
    void hang() throws Exception {
        mustHang = true;
        scene.until(name + " hangs", () -> hangs);
        scene.owners().keySet().forEach(partition -> scene.release(name, partition));
    }

    /** Returns when the consumer is closed. */
    void stop() throws InterruptedException {
        stopping.countDown();
        thread.join();
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(partition -> scene.take(name, partition));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        revoked.addAll(partitions);
        partitions.forEach(partition -> scene.release(name, partition));
    }
}
