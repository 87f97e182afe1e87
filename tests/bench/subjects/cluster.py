"""Three brokers on one machine: their throughput beside Kafka's, and the cost of many partitions."""

import contextlib
import time
from collections.abc import Iterator

from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import NewTopic

from frame.broker import Broker
from frame.kafka import new_kafka, topics_removed
from frame.lab import PATIENCE_SECONDS, Lab, require, until
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity, Run, Side, simple_side
from frame.node import new_cluster
from subjects.failover import REPLICAS
from subjects.produce import SPEED, produce

RECORDS = 300_000
TOPICS = 1000
PARTITIONS = 10
TOPICS_OF_REQUEST = 100


def replicated(broker: Broker) -> Figures:
    return {SPEED: produce(broker, topic_flags=REPLICAS, records=RECORDS)[SPEED]}


def on_nodes(lab: Lab) -> Figures:
    with new_cluster(lab) as nodes:
        return replicated(nodes[0])


@contextlib.contextmanager
def on_kafka(lab: Lab) -> Iterator[Run]:
    with new_kafka(lab, 3) as brokers:

        def run() -> Figures:
            with topics_removed(brokers[0]):
                return replicated(brokers[0])

        run()
        yield run


def write_everywhere(broker: Broker, topics: list[str]) -> float:
    """Returns the seconds until a new client has written a record to each partition."""
    errors: list[KafkaError | None] = []
    started, producer = time.monotonic(), Producer(broker.settings() | {"reconnect.backoff.max.ms": 1000})
    # Otherwise it would ask for one topic after the other.
    producer.list_topics(timeout=PATIENCE_SECONDS)
    for topic in topics:
        for partition in range(PARTITIONS):
            producer.produce(topic, b"value", partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(PATIENCE_SECONDS)
    require(errors == [None] * (len(topics) * PARTITIONS), "some records were not acknowledged")
    return time.monotonic() - started


def many_partitions(lab: Lab) -> Figures:
    topics = [f"topic-{number}" for number in range(lab.size(TOPICS, 10))]
    with new_cluster(lab) as (node, _, victim):

        def leaders() -> set[int]:
            described = node.admin_client.list_topics(timeout=PATIENCE_SECONDS).topics.values()
            return {partition.leader for topic in described for partition in topic.partitions.values()}

        leaders()
        megabytes_before, started = victim.process.megabytes(), time.monotonic()
        for first in range(0, len(topics), TOPICS_OF_REQUEST):
            wanted = [NewTopic(name, PARTITIONS, 3) for name in topics[first : first + TOPICS_OF_REQUEST]]
            for answer in node.admin_client.create_topics(wanted, request_timeout=60).values():
                answer.result()
        figures = {"seconds to create": time.monotonic() - started, "seconds to write": write_everywhere(node, topics)}
        figures["KB a replica"] = 1000 * (victim.process.megabytes() - megabytes_before) / len(topics) / PARTITIONS
        started = time.monotonic()
        victim.process.kill()
        until("the other brokers lead all partitions", lambda: leaders() <= {1, 2}, 0.02)
        figures["seconds to new leaders"] = time.monotonic() - started
        return figures | {"seconds to write then": write_everywhere(node, topics)}


REPLICATION = Benchmark(
    "replication",
    "Three brokers",
    f"""
As [for one broker](#produce), with {RECORDS:,} records, 3 replicas and `min.insync.replicas=2`. Millstream syncs on all
replicas before it acknowledges, and Kafka on none. Followers get records while the leader syncs them, so an
acknowledgement takes the time of one sync. All brokers share one machine and one disk. So the figures show how each
system copes with little hardware, and not what a real cluster does.
""",
    (simple_side(OURS, on_nodes), Side(KAFKA, on_kafka, needs_kafka=True)),
    (Quantity("produce to three brokers vs Kafka", (OURS, SPEED), (KAFKA, SPEED)),),
    "more",
)

MANY_PARTITIONS = Benchmark(
    "partitions",
    "Many partitions",
    f"""
Three brokers get {TOPICS:,} topics of {PARTITIONS} partitions with 3 replicas, and a client writes a record to each
partition. Then a broker that is not the controller is killed. **Check:** each partition acknowledges a record, before
the kill and after it.
""",
    (simple_side(OURS, many_partitions),),
    group="more",
)
