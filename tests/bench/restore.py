#!/usr/bin/env python3
"""Measures how long a stage and Kafka Streams take to restore their state from the changelog, and their peak memory.

    tests/bench/restore.py --ours 127.0.0.1:9092 --admin 127.0.0.1:9644 --data-dir millstream-data \\
        --peer 127.0.0.1:19092

Each side runs the job `count` of `stage.py` over records that each have a key of their own, in random order. The keys
are the bulk of the state: by default 1,000,000 of 1,000 bytes. Then the job is stopped, its local stores are deleted,
and each partition gets records with keys that it has had. The time counts from the next start until each partition
has committed a new output. These outputs must be 2, or the state was not restored.

A stage starts by `pipeline resume`. Kafka Streams starts a JVM and joins its group, which takes some seconds without
any state: the script also prints how long the first start took. Each changelog has each key once, and is in the page
cache if the machine has the memory. `stage.py` describes the settings, the memory, and what the script needs.
"""

import argparse
import contextlib
import json
import os
import shutil
import sys
import time
from collections.abc import Iterable
from pathlib import Path

from sides import JOBS, Records, Side, Stage, Streams, add_arguments

# The number of keys that come again after the restore: enough to reach each partition.
PROBES = 200


def build_state(side: Side, keys: int) -> None:
    """Runs the job until it has committed all of its input, and stops it."""
    started = side.start()
    first = None
    for ends in side.watch():
        first = first or (time.monotonic() if any(ends) else None)
        if first and sum(ends) >= keys:
            break
    # The markers of transactions have offsets, too, so some records may be left.
    while has_lag(side):
        if reason := side.failure():
            sys.exit(f"{side.name} has failed: {reason}")
        time.sleep(0.2)
    built = time.monotonic() - started
    side.stop()
    print(f"{side.name}: built the state in {built:.1f} s, first output after {first - started:.1f} s; {side.memory()}")


def has_lag(side: Side) -> bool:
    described = json.loads(side.broker.call("group", "describe", side.group, "--json"))
    return any(partition["lag"] != 0 for partition in described["partitions"])


def delete_stores(side: Side, data_dir: str) -> int:
    """Deletes the local stores of a job that is stopped. Returns the bytes that they took on the disk."""
    if isinstance(side, Streams):
        size = bytes_on_disk(Path(side.state_directory()).rglob("*"))
        shutil.rmtree(side.state_directory())
        return size
    files = list(Path(data_dir, "state").glob(f"{side.output}+*.redb"))
    if not files:
        sys.exit(f"{side.name} has no local stores to delete: is --data-dir that of the node?")
    size = bytes_on_disk(files)
    for file in files:
        file.unlink()
    return size


def bytes_on_disk(files: Iterable[Path]) -> int:
    return sum(file.stat().st_blocks * 512 for file in files)


def restore(side: Side) -> float:
    """Starts the job again. Returns the seconds until each partition has a new output."""
    before = side.broker.end_offsets(side.output)
    started = side.start()
    for ends in side.watch():
        if all(end > old for end, old in zip(ends, before, strict=True)):
            break
    seconds = time.monotonic() - started
    for partition, offset in enumerate(before):
        which = ["--topic", side.output, "--partition", str(partition), "--from", str(offset), "--max", "1"]
        count = side.broker.call("consume", *which, "--timeout", "10").strip()
        if count != "2":
            sys.exit(f"{side.name} counts {count} instead of 2 in partition {partition} after the restore")
    return seconds


def measure(side: Side, options: argparse.Namespace) -> float:
    now_ms = int(time.time() * 1000)
    with contextlib.ExitStack() as cleanup:
        cleanup.enter_context(side.broker.topic(side.source))
        side.broker.fill(side.source, Records(options.keys, options.keys, options.key_size, 0, now_ms - options.keys))
        cleanup.enter_context(side)
        build_state(side, options.keys)
        size = delete_stores(side, options.data_dir)
        side.broker.fill(side.source, Records(PROBES, PROBES, options.key_size, 0, now_ms))
        print(f"{side.name}: deleted {size / 1e6:.0f} MB of local stores", flush=True)
        seconds = restore(side)
        print(f"{side.name}: restored in {seconds:.1f} s; {side.memory()}", flush=True)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_arguments(parser)
    parser.add_argument("--data-dir", required=True, metavar="DIR", help="the data directory of the node")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--key-size", type=int, default=1000, help="the bytes of a key, at least 16")
    options = parser.parse_args()
    if options.keys < PROBES:
        parser.error(f"--keys must be at least {PROBES}")
    if not os.path.isdir(options.data_dir):
        parser.error(f"--data-dir: {options.data_dir} is no directory")
    source = f"restore-{os.getpid()}"
    kinds = (Stage, Streams) if options.peer else (Stage,)
    sides = [kind(options, JOBS["count"], "exactly-once", source, f"{source}-out") for kind in kinds]
    print(f"{options.keys} keys of {options.key_size} bytes: {options.keys * options.key_size / 1e6:.0f} MB")
    seconds = [measure(side, options) for side in sides]
    if options.peer:
        print(f"ratio of the times, {sides[1].name} / {sides[0].name}: {seconds[1] / seconds[0]:.2f}")


if __name__ == "__main__":
    main()
