"""A cluster whose brokers a test can kill one by one, and topics whose records the test knows."""

import contextlib
import json
import os
import random
import signal
import socket
import struct
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from checks import PATIENCE, WAIT_MAX, equal, eventually, until_observed
from node import Node

SEED = int(os.environ.get("SEED", "1"))
MIB = 1 << 20
RECORD_BYTES = 8192
RECORDS_PER_MIB = MIB // RECORD_BYTES
# The local limit of each partition is 1 MiB.
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": str(MIB)}
# The special timestamps of ListOffsets.
LATEST = -1
EARLIEST = -2
EARLIEST_LOCAL = -4
LATEST_TIERED = -5
SETTINGS = {
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "group.initial.rebalance.delay.ms": "0",
    "log.dir.segment.bytes": str(16 * MIB),
    "log.retention.check.interval.ms": "500",
    "remote.log.manager.task.interval.ms": "250",
}


class Record(NamedTuple):
    offset: int
    time: int
    key: bytes | None
    value: bytes


# The records of each partition.
Logs = list[list[Record]]


def assert_same(expected: Logs, actual: Logs) -> None:
    for partition, (wanted, found) in enumerate(zip(expected, actual, strict=True)):
        for one, other in zip(wanted, found, strict=False):
            assert one == other, f"partition {partition}: expected {one!r:.150} and got {other!r:.150}"
        assert len(wanted) == len(found), f"partition {partition} has {len(found)} of {len(wanted)} records"


def assert_prefix(whole: Logs, part: Logs) -> None:
    assert_same([log[: len(start)] for log, start in zip(whole, part, strict=True)], part)


def metric(node: Node, name: str) -> float:
    lines = node.metrics().splitlines()
    values = [float(line.split()[-1]) for line in lines if line.startswith(f"millstream_{name}")]
    assert values, f"there is no metric millstream_{name}"
    return sum(values)


def list_offset(node: Node, topic: str, partition: int, timestamp: int) -> int | None:
    """Returns None after an error. It sends version 9 of ListOffsets, which librdkafka does not have."""
    header = struct.pack(">hhihx", 2, 9, 0, -1)
    # No replica, read_uncommitted, one topic; one partition, any leader epoch.
    body = struct.pack(">ibBB", -1, 0, 2, len(topic) + 1) + topic.encode()
    body += struct.pack(">Biiq3x", 2, partition, -1, timestamp)
    host, port = node.bootstrap.split(":")
    with socket.create_connection((host, int(port)), PATIENCE) as connection, connection.makefile("rb") as answers:
        connection.sendall(struct.pack(">i", len(header + body)) + header + body)
        answer = answers.read(int.from_bytes(answers.read(4), "big"))
    error, _time, offset, _epoch = struct.unpack(">hqqi3x", answer[-25:])
    return None if error else offset


class Brokers(contextlib.ExitStack):
    """Use it with `with`. Broker n is `nodes[n - 1]`. A failure prints the last warnings of each broker."""

    def __init__(self, count: int = 1, settings: dict[str, str] | None = None) -> None:
        super().__init__()
        self.count = count
        self.settings = SETTINGS | (settings or {})
        self.nodes: list[Node] = []
        self.absent: list[Node] = []

    def __enter__(self) -> Brokers:
        with contextlib.ExitStack() as started:
            for number in range(1, self.count + 1):
                flags = ["--node-id", str(number), "--join", self.nodes[0].inter_broker] if self.nodes else []
                self.nodes.append(started.enter_context(Node(self.settings, flags)))
            started.push(self.print_warnings)
            self.wait_until_in_sync()
            self.push(started.pop_all())
        return self

    def print_warnings(self, failure: object, *_: object) -> None:
        for number, node in enumerate(self.nodes if failure else [], 1):
            lines = [line[:400] for line in node.log().splitlines() if "WARN" in line or "ERROR" in line]
            print(f"broker {number}:", *lines[-15:], sep="\n  ")

    @property
    def live(self) -> list[Node]:
        return [node for node in self.nodes if node not in self.absent]

    @property
    def node(self) -> Node:
        return self.live[0]

    def client(self) -> dict[str, Any]:
        addresses = ",".join(node.bootstrap for node in self.live)
        return {"bootstrap.servers": addresses, "log_level": 0, "reconnect.backoff.max.ms": 500}

    def cluster_id(self) -> str:
        return str(json.loads(self.node.request("GET", "cluster"))["cluster_id"])

    def has_problem(self, word: str) -> bool:
        problems = json.loads(self.node.request("GET", "status")).get("problems", [])
        return any(word in problem["what"].lower() for problem in problems)

    def topics(self) -> set[str]:
        return {name for name in AdminClient(self.client()).list_topics(timeout=PATIENCE).topics if name[0] != "_"}

    def wait_until_in_sync(self) -> None:
        def is_in_sync(node: Node) -> bool:
            health = json.loads(node.request("GET", "cluster"))
            voters = sum(broker["is_voter"] and broker["state"] == "alive" for broker in health["brokers"])
            lagging = sum(health[kind]["count"] for kind in ("without_leader", "under_replicated", "moving"))
            return voters == self.count and not lagging and health["level"]["current"] == health["level"]["supported"]

        # A broker that wakes up still has its old view.
        eventually(lambda: all(map(is_in_sync, self.nodes * 2)), "all brokers vote and are in sync")

    @contextlib.contextmanager
    def killed(self, node: Node) -> Iterator[None]:
        self.absent.append(node)
        node.kill()
        yield
        node.start()
        self.absent.remove(node)
        self.wait_until_in_sync()

    def restart(self, node: Node) -> None:
        with self.killed(node):
            pass

    @contextlib.contextmanager
    def frozen(self, node: Node) -> Iterator[None]:
        assert node.process
        self.absent.append(node)
        node.process.child.send_signal(signal.SIGSTOP)
        yield
        node.process.child.send_signal(signal.SIGCONT)
        self.absent.remove(node)
        self.wait_until_in_sync()

    def read(self, topic: str, partitions: int, isolation: str = "read_committed") -> Logs:
        with contextlib.closing(Reader(self, topic, [OFFSET_BEGINNING] * partitions, isolation)) as reader:
            return reader.finish()


