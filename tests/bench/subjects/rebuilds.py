"""The cost of builds and checkpoints: the pause of a switch, the time of a rebuild, and a large state's checkpoints."""

import contextlib
import hashlib
import json
import statistics
import time
import urllib.error
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

from frame.broker import PARTITIONS
from frame.checks import decoded, require_equal
from frame.lab import PATIENCE_SECONDS, Lab, require, until
from frame.model import OURS, Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node
from frame.traffic import Arrivals
from subjects.budget import ALLOWANCE_BYTES, BUDGET_BYTES
from subjects.state import key
from subjects.swaps import CONFIGS

ROWS = 1_000_000
RATE = 1000
QUIET_SECONDS = 20
# An edit changes one result of so many.
EDITED = 100
STATE_MB = 1000
VALUE_BYTES = 1000
BACKLOG = 1_000_000
# The default of `checkpoints.every`.
INTERVAL_SECONDS = 3600
LONG_SECONDS = 1800

PAUSE = "longest pause, s"
P99_BEFORE = "p99 before, ms"
P99_MEANWHILE = "p99 meanwhile, ms"
FIRST_BUILD = "first build, s"
REBUILD = "rebuild, s"
ADDED = "MB that both add"
ALLOWED = "MB allowed"
LOST = "seconds that a checkpoint costs"
INTERVAL = "seconds between checkpoints"
LONGER = "a deploy takes longer, s"


def seconds_of(work: Callable[[], object]) -> float:
    started = time.monotonic()
    work()
    return time.monotonic() - started


def await_outputs(node: Node, end: int) -> None:
    """The offsets also count markers of transactions, but these are too few to matter."""
    until("the results are written", lambda: sum(node.ends("out")) >= end, 0.05, LONG_SECONDS)


