import static org.apache.kafka.common.protocol.ApiKeys.*;

import java.util.List;
import org.apache.kafka.common.protocol.ApiKeys;

/** Requests about transactions, in each state that a transaction can have. The newest versions are those of transactions v2. */
final class TransactionCases extends CaseList {
    /** A request's fields for the producer that sends it. */
    private record Sender(String name, String producerId, String producerEpoch) {}

    private static final List<Sender> SENDERS = List.of(
        new Sender("its producer", "'$producerId'", "'$producerEpoch'"),
        new Sender("another producer", "999999", "'$producerEpoch'"),
        new Sender("an older epoch", "'$producerId'", "'$old.producerEpoch'"),
        new Sender("a later epoch", "'$producerId'", "99"));
    private static final List<Sender> STRANGERS = List.of(new Sender("a producer", "999999", "0"));
    private static final String PRODUCER = "transactionalId: 'own', producerId: ID, producerEpoch: EPOCH";
    private static final String ADD_PARTITIONS = "{v3AndBelowTransactionalId: 'own', v3AndBelowProducerId: ID, "
        + "v3AndBelowProducerEpoch: EPOCH, v3AndBelowTopics: [{name: 'shared', partitions: [0]}]}";
    private static final String ADD_OFFSETS = "{" + PRODUCER + ", groupId: 'own'}";
    private static final String COMMIT_OFFSETS = "{" + PRODUCER + ", groupId: 'own', topics: [{name: 'log', topicId: '@log', partitions: "
        + "[{partitionIndex: 0, committedOffset: 4, committedMetadata: 'here'}]}]}";
    private static final String COMMIT = "{" + PRODUCER + ", committed: true}", ABORT = "{" + PRODUCER + ", committed: false}";
    private static final String INIT = "{transactionalId: 'own', transactionTimeoutMs: 60000}";
    /** From this version on, a producer can continue after an error. */
    private static final int INIT_CURRENT = 3;

    TransactionCases() {
        inEachState();
        afterTimeout();
        whole();
        init();
        invalid();
        offsets();
        markers();
    }

    private static String from(Sender sender, String request) {
        return request.replace("ID", sender.producerId).replace("EPOCH", sender.producerEpoch);
    }

    private static String own(String request) {
        return from(SENDERS.get(0), request);
    }

    /** Returns a request that writes a record to the topic in the transaction. */
    private static String write(String topic) {
        return Shared.produce(topic, "{producerId: ID, producerEpoch: EPOCH, isTransactional: true}")
            .replace("{acks", "{transactionalId: 'own', acks");
    }

    /** Prepares a case whose transaction has this state. */
    private Case in(String state, ApiKeys api, String name) {
        Case one = add(api, state + " transaction, " + name);
        if (state.equals("unknown")) {
            return one;
        }
        // The second request raises the epoch.
        one.first(INIT_PRODUCER_ID, INIT).first(INIT_PRODUCER_ID, INIT);
        if (!state.equals("empty")) {
            one.first(ADD_PARTITIONS_TO_TXN, own(ADD_PARTITIONS)).first(PRODUCE, own(write("shared")));
        }
        if (state.equals("committed") || state.equals("aborted")) {
            // The markers are written after the answer.
            one.first(END_TXN, own(state.equals("committed") ? COMMIT : ABORT))
                .until(DESCRIBE_TRANSACTIONS, 0, "{transactionalIds: ['own']}", "Complete");
        }
        return one;
    }

    private void inEachState() {
        for (String state : List.of("unknown", "empty", "ongoing", "committed", "aborted")) {
            for (Sender sender : state.equals("unknown") ? STRANGERS : SENDERS) {
                String by = "from " + sender.name;
                in(state, ADD_PARTITIONS_TO_TXN, by).asks(from(sender, ADD_PARTITIONS));
                in(state, ADD_OFFSETS_TO_TXN, by).asks(from(sender, ADD_OFFSETS));
                in(state, TXN_OFFSET_COMMIT, by).asks(from(sender, COMMIT_OFFSETS));
                in(state, PRODUCE, by).topic().asks(from(sender, write("own")));
                in(state, END_TXN, "commit " + by).asks(from(sender, COMMIT));
                in(state, END_TXN, "abort " + by).asks(from(sender, ABORT));
                in(state, INIT_PRODUCER_ID, "continue " + by).since(INIT_CURRENT)
                    .asks(from(sender, "{" + PRODUCER + ", transactionTimeoutMs: 60000}"));
            }
            in(state, INIT_PRODUCER_ID, "a new producer").asks(INIT);
            in(state, DESCRIBE_TRANSACTIONS, "a transaction").asks("{transactionalIds: ['own']}");
            in(state, LIST_TRANSACTIONS, "all transactions").asks("{}");
        }
    }

