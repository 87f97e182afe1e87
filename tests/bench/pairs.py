#!/usr/bin/env python3
"""Measures two brokers in alternating runs, and prints each run, the medians and the ratio of each pair.

    tests/bench/pairs.py --ours 127.0.0.1:9092 --peer 127.0.0.1:19092 --rounds 3 -- produce --records 500000

What follows `--` is for `millstream bench`, which measures both. A machine's speed drifts; the ratio of two
runs next to each other says more than a figure. `--warm-up` runs the same once before, uncounted: a JVM needs
it. `--disk DIR` also measures, before each pair, how fast a file there takes 300 synced writes of 1 MiB.

`--processor` also reports the CPU time that each system's servers take for each GB of values that a run moves.
They must run on this machine, as this user unless that is root. Of a cluster, name all brokers, separated by commas.
What a server does after a run does not count. `consume` fills a new topic first, which does: give it a --topic.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from typing import Any

from processor import Servers

from node import BINARY

# The output of `millstream bench`, and `processor_s_per_gb`.
Report = dict[str, Any]


def bench(binary: str, bootstrap: str, arguments: list[str]) -> Report:
    """One run; its report."""
    command = [binary, "bench", arguments[0], "--bootstrap", bootstrap, "--json", *arguments[1:]]
    done = subprocess.run(command, capture_output=True, text=True)
    if not done.stdout.strip():
        sys.exit(f"{' '.join(command)}: {done.stderr.strip()}")
    report = json.loads(done.stdout)
    if report.get("error"):
        print(f"  {bootstrap}: {report['error']}", file=sys.stderr)
    return report


def synced_mb_per_second(directory: str, writes: int = 300) -> float:
    """What the disk gives to somebody who syncs each MiB."""
    block = os.urandom(1 << 20)
    with tempfile.TemporaryFile(dir=directory) as file:
        started = time.monotonic()
        for _ in range(writes):
            file.write(block)
            file.flush()
            os.fdatasync(file.fileno())
        return writes * len(block) / 1e6 / (time.monotonic() - started)


def latency(report: Report) -> dict[str, float]:
    """The percentiles that matter: end to end where there are such, else of the deliveries."""
    return report.get("end_to_end_ms") or report.get("delivery_ms") or {}


def row(report: Report) -> str:
    line = f"{report['megabytes_per_second']:8.1f} MB/s {report['records_per_second']:10.0f} records/s"
    if "processor_s_per_gb" in report:
        line += f"  processor {report['processor_s_per_gb']:.2f} s/GB"
    at = latency(report)
    if at:
        line += "  ms " + " ".join(f"{name} {at[name]:.2f}" for name in at if name != "count")
    return line


def bench_with_processor(binary: str, bootstrap: str, arguments: list[str], servers: Servers) -> Report:
    """One run; its report, with the CPU time of the servers."""
    before = servers.seconds()
    report = bench(binary, bootstrap, arguments)
    taken = servers.seconds() - before
    report["processor_s_per_gb"] = taken / (report["bytes"] / 1e9) if report["bytes"] else float("inf")
    return report


def print_ratio(what: str, runs: dict[str, list[Report]], key: str) -> None:
    pairs = zip(runs["ours"], runs["peer"], strict=True)
    # A run may be too short for the processor's clock.
    ratios = [ours[key] / peer[key] if peer[key] else float("inf") for ours, peer in pairs]
    print(f"{what} ours / peer: median {statistics.median(ratios):.2f}, each {[round(r, 2) for r in ratios]}")


def compare(options: argparse.Namespace, sides: list[tuple[str, str]], arguments: list[str]) -> None:
    """Runs `bench` at each of `sides` in turn, which are names and addresses, and prints what it measures."""
    servers = {name: Servers(bootstrap) for name, bootstrap in sides} if options.processor else {}
    if options.warm_up:
        for _, bootstrap in sides:
            bench(options.binary, bootstrap, arguments)
    runs: dict[str, list[Report]] = {name: [] for name, _ in sides}
    for pair in range(1, options.rounds + 1):
        if options.disk:
            print(f"pair {pair}: disk {synced_mb_per_second(options.disk):.0f} MB/s")
        for name, bootstrap in sides:
            if options.processor:
                report = bench_with_processor(options.binary, bootstrap, arguments, servers[name])
            else:
                report = bench(options.binary, bootstrap, arguments)
            runs[name].append(report)
            print(f"pair {pair}: {name} {row(report)}", flush=True)
    for name, reports in runs.items():
        rates = [report["megabytes_per_second"] for report in reports]
        print(f"median {name}: {statistics.median(rates):.1f} MB/s", end="")
        if options.processor:
            times = [report["processor_s_per_gb"] for report in reports]
            print(f", processor {statistics.median(times):.2f} s/GB", end="")
        tails = [latency(report).get("p99", 0.0) for report in reports]
        print(f", p99 {statistics.median(tails):.2f} ms" if all(tails) else "")
    if len(sides) == 2:
        print_ratio("ratio", runs, "megabytes_per_second")
        if options.processor:
            print_ratio("ratio of CPU time for each GB", runs, "processor_s_per_gb")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ours", required=True, metavar="HOST:PORT")
    parser.add_argument("--peer", metavar="HOST:PORT", help="without it, ours alone")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--warm-up", action="store_true")
    parser.add_argument("--disk", metavar="DIR")
    parser.add_argument("--processor", action="store_true", help="report the CPU time of the servers")
    parser.add_argument("--binary", default=BINARY, help="whose `bench` measures")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    arguments = [argument for argument in options.arguments if argument != "--"]
    sides = [("ours", options.ours)] + ([("peer", options.peer)] if options.peer else [])
    compare(options, sides, arguments)


if __name__ == "__main__":
    main()
