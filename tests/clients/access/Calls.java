import static org.apache.kafka.common.protocol.ApiKeys.*;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;

/** The requests that both servers get, each with the permissions that it needs. */
final class Calls {
    /** Topics and groups whose names begin like this are created before the cases run, so that a case can delete its own. */
    static final String TOPIC = "doomed-topic-", GROUP = "doomed-group-";
    /** Entries for all users. */
    static final List<String> OF_EVERYONE = List.of("allow READ TOPIC public", "deny WRITE TOPIC public");
    private static final String BATCH = batch(false), TRANSACTIONAL_BATCH = batch(true);

    /**
     * A request. Each of its `ways` is a list of permissions that together allow it, like `READ TOPIC orders`. In names, `#`
     * stands for a number that is different in each case. `@orders` stands for the id of the topic `orders`.
     */
    record Call(ApiKeys api, Server.Versions versions, String request, List<List<String>> ways) {}

    private final List<Call> all = new ArrayList<>();

    static List<Call> all() {
        Calls calls = new Calls();
        calls.records();
        calls.transactions();
        calls.topics();
        calls.groups();
        calls.configurations();
        calls.cluster();
        calls.security();
        return calls.all;
    }

    private void records() {
        String produce = "acks: -1, timeoutMs: 9000, topicData: [{name: 'TOPIC', topicId: '@TOPIC', partitionData: [{index: 0, records: '";
        eachTopic(PRODUCE, 3, "{" + produce + BATCH + "'}]}]}", "WRITE TOPIC");
        // All may read this topic, and nobody may write to it.
        call(PRODUCE, 3, "{" + produce.replace("TOPIC", "public") + BATCH + "'}]}]}", "WRITE TOPIC public");
        call(METADATA, 4, "{topics: [{name: 'public', topicId: '@'}], allowAutoTopicCreation: false}", "DESCRIBE TOPIC public");
        call(PRODUCE, 3, "{transactionalId: 'pay', " + produce.replace("TOPIC", "orders") + TRANSACTIONAL_BATCH + "'}]}]}",
            "WRITE TRANSACTIONAL_ID pay, WRITE TOPIC orders");
        eachTopic(FETCH, 0, """
            {minBytes: 0, maxBytes: 999, topics: [{topic: 'TOPIC', topicId: '@TOPIC', partitions: [{partition: 0,
            currentLeaderEpoch: -1, fetchOffset: 0, lastFetchedEpoch: -1, logStartOffset: -1, partitionMaxBytes: 999}]}]}
            """, "READ TOPIC");
        eachTopic(LIST_OFFSETS, 0, """
            {replicaId: -1, topics: [{name: 'TOPIC', partitions: [{partitionIndex: 0, currentLeaderEpoch: -1, timestamp: -1}]}]}
            """, "DESCRIBE TOPIC");
        eachTopic(OFFSET_FOR_LEADER_EPOCH, 0, """
            {replicaId: -1, topics: [{topic: 'TOPIC', partitions: [{partition: 0, currentLeaderEpoch: -1, leaderEpoch: 0}]}]}
            """, "DESCRIBE TOPIC", "CLUSTER_ACTION CLUSTER");
        eachTopic(DELETE_RECORDS, 0, "{timeoutMs: 9000, topics: [{name: 'TOPIC', partitions: [{partitionIndex: 0, offset: 0}]}]}",
            "DELETE TOPIC");
        call(INIT_PRODUCER_ID, 0, "{transactionalId: null, transactionTimeoutMs: 9000}",
            "IDEMPOTENT_WRITE CLUSTER", "WRITE TOPIC orders");
        // No other request has written to this partition in a transaction.
        eachTopic(DESCRIBE_PRODUCERS, 0, "{topics: [{name: 'TOPIC', partitionIndexes: [1]}]}", "READ TOPIC");
    }