class Totals:
    """A query with one result for each row of a table."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.amounts = [1] * node.lab.size(ROWS, 2000, "rows")
        self.factor = 1
        node.create("in", "--config", "cleanup.policy=compact")
        node.create("out", "--config", "cleanup.policy=compact")
        node.fill("in", ((*self.record(row), 0) for row in range(len(self.amounts))))
        # This compiles the query's plugin, which only the first build would have to wait for.
        (node.directory / "plan.yaml").write_text(self.pipeline())
        node.control("plan", node.directory / "plan.yaml")

    def record(self, row: int) -> tuple[bytes, bytes]:
        return key(row), b'{"who":%d,"amount":%d}' % (row, self.amounts[row])

    def pipeline(self) -> str:
        total = f"sum(amount * CASE WHEN who % {EDITED} = 0 THEN {self.factor} ELSE 1 END)"
        sql = f'SELECT who, {total} AS total, sum(amount) AS amount FROM "in" GROUP BY who'
        topics = {"in": {"kind": "table", "columns": "who int, amount int"}, "out": {"kind": "table"}}
        topics = {name: topic | {"partitions": PARTITIONS} for name, topic in topics.items()}
        return json.dumps({"pipeline": "totals", "topics": topics, "stages": {"job": {"sql": sql, "to": "out"}}})

    def build(self) -> None:
        self.node.apply(self.pipeline())
        await_outputs(self.node, len(self.amounts))

    def rebuild(self) -> None:
        self.factor += 1
        self.node.apply(self.pipeline())
        require(self.phase() == "done", "the edit has not led to a build")

    def phase(self) -> str | None:
        with contextlib.suppress(urllib.error.HTTPError):
            return json.loads(self.node.get("v1/pipelines/totals/build"))["phase"]
        return None

    def change_edited_rows(self) -> None:
        """An entry of state that a switch has missed shows only when its row changes."""
        rows = range(0, len(self.amounts), EDITED)
        for row in rows:
            self.amounts[row] += 1
        self.node.fill("in", ((*self.record(row), 0) for row in rows))

    def check(self) -> None:
        self.node.control("pipeline", "flush", "totals")
        found = {}
        for records in self.node.read("out"):
            require(all(record.value() for record in records), "a result was deleted")
            found |= {row["who"]: (row["total"], row["amount"]) for _, row in decoded([records])}
        rows = enumerate(self.amounts)
        require_equal("the totals", found, {row: (n * (1 if row % EDITED else self.factor), n) for row, n in rows})


class Changes:
    """Changes rows at a steady rate, and reads the results. Each change has an amount of its own."""

    def __init__(self, totals: Totals) -> None:
        self.totals = totals
        self.rate = totals.node.lab.size(RATE, 50, "rate")
        # For each amount whose result has not arrived, the time at which it was due.
        self.due: dict[int, float] = {}
        # The time at which each result has arrived, and its delay.
        self.delays: list[tuple[float, float]] = []
        self.arrivals = Arrivals()
        self.other_outputs = 0
        self.is_running = True

    def send(self) -> None:
        settings = {"enable.idempotence": True, "linger.ms": 1, "partitioner": "murmur2_random"}
        producer = Producer(self.totals.node.settings() | settings)
        producer.list_topics("in", PATIENCE_SECONDS)
        began, number = time.monotonic(), 0
        while self.is_running:
            while (due := began + number / self.rate) < time.monotonic():
                row, amount = number * 7919 % len(self.totals.amounts), number + 2
                self.totals.amounts[row], self.due[amount] = amount, due
                row_key, value = self.totals.record(row)
                producer.produce("in", value, row_key)
                number += 1
            producer.poll(0.001)
        require(producer.flush(PATIENCE_SECONDS) == 0, "some changes were not acknowledged")

    def read(self, offsets: list[int]) -> None:
        settings = {"group.id": "reader", "enable.auto.commit": False}
        with contextlib.closing(Consumer(self.totals.node.settings() | settings)) as consumer:
            consumer.assign([TopicPartition("out", partition, offset) for partition, offset in enumerate(offsets)])
            while self.is_running:
                for record in consumer.consume(1000, 0.002):
                    require(not record.error() and record.value(), f"a result is missing: {record.error()}")
                    if due := self.due.pop(json.loads(record.value())["amount"], None):
                        self.delays.append((time.monotonic(), time.monotonic() - due))
                        self.arrivals.add(record)
                    else:
                        self.other_outputs += 1

    @contextlib.contextmanager
    def running(self) -> Iterator[Changes]:
        with ThreadPoolExecutor(2) as pool:
            threads = [pool.submit(self.read, self.totals.node.ends("out")), pool.submit(self.send)]
            try:
                yield self
            finally:
                self.is_running = False
                for thread in threads:
                    thread.result()

    def await_fresh_results(self) -> None:
        """Waits until each partition has a new result, and the last result is that of a new change."""
        now = time.monotonic()

        def are_fresh() -> bool:
            if not all(times and times[-1] > now for times in self.arrivals.times):
                return False
            arrival, delay = self.delays[-1]
            return arrival - delay > now

        until("the results have caught up", are_fresh)

    def p99_ms(self, start: float, end: float) -> float:
        delays = [delay for arrival, delay in self.delays if start <= arrival < end]
        require(len(delays) > 1, f"only {len(delays)} results have arrived in {end - start:.1f} s")
        return 1000 * statistics.quantiles(delays, n=100, method="inclusive")[98]


def switch(lab: Lab) -> Figures:
    with new_node(lab) as node:
        totals = Totals(node)
        totals.build()
        node.settle()
        with Changes(totals).running() as changes, ThreadPoolExecutor(1) as pool:
            changes.await_fresh_results()
            quiet = time.monotonic()
            time.sleep(lab.size(QUIET_SECONDS, 2))
            started = before_switch = time.monotonic()
            rebuild = pool.submit(totals.rebuild)
            while not rebuild.done() and totals.phase() not in ("switching", "done"):
                before_switch = time.monotonic()
                time.sleep(0.1)
            rebuild.result()
            seconds = time.monotonic() - started
            changes.await_fresh_results()
        totals.check()
        totals.change_edited_rows()
        totals.check()
        return {
            PAUSE: changes.arrivals.longest_gap(started),
            P99_BEFORE: changes.p99_ms(quiet, started),
            P99_MEANWHILE: changes.p99_ms(started, before_switch),
            REBUILD: seconds,
            "rows written again": changes.other_outputs,
        }


def rebuild(lab: Lab) -> Figures:
    with new_node(lab, env={"MILLSTREAM_CONFIG_STATE_MEMORY_BYTES_MAX": str(BUDGET_BYTES)}) as node:
        totals = Totals(node)
        # This fills the broker's own buffers and caches.
        node.bench("consume", len(totals.amounts), "--topic", "in")
        before = node.process.peak_megabytes()
        lab.pause()
        figures = {FIRST_BUILD: seconds_of(totals.build)}
        figures["MB that the first build adds"] = node.process.peak_megabytes() - before
        totals.check()
        node.settle()
        lab.pause()
        figures[REBUILD] = seconds_of(totals.rebuild)
        figures |= {ADDED: node.process.peak_megabytes() - before, ALLOWED: (BUDGET_BYTES + ALLOWANCE_BYTES) / 1e6}
        totals.check()
        return figures


class LargeState:
    """A stage that keeps a count and a long text for each key."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.keys = node.lab.size(STATE_MB, 2, "state-mb") * 1_000_000 // VALUE_BYTES
        self.sent = self.deploys = 0
        node.create("in")
        node.create("out", "--config", "cleanup.policy=compact")
        self.apply()

    def config(self) -> dict[str, Any]:
        return json.loads(CONFIGS[self.deploys % 2]) | {"values": {"n": "count", "text": {"last": "text"}}}

    def apply(self, **more: object) -> None:
        plugins = {"count": {"file": "builtin:aggregate", "config": self.config()}}
        stages = {"job": {"from": "in", "plugin": "count", "to": "out"}}
        self.node.apply(json.dumps({"pipeline": "large", "plugins": plugins, "stages": stages} | more))

    def text(self, number: int) -> str:
        """Compression can't make it shorter than half."""
        return hashlib.shake_128(b"%d" % number).hexdigest(VALUE_BYTES // 2)

    def process(self, records: int, meanwhile: Callable[[], object] = lambda: None) -> float:
        """Returns the seconds until the stage has processed a backlog, and `meanwhile` has returned."""
        self.node.control("pipeline", "pause", "large")
        numbers = range(self.sent, self.sent + records)
        self.node.fill("in", ((key(n % self.keys), b'{"text":"%s"}' % self.text(n).encode(), 0) for n in numbers))
        self.sent += records
        end = sum(self.node.ends("out")) + records
        self.node.settle()
        self.node.lab.pause()
        started = time.monotonic()
        self.node.control("pipeline", "resume", "large")
        meanwhile()
        await_outputs(self.node, end)
        return time.monotonic() - started

    def deploy(self) -> float:
        """Returns the seconds of a hot deploy, after the state has changed."""
        self.process(100)
        self.deploys += 1
        started = time.monotonic()
        deployed = self.node.control("plugin", "deploy", "large/count", "--config", json.dumps(self.config()))
        require(deployed["swapped"] == ["job"], f"the plugin was not swapped: {deployed}")
        return time.monotonic() - started

    def check(self) -> None:
        self.node.control("pipeline", "flush", "large")
        found = {row_key: (row["n"], hash(row["text"])) for row_key, row in decoded(self.node.read("out"))}
        last = range(self.sent - self.keys, self.sent)
        require_equal("the rows", found, {key(n % self.keys): (n // self.keys + 1, hash(self.text(n))) for n in last})


def checkpoints(lab: Lab) -> Figures:
    backlog = lab.size(BACKLOG, 2000, "backlog")
    taken: Figures = {}
    with new_node(lab) as node:

        def take() -> None:
            started = time.monotonic()
            taken["MB of a checkpoint"] = node.control("pipeline", "checkpoint", "take", "large")["bytes"] / 1e6
            taken["seconds to take it"] = time.monotonic() - started

        state = LargeState(node)
        state.process(state.keys)
        before, during, after = state.process(backlog), state.process(backlog, take), state.process(backlog)
        plain = (before + after) / 2
        megabytes = node.counter("stage_state_bytes") / 1e6
        first, second = state.deploy(), state.deploy()
        state.apply(checkpoints=False)
        without = statistics.mean([state.deploy(), state.deploy()])
        state.check()
    return taken | {
        "MB of state": megabytes,
        "records/s": backlog / plain,
        LOST: during - plain,
        INTERVAL: INTERVAL_SECONDS,
        "deploy without checkpoints, s": without,
        "first deploy, s": first,
        "second deploy, s": second,
        LONGER: max(first, second) - without,
    }


SWITCH = Benchmark(
    "switch",
    "An edit under load",
    f"""
A query has one total for each of the {ROWS:,} rows of a table, which gets {RATE:,} changes a second. After
{QUIET_SECONDS} s, `apply` [rebuilds](../guides/rebuilds.md) it with an edit that changes one total in {EDITED}. The
delay runs from the moment when a change is due until a consumer has its committed result. *Meanwhile* ends when the
switch begins. The pause is the longest time in which a partition gets no result of a new change, the switch included.
**Check:** the totals are Python's, and none was deleted.
""",
    (simple_side(OURS, switch),),
    (
        Quantity("the results pause", (OURS, PAUSE), unit="s", at_most=2),
        Quantity(
            "p99 of the old version during the build vs before", (OURS, P99_MEANWHILE), (OURS, P99_BEFORE), at_most=2
        ),
    ),
    "more",
    sizes=("rows", "rate"),
)

REBUILD_TIME = Benchmark(
    "rebuild",
    "A rebuild beside a first build",
    f"""
The query and the edit [above](#an-edit-under-load), without changes of the table. The first build lasts until all
results are committed, and the rebuild until `apply` returns, with its checkpoint and its switch. Both may together add
the budget of {BUDGET_BYTES >> 20} MiB and {ALLOWANCE_BYTES >> 20} MiB more to the node's
peak memory. **Check:** the totals are Python's after each build, and none was deleted.
""",
    (simple_side(OURS, rebuild),),
    (
        Quantity("time of a rebuild vs the first build", (OURS, REBUILD), (OURS, FIRST_BUILD), at_most=1.5),
        Quantity("added memory vs what is allowed", (OURS, ADDED), (OURS, ALLOWED), at_most=1, in_every_round=True),
    ),
    "more",
    sizes=("rows",),
)

CHECKPOINTS = Benchmark(
    "checkpoints",
    "Checkpoints of a large state",
    f"""
`builtin:aggregate` keeps {STATE_MB:,} MB of texts, which are also in its results. It processes three backlogs of
{BACKLOG:,} records of {VALUE_BYTES:,} bytes. A checkpoint begins with the second one, whose time runs until both have
ended. The cost is the difference from the mean of the other two. It is set against the default interval of an hour,
which the benchmark does not wait for. Then come two hot deploys with default checkpoints, of which the slower one
counts, and two with `checkpoints: false`. **Check:** each key has Python's count and text.
""",
    (simple_side(OURS, checkpoints),),
    (
        Quantity("throughput that default checkpoints cost", (OURS, LOST), (OURS, INTERVAL), unit="%", at_most=5),
        Quantity("a hot deploy takes longer", (OURS, LONGER), unit="s", at_most=1),
    ),
    "more",
    sizes=("state-mb", "backlog"),
)
