import static org.apache.kafka.common.protocol.ApiKeys.*;

import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.common.protocol.ApiKeys;

/** Requests that describe, create, extend and delete topics, and those about the cluster. */
final class TopicCases extends CaseList {
    /** The first versions of Metadata that can forbid to create topics, and that know topic ids. */
    private static final int METADATA_NO_CREATION = 4, METADATA_TOPIC_ID = 10, METADATA_BY_ID = 12;
    private static final String LONG_NAME = "x".repeat(250);
    private static final Map<String, String> INVALID_NAMES = new TreeMap<>(Map.of("an empty name", "", "a name with a space", "a b",
        "a name with a slash", "a/b", "the name .", ".", "the name ..", "..", "a name of 250 characters", LONG_NAME));

    TopicCases() {
        metadata();
        create();
        delete();
        createPartitions();
        cluster();
    }

    private void metadata() {
        add(METADATA, "all topics").since(1).asks("{topics: null}");
        add(METADATA, "an empty list of topics").asks("{topics: []}");
        add(METADATA, "a topic").asks("{topics: [{name: 'log'}]}");
        add(METADATA, "a topic twice").asks("{topics: [{name: 'log'}, {name: 'log'}]}");
        add(METADATA, "an internal topic").asks("{topics: [{name: '__consumer_offsets'}]}");
        add(METADATA, "a missing topic that may be created").asks("{topics: [{name: 'own'}]}");
        add(METADATA, "a missing topic that may not be created").since(METADATA_NO_CREATION)
            .asks("{topics: [{name: 'own'}, {name: 'log'}], allowAutoTopicCreation: false}");
        INVALID_NAMES.forEach((name, invalid) -> add(METADATA, name).asks("{topics: [{name: '" + invalid + "'}]}"));
        add(METADATA, "permissions").since(8)
            .asks("{topics: [{name: 'log'}], includeTopicAuthorizedOperations: true, includeClusterAuthorizedOperations: true}");
        add(METADATA, "a topic id").since(METADATA_BY_ID).asks("{topics: [{name: null, topicId: '@log'}]}");
        add(METADATA, "an unknown topic id").since(METADATA_BY_ID)
            .asks("{topics: [{name: null, topicId: '@absent'}, {name: null, topicId: '@log'}]}");
        add(METADATA, "the id of a deleted topic").since(METADATA_BY_ID).asks("{topics: [{name: null, topicId: '@deleted'}]}");
        add(METADATA, "the zero id without a name").since(METADATA_TOPIC_ID).asks("{topics: [{name: null, topicId: '@'}]}");
        add(METADATA, "a name with the id of another topic").since(METADATA_TOPIC_ID).asks("{topics: [{name: 'log', topicId: '@ledger'}]}");
        add(METADATA, "a topic by its name, and one by its id").since(METADATA_BY_ID)
            .asks("{topics: [{name: 'log'}, {name: null, topicId: '@ledger'}]}");

        add(DESCRIBE_TOPIC_PARTITIONS, "all topics").asks("{topics: []}");
        add(DESCRIBE_TOPIC_PARTITIONS, "a known and an unknown topic").asks("{topics: [{name: 'log'}, {name: 'absent'}]}");
        add(DESCRIBE_TOPIC_PARTITIONS, "an invalid name").asks("{topics: [{name: 'a b'}]}");
        add(DESCRIBE_TOPIC_PARTITIONS, "one partition at a time").asks("{topics: [{name: 'log'}], responsePartitionLimit: 1}");
        add(DESCRIBE_TOPIC_PARTITIONS, "from a cursor")
            .asks("{topics: [{name: 'ledger'}, {name: 'log'}], cursor: {topicName: 'log', partitionIndex: 1}}");
        add(DESCRIBE_TOPIC_PARTITIONS, "from a negative partition").asks("{topics: [{name: 'log'}], cursor: {topicName: 'log', partitionIndex: -1}}");
    }

    private static String topic(String name, int partitions, int replicas, String more) {
        return "{name: '" + name + "', numPartitions: " + partitions + ", replicationFactor: " + replicas + more + "}";
    }

    private static String topics(String... topics) {
        return "{timeoutMs: 9000, topics: [" + String.join(", ", topics) + "]}";
    }

