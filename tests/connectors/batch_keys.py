"""A service acts once for each record, also if a sink sends batches or names no record."""

import asyncio
import json
from collections import Counter

from service import Service

from checks import equal, eventually, not_in_gate, run_tests
from node import Node
from platforms import Cluster

WEBHOOK = {"file": "builtin:webhook", "config": {"timeout_ms": 1000}}
# Equal records, also at equal offsets, must not share a key.
VALUES = [1, 1, 2, 2, 2, 3, 4, 5]
PARTITIONS = range(3)


class Ledger(Service):
    """Has a sink for each plugin, and books the values of each new key. For a batch with a 2, `fault` then answers."""

    def __init__(self, node, name, plugins, fault, size_max=100):
        super().__init__(self.book)
        self.node = node
        self.name = name
        self.fault = fault
        self.size_max = size_max
        self.keys = set()
        self.sent = Counter()
        self.faults = Counter()
        self.booked = {sink: Counter() for sink in plugins}
        self.file = {"pipeline": name, "topics": {}, "plugins": {}, "sinks": {}}
        for sink, plugin in plugins.items():
            topic = f"{name}.{sink}"
            config = plugin["config"] | {"url": f"{self.url}/{sink}"}
            self.file["topics"] |= {topic: {"partitions": len(PARTITIONS)}, f"{topic}.bad": {}}
            self.file["plugins"][sink] = plugin | {"config": config, "grants": {"http": [self.url]}}
            self.file["sinks"][sink] = {"from": topic, "plugin": sink, "on_error": {"dead_letter": f"{topic}.bad"}}
        node.apply(self.file)
        self.send(VALUES)

    def send(self, values):
        records = [{"partition": at, "value": str(value)} for at in PARTITIONS for value in values]
        self.sent.update(values * len(PARTITIONS))
        for sink in self.booked:
            self.node.request("POST", f"topics/{self.name}.{sink}/records?format=records", records)

    async def book(self, request):
        sink = request.target[1:]
        values = [event["value"] for event in json.loads(request.body)]
        if len(values) > self.size_max:
            request.reply("", 413)
            return
        key = request.headers.get("idempotency-key")
        if key is None or key not in self.keys:
            self.keys.add(key)
            self.booked[sink].update(values)
        if self.fault and 2 in values:
            self.faults[sink] += 1
            await self.fault(request)
        else:
            request.reply("")

    def await_faults(self, count):
        self.faults.clear()
        eventually(lambda: all(self.faults[sink] >= count for sink in self.booked), "the faults")

    def check_booked_once(self):
        self.fault = None
        # Each partition's last record shows that all before it are delivered.
        self.send([0])
        for sink, booked in self.booked.items():
            eventually(lambda booked=booked: booked[0] >= len(PARTITIONS), f"the last records of {sink}")
            equal((sink, self.sent), (sink, booked))
        self.node.run("pipeline", "delete", self.name)


async def hang(_):
    await asyncio.Event().wait()


async def hang_in_body(request):
    request.writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
    await hang(request)


async def time_out(request):
    request.reply("", 504)


def check_restarts(node, plugins):
    ledger = Ledger(node, "restarts", plugins, hang)
    ledger.await_faults(2)
    # A new poll would have these records, too.
    ledger.send(VALUES)
    node.kill()
    node.start()
    ledger.fault = hang_in_body
    ledger.await_faults(2)
    ledger.send(VALUES)
    node.run("pipeline", "pause", "restarts")
    node.run("pipeline", "resume", "restarts")
    ledger.check_booked_once()


def check_letters(node, plugins, first=hang, second=time_out, size_max=100):
    ledger = Ledger(node, "letters", plugins, first, size_max)
    for times, fault in [(1, second), (2, None)]:
        count = times * ledger.sent[2]
        for sink in plugins:
            eventually(lambda sink=sink, count=count: len(node.records(f"letters.{sink}.bad")) >= count, "the letters")
        ledger.fault = fault
        for sink in plugins:
            node.run("dlq", "replay", f"letters.{sink}.bad")
    ledger.check_booked_once()


def test_a_webhook_repeats_its_batch_and_each_part_of_it(node):
    for size_max in (100, 3):
        plugin = WEBHOOK | {"config": {"attempts": 1}}
        ledger = Ledger(node, f"parts-{size_max}", {"hook": plugin}, time_out, size_max)
        eventually(lambda: '"failed"' in json.dumps(node.status()), "the sink stops")
        ledger.send(VALUES)
        ledger.fault = None
        node.apply(ledger.file)
        ledger.check_booked_once()


def test_letters_of_a_batch_are_replayed_with_their_keys(node):
    async def refuse(request):
        request.reply("", 422)

    check_letters(node, {"hook": WEBHOOK}, refuse, refuse, size_max=1)


@not_in_gate
def test_batches_last_through_timeouts_and_kills(node):
    check_restarts(node, {"hook": WEBHOOK})


@not_in_gate
def test_batches_last_on_three_brokers(_):
    with Cluster() as cluster:
        check_restarts(cluster, {"hook": WEBHOOK})


if __name__ == "__main__":
    with Node() as shared:
        run_tests([test for name, test in globals().items() if name.startswith("test_")], shared)
