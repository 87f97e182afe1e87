import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidRegularExpression;
import org.apache.kafka.common.errors.UnreleasedInstanceIdException;
import org.apache.kafka.common.errors.UnsupportedAssignorException;

/** The Java consumer with group.protocol=consumer: Consumers BOOTSTRAP PREFIX [TEST ...]. It prints results as lib.sh does. */
public class Consumers {
    interface Test { void run(Scene scene) throws Exception; }

    private static final int TESTS_AT_A_TIME = 3;
    private static final Map<String, Test> TESTS = new TreeMap<>(Map.of(
        "uniform_moves_as_few_partitions_as_possible", Consumers::uniform,
        "range_keeps_equal_numbers_together", Consumers::range,
        "a_pattern_finds_new_topics", Consumers::pattern,
        "a_static_member_keeps_its_partitions", Consumers::staticMember,
        "transactions_copy_each_record_once", Consumers::transactions,
        "eager_members_migrate_and_go_back", scene -> migration(scene, RangeAssignor.class),
        "cooperative_members_migrate_and_go_back", scene -> migration(scene, CooperativeStickyAssignor.class),
        "a_member_that_hangs_loses_its_partitions", Consumers::hanging,
        "bad_subscriptions_are_refused", Consumers::refusals));

    public static void main(String[] arguments) {
        var names = arguments.length > 2 ? List.of(arguments).subList(2, arguments.length) : List.copyOf(TESTS.keySet());
        for (var name : TESTS.keySet()) {
            if (!names.contains(name)) System.out.println("skipped: " + name + ": the command line leaves it out");
        }
        var threads = Executors.newFixedThreadPool(TESTS_AT_A_TIME);
        var runs = names.stream().map(name -> CompletableFuture.supplyAsync(() -> run(arguments[0], arguments[1], name), threads));
        System.exit(runs.toList().stream().map(CompletableFuture::join).toList().contains(false) ? 1 : 0);
    }

    private static boolean run(String bootstrap, String prefix, String name) {
        try (var scene = new Scene(bootstrap, prefix + "-" + name.replace('_', '-'))) {
            TESTS.get(name).run(scene);
            scene.finish();
        } catch (Exception | AssertionError e) {
            System.out.println("FAIL " + name + "\n     " + e);
            return false;
        }
        System.out.println("ok   " + name);
        return true;
    }

    private static Member.Subscription to(String... topics) {
        return (consumer, listener) -> consumer.subscribe(List.of(topics), listener);
    }

    private static Member join(Scene scene, String name, Map<String, Object> settings, String... topics) {
        return new Member(scene, name, settings, to(topics), null);
    }

    private static Set<TopicPartition> ownedBy(String member, Map<TopicPartition, String> owners) {
        return owners.keySet().stream().filter(partition -> owners.get(partition).equals(member)).collect(Collectors.toSet());
    }

    private static Set<TopicPartition> moved(Map<TopicPartition, String> before, Map<TopicPartition, String> after) {
        return before.keySet().stream().filter(of -> !before.get(of).equals(after.get(of))).collect(Collectors.toSet());
    }

    /** Returns how many partitions each member has, the smallest number first. */
    private static List<Integer> shares(Map<TopicPartition, String> owners) {
        return owners.values().stream().distinct().map(name -> Collections.frequency(owners.values(), name)).sorted().toList();
    }

    private static void uniform(Scene scene) throws Exception {
        String[] topics = {scene.topic("a", 7), scene.topic("b", 5)};
        Member one = join(scene, "one", Map.of(), topics);
        scene.settle(1);
        Member two = join(scene, "two", Map.of(), topics);
        var ofTwo = scene.settle(2);
        Scene.expect(List.of(6, 6), shares(ofTwo));
        Scene.expect(ownedBy("two", ofTwo), one.revoked);
        Scene.expect(List.of(GroupType.CONSUMER, "uniform"), List.of(scene.describe().type(), scene.describe().partitionAssignor()));
        join(scene, "three", Map.of(), topics);
        var ofThree = scene.settle(3);
        Scene.expect(List.of(4, 4, 4), shares(ofThree));
        Scene.expect(ownedBy("three", ofThree), moved(ofTwo, ofThree));
        Scene.expect(2, two.revoked.size());
        one.stop();
        var left = scene.settle(2);
        Scene.expect(List.of(6, 6), shares(left));
        Scene.expect(ownedBy("one", ofThree), moved(ofThree, left));
    }

    private static void range(Scene scene) throws Exception {
        String[] topics = {scene.topic("a", 7), scene.topic("b", 7)};
        for (String name : List.of("c", "a", "b")) {
            join(scene, name, Map.of("group.remote.assignor", "range", "group.instance.id", name), topics);
        }
        // Static members get their ranges in the order of their instance ids.
        Map<TopicPartition, String> expected = new HashMap<>();
        for (String topic : topics) {
            IntStream.range(0, 7).forEach(at -> expected.put(new TopicPartition(topic, at), "aaabbcc".substring(at, at + 1)));
        }
        Scene.expect(expected, scene.settle(3));
        Scene.expect("range", scene.describe().partitionAssignor());
    }