    private void create() {
        add(CREATE_TOPICS, "a topic").asks(topics(topic("own", 2, 1, "")));
        add(CREATE_TOPICS, "a topic, only to validate it")
            .asks(topics(topic("own", 2, 1, "")).replace("{timeoutMs", "{validateOnly: true, timeoutMs"));
        add(CREATE_TOPICS, "a topic that exists").asks(topics(topic("log", 1, 1, "")));
        add(CREATE_TOPICS, "a topic that exists, with invalid partitions").asks(topics(topic("log", 0, 1, "")));
        add(CREATE_TOPICS, "an internal topic").asks(topics(topic("__consumer_offsets", 1, 1, "")));
        add(CREATE_TOPICS, "a topic twice").asks(topics(topic("own", 1, 1, ""), topic("own", 2, 1, "")));
        add(CREATE_TOPICS, "a new topic and one that exists").asks(topics(topic("own", 1, 1, ""), topic("log", 1, 1, "")));
        add(CREATE_TOPICS, "no topics").asks(topics());
        INVALID_NAMES.forEach((name, invalid) -> add(CREATE_TOPICS, name).asks(topics(topic(invalid, 1, 1, ""))));
        add(CREATE_TOPICS, "a name that collides with another").first(CREATE_TOPICS, topics(topic("own.a.b", 1, 1, "")))
            .asks(topics(topic("own.a_b", 1, 1, "")));
        for (int partitions : new int[] {0, -1, -2}) {
            add(CREATE_TOPICS, partitions + " partitions").asks(topics(topic("own", partitions, 1, "")));
        }
        for (int replicas : new int[] {0, -1, -2, 2}) {
            add(CREATE_TOPICS, replicas + " replicas").asks(topics(topic("own", 1, replicas, "")));
        }
        assigned("an assignment", -1, -1, "{partitionIndex: 0, brokerIds: [1]}, {partitionIndex: 1, brokerIds: [1]}");
        assigned("an assignment beside a number of partitions", 1, -1, "{partitionIndex: 0, brokerIds: [1]}");
        assigned("an assignment beside a number of replicas", -1, 1, "{partitionIndex: 0, brokerIds: [1]}");
        assigned("an assignment to an unknown broker", -1, -1, "{partitionIndex: 0, brokerIds: [9]}");
        assigned("an assignment to the same broker twice", -1, -1, "{partitionIndex: 0, brokerIds: [1, 1]}");
        assigned("an assignment to no broker", -1, -1, "{partitionIndex: 0, brokerIds: []}");
        assigned("an assignment without partition 0", -1, -1, "{partitionIndex: 1, brokerIds: [1]}");
        Map<String, String> configs = new TreeMap<>(Map.of(
            "a configuration", "{name: 'retention.ms', value: '1000'}",
            "an unknown configuration", "{name: 'no.such.key', value: '1'}",
            "a configuration that is not a number", "{name: 'retention.ms', value: 'long'}",
            "a configuration that is too small", "{name: 'retention.ms', value: '-2'}",
            "a configuration without a value", "{name: 'retention.ms', value: null}",
            "a configuration twice", "{name: 'retention.ms', value: '1'}, {name: 'retention.ms', value: '2'}",
            "an unknown cleanup.policy", "{name: 'cleanup.policy', value: 'forget'}",
            "both cleanup policies", "{name: 'cleanup.policy', value: 'compact,delete'}"));
        configs.forEach((name, config) -> add(CREATE_TOPICS, name).asks(topics(topic("own", 1, 1, ", configs: [" + config + "]"))));
        // One case compares the configuration of a new topic.
        all.stream().filter(one -> one.api == CREATE_TOPICS).skip(1).forEach(one -> one.mayDiffer("configs"));
    }

    private void assigned(String name, int partitions, int replicas, String assignments) {
        add(CREATE_TOPICS, name).asks(topics(topic("own", partitions, replicas, ", assignments: [" + assignments + "]")));
    }

    private void delete() {
        int byId = 6;
        String names = "{topicNames: ['NAME'], topics: [{name: 'NAME'}], timeoutMs: 9000}";
        add(DELETE_TOPICS, "a topic").topic().asks(names.replace("NAME", "own"));
        add(DELETE_TOPICS, "an unknown topic").asks(names.replace("NAME", "absent"));
        add(DELETE_TOPICS, "an invalid name").asks(names.replace("NAME", "a b"));
        add(DELETE_TOPICS, "a topic twice").topic().asks("{topicNames: ['own', 'own'], topics: [{name: 'own'}, {name: 'own'}], timeoutMs: 9000}");
        add(DELETE_TOPICS, "no topics").asks("{timeoutMs: 9000}");
        add(DELETE_TOPICS, "a topic id").topic().since(byId).asks("{topics: [{topicId: '@own'}], timeoutMs: 9000}");
        add(DELETE_TOPICS, "an unknown topic id").since(byId).asks("{topics: [{topicId: '@absent'}], timeoutMs: 9000}");
        add(DELETE_TOPICS, "the zero id without a name").since(byId).asks("{topics: [{topicId: '@'}], timeoutMs: 9000}");
        add(DELETE_TOPICS, "a topic by its name and its id").topic().since(byId)
            .asks("{topics: [{name: 'own', topicId: '@own'}], timeoutMs: 9000}");
    }

