import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The group of one test, with its topics and members. Whenever the test waits, each partition gets more records, whose values
 * count from 0. The scene fails if a partition gets a second owner, or if a record is processed out of turn.
 */
final class Scene implements AutoCloseable {
    private static final long PATIENCE_MS = 1000 * Integer.parseInt(System.getenv("PATIENCE_SECONDS"));
    private static final long PAUSE_MS = 100;

    final String bootstrap, group;
    final Admin admin;
    final List<Member> members = new CopyOnWriteArrayList<>();
    private final KafkaProducer<String, String> producer;
    /** The number of records that each partition has. */
    final Map<TopicPartition, Integer> produced = new HashMap<>();
    private final Map<TopicPartition, Integer> processed = new HashMap<>();
    /** The owner of each partition, as the members' listeners were told. */
    private final Map<TopicPartition, String> owners = new HashMap<>();
    private final List<String> faults = new CopyOnWriteArrayList<>();
    private boolean isFinished;

    Scene(String bootstrap, String group) {
        this.bootstrap = bootstrap;
        this.group = group;
        admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
        producer = producer(Map.of());
    }

    KafkaProducer<String, String> producer(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.put("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    /** Creates a topic that gets no records. */
    String quietTopic(String name, int partitions) throws Exception {
        String topic = group + "-" + name;
        admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
        return topic;
    }

    /** Creates a topic that the group has to read. */
    String topic(String name, int partitions) throws Exception {
        String topic = quietTopic(name, partitions);
        for (int partition = 0; partition < partitions; partition++) {
            produced.put(new TopicPartition(topic, partition), 0);
        }
        return topic;
    }

    synchronized void take(String member, TopicPartition partition) {
        String other = owners.put(partition, member);
        if (other != null) {
            fault(member + " got " + partition + " while " + other + " had it");
        }
    }

    synchronized void release(String member, TopicPartition partition) {
        owners.remove(partition, member);
    }

    synchronized Map<TopicPartition, String> owners() {
        return new HashMap<>(owners);
    }

    /** Counts a record whose offset the coordinator has accepted. */
    synchronized void process(String member, ConsumerRecord<String, String> record) {
        var partition = new TopicPartition(record.topic(), record.partition());
        int next = processed.merge(partition, 1, Integer::sum) - 1;
        if (next != Integer.parseInt(record.value())) {
            fault(member + " processed record " + record.value() + " of " + partition + " in the place of " + next);
        }
    }

    private synchronized boolean hasProcessed(Map<TopicPartition, Integer> counts) {
        return counts.entrySet().stream().allMatch(count -> processed.getOrDefault(count.getKey(), 0) >= count.getValue());
    }

    void fault(String what) {
        faults.add(what);
    }

    /** Returns null while the group does not exist. */
    ConsumerGroupDescription describe() throws Exception {
        try {
            return admin.describeConsumerGroups(List.of(group)).all().get().get(group);
        } catch (ExecutionException e) {
            if (e.getCause() instanceof GroupIdNotFoundException) {
                return null;
            }
            throw e;
        }
    }

    /** Waits until the group is stable with so many members, and they read all partitions. Returns the owners. */
    Map<TopicPartition, String> settle(int count) throws Exception {
        until("the group is stable with " + count + " member(s)", () -> {
            var described = describe();
            if (described == null || described.groupState() != GroupState.STABLE || described.members().size() != count) {
                return false;
            }
            Map<TopicPartition, String> assigned = new HashMap<>();
            described.members().forEach(one -> one.assignment().topicPartitions().forEach(of -> assigned.put(of, one.clientId())));
            // Between the two rebalances of the cooperative protocol, a classic group is stable with a member that has nothing.
            boolean allHaveSome = assigned.values().stream().distinct().count() == count;
            return allHaveSome && assigned.keySet().equals(produced.keySet()) && assigned.equals(owners());
        });
        produce();
        var counts = Map.copyOf(produced);
        until("all partitions are read", () -> hasProcessed(counts));
        return owners();
    }

    void until(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.currentTimeMillis() + PATIENCE_MS;
        while (!condition.call()) {
            expect(List.of(), faults);
            if (System.currentTimeMillis() > deadline) {
                throw new AssertionError("waited in vain until " + what + ": " + describe() + ", and the owners are " + owners());
            }
            if (!isFinished) {
                produce();
            }
            Thread.sleep(PAUSE_MS);
        }
    }

    private void produce() throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (var count : produced.entrySet()) {
            var of = count.getKey();
            sent.add(producer.send(new ProducerRecord<>(of.topic(), of.partition(), null, count.getValue().toString())));
            count.setValue(count.getValue() + 1);
        }
        for (var one : sent) {
            one.get();
        }
    }

    /** Ends the records, and waits until each was processed. */
    void finish() throws Exception {
        isFinished = true;
        until("all records are processed", () -> hasProcessed(produced));
        for (Member member : members) {
            member.stop();
        }
        expect(List.of(), faults);
        expect(produced, processed);
    }

    static void expect(Object expected, Object found) {
        if (!Objects.equals(expected, found)) {
            throw new AssertionError("expected " + expected + " and got " + found);
        }
    }

    @Override
    public void close() throws InterruptedException {
        for (Member member : members) {
            member.stop();
        }
        producer.close();
        admin.close();
    }
}
