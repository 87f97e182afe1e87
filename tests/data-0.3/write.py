#!/usr/bin/env python3
"""Writes data.tar.xz with the binary of commit 863f2544: python3 tests/data-0.3/write.py BINARY

It needs confluent-kafka 2.12 or later. The archive never changes: this script shows what it contains.
"""

import contextlib
import gzip
import json
import os
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from launcher import Process, configured

HERE = Path(__file__).resolve().parent
# The start of a minute. Records have their time in seconds after it.
START_MS = 1_700_000_040_000
ANY_PORT = "127.0.0.1:0"
SETTINGS = {"LOG_RETENTION_MS": "-1", "OFFSETS_TOPIC_NUM_PARTITIONS": "1", "TRANSACTION_STATE_LOG_NUM_PARTITIONS": "1"}


def lines(name):
    """Returns more than the first and the last KiB, by which this release recognises a file."""
    return "".join(f"{name} {number}\n" for number in range(500)).encode()


FILES = {
    "inbox/array.json": b'[\n{"id": 1},\n{"id": 2}\n]\n',
    "inbox/growing.log": lines("growing"),
    "inbox/packed.log.gz": gzip.compress(lines("packed"), mtime=0),
    "inbox/rotated.log": lines("rotated"),
    "inbox/stock.txt": lines("stock"),
    "inbox/unended.txt": b"unended 0",
    "app.log": lines("app"),
    "app.log.1": b"",
    # Two tables were joined, so the position has the second header line.
    "table.csv": b"item,amount\ntea,1\namount,item\n2,rice\n",
    "visits.jsonl": "".join(
        json.dumps({"page": page, "at": START_MS}) + "\n" for page in ["home", "cart", "home"]
    ).encode(),
    "visits.yaml": (HERE / "visits.yaml").read_bytes(),
}


class Client:
    """Runs commands against a node or a worker."""

    def __init__(self, binary, ready):
        self.binary = binary
        self.admin = ready["admin"]
        self.kafka = ready.get("kafka")

    def run(self, *arguments, text=None):
        address = ["--bootstrap", self.kafka] if arguments[0] == "produce" else ["--admin", self.admin]
        command = [self.binary, *arguments, *address]
        return subprocess.run(command, cwd=HERE, input=text, check=True, stdout=subprocess.PIPE, text=True).stdout

    def wait_for(self, field, counts):
        for _ in range(120):
            found = {stage["stage"]: stage[field] for stage in json.loads(self.run("status", "--json"))["stages"]}
            if counts.items() <= found.items():
                return
            time.sleep(1)
        sys.exit(f"{field} is {found}, and not {counts}")


@contextlib.contextmanager
def started(binary, arguments, cwd, settings):
    with tempfile.NamedTemporaryFile() as log:
        child = Process([binary, *arguments, "--json", "--admin", ANY_PORT], Path(log.name), configured(settings), cwd)
        try:
            yield Client(binary, json.loads(child.wait_until_ready('"admin":')))
        finally:
            child.stop()
            sys.stderr.write(child.output())


def write_shop(node):
    def commit(*records):
        producer.begin_transaction()
        for topic, key, second, value in records:
            producer.produce(topic, key=key, value=json.dumps(value), timestamp=START_MS + second * 1000)
        producer.commit_transaction()

    node.run("apply", "shop.yaml")
    producer = Producer({"bootstrap.servers": node.kafka, "transactional.id": "till", "partitioner": "murmur2"})
    producer.init_transactions()

    # The windows of this sale are closed, and this scan has passed.
    commit(("sales", "kyoto", -600, {"item": "salt", "amount": 7}), ("scans", "first", -600, {"id": "passed"}))
    node.run("pipeline", "flush", "shop")

    commit(
        ("sales", "kyoto", 1, {"item": "rice", "amount": 2.5}),
        ("sales", "morioka", 2, {"item": "tea", "amount": 20}),
        ("sales", "kyoto", 3, {"item": "tea", "amount": 10}),
        *[("orders", order, 1, order) for order in ["a", "b", "c"]],
        ("payments", "a", 2, 1),
        ("payments", "d", 2, 4),
        ("scans", "first", 5, {"id": "held"}),
        ("scans", "first", 5, {"id": "overtaken"}),
    )
    node.wait_for("records_in", {"minutes": 4, "sessions": 4, "items": 4, "paid": 5, "unique": 3})

    # A record that waits in the topic of a `by`.
    node.run("pipeline", "pause", "shop/items")
    commit(("sales", "morioka", 5, {"item": "rice", "amount": 5}))
    node.wait_for("records_in", {"minutes": 5, "sessions": 5, "items.by": 5})


def write_schemas(node):
    node.run("produce", "--topic", "parcels", text='{"id": 1, "city": "Kyoto"}\n')
    event = (
        'syntax = "proto3"; message Event { map<string, int32> tags = 1; message Paid { int32 n = 1; } Paid paid = 2; }'
    )
    node.run("schema", "register", "events-value", "-", "--format", "protobuf", "--compatibility", "FULL", text=event)
    node.run("produce", "--topic", "events", text='{"tags": {"a": 1}, "paid": {"n": 2}}\n')


def write_feeds(node):
    node.run("apply", "feeds.yaml")
    node.wait_for("records_out", {"inbox": 2005, "log": 500, "table": 2, "array": 4, "numbers": 1})
    node.run("pipeline", "pause", "feeds")


def write_group(node):
    """Returns the member that stays in the group."""
    settings = {"bootstrap.servers": node.kafka, "group.id": "billing", "group.protocol": "consumer"}
    settings |= {"group.remote.assignor": "range", "enable.auto.commit": False}
    away = Consumer(settings | {"client.id": "away", "group.instance.id": "away"})
    present = Consumer(settings | {"client.id": "present"})
    members = [away, present]
    for member in members:
        member.subscribe(["sales"])
    while any(len(member.assignment()) != 1 for member in members):
        for member in members:
            member.poll(0.1)
    for member in members:
        member.commit(offsets=[TopicPartition("sales", member.assignment()[0].partition, 1)], asynchronous=False)
    away.close()
    return present


def anonymous(entry):
    return entry.replace(uid=0, gid=0, uname="", gname="", deep=False)


def main(binary, home):
    files = home / "files"
    (files / "inbox").mkdir(parents=True)
    for name, content in FILES.items():
        (files / name).write_bytes(content)
    cache = {"PLUGIN_CACHE_DIR": home / "compiled"}
    up = ["up", "--data-dir", "data", "--listen", ANY_PORT, "--inter-broker", ANY_PORT]
    with started(binary, up, home, SETTINGS | cache | {"PLUGIN_FILES_DIRS": files}) as node:
        write_shop(node)
        write_schemas(node)
        write_feeds(node)
        with started(binary, ["run", "visits.yaml", "--bootstrap", node.kafka], files, cache) as worker:
            worker.wait_for("records_in", {"pages": 3})
        member = write_group(node)
    member.close()

    (files / "visits.yaml").unlink()
    with tarfile.open(HERE / "data.tar.xz", "w:xz", preset=9) as archive:
        for name in ["data", "files"]:
            archive.add(home / name, name, filter=anonymous)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(os.path.abspath(sys.argv[1]), Path(temporary))