    /** The transactional id `pay` exists, but 999999 is not the id of its producer. So no request begins a transaction. */
    private void transactions() {
        String writePay = "WRITE TRANSACTIONAL_ID pay";
        call(INIT_PRODUCER_ID, 0, "{transactionalId: 'pay', transactionTimeoutMs: 9000}", writePay);
        eachTopic(ADD_PARTITIONS_TO_TXN, 0, 3, """
            {v3AndBelowTransactionalId: 'pay', v3AndBelowProducerId: 999999, v3AndBelowProducerEpoch: 0,
            v3AndBelowTopics: [{name: 'TOPIC', partitions: [0]}]}
            """, writePay + ", WRITE TOPIC");
        eachTopic(ADD_PARTITIONS_TO_TXN, 4, """
            {transactions: [{transactionalId: 'pay', producerId: 999999, producerEpoch: 0, verifyOnly: false,
            topics: [{name: 'TOPIC', partitions: [0]}]}]}
            """, "CLUSTER_ACTION CLUSTER");
        call(ADD_OFFSETS_TO_TXN, 0, "{transactionalId: 'pay', producerId: 999999, producerEpoch: 0, groupId: 'billing'}",
            writePay + ", READ GROUP billing");
        eachTopic(TXN_OFFSET_COMMIT, 0, """
            {transactionalId: 'pay', groupId: 'billing', producerId: 999999, producerEpoch: 0, topics: [{name: 'TOPIC',
            topicId: '@TOPIC', partitions: [{partitionIndex: 0, committedOffset: 0, committedLeaderEpoch: -1, committedMetadata: ''}]}]}
            """, writePay + ", READ GROUP billing, READ TOPIC");
        call(END_TXN, 0, "{transactionalId: 'pay', producerId: 999999, producerEpoch: 0, committed: true}", writePay);
        eachTopic(WRITE_TXN_MARKERS, 1, """
            {markers: [{producerId: 999999, producerEpoch: 0, transactionResult: false, coordinatorEpoch: 0, transactionVersion: 0,
            topics: [{name: 'TOPIC', partitionIndexes: [0]}]}]}
            """, "ALTER CLUSTER", "CLUSTER_ACTION CLUSTER");
        for (String id : List.of("pay", "unknown")) {
            call(DESCRIBE_TRANSACTIONS, 0, "{transactionalIds: ['" + id + "']}", "DESCRIBE TRANSACTIONAL_ID " + id);
        }
        call(LIST_TRANSACTIONS, 0, "{}", "DESCRIBE TRANSACTIONAL_ID pay");
    }

    private void topics() {
        // Before version 4, a request can't stop the server from creating a missing topic.
        eachTopic(METADATA, 4, """
            {topics: [{name: 'TOPIC', topicId: '@'}], allowAutoTopicCreation: false, includeTopicAuthorizedOperations: true}
            """, "DESCRIBE TOPIC");
        eachTopic(METADATA, 12, """
            {topics: [{name: null, topicId: '@TOPIC'}], allowAutoTopicCreation: false, includeTopicAuthorizedOperations: true}
            """, "DESCRIBE TOPIC");
        call(METADATA, 1, "{topics: null}", "DESCRIBE TOPIC orders", "DESCRIBE TOPIC orders, DESCRIBE TOPIC invoices");
        call(METADATA, 8, 10, "{topics: [], includeClusterAuthorizedOperations: true}", "DESCRIBE CLUSTER");
        call(METADATA, 1, "{topics: [{name: 'new-#', topicId: '@'}], allowAutoTopicCreation: true}",
            "DESCRIBE TOPIC new-#, CREATE TOPIC new-#", "DESCRIBE TOPIC new-#, CREATE CLUSTER");
        eachTopic(DESCRIBE_TOPIC_PARTITIONS, 0, "{topics: [{name: 'TOPIC'}]}", "DESCRIBE TOPIC");
        call(DESCRIBE_TOPIC_PARTITIONS, 0, "{topics: []}", "DESCRIBE TOPIC orders, DESCRIBE TOPIC invoices");
        eachTopic(CREATE_TOPICS, 0, """
            {topics: [{name: 'TOPIC', numPartitions: 1, replicationFactor: 1, assignments: [], configs: []}], validateOnly: true}
            """, "CREATE TOPIC", "CREATE CLUSTER", "CREATE TOPIC, DESCRIBE_CONFIGS TOPIC");
        eachTopic(CREATE_PARTITIONS, 0, "{topics: [{name: 'TOPIC', count: 9, assignments: null}], timeoutMs: 9000, validateOnly: true}",
            "ALTER TOPIC");
        String byName = "{topics: [{name: 'NAME', topicId: '@'}], topicNames: ['NAME'], timeoutMs: 9000}";
        call(DELETE_TOPICS, 0, byName.replace("NAME", "absent"), "DELETE TOPIC absent", "DELETE CLUSTER");
        call(DELETE_TOPICS, 0, byName.replace("NAME", TOPIC + "#"), "DELETE TOPIC " + TOPIC + "#", "DELETE CLUSTER");
        String byId = "{topics: [{name: null, topicId: '@NAME'}], timeoutMs: 9000}";
        call(DELETE_TOPICS, 6, byId.replace("NAME", "absent"), "DELETE TOPIC absent", "DELETE CLUSTER");
        call(DELETE_TOPICS, 6, byId.replace("NAME", TOPIC + "#"), "DELETE TOPIC " + TOPIC + "#", "DELETE CLUSTER");
    }

