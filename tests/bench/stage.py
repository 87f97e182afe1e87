#!/usr/bin/env python3
"""Measures a stage beside the same job in Kafka Streams: records per second, and peak memory.

    tests/bench/stage.py --ours 127.0.0.1:9092 --admin 127.0.0.1:9644 --peer 127.0.0.1:19092 [--job count --keys 1000]

Each broker gets a topic of six partitions with the same records. Each side reads it with two threads, and writes one
output for each record:

    identity  the record as it is
    filter    the record, after reading a field of its JSON value
    count     the number of records with its key so far
    window    the same for each minute of the records' time, as JSON. A minute has 60,000 records
    lookup    the record, with the value that a table has for its key as a further field. The table has all keys

The script counts the outputs that a consumer of committed records could read. It leaves out the first fifth, so that
no side's start counts. The sides take turns, and each commits as often as it does by default. At the end come the
medians, and the ratio of each two sides. Memory is the highest RSS of about ten samples a second. A node includes its
broker; for Kafka Streams, add Kafka. Servers keep memory of earlier runs: start a new node for a figure of its own.

`identity` and `filter` end at four fifths, and also run as a stage that delivers at least once. With `--delivery
at-least-once`, only that stage is measured, and Kafka Streams delivers so, too.

The other jobs have state. They run to the end, so that the state has all keys, and also print the rate of each fifth.
Their keys have 16 bytes, and come in random order. The first outputs of both sides must be the same, byte for byte.
Kafka Streams uses RocksDB behind its record cache of 10 MB. The sides differ in this:

- Kafka Streams counts in a processor. The `count` of its DSL writes one output for each record only without the cache,
  and then writes each change to RocksDB and to the changelog. To measure that, add `--streams-setting
  statestore.cache.max.bytes=0`.
- A stage deletes each closed window with a timer. Kafka Streams drops whole segments of windows.
- A stage loads its whole table before the first record. Kafka Streams does so for each partition, since the table's
  records are older. Neither writes a changelog of the table.
- A node syncs what it acknowledges. Kafka by default does not.

`--peer` and the jobs with state need Maven and a JDK. The state of Kafka Streams lies in TMPDIR, which should be on the
disk of the node's data. The environment variable MILLSTREAM names the binary, if it is not the release build.
"""

import argparse
import contextlib
import itertools
import os
import statistics
import sys
import time

from sides import DELIVERIES, JOBS, PARTITIONS, TABLE_SUFFIX, Broker, Records, Side, Stage, Streams, add_arguments

KEY_BYTES = 16
# The number of outputs that are compared between the sides.
COMPARED_MAX = 20_000

# A time, and the number of outputs by then.
Sample = tuple[float, int]


def fill(broker: Broker, source: str, options: argparse.Namespace, now_ms: int, topics: contextlib.ExitStack) -> None:
    """Creates and fills the job's input. `topics` deletes it."""
    job = JOBS[options.job]
    topics.enter_context(broker.topic(source))
    if not job.has_state:
        load = ["--topic", source, "--records", str(options.records), "--size", str(options.size)]
        load += ["--json-values"] if options.job == "filter" else []
        load += ["--keys", str(options.keys)] if options.keys else []
        broker.call("bench", "produce", *load)
        return
    # `bench produce` is of no use here: its keys are nearly sorted, and its times depend on the broker's speed.
    keys, first_ms = options.keys or options.records, now_ms - options.records
    broker.fill(source, Records(options.records, keys, KEY_BYTES, options.size, first_ms))
    if job.has_table:
        topics.enter_context(broker.topic(source + TABLE_SUFFIX, "--config", "cleanup.policy=compact"))
        broker.fill(source + TABLE_SUFFIX, Records(keys, keys, KEY_BYTES, options.size, first_ms - keys))


def run(side: Side, last: float, seconds_max: float) -> list[Sample]:
    """Runs the job until it has written `last` outputs, or for `seconds_max`. Times count from its start."""
    started = side.start()
    samples: list[Sample] = []
    for ends in side.watch():
        samples.append((time.monotonic() - started, sum(ends)))
        if samples[-1][1] >= last or samples[-1][0] >= seconds_max:
            break
    return samples


def time_of(samples: list[Sample], outputs: float) -> float:
    """The time at which there were so many outputs, interpolated between two samples."""
    for (earlier, fewer), (later, more) in itertools.pairwise([(0.0, 0), *samples]):
        if more >= outputs:
            return earlier + (later - earlier) * (outputs - fewer) / (more - fewer)
    raise ValueError(f"there never were {outputs} outputs")


