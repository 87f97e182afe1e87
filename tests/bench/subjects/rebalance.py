"""A member joins a large group of the consumer protocol (KIP-848), while all partitions get records."""

import contextlib
import statistics
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor

from confluent_kafka import Consumer, ConsumerGroupState, Producer, TopicPartition

from frame.broker import Broker
from frame.brokers import kafka_side, node_side
from frame.lab import PATIENCE_SECONDS, require, until
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity

MEMBERS = 100
PARTITIONS_PER_MEMBER = 10
JOINS = 3
TOPIC = "shared"
SEND_SECONDS = 1
# The partitions get their records in turn, in so many steps.
SEND_STEPS = 50
# The members start within Kafka's heartbeat interval, so that their heartbeats are spread evenly.
START_SECONDS = 5
QUIET_SECONDS = 3

STABLE = "seconds until stable"
OWNING = "seconds until the member has its partitions"
REVOKED = "revoked without moving"
DELAY = "longest delay, ms"
USUAL_DELAY = "longest delay before the join, ms"


class Group:
    """Consumers on threads of their own, the owners of their partitions, and a producer."""

    def __init__(self, broker: Broker, members: int) -> None:
        self.broker = broker
        self.name = f"rebalance-{uuid.uuid4().hex}"
        self.partitions = members * PARTITIONS_PER_MEMBER
        self.threads = ThreadPoolExecutor(members + 2)
        self.running: dict[str, tuple[threading.Event, Future[None]]] = {}
        self.owners: dict[int, str] = {}
        self.revoked: list[int] = []
        self.faults: list[str] = []
        # The number of records that each partition was sent, and that were read of it.
        self.sent = 0
        self.read = [0] * self.partitions
        # For each record: its partition, when it was sent, and its delay.
        self.delays: list[tuple[int, float, float]] = []

    def start(self, name: str, work: Callable[[str, threading.Event], None]) -> None:
        stopping = threading.Event()
        self.running[name] = (stopping, self.threads.submit(work, name, stopping))

    def stop(self, *names: str) -> None:
        ending = [self.running.pop(name) for name in names]
        for stopping, _ in ending:
            stopping.set()
        for _, outcome in ending:
            outcome.result()

    def produce(self, _: str, stopping: threading.Event) -> None:
        producer = Producer(self.broker.settings())
        while not stopping.is_set():
            for step in range(SEND_STEPS):
                value = str(time.monotonic())
                for partition in range(step, self.partitions, SEND_STEPS):
                    producer.produce(TOPIC, value, partition=partition)
                producer.poll(0)
                time.sleep(SEND_SECONDS / SEND_STEPS)
            self.sent += 1
        require(producer.flush(PATIENCE_SECONDS) == 0, "records were not delivered")

    def consume(self, name: str, stopping: threading.Event) -> None:
        def assigned(_: Consumer, partitions: list[TopicPartition]) -> None:
            for of in partitions:
                if self.owners.setdefault(of.partition, name) != name:
                    self.faults.append(f"partition {of.partition} has two owners")

        def revoked(_: Consumer, partitions: list[TopicPartition]) -> None:
            for of in partitions:
                self.revoked.append(of.partition)
                self.owners.pop(of.partition, None)

        settings = {"group.id": self.name, "group.protocol": "consumer", "auto.offset.reset": "earliest"}
        with contextlib.closing(Consumer(self.broker.settings() | settings)) as consumer:
            consumer.subscribe([TOPIC], on_assign=assigned, on_revoke=revoked)
            while not stopping.is_set():
                record = consumer.poll(0.5)
                if record is None or record.error():
                    continue
                partition, sent = record.partition(), float(record.value())
                self.delays.append((partition, sent, time.monotonic() - sent))
                if record.offset() != self.read[partition]:
                    self.faults.append(f"offset {record.offset()} of {partition} came for {self.read[partition]}")
                self.read[partition] = record.offset() + 1

    def is_shared_by(self, members: int) -> bool:
        require(not self.faults, "; ".join(self.faults[:3]))
        shares = Counter(dict(self.owners).values()).values()
        return sum(shares) == self.partitions and len(shares) == members and max(shares) - min(shares) <= 1

    def is_stable(self) -> bool:
        listed = self.broker.admin_client.list_consumer_groups(states={ConsumerGroupState.STABLE}).result()
        return any(group.group_id == self.name for group in listed.valid)

    def catch_up(self) -> None:
        sent = self.sent
        until("all partitions are read", lambda: min(self.read) >= sent)

    def longest_delay_ms(self, partitions: set[int], start: float, end: float) -> float:
        return 1000 * max(delay for of, sent, delay in self.delays if of in partitions and start <= sent <= end)


