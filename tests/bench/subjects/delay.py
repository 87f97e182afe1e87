"""The time from a producer to a consumer: through stages, an ingest or a view, and beside Kafka."""

import os
import statistics
import time
from functools import partial
from typing import Any

from frame.broker import Broker
from frame.brokers import kafka_side, node_side
from frame.lab import Lab
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity, Side, simple_side
from frame.node import new_node

RATE = 1000
SECONDS = 5
PARTITIONS = 3
MEDIAN = "median ms"
P99 = "p99 ms"
DISK = "the disk, linger 1 ms"
LOADED_RATE = 10_000
# The share of a run that `millstream bench latency` leaves out.
WARM_UP = 0.3
PAGE_BYTES = 4096
# The pages that a commit writes beside its records and the header.
COMMIT_PAGES = 8
PLAIN = "a plain topic"
# It reads a field of each record, and keeps all.
FILTER = "plugin: builtin:filter, config: {field: status, gte: 0}"


def percentiles(report: dict[str, Any]) -> Figures:
    return {MEDIAN: report["end_to_end_ms"]["p50"], P99: report["end_to_end_ms"]["p99"]}


def through(name: str, parts: str, topics: int = 1, output: str = "t0", rate: int = RATE) -> Side:
    """`parts` is the end of a pipeline file, whose topics are `t0`, `t1` and so on. Producers write to `t0`."""

    def run(lab: Lab) -> Figures:
        with new_node(lab) as node:
            for number in range(topics):
                node.create(f"t{number}", partitions=PARTITIONS)
            if parts:
                node.apply(f"pipeline: delay\n{parts}\n")
            flags = ["--topic", "t0", "--read-from", output, "--rate", rate, "--size", 100, "--json-values"]
            flags += ["--linger-ms", 0, "--idempotent"]
            # When these have arrived, all stages run.
            node.bench("latency", 100, *flags)
            records = rate * lab.size(SECONDS, 1)
            report = node.bench("latency", records, *flags)
            node.require_count(output, 100 + records, PARTITIONS)
            return percentiles(report) | {"peak MB": node.process.peak_megabytes()}

    return simple_side(name, run)


def stages(name: str, count: int, rate: int = RATE) -> Side:
    lines = "".join(f"\n  s{number}: {{from: t{number}, {FILTER}, to: t{number + 1}}}" for number in range(count))
    return through(name, f"stages:{lines}", count + 1, f"t{count}", rate)


def beside_plain(text: str, side: str, at_most: float | None = None) -> Quantity:
    return Quantity(f"median delay through {text} vs a plain topic", (side, MEDIAN), (PLAIN, MEDIAN), at_most=at_most)


STAGES = Benchmark(
    "delay",
    "Delay of stages",
    f"""
`millstream bench latency` sends {RATE:,} records of 100 bytes a second to {PARTITIONS} partitions, for {SECONDS} s,
with an idempotent producer and `linger.ms=0`. A consumer of committed records reads them from the same topic, or behind
exactly-once stages with `builtin:filter` and default settings. The time runs from the moment when a record is due. The
first 30 % of a run are left out. Each stage adds a trip through the broker, and at least one synced commit. **Check:**
the last topic has as many records as were sent, and the consumer got them.
""",
    (through(PLAIN, ""), stages("one stage", 1), stages("three stages", 3)),
    (beside_plain("one exactly-once stage", "one stage", 3.5), beside_plain("three stages", "three stages", 5)),
)

HOOKS = Benchmark(
    "hooks",
    "Delay of ingests and views",
    "As [for stages](#delay-of-stages), with the same plugin on an ingest and on a view. Neither adds a commit.",
    (
        through(PLAIN, ""),
        through("an ingest", f"ingests: {{check: {{topic: t0, {FILTER}}}}}"),
        through("a view", f"views: {{shown: {{from: t0, {FILTER}}}}}", output="shown"),
    ),
    (beside_plain("an ingest", "an ingest"), beside_plain("a view", "a view")),
    "more",
)


def loaded(linger_ms: int, broker: Broker) -> Figures:
    records = broker.lab.size(SECONDS * LOADED_RATE, 2000)
    broker.lab.pause(warms_memory=False)
    report = broker.bench("latency", records, "--rate", LOADED_RATE, "--linger-ms", linger_ms)
    return percentiles(report) | {"the sender's longest delay, ms": report["sender_late_ms_max"]}


def disk(lab: Lab) -> Figures:
    """A slow sync delays all records that become due meanwhile, so the percentiles are of records, and not of syncs."""
    records = lab.size(SECONDS * LOADED_RATE, 2000)
    per_linger = LOADED_RATE // 1000
    value = os.urandom(1024)
    pages = os.urandom((1 + COMMIT_PAGES) * PAGE_BYTES)
    delays: list[float] = []
    with lab.directory() as directory, (directory / "file").open("wb", buffering=0) as file:
        file.write(pages)
        lab.pause(warms_memory=False)
        started = time.monotonic()
        while (done := len(delays)) < records:
            time.sleep(max(0, started + (done + per_linger) / LOADED_RATE - time.monotonic()))
            due = min(records, int((time.monotonic() - started) * 1000) * per_linger)
            file.write(value * (due - done))
            os.pwrite(file.fileno(), pages, 0)
            os.fdatasync(file.fileno())
            synced = time.monotonic() - started
            delays += [1000 * (synced - number / LOADED_RATE) for number in range(done, due)]
    cuts = statistics.quantiles(delays[int(WARM_UP * records) :], n=100)
    return {MEDIAN: cuts[49], P99: cuts[98]}


def lingering(name: str, linger_ms: int) -> str:
    return f"{name}, linger {linger_ms} ms"


def tail(side: str, at_most: float | None = None) -> Quantity:
    return Quantity(f"p99 vs the median of {side}", (side, P99), (side, MEDIAN), at_most=at_most)


LATENCY = Benchmark(
    "latency",
    "Latency",
    """
`millstream bench latency` sends 10,000 records of 1 KB a second to 6 partitions, for 5 s, and reads them. The linger is
spread evenly, so a p99 can't be much below it. With a short linger, client and broker can take all of two cores, and
then requests queue. *The disk* is a program without a broker: it appends the records that are due, overwrites nine
pages as a commit does, and syncs. Its times run from the moment when a record is due until it is synced. **Check:** the
consumer gets as many records as were sent.
""",
    (
        node_side(partial(loaded, 5), lingering(OURS, 5)),
        kafka_side(partial(loaded, 5), lingering(KAFKA, 5)),
        simple_side(DISK, disk).as_reference(),
        node_side(partial(loaded, 1), lingering(OURS, 1)),
        kafka_side(partial(loaded, 1), lingering(KAFKA, 1)),
    ),
    (
        *(
            Quantity(
                f"p99 vs Kafka, linger {ms} ms",
                (lingering(OURS, ms), P99),
                (lingering(KAFKA, ms), P99),
                is_headline=True,
            )
            for ms in (5, 1)
        ),
        tail(lingering(OURS, 1), at_most=4),
        tail(DISK),
        Quantity(f"p99 vs {DISK}", (lingering(OURS, 1), P99), (DISK, P99)),
    ),
    "more",
)