def rate(samples: list[Sample], first: float, last: float) -> float:
    return (last - first) / (time_of(samples, last) - time_of(samples, first))


def measure(side: Side, options: argparse.Namespace, turn: int) -> float:
    """Runs the job once, prints what it has measured, and returns the records per second."""
    fifth = options.records // 5
    wanted = options.records if side.job.has_state else 4 * fifth
    samples = run(side, wanted, options.seconds_max)
    seconds, last = samples[-1][0], min(wanted, samples[-1][1])
    if sum(outputs >= fifth for _, outputs in samples) < 3:
        advice = "take more --records" if last == wanted else "allow more --seconds-max"
        sys.exit(f"{side.name} has fewer than three samples after the first fifth: {advice}")
    measured = rate(samples, fifth, last)
    print(f"round {turn}: {side.name} {measured:.0f} records/s; {side.memory()}")
    if last < wanted:
        print(f"  INCOMPLETE: stopped by --seconds-max after {last} of {wanted} records")
    if side.job.has_state:
        fifths = [rate(samples, first, first + fifth) for first in range(fifth, last - fifth + 1, fifth)]
        print(f"  {seconds:.1f} s with the start; each fifth after the first: {[round(each) for each in fifths]}")
    sys.stdout.flush()
    return measured


def first_outputs(side: Side, records: int) -> str:
    """The first outputs of a partition: at most half of its share of the first fifth, which every run has written."""
    count = max(1, min(COMPARED_MAX, records // PARTITIONS // 10))
    which = ["--topic", side.output, "--partition", "0", "--from", "beginning", "--max", str(count)]
    return side.broker.call("consume", *which, "--timeout", "10", "--format", r"%T %k %v\n")


def sides(options: argparse.Namespace, source: str, turn: int) -> list[Side]:
    job = JOBS[options.job]
    # Exactly once is also measured beside what it costs. State has no other delivery.
    deliveries = [options.delivery] if job.has_state else dict.fromkeys((options.delivery, "at-least-once"))
    found: list[Side] = [Stage(options, job, each, source, f"{source}-{turn}-{each}") for each in deliveries]
    if options.peer:
        found.append(Streams(options, job, options.delivery, source, f"{source}-{turn}-streams"))
    return found


def compare(options: argparse.Namespace) -> dict[str, list[float]]:
    """Returns the records per second of each side in each round."""
    source, now_ms = f"{options.job}-{os.getpid()}", int(time.time() * 1000)
    # First, because it builds the programs, which may fail.
    rounds = {turn: sides(options, source, turn) for turn in range(1, options.rounds + 1)}
    rates: dict[str, list[float]] = {}
    outputs: set[str] = set()
    with contextlib.ExitStack() as topics:
        for address in filter(None, (options.ours, options.peer)):
            fill(Broker(address), source, options, now_ms, topics)
        for turn, of_turn in rounds.items():
            for side in of_turn:
                with side:
                    rates.setdefault(side.name, []).append(measure(side, options, turn))
                    if side.job.has_state:
                        outputs.add(first_outputs(side, options.records))
                if len(outputs) > 1:
                    sys.exit(f"{side.name} has written other outputs than the run before")
    return rates


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_arguments(parser)
    parser.add_argument("--job", choices=JOBS, default="identity")
    parser.add_argument("--delivery", choices=DELIVERIES, default="exactly-once")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--records", type=int, default=3_000_000)
    parser.add_argument("--size", type=int, default=100, help="the bytes of a value")
    parser.add_argument("--keys", type=int, help="the number of different keys; by default, each record has its own")
    parser.add_argument("--seconds-max", type=float, default=float("inf"), help="end each run after this time")
    options = parser.parse_args()
    if options.keys and options.keys > options.records:
        parser.error("--keys is more than --records, so some keys would not occur")
    if not options.peer:
        print("without --peer, Kafka Streams is not measured")
    rates = compare(options)
    for name, of_name in rates.items():
        print(f"median {name}: {statistics.median(of_name):.0f} records/s")
    for one, other in itertools.combinations(rates, 2):
        ratios = [a / b for a, b in zip(rates[one], rates[other], strict=True)]
        print(f"ratio {one} / {other}: median {statistics.median(ratios):.2f}, each {[round(r, 2) for r in ratios]}")


if __name__ == "__main__":
    main()
