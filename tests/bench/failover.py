#!/usr/bin/env python3
"""Measures how long a stage with state stands still when one of three brokers is killed.

    PYTHON tests/bench/failover.py --standby 1 --keys 3000000    # PYTHON has confluent-kafka

It starts three brokers of its own, and a stage that counts by key in six partitions. When it has counted `--keys`
keys, a producer sends `--rate` records a second, and the brokers are killed in turn. The time counts from the kill
until a consumer has, in each partition, the committed output of a record that was sent afterwards. Each count must be
one more than the last one of its key.

Before each kill, all brokers run and all standbys have caught up. Without standbys, the brokers have no copies of the
others' partitions in the first round only: they keep the files of partitions that they have had.
"""

import argparse
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition

from node import BINARY, guest

BROKERS = (1, 2, 3)
PARTITIONS = 6
BOOTSTRAP = ",".join(f"127.0.0.1:{29091 + broker}" for broker in BROKERS)
ADMIN = ",".join(f"127.0.0.1:{29643 + broker}" for broker in BROKERS)
# By default, the clients would wait longer than the brokers do.
CLIENT = {"bootstrap.servers": BOOTSTRAP, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 100, "log_level": 0}
PATIENCE_SECONDS = 120
PIPELINE = """pipeline: p
topics: {{in: {{partitions: {partitions}}}, out: {{partitions: {partitions}}}}}
plugins: {{tally: tally.wasm}}
stages:
  count: {{from: in, plugin: tally, to: out, standby: {standby}}}
"""


def millstream(*arguments: str) -> Any:
    environment = {**os.environ, "MILLSTREAM_ADMIN": ADMIN, "MILLSTREAM_BOOTSTRAP": BOOTSTRAP}
    done = subprocess.run([BINARY, *arguments, "--json"], capture_output=True, text=True, env=environment)
    return json.loads(done.stdout) if done.returncode == 0 else None


def until(what: str, condition: Callable[[], Any], interval: float = 0.5) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"waited in vain until {what}")
        time.sleep(interval)


def start(directory: str, broker: int) -> subprocess.Popen[str]:
    command = [BINARY, "up", "--node-id", str(broker), "--data-dir", os.path.join(directory, str(broker))]
    command += ["--listen", f"127.0.0.1:{29091 + broker}", "--admin", f"127.0.0.1:{29643 + broker}"]
    if broker != BROKERS[0]:
        command += ["--join", "127.0.0.1:29192"]
    with open(os.path.join(directory, f"{broker}.log"), "a", encoding="utf-8") as log:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
    assert process.stdout is not None
    assert process.stdout.readline().startswith("ready"), f"broker {broker} does not start"
    return process


def is_settled(standby: int) -> bool:
    """True if the cluster is healthy, all brokers work, and all copies are complete."""
    rows = millstream("state", "list") or []
    copies = [copy for row in rows for copy in [row, *row["standbys"]] if copy["restoring"] is None]
    brokers = {row["broker"] for row in rows}
    return len(copies) == PARTITIONS * (1 + standby) and brokers == set(BROKERS) and millstream("cluster", "status")


class Traffic:
    """Sends records, and checks their counts."""

    def __init__(self, rate: int) -> None:
        self.rate, self.is_over, self.wrong = rate, False, 0
        # For each partition, when the last record was sent whose output has arrived.
        self.counted = [0.0] * PARTITIONS

    def send(self) -> None:
        producer = Producer({**CLIENT, "enable.idempotence": True})
        began, sent = time.monotonic(), 0
        while not self.is_over:
            while sent < (time.monotonic() - began) * self.rate:
                producer.produce("in", b"x", f"live-{sent % 6007}", partition=sent % 6007 % PARTITIONS)
                sent += 1
            producer.poll(0.005)

    def read(self) -> None:
        consumer = Consumer({**CLIENT, "group.id": "reader", "enable.auto.commit": False, "fetch.error.backoff.ms": 50})
        consumer.assign([TopicPartition("out", partition, OFFSET_END) for partition in range(PARTITIONS)])
        counts: dict[bytes, int] = {}
        while not self.is_over:
            for record in consumer.consume(1000, 0.005):
                if not record.error():
                    count = int(record.value())
                    self.wrong += count != counts.get(record.key(), count - 1) + 1
                    counts[record.key()] = count
                    self.counted[record.partition()] = record.timestamp()[1] / 1000
        consumer.close()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        threads = [threading.Thread(target=work) for work in (self.send, self.read)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self.is_over = True
            for thread in threads:
                thread.join()

    def wait_for_outputs(self) -> float:
        """Returns the seconds until each partition has the output of a record that is sent from now on."""
        now = time.time()
        until("all partitions have new outputs", lambda: min(self.counted) > now, 0.005)
        return time.time() - now


def measure(directory: str, brokers: dict[int, subprocess.Popen[str]], options: argparse.Namespace) -> None:
    with open(os.path.join(directory, "tally.wasm"), "wb") as file:
        file.write(guest("tests/guests", "tally"))
    with open(os.path.join(directory, "p.yaml"), "w", encoding="utf-8") as file:
        file.write(PIPELINE.format(partitions=PARTITIONS, standby=options.standby))
    assert millstream("apply", file.name), "the pipeline is not applied"
    until("all brokers work", lambda: is_settled(options.standby))
    keys = str(options.keys)
    assert millstream("bench", "produce", "--topic", "in", "--records", keys, "--keys", keys, "--size", "10")
    until("all keys are stored", lambda: sum(row["keys"] or 0 for row in millstream("state", "list")) >= options.keys)
    traffic, times = Traffic(options.rate), {True: [], False: []}
    with traffic.running():
        for turn in range(options.rounds):
            victim = BROKERS[(turn + 1) % len(BROKERS)]
            until("all copies are complete", lambda: is_settled(options.standby))
            is_controller = millstream("cluster", "status")["controller"] == victim
            traffic.wait_for_outputs()
            brokers[victim].kill()
            brokers[victim].wait()
            times[is_controller].append(traffic.wait_for_outputs())
            print(f"broker {victim}{', the controller' * is_controller}: {times[is_controller][-1]:.2f} s", flush=True)
            brokers[victim] = start(directory, victim)
    for is_controller, of in times.items():
        if of:
            role = "the controller" if is_controller else "another broker"
            print(f"{role}, {len(of)} kills: median {statistics.median(of):.2f} s, longest {max(of):.2f} s")
    assert traffic.wrong == 0, f"{traffic.wrong} counts are wrong"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--standby", type=int, default=1)
    parser.add_argument("--keys", type=int, default=3_000_000)
    parser.add_argument("--rate", type=int, default=5000)
    parser.add_argument("--rounds", type=int, default=12)
    options = parser.parse_args()
    directory, brokers = tempfile.mkdtemp(prefix="millstream-bench-"), {}
    try:
        for broker in BROKERS:
            brokers[broker] = start(directory, broker)
        measure(directory, brokers, options)
    finally:
        for process in brokers.values():
            process.kill()
            process.wait()
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
