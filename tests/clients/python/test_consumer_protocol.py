"""Groups of the consumer protocol (KIP-848)."""

import pytest
from confluent_kafka import ConsumerGroupState, ConsumerGroupType, KafkaException
from test_groups import assigned, settle, split_evenly

from conftest import eventually, fresh, poll_values, send_ok

# This deadline is an assertion: a member that leaves is gone before its session of 45 s would end.
LEAVE_SECONDS = 30


@pytest.mark.parametrize("assignor", ["uniform", "range"])
def test_members_share_the_partitions_and_their_records(admin, make_topic, make_consumer, assignor):
    topic, group = make_topic(partitions=4), fresh("group")
    one, two = (
        make_consumer(group, group_protocol="consumer", group_remote_assignor=assignor, client_id=name)
        for name in ("one", "two")
    )
    one.subscribe([topic])
    settle(split_evenly(4, 1), one)
    two.subscribe([topic])
    settle(split_evenly(4, 2), one, two)

    described = admin.describe_consumer_groups([group])[group].result()
    assert (described.type, described.partition_assignor) == (ConsumerGroupType.CONSUMER, assignor)
    owned = {of.client_id: sorted(at.partition for at in of.assignment.topic_partitions) for of in described.members}
    assert owned == {"one": assigned(one), "two": assigned(two)}

    send_ok(topic, [{"value": b"%d" % i, "partition": i % 4} for i in range(40)])
    for member in (one, two):
        assert sorted(map(int, poll_values(member, 20))) == [i for i in range(40) if i % 4 in assigned(member)]
    two.commit(asynchronous=False)
    two.close()
    settle(split_evenly(4, 1), one, within=LEAVE_SECONDS)
    send_ok(topic, [{"value": b"%d" % i, "partition": i % 4} for i in range(40, 48)])
    assert sorted(map(int, poll_values(one, 8))) == list(range(40, 48))


def test_the_broker_matches_a_pattern(make_topic, make_consumer):
    first, other, second = make_topic(), make_topic(), make_topic()
    for topic in (first, other, second):
        send_ok(topic, [{"value": topic.encode()}])
    consumer = make_consumer(group_protocol="consumer")
    consumer.subscribe([f"^({first}|{second})"])
    assert sorted(poll_values(consumer, 2)) == sorted([first.encode(), second.encode()])
    assert {partition.topic for partition in consumer.assignment()} == {first, second}


def test_a_group_is_listed_by_its_type_and_deleted_when_it_is_empty(admin, make_topic, make_consumer):
    topic, group = make_topic(), fresh("group")

    def states(kind):
        return [of.state for of in admin.list_consumer_groups(types={kind}).result().valid if of.group_id == group]

    consumer = make_consumer(group, group_protocol="consumer")
    consumer.subscribe([topic])
    settle(split_evenly(1, 1), consumer)
    assert states(ConsumerGroupType.CONSUMER) == [ConsumerGroupState.STABLE]
    assert states(ConsumerGroupType.CLASSIC) == []
    with pytest.raises(KafkaException, match="NON_EMPTY_GROUP"):
        admin.delete_consumer_groups([group])[group].result()
    consumer.close()
    eventually(
        lambda: states(ConsumerGroupType.CONSUMER) == [ConsumerGroupState.EMPTY], "an empty group", LEAVE_SECONDS
    )
    admin.delete_consumer_groups([group])[group].result()
    assert states(ConsumerGroupType.CONSUMER) == []