    /** Prepares a case whose transaction has timed out. If `isReplaced`, a new producer has started since. */
    private Case timedOut(boolean isReplaced, ApiKeys api, String name) {
        // One request begins the transaction, because a second one could come after the timeout.
        Case one = add(api, "transaction that has timed out, " + name + (isReplaced ? ", after a new producer" : "")).topic()
            .first(INIT_PRODUCER_ID, INIT.replace("60000", "100"))
            .first(ADD_PARTITIONS_TO_TXN, 3, own(ADD_PARTITIONS).replace("shared", "own"))
            .until(DESCRIBE_TRANSACTIONS, 0, "{transactionalIds: ['own']}", "CompleteAbort");
        return isReplaced ? one.first(INIT_PRODUCER_ID, INIT) : one;
    }

    /** The producer still has its first epoch. */
    private void afterTimeout() {
        Sender late = new Sender("the late producer", "'$producerId'", "0");
        String resume = from(late, "{" + PRODUCER + ", transactionTimeoutMs: 60000}");
        for (boolean isReplaced : new boolean[] {false, true}) {
            timedOut(isReplaced, ADD_PARTITIONS_TO_TXN, "another partition").asks(from(late, ADD_PARTITIONS));
            timedOut(isReplaced, ADD_OFFSETS_TO_TXN, "a group").asks(from(late, ADD_OFFSETS));
            timedOut(isReplaced, TXN_OFFSET_COMMIT, "offsets").asks(from(late, COMMIT_OFFSETS));
            timedOut(isReplaced, PRODUCE, "records for its partition").asks(from(late, write("own")));
            timedOut(isReplaced, PRODUCE, "records for another partition").asks(from(late, write("shared")));
            timedOut(isReplaced, END_TXN, "commit").asks(from(late, COMMIT));
            timedOut(isReplaced, END_TXN, "abort, twice").asks(from(late, ABORT)).asks(from(late, ABORT));
            timedOut(isReplaced, INIT_PRODUCER_ID, "continue, twice").since(INIT_CURRENT).asks(resume).asks(resume);
        }
        timedOut(false, INIT_PRODUCER_ID, "the next transaction").since(INIT_CURRENT).asks(resume)
            .first(ADD_PARTITIONS_TO_TXN, own(ADD_PARTITIONS).replace("shared", "own"))
            .asks(PRODUCE, own(write("own"))).asks(END_TXN, own(COMMIT));
    }

    /** All answers to the requests of a client that writes to a partition and commits offsets, twice. */
    private void whole() {
        for (String end : List.of(COMMIT, ABORT)) {
            Case one = add(END_TXN, end.equals(COMMIT) ? "two whole transactions" : "two whole transactions that are aborted").topic();
            for (int transaction = 0; transaction < 2; transaction++) {
                one.asks(INIT_PRODUCER_ID, INIT)
                    .first(ADD_PARTITIONS_TO_TXN, own(ADD_PARTITIONS).replace("shared", "own"))
                    .asks(PRODUCE, own(write("own")))
                    .first(ADD_OFFSETS_TO_TXN, own(ADD_OFFSETS))
                    .asks(TXN_OFFSET_COMMIT, own(COMMIT_OFFSETS))
                    .asks(own(end));
            }
            // Each transaction has a record and a marker. The markers are written after the answer.
            String offset = "{replicaId: -1, isolationLevel: 1, topics: [{name: 'own', partitions: [{partitionIndex: 0, timestamp: -1}]}]}";
            String offsets = "{groupId: 'own', topics: [{name: 'log', partitionIndexes: [0]}], requireStable: true}";
            one.until(LIST_OFFSETS, 2, offset, "\"offset\":4").until(OFFSET_FETCH, 7, offsets, "\"errorCode\":0}]")
                .asks(FETCH, """
                    {maxBytes: 99999, isolationLevel: 1, topics: [{topic: 'own', topicId: '@own', partitions: [{partition: 0,
                    partitionMaxBytes: 99999}]}]}
                    """)
                .asks(OFFSET_FETCH, 7, offsets);
        }
    }

