"""The throughput of producers: beside the disk and Kafka, with many partitions, and in transactions."""

import os
import time
from functools import partial

from frame import prepared
from frame.broker import PARTITIONS, Broker
from frame.brokers import kafka_side, node_side
from frame.lab import PAUSE_SECONDS, Lab
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity, simple_side
from frame.process import Command

RECORDS = 500_000
PREPARED_RECORDS = 1_000_000
SPREAD_RECORDS = 300_000
MANY_PARTITIONS = 2000
SPEED = "MB/s"
CPU = "the broker's CPU seconds a GB"
CLIENT_CPU = "the client's CPU seconds a GB"
AGAIN = f"{OURS} again"
DISK = "the disk"
SYNCED_KAFKA = "Kafka that syncs"


def throughput(broker: Broker, kind: str, records: int, *flags: object) -> Figures:
    # Otherwise this side would wait for the disk to write what another one has left unsynced.
    os.sync()
    cpu_before = broker.process.cpu_seconds()
    report = broker.bench(kind, records, *flags)
    cpu_seconds = broker.process.cpu_seconds() - cpu_before
    return {SPEED: report["megabytes_per_second"], CPU: cpu_seconds * 1e9 / report["bytes"]}


def produce(broker: Broker, flags: Command = (), records: int = RECORDS, partitions: int = PARTITIONS) -> Figures:
    records = broker.lab.size(records, 5000)
    broker.create("load", partitions=partitions)
    figures = throughput(broker, "produce", records, "--topic", "load", *flags)
    broker.require_count("load", records, partitions)
    return figures


def produce_prepared(broker: Broker, topic_flags: Command = (), records: int = PREPARED_RECORDS) -> Figures:
    records = broker.lab.size(records, 5000)
    gigabytes = records * prepared.VALUE_BYTES / 1e9
    broker.create("load", *topic_flags)
    broker.lab.pause()
    with prepared.producer(broker, "load", records) as send:
        broker_before = broker.cpu_seconds()
        client_before = time.process_time()
        started = time.monotonic()
        send()
        figures = {
            SPEED: 1000 * gigabytes / (time.monotonic() - started),
            CPU: (broker.cpu_seconds() - broker_before) / gigabytes,
            CLIENT_CPU: (time.process_time() - client_before) / gigabytes,
        }
    broker.require_count("load", records)
    return figures


def disk(lab: Lab) -> Figures:
    block = os.urandom(1 << 20)
    writes = lab.size(PREPARED_RECORDS * prepared.VALUE_BYTES // len(block), 10)
    with lab.directory() as directory, (directory / "file").open("wb", buffering=0) as file:
        lab.pause()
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
A client sends {PREPARED_RECORDS:,} records of 1 KB to 6 partitions, with `acks=all` and batches of 256 KiB. Like
librdkafka, it has one connection to a broker, and one batch in a request. It encodes the requests beforehand, so it
leaves the cores to the broker. Each run follows a pause of {PAUSE_SECONDS} s, and begins with free memory that
was just used, because a virtual machine is slow to provide other pages. MB/s are of values.

*{AGAIN}* is the same binary, so its ratio shows the noise. *{DISK.capitalize()}* is a program that appends 1 MiB to a
file and syncs it, again and again. *{SYNCED_KAFKA}* has `flush.messages=1`. Otherwise Kafka writes to the page cache,
which hides a slow disk, and the kernel's work after the run is not counted. **Check:** each batch is acknowledged with
the next offset of its partition, and the topic has as many records as were sent.
""",
    (
        simple_side(DISK, disk).as_reference(),
        node_side(produce_prepared, AGAIN).as_reference(),
        node_side(produce_prepared),
        kafka_side(produce_prepared),
        kafka_side(partial(produce_prepared, topic_flags=("--config", "flush.messages=1")), SYNCED_KAFKA),
    ),
    (
        beside("the noise: produce vs the same binary", AGAIN),
        beside("produce vs the disk's synced writes", DISK, unit="%", at_least=80),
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
`millstream bench produce` sends {SPREAD_RECORDS:,} records of 1 KB to {MANY_PARTITIONS:,} partitions, with `acks=all`
and `linger.ms=100`. Creating the topic is not counted. The client shares the cores: librdkafka sends a request for each
batch, and its CPU time grows with the number of partitions. **Check:** the topic has as many records as were sent.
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
    f"""
`millstream bench produce` sends {RECORDS:,} records of 1 KB to 6 partitions of a node, with `linger.ms=5`, batches of
256 KiB, and a commit each 100 ms. The client sends nothing while it waits for a commit, and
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
