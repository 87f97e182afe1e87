#!/usr/bin/env python3
"""Writes data.tar.xz with the binary of release 0.2: python3 tests/data-0.2/write.py BINARY

It needs confluent-kafka. The archive never changes: this script shows what it contains.
"""

import json
import os
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from confluent_kafka import Producer

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from launcher import ANY_PORTS, Process, configured

HERE = os.path.dirname(os.path.abspath(__file__))
# The start of a minute. Records have their time in seconds after it.
START_MS = 1_700_000_040_000
SETTINGS = {"LOG_RETENTION_MS": "-1", "OFFSETS_TOPIC_NUM_PARTITIONS": "1", "TRANSACTION_STATE_LOG_NUM_PARTITIONS": "1"}


def write(binary, kafka, admin):
    def run(*arguments, text=None):
        command = [binary, *arguments, "--admin", admin]
        return subprocess.run(command, cwd=HERE, input=text, check=True, stdout=subprocess.PIPE, text=True).stdout

    def send(topic, key, second, value):
        producer.produce(topic, key=key, value=json.dumps(value), timestamp=START_MS + second * 1000)

    def wait_for(counts):
        while True:
            read = {stage["stage"]: stage["records_in"] for stage in json.loads(run("status", "--json"))["stages"]}
            if all(read.get(stage) == count for stage, count in counts.items()):
                return
            time.sleep(0.2)

    run("user", "create", "alice", "--password-file", "-", text="wonderland-0.2\n")
    run("apply", "shop.yaml")
    producer = Producer({"bootstrap.servers": kafka, "transactional.id": "till", "partitioner": "murmur2"})
    producer.init_transactions()

    producer.begin_transaction()
    send("shops", "kyoto", 0, "Kansai")
    send("shops", "morioka", 0, "Tohoku")
    producer.commit_transaction()
    # This release does not order a look-up after the writes to its table.
    time.sleep(5)

    producer.begin_transaction()
    send("sales", "kyoto", 1, {"item": "tea", "amount": 10})
    send("sales", "morioka", 2, {"item": "tea", "amount": 20})
    send("sales", "kyoto", 3, {"item": "rice", "amount": 2.5})
    for order in ["a", "b", "c"]:
        send("orders", order, 1, order)
    send("payments", "a", 2, 1)
    send("payments", "d", 2, 4)
    producer.commit_transaction()

    producer.begin_transaction()
    send("sales", "kyoto", 4, {"item": "tea", "amount": 1000})
    producer.flush()
    producer.abort_transaction()
    wait_for({"minutes": 3, "sessions": 3, "items": 3, "totals": 3, "located": 3, "paid": 5})

    # A record that waits in the topic of a `by`.
    run("pipeline", "pause", "shop/items")
    producer.begin_transaction()
    send("sales", "morioka", 5, {"item": "rice", "amount": 5})
    producer.commit_transaction()
    wait_for({"minutes": 4, "sessions": 4, "items.by": 4, "totals": 4, "located": 4})


def main(binary):
    with tempfile.TemporaryDirectory() as home:
        data = os.path.join(home, "data")
        env = configured(SETTINGS | {"PLUGIN_CACHE_DIR": Path(home, "compiled")})
        node = Process([binary, "up", "--json", "--data-dir", "data", *ANY_PORTS], Path(home, "log"), env, home)
        try:
            ready = json.loads(node.wait_until_ready())
            write(binary, ready["kafka"], ready["admin"])
        finally:
            node.stop()
            sys.stderr.write(node.output())

        def anonymous(entry):
            entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
            return entry

        with tarfile.open(os.path.join(HERE, "data.tar.xz"), "w:xz") as archive:
            archive.add(data, "data", filter=anonymous)


if __name__ == "__main__":
    main(os.path.abspath(sys.argv[1]))
