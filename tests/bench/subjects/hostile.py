"""The latency of a client while hostile plugins run on the same node."""

import contextlib
import shutil
import sys
import threading
from collections.abc import Callable, Iterator
from functools import cache, partial
from pathlib import Path

from confluent_kafka import Producer

from frame.lab import ROOT, Lab, until
from frame.model import Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node
from frame.process import call, running
from subjects.delay import P99, percentiles

RATE = 5000
SHORT = "{call_timeout_ms: 500}"
LARGE = "{call_timeout_ms: 2000, memory_bytes_max: 201326592}"
# The records that the guest `hostile` acts on, with the limits of the stage that gets each.
CASES = {
    **dict.fromkeys(("panic", "loop", "recurse", "eat memory", "flood outputs", "flood handles", "flood log"), SHORT),
    **dict.fromkeys(("sleep", "a million calls", "call for ever", "trap half way"), SHORT),
    **dict.fromkeys(("giant output", "huge argument"), LARGE),
}
NAMES = {case: case.replace(" ", "-") for case in CASES}


@cache
def guest() -> Path:
    target = ROOT / "target/bench-guests"
    build = ["cargo", "build", "--quiet", "--locked", "--profile", "guest", "--target", "wasm32-wasip2"]
    call([*build, "--manifest-path", ROOT / "tests/guests/hostile/Cargo.toml", "--target-dir", target])
    return target / "wasm32-wasip2/guest/hostile.wasm"


def pipeline() -> str:
    topics = "".join(f"  {name}: {{partitions: 1}}\n" for name in ("out", *NAMES.values()))
    plugins = "".join(f"  {name}: {{file: hostile.wasm, limits: {CASES[case]}}}\n" for case, name in NAMES.items())
    stages = "".join(
        f"  {name}: {{from: {name}, plugin: {name}, to: out, on_error: skip}}\n" for name in NAMES.values()
    )
    return f"pipeline: hostile\ntopics:\n{topics}plugins:\n{plugins}stages:\n{stages}"


@contextlib.contextmanager
def hostile_stages(node: Node) -> Iterator[None]:
    shutil.copy(guest(), node.directory)
    node.apply(pipeline())
    producer, is_over = Producer(node.settings()), threading.Event()

    def feed() -> None:
        while not is_over.wait(0.1):
            for case, name in NAMES.items():
                producer.produce(name, case.encode())
            producer.poll(0)

    def failed_calls() -> int:
        return sum(stage["plugins"][0]["usage"]["failed_calls"] for stage in node.control("status")["stages"])

    feeder = threading.Thread(target=feed)
    feeder.start()
    try:
        until("the plugins fail", lambda: failed_calls() >= len(CASES), 0.5)
        yield
    finally:
        is_over.set()
        feeder.join()
        producer.flush(10)


def busy_process(node: Node) -> contextlib.AbstractContextManager[object]:
    return running([sys.executable, "-c", "while True: pass"], node.directory / "busy.log")


def beside(neighbour: Callable[[Node], contextlib.AbstractContextManager[object]], lab: Lab) -> Figures:
    with new_node(lab) as node, neighbour(node):
        report = node.bench("latency", lab.size(10 * RATE, 1000), "--rate", RATE)
        return percentiles(report) | {"peak MB": node.process.peak_megabytes()}


BUSY = "beside a busy process"
HOSTILE = "beside hostile plugins"

BENCHMARK = Benchmark(
    "hostile",
    "Hostile plugins",
    f"""
{len(CASES)} stages have plugins that loop, recurse, take memory, flood their host, sleep and trap. Each gets such a
record every 0.1 s, while a client sends and reads {RATE:,} records of 1 KB a second. The plugins take all cores
but one, so the comparison is a process that computes without a pause. With
`kernel.sched_autogroup_enabled=1`, Linux can leave its own threads, and with them the disk, without a core for hundreds
of milliseconds. That setting has no effect where each service has a control group. This benchmark builds its plugin
with `cargo`. **Check:** calls of the plugins fail, and the client gets all of its records.
""",
    (
        simple_side("alone", partial(beside, contextlib.nullcontext)),
        simple_side(BUSY, partial(beside, busy_process)),
        simple_side(HOSTILE, partial(beside, hostile_stages)),
    ),
    (Quantity("p99 with hostile plugins beside p99 with a busy process", (HOSTILE, P99), (BUSY, P99)),),
    "more",
)
