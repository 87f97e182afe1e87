"""The cost of a node and of stages that have nothing to do, and the time of `apply` beside them."""

import time
from functools import partial

from confluent_kafka import Producer

from frame.checks import decoded, require_equal
from frame.lab import PATIENCE_SECONDS, Lab, require, until
from frame.model import Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node

PIPELINES = 20
STAGES = 10
REST_SECONDS = 5
MEASURED_SECONDS = 10
CPU = "% of a core"
THREADS = "threads"
MEMORY = "MB"
EARLY_APPLY = "ms of the second `apply`"
LATE_APPLY = "ms of the last `apply`"
EMPTY = "an empty node"
FULL = "200 stages"


def pipeline(name: str) -> str:
    topics = "".join(f"  {name}-{topic}: {{partitions: 1}}\n" for topic in ("out", *range(STAGES)))
    plugin = "plugin: builtin:aggregate, config: {values: {n: count}}"
    stages = "".join(f"  s{n}: {{from: {name}-{n}, {plugin}, to: {name}-out}}\n" for n in range(STAGES))
    return f"pipeline: {name}\ntopics:\n{topics}stages:\n{stages}"


def count_one_more(node: Node, producer: Producer, names: list[str], count: int) -> None:
    """Sends a record to each stage of these pipelines, and checks that it is counted as the `count`th."""
    for name in names:
        for number in range(STAGES):
            producer.produce(f"{name}-{number}", b"{}", b"%d" % number, 0)
    require(producer.flush(PATIENCE_SECONDS) == 0, "some records were not acknowledged")
    expected = {b"%d" % number: {"n": count} for number in range(STAGES)}
    for name in names:
        read = partial(node.read, f"{name}-out", 1)
        until(f"{name} has counted", lambda read=read: sum(map(len, read())) >= STAGES * count)
        require_equal(f"the counts of {name}", dict(decoded(read())), expected)


def at_rest(node: Node, seconds: float) -> Figures:
    time.sleep(node.lab.size(REST_SECONDS, 1))
    cpu_before, started = node.process.cpu_seconds(), time.monotonic()
    time.sleep(seconds)
    share = 100 * (node.process.cpu_seconds() - cpu_before) / (time.monotonic() - started)
    memory = {MEMORY: node.process.megabytes(), "of these, not from files": node.process.megabytes("RssAnon")}
    return memory | {THREADS: node.process.status("Threads"), CPU: share}


def empty_node(lab: Lab) -> Figures:
    with new_node(lab) as node:
        return at_rest(node, 1)


def start_pipelines(node: Node, names: list[str]) -> list[float]:
    """Returns the milliseconds of each `apply`. Before the next one, all stages run and have state."""
    producer, times = Producer(node.settings()), []
    for name in names:
        started = time.monotonic()
        node.apply(pipeline(name))
        times.append(1000 * (time.monotonic() - started))
        count_one_more(node, producer, [name], 1)
    return times


def idle_stages(pipelines: int, lab: Lab) -> Figures:
    names = [f"p{number}" for number in range(lab.size(pipelines, 2))]
    # This fills the cache of compiled plugins.
    with new_node(lab) as node:
        node.apply(pipeline("first"))
    with new_node(lab) as node:
        times = start_pipelines(node, names)
        figures = at_rest(node, lab.size(MEASURED_SECONDS, 1))
        count_one_more(node, Producer(node.settings()), names, 2)
        return figures | {EARLY_APPLY: times[1], LATE_APPLY: times[-1]}


BENCHMARK = Benchmark(
    "idle",
    "Idle nodes and stages",
    f"""
{PIPELINES} pipelines of {STAGES} stages are applied one after the other. Each stage counts by key with
`builtin:aggregate`, has an input with one partition, and gets one record. After {REST_SECONDS} s of rest, the CPU time
is that of {MEASURED_SECONDS} s. Memory is the resident set (`VmRSS`). It includes pages of the binary, whose number
depends on the page cache, too, and counts a plugin's shared memory image once for each instance. An idle stage still
sends heartbeats and fetches. The time of `apply` is that of the command, which also creates the topics. **Check:**
afterwards, each stage gets a second record, and writes the count 2.
""",
    (simple_side(EMPTY, empty_node), simple_side(FULL, partial(idle_stages, PIPELINES))),
    (
        Quantity("CPU time of 200 idle stages with state", (FULL, CPU), unit=CPU, at_most=2),
        Quantity("threads of 200 idle stages", (FULL, THREADS), unit="", at_most=50),
        Quantity("memory of 200 idle stages", (FULL, MEMORY), unit="MB", at_most=120),
        Quantity(
            "`apply` of 10 stages when 190 run vs when 10 run",
            (FULL, LATE_APPLY),
            (FULL, EARLY_APPLY),
            at_most=1.5,
        ),
        Quantity("memory of an idle node", (EMPTY, MEMORY), unit="MB", at_most=20),
    ),
)