    private void groups() {
        eachTopic(OFFSET_COMMIT, 0, """
            {groupId: 'billing', generationIdOrMemberEpoch: -1, topics: [{name: 'TOPIC', topicId: '@TOPIC', partitions:
            [{partitionIndex: 0, committedOffset: 0, committedLeaderEpoch: -1, committedMetadata: ''}]}]}
            """, "READ GROUP billing, READ TOPIC");
        String group = "{groupId: 'GROUP', memberId: null, memberEpoch: -1, topics: TOPICS}";
        String offsets = "{groupId: 'GROUP', topics: TOPICS, groups: [" + group + "]}";
        eachTopic(OFFSET_FETCH, 0, offsets.replace("GROUP", "billing")
            .replace("TOPICS", "[{name: 'TOPIC', topicId: '@TOPIC', partitionIndexes: [0]}]"),
            "DESCRIBE GROUP billing, DESCRIBE TOPIC");
        call(OFFSET_FETCH, 2, offsets.replace("GROUP", "billing").replace("TOPICS", "null"),
            "DESCRIBE GROUP billing, DESCRIBE TOPIC orders");
        for (String name : List.of("billing", "nobody")) {
            String member = "{groupId: '" + name + "', memberId: 'm', generationId: 1";
            String read = "READ GROUP " + name, describe = "DESCRIBE GROUP " + name;
            call(FIND_COORDINATOR, 0, "{key: 'G', keyType: 0, coordinatorKeys: ['G']}".replace("G", name), describe);
            call(JOIN_GROUP, 0, member + """
                , sessionTimeoutMs: 9000, rebalanceTimeoutMs: 9000, protocolType: 'consumer', protocols: [{name: 'range', metadata: ''}]}
                """, read);
            call(SYNC_GROUP, 0, member + ", protocolType: 'consumer', protocolName: 'range', assignments: []}", read);
            call(HEARTBEAT, 0, member + "}", read);
            call(LEAVE_GROUP, 0, member + ", members: [{memberId: 'm', groupInstanceId: null, reason: null}]}", read);
            call(DESCRIBE_GROUPS, 0, "{groups: ['" + name + "'], includeAuthorizedOperations: true}", describe);
            call(CONSUMER_GROUP_DESCRIBE, 0, "{groupIds: ['" + name + "'], includeAuthorizedOperations: true}", describe);
            call(DELETE_GROUPS, 0, "{groupsNames: ['absent-" + name + "']}", "DELETE GROUP absent-" + name);
        }
        call(FIND_COORDINATOR, 1, "{key: 'pay', keyType: 1, coordinatorKeys: ['pay']}", "DESCRIBE TRANSACTIONAL_ID pay");
        // The epoch is invalid, so that nobody joins. Permissions are checked first.
        eachTopic(CONSUMER_GROUP_HEARTBEAT, 0, """
            {groupId: 'billing', memberId: 'm', memberEpoch: -3, instanceId: null, rackId: null, rebalanceTimeoutMs: 9000,
            subscribedTopicNames: ['TOPIC'], subscribedTopicRegex: null, serverAssignor: null, topicPartitions: []}
            """, "READ GROUP billing, DESCRIBE TOPIC");
        call(LIST_GROUPS, 0, "{}", "DESCRIBE GROUP billing", "DESCRIBE CLUSTER");
        call(DELETE_GROUPS, 0, "{groupsNames: ['" + GROUP + "#']}", "DELETE GROUP " + GROUP + "#");
        eachTopic(OFFSET_DELETE, 0, "{groupId: 'billing', topics: [{name: 'TOPIC', partitions: [{partitionIndex: 1}]}]}",
            "DELETE GROUP billing, READ TOPIC");
    }

