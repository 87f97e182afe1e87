import static org.apache.kafka.common.protocol.ApiKeys.*;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.protocol.Errors;

/**
 * What all cases can read:
 * <ul>
 * <li>`log`: partition 0 has the offsets 2 to 7. Those below 5 are of the leader epoch 0, and the others of `$leaderEpoch`, because
 * both servers have been restarted. Partition 1 is empty.
 * <li>`ledger`: a transaction that is committed (offsets 0 and 1, and its marker), one that is aborted (3, 4), one that is open
 * (6), and a record without a transaction (7).
 * <li>`shared`: a topic that transactions write to, where offsets don't matter.
 * <li>`deleted`: a topic that has been deleted. Its id is known.
 * <li>`absent`: a topic that never was.
 * </ul>
 */
final class Shared {
    private static final String IN_LEDGER = "{transactionalId: 'ledger', acks: -1, timeoutMs: 9000, topicData: [{name: 'ledger', partitionData: "
        + "[{index: 0, records: [{producerId: '$producerId', producerEpoch: '$producerEpoch', isTransactional: true, COUNTS}]}]}]}";
    private static final String ADD_LEDGER = "{v3AndBelowTransactionalId: 'ledger', v3AndBelowProducerId: '$producerId', "
        + "v3AndBelowProducerEpoch: '$producerEpoch', v3AndBelowTopics: [{name: 'ledger', partitions: [0]}]}";
    private static final String END = "{transactionalId: 'ledger', producerId: '$producerId', producerEpoch: '$producerEpoch', committed: ";

    /** A server that has just started may need it. */
    private static final long PATIENCE_MS = 1000 * Integer.parseInt(System.getenv("PATIENCE_SECONDS"));

    private Shared() {}

    /** Creates what has to be there before the servers are restarted. */
    static void beforeRestart(Server server) throws IOException, InterruptedException {
        createTopics(server, List.of(topic("log", 2, "")));
        prepare(server, new Case(PRODUCE, "the first epoch of the log")
            .first(FIND_COORDINATOR, 3, "{key: 'any'}")
            .first(FIND_COORDINATOR, 3, "{key: 'ledger', keyType: 1}")
            .first(PRODUCE, 9, produce("log", "{count: 3}"))
            .first(PRODUCE, 9, produce("log", "{count: 2, timestamp: " + (Batches.TIME_MS + 1000) + "}")));
    }

    /** Creates the rest, and the topics of the cases. Returns what all cases know. */
    static Memory create(Server server, List<Runner.Run> runs) throws IOException, InterruptedException {
        List<String> own = runs.stream().filter(run -> run.of().topicConfigs != null)
            .map(run -> topic(Requests.OWN + "-" + run.number(), 1, run.of().topicConfigs)).toList();
        List<String> topics = new ArrayList<>(List.of(topic("ledger", 1, ""), topic("shared", 1, ""), topic("deleted", 1, "")));
        topics.addAll(own);
        Memory shared = new Memory();
        shared.learn("leaderEpoch", createTopics(server, topics).findValue("leaderEpoch"));
        prepare(server, new Case(PRODUCE, "what cases share")
            .first(DELETE_TOPICS, 5, "{topicNames: ['deleted'], timeoutMs: 9000}")
            .until(METADATA, 9, "{topics: [{name: 'deleted'}], allowAutoTopicCreation: false}", "\"errorCode\":3")
            .first(PRODUCE, 9, produce("log", "{count: 3, timestamp: " + (Batches.TIME_MS + 500) + "}"))
            .first(DELETE_RECORDS, 1, "{timeoutMs: 9000, topics: [{name: 'log', partitions: [{partitionIndex: 0, offset: 2}]}]}")
            .first(OFFSET_COMMIT, 8, "{groupId: 'any', topics: [{name: 'log', partitions: [{partitionIndex: 0}]}]}")
            .first(INIT_PRODUCER_ID, 4, "{transactionalId: 'ledger', transactionTimeoutMs: 900000}")
            .first(ADD_PARTITIONS_TO_TXN, 3, ADD_LEDGER)
            .first(PRODUCE, 11, IN_LEDGER.replace("COUNTS", "count: 2"))
            .first(END_TXN, 4, END + "true}")
            .first(ADD_PARTITIONS_TO_TXN, 3, ADD_LEDGER)
            .first(PRODUCE, 11, IN_LEDGER.replace("COUNTS", "count: 2, baseSequence: 2"))
            .first(END_TXN, 4, END + "false}")
            .first(ADD_PARTITIONS_TO_TXN, 3, ADD_LEDGER)
            .first(PRODUCE, 11, IN_LEDGER.replace("COUNTS", "baseSequence: 4"))
            .first(PRODUCE, 9, produce("ledger", "{}")));
        return shared;
    }

    /** Returns a request that writes these batches to partition 0. */
    static String produce(String topic, String batches) {
        return "{acks: -1, timeoutMs: 9000, topicData: [{name: 'TOPIC', topicId: '@TOPIC', partitionData: [{index: 0, records: ["
            .replace("TOPIC", topic) + batches + "]}]}]}";
    }

    private static void prepare(Server server, Case one) throws IOException, InterruptedException {
        try (Runner runner = new Runner(server, new Memory(), PATIENCE_MS)) {
            String problem = runner.run(new Runner.Run(one, Map.of(), 0)).problem();
            if (problem != null) {
                throw new IOException(server.name + " has no " + one.name + ": " + problem);
            }
        }
    }

    private static String topic(String name, int partitions, String configs) {
        return "{name: '" + name + "', numPartitions: " + partitions + ", replicationFactor: 1, assignments: [], configs: [" + configs + "]}";
    }

    /** Creates topics with a partition 0. Returns the description of `log` when all partitions can be used. */
    private static JsonNode createTopics(Server server, List<String> topics) throws IOException, InterruptedException {
        ArrayNode all = Json.array(), partitions = Json.array();
        for (String topic : topics) {
            all.add(Json.parse(topic));
            partitions.add(Json.parse("{partitions: [{partitionIndex: 0, timestamp: -1}]}"));
            ((ObjectNode) partitions.get(partitions.size() - 1)).set("name", all.get(all.size() - 1).get("name"));
        }
        try (Server.Connection admin = server.new Connection(Server.ADMIN)) {
            server.createTopics(admin, all);
            JsonNode offsets = Json.object().put("replicaId", -1).set("topics", partitions);
            server.until("partitions", () -> admin.call(LIST_OFFSETS, (short) 3, offsets).findValues("errorCode").stream()
                .allMatch(code -> code.asInt() == Errors.NONE.code()));
            return admin.call(METADATA, (short) 9, "{topics: [{name: 'log'}]}");
        }
    }
}
