"""Backups and tiered storage: their cost for producers, their speed, their memory, and their requests."""

import mmap
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from functools import partial

from confluent_kafka import Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from frame import fetcher, prepared
from frame.lab import PATIENCE_SECONDS, Lab, require, until
from frame.model import Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node, node_in
from frame.stores import DOWNLOADS, Store, directory_store, minio_store

RECORDS = 500_000
PRODUCED_RECORDS = 1_000_000
SMALL_RECORDS = 100_000
SLOW_PARTITIONS = 1000
# The periodic work of tiered storage runs this many times as often as by default.
TIME_LAPSE = 200
INTERVAL_MS = 30_000 // TIME_LAPSE
STORES = {"MinIO": minio_store, "a directory": directory_store}
GROWTH = "growth, in a directory"
# A configured rate turns the pauses off.
RATES = {"with pauses": None, "at full speed": 10**12}
SMALL = "peak MB with a small bucket"
LARGE = "peak MB with ten times the bytes"
PUTS = "PUTs an hour"


def environment(store: Store, **more: object) -> dict[str, str]:
    places = {"backup_url": store.url, "remote_log_storage_url": store.url}
    settings = places | {"remote_log_manager_task_interval_ms": INTERVAL_MS} | more
    return store.env | {f"MILLSTREAM_CONFIG_{key.upper()}": str(value) for key, value in settings.items() if value}


def pause(lab: Lab, records: int = RECORDS) -> None:
    """A shorter `Lab.pause`, because a run has many steps."""
    os.sync()
    size = lab.size(records * prepared.VALUE_BYTES, 1)
    mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE).close()


def fill(node: Node, records: int) -> None:
    node.create("old")
    with prepared.producer(node, "old", records) as send:
        send()


def tier(node: Node, local_ms: int = 1) -> None:
    settings = {"remote.storage.enable": "true", "local.retention.ms": str(local_ms)}
    entries = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in settings.items()]
    resource = ConfigResource("topic", "old", incremental_configs=entries)
    node.admin_client.incremental_alter_configs([resource])[resource].result()


def upload(node: Node, records: int) -> None:
    tier(node)
    size = records * prepared.VALUE_BYTES
    until("the topic is uploaded", lambda: node.counter("tiered_uploaded_bytes_total") >= size)


def back_up(node: Node, records: int) -> None:
    copied = node.control("backup", "create")["backup"]["new_bytes"]
    require(copied >= records * prepared.VALUE_BYTES, f"the backup has only {copied} bytes")


def restore(node: Node) -> None:
    node.control("backup", "restore")


def await_local_deletion(node: Node) -> None:
    until("the local records are deleted", lambda: node.topic_bytes()["old"] < 1_000_000)


def read(node: Node, records: int, is_cold: bool) -> float:
    """Returns the seconds, with the wait for the first record."""
    report = node.bench("consume", records, "--topic", "old")
    if is_cold:
        share = node.counter("tiered_downloaded_bytes_total") / (records * prepared.VALUE_BYTES)
        require(share > 0.95, f"only {share:.0%} of a cold read came from the bucket")
    return report["seconds"] + report["first_record_ms"] / 1000


def fetch(node: Node, records: int) -> None:
    before = node.counter("tiered_downloaded_bytes_total")
    require(fetcher.read_topic(node, "old", DOWNLOADS) == records, "a cold fetch lacks records")
    share = (node.counter("tiered_downloaded_bytes_total") - before) / (records * prepared.VALUE_BYTES)
    require(share > 0.95, f"only {share:.0%} of a cold fetch came from the bucket")


def speeds(lab: Lab, store: Store) -> Figures:
    records = lab.size(RECORDS, 25_000)
    size = records * prepared.VALUE_BYTES
    figures = {}

    def measure(name: str, node: Node, work: Callable[[], float | None]) -> None:
        """`work` may return its own measurement of the seconds."""
        pause(lab)
        cpu_before = node.cpu_seconds()
        started = time.monotonic()
        seconds = work() or time.monotonic() - started
        figures[f"{name}: MB/s"] = size / 1e6 / seconds
        figures[f"{name}: the broker's CPU seconds a GiB"] = (node.cpu_seconds() - cpu_before) * 2**30 / size

    with new_node(lab, env=environment(store)) as node:
        fill(node, records)
        measure("backup", node, lambda: back_up(node, records))
    with lab.directory() as directory:
        for name, target in (("download", None), ("download to disk", directory)):
            pause(lab)
            figures[f"{name}: MB/s"] = store.download(target)
    with new_node(lab, env=environment(store)) as node:
        measure("restore", node, lambda: restore(node))
        measure("local read", node, lambda: read(node, records, is_cold=False))
        measure("upload", node, lambda: upload(node, records))
        await_local_deletion(node)
        measure("cold read", node, lambda: read(node, records, is_cold=True))
        # The cache drops the blocks that were read.
        time.sleep(3 * INTERVAL_MS / 1000)
        measure("cold fetch", node, lambda: fetch(node, records))
    return figures


def produce_during(node: Node, topic: str, copy: Callable[[], None]) -> tuple[float, float]:
    """Returns the producer's MB/s, and the percentage of its time in which the copy ran."""

    def copy_until() -> float:
        copy()
        return time.monotonic()

    records = node.lab.size(PRODUCED_RECORDS, 5000)
    node.create(topic)
    with prepared.producer(node, topic, records) as send, ThreadPoolExecutor(1) as pool:
        node.settle()
        pause(node.lab, 2 * PRODUCED_RECORDS)
        copying = pool.submit(copy_until)
        time.sleep(INTERVAL_MS / 1000)
        started = time.monotonic()
        send()
        seconds = time.monotonic() - started
        overlap = min(max(copying.result() - started, 0), seconds)
    node.delete([topic])
    return records * prepared.VALUE_BYTES / 1e6 / seconds, 100 * overlap / seconds


