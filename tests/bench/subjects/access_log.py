"""The access log job: parse lines, and count them by status."""

import contextlib
import itertools
import re
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial

from frame import weblog
from frame.checks import canonical, decoded, require_equal, require_records
from frame.job import CPU, DISK, INPUT, OUTPUT, RATE, SECONDS, STEADY_RATE, THREADS, Job, Reader
from frame.lab import Failure, Lab, require
from frame.model import OURS, Benchmark, Figures, Quantity, Run, Side
from frame.runners import APACHE_FLINK, KAFKA_STREAMS, WORKER, flink, kafka_streams, on_node, worker

LINES = 1_000_000
LOOP = "a plain Python loop"
TUNED_LOOP = "the loop with a tuned expression"
# The expression that people usually write for this format. It takes about twice as long as `weblog.LINE`.
USUAL = re.compile(r'(\S+) (\S+) (\S+) \[(.*?)\] "(.*?)" (\d{3}) (\S+) "(.*?)" "(.*?)"')


def stages(tasks: int) -> tuple[str, str]:
    return (
        f"parse: {{from: raw, plugin: builtin:access-log-parser, to: parsed, parallelism: {tasks}, "
        "on_error: {dead_letter: bad}}",
        f"count: {{from: parsed, by: status, plugin: builtin:aggregate, to: {OUTPUT}, parallelism: {tasks}, "
        "config: {values: {n: count, bytes: {sum: bytes}}}}",
    )


def check_parsed(lab: Lab, count: int, read: Reader) -> None:
    parsed: Counter[tuple[bytes, str]] = Counter()
    for line, repeats in weblog.repeated(lab, count):
        entry = weblog.parse(line)
        parsed[entry["client"].encode(), canonical(entry)] += repeats
    require_records("the topic parsed", read("parsed"), parsed)
    require(not any(read("bad")), "a line was rejected")


def job(lab: Lab, times: int = 1, tasks: int = THREADS) -> Job:
    count = times * lab.size(LINES, 10_000)
    lines = weblog.repeated(lab, count)
    totals: dict[bytes, dict[str, int]] = {}
    for line, repeats in lines:
        entry = weblog.parse(line)
        total = totals.setdefault(b"%d" % entry["status"], {"n": 0, "bytes": 0})
        total["n"] += repeats
        total["bytes"] += repeats * entry["bytes"]

    def check(read: Reader) -> None:
        last: dict[bytes, dict[str, int]] = {}
        for key, value in decoded(read(OUTPUT)):
            if value["n"] != (last[key]["n"] if key in last else 0) + 1:
                raise Failure(f"the count {value} follows {last.get(key)}")
            last[key] = value
        require_equal("the last counts", last, totals)
        check_parsed(lab, count, read)

    records = [(None, line.encode(), 0) for line, _ in lines]
    return Job(
        inputs={"raw": lambda: itertools.islice(itertools.cycle(records), count)},
        records=count,
        outputs=count,
        stages=stages(tasks),
        check=check,
        java_class="AccessLog",
        other_topics=("parsed", "bad"),
        input_bytes=sum((len(line.encode()) + 1) * repeats for line, repeats in lines),
    )


@contextlib.contextmanager
def plain_loop(pattern: re.Pattern[str], status_group: int, lab: Lab) -> Iterator[Run]:
    count = lab.size(LINES, 10_000)
    complete = [line for line in weblog.lines_of(lab.access_log) if line.endswith('"')]
    lines = list(itertools.islice(itertools.cycle(complete), count))

    def run() -> Figures:
        counts: Counter[str] = Counter()
        started, cpu_before = time.monotonic(), time.thread_time()
        for line in lines:
            if match := pattern.match(line):
                counts[match[status_group]] += 1
        seconds, cpu_seconds = time.monotonic() - started, time.thread_time() - cpu_before
        require(counts.total() == count, "the loop has missed lines")
        return {RATE: count / seconds, SECONDS: seconds, CPU: cpu_seconds * 1e6 / count}

    yield run


METHOD = f"""
{LINES:,} lines without keys wait in a topic: an access log, repeated. The job parses each line into JSON, and
writes that to a topic. Then it repartitions by status, and writes the count and the sum of bytes so far for each line.

```yaml
stages:
  {stages(THREADS)[0]}
  {stages(THREADS)[1]}
```

- **{WORKER}** runs the same file with `millstream run --bootstrap`.
- **{KAFKA_STREAMS}** has the same two steps. It repartitions only the status and the size, and has its totals in
  memory, with a changelog.
- **{APACHE_FLINK}** runs in one JVM, with state on the heap and a checkpoint each second. It writes the same topics,
  but passes status and size on in memory, and does not read `parsed`.
- **The plain loop** matches each line with one regular expression, and counts the status in memory. It writes nothing.
  Its time depends much on the expression: the usual one has `.*?` for the fields in quotes, the tuned one `[^"]*`.
- **Disk** is the whole data directory after the job, with the topic `raw`.
- **Check:** each record of `parsed` equals Python's, each count is one more than the last, and the last totals are
  Python's.
"""

BENCHMARK = Benchmark(
    "access-log",
    "The access log job",
    METHOD,
    (
        on_node(job),
        kafka_streams(job),
        worker(job),
        flink(job),
        Side(LOOP, partial(plain_loop, USUAL, 6), is_reference=True),
        Side(TUNED_LOOP, partial(plain_loop, weblog.LINE, 8), is_reference=True),
    ),
    (
        Quantity(
            "throughput vs Kafka Streams, with the start",
            (OURS, RATE),
            (KAFKA_STREAMS, RATE),
            at_least=6.5,
        ),
        Quantity(
            "throughput vs Kafka Streams, after the start",
            (OURS, STEADY_RATE),
            (KAFKA_STREAMS, STEADY_RATE),
            at_least=4,
            chart="Access log job vs Kafka Streams",
        ),
        Quantity(
            "throughput vs Flink, with the start",
            (OURS, RATE),
            (APACHE_FLINK, RATE),
        ),
        Quantity(
            "throughput vs Flink, after the start",
            (OURS, STEADY_RATE),
            (APACHE_FLINK, STEADY_RATE),
            chart="Access log job vs Flink",
        ),
        Quantity(
            "throughput on Apache Kafka vs Kafka Streams, with the start",
            (WORKER, RATE),
            (KAFKA_STREAMS, RATE),
            at_least=3,
        ),
        Quantity(
            "throughput on Apache Kafka vs Kafka Streams, after the start",
            (WORKER, STEADY_RATE),
            (KAFKA_STREAMS, STEADY_RATE),
            chart="The same job on Kafka vs Kafka Streams",
        ),
        Quantity("the job's CPU time vs a plain Python loop", (OURS, CPU), (LOOP, CPU), at_most=3.5),
        Quantity("the job's CPU time vs the loop with a tuned expression", (OURS, CPU), (TUNED_LOOP, CPU)),
        Quantity("the job's bytes on disk vs its input", (OURS, DISK), (OURS, INPUT), at_most=3.1),
    ),
    reads_access_log=True,
)
