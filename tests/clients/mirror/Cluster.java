import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The clients of one cluster. */
record Cluster(String address) {
    static List<TopicPartition> partitionsOf(String topic) {
        return IntStream.range(0, Model.PARTITIONS).mapToObj(partition -> new TopicPartition(topic, partition)).toList();
    }

    Admin admin() {
        return Admin.create(settings(Map.of()));
    }

    KafkaProducer<String, String> producer(Map<String, Object> more) {
        return new KafkaProducer<>(settings(more), new StringSerializer(), new StringSerializer());
    }

    /** A member of a group without offsets fails, so that a reset can't hide an offset that was not copied. */
    KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        Map<String, Object> settings = settings(more);
        settings.putIfAbsent("auto.offset.reset", "none");
        settings.put("enable.auto.commit", false);
        settings.put("allow.auto.create.topics", false);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    /** Returns the records of each partition, also aborted ones. */
    List<List<Model.Row>> read(String topic) {
        try (var consumer = consumer(Map.of("auto.offset.reset", "earliest"))) {
            consumer.assign(partitionsOf(topic));
            return rows(readToEnd(consumer, topic));
        }
    }

    /** Joins the group, and returns the records of each partition from the group's offset on. */
    List<List<Model.Row>> readAs(String group, String topic) {
        try (var consumer = consumer(Map.of("group.id", group))) {
            consumer.subscribe(List.of(topic));
            var records = readToEnd(consumer, topic);
            consumer.commitSync();
            return rows(records);
        }
    }

    static List<List<ConsumerRecord<String, String>>> readToEnd(KafkaConsumer<String, String> consumer, String topic) {
        Map<TopicPartition, Long> ends = consumer.endOffsets(partitionsOf(topic));
        List<List<ConsumerRecord<String, String>>> records = new ArrayList<>();
        ends.forEach((partition, end) -> records.add(new ArrayList<>()));
        Move.await("the end of " + topic, () -> {
            for (var batch = consumer.poll(Duration.ofMillis(100)); !batch.isEmpty(); batch = consumer.poll(Duration.ZERO)) {
                batch.forEach(record -> records.get(record.partition()).add(record));
            }
            return consumer.assignment().equals(ends.keySet())
                && ends.keySet().stream().allMatch(partition -> consumer.position(partition) >= ends.get(partition));
        });
        return records;
    }

    private static List<List<Model.Row>> rows(List<List<ConsumerRecord<String, String>>> partitions) {
        return partitions.stream().map(records -> records.stream().map(Model.Row::of).toList()).toList();
    }

    private Map<String, Object> settings(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.put("bootstrap.servers", address);
        return settings;
    }
}
