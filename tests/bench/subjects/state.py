"""Jobs with state beside Kafka Streams: windows, stream joins, table lookups, and counting many keys."""

import hashlib
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from frame.broker import Record
from frame.checks import decoded, require_equal
from frame.job import CHANGELOG, INPUT, OUTPUT, RATE, STEADY_RATE, STORES, THREADS, Job, Reader
from frame.lab import Failure, Lab, require
from frame.model import OURS, Benchmark, Quantity
from frame.runners import KAFKA_STREAMS, MakeJob, kafka_streams, on_node

RECORDS = 1_000_000
WINDOW_KEYS = 1000
WINDOW_MS = 60_000
ROWS = 100_000
ORDERS = 200_000
PAYMENT_DELAY_MS = 3000
# Each record's time is a millisecond after that of the one before. All lie in the past, and within the retention.
FIRST_MS = int(time.time() - 24 * 3600) * 1000
TEXTS = [hashlib.sha512(b"%d" % number).hexdigest()[:78] for number in range(1009)]


def key(number: int) -> bytes:
    """Returns 16 bytes. Different numbers have different keys, in an order that has nothing to do with theirs."""
    return b"%016x" % (number * 0x9E3779B97F4A7C15 % 2**64)


def value(number: int) -> dict[str, Any]:
    return {"id": number, "text": TEXTS[number % len(TEXTS)]}


def record(number: int, key_number: int, time_ms: int) -> Record:
    """Returns a record with `value(number)`, which has about 100 bytes."""
    return key(key_number), f'{{"id":{number},"text":"{TEXTS[number % len(TEXTS)]}"}}'.encode(), FIRST_MS + time_ms


def records(count: int, keys: int, first_ms: int = 0) -> Callable[[], Iterator[Record]]:
    return lambda: (record(number, number % keys, first_ms + number) for number in range(count))


def stage(plugin: str, config: str, source: str = "from: in") -> list[str]:
    return [f"job: {{{source}, plugin: builtin:{plugin}, config: {config}, to: {OUTPUT}, parallelism: {THREADS}}}"]


def require_each_once(
    read: Reader, numbers: range | list[int], id_of: Callable[[Any], int], output: Callable[[int], Any]
) -> None:
    """Checks that there is one output for each number, and that its key and value are `output(number)`."""
    found = []
    for each in decoded(read(OUTPUT)):
        found.append(id_of(each[1]))
        if each != output(found[-1]):
            raise Failure(f"expected {output(found[-1])}, and found {each}")
    require(sorted(found) == list(numbers), f"outputs are missing or duplicated: {len(found)} for {len(numbers)}")


