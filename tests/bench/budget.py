#!/usr/bin/env python3
"""Measures the memory of a node with much state in many partitions, beside its state.memory.bytes.max.

    tests/bench/budget.py                                    # 10 GB in 200 partitions, with a budget of 512 MiB
    tests/bench/budget.py --megabytes 300 --budget-mib 64

The script starts a node of the release build (or of $MILLSTREAM) in $TMPDIR, which needs four times the state's size.
A stage looks records up in a table with random keys. The script prints the node's memory

- after it has served the table's topic without a pipeline: the broker's own buffers and caches are full then;
- while the stage builds the table, while it looks keys up, and while all partitions get new rows;
- after the pipeline was deleted.

It fails if the memory has grown by more than the budget and --allowance-mib, which is for the plugin and the batches in
flight, or if more than the allowance stays after the deletion. It needs Linux.
"""

import argparse
import hashlib
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path

from node import BINARY, Node

MIB = 1 << 20
STALLED_SECONDS = 1800
PIPELINE = """
pipeline: budget
stages:
  job: {from: in, to: out, plugin: "builtin:enrich", tables: {row: rows}, config: {table: row, missing: drop}}
"""


def call(node: Node, *arguments: str) -> None:
    command = [node.binary, *arguments, "--bootstrap", node.kafka]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def produce(node: Node, topic: str, numbers: Iterable[int], value: str) -> None:
    command = [node.binary, "produce", "--bootstrap", node.kafka, "--topic", topic, "--key-separator", "="]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as producer:
        for number in numbers:
            key = hashlib.blake2s(number.to_bytes(8, "big"), digest_size=8).hexdigest()
            producer.stdin.write(f"{key}={value}\n")
    if producer.returncode != 0:
        sys.exit(f"can't write to topic {topic}")


def memory_mib(node: Node, field: str) -> float:
    lines = Path(f"/proc/{node.process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024


class Phases:
    """Prints the time and the memory of each phase."""

    def __init__(self, node: Node):
        self.node, self.began = node, time.monotonic()

    def end(self, name: str) -> float:
        """Returns the peak memory of the phase, and begins the next one."""
        now, peak = memory_mib(self.node, "VmRSS:"), memory_mib(self.node, "VmHWM:")
        seconds = time.monotonic() - self.began
        print(f"{name:<22}{seconds:7.1f} s, peak {peak:5.0f} MiB, then {now:5.0f} MiB", flush=True)
        # This resets the peak.
        Path(f"/proc/{self.node.process.pid}/clear_refs").write_text("5")
        self.began = time.monotonic()
        return peak


def await_outputs(node: Node, count: int) -> None:
    deadline = time.monotonic() + STALLED_SECONDS
    while (stage := node.status()["stages"][0])["records_out"] < count:
        if stage["state"] == "failed" or time.monotonic() > deadline:
            sys.exit(f"the stage has {stage['records_out']} of {count} outputs: {stage.get('reason', stage['state'])}")
        time.sleep(1)


def measure(node: Node, options: argparse.Namespace) -> None:
    rows = options.megabytes * 1_000_000 // options.value_size
    value = json.dumps("x" * (options.value_size - 2))
    call(node, "topic", "create", "rows", "--partitions", str(options.partitions), "--config", "cleanup.policy=compact")
    for topic in ("in", "out"):
        call(node, "topic", "create", topic, "--partitions", "2")
    phases = Phases(node)
    produce(node, "rows", range(rows), value)
    call(node, "consume", "--topic", "rows", "--from", "beginning", "--max", str(min(rows, 300_000)))
    before = phases.end("without a pipeline")

    node.apply(PIPELINE, {})
    produce(node, "in", [0], "{}")
    await_outputs(node, 1)
    peaks = [phases.end("building the table")]
    wanted = range(0, rows, max(rows // options.lookups, 1))
    produce(node, "in", wanted, "{}")
    await_outputs(node, 1 + len(wanted))
    peaks.append(phases.end("looking keys up"))
    produce(node, "rows", range(rows, rows + rows // 4), value)
    produce(node, "in", [rows], "{}")
    await_outputs(node, 2 + len(wanted))
    peaks.append(phases.end("a quarter more rows"))

    node.request("DELETE", "/v1/pipelines/budget")
    time.sleep(5)
    phases.end("deleting the pipeline")
    grown, left = max(peaks) - before, memory_mib(node, "VmRSS:") - before
    print(f"state took {grown:.0f} MiB of a budget of {options.budget_mib} MiB; {left:.0f} MiB stay after the deletion")
    if grown > options.budget_mib + options.allowance_mib or left > options.allowance_mib:
        sys.exit("that is too much")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=10_000, help="the size of the table")
    parser.add_argument("--partitions", type=int, default=200)
    parser.add_argument("--value-size", type=int, default=1000, help="the bytes of a row's value")
    parser.add_argument("--lookups", type=int, default=50_000)
    parser.add_argument("--budget-mib", type=int, default=512)
    parser.add_argument("--allowance-mib", type=int, default=64)
    parser.add_argument("--listen", default="127.0.0.1:29092", metavar="HOST:PORT")
    parser.add_argument("--admin", default="127.0.0.1:29644", metavar="HOST:PORT")
    options = parser.parse_args()
    with tempfile.NamedTemporaryFile("w", suffix=".properties") as config:
        print(f"state.memory.bytes.max={options.budget_mib * MIB}", file=config, flush=True)
        node = Node(BINARY, options.listen, options.admin, "--inter-broker", "127.0.0.1:0", "--config", config.name)
    try:
        measure(node, options)
    finally:
        node.stop()


if __name__ == "__main__":
    main()
