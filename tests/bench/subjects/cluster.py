"""Three brokers on one machine: produce, delay and a job beside three of Kafka, and the cost of many partitions."""

import time
from functools import partial

from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import NewTopic

from frame.broker import Broker
from frame.brokers import cluster_sides
from frame.job import RATE, STEADY_RATE
from frame.lab import PATIENCE_SECONDS, Lab, require, until
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity, simple_side
from frame.node import new_cluster
from frame.runners import KAFKA_STREAMS, kafka_streams, on_cluster
from subjects import access_log, delay
from subjects.produce import SPEED, produce_prepared

RECORDS = 300_000
TOPICS = 1000
PARTITIONS = 10
TOPICS_OF_REQUEST = 100
# The rate and the flags of each load.
LOADS = {
    "light": (delay.RATE, ("--size", 100, "--linger-ms", 0, "--idempotent")),
    "heavy": (delay.LOADED_RATE, ("--linger-ms", 5)),
}


def delays(broker: Broker) -> Figures:
    for name in LOADS:
        broker.create(name, partitions=delay.PARTITIONS)
    broker.lab.pause(warms_memory=False)
    figures: Figures = {}
    for name, (rate, flags) in LOADS.items():
        # When these have arrived, the followers fetch, and the cluster gives out producer ids.
        broker.bench("latency", 100, "--topic", name, "--rate", rate, *flags)
        records = rate * broker.lab.size(delay.SECONDS, 1)
        report = broker.bench("latency", records, "--topic", name, "--rate", rate, *flags)
        broker.require_count(name, 100 + records, delay.PARTITIONS)
        figures |= {f"{name}: {column}": value for column, value in delay.percentiles(report).items()}
    return figures


def delay_beside_kafka(load: str, text: str, column: str, at_most: float | None = None) -> Quantity:
    column = f"{load}: {column}"
    return Quantity(f"{text} vs Kafka, {load} load", (OURS, column), (KAFKA, column), at_most=at_most)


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
system copes with little hardware, and not what a real cluster does. CPU time and memory are those of all three.
""",
    cluster_sides(partial(produce_prepared, records=RECORDS)),
    (Quantity("produce to three brokers vs Kafka", (OURS, SPEED), (KAFKA, SPEED), at_least=1, is_headline=True),),
    "more",
)

DELAY = Benchmark(
    "replication-delay",
    "Latency of three brokers",
    f"""
`millstream bench latency` writes and reads {delay.PARTITIONS} partitions with 3 replicas and `acks=all`, for
{delay.SECONDS} s. All brokers share one machine and one disk, and only Millstream syncs. The *light* load is
{delay.RATE:,} records of 100 bytes a second, idempotent and with `linger.ms=0`. The *heavy* one is
{delay.LOADED_RATE:,} records of 1 KB with `linger.ms=5`. **Check:** the topic has as many records as were sent, the
consumer got them, and all replicas are in sync.
""",
    cluster_sides(delays),
    (
        *(delay_beside_kafka(load, "p99", delay.P99, at_most=0.5) for load in LOADS),
        *(delay_beside_kafka(load, "the median", delay.MEDIAN) for load in LOADS),
    ),
    "more",
)

JOB = Benchmark(
    "replication-job",
    "The access log job on three brokers",
    """
[The access log job](#the-access-log-job) runs on three brokers that share one machine and one disk. All topics have 3
replicas, also the internal ones. Each stage has one task on each node, and Kafka Streams has one JVM with 2 threads.
CPU time includes all brokers, and Millstream's memory is the sum of its nodes. **Check:** as for one broker, and all
replicas are in sync.
""",
    (on_cluster(partial(access_log.job, tasks=1)), kafka_streams(access_log.job, is_cluster=True)),
    (
        Quantity("throughput vs Kafka Streams, with the start", (OURS, RATE), (KAFKA_STREAMS, RATE), at_least=4),
        Quantity("the same after the start", (OURS, STEADY_RATE), (KAFKA_STREAMS, STEADY_RATE)),
    ),
    "more",
    reads_access_log=True,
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
