"""kafka-python, which does without librdkafka: transactions in its own implementation, on both sides."""

import time

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import ProducerFencedError
from kafka.structs import OffsetAndMetadata

from conftest import PATIENCE, connection, eventually, fresh

TIMEOUT_SECONDS = 3
# Its names for the settings of librdkafka.
NAMES = {
    "bootstrap.servers": "bootstrap_servers",
    "security.protocol": "security_protocol",
    "ssl.ca.location": "ssl_cafile",
    "sasl.mechanisms": "sasl_mechanism",
    "sasl.username": "sasl_plain_username",
    "sasl.password": "sasl_plain_password",
}


def settings():
    return {NAMES[name]: value for name, value in connection().items() if name in NAMES}


@pytest.fixture
def transactional():
    producers = []

    def make(transactional_id=None, **config):
        client = KafkaProducer(transactional_id=transactional_id or fresh("txn"), **settings(), **config)
        producers.append(client)
        client.init_transactions()
        return client

    yield make
    for client in producers:
        client.close(timeout=1)


@pytest.fixture
def consume():
    """Starts a consumer. It reads a number of values, in some order of the partitions."""
    consumers = []

    def start(topic, isolation_level, group=None):
        consumer = KafkaConsumer(
            topic,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            isolation_level=isolation_level,
            **settings(),
        )
        consumers.append(consumer)
        # Without metadata, it joins its group twice, and loses the second assignment if a poll times out meanwhile.
        assert consumer.partitions_for_topic(topic)
        return consumer

    yield start
    for consumer in consumers:
        consumer.close()


def take(consumer, count):
    values = []

    def complete():
        for records in consumer.poll(timeout_ms=200, max_records=count - len(values)).values():
            values.extend(record.value for record in records)
        return len(values) == count

    eventually(complete, f"{count} records")
    return sorted(values)


def test_only_committed_records_are_read_committed(make_topic, transactional, consume):
    topic = make_topic(partitions=3)
    client = transactional()
    for end, values in [(client.abort_transaction, b"abc"), (client.commit_transaction, b"def")]:
        client.begin_transaction()
        for partition in range(3):
            client.send(topic, values[partition : partition + 1], partition=partition)
        client.flush(PATIENCE)
        end()
    assert take(consume(topic, "read_committed"), 3) == [b"d", b"e", b"f"]
    assert take(consume(topic, "read_uncommitted"), 6) == [b"a", b"b", b"c", b"d", b"e", b"f"]


def test_offsets_are_committed_with_the_records(make_topic, transactional, consume):
    source, target = make_topic(), make_topic()
    client = transactional()
    client.begin_transaction()
    for i in range(5):
        client.send(source, b"%d" % i)
    client.commit_transaction()
    consumer, partition = consume(source, "read_committed", fresh("group")), TopicPartition(source, 0)

    def transform(end):
        """Returns the offset that is committed at the end."""
        client.begin_transaction()
        for value in take(consumer, 5):
            client.send(target, value * 2)
        client.send_offsets_to_transaction({partition: OffsetAndMetadata(5)}, consumer.group_metadata())
        end()
        return consumer.committed(partition)

    assert transform(client.abort_transaction) is None
    consumer.seek(partition, 0)
    assert transform(client.commit_transaction) == 5
    assert take(consume(target, "read_committed"), 5) == [b"%d%d" % (i, i) for i in range(5)]


def test_a_second_producer_fences_the_first(make_topic, transactional, consume):
    topic, name = make_topic(), fresh("txn")
    first = transactional(name)
    first.begin_transaction()
    first.send(topic, b"first").get(PATIENCE)
    second = transactional(name)
    with pytest.raises(ProducerFencedError):
        first.commit_transaction()
    second.begin_transaction()
    second.send(topic, b"second")
    second.commit_transaction()
    assert take(consume(topic, "read_committed"), 1) == [b"second"]


def test_an_open_transaction_holds_readers_up_until_its_timeout(make_topic, transactional, consume):
    topic = make_topic()
    began = time.monotonic()
    client = transactional(transaction_timeout_ms=TIMEOUT_SECONDS * 1000)
    client.begin_transaction()
    client.send(topic, b"open").get(PATIENCE)
    other = transactional()
    other.begin_transaction()
    other.send(topic, b"later")
    other.commit_transaction()
    assert take(consume(topic, "read_committed"), 1) == [b"later"]
    # This deadline is the assertion: the default timeout is 60 s.
    assert TIMEOUT_SECONDS < time.monotonic() - began < 55
