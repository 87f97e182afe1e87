"""Clients of a broker, which are the same for Millstream and for Apache Kafka. All are built on librdkafka."""

import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, OffsetSpec

from frame import wire
from frame.lab import PATIENCE_SECONDS, Lab, require, until
from frame.process import Process, call_for_json

PARTITIONS = 6
# A key, a value and a timestamp. The timestamp 0 stands for the time of sending.
Record = tuple[bytes | None, bytes, int]


@dataclass
class Broker:
    lab: Lab
    address: str
    process: Process
    # The other brokers of its cluster.
    others: list[Process] = field(default_factory=list, kw_only=True)

    @property
    def processes(self) -> list[Process]:
        return [self.process, *self.others]

    def cpu_seconds(self) -> float:
        return sum(process.cpu_seconds() for process in self.processes)

    def peak_megabytes(self) -> float:
        return sum(process.peak_megabytes() for process in self.processes)

    def settle(self) -> None:
        for process in self.processes:
            process.settle()

    def settings(self) -> dict[str, Any]:
        return {"bootstrap.servers": self.address, "log_level": 0}

    @cached_property
    def admin_client(self) -> AdminClient:
        return AdminClient(self.settings())

    def call(self, *arguments: object) -> Any:
        """Runs a command of `millstream` that takes `--bootstrap`, and returns its JSON."""
        return call_for_json([self.lab.client, *arguments, "--bootstrap", self.address])

    def bench(self, kind: str, records: int, *arguments: object) -> dict[str, Any]:
        """Runs `millstream bench`, and checks that all records have arrived."""
        report = self.call("bench", kind, "--records", records, *arguments)
        require(not report.get("error"), f"bench {kind} has failed: {report.get('error')}")
        require(report["records"] == records, f"bench {kind} has counted {report['records']} of {records} records")
        return report

    def create(self, topic: str, *options: object, partitions: int = PARTITIONS) -> None:
        """Creates a topic, and waits until all of its partitions answer."""
        self.call("topic", "create", topic, "--partitions", partitions, *options)

        def answers() -> bool:
            with contextlib.suppress(KafkaException):
                return bool(self.ends(topic, partitions))
            return False

        until(f"the topic {topic} has leaders", answers, 0.02)

    def topics(self) -> set[str]:
        return set(self.admin_client.list_topics(timeout=PATIENCE_SECONDS).topics)

    def topic_bytes(self) -> Counter[str]:
        """Returns the size of the batches of each topic, in all replicas."""
        sizes: Counter[str] = Counter()
        for address in self.address.split(","):
            host, _, port = address.rpartition(":")
            with wire.connect(host, int(port)) as connection:
                sizes.update(connection.topic_bytes())
        return sizes

    def require_replicated(self) -> None:
        """In a cluster, checks that each broker has each partition in sync, also those of internal topics."""
        if not self.others:
            return
        for name, topic in self.admin_client.list_topics(timeout=PATIENCE_SECONDS).topics.items():
            for each in topic.partitions.values():
                require(len(each.isrs) == len(self.processes), f"{name}-{each.id} has the ISR {each.isrs}")

    def delete(self, topics: Iterable[str]) -> None:
        if names := list(topics):
            self.call("topic", "delete", *names)

    def fill(self, topic: str, records: Iterable[Record]) -> None:
        """Sends records to the partitions that Java's clients choose. Those without a key are spread evenly."""
        errors: list[KafkaError] = []
        settings = {"enable.idempotence": True, "partitioner": "murmur2_random", "linger.ms": 50, "batch.size": 262144}
        reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
        producer = Producer(self.settings() | settings | reports)
        producer.list_topics(topic, PATIENCE_SECONDS)
        for number, (key, value, timestamp) in enumerate(records):
            partition = -1 if key else number // 97 % PARTITIONS
            while True:
                try:
                    producer.produce(topic, value, key, partition, timestamp=timestamp)
                    break
                except BufferError:
                    producer.poll(0.01)
        require(producer.flush(PATIENCE_SECONDS) == 0 and not errors, f"{topic} was not filled: {errors[:1]}")

    def ends(self, topic: str, partitions: int = PARTITIONS, *, committed: bool = True) -> list[int]:
        """Returns the offset up to which a consumer can read, for each partition."""
        wanted = [TopicPartition(topic, partition) for partition in range(partitions)]
        level = IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED
        answers = self.admin_client.list_offsets(dict.fromkeys(wanted, OffsetSpec.latest()), isolation_level=level)
        return [answers[partition].result().offset for partition in wanted]

    def require_count(self, topic: str, records: int, partitions: int = PARTITIONS) -> None:
        # Offsets also count the markers of transactions. Only then is it necessary to read the records.
        if sum(self.ends(topic, partitions)) != records:
            found = sum(map(len, self.read(topic, partitions)))
            require(found == records, f"{topic} has {found} of {records} records")

    def read(self, topic: str, partitions: int = PARTITIONS) -> Iterator[list[Message]]:
        """Yields all committed records of a topic, some thousands at a time."""
        settings = {"group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer(self.settings() | settings | {"fetch.queue.backoff.ms": 5, "fetch.wait.max.ms": 20})
        try:
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(partitions)])
            unread, empty_polls = set(range(partitions)), 0
            while unread:
                polled = consumer.consume(10_000, 0.1)
                empty_polls = 0 if polled else empty_polls + 1
                require(empty_polls < 10 * PATIENCE_SECONDS, f"the end of {topic} was not reached")
                records = []
                for record in polled:
                    if error := record.error():
                        require(error.code() == KafkaError._PARTITION_EOF, f"{topic} can't be read: {error}")
                        unread.discard(record.partition())
                    else:
                        records.append(record)
                yield records
        finally:
            consumer.close()
