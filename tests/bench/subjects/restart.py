"""The time until a node is ready: with an empty directory, and after `kill -9`."""

import time

from frame.lab import Lab
from frame.model import OURS, Benchmark, Figures, simple_side
from frame.node import node_in
from subjects.produce import produce

RECORDS = 1_500_000


def restart(lab: Lab) -> Figures:
    with lab.directory() as directory:
        started = time.monotonic()
        with node_in(lab, directory) as node:
            figures = {"ms to the first start": 1000 * (time.monotonic() - started)}
            produce(node, records=RECORDS)
            records = sum(node.ends("load"))
            node.bench("consume", records, "--topic", "load")
            figures["peak MB"] = node.process.peak_megabytes()
        started = time.monotonic()
        with node_in(lab, directory) as node:
            figures["ms to the start after the kill"] = 1000 * (time.monotonic() - started)
            node.require_count("load", records)
        return figures


BENCHMARK = Benchmark(
    "restart",
    "Start and recovery",
    f"""
A node starts with an empty directory. {RECORDS:,} records of 1 KB are produced and consumed. Then it gets SIGKILL, and
starts again. The times run until it prints `ready`. **Check:** the topic still has as many records.
""",
    (simple_side(OURS, restart),),
    group="more",
)
