#!/usr/bin/env python3
"""Upgrades three brokers one after the other under load, and compares a windowed count with a plain computation.

    python3 tests/upgrade/rolling.py OLD_BINARY [NEW_BINARY] [--rate 300]

It needs confluent-kafka. OLD_BINARY is release 0.2 or a later one. The brokers run on free ports of this machine,
over empty directories. A producer writes all the time, and a stage with `by` counts its records by shop and window.

Release 0.2 loses records behind a `by` unless `grace` covers the time that a partition lags. So `grace` is longer
than the whole run, and later records close the windows at the end.
"""

import argparse
import collections
import itertools
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from launcher import Process, configured
from patience import PATIENCE, eventually

ROOT = os.path.abspath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../.."))
LEVEL = 5
PARTITIONS = 3
WINDOW_MS = 10_000
HOUR_MS = 3_600_000
PIPELINE = """pipeline: upgrade
topics: {sales: {partitions: 3}, counts: {partitions: 3}}
stages:
  count:
    from: sales
    by: shop
    plugin: builtin:aggregate
    config: {by: [shop], window: 10s, grace: 1h, values: {sales: count, amount: {sum: amount}}}
    to: counts
"""
ON_ROWS = """pipeline: rows
topics: {rows: {config: {cleanup.policy: compact}}, hours: {}}
stages: {count: {from: rows, plugin: builtin:aggregate, config: {by: g, window: 1h, values: {n: count}}, to: hours}}
"""
COPY = "pipeline: copy\ntopics: {copied: {}}\nstages: {first: {from: sales, to: copied}}\n"
# For the level of each old release: a file that it would misread, and the refusal.
TOO_NEW = {
    1: (f"{PIPELINE}    idle: 1m\n", "needs cluster level 2"),
    3: (f"{PIPELINE}    read: events\n", "need cluster level 4"),
    4: (ON_ROWS, "needs cluster level 5"),
}


def free_address():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def until(what, condition):
    eventually(condition, what)
    print(what, flush=True)


class Broker:
    def __init__(self, number, home, first):
        self.number, self.home, self.process = number, home, None
        self.kafka, self.admin, self.peer = free_address(), free_address(), free_address()
        self.join = ["--join", first.peer] if first else []
        self.log = Path(home, f"broker-{number}.log")

    def launch(self, binary, **settings):
        self.binary = binary
        command = [binary, "up", "--node-id", str(self.number), "--data-dir", f"data-{self.number}", *self.join]
        command += ["--listen", self.kafka, "--admin", self.admin, "--inter-broker", self.peer]
        # No broker must count as dead because the machine is busy.
        settings["BROKER_SESSION_TIMEOUT_MS"] = "10000"
        self.process = Process(command, self.log, configured(settings), self.home)

    def start(self, binary, **settings):
        self.launch(binary, **settings)
        self.process.wait_until_ready()

    def stop(self):
        if self.process:
            self.process.stop(PATIENCE)

    def restart(self, binary, **settings):
        self.stop()
        self.start(binary, **settings)
        until(f"broker {self.number} runs {binary}", lambda: "all is well" in self.run("cluster", "status").stdout)

    def run(self, *arguments):
        return subprocess.run([self.binary, *arguments, "--admin", self.admin], capture_output=True, text=True)

    def apply(self, text):
        path = os.path.join(self.home, "pipeline.yaml")
        with open(path, "w") as file:
            file.write(text)
        return self.run("apply", path)

    def level(self):
        """Release 0.2 reports no level."""
        return json.loads(self.run("cluster", "status", "--json").stdout).get("level", {"current": 1})