    private void createPartitions() {
        extended("more partitions", "own", 3, "null");
        extended("as many partitions as there are", "own", 1, "null");
        extended("fewer partitions", "own", 0, "null");
        extended("partitions of an unknown topic", "absent", 3, "null");
        extended("partitions with an assignment", "own", 2, "[{brokerIds: [1]}]");
        extended("partitions with too few assignments", "own", 3, "[{brokerIds: [1]}]");
        extended("partitions with an assignment to an unknown broker", "own", 2, "[{brokerIds: [9]}]");
        extended("partitions with an assignment to two replicas", "own", 2, "[{brokerIds: [1, 9]}]");
        add(CREATE_PARTITIONS, "a topic twice").topic()
            .asks("{timeoutMs: 9000, topics: [{name: 'own', count: 2, assignments: null}, {name: 'own', count: 3, assignments: null}]}");
        add(CREATE_PARTITIONS, "more partitions, only to validate them").topic()
            .asks("{timeoutMs: 9000, topics: [{name: 'own', count: 2, assignments: null}], validateOnly: true}");
    }

    private void extended(String name, String topic, int count, String assignments) {
        add(CREATE_PARTITIONS, name).topic()
            .asks("{timeoutMs: 9000, topics: [{name: '" + topic + "', count: " + count + ", assignments: " + assignments + "}]}");
    }

    private void cluster() {
        add(API_VERSIONS, "of the broker").asks("{clientSoftwareName: 'differential', clientSoftwareVersion: '1.0'}");
        add(API_VERSIONS, "an invalid name of the client").since(3).asks("{clientSoftwareName: 'a b', clientSoftwareVersion: '1.0'}");
        add(API_VERSIONS, "another cluster").since(5)
            .asks("{clientSoftwareName: 'differential', clientSoftwareVersion: '1.0', clusterId: 'another', nodeId: 1}");
        add(DESCRIBE_CLUSTER, "the brokers").asks("{includeClusterAuthorizedOperations: true}");
        add(DESCRIBE_CLUSTER, "the controllers").since(1).asks("{endpointType: 2}");
        add(DESCRIBE_LOG_DIRS, "a topic").asks("{topics: [{topic: 'log', partitions: [0, 1]}]}");
        add(DESCRIBE_LOG_DIRS, "an unknown topic").asks("{topics: [{topic: 'absent', partitions: [0]}]}");
        for (int type : new int[] {0, 1, 2}) {
            add(ELECT_LEADERS, "an election of the type " + type).since(1)
                .asks("{electionType: TYPE, topicPartitions: [{topic: 'log', partitions: [0, 9]}, {topic: 'absent', partitions: [0]}]}"
                    .replace("TYPE", String.valueOf(type)));
        }
        String moved = "{topics: [{name: 'TOPIC', partitions: [{partitionIndex: 0, replicas: REPLICAS}]}]}";
        Map<String, String> replicas = new TreeMap<>(Map.of("the same broker", "[1]", "an unknown broker", "[9]", "no broker", "[]",
            "a broker twice", "[1, 1]", "nowhere, to end a move", "null"));
        replicas.forEach((name, brokers) -> add(ALTER_PARTITION_REASSIGNMENTS, "to " + name).topic()
            .asks(moved.replace("TOPIC", "own").replace("REPLICAS", brokers)));
        add(ALTER_PARTITION_REASSIGNMENTS, "of an unknown topic").asks(moved.replace("TOPIC", "absent").replace("REPLICAS", "[1]"));
        add(LIST_PARTITION_REASSIGNMENTS, "of all topics").asks("{topics: null}");
        add(LIST_PARTITION_REASSIGNMENTS, "of an unknown topic").asks("{topics: [{name: 'absent', partitionIndexes: [0]}]}");
    }
}
