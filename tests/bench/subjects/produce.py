"""The throughput of producers: beside the disk and Kafka, with many partitions, and in transactions."""

import os
import time
from functools import partial

from frame.broker import PARTITIONS, Broker
from frame.brokers import kafka_side, node_side
from frame.lab import Lab
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity, simple_side
from frame.process import Command

RECORDS = 500_000
SPREAD_RECORDS = 300_000
MANY_PARTITIONS = 2000
SPEED = "MB/s"
CPU = "the broker's CPU seconds a GB"
DISK = "the disk"
SYNCED_KAFKA = "Kafka that syncs"


def throughput(broker: Broker, kind: str, records: int, *flags: object) -> Figures:
    # Otherwise this side would wait for the disk to write what another one has left unsynced.
    os.sync()
    cpu_before = broker.process.cpu_seconds()
    report = broker.bench(kind, records, *flags)
    cpu_seconds = broker.process.cpu_seconds() - cpu_before
    return {SPEED: report["megabytes_per_second"], CPU: cpu_seconds * 1e9 / report["bytes"]}


def produce(
    broker: Broker, flags: Command = (), topic_flags: Command = (), records: int = RECORDS, partitions: int = PARTITIONS
) -> Figures:
    records = broker.lab.size(records, 5000)
    broker.create("load", *topic_flags, partitions=partitions)
    figures = throughput(broker, "produce", records, "--topic", "load", *flags)
    broker.require_count("load", records, partitions)
    return figures


def disk(lab: Lab) -> Figures:
    block, writes = os.urandom(1 << 20), lab.size(500, 10)
    with lab.directory() as directory, (directory / "file").open("wb", buffering=0) as file:
        os.sync()
        started = time.monotonic()
        for _ in range(writes):
            file.write(block)
            os.fdatasync(file.fileno())
        return {SPEED: writes * len(block) / 1e6 / (time.monotonic() - started)}


def spread(broker: Broker) -> Figures:
    partitions = broker.lab.size(MANY_PARTITIONS, 50)
    return produce(broker, ("--linger-ms", 100), records=SPREAD_RECORDS, partitions=partitions)


def beside(text: str, side: str, **more: object) -> Quantity:
    return Quantity(text, (OURS, SPEED), (side, SPEED), **more)


PRODUCE = Benchmark(
    "produce",
    "Produce",
    f"""
`millstream bench produce` sends {RECORDS:,} records of 1 KB to 6 partitions, with `acks=all`, `linger.ms=5` and batches
of 256 KiB. MB/s are of values. *{DISK.capitalize()}* is a program that appends 1 MiB to a file and syncs it, again and
again. *{SYNCED_KAFKA}* has `flush.messages=1`. Otherwise Kafka writes to the page cache, which hides a slow disk, and
the kernel's work after the run is not counted. **Check:** all records are acknowledged, and the topic has as many.
""",
    (
        simple_side(DISK, disk),
        node_side(produce),
        kafka_side(produce),
        kafka_side(partial(produce, topic_flags=("--config", "flush.messages=1")), SYNCED_KAFKA),
    ),
    (
        beside("produce vs the disk's synced writes", DISK, unit="%", at_least=90),
        Quantity("the node's CPU time for a GB that is produced", (OURS, CPU), unit="s", at_most=1.75),
        beside(
            "produce vs Kafka that does not sync",
            KAFKA,
            at_least=1.3,
            chart="Produce vs Kafka that does not sync",
        ),
        beside("produce vs Kafka that syncs", SYNCED_KAFKA, at_least=3, chart="Produce vs Kafka that syncs"),
    ),
)

SPREAD = Benchmark(
    "produce-2000",
    "Produce to many partitions",
    f"""
As [above](#produce), with {SPREAD_RECORDS:,} records, {MANY_PARTITIONS:,} partitions and `linger.ms=100`. Creating the
topic is not counted. The client shares the cores: librdkafka sends a request for each batch, and its CPU time grows
with the number of partitions.
""",
    (node_side(spread), kafka_side(spread)),
    (
        beside(
            "produce to 2,000 partitions vs Kafka",
            KAFKA,
            at_least=8,
            chart="Produce to 2,000 partitions vs Kafka",
        ),
    ),
)

IN_TRANSACTIONS = "transactions of 100 ms"
IDEMPOTENT = "no transactions"
TRANSACTIONS = Benchmark(
    "transactions",
    "Transactions",
    """
As [above](#produce), on a node, with a commit each 100 ms. The client sends nothing while it waits for a commit, and
most of that time is for the records on their way. So it holds back at most 8 MiB. The producer without transactions is
idempotent, and has the same buffer. **Check:** a consumer of committed records reads as many as were sent.
""",
    (
        node_side(partial(produce, flags=("--transaction-ms", 100)), IN_TRANSACTIONS),
        node_side(partial(produce, flags=("--idempotent", "--buffer-bytes", 8 << 20)), IDEMPOTENT),
    ),
    (
        Quantity(
            "transactions of 100 ms vs no transactions",
            (IN_TRANSACTIONS, SPEED),
            (IDEMPOTENT, SPEED),
            "%",
            at_least=90,
        ),
    ),
)