    private static void pattern(Scene scene) throws Exception {
        scene.topic("in-1", 2);
        // The pattern has to match the whole name.
        scene.quietTopic("in-1x", 1);
        var pattern = new SubscriptionPattern(scene.group + "-in-\\d+");
        for (String name : List.of("one", "two")) {
            new Member(scene, name, Map.of(), (consumer, listener) -> consumer.subscribe(pattern, listener), null);
        }
        Scene.expect(List.of(1, 1), shares(scene.settle(2)));
        scene.topic("in-22", 4);
        Scene.expect(List.of(3, 3), shares(scene.settle(2)));
    }

    private static void staticMember(Scene scene) throws Exception {
        String topic = scene.topic("in", 4);
        Map<String, Object> settings = Map.of("group.instance.id", "fixed");
        Member first = join(scene, "fixed", settings, topic), other = join(scene, "other", Map.of(), topic);
        var owners = scene.settle(2);
        var epoch = scene.describe().groupEpoch();
        other.revoked.clear();
        Scene.expect(UnreleasedInstanceIdException.class, refusal(scene, settings, consumer -> consumer.subscribe(List.of(topic))));
        first.stop();
        scene.until("the static member is away",
            () -> scene.describe().members().stream().anyMatch(member -> member.memberEpoch().orElseThrow() == -2));
        join(scene, "fixed", settings, topic);
        Scene.expect(owners, scene.settle(2));
        Scene.expect(epoch, scene.describe().groupEpoch());
        Scene.expect(Set.of(), other.revoked);
    }

    private static void transactions(Scene scene) throws Exception {
        String in = scene.topic("in", 6), out = scene.quietTopic("out", 6);
        for (int count = 1; count <= 3; count++) {
            new Member(scene, "copier-" + count, Map.of(), to(in), out);
            scene.settle(count);
        }
        scene.members.get(0).stop();
        scene.settle(2);
        Map<Integer, List<String>> expected = new TreeMap<>(), found = new TreeMap<>();
        scene.produced.forEach((of, count) -> expected.put(of.partition(), IntStream.range(0, count).mapToObj(String::valueOf).toList()));
        scene.finish();
        try (var reader = Member.consumer(scene, "reader", Map.of("group.id", out))) {
            var partitions = expected.keySet().stream().map(number -> new TopicPartition(out, number)).toList();
            reader.assign(partitions);
            scene.until("the copies are read", () -> {
                reader.poll(Duration.ofMillis(200))
                    .forEach(record -> found.computeIfAbsent(record.partition(), number -> new ArrayList<>()).add(record.value()));
                return expected.keySet().stream().allMatch(at -> found.getOrDefault(at, List.of()).size() >= expected.get(at).size());
            });
        }
        Scene.expect(expected, found);
    }

    /** Replaces the three members one by one, as a rolling restart does. */
    private static void migration(Scene scene, Class<?> assignor) throws Exception {
        String topic = scene.topic("in", 6);
        Map<String, Object> classic =
            Map.of("group.protocol", "classic", "partition.assignment.strategy", assignor.getName(), "heartbeat.interval.ms", 200);
        for (int number = 0; number < 3; number++) {
            join(scene, "classic-" + number, classic, topic);
        }
        scene.settle(3);
        Scene.expect(GroupType.CLASSIC, scene.describe().type());
        for (int step = 0; step < 6; step++) {
            boolean isUpgrade = step < 3;
            scene.members.get(step).stop();
            scene.settle(2);
            join(scene, (isUpgrade ? "consumer-" : "classic-again-") + step, isUpgrade ? Map.of() : classic, topic);
            Scene.expect(List.of(2, 2, 2), shares(scene.settle(3)));
            var described = scene.describe();
            Scene.expect(step < 5 ? GroupType.CONSUMER : GroupType.CLASSIC, described.type());
            described.members().forEach(one -> Scene.expect(one.clientId().startsWith("consumer"), one.upgraded().orElse(false)));
        }
    }

    private static void hanging(Scene scene) throws Exception {
        String topic = scene.topic("in", 4);
        Member hanging = join(scene, "hanging", Map.of("max.poll.interval.ms", 5000), topic);
        scene.settle(1);
        hanging.hang();
        join(scene, "other", Map.of(), topic);
        Scene.expect(Set.of("other"), Set.copyOf(scene.settle(1).values()));
    }

    private static void refusals(Scene scene) throws Exception {
        String topic = scene.quietTopic("in", 1);
        Scene.expect(UnsupportedAssignorException.class,
            refusal(scene, Map.of("group.remote.assignor", "fairest"), consumer -> consumer.subscribe(List.of(topic))));
        Scene.expect(InvalidRegularExpression.class,
            refusal(scene, Map.of(), consumer -> consumer.subscribe(new SubscriptionPattern("(unclosed"))));
    }

    /** Returns the class of the exception that a consumer gets when it joins. */
    private static Class<?> refusal(Scene scene, Map<String, Object> settings, Consumer<KafkaConsumer<?, ?>> subscribe) throws Exception {
        try (var consumer = Member.consumer(scene, "refused", settings)) {
            subscribe.accept(consumer);
            scene.until("the consumer is refused", () -> !consumer.poll(Duration.ofMillis(100)).isEmpty());
            return null;
        } catch (KafkaException e) {
            return e.getClass();
        }
    }
}
