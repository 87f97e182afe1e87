import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;

/** The steps and checks of run.sh. Arguments: the address of Kafka, the address of Millstream, and the step. */
public record Move(Cluster kafka, Cluster millstream) {
    /** The records are years old. Short segments let Kafka compact them during the test. */
    private static final Map<String, Map<String, String>> SETTINGS = Map.of(
        "orders", Map.of("retention.ms", "-1", "max.message.bytes", "2000000"),
        "prices", Map.of("cleanup.policy", "compact", "segment.ms", "60000", "min.cleanable.dirty.ratio", "0.01"),
        "_schemas", Map.of("cleanup.policy", "compact"));

    public static void main(String[] args) throws Exception {
        Move move = new Move(new Cluster(args[0]), new Cluster(args[1]));
        switch (args[2]) {
            case "write-history" -> move.writeHistory();
            case "go-on" -> move.goOn();
            case "await-copy" -> move.awaitCopy();
            case "check-orders" -> move.checkOrders();
            case "check-prices" -> move.checkPrices();
            case "check-topics" -> move.checkTopics();
            case "continue-caught-up" -> move.continueCaughtUp();
            case "continue-lagging" -> move.continueLagging();
            default -> throw new IllegalArgumentException("no step named " + args[2]);
        }
    }

    /** Writes the first half of the records, before MirrorMaker starts. */
    void writeHistory() throws Exception {
        try (Admin admin = kafka.admin()) {
            var topics = SETTINGS.keySet().stream()
                .map(name -> new NewTopic(name, Model.PARTITIONS, (short) 1).configs(SETTINGS.get(name)));
            admin.createTopics(topics.toList()).all().get();
        }
        writeHalf(0);
        await("compaction in Kafka", () -> kafka.read("prices").stream().mapToInt(List::size).sum() < Model.PRICES / 2);
    }

    /** Writes the second half while MirrorMaker runs. Then `audit` reads all orders, and `billing` stays behind. */
    void goOn() {
        awaitOrders(Model.committedOrders(0).size() / 2);
        writeHalf(1);
        commit("billing", Model.LAGS);
        commit("audit", List.of(0, 0, 0, 0));
    }

    private void writeHalf(int half) {
        try (var producer = kafka.producer(Map.of("transactional.id", "shop", "compression.type", "lz4"))) {
            producer.initTransactions();
            int end = (half + 1) * Model.ORDERS / 2;
            for (int first = half * Model.ORDERS / 2; first < end; first += Model.ORDERS_PER_TRANSACTION) {
                producer.beginTransaction();
                for (int n = first; n < first + Model.ORDERS_PER_TRANSACTION; n++) producer.send(Model.order(n));
                // An abort drops the records that were not sent yet.
                producer.flush();
                if (Model.isAborted(first)) producer.abortTransaction();
                else producer.commitTransaction();
            }
        }
        // Kafka starts a segment only between two batches.
        try (var producer = kafka.producer(Map.of("batch.size", 1000))) {
            for (int n = half * Model.PRICES / 2; n < (half + 1) * Model.PRICES / 2; n++) producer.send(Model.price(n));
        }
    }

    /** Reads the orders in Kafka, and commits all but the last `lags` of each partition. */
    private void commit(String group, List<Integer> lags) {
        Map<String, Object> settings =
            Map.of("group.id", group, "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        try (var consumer = kafka.consumer(settings)) {
            // The markers of a transaction arrive after its commit has returned.
            await("the last commit", () -> {
                consumer.assign(Cluster.partitionsOf("orders"));
                consumer.seekToBeginning(consumer.assignment());
                var partitions = Cluster.readToEnd(consumer, "orders");
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                for (TopicPartition partition : consumer.assignment()) {
                    var records = partitions.get(partition.partition());
                    if (records.size() < Model.committedOrders(partition.partition()).size()) return false;
                    var last = records.get(records.size() - 1 - lags.get(partition.partition()));
                    offsets.put(partition, new OffsetAndMetadata(last.offset() + 1));
                }
                consumer.commitSync(offsets);
                return true;
            });
        }
    }

    private void awaitOrders(int perPartition) {
        try (Admin admin = millstream.admin(); var consumer = millstream.consumer(Map.of())) {
            await("the topic orders", () -> admin.listTopics().names().get().contains("orders"));
            await(perPartition + " orders in each partition", () ->
                consumer.endOffsets(Cluster.partitionsOf("orders")).values().stream().allMatch(end -> end >= perPartition));
        }
    }

