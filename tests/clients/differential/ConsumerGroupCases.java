import static org.apache.kafka.common.protocol.ApiKeys.*;

import org.apache.kafka.common.protocol.ApiKeys;

/** Requests about groups of the consumer protocol. Each server chooses its epochs and intervals, so no case depends on them. */
final class ConsumerGroupCases extends CaseList {
    private static final String JOIN = "{groupId: 'own', memberId: 'first', memberEpoch: 0, rebalanceTimeoutMs: 30000, "
        + "subscribedTopicNames: ['log'], topicPartitions: []}";
    private static final String COMMIT = "{groupId: 'own', memberId: MEMBER, generationIdOrMemberEpoch: EPOCH, topics: [{name: 'log', "
        + "topicId: '@log', partitions: [{partitionIndex: 0, committedOffset: 4}]}]}";

    ConsumerGroupCases() {
        badHeartbeats();
        for (String state : new String[] {"joined", "empty"}) {
            otherRequests(state);
        }
        add(CONSUMER_GROUP_DESCRIBE, "an unknown group").asks("{groupIds: ['own']}");
        add(CONSUMER_GROUP_DESCRIBE, "no groups").asks("{groupIds: []}");
        add(CONSUMER_GROUP_DESCRIBE, "a classic group").first(OFFSET_COMMIT, 8, commit("''", -1)).asks("{groupIds: ['own']}");
    }

    private static String commit(String member, int epoch) {
        return COMMIT.replace("MEMBER", member).replace("EPOCH", Integer.toString(epoch));
    }

    private static String with(String field, String request) {
        return "{" + field + ", " + request.substring(1);
    }

    private Case in(String state, ApiKeys api, String name) {
        Case one = add(api, state + " consumer group, " + name).first(CONSUMER_GROUP_HEARTBEAT, 1, JOIN);
        return state.equals("joined") ? one : one.first(CONSUMER_GROUP_HEARTBEAT, 1, "{groupId: 'own', memberId: 'first', memberEpoch: -1}");
    }

    private void badHeartbeats() {
        ApiKeys api = CONSUMER_GROUP_HEARTBEAT;
        add(api, "an empty group id").asks(JOIN.replace("'own'", "''"));
        add(api, "an empty member id").since(1).asks(JOIN.replace("'first'", "''"));
        add(api, "an empty instance id").asks(with("instanceId: ''", JOIN));
        add(api, "a join without a rebalance timeout").asks(JOIN.replace("30000", "-1"));
        add(api, "a join without a subscription").asks(JOIN.replace("['log']", "null"));
        add(api, "a join with partitions").asks(JOIN.replace("[]", "[{topicId: '@log', partitions: [0]}]"));
        add(api, "an unknown assignor").asks(with("serverAssignor: 'fairest'", JOIN));
        add(api, "an invalid pattern").since(1).asks(with("subscribedTopicRegex: '(unclosed'", JOIN));
        add(api, "an epoch below -2").asks("{groupId: 'own', memberId: 'first', memberEpoch: -3}");
        add(api, "a static leave without an instance id").asks("{groupId: 'own', memberId: 'first', memberEpoch: -2}");
        add(api, "an unknown group").asks("{groupId: 'own', memberId: 'first', memberEpoch: 1}");
        in("joined", api, "a later epoch").asks("{groupId: 'own', memberId: 'first', memberEpoch: 99}");
        in("joined", api, "an unknown member").asks("{groupId: 'own', memberId: 'nobody', memberEpoch: 1}");
        add(api, "an instance id that is in use").first(api, 1, with("instanceId: 'one'", JOIN))
            .asks(with("instanceId: 'one'", JOIN.replace("'first'", "'second'")));
    }

    private void otherRequests(String state) {
        in(state, DESCRIBE_GROUPS, "described as a classic one").asks("{groups: ['own']}");
        in(state, DELETE_GROUPS, "deleted").asks("{groupsNames: ['own']}");
        in(state, LIST_GROUPS, "listed by its type").since(5).mayDiffer("groupState").asks("{typesFilter: ['consumer']}");
        in(state, LIST_GROUPS, "not listed as a classic one").since(5).asks("{typesFilter: ['classic']}");
        in(state, OFFSET_COMMIT, "from nobody").asks(commit("''", -1));
        in(state, OFFSET_COMMIT, "from an unknown member").asks(commit("'nobody'", 1));
        in(state, OFFSET_COMMIT, "in a later epoch").asks(commit("'first'", 99));
        in(state, OFFSET_FETCH, "in a later epoch").since(9)
            .asks("{groups: [{groupId: 'own', topics: null, memberId: 'first', memberEpoch: 99}]}");
        in(state, OFFSET_DELETE, "of its topic").asks("{groupId: 'own', topics: [{name: 'log', partitions: [{partitionIndex: 0}]}]}");
        in(state, HEARTBEAT, "from an unknown member").asks("{groupId: 'own', memberId: 'nobody', generationId: 1}");
    }
}
