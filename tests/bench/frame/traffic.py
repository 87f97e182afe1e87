"""A steady stream of records to the topic `in`, and a reader of their counts in the topic `out`."""

import contextlib
import json
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import pairwise

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

from frame.broker import PARTITIONS, Broker
from frame.checks import require_equal
from frame.lab import PATIENCE_SECONDS, require, until

KEYS = 601
# By default, librdkafka looks for a new leader once a second. Then the client would be measured, and not the brokers.
IMPATIENT = {
    "topic.metadata.refresh.interval.ms": 50,
    "metadata.max.age.ms": 900_000,
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 100,
    "retry.backoff.ms": 10,
    "retry.backoff.max.ms": 50,
}


class Arrivals:
    """The times at which acknowledgements or outputs arrive."""

    def __init__(self) -> None:
        self.times: list[list[float]] = [[] for _ in range(PARTITIONS)]
        # For each partition, the time at which the last record that has arrived was sent.
        self.sent = [0.0] * PARTITIONS

    def add(self, record: Message) -> None:
        self.times[record.partition()].append(time.monotonic())
        self.sent[record.partition()] = record.timestamp()[1] / 1000

    def longest_gap(self, since: float) -> float:
        """Returns the longest time in which a partition had no arrival."""
        later = ([since, *(each for each in times if each > since)] for times in self.times)
        return max(second - first for times in later for first, second in pairwise(times))


class Traffic:
    """With `is_counted`, a stage must write `{"n": COUNT}` for each record: the number of records with its key."""

    def __init__(self, broker: Broker, rate: int, is_counted: bool) -> None:
        self.broker, self.rate, self.is_counted = broker, rate, is_counted
        self.acknowledgements, self.outputs = Arrivals(), Arrivals()
        self.sent: Counter[bytes] = Counter()
        self.counts: dict[bytes, int] = {}
        self.is_sending = self.is_reading = True
        self.threads: list[Future[None]] = []

    def send(self) -> None:
        def acknowledged(error: KafkaError | None, record: Message) -> None:
            require(not error, f"a record was not delivered: {error}")
            self.acknowledgements.add(record)

        settings = {"enable.idempotence": True, "linger.ms": 1, "partitioner": "murmur2_random"}
        producer = Producer(self.broker.settings() | IMPATIENT | settings)
        began, number = time.monotonic(), 0
        while self.is_sending:
            while number < (time.monotonic() - began) * self.rate:
                key = b"live-%d" % (number % KEYS)
                producer.produce("in", b'{"number":%d}' % number, key, on_delivery=acknowledged)
                self.sent[key] += 1
                number += 1
            producer.poll(0.002)
        require(producer.flush(PATIENCE_SECONDS) == 0, "some records were not acknowledged")

    def read(self) -> None:
        settings = {"group.id": "reader", "enable.auto.commit": False, "fetch.error.backoff.ms": 20}
        with contextlib.closing(Consumer(self.broker.settings() | IMPATIENT | settings)) as consumer:
            consumer.assign([TopicPartition("out", partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
            while self.is_reading:
                for record in consumer.consume(1000, 0.005):
                    if not record.error() and (key := record.key()).startswith(b"live-"):
                        count, before = json.loads(record.value())["n"], self.counts.get(key, 0)
                        require(count == before + 1, f"the count {count} of {key} follows {before}")
                        self.counts[key] = count
                        self.outputs.add(record)

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            # This raises the error of a thread that has failed.
            for thread in filter(Future.done, self.threads):
                thread.result()
            return condition()

        until(what, holds, 0.01)

    def await_new(self, arrivals: Arrivals) -> None:
        """Waits until each partition has an arrival for a record that is sent from now on."""
        now = time.time()
        self.wait("all partitions make progress", lambda: min(arrivals.sent) > now)

    @contextlib.contextmanager
    def running(self) -> Iterator[Traffic]:
        """At the end, checks that each record was stored once, and counted once."""
        with ThreadPoolExecutor(2) as pool:
            try:
                self.threads = [pool.submit(work) for work in (self.send, self.read)[: 1 + self.is_counted]]
                yield self
                self.is_sending = False
                self.threads[0].result()
                if self.is_counted:
                    self.wait("all records are counted", lambda: self.counts == dict(self.sent))
            finally:
                self.is_sending = self.is_reading = False
        keys = (record.key() for records in self.broker.read("in") for record in records)
        stored = Counter(key for key in keys if key.startswith(b"live-"))
        require_equal("the stored records", dict(stored), dict(self.sent))