    void awaitCopy() {
        int orders = Model.committedOrders(0).size();
        awaitOrders(orders);
        await("the last prices", () -> {
            var copy = millstream.read("prices");
            return Cluster.partitionsOf("prices").stream().map(TopicPartition::partition)
                .allMatch(partition -> copy.get(partition).contains(last(Model.prices(partition))));
        });
        try (Admin admin = millstream.admin()) {
            await("a lag of 0 for audit", () ->
                offsetsOf(admin, "audit").stream().filter(offset -> offset >= orders).count() == Model.PARTITIONS);
            await("the offsets of billing", () -> offsetsOf(admin, "billing").size() == Model.PARTITIONS);
        }
    }

    private static List<Long> offsetsOf(Admin admin, String group) throws Exception {
        var offsets = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
        return offsets.values().stream().map(OffsetAndMetadata::offset).toList();
    }

    void checkOrders() {
        var copy = millstream.read("orders");
        for (int partition = 0; partition < Model.PARTITIONS; partition++) {
            equalRows(Model.committedOrders(partition), copy.get(partition), "orders-" + partition);
        }
    }

    /** Either cluster may have compacted any record but the last of its key. */
    void checkPrices() {
        var copy = millstream.read("prices");
        for (int partition = 0; partition < Model.PARTITIONS; partition++) {
            List<Model.Row> written = Model.prices(partition);
            List<Model.Row> copied = copy.get(partition);
            equalRows(written.stream().filter(copied::contains).toList(), copied, "prices-" + partition);
            equal(lastByKey(written), lastByKey(copied), "the last prices of partition " + partition);
        }
    }

    private static Map<String, Model.Row> lastByKey(List<Model.Row> rows) {
        return rows.stream().collect(Collectors.toMap(Model.Row::key, row -> row, (earlier, later) -> later));
    }

    void checkTopics() throws Exception {
        try (Admin source = kafka.admin(); Admin target = millstream.admin()) {
            equal(SETTINGS.keySet(), source.listTopics().names().get(), "the topics in Kafka");
            Set<String> copied = target.listTopics().names().get().stream()
                .filter(name -> !name.endsWith(".internal") && !name.startsWith("__"))
                .collect(Collectors.toSet());
            // MirrorMaker creates `heartbeats` even if it emits none.
            equal(Set.of("orders", "prices", "heartbeats"), copied, "the topics in Millstream");
            for (String topic : List.of("orders", "prices")) {
                var partitions = target.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
                equal(Model.PARTITIONS, partitions.size(), "the partitions of " + topic);
                equal(3, partitions.get(0).replicas().size(), "the replicas of " + topic);
                var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
                var config = target.describeConfigs(List.of(resource)).all().get().get(resource);
                SETTINGS.get(topic).forEach((key, value) -> equal(value, config.get(key).value(), key + " of " + topic));
            }
        }
    }

    void continueCaughtUp() {
        for (var rows : millstream.readAs("audit", "orders")) equalRows(List.of(), rows, "the orders of audit");
    }

    /** The group must get an unbroken end of each partition, which has all that it had not read. */
    void continueLagging() {
        var read = millstream.readAs("billing", "orders");
        for (int partition = 0; partition < Model.PARTITIONS; partition++) {
            List<Model.Row> all = Model.committedOrders(partition);
            int count = read.get(partition).size();
            int lag = Model.LAGS.get(partition);
            if (count < lag) throw new AssertionError("partition " + partition + ": " + (lag - count) + " records are lost");
            if (count >= all.size()) throw new AssertionError("partition " + partition + ": the group starts over");
            equalRows(all.subList(all.size() - count, all.size()), read.get(partition), "orders-" + partition);
            System.out.printf("partition %d: a lag of %d records, and %d read again%n", partition, lag, count - lag);
        }
    }

    private static <T> T last(List<T> list) {
        return list.get(list.size() - 1);
    }

    private static void equalRows(List<Model.Row> expected, List<Model.Row> actual, String what) {
        for (int at = 0; at < Math.min(expected.size(), actual.size()); at++) {
            equal(expected.get(at), actual.get(at), what + ", record " + at);
        }
        equal(expected.size(), actual.size(), what + ", the number of records");
    }

    private static void equal(Object expected, Object actual, String what) {
        if (!expected.equals(actual)) throw new AssertionError(what + ": expected " + expected + ", and got " + actual);
    }

    /** Polls for five times the patience, because MirrorMaker shows no progress while it starts. */
    static void await(String what, Callable<Boolean> condition) {
        long seconds = 5 * Long.parseLong(System.getenv("PATIENCE_SECONDS"));
        long deadline = System.nanoTime() + seconds * 1_000_000_000L;
        try {
            while (!condition.call()) {
                if (System.nanoTime() - deadline > 0) throw new AssertionError("not within " + seconds + " s: " + what);
                Thread.sleep(500);
            }
        } catch (Exception error) {
            throw new AssertionError("while waiting for " + what, error);
        }
    }
}
