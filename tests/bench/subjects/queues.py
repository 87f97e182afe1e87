"""Sinks with a queue: slow calls, a handler that does nothing, and many waiting records."""

import asyncio
import contextlib
import json
import random
import runpy
import shutil
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from frame.java import JAVA, STREAMS, cached, classpath
from frame.job import RATE
from frame.lab import ROOT, Lab, require, until
from frame.model import OURS, Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node
from frame.process import call, running
from frame.projects import built

# The last slow call ends alone, which must be a small part of the time.
CALLS = 30_000
KEYS = 1000
CONCURRENCY = 64
RECORDS = 6_000_000
# The server syncs each message when it is published.
NATS_RECORDS = 100_000
NATS_MODULES = ("github.com/nats-io/nats-server/v2@v2.15.3", "github.com/nats-io/nats.go@v1.56.0")
WAITING = 1_000_000
PARALLEL_CONSUMER = "Parallel Consumer"
JETSTREAM = "JetStream"
BESIDE = "beside waiting records"
OPEN_CALLS = "calls open on average"
GROWTH = "MB that the node grows by"


def fill(node: Node, count: int) -> None:
    node.fill("in", ((b"%d" % (n % KEYS), b'{"n":%d}' % n, 0) for n in range(count)))


def apply(node: Node, plugin: dict[str, object], **queue: object) -> None:
    sink = {"from": "in", "plugin": "own", "queue": queue}
    node.apply(json.dumps({"pipeline": "queue", "plugins": {"own": plugin}, "sinks": {"sink": sink}}))


@contextlib.contextmanager
def http_sink(node: Node, url: str) -> Iterator[None]:
    calls = {"concurrency": CONCURRENCY}
    apply(node, {"file": "builtin:http-sink", "config": {"url": url}, "grants": {"http": [url]}, "calls": calls})
    yield


def parallel_consumer(node: Node, url: str) -> contextlib.AbstractContextManager[object]:
    command = [*JAVA, "-cp", classpath(STREAMS / "parallel-consumer"), "Posts", node.address, url, CONCURRENCY]
    return running(command, node.directory / "peer.log")


def post(consumer: Callable[[Node, str], contextlib.AbstractContextManager[object]], lab: Lab) -> Figures:
    count, dice = lab.size(CALLS, 300), random.Random(1)
    seconds = [2 if dice.random() < 0.01 else 0.1 for _ in range(count)]
    answered: list[tuple[int, float]] = []

    async def answer(request: Any) -> None:
        n = json.loads(request.body)["n"]
        await asyncio.sleep(seconds[n])
        answered.append((n, time.monotonic()))
        request.reply("")

    service = runpy.run_path(str(ROOT / "tests/connectors/service.py"))["Service"](answer)
    with new_node(lab) as node:
        node.create("in")
        fill(node, count)
        with consumer(node, service.url):
            until("all records are posted", lambda: len(answered) >= count)
    by_key = sorted((n for n, _ in answered), key=lambda n: n % KEYS)
    require(by_key == sorted(range(count), key=lambda n: n % KEYS), "a record is repeated, or out of its key's order")
    require(service.busy_max <= CONCURRENCY, f"{service.busy_max} calls were open")
    taken = answered[-1][1] - service.requests[0].at
    return {RATE: count / taken, OPEN_CALLS: sum(seconds) / taken}


def acknowledge(waiting: int, lab: Lab) -> Figures:
    count, waiting = lab.size(RECORDS, 5000), lab.size(waiting, waiting // 500)
    file = lab.inputs.get("nothing", lambda: contextlib.nullcontext(built(lab, "Rust", "nothing", "sink")))
    with new_node(lab) as node:
        node.create("in")
        node.fill("in", ((b"later %d" % n, b'{"at":"9999-01-01T00:00:00Z"}', 0) for n in range(waiting)))
        before = node.process.peak_megabytes()
        apply(node, {"file": file}, not_before="at")
        until("the records wait", lambda: node.counter("stage_parked_records") == waiting)
        grown = node.process.peak_megabytes() - before
        node.control("pipeline", "pause", "queue")
        fill(node, count)
        node.process.settle()
        done = partial(node.counter, "stage_records_in_total")
        node.control("pipeline", "resume", "queue")
        until("the sink has begun", done, 0.01)
        first, began = done(), time.monotonic()
        until("all records are acknowledged", lambda: done() >= count, 0.02)
        rate = (count - first) / (time.monotonic() - began)
        require((done(), node.counter("stage_parked_records")) == (count, waiting), "the counts are wrong")
        return {RATE: rate, GROWTH: grown}


def jetstream(lab: Lab) -> Figures:
    source = STREAMS / "jetstream/main.go"

    def build(to: Path) -> list[object]:
        to.mkdir(parents=True)
        shutil.copy(source, to)
        for command in (["mod", "init", "peer"], ["get", *NATS_MODULES], ["mod", "tidy"]):
            call(["go", "-C", to, *command])
        return ["go", "-C", to, "build"]

    count = lab.size(NATS_RECORDS, 500)
    with lab.directory() as directory:
        return {RATE: count / float(call([cached("jetstream", [source], build) / "peer", directory, count]))}


SLOW_CALLS = Benchmark(
    "queue-calls",
    "A queue with slow calls",
    f"""
`builtin:http-sink` with a [queue](../guides/queues.md), and Confluent's Parallel Consumer 0.5.3.3, read {CALLS:,}
records with {KEYS:,} keys from the same kind of node. They post each, {CONCURRENCY} at a time, in the order of its key.
The service takes 100 ms, and 2 s for 1 % of the records. The time runs from the first request to the last answer.
No side can have more than {CONCURRENCY} calls open.
**Check:** the service gets each record once, in the order of its key.
""",
    (simple_side(OURS, partial(post, http_sink)), simple_side(PARALLEL_CONSUMER, partial(post, parallel_consumer))),
    (Quantity("slow calls beside Parallel Consumer", (OURS, RATE), (PARALLEL_CONSUMER, RATE), at_least=1.1),),
    "more",
)
ACKNOWLEDGEMENTS = Benchmark(
    "queue-acks",
    "A handler that does nothing",
    f"""
A sink in Rust acknowledges a backlog of {RECORDS:,} records with {KEYS:,} keys, up to its last commit. On the second
side, {WAITING:,} records with other keys are parked first; the memory is the growth of the node's peak while it parks
them. NATS JetStream 2.15.3 runs in one process with its Go client, over loopback, with `sync_interval: always` and
explicit acknowledgements, on {NATS_RECORDS:,} messages. **Check:** the counts of acknowledged and waiting records.
""",
    (
        simple_side(OURS, partial(acknowledge, 0)),
        simple_side(BESIDE, partial(acknowledge, WAITING)),
        simple_side(JETSTREAM, jetstream).as_reference(),
    ),
    (
        Quantity("acknowledgements beside JetStream", (OURS, RATE), (JETSTREAM, RATE), at_least=2),
        Quantity("the speed beside a million waiting records", (BESIDE, RATE), (OURS, RATE), unit="%", at_least=90),
    ),
    "more",
)
