"""The access log, counted by status in windows. Only closed windows are written, so sides may add up early."""

import dataclasses
import time
from collections import Counter
from collections.abc import Iterator

from frame import weblog
from frame.broker import Record
from frame.checks import canonical, require_records
from frame.job import OUTPUT, RATE, STEADY_RATE, THREADS, Job, Reader
from frame.lab import Lab
from frame.model import OURS, Benchmark, Quantity
from frame.runners import APACHE_FLINK, KAFKA_STREAMS, flink, kafka_streams, on_node
from subjects import access_log

# With the lines of the access log job alone, Flink would take too few checkpoints for a speed after the start.
TIMES = 2
LINE_MS = 10
WINDOW_MS = 60_000
WINDOW_LINES = WINDOW_MS // LINE_MS
FIRST_MS = int(time.time() - 24 * 3600) * 1000 // WINDOW_MS * WINDOW_MS
COUNT = (
    f"count: {{from: parsed, plugin: builtin:aggregate, to: {OUTPUT}, parallelism: {THREADS}, "
    "config: {by: status, window: 1m, values: {n: count, bytes: {sum: bytes}}}}"
)


def closed_windows(lab: Lab, count: int) -> Counter[tuple[bytes, str]]:
    # The last window stays open. It has lines in each partition, which close the window before it.
    assert count % WINDOW_LINES >= 1000
    entries = [weblog.parse(line) for line, _ in weblog.repeated(lab, count)]
    results: Counter[tuple[bytes, str]] = Counter()
    for window in range(count // WINDOW_LINES):
        sizes: dict[int, list[int]] = {}
        for number in range(window * WINDOW_LINES, (window + 1) * WINDOW_LINES):
            entry = entries[number % len(entries)]
            sizes.setdefault(entry["status"], []).append(entry["bytes"])
        start = FIRST_MS + window * WINDOW_MS
        for status, each in sizes.items():
            result = {"status": status, "start": start, "end": start + WINDOW_MS, "n": len(each), "bytes": sum(each)}
            results[b"%d" % status, canonical(result)] += 1
    return results


def job(lab: Lab) -> Job:
    plain = access_log.job(lab, TIMES)
    expected = closed_windows(lab, plain.records)

    def lines() -> Iterator[Record]:
        return ((key, line, FIRST_MS + at * LINE_MS) for at, (key, line, _) in enumerate(plain.inputs["raw"]()))

    def check(read: Reader) -> None:
        require_records("the closed windows", read(OUTPUT), expected)
        access_log.check_parsed(lab, plain.records, read)

    return dataclasses.replace(
        plain,
        inputs={"raw": lines},
        outputs=expected.total(),
        stages=(plain.stages[0], COUNT),
        check=check,
        java_class="ClosedWindows",
        progress="parsed",
    )


METHOD = f"""
As [the access log job](#the-access-log-job), with {TIMES * access_log.LINES:,} lines whose timestamps are {LINE_MS} ms
apart. The job writes the count and the sum of bytes once for each status and minute, when that window closes. *After
the start* counts from the first fifth of `parsed` to the last output.

```yaml
{COUNT}
```

Both peers write `parsed` without reading it, and add up before their shuffle (pre-aggregation).

- **{KAFKA_STREAMS}** has no watermarks. So each task keeps the totals of its minute in a store in memory, and
  repartitions one record when the minute ends. A window closes when all partitions have sent theirs.
- **{APACHE_FLINK}** adds up on the heap until the next watermark or checkpoint, before a tumbling window. Its last
  outputs wait up to a second for their checkpoint.
- **Check:** each record of `parsed` equals Python's, and each closed window is written once, with Python's totals.
"""

BENCHMARK = Benchmark(
    "closed-windows",
    "The access log in closed windows",
    METHOD,
    (on_node(job), kafka_streams(job), flink(job)),
    (
        Quantity(
            "throughput vs the faster of Kafka Streams and Flink, after the start",
            (OURS, STEADY_RATE),
            (KAFKA_STREAMS, STEADY_RATE),
            or_over=(APACHE_FLINK, STEADY_RATE),
            at_least=5,
            chart="Closed windows vs the faster of Streams, Flink",
        ),
        Quantity(
            "throughput vs the faster of Kafka Streams and Flink, with the start",
            (OURS, RATE),
            (KAFKA_STREAMS, RATE),
            or_over=(APACHE_FLINK, RATE),
        ),
    ),
    reads_access_log=True,
)