def costs(lab: Lab, store: Store) -> Figures:
    figures = {}
    alone = []
    overlaps = []
    for rate, limit in RATES.items():
        records = lab.size(PRODUCED_RECORDS if limit else RECORDS, 25_000)
        env = environment(store, backup_max_bytes_per_second=limit, remote_log_manager_copy_max_bytes_per_second=limit)
        with new_node(lab, env=env) as node:
            fill(node, records)
            alone.append(produce_during(node, "alone", lambda: None)[0])
            for name, copy in (("backup", back_up), ("upload", upload)):
                speed, overlap = produce_during(node, name, partial(copy, node, records))
                figures[f"producer, {name} {rate}: MB/s"] = speed
                overlaps.append(overlap)
    return {"producer alone: MB/s": sum(alone) / len(alone)} | figures | {"least overlap, %": min(overlaps)}


def with_store(start: Callable[[Lab], AbstractContextManager[Store]], lab: Lab) -> Figures:
    with start(lab) as store:
        return speeds(lab, store) | costs(lab, store)


def memory(lab: Lab, records: int, reads: int) -> float:
    with directory_store(lab) as store, lab.directory() as directory:
        env = environment(store, remote_log_cache_bytes=32 << 20)
        with node_in(lab, directory, env=env) as node:
            fill(node, records)
            upload(node, records)
            await_local_deletion(node)
            node.process.stop()
        with node_in(lab, directory, env=env) as node:
            for _ in range(reads):
                read(node, records, is_cold=True)
            return node.peak_megabytes()


def puts_an_hour(lab: Lab) -> float:
    partitions = lab.size(SLOW_PARTITIONS, 50)
    minutes = lab.size(30, 10)
    with directory_store(lab) as store, new_node(lab, env=environment(store)) as node:
        node.create("old", partitions=partitions)
        tier(node, 60_000 // TIME_LAPSE)
        producer = Producer(node.settings())
        producer.list_topics("old", PATIENCE_SECONDS)
        started = time.monotonic()
        for number in range(minutes * partitions):
            time.sleep(max(0, started + number / partitions * 60 / TIME_LAPSE - time.monotonic()))
            producer.produce("old", os.urandom(100), partition=number % partitions)
        require(producer.flush(PATIENCE_SECONDS) == 0, "some records were not acknowledged")
        hours = (time.monotonic() - started) * TIME_LAPSE / 3600
        puts = max(node.counter("tiered_uploads_total"), len(store.objects()))
        require(node.counter("tiered_uploaded_bytes_total") > 50 * minutes * partitions, "the uploads lag")
        node.require_count("old", minutes * partitions, partitions)
        return puts / hours


def growth(lab: Lab) -> Figures:
    records = lab.size(SMALL_RECORDS, 25_000)
    times = lab.size(10, 2)
    return {SMALL: memory(lab, records, times), LARGE: memory(lab, times * records, 1), PUTS: puts_an_hour(lab)}


def ratios(side: str) -> Iterator[Quantity]:
    def ratio(of: str, over: str, at_least: float | None = None) -> Quantity:
        return Quantity(f"{side}: {of} vs {over}", (side, f"{of}: MB/s"), (side, f"{over}: MB/s"), "%", at_least)

    for rate in RATES:
        yield ratio(f"producer, backup {rate}", "producer alone", 85)
        yield ratio(f"producer, upload {rate}", "producer alone", 85)
    yield ratio("cold read", "download", 70)
    yield ratio("cold fetch", "download", 70)
    yield ratio("cold read", "local read")
    yield ratio("restore", "download to disk", 70)
    yield ratio("restore", "download")


BENCHMARK = Benchmark(
    "bucket",
    "Backups and tiered storage",
    f"""
The store shares the cores and the disk with the broker and its clients. It has no network delay, and reads from the
page cache. So the ratios include the store's own work, and say little about S3; the broker's CPU time leaves it out.

- **Speed.** A topic of {RECORDS:,} records of 1 KB is backed up, restored, uploaded, and read by one consumer. Times
  include the start of each job. The *download* is curl with up to {DOWNLOADS} of the backup's objects at a time. It
  discards them, or writes them *to disk* and syncs. A *read* uses librdkafka. A *fetch* has as many connections as
  curl, and discards the batches.
- **Producers.** One sends {PRODUCED_RECORDS:,} prepared records as fast as it can, while another topic is copied.
  By default, the copy makes [pauses](../guides/tiered-storage.md#uploads), and runs *at full speed* when the disk has
  grown too much. The *overlap* is the part of the producer's time in which the copy ran: below 100 %, the cost is
  understated.
- **Memory** is that of a restarted node with a cache of 32 MiB, which serves {SMALL_RECORDS:,} cold records ten
  times, or ten times as many once. Both read the same amount, because the allocator keeps more after a longer read.
- **PUTs** are extrapolated. Each of {SLOW_PARTITIONS:,} partitions gets a record a minute for half an hour, and keeps
  it locally for a minute. These times and `remote.log.manager.task.interval.ms` are divided by {TIME_LAPSE}.

**Check:** each consumer gets as many records as were sent, and cold reads come from the bucket.
""",
    (*(simple_side(name, partial(with_store, start)) for name, start in STORES.items()), simple_side(GROWTH, growth)),
    (
        *(quantity for side in STORES for quantity in ratios(side)),
        Quantity("memory with ten times the bytes in the bucket", (GROWTH, LARGE), (GROWTH, SMALL), at_most=1.2),
        Quantity(f"{PUTS} of {SLOW_PARTITIONS:,} slow partitions", (GROWTH, PUTS), unit="", at_most=100),
    ),
    "more",
)
