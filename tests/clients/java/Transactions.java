// The Java client's transactions: java Transactions.java BOOTSTRAP PREFIX
//
// The names of its topics, groups and transactional ids begin with PREFIX. With `open TOPIC ID TIMEOUT_MS` in place of PREFIX,
// it writes a record to partition 0 in a transaction, and vanishes.

import java.io.IOException;
import java.io.Reader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Transactions {
    static final int PATIENCE_MS = 1000 * Integer.parseInt(System.getenv("PATIENCE_SECONDS"));
    static final int TIMEOUT_MS = 3_000;
    static final int LONG_TIMEOUT_MS = 600_000;
    static String bootstrap, prefix;
    static int names;

    interface Test { void run() throws Exception; }

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        prefix = arguments[1];
        if (prefix.equals("open")) {
            open(arguments[2], arguments[3], Integer.parseInt(arguments[4]));
            // Neither the producer nor a shutdown hook gets to end the transaction.
            Runtime.getRuntime().halt(0);
        }
        test("only committed records are read committed", Transactions::committedAndAborted);
        test("offsets are committed with the records", Transactions::offsets);
        test("a second producer fences the first", Transactions::fenced);
        test("an open transaction holds readers up until its timeout", Transactions::vanished);
        test("a producer aborts a transaction that has timed out, and continues", Transactions::timedOut);
    }

    static void committedAndAborted() throws Exception {
        String topic = topic(3);
        try (var producer = producer(fresh(), LONG_TIMEOUT_MS)) {
            for (String values : List.of("abc", "def")) {
                producer.beginTransaction();
                for (int partition = 0; partition < 3; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, values.substring(partition, partition + 1)));
                }
                // An abort drops what was not sent yet.
                producer.flush();
                if (values.equals("abc")) producer.abortTransaction(); else producer.commitTransaction();
            }
        }
        expect(List.of("d", "e", "f"), read(topic, 3, "read_committed"));
        expect(List.of("a", "b", "c", "d", "e", "f"), read(topic, 6, "read_uncommitted"));
    }

    static void offsets() throws Exception {
        TopicPartition source = new TopicPartition(topic(1), 0);
        String target = topic(1);
        try (var producer = producer(fresh(), LONG_TIMEOUT_MS); var consumer = consumer("read_committed", fresh())) {
            producer.beginTransaction();
            for (int i = 0; i < 5; i++) producer.send(new ProducerRecord<>(source.topic(), "" + i));
            producer.commitTransaction();
            consumer.subscribe(List.of(source.topic()));
            for (boolean commits : new boolean[] {false, true}) {
                producer.beginTransaction();
                for (String value : take(consumer, 5)) producer.send(new ProducerRecord<>(target, value + value));
                producer.sendOffsetsToTransaction(Map.of(source, new OffsetAndMetadata(5)), consumer.groupMetadata());
                if (commits) producer.commitTransaction(); else producer.abortTransaction();
                OffsetAndMetadata committed = consumer.committed(Set.of(source)).get(source);
                expect(commits ? 5L : null, committed == null ? null : committed.offset());
                consumer.seek(source, 0);
            }
        }
        expect(List.of("00", "11", "22", "33", "44"), read(target, 5, "read_committed"));
    }

    static void fenced() throws Exception {
        String topic = topic(1), id = fresh();
        try (var first = producer(id, LONG_TIMEOUT_MS)) {
            first.beginTransaction();
            first.send(new ProducerRecord<>(topic, "first")).get();
            try (var second = producer(id, LONG_TIMEOUT_MS)) {
                try {
                    first.commitTransaction();
                    throw new AssertionError("the first producer commits");
                } catch (ProducerFencedException expected) {
                    second.beginTransaction();
                    second.send(new ProducerRecord<>(topic, "second"));
                    second.commitTransaction();
                }
            }
        }
        expect(List.of("second"), read(topic, 1, "read_committed"));
    }

    static void vanished() throws Exception {
        String topic = topic(1);
        long began = System.nanoTime();
        // It is not closed, because that would abort the transaction.
        open(topic, fresh(), TIMEOUT_MS);
        try (var producer = producer(fresh(), LONG_TIMEOUT_MS)) {
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, "later"));
            producer.commitTransaction();
        }
        expect(List.of("later"), read(topic, 1, "read_committed"));
        long tookMs = (System.nanoTime() - began) / 1_000_000;
        if (tookMs < TIMEOUT_MS) throw new AssertionError("after " + tookMs + " ms");
    }

    static void timedOut() throws Exception {
        String topic = topic(1), id = fresh();
        try (var producer = producer(id, TIMEOUT_MS); Admin admin = Admin.create(connection())) {
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, "aborted")).get();
            // This deadline is the assertion: the default timeout is 60 s.
            long deadline = System.currentTimeMillis() + 30_000;
            while (admin.describeTransactions(List.of(id)).description(id).get().state() != TransactionState.COMPLETE_ABORT) {
                if (System.currentTimeMillis() > deadline) throw new AssertionError("the transaction does not time out");
                Thread.sleep(100);
            }
            try {
                producer.send(new ProducerRecord<>(topic, "late")).get();
                throw new AssertionError("a record is written after the timeout");
            } catch (ExecutionException refused) {
                expect(InvalidProducerEpochException.class, refused.getCause().getClass());
            }
            producer.abortTransaction();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, "next"));
            producer.commitTransaction();
        }
        expect(List.of("next"), read(topic, 1, "read_committed"));
    }

    static void open(String topic, String id, int timeoutMs) throws Exception {
        var producer = producer(id, timeoutMs);
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, 0, null, "open")).get();
    }

    static KafkaProducer<String, String> producer(String id, int timeoutMs) throws IOException {
        Map<String, Object> config = connection();
        config.putAll(Map.of("transactional.id", id, "transaction.timeout.ms", timeoutMs));
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    static KafkaConsumer<String, String> consumer(String isolation, String group) throws IOException {
        Map<String, Object> config = connection();
        config.putAll(Map.of("isolation.level", isolation, "group.id", group, "auto.offset.reset", "earliest"));
        config.put("enable.auto.commit", false);
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    static String topic(int partitions) throws Exception {
        String topic = fresh();
        try (Admin admin = Admin.create(connection())) {
            admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
        }
        return topic;
    }

    /** Returns the first values of a topic, sorted. */
    static List<String> read(String topic, int count, String isolation) throws IOException {
        try (var consumer = consumer(isolation, fresh())) {
            consumer.subscribe(List.of(topic));
            return take(consumer, count);
        }
    }

    static List<String> take(KafkaConsumer<String, String> consumer, int count) {
        List<String> values = new ArrayList<>();
        long deadline = System.currentTimeMillis() + PATIENCE_MS;
        while (values.size() < count) {
            if (System.currentTimeMillis() > deadline) throw new AssertionError("only " + values);
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(200))) {
                values.add(record.value());
                deadline = System.currentTimeMillis() + PATIENCE_MS;
            }
        }
        return values.stream().sorted().toList();
    }

    static String fresh() {
        return prefix + "-" + names++;
    }

    /** With which all clients connect. SECURITY_PROPERTIES is a file with the settings of a secured cluster. */
    static Map<String, Object> connection() throws IOException {
        Properties settings = new Properties();
        String file = System.getenv("SECURITY_PROPERTIES");
        if (file != null) try (Reader text = Files.newBufferedReader(Path.of(file))) { settings.load(text); }
        Map<String, Object> config = new HashMap<>();
        settings.forEach((key, value) -> config.put("" + key, value));
        config.put("bootstrap.servers", bootstrap);
        return config;
    }

    static void expect(Object expected, Object found) {
        if (!java.util.Objects.equals(expected, found)) throw new AssertionError("expected " + expected + " and got " + found);
    }

    static void test(String name, Test test) throws Exception {
        System.out.println(name);
        test.run();
    }
}