    private void init() {
        add(INIT_PRODUCER_ID, "no transactional id").asks("{transactionalId: null, transactionTimeoutMs: 60000}");
        add(INIT_PRODUCER_ID, "no transactional id, and no timeout").asks("{transactionalId: null, transactionTimeoutMs: 0}");
        add(INIT_PRODUCER_ID, "an empty transactional id").asks("{transactionalId: '', transactionTimeoutMs: 60000}");
        for (int timeout : new int[] {-1, 0, 1, 900000, 900001}) {
            add(INIT_PRODUCER_ID, "a timeout of " + timeout + " ms").asks("{transactionalId: 'own', transactionTimeoutMs: " + timeout + "}");
        }
        add(INIT_PRODUCER_ID, "a producer without its epoch").since(INIT_CURRENT)
            .asks("{transactionalId: 'own', transactionTimeoutMs: 60000, producerId: 5, producerEpoch: -1}");
        add(INIT_PRODUCER_ID, "an epoch without its producer").since(INIT_CURRENT)
            .asks("{transactionalId: 'own', transactionTimeoutMs: 60000, producerId: -1, producerEpoch: 5}");
        add(INIT_PRODUCER_ID, "an idempotent producer that continues").since(INIT_CURRENT)
            .asks("{transactionalId: null, transactionTimeoutMs: 60000, producerId: 5, producerEpoch: 1}");
    }

    private void invalid() {
        in("empty", ADD_PARTITIONS_TO_TXN, "an unknown topic beside a known one").asks(own(ADD_PARTITIONS)
            .replace("[{name: 'shared'", "[{name: 'absent', partitions: [0]}, {name: 'shared'"));
        in("empty", ADD_PARTITIONS_TO_TXN, "an unknown partition").asks(own(ADD_PARTITIONS).replace("[0]", "[0, 9]"));
        in("empty", ADD_PARTITIONS_TO_TXN, "an internal topic").asks(own(ADD_PARTITIONS).replace("shared", "__consumer_offsets"));
        in("empty", ADD_PARTITIONS_TO_TXN, "no topics").asks(own(ADD_PARTITIONS).replace("{name: 'shared', partitions: [0]}", ""));
        for (boolean verifies : new boolean[] {true, false}) {
            String request = own("{transactions: [{" + PRODUCER + ", verifyOnly: " + verifies + ", topics: [{name: 'shared', partitions: [0]}]}]}");
            String name = verifies ? "a broker that verifies a partition" : "a broker that adds a partition";
            in("empty", ADD_PARTITIONS_TO_TXN, name).asks(ADD_PARTITIONS_TO_TXN, 5, request);
            in("ongoing", ADD_PARTITIONS_TO_TXN, name).asks(ADD_PARTITIONS_TO_TXN, 5, request);
        }
        for (ApiKeys api : List.of(ADD_OFFSETS_TO_TXN, TXN_OFFSET_COMMIT)) {
            String request = own(api == ADD_OFFSETS_TO_TXN ? ADD_OFFSETS : COMMIT_OFFSETS);
            in("empty", api, "an empty group id").asks(request.replace("groupId: 'own'", "groupId: ''"));
        }
        for (ApiKeys api : List.of(ADD_OFFSETS_TO_TXN, END_TXN)) {
            String request = api == ADD_OFFSETS_TO_TXN ? ADD_OFFSETS : COMMIT;
            add(api, "an empty transactional id").asks(from(STRANGERS.get(0), request).replace("transactionalId: 'own'", "transactionalId: ''"));
        }
        in("ongoing", PRODUCE, "records without the transactional id").topic()
            .asks(own(write("own")).replace("transactionalId: 'own'", "transactionalId: null"));
        in("ongoing", PRODUCE, "records outside of the transaction").topic()
            .asks(own(write("own")).replace("isTransactional: true", "count: 1"));
        in("ongoing", PRODUCE, "records outside of the transaction, in one of its partitions")
            .asks(own(write("shared")).replace("isTransactional: true", "baseSequence: 1"));
        in("ongoing", PRODUCE, "a skipped sequence")
            .asks(own(write("shared")).replace("isTransactional: true", "isTransactional: true, baseSequence: 5"));
        add(DESCRIBE_TRANSACTIONS, "an empty transactional id").asks("{transactionalIds: ['']}");
        in("ongoing", LIST_TRANSACTIONS, "those of a state").asks("{stateFilters: ['Ongoing']}");
        in("ongoing", LIST_TRANSACTIONS, "those of an unknown state").asks("{stateFilters: ['Tired', 'Empty']}");
        in("ongoing", LIST_TRANSACTIONS, "those of a producer").asks("{producerIdFilters: ['$producerId', 999999]}");
        in("ongoing", LIST_TRANSACTIONS, "those that have been open for long").since(1).asks("{durationFilter: 600000}");
        in("ongoing", LIST_TRANSACTIONS, "those with a pattern").since(2).asks("{transactionalIdPattern: 'ow.*'}");
        in("ongoing", LIST_TRANSACTIONS, "those with an invalid pattern").since(2).asks("{transactionalIdPattern: '(('}");
    }

