"""The command line of `soak.py`, its measurements and its verdict."""

import argparse
import json
import os
import signal
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from frame.lab import Failure, Lab, Shared, measured_binary, require
from frame.model import Figures
from frame.node import Node, new_node
from frame.orders import RATE, TOTALS, Orders, running_orders
from frame.process import disk_bytes
from frame.tables import number, table

RETENTION = ("--config", "retention.ms=120000")
SETTINGS = {"MILLSTREAM_CONFIG_LOG_RETENTION_CHECK_INTERVAL_MS": "10000"}
# Sizes rise and fall with retention and compaction, so fewer samples would miss their peaks.
SAMPLE_SECONDS = 1
GROWTH_SHARE_MAX = 0.05
GROWTH_MB_MAX = 0.05


def megabytes(node: Node) -> Figures:
    sizes = {"meta.redb": (node.data / "meta.redb").stat().st_blocks * 512}
    sizes |= {f"{path.name}/": disk_bytes(path) for path in sorted(node.data.iterdir()) if path.is_dir()}
    sizes |= {topic: size for topic, size in sorted(node.topic_bytes().items()) if topic.startswith("__")}
    memory = {"memory": node.process.megabytes(), "anonymous memory": node.process.megabytes("RssAnon")}
    return memory | {name: size / 1e6 for name, size in sizes.items()}


def peaks(samples: Sequence[Figures]) -> Figures:
    names = dict.fromkeys(name for sample in samples for name in sample)
    return {name: max(sample.get(name, 0) for sample in samples) for name in names}


def run_minute(node: Node, orders: Orders, minute: int) -> Figures:
    outputs = orders.counts()
    # Each configuration is a new version. No record is late, so all write the same totals.
    config = TOTALS | {"grace": f"{5000 + minute}ms"}
    deployed = node.control("plugin", "deploy", "shop/totals", "--config", json.dumps(config))
    require("totals" in deployed["swapped"], f"the plugin was not swapped: {deployed}")
    samples = []
    for second in range(SAMPLE_SECONDS, 61, SAMPLE_SECONDS):
        orders.run_until(60 * minute + second)
        samples.append(megabytes(node))
    highest = peaks(samples)
    shown = "; ".join(f"{name} {number(size)}" for name, size in highest.items())
    print(f"minute {minute + 1}, MB: {shown}", flush=True)
    orders.require_progress(outputs)
    return highest


def judge(minutes: Sequence[Figures]) -> list[str]:
    """Prints a verdict for each size, and returns the names of those that still grow."""
    third = len(minutes) // 3
    middle = peaks(minutes[-2 * third : -third])
    rows = []
    growing = []
    for name, last in peaks(minutes[-third:]).items():
        before = middle.get(name, 0)
        if last - before > max(GROWTH_SHARE_MAX * before, GROWTH_MB_MAX):
            growing.append(name)
        rows.append([name, number(before), number(last), "**no**" if name in growing else "yes"])
    print(table(["peak MB", "middle third", "last third", "levelled off"], rows))
    return growing


def soak(node: Node, minutes: int, burst: int) -> list[str]:
    with running_orders(node, burst, *RETENTION) as orders:
        written_before = node.process.written_bytes()
        growing = judge([run_minute(node, orders, minute) for minute in range(minutes)])
        written = node.process.written_bytes() - written_before
        print(f"bytes written for a byte of input: {number(written / orders.sent_bytes)}", flush=True)
    print(f"all {orders.found.total():,} outputs of {orders.sent:,} records are right")
    return growing


def main(description: str) -> None:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=int, default=60, help="the length of the run [default: 60]")
    parser.add_argument("--burst", type=int, default=RATE, help=f"records that are sent together [default: {RATE}]")
    options = parser.parse_args()
    binary = measured_binary()
    if options.minutes < 3:
        parser.error("--minutes must be at least 3")
    if not 1 <= options.burst <= RATE:
        parser.error(f"--burst must be from 1 to {RATE}")
    if not os.access(binary, os.X_OK):
        parser.error(f"there is no {binary}: run `cargo build --release`, or set MILLSTREAM")
    # SIGTERM stops the node and deletes its data, as Ctrl-C does.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="millstream-soak-") as scratch:
        lab = Lab(binary, binary, Path(scratch), is_smoke=False, access_log=None, servers=Shared())
        with new_node(lab, env=SETTINGS) as node:
            try:
                growing = soak(node, options.minutes, options.burst)
            except Failure as failure:
                sys.exit(f"{node.process.output()[-3000:]}\nFAILED: {failure}")
    if growing:
        sys.exit(f"not levelled off: {', '.join(growing)}")
