"""The console: the time and the bytes of its first view, and the CPU time that an open page costs the node."""

import json
import re
import time
from collections.abc import Callable
from functools import partial

from confluent_kafka.admin import NewTopic

from frame.lab import ROOT, Lab, require, until
from frame.model import Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node
from frame.process import call, running

TOPICS = 10_000
TOPICS_OF_REQUEST = 500
STAGES = 100
MEASURED_SECONDS = 10
PIPELINE = "chain"
MS = "ms to the view"
KB = "KB"
CLOSED = "% of a core, closed"
OPEN = "% of a core, open"
ADDED = "% of a core, added"
OVERVIEW = "the overview"
MANY_OVERVIEW = "the overview, 10,000 topics"
MANY_LIST = "the list of 10,000 topics"
GRAPH = "the graph of 100 stages"


def add_stages(count: int, node: Node) -> None:
    topics = "".join(f"  {PIPELINE}-{n}: {{partitions: 1}}\n" for n in range(count + 1))
    plugin = "plugin: builtin:jq, config: {program: .}"
    stages = "".join(f"  s{n}: {{from: {PIPELINE}-{n}, {plugin}, to: {PIPELINE}-{n + 1}}}\n" for n in range(count))
    node.apply(f"pipeline: {PIPELINE}\ntopics:\n{topics}stages:\n{stages}")
    until("all stages run", lambda: [of["state"] for of in node.control("status")["stages"]] == ["running"] * count)


def add_topics(node: Node) -> None:
    add_stages(3, node)
    names = [f"topic-{number}" for number in range(node.lab.size(TOPICS, 100))]
    for first in range(0, len(names), TOPICS_OF_REQUEST):
        wanted = [NewTopic(name, 1, 1) for name in names[first : first + TOPICS_OF_REQUEST]]
        for answer in node.admin_client.create_topics(wanted, request_timeout=60).values():
            answer.result()
    require(node.topics() >= set(names), "some topics were not created")


def add_long_pipeline(node: Node) -> None:
    add_stages(node.lab.size(STAGES, 5), node)


def cpu_percent(node: Node) -> float:
    node.process.settle()
    before, started = node.process.cpu_seconds(), time.monotonic()
    time.sleep(node.lab.size(MEASURED_SECONDS, 1))
    return 100 * (node.process.cpu_seconds() - before) / (time.monotonic() - started)


def view(fill: Callable[[Node], None], address: str, text: str, lab: Lab) -> Figures:
    """Opens the address, and waits until the page shows the text."""
    call([ROOT / "node/console/install.sh"])
    with new_node(lab) as node:
        fill(node)
        closed = cpu_percent(node)
        command = ["node", ROOT / "tests/console/measure.js", f"http://{node.admin}/{address}", text]
        with running(command, node.directory / "browser.log") as browser:

            def figures_line() -> re.Match[str] | None:
                browser.require_running()
                return re.search(r"^\{.*\}$", browser.output(), re.MULTILINE)

            try:
                until("the page shows its data", figures_line)
                shown = json.loads((figures_line() or "")[0])
                opened = cpu_percent(node)
                browser.require_running()
            finally:
                browser.stop()
    return {MS: shown["ms"], KB: shown["bytes"] / 1000, CLOSED: closed, OPEN: opened, ADDED: opened - closed}


SIDES = (
    simple_side(OVERVIEW, partial(view, partial(add_stages, 3), "#/", PIPELINE)),
    simple_side(MANY_OVERVIEW, partial(view, add_topics, "#/", PIPELINE)),
    simple_side(MANY_LIST, partial(view, add_topics, "#/topics", "topic-0")),
    simple_side(GRAPH, partial(view, add_long_pipeline, f"#/pipelines/{PIPELINE}", "s4")),
)

BENCHMARK = Benchmark(
    "console",
    "The console",
    f"""
A node has an idle pipeline of 3 stages, or of {STAGES}, and for two sides {TOPICS:,} topics. Headless Chromium opens a
view over loopback, with an empty cache. The time runs from the request of the page to the first frame with the view's
data. The bytes are all that the browser receives until the network is idle, with headers. The node's CPU time is that
of {MEASURED_SECONDS} s before the browser starts, which includes the history, and of {MEASURED_SECONDS} s with the page
open. It needs Node.js and Debian's `chromium`. **Check:** the page shows the name of the pipeline, of a topic, or of a
stage, and no placeholder.
""",
    SIDES,
    (
        Quantity("time to the console's first view", (OVERVIEW, MS), unit="ms", at_most=300),
        Quantity("size of the console's first view", (OVERVIEW, KB), unit="KB", at_most=200),
        Quantity(f"time to {MANY_OVERVIEW}", (MANY_OVERVIEW, MS), unit="ms", at_most=1000),
        Quantity(f"time to {MANY_LIST}", (MANY_LIST, MS), unit="ms", at_most=1000),
        *(
            Quantity(f"CPU time of an open console: {side.name}", (side.name, ADDED), unit="% of a core", at_most=1)
            for side in SIDES
        ),
    ),
)
