"""Transactions: records that are committed, aborted or left open, and offsets that are committed with them."""

import time

import pytest
from confluent_kafka import OFFSET_INVALID, KafkaError, KafkaException, TopicPartition

from conftest import PATIENCE, eventually, fresh, poll_records, poll_values, producer, send_ok

TIMEOUT_SECONDS = 3


def transactional(transactional_id=None, **config):
    # Longer than the patience, so that no test passes because a transaction has timed out.
    config.setdefault("transaction_timeout_ms", 600_000)
    client = producer(transactional_id=transactional_id or fresh("txn"), **config)
    client.init_transactions(PATIENCE)
    return client


@pytest.fixture
def read(make_consumer):
    """The first values of a topic, in some order of the partitions."""

    def read(topic, count, isolation_level):
        consumer = make_consumer(isolation_level=isolation_level)
        consumer.subscribe([topic])
        return sorted(poll_values(consumer, count))

    return read


def test_only_committed_records_are_read_committed(make_topic, read):
    topic = make_topic(partitions=3)
    client = transactional()
    for end, values in [(client.abort_transaction, b"abc"), (client.commit_transaction, b"def")]:
        client.begin_transaction()
        for partition in range(3):
            client.produce(topic, values[partition : partition + 1], partition=partition)
        # An abort drops what was not sent yet.
        assert client.flush(PATIENCE) == 0
        end(PATIENCE)
    assert read(topic, 3, "read_committed") == [b"d", b"e", b"f"]
    assert read(topic, 6, "read_uncommitted") == [b"a", b"b", b"c", b"d", b"e", b"f"]


def test_offsets_are_committed_with_the_records(make_topic, make_consumer, read):
    source, target, group = make_topic(), make_topic(), fresh("group")
    send_ok(source, [{"value": b"%d" % i} for i in range(10)])
    consumer = make_consumer(group)
    consumer.subscribe([source])
    client = transactional()

    def committed():
        """The offset, once no transaction is pending: the end of one is acknowledged before it reaches the group."""

        def settled():
            (found,) = consumer.committed([TopicPartition(source, 0)], PATIENCE)
            return found.error is None and [found.offset]

        return eventually(settled, "a settled offset")[0]

    def transform(count, end):
        client.begin_transaction()
        for message in poll_records(consumer, count):
            client.produce(target, message.value() * 2)
        positions = consumer.position(consumer.assignment())
        client.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), PATIENCE)
        end(PATIENCE)

    transform(7, client.abort_transaction)
    assert committed() == OFFSET_INVALID
    consumer.seek(TopicPartition(source, 0, 0))
    transform(4, client.commit_transaction)
    assert committed() == 4
    transform(6, client.commit_transaction)
    assert committed() == 10
    assert read(target, 10, "read_committed") == [b"%d%d" % (i, i) for i in range(10)]


def test_a_second_producer_fences_the_first(make_topic, read):
    topic, name = make_topic(), fresh("txn")
    first = transactional(name)
    first.begin_transaction()
    first.produce(topic, b"first")
    assert first.flush(PATIENCE) == 0
    second = transactional(name)
    with pytest.raises(KafkaException) as fenced:
        first.commit_transaction(PATIENCE)
    assert fenced.value.args[0].code() == KafkaError._FENCED
    second.begin_transaction()
    second.produce(topic, b"second")
    second.commit_transaction(PATIENCE)
    assert read(topic, 1, "read_committed") == [b"second"]


def test_an_open_transaction_holds_readers_up_until_its_timeout(make_topic, read):
    topic = make_topic()
    began = time.monotonic()
    client = transactional(transaction_timeout_ms=TIMEOUT_SECONDS * 1000)
    client.begin_transaction()
    client.produce(topic, b"open")
    assert client.flush(PATIENCE) == 0
    send_ok(topic, [{"value": b"later"}])
    assert read(topic, 2, "read_uncommitted") == [b"later", b"open"]
    assert read(topic, 1, "read_committed") == [b"later"]
    # This deadline is the assertion: the default timeout is 60 s.
    assert TIMEOUT_SECONDS < time.monotonic() - began < 55
