"""The memory of a node whose state is much larger than `state.memory.bytes.max`."""

import time
from collections.abc import Iterable

from frame.checks import decoded, require_equal
from frame.lab import Lab, require, until
from frame.model import OURS, Benchmark, Figures, simple_side
from frame.node import Node, new_node
from subjects.state import key

ROWS = 2_000_000
PARTITIONS = 200
LOOKUPS = 50_000
BUDGET_BYTES = 128 << 20
# For the plugin, and for the batches on their way.
ALLOWANCE_BYTES = 64 << 20
PIPELINE = """
pipeline: budget
stages:
  job: {from: in, to: out, plugin: builtin:enrich, tables: {row: rows}, config: {table: row, missing: drop}}
"""


def row(number: int) -> str:
    return str(number).ljust(998, "x")


def add_rows(node: Node, numbers: Iterable[int]) -> None:
    node.fill("rows", ((key(number), f'"{row(number)}"'.encode(), 0) for number in numbers))


def look_up(node: Node, numbers: range) -> float:
    """Returns the seconds until the stage has looked up these keys, none of which it has looked up before."""

    def outputs() -> int:
        return node.control("status")["stages"][0]["records_out"]

    wanted, started = outputs() + len(numbers), time.monotonic()
    node.fill("in", ((key(number), b"{}", 0) for number in numbers))
    until("the stage has looked up all keys", lambda: outputs() >= wanted, 0.3, 1800)
    return time.monotonic() - started


def measure(lab: Lab) -> Figures:
    rows = lab.size(ROWS, 4000)
    first, some, last = range(1), range(1, rows, max(rows // LOOKUPS, 1)), range(rows, rows + 1)
    with new_node(lab, env={"MILLSTREAM_CONFIG_STATE_MEMORY_BYTES_MAX": str(BUDGET_BYTES)}) as node:
        node.create("rows", "--config", "cleanup.policy=compact", partitions=lab.size(PARTITIONS, 10))
        node.create("in")
        node.create("out")
        add_rows(node, range(rows))
        # This fills the broker's own buffers and caches.
        node.bench("consume", rows, "--topic", "rows")
        before = node.process.peak_megabytes()
        node.apply(PIPELINE)
        figures = {"seconds to build": look_up(node, first), "seconds of look-ups": look_up(node, some)}
        add_rows(node, range(rows, rows + rows // 4))
        look_up(node, last)
        grown = node.process.peak_megabytes() - before
        expected = {key(number): {"row": row(number)} for number in (*first, *some, *last)}
        until("all outputs are committed", lambda: sum(map(len, node.read("out"))) >= len(expected))
        require_equal("the rows", dict(decoded(node.read("out"))), expected)
        require(grown * 1e6 <= BUDGET_BYTES + ALLOWANCE_BYTES, f"the state has taken {grown:.0f} MB")
        return figures | {"peak MB without the stage": before, "MB that the stage adds": grown}


BENCHMARK = Benchmark(
    "budget",
    "Budget of memory for state",
    f"""
A stage builds a table of {ROWS:,} rows of 1,000 bytes in {PARTITIONS} partitions, looks up {LOOKUPS:,} keys, and gets a
quarter more rows. `state.memory.bytes.max` is {BUDGET_BYTES >> 20} MiB. **Check:** each look-up finds its row, and the
stage adds no more than the budget and {ALLOWANCE_BYTES >> 20} MiB to the node's peak memory.
""",
    (simple_side(OURS, measure),),
    group="more",
)
