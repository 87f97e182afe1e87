#!/usr/bin/env python3
"""What many partitions cost a cluster: how long their topics take, how much memory and metadata, and how long clients
wait when a broker dies that led a third of them.

    PYTHON tests/bench/partitions.py --topics 1000 --partitions 10    # PYTHON has confluent-kafka

It starts three brokers of its own.
"""

import argparse
import os
import shutil
import signal
import subprocess
import tempfile
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from processor import resident_kib

from node import BINARY

BOOTSTRAP = "127.0.0.1:29092,127.0.0.1:29093,127.0.0.1:29094"
# Topics of one request.
BATCH = 100


def children(process):
    with open(f"/proc/{process.pid}/task/{process.pid}/children", encoding="ascii") as file:
        return [int(pid) for pid in file.read().split()]


def until(condition):
    started = time.monotonic()
    while not condition():
        time.sleep(0.02)
    return time.monotonic() - started


def leaders(admin):
    topics = admin.list_topics(timeout=30).topics.values()
    return [partition.leader for topic in topics for partition in topic.partitions.values()]


def create(admin, topics, partitions):
    for first in range(0, topics, BATCH):
        names = [f"topic-{number}" for number in range(first, min(first + BATCH, topics))]
        created = admin.create_topics([NewTopic(name, partitions, 3) for name in names], request_timeout=60)
        for answer in created.values():
            answer.result()


def write_everywhere(topics, partitions):
    """Writes a record into each partition, from a new client; returns the seconds until all are acknowledged."""
    failed = []

    def report(error, _):
        if error:
            failed.append(error)

    producer = Producer({"bootstrap.servers": BOOTSTRAP, "acks": "all", "reconnect.backoff.max.ms": 1000})
    started = time.monotonic()
    # All at once: it would ask for one topic after another.
    producer.list_topics(timeout=60)
    for topic in range(topics):
        for partition in range(partitions):
            producer.produce(f"topic-{topic}", b"value", partition=partition, on_delivery=report)
        producer.poll(0)
    assert producer.flush(120) == 0 and not failed, failed[:3]
    return time.monotonic() - started


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--topics", type=int, default=1000)
    parser.add_argument("--partitions", type=int, default=10)
    parser.add_argument("--idle", action="store_true", help="write nothing: more partitions than one client can serve")
    parser.add_argument("--binary", default=BINARY)
    options = parser.parse_args()
    directory = tempfile.mkdtemp(prefix="millstream-bench-")
    command = [options.binary, "up", "--brokers", "3", "--data-dir", directory]
    command += ["--listen", "127.0.0.1:29092", "--admin", "127.0.0.1:29644"]
    cluster = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    try:
        assert cluster.stdout.readline().startswith("ready"), "the cluster does not start"
        measure(cluster, directory, options)
    finally:
        cluster.terminate()
        cluster.wait(60)
        shutil.rmtree(directory, ignore_errors=True)


def measure(cluster, directory, options):
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    count = options.topics * options.partitions
    brokers = children(cluster)
    before = [resident_kib(pid) for pid in brokers]
    started = time.monotonic()
    create(admin, options.topics, options.partitions)
    print(f"{options.topics} topics of {options.partitions} partitions, 3 replicas: {time.monotonic() - started:.1f} s")
    if not options.idle:
        print(f"a record into each: {write_everywhere(options.topics, options.partitions):.1f} s")
    grown = [(after - start) / count for start, after in zip(before, map(resident_kib, brokers), strict=True)]
    print("memory of a replica, KiB, by broker:", ", ".join(f"{kib:.1f}" for kib in grown))
    print(f"meta.redb: {os.path.getsize(os.path.join(directory, 'broker-1', 'meta.redb')) / 1e6:.1f} MB")
    led = leaders(admin).count(3)
    os.kill(brokers[2], signal.SIGKILL)
    elected = until(lambda: 3 not in leaders(admin))
    print(f"killed a broker that led {led} partitions: others lead them after {elected:.2f} s")
    if not options.idle:
        print(f"a record into each then: {write_everywhere(options.topics, options.partitions):.1f} s")


if __name__ == "__main__":
    main()