class Load(threading.Thread):
    """Writes sales, and counts those that were acknowledged. Their time begins three hours ago."""

    def __init__(self, bootstrap, rate):
        super().__init__(daemon=True)
        settings = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "message.timeout.ms": 0, "log_level": 0}
        self.producer, self.rate, self.ending = Producer(settings), rate, threading.Event()
        self.expected, self.errors = collections.defaultdict(lambda: [0, 0]), []

    def send(self, partition, shop, amount, at):
        def acknowledged(error, _):
            if error:
                self.errors.append(error)
            elif shop != "clock":
                window = self.expected[shop, at - at % WINDOW_MS]
                window[0] += 1
                window[1] += amount

        value = json.dumps({"shop": shop, "amount": amount})
        self.producer.produce("sales", value, partition=partition, timestamp=at, on_delivery=acknowledged)

    def run(self):
        dice = random.Random(1)
        while not self.ending.wait(0.1):
            at = int(time.time() * 1000) - 3 * HOUR_MS
            for _ in range(self.rate // 10):
                self.send(dice.randrange(PARTITIONS), f"shop-{dice.randrange(20)}", dice.randrange(100), at)
            self.producer.poll(0)

    def end(self):
        self.ending.set()
        self.join()
        # A clock follows a jump only after several records.
        for partition, _ in itertools.product(range(PARTITIONS), range(10)):
            self.send(partition, "clock", 0, int(time.time() * 1000))
        assert self.producer.flush(PATIENCE) == 0 and not self.errors, f"not acknowledged: {self.errors}"


def results(bootstrap):
    """Returns the committed results, as a sorted list of ((shop, start), [sales, amount])."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "check", "enable.partition.eof": True})
    consumer.assign([TopicPartition("counts", partition, 0) for partition in range(PARTITIONS)])
    found, ended = [], set()
    while len(ended) < PARTITIONS:
        message = consumer.poll(PATIENCE)
        assert message is not None, "the results can't be read"
        if not message.error():
            value = json.loads(message.value())
            found.append(((value["shop"], value["start"]), [value["sales"], value["amount"]]))
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(message.partition())
    consumer.close()
    return sorted(result for result in found if result[0][0] != "clock")


def succeed(ended):
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout + ended.stderr


def check_history(new, old):
    """The old release must read what the new one has noted of a deleted pipeline."""
    succeed(new.apply(COPY))
    succeed(new.run("pipeline", "flush", "copy"))
    succeed(new.run("pipeline", "delete", "copy"))
    until("the old release knows the deletion", lambda: "copy" not in old.run("status").stdout)
    refused = old.apply(COPY.replace("first", "second"))
    assert refused.returncode == 1 and '"was: first"' in refused.stderr, refused.stdout + refused.stderr


def upgrade(brokers, old, new, rate):
    one, two, three = brokers
    for broker in brokers:
        broker.start(old)
    succeed(one.apply(PIPELINE))
    bootstrap = ",".join(broker.kafka for broker in brokers)
    load = Load(bootstrap, rate)
    load.start()
    until("the old release has two windows", lambda: len({start for _, start in list(load.expected)}) > 1)

    level = one.level()["current"]
    one.restart(new, CLUSTER_LEVEL_MAX=str(level))
    assert one.level() == {"current": level, "supported": LEVEL, "older_brokers": [2, 3], "deferring_brokers": [1]}
    text, reason = TOO_NEW[level]
    refused = one.apply(text)
    assert refused.returncode == 1 and reason in refused.stderr, refused.stderr
    # Brokers of 0.3 and later can run the new aggregate.
    assert ("stays at its older release" in succeed(one.apply(PIPELINE))) == (level == 1)
    if level == 4:
        check_history(one, two)

    # While the level is deferred, a broker can go back.
    for broker, binary in [(two, new), (three, new), (two, old), (two, new)]:
        broker.restart(binary)
    assert two.level() == {"current": level, "supported": LEVEL, "older_brokers": [], "deferring_brokers": [1]}

    one.restart(new)
    until("the level is raised", lambda: three.level()["current"] == LEVEL)
    succeed(three.apply(PIPELINE))
    two.stop()
    two.launch(old)
    assert two.process.child.wait(PATIENCE) != 0
    assert f"supports only level {level}" in two.log.read_text(), "the old release is not told why it is refused"
    two.restart(new)

    load.end()
    expected = sorted(load.expected.items())
    until("all windows are closed", lambda: len(results(bootstrap)) >= len(expected))
    found = results(bootstrap)
    wrong = [pair for pair in itertools.zip_longest(found, expected) if pair[0] != pair[1]]
    assert not wrong, f"{len(wrong)} results differ; (found, expected): {wrong[:5]}"
    print(f"{sum(sales for _, (sales, _) in found)} records in {len(found)} results equal a plain computation")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=os.path.abspath)
    parser.add_argument("new", type=os.path.abspath, nargs="?", default=os.path.join(ROOT, "target/debug/millstream"))
    parser.add_argument("--rate", type=int, default=300, help="records per second")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="millstream-upgrade-") as home:
        first = Broker(1, home, None)
        brokers = [first, Broker(2, home, first), Broker(3, home, first)]
        try:
            upgrade(brokers, arguments.old, arguments.new, arguments.rate)
        except BaseException:
            for broker in (broker for broker in brokers if broker.process):
                with open(broker.log) as log:
                    print(f"--- broker {broker.number}", *log.readlines()[-30:], sep="\n", file=sys.stderr)
            print(first.run("status").stdout, file=sys.stderr)
            raise
        finally:
            for broker in brokers:
                broker.stop()


if __name__ == "__main__":
    main()
