#!/usr/bin/env python3
"""Measures windows behind `by`, on a node of its own. Each count is compared with a plain computation.

    tests/bench/windows.py delay [--seconds 30]
    tests/bench/windows.py backlog --records 1000000

    delay    Producers write the present time to six partitions. Prints how long after its end and `grace` a consumer
             gets each window.
    backlog  A node that has just started replays records of 200 groups, 50 for each second of their time. One of six
             partitions has four times as many as each other. Prints the node's highest RSS, and the most open windows.

Needs the Python package confluent-kafka. The environment variable MILLSTREAM names the binary, if it is not the release
build.
"""

import argparse
import json
import random
import statistics
import subprocess
import time
from collections import Counter

from confluent_kafka import Consumer, Producer, TopicPartition

from node import BINARY, Node

GROUPS = 200
GRACE_MS = 500
PIPELINE = """pipeline: p
topics:
  in: {partitions: 6, config: {retention.ms: -1}}
  out: {partitions: 1, config: {retention.ms: -1}}
stages:
  count:
    from: in
    plugin: builtin:aggregate
    config: {by: [group], window: WINDOW, grace: GRACE, values: {n: count}}
    to: out
"""

# The number of records of each group and start of a window.
Counts = Counter[tuple[int, int]]


class Job:
    def __init__(self, node: Node, window_ms: int) -> None:
        self.node, self.window_ms = node, window_ms
        self.expected: Counts = Counter()
        self.found: Counts = Counter()
        node.apply(PIPELINE.replace("WINDOW", f"{window_ms}ms").replace("GRACE", f"{GRACE_MS}ms"), {})
        self.producer = Producer({"bootstrap.servers": node.kafka, "enable.idempotence": True, "log_level": 0})

    def command(self, name: str) -> None:
        subprocess.run([BINARY, "pipeline", name, "p", "--admin", self.node.admin], check=True, capture_output=True)

    def send(self, partition: int, time_ms: int) -> None:
        group = random.randrange(GROUPS)
        self.expected[group, time_ms - time_ms % self.window_ms] += 1
        while len(self.producer) > 50_000:
            self.producer.poll(0.01)
        value = b'{"group":%d,"padding":"%s"}' % (group, b"x" * 150)
        self.producer.produce("in", value, partition=partition, timestamp=time_ms)

    def consumer(self) -> Consumer:
        consumer = Consumer({"bootstrap.servers": self.node.kafka, "group.id": "bench", "enable.auto.commit": False})
        consumer.assign([TopicPartition("out", 0, 0)])
        return consumer

    def receive(self, consumer: Consumer, seconds: float) -> list[int]:
        """Returns the ends of the windows that have come."""
        windows = [json.loads(message.value()) for message in consumer.consume(10_000, seconds)]
        for window in windows:
            self.found[window["group"], window["start"]] += window["n"]
        return [window["end"] for window in windows]

    def check(self, consumer: Consumer) -> None:
        self.producer.flush()
        self.command("flush")
        while self.receive(consumer, 2):
            pass
        consumer.close()
        assert self.found == self.expected, "the counts are wrong"
        print(f"{len(self.found)} windows are exact")


def delay(node: Node, seconds: int) -> None:
    job = Job(node, 1000)
    consumer, delays, began = job.consumer(), [], time.time()
    while time.time() < began + seconds:
        for partition in range(6):
            job.send(partition, int(time.time() * 1000))
        ends = job.receive(consumer, 0.01)
        # The first seconds include the start of the stage.
        delays += [time.time() * 1000 - end - GRACE_MS for end in ends if end > (began + 5) * 1000]
    print(f"delay: median {statistics.median(delays):.0f} ms, longest {max(delays):.0f} ms")
    job.check(consumer)


def backlog(node: Node, records: int) -> None:
    job = Job(node, 60_000)
    job.command("pause")
    for index in range(records):
        job.send(max(0, random.randrange(-3, 6)), 1_700_000_000_000 + 20 * index)
    job.producer.flush()
    node.kill()
    node.start()
    job.command("resume")
    stage, most = {}, 0
    while stage.get("records_in", 0) < records:
        time.sleep(0.2)
        stage = next((stage for stage in node.status()["stages"] if stage["stage"] == "count"), {})
        most = max(most, sum(partition.get("keys", 0) for partition in stage.get("state_partitions", [])))
    with open(f"/proc/{node.process.pid}/status", encoding="utf-8") as status:
        peak_kib = next(int(line.split()[1]) for line in status if line.startswith("VmHWM"))
    print(f"{records} records: highest RSS {peak_kib // 1024} MiB, at most {most} open windows")
    job.check(job.consumer())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("measure", choices=["delay", "backlog"])
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--listen", default="127.0.0.1:19592", metavar="HOST:PORT")
    parser.add_argument("--admin", default="127.0.0.1:19644", metavar="HOST:PORT")
    parser.add_argument("--config", metavar="FILE", help="the node's configuration")
    options = parser.parse_args()
    random.seed(1)
    config = ["--config", options.config] if options.config else []
    node = Node(BINARY, options.listen, options.admin, "--inter-broker", "127.0.0.1:0", *config)
    try:
        if options.measure == "delay":
            delay(node, options.seconds)
        else:
            backlog(node, options.records)
    finally:
        node.stop()


if __name__ == "__main__":
    main()
