"""The input of examples/nexmark, PostgreSQL's answers, and one checked run of a stage over that input."""

import contextlib
import json
import math
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from frame.broker import PARTITIONS, Broker, Record
from frame.job import CPU, MEMORY, OUTPUT, POLL_SECONDS, THREADS
from frame.lab import ROOT, Lab, require, until
from frame.model import Figures
from frame.node import Node, new_node, node_in
from frame.process import call

sys.path.append(str(ROOT / "tests/connectors"))
from nexmark_example import COLUMNS, PIPELINE, for_postgres, generate, load, new_server

EVENTS = 1_000_000
EVENTS_A_SECOND = 10_000
RATE = "events/s"
JOB_SECONDS_MAX = 3600
# The records have old timestamps.
KEPT = ("--config", "retention.ms=-1")
KEYS = {
    "q4": "category",
    "q6": "seller",
    "q9": "id",
    "q15": "bid_day",
    "q16": "channel, bid_day",
    "q17": "auction, bid_day",
    "q18": "auction, bidder",
    "q19": "auction, place",
}


@dataclass(frozen=True)
class Query:
    sql: str
    # The fields of a stage that answers it.
    stage: Mapping[str, Any]
    # The columns of the result's key, if the result is a table.
    key: str | None = None

    def create_output(self, broker: Broker) -> None:
        broker.create(OUTPUT, *(("--config", "cleanup.policy=compact") if self.key else KEPT))


QUERIES = {name: Query(stage["sql"], stage, KEYS.get(name)) for name, stage in PIPELINE["stages"].items()}


def row_hash(line: bytes) -> int:
    row = json.loads(line)
    # In Flink, the average of integers is an integer.
    if "average" in row:
        row["average"] = math.floor(row["average"])
    return hash(frozenset(row.items()))


def digest(hashes: Iterable[int]) -> tuple[int, int]:
    """Returns the number of rows, and a checksum that does not depend on their order."""
    listed = list(hashes)
    return len(listed), sum(listed)


class Backlog:
    """The events in files, and the digests of PostgreSQL's answers. The server has stopped before any run."""

    def __init__(self, lab: Lab, directory: Path, queries: Iterable[Query], events: int) -> None:
        self.lab = lab
        self.directory = directory
        self.events = lab.size(events, 2000)
        self.answers: dict[str, tuple[int, int]] = {}
        answer = directory / "answer"
        with new_server() as server:
            load(server, self.generated())
            for query in queries:
                server.sql(f"\\set FETCH_COUNT 10000\n\\o '{answer}'\n{for_postgres(query.sql)}")
                with answer.open("rb") as lines:
                    self.answers[query.sql] = digest(map(row_hash, lines))
                require(self.answers[query.sql][0], f"PostgreSQL has no rows for {query.sql}")

    def generated(self) -> Iterator[generate.Event]:
        with contextlib.ExitStack() as stack:
            files = {topic: stack.enter_context((self.directory / topic).open("wb")) for topic in COLUMNS}
            for event in generate.events(self.events, self.lab.size(EVENTS_A_SECOND, 50), seed=7):
                files[event.topic].write(f"{event.arrival_ms} {event.line()}\n".encode())
                yield event

    def records(self, topic: str) -> Iterator[Record]:
        with (self.directory / topic).open("rb") as lines:
            for line in lines:
                arrival_ms, value = line.rstrip().split(b" ", 1)
                yield None, value, int(arrival_ms)

    def fill(self, broker: Broker) -> None:
        for topic in COLUMNS:
            broker.create(topic, *KEPT)
            broker.fill(topic, self.records(topic))

    def check(self, broker: Broker, query: Query) -> list[int]:
        """Compares the live rows with PostgreSQL's. Returns the offset of the last record in each partition."""
        last_offsets = [-1] * PARTITIONS
        rows: dict[object, int] = {}
        for records in broker.read(OUTPUT):
            for record in records:
                last_offsets[record.partition()] = record.offset()
                if query.key and record.value() is None:
                    rows.pop(record.key(), None)
                else:
                    rows[record.key() if query.key else len(rows)] = row_hash(record.value())
        expected = self.answers[query.sql]
        require(digest(rows.values()) == expected, f"the {len(rows)} rows differ from PostgreSQL's {expected[0]}")
        return last_offsets

    def measure(self, broker: Broker, query: Query, job: Callable[[], tuple[float, Figures]]) -> Figures:
        """`job` returns its start and its own figures. Its time ends with the commit of its last output."""
        first_seen: dict[tuple[int, ...], float] = {}

        def has_ended() -> bool:
            is_done = outcome.done()
            if is_done:
                outcome.result()
            ends = broker.ends(OUTPUT)
            first_seen.setdefault(tuple(ends), time.monotonic())
            return is_done and ends == broker.ends(OUTPUT, committed=False)

        self.lab.pause()
        pool = ThreadPoolExecutor(1)
        outcome = pool.submit(job)
        # After an interrupt, the thread ends when its servers are killed.
        pool.shutdown(wait=False)
        until("the job has ended", has_ended, POLL_SECONDS, JOB_SECONDS_MAX)
        started, figures = outcome.result()
        lasts = self.check(broker, query)
        ended = min(at for ends, at in first_seen.items() if all(a > b for a, b in zip(ends, lasts, strict=True)))
        return {RATE: self.events / (ended - started)} | figures


def shared_backlog(lab: Lab, queries: Iterable[Query], events: int = EVENTS) -> Backlog:
    @contextlib.contextmanager
    def make() -> Iterator[Backlog]:
        with lab.directory() as directory:
            yield Backlog(lab, directory, queries, events)

    return lab.inputs.get(f"{events} events of Nexmark", make)


def pipeline(query: Query) -> str:
    topics = {topic: PIPELINE["topics"][topic] | {"partitions": PARTITIONS} for topic in COLUMNS}
    # The side table never gets another record, and would hold the event time back.
    idle = {"idle": "1s"} if query == QUERIES["q13"] else {}
    stage = {**query.stage, "to": OUTPUT, "parallelism": THREADS, **idle}
    return json.dumps({"pipeline": "job", "topics": topics, "stages": {"job": stage}})


def compile_plugins(lab: Lab, query: Query) -> None:
    with new_node(lab) as node:
        query.create_output(node)
        node.apply(pipeline(query))


@contextlib.contextmanager
def node_runner(lab: Lab, backlog: Backlog, env: Mapping[str, str]) -> Iterator[Callable[[Query], Figures]]:
    """Each run has a new node with a copy of the same input, so that its memory is its own."""

    def job(node: Node, query: Query) -> tuple[float, Figures]:
        cpu_before = node.cpu_seconds()
        started = time.monotonic()
        node.apply(pipeline(query))
        node.control("pipeline", "flush", "job")
        return started, {CPU: (node.cpu_seconds() - cpu_before) * 1e6 / backlog.events, MEMORY: node.peak_megabytes()}

    def run(query: Query) -> Figures:
        with lab.directory() as directory:
            call(["cp", "-a", filled.data, directory])
            with node_in(lab, directory, env=env) as node:
                query.create_output(node)
                return backlog.measure(node, query, lambda: job(node, query))

    with new_node(lab) as filled:
        backlog.fill(filled)
        filled.process.stop()
        yield run
