"""A slow stream of orders and payments through `dedupe`, a join and a window, and the plain computation of it."""

import contextlib
import hashlib
import json
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from frame.broker import PARTITIONS
from frame.checks import canonical, require_equal
from frame.lab import PATIENCE_SECONDS, Failure, require
from frame.node import Node

RATE = 150
SHOPS = 20
WITHIN_MS = 2000
WINDOW_MS = 5000
INPUTS = ("orders", "payments")
OUTPUTS = ("unique", "paid", "totals")
TOTALS = {"by": "shop", "window": f"{WINDOW_MS}ms", "values": {"n": "count", "amount": {"sum": "amount"}}}
JOIN = {"topics": {"order": "unique", "payment": "payments"}, "within": f"{WITHIN_MS}ms"}
PIPELINE = f"""
pipeline: shop
plugins:
  totals: {{file: builtin:aggregate, config: {json.dumps(TOTALS)}}}
stages:
  unique: {{from: orders, plugin: builtin:dedupe, config: {{within: {WITHIN_MS}ms, grace: 1s}}, to: unique}}
  paid: {{from: [unique, payments], plugin: builtin:join, config: {json.dumps(JOIN)}, to: paid}}
  totals: {{from: unique, plugin: totals, to: totals}}
"""
FRUGAL_PIPELINE = PIPELINE.replace(" to:", " compression: zstd, to:") + "optimize: {commit_interval: 1s}\n"

# Counts each topic, key and canonical value.
Outputs = Counter[tuple[str, str, str]]


class Event(NamedTuple):
    topic: str
    key: str
    value: dict[str, Any]
    time_ms: int


def event(number: int, first_ms: int) -> Event:
    """Of 15 records, 9 are new orders, 1 is a duplicate, and 5 are payments for orders of about a second ago."""
    group, slot = divmod(number, 15)
    topic = "orders" if slot < 10 else "payments"
    order = 9 * group + slot % 9 if slot < 10 else 9 * (group - 10) + 2 * (slot - 10)
    text = hashlib.sha256(f"{topic} {order}".encode()).hexdigest()[:56]
    value = {"id": order, "shop": order % SHOPS, "amount": order % 997, "text": text}
    return Event(topic, f"order-{order:010}", value, first_ms + number * 1000 // RATE)


def computed(events: Iterable[Event]) -> Outputs:
    """Needs no expiry, because each duplicate and each payment follows its order within WITHIN_MS."""
    outputs: Outputs = Counter()
    orders: dict[str, dict[str, Any]] = {}
    windows: dict[tuple[int, int], list[int]] = {}
    for topic, key, value, time_ms in events:
        if topic == "orders" and key not in orders:
            orders[key] = value
            outputs["unique", key, canonical(value)] += 1
            windows.setdefault((value["shop"], time_ms - time_ms % WINDOW_MS), []).append(value["amount"])
        elif topic == "payments" and key in orders:
            outputs["paid", key, canonical({"order": orders[key], "payment": value})] += 1
    for (shop, start), amounts in windows.items():
        total = {"shop": shop, "start": start, "end": start + WINDOW_MS, "n": len(amounts), "amount": sum(amounts)}
        outputs["totals", str(shop), canonical(total)] += 1
    return outputs


class Orders:
    """Sends `burst` records at a time. It reads the outputs meanwhile, because retention may delete them."""

    def __init__(self, node: Node, consumer: Consumer, pool: ThreadPoolExecutor, burst: int) -> None:
        self.node = node
        self.consumer = consumer
        self.first_ms = int(time.time() * 1000)
        self.sent = 0
        # Of keys and values.
        self.sent_bytes = 0
        self.found: Outputs = Counter()
        self.stopping = threading.Event()
        self.thread: Future[None] = pool.submit(self.send, burst)

    def send(self, burst: int) -> None:
        def acknowledged(error: KafkaError | None, _: Message) -> None:
            require(not error, f"a record was not delivered: {error}")

        producer = Producer(self.node.settings() | {"enable.idempotence": True, "partitioner": "murmur2_random"})
        for topic in INPUTS:
            producer.list_topics(topic, PATIENCE_SECONDS)
        while not self.stopping.wait(self.first_ms / 1000 + (self.sent + burst) / RATE - time.time()):
            events = [event(self.sent + at, self.first_ms) for at in range(burst)]
            # Encoding them in between would spread a burst over more than one linger time.
            values = [json.dumps(each.value, separators=(",", ":")) for each in events]
            for each, value in zip(events, values, strict=True):
                producer.produce(each.topic, value, each.key, timestamp=each.time_ms, on_delivery=acknowledged)
                self.sent_bytes += len(each.key) + len(value)
            self.sent += burst
            producer.poll(0)
            self.read(0)
        require(producer.flush(PATIENCE_SECONDS) == 0, "some records were not acknowledged")

    def read(self, seconds: float) -> int:
        records = self.consumer.consume(10_000, seconds)
        for record in records:
            require(not record.error(), f"{record.topic()} can't be read: {record.error()}")
            self.found[record.topic(), record.key().decode(), canonical(json.loads(record.value()))] += 1
        return len(records)

    def run_until(self, seconds: float) -> None:
        """Returns so long after the start. Raises the error of the sender at once."""
        if wait([self.thread], max(0, self.first_ms / 1000 + seconds - time.time())).done:
            self.thread.result()
        self.node.process.require_running()

    def counts(self) -> Counter[str]:
        """Returns the number of different records that were read from each output topic."""
        return Counter(topic for topic, _, _ in self.found.copy())

    def require_progress(self, before: Counter[str]) -> None:
        """A stage that stands still would look cheap. `before` is an earlier result of `counts`."""
        if stalled := set(OUTPUTS) - set(self.counts() - before):
            raise Failure(f"{sorted(stalled)} got no records: {self.node.control('status')['stages']}")

    def check(self) -> None:
        self.node.control("pipeline", "flush", "shop")
        expected = computed(event(number, self.first_ms) for number in range(self.sent))
        while self.read(0.5 if self.found.total() >= expected.total() else 2):
            pass
        require_equal("the outputs", dict(self.found), dict(expected))


@contextlib.contextmanager
def running_orders(node: Node, burst: int, *topic_flags: object, pipeline: str = PIPELINE) -> Iterator[Orders]:
    """At the end, compares all outputs with the plain computation."""
    for topic in (*INPUTS, *OUTPUTS):
        node.create(topic, *topic_flags)
    node.apply(pipeline)
    settings = {"group.id": "check", "enable.auto.commit": False, "auto.offset.reset": "error"}
    with contextlib.closing(Consumer(node.settings() | settings)) as consumer, ThreadPoolExecutor(1) as pool:
        consumer.assign([TopicPartition(topic, partition, 0) for topic in OUTPUTS for partition in range(PARTITIONS)])
        orders = Orders(node, consumer, pool, burst)
        try:
            yield orders
        finally:
            orders.stopping.set()
        orders.thread.result()
        orders.check()