class Reader:
    """A consumer that begins at these offsets. Any error that reaches the application fails the test."""

    def __init__(self, brokers: Brokers, topic: str, starts: list[int], isolation: str = "read_committed") -> None:
        settings = {"group.id": "reader", "enable.auto.commit": False, "auto.offset.reset": "error"}
        fetches = {"enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 100}
        self.consumer = Consumer(brokers.client() | settings | fetches | {"isolation.level": isolation})
        self.consumer.assign([TopicPartition(topic, number, start) for number, start in enumerate(starts)])
        self.logs: Logs = [[] for _ in starts]
        self.unfinished = set(range(len(starts)))

    def reaches_end(self, seconds: float) -> bool:
        deadline = time.monotonic() + seconds
        while self.unfinished and time.monotonic() < deadline:
            for found in self.consumer.consume(1000, 0.05):
                if error := found.error():
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    self.unfinished.discard(found.partition())
                else:
                    record = Record(found.offset(), found.timestamp()[1], found.key(), found.value())
                    self.logs[found.partition()].append(record)
        return not self.unfinished

    def finish(self) -> Logs:
        def read() -> tuple[bool, list[int]]:
            return self.reaches_end(1), [len(log) for log in self.logs]

        until_observed(read, lambda progress: progress[0], "the reader reaches the end", pause_max=0)
        return self.logs

    def close(self) -> None:
        self.consumer.close()


class Topic:
    """Creates a topic. `logs` has the records that it must have; their times begin a day ago, 10 ms apart."""

    def __init__(
        self, brokers: Brokers, name: str, config: dict[str, str] | None = None, partitions: int = 1, replicas: int = 0
    ) -> None:
        self.brokers = brokers
        self.name = name
        self.logs: Logs = [[] for _ in range(partitions)]
        self.chance = random.Random(f"{SEED} {name}")
        self.first_time = int(time.time() - 86_400) * 1000
        flags = [f"--config={key}={value}" for key, value in (config or {}).items()]
        flags += [f"--partitions={partitions}", f"--replication-factor={replicas or brokers.count}"]
        brokers.node.run("topic", "create", name, *flags)

    def value(self, number: int) -> bytes:
        return json.dumps({"n": number, "pad": self.chance.randbytes(RECORD_BYTES // 2).hex()}).encode()

    def write(self, mebibytes: int) -> None:
        """Appends this much to each partition."""
        errors = []
        settings = {"enable.idempotence": True, "batch.size": 65536, "delivery.report.only.error": True}
        producer = Producer(self.brokers.client() | settings | {"on_delivery": lambda error, _: errors.append(error)})
        producer.list_topics(self.name, PATIENCE)
        for _ in range(mebibytes * RECORDS_PER_MIB):
            for partition, log in enumerate(self.logs):
                offset = log[-1].offset + 1 if log else 0
                record = Record(offset, self.first_time + 10 * offset, b"%d" % offset, self.value(offset))
                producer.produce(self.name, record.value, record.key, partition, timestamp=record.time)
                log.append(record)
        equal((0, []), (producer.flush(WAIT_MAX), errors))

    def check(self, brokers: Brokers | None = None) -> None:
        """Reads the whole topic, or its copy in another cluster."""
        assert_same(self.logs, (brokers or self.brokers).read(self.name, len(self.logs)))

    def configure(self, key: str, value: object) -> None:
        entry = ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", self.name, incremental_configs=[entry])
        admin = AdminClient(self.brokers.client())
        admin.incremental_alter_configs([resource])[resource].result()

    def delete(self) -> None:
        self.brokers.node.run("topic", "delete", self.name)

    def ask_leader(self, timestamp: int, partition: int) -> tuple[Node, int]:
        def ask() -> tuple[Node, int] | None:
            answers = ((node, list_offset(node, self.name, partition, timestamp)) for node in self.brokers.live)
            return next(((node, offset) for node, offset in answers if offset is not None), None)

        return eventually(ask, f"the leader of {self.name}-{partition} has the offset for {timestamp}")

    def leader(self, partition: int = 0) -> Node:
        return self.ask_leader(LATEST, partition)[0]

    def offset(self, timestamp: int, partition: int = 0) -> int:
        return self.ask_leader(timestamp, partition)[1]

    def wait_until_tiered(self) -> None:
        def local_records() -> int:
            return max(self.offset(LATEST, at) - self.offset(EARLIEST_LOCAL, at) for at in range(len(self.logs)))

        eventually(lambda: local_records() <= 2 * RECORDS_PER_MIB, f"{self.name} is within twice its local limit")