    private void configurations() {
        String topic = "resourceType: 2, resourceName: 'TOPIC'";
        eachTopic(DESCRIBE_CONFIGS, 0, "{resources: [{" + topic + ", configurationKeys: ['retention.ms']}]}", "DESCRIBE_CONFIGS TOPIC");
        eachTopic(ALTER_CONFIGS, 0, "{resources: [{" + topic + ", configs: []}], validateOnly: true}", "ALTER_CONFIGS TOPIC");
        eachTopic(INCREMENTAL_ALTER_CONFIGS, 0, "{resources: [{" + topic
            + ", configs: [{name: 'retention.ms', configOperation: 1, value: null}]}], validateOnly: true}", "ALTER_CONFIGS TOPIC");
        String broker = "resourceType: 4, resourceName: '1'";
        call(DESCRIBE_CONFIGS, 0, "{resources: [{" + broker + ", configurationKeys: ['num.partitions']}]}", "DESCRIBE_CONFIGS CLUSTER");
        call(ALTER_CONFIGS, 0, "{resources: [{" + broker + ", configs: []}], validateOnly: true}", "ALTER_CONFIGS CLUSTER");
        call(INCREMENTAL_ALTER_CONFIGS, 0, "{resources: [{" + broker + ", configs: []}], validateOnly: true}", "ALTER_CONFIGS CLUSTER");
        String group = "resourceType: 32, resourceName: 'billing'";
        call(DESCRIBE_CONFIGS, 0, "{resources: [{" + group + ", configurationKeys: ['none']}]}", "DESCRIBE_CONFIGS GROUP billing");
        call(INCREMENTAL_ALTER_CONFIGS, 0, "{resources: [{" + group + ", configs: []}], validateOnly: true}", "ALTER_CONFIGS GROUP billing");
    }

    private void cluster() {
        call(UPDATE_FEATURES, 0, """
            {featureUpdates: [{feature: 'transaction.version', maxVersionLevel: 2, allowDowngrade: false, upgradeType: 1}], validateOnly: true}
            """, "ALTER CLUSTER");
        call(API_VERSIONS, 3, "{clientSoftwareName: 'access', clientSoftwareVersion: '1'}");
        call(LIST_CONFIG_RESOURCES, 0, "{}", "DESCRIBE_CONFIGS CLUSTER");
        call(DESCRIBE_CLUSTER, 0, "{includeClusterAuthorizedOperations: true}", "DESCRIBE CLUSTER");
        eachTopic(DESCRIBE_LOG_DIRS, 0, "{topics: [{topic: 'TOPIC', partitions: [0]}]}", "DESCRIBE CLUSTER");
        call(ALTER_REPLICA_LOG_DIRS, 0, "{dirs: [{path: '/absent', topics: [{name: 'orders', partitions: [0]}]}]}", "ALTER CLUSTER");
        call(DESCRIBE_QUORUM, 0, "{topics: [{topicName: '__cluster_metadata', partitions: [{partitionIndex: 0}]}]}", "DESCRIBE CLUSTER");
        call(ELECT_LEADERS, 0, "{electionType: 0, topicPartitions: [{topic: 'orders', partitions: [0]}], timeoutMs: 9000}", "ALTER CLUSTER");
        call(ALTER_PARTITION_REASSIGNMENTS, 0,
            "{timeoutMs: 9000, topics: [{name: 'orders', partitions: [{partitionIndex: 0, replicas: null}]}]}", "ALTER CLUSTER");
        call(LIST_PARTITION_REASSIGNMENTS, 0, "{timeoutMs: 9000, topics: null}", "DESCRIBE CLUSTER");
        call(UNREGISTER_BROKER, 0, "{brokerId: 99}", "ALTER CLUSTER");
        call(ADD_RAFT_VOTER, 0, "{clusterId: null, timeoutMs: 9000, voterId: 1, voterDirectoryId: '@absent', listeners: [{name: 'CONTROLLER', host: '127.0.0.1', port: 1}]}", "ALTER CLUSTER");
        call(REMOVE_RAFT_VOTER, 0, "{clusterId: null, voterId: 99, voterDirectoryId: '@absent'}", "ALTER CLUSTER");
    }