@contextlib.contextmanager
def new_group(broker: Broker, members: int) -> Iterator[Group]:
    group = Group(broker, members)
    broker.create(TOPIC, partitions=group.partitions)
    with group.threads:
        try:
            for number in range(members):
                group.start(f"member-{number}", group.consume)
                time.sleep(START_SECONDS / members)
            group.start("producer", group.produce)
            yield group
            group.stop("producer")
            group.catch_up()
            require(not group.faults and set(group.read) == {group.sent}, f"records are wrong: {group.faults[:3]}")
        finally:
            group.stop(*group.running)


def join(group: Group, members: int) -> Figures:
    until("the group is stable", lambda: group.is_shared_by(members) and group.is_stable())
    until("records are sent", lambda: group.sent > 0)
    group.catch_up()
    group.delays.clear()
    group.revoked.clear()
    before = dict(group.owners)
    time.sleep(QUIET_SECONDS)

    started = time.monotonic()
    group.start("new", group.consume)
    until("the new member has its partitions", lambda: group.is_shared_by(members + 1), 0.01)
    owning = time.monotonic()
    until("the group is stable again", group.is_stable, 0.02)
    stable = time.monotonic()

    # A pause may outlast the rebalance.
    time.sleep(SEND_SECONDS)
    end = time.monotonic()
    group.catch_up()
    kept = {partition for partition, owner in before.items() if group.owners[partition] == owner}
    moved = group.partitions - len(kept)
    require(
        moved == list(group.owners.values()).count("new"),
        f"{moved} partitions have moved, and not all to the new member",
    )
    figures = {
        STABLE: stable - started,
        OWNING: owning - started,
        REVOKED: len(kept.intersection(group.revoked)),
        DELAY: group.longest_delay_ms(kept, started, end),
        USUAL_DELAY: group.longest_delay_ms(kept, started - QUIET_SECONDS, started),
    }
    group.stop("new")
    return figures


def rebalance(broker: Broker) -> Figures:
    members = broker.lab.size(MEMBERS, 5)
    with new_group(broker, members) as group:
        joins = [join(group, members) for _ in range(broker.lab.size(JOINS, 1))]
    summaries = {STABLE: statistics.median, OWNING: statistics.median, REVOKED: sum, DELAY: max, USUAL_DELAY: max}
    return {column: summary([figures[column] for figures in joins]) for column, summary in summaries.items()}


BENCHMARK = Benchmark(
    "rebalance",
    "A member joins a group",
    f"""
{MEMBERS} consumers of librdkafka with `group.protocol=consumer` share {MEMBERS * PARTITIONS_PER_MEMBER:,}
partitions, and each partition gets a record each second. One more member joins, {JOINS} times in each run.
The group is stable when that member has its partitions and the coordinator lists the group as `Stable`. The time counts
from the start of its client, and is the median of the joins. The delay runs from the producer to the consumer, in the
partitions that don't move. Both brokers have their default settings. Members learn of a rebalance by their heartbeats,
so the time depends mostly on `group.consumer.heartbeat.interval.ms`: 5 s in Kafka, and
[less in Millstream](../concepts/consumer-groups.md#settings). **Check:** no partition has two owners,
only the new member's partitions
move, and each record is read once.
""",
    (node_side(rebalance), kafka_side(rebalance)),
    (
        Quantity(
            "time until the group is stable vs Kafka",
            (OURS, STABLE),
            (KAFKA, STABLE),
            at_most=0.5,
        ),
        Quantity(
            "partitions that are revoked without moving",
            (OURS, REVOKED),
            unit="",
            at_most=0,
            in_every_round=True,
        ),
        Quantity(
            "longest delay in the partitions that don't move",
            (OURS, DELAY),
            unit="ms",
            at_most=500,
        ),
    ),
)
