"""Write amplification: the bytes that a node writes to disk for a slow stream through stages with state."""

import os
from functools import partial
from pathlib import Path

from frame.lab import Lab, require
from frame.model import Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node
from frame.orders import FRUGAL_PIPELINE, PIPELINE, RATE, WINDOW_MS, WITHIN_MS, Orders, running_orders

# State expires from then on. The half second puts both ends of the measurement between two bursts.
WARM_UP_SECONDS = 7.5
SECONDS = 10
BURSTS = "a burst each second"
FRUGAL = "bursts, with `commit_interval: 1s` and zstd"
SINGLE = "one record at a time"
WRITTEN = "KB/s written"
INPUT = "KB/s of input"


def counters(node: Node, orders: Orders) -> Figures:
    found = {
        WRITTEN: node.process.written_bytes() / 1000,
        INPUT: orders.sent_bytes / 1000,
        "KB/s in commits of the log": node.counter("log_commit_bytes_total") / 1000,
        "commits/s": node.counter("log_commits_total"),
    }
    device = node.data.stat().st_dev
    statistics = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    if statistics.exists():
        found["KB/s at the device"] = int(statistics.read_text().split()[6]) * 512 / 1000
    return found


def measure(burst: int, lab: Lab, pipeline: str = PIPELINE) -> Figures:
    os.sync()
    with new_node(lab) as node, running_orders(node, burst, pipeline=pipeline) as orders:
        orders.run_until(WARM_UP_SECONDS)
        outputs = orders.counts()
        before = counters(node, orders)
        orders.run_until(WARM_UP_SECONDS + SECONDS)
        figures = {name: (count - before[name]) / SECONDS for name, count in counters(node, orders).items()}
        orders.require_progress(outputs)
        require(figures[WRITTEN], "the kernel has counted no writes: TMPDIR must be on a disk")
        return figures


def amplification(side: str, at_most: float | None = None) -> Quantity:
    return Quantity(f"bytes written for a byte of input, {side}", (side, WRITTEN), (side, INPUT), at_most=at_most)


BENCHMARK = Benchmark(
    "disk-writes",
    "Disk writes of a slow stream",
    f"""
A producer sends {RATE} orders and payments of 100 bytes a second. `dedupe` drops the duplicated orders. The others are
joined with their payments within {WITHIN_MS // 1000} s, and added up by shop in windows of {WINDOW_MS // 1000} s. Each
commit writes whole pages, so the write amplification depends on how many records arrive together.

*Input* is keys and values. *Written* is the node's `write_bytes` in `/proc/PID/io`. *The device* also counts the file
system's journal and other processes. The figures cover {SECONDS} s after a warm-up, so they leave out retention and
writes of local stores; `tests/bench/soak.py` includes both. **Check:** the outputs of all stages are Python's.
""",
    (
        simple_side(BURSTS, partial(measure, RATE)),
        simple_side(FRUGAL, partial(measure, RATE, pipeline=FRUGAL_PIPELINE)),
        simple_side(SINGLE, partial(measure, 1)),
    ),
    (amplification(BURSTS, 20), amplification(FRUGAL, 20), amplification(SINGLE)),
    "more",
)