    private void offsets() {
        String pending = "{groupId: 'own', topics: [{name: 'log', partitionIndexes: [0]}], groups: [{groupId: 'own', topics: "
            + "[{name: 'log', topicId: '@log', partitionIndexes: [0]}]}], requireStable: STABLE}";
        for (boolean stable : new boolean[] {true, false}) {
            in("ongoing", OFFSET_FETCH, stable ? "stable offsets" : "offsets that may be unstable").since(7)
                .first(ADD_OFFSETS_TO_TXN, own(ADD_OFFSETS)).first(TXN_OFFSET_COMMIT, own(COMMIT_OFFSETS))
                .asks(pending.replace("STABLE", String.valueOf(stable)));
        }
        String member = own(COMMIT_OFFSETS).replace("groupId: 'own'", "groupId: 'own', memberId: 'nobody', generationIdOrMemberEpoch: 5");
        for (String change : List.of("an unknown member", "an unknown topic", "an unknown partition", "metadata that is too long")) {
            Case one = in("ongoing", TXN_OFFSET_COMMIT, change).first(ADD_OFFSETS_TO_TXN, own(ADD_OFFSETS));
            switch (change) {
                case "an unknown member" -> one.since(3).asks(member);
                case "an unknown topic" -> one.asks(own(COMMIT_OFFSETS).replace("log", "absent"));
                case "an unknown partition" -> one.asks(own(COMMIT_OFFSETS).replace("partitionIndex: 0", "partitionIndex: 9"));
                default -> one.asks(own(COMMIT_OFFSETS).replace("here", "x".repeat(5000)));
            }
        }
    }

    /** What an administrator sends to end a transaction in one partition. */
    private void markers() {
        String marker = "{markers: [{producerId: ID, producerEpoch: EPOCH, transactionResult: false, coordinatorEpoch: 0, "
            + "topics: [{name: 'shared', partitionIndexes: [0]}]}]}";
        for (Sender sender : SENDERS) {
            in("ongoing", WRITE_TXN_MARKERS, "abort for " + sender.name).asks(from(sender, marker));
        }
        in("ongoing", WRITE_TXN_MARKERS, "an unknown topic").asks(own(marker).replace("shared", "absent"));
        in("ongoing", WRITE_TXN_MARKERS, "an old coordinator").asks(own(marker).replace("coordinatorEpoch: 0", "coordinatorEpoch: -1"));
        in("ongoing", DESCRIBE_PRODUCERS, "its producers").topic().first(ADD_PARTITIONS_TO_TXN, own(ADD_PARTITIONS).replace("shared", "own"))
            .first(PRODUCE, own(write("own"))).asks("{topics: [{name: 'own', partitionIndexes: [0]}]}");
    }
}
