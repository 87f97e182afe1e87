"""The time from a producer to a consumer: through stages, an ingest or a view, and beside Kafka."""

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
    (beside_plain("one exactly-once stage", "one stage", 3), beside_plain("three stages", "three stages", 8)),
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
    records = broker.lab.size(50_000, 2000)
    return percentiles(broker.bench("latency", records, "--rate", 10_000, "--linger-ms", linger_ms))


LATENCY = Benchmark(
    "latency",
    "Latency",
    """
`millstream bench latency` sends 10,000 records of 1 KB a second to 6 partitions, for 5 s, and reads them. The linger is
spread evenly, so a p99 can't be much below it. With a short linger, client and broker can take all of two cores, and
then requests queue. **Check:** the consumer gets as many records as were sent.
""",
    tuple(
        side(partial(loaded, linger_ms), f"{name}, linger {linger_ms} ms")
        for linger_ms in (5, 1)
        for name, side in ((OURS, node_side), (KAFKA, kafka_side))
    ),
    tuple(
        Quantity(f"p99 vs Kafka, linger {ms} ms", (f"{OURS}, linger {ms} ms", P99), (f"{KAFKA}, linger {ms} ms", P99))
        for ms in (5, 1)
    ),
    "more",
)