    private void security() {
        call(SASL_HANDSHAKE, 0, "{mechanism: 'PLAIN'}");
        call(SASL_AUTHENTICATE, 0, "{authBytes: ''}");
        String entry = "patternTypeFilter: 1, principalFilter: 'User:nobody', hostFilter: null, operation: 1, permissionType: 1}";
        call(DESCRIBE_ACLS, 0, "{resourceTypeFilter: 1, resourceNameFilter: null, " + entry, "DESCRIBE CLUSTER");
        call(DELETE_ACLS, 0, "{filters: [{resourceTypeFilter: 1, resourceNameFilter: null, " + entry + "]}", "ALTER CLUSTER");
        call(CREATE_ACLS, 0, """
            {creations: [{resourceType: 2, resourceName: 'created', resourcePatternType: 3, principal: 'User:created', host: '*',
            operation: 3, permissionType: 3}]}
            """, "ALTER CLUSTER");
        call(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, "{users: [{name: 'nobody'}]}", "DESCRIBE CLUSTER");
        call(ALTER_USER_SCRAM_CREDENTIALS, 0, "{deletions: [{name: 'nobody', mechanism: 1}], upsertions: []}", "ALTER CLUSTER");
        call(DESCRIBE_CLIENT_QUOTAS, 0, "{components: [{entityType: 'user', matchType: 0, match: 'nobody'}], strict: false}",
            "DESCRIBE_CONFIGS CLUSTER");
        call(ALTER_CLIENT_QUOTAS, 0, """
            {entries: [{entity: [{entityType: 'user', entityName: 'nobody'}], ops: [{key: 'producer_byte_rate', value: 1.0, remove: false}]}],
            validateOnly: true}
            """, "ALTER_CONFIGS CLUSTER");
    }

    /** A way is written as permissions with commas between them. */
    private void call(ApiKeys api, int oldest, int newest, String request, String... ways) {
        List<List<String>> permissions = Arrays.stream(ways).map(way -> List.of(way.split(", "))).toList();
        all.add(new Call(api, new Server.Versions((short) oldest, (short) newest), request, permissions));
    }

    private void call(ApiKeys api, int oldest, String request, String... ways) {
        call(api, oldest, Short.MAX_VALUE, request, ways);
    }

    /** Asks for a topic that exists, and for one that does not. `TOPIC` stands for their names. */
    private void eachTopic(ApiKeys api, int oldest, int newest, String request, String... ways) {
        for (String topic : List.of("orders", "absent")) {
            String[] named = Arrays.stream(ways).map(way -> way.replaceAll("TOPIC\\b(?! )", "TOPIC " + topic)).toArray(String[]::new);
            call(api, oldest, newest, request.replace("TOPIC", topic), named);
        }
    }

    private void eachTopic(ApiKeys api, int oldest, String request, String... ways) {
        eachTopic(api, oldest, Short.MAX_VALUE, request, ways);
    }

    private static String batch(boolean isTransactional) {
        SimpleRecord record = new SimpleRecord(System.currentTimeMillis(), new byte[1]);
        MemoryRecords records = isTransactional
            ? MemoryRecords.withTransactionalRecords(Compression.NONE, 999999, (short) 0, 0, record)
            : MemoryRecords.withRecords(Compression.NONE, record);
        byte[] bytes = new byte[records.sizeInBytes()];
        records.buffer().get(bytes);
        return Base64.getEncoder().encodeToString(bytes);
    }
}