def window_job(lab: Lab, times: int = 1) -> Job:
    count = times * lab.size(RECORDS, 10_000)

    def check(read: Reader) -> None:
        counts: Counter[tuple[bytes, int]] = Counter()
        for group, result in decoded(read(OUTPUT)):
            start = result["start"]
            counts[group, start] += 1
            if result != {"start": start, "end": start + WINDOW_MS, "count": counts[group, start]}:
                raise Failure(f"output {counts[group, start]} of a window of {group} is {result}")
        keys = [key(number) for number in range(WINDOW_KEYS)]
        expected = Counter((keys[n % WINDOW_KEYS], (FIRST_MS + n) // WINDOW_MS * WINDOW_MS) for n in range(count))
        require_equal("the counts of windows", dict(counts), dict(expected))

    config = "{window: 1m, emit: change, values: {count: count}}"
    return Job({"in": records(count, WINDOW_KEYS)}, count, count, stage("aggregate", config), check, "Window")


def join_job(lab: Lab, times: int = 1) -> Job:
    orders = times * lab.size(ORDERS, 5000)
    paid = [number for number in range(orders) if number % 10]

    def payments() -> Iterator[Record]:
        # Every tenth payment is for an unknown order.
        return (record(orders + n, n if n % 10 else orders + n, n + PAYMENT_DELAY_MS) for n in range(orders))

    def output(number: int) -> Any:
        return key(number), {"order": value(number), "payment": value(orders + number)}

    config = "{topics: {order: orders, payment: payments}, within: 10s, grace: 10s}"
    inputs = {"orders": records(orders, orders), "payments": payments}
    return Job(
        inputs=inputs,
        records=2 * orders,
        outputs=len(paid),
        stages=stage("join", config, "from: [orders, payments]"),
        check=lambda read: require_each_once(read, paid, lambda pair: pair["order"]["id"], output),
        java_class="Join",
        input_bytes=sum(len(each[0] or b"") + len(each[1]) for topic in inputs.values() for each in topic()),
        shows_changelog=True,
    )


def lookup_job(lab: Lab, times: int = 1) -> Job:
    count, rows = times * lab.size(RECORDS, 10_000), times * lab.size(ROWS, 1000)

    def output(number: int) -> Any:
        return key(number % rows), value(number) | {"row": value(number % rows)}

    source = "from: in, tables: {row: {topic: table, partitioned: true}}"
    return Job(
        inputs={"table": records(rows, rows, -rows), "in": records(count, rows)},
        records=count,
        outputs=count,
        stages=stage("enrich", "{table: row, missing: drop}", source),
        check=lambda read: require_each_once(read, range(count), lambda found: found["id"], output),
        java_class="Lookup",
        options={"table": ("--config", "cleanup.policy=compact")},
    )


def count_job(lab: Lab, times: int = 1) -> Job:
    count = times * lab.size(RECORDS, 10_000)

    def check(read: Reader) -> None:
        unseen = set(map(key, range(count)))
        for group, result in decoded(read(OUTPUT)):
            if result != {"count": 1} or group not in unseen:
                raise Failure(f"{group} has the output {result}, or a second one")
            unseen.remove(group)
        require(not unseen, f"{len(unseen)} keys have no count")

    config = "{values: {count: count}}"
    return Job({"in": records(count, count)}, count, count, stage("aggregate", config), check, "Count")


def benchmark(name: str, title: str, job: MakeJob, method: str, is_goal: bool = True) -> Benchmark:
    def beside(text: str, column: str, **more: Any) -> Quantity:
        return Quantity(text, (OURS, column), (KAFKA_STREAMS, column), **more)

    goal = {"at_least": 6, "in_every_round": True} if is_goal else {}
    quantities = (
        beside(
            "throughput vs Kafka Streams, after the start",
            STEADY_RATE,
            chart=f"{title} vs Kafka Streams",
            **goal,
        ),
        beside("throughput vs Kafka Streams, with the start", RATE),
        beside("the size of local stores vs RocksDB", STORES),
        beside("the bytes of the changelog vs Kafka Streams", CHANGELOG),
        Quantity("the same vs the keys and values of the input", (OURS, CHANGELOG), (OURS, INPUT)),
    )
    return Benchmark(
        name, title, method, (on_node(job), kafka_streams(job)), quantities, "goals" if is_goal else "more"
    )


WINDOWS = benchmark(
    "windows",
    "Windows",
    window_job,
    f"""
`builtin:aggregate` counts {RECORDS:,} records of 100 bytes with {WINDOW_KEYS:,} keys in windows of a minute, and writes
the count for each record. A minute has {WINDOW_MS:,} records. Kafka Streams counts in a processor, with RocksDB behind
its record cache: the `count` of its DSL writes each output only without the cache, and is slower then. A stage deletes
each closed window, and Kafka Streams drops whole segments of them. **Check:** each count is one more than the last one
of its window, and the last counts are Python's.
""",
)
JOINS = benchmark(
    "joins",
    "Stream joins",
    join_job,
    f"""
`builtin:join` joins {ORDERS:,} orders with as many payments, of 100 bytes each, by key and within 10 s. Each second has
1,000 orders, and nine of ten get a payment {PAYMENT_DELAY_MS // 1000} s later. Kafka Streams uses the `join` of its
DSL, with RocksDB. The rate counts the records of both topics. The changelog is the record batches that were written to
it, with tombstones; for Kafka Streams, also with the markers of transactions. **Check:** each pair is written once,
with both values.
""",
)
LOOKUPS = benchmark(
    "lookups",
    "Table lookups",
    lookup_job,
    f"""
`builtin:enrich` adds a row of a table with {ROWS:,} rows to each of {RECORDS:,} records. Both have 100 bytes. Kafka
Streams joins with a `KTable` in RocksDB. Neither writes a changelog of the table. A stage loads the whole table before
its first record, and Kafka Streams does so for each partition, partly after its first outputs. **Check:** each record
is written once, with its row.
""",
)
COUNTS = benchmark(
    "counts",
    "Counting many keys",
    count_job,
    f"""
`builtin:aggregate` counts {RECORDS:,} records by key. Each record adds a key of 16 bytes, in random order. Kafka
Streams counts in a processor, with RocksDB behind its record cache. **Check:** each key has one output, with the
count 1.
""",
    is_goal=False,
)
