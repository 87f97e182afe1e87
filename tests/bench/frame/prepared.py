"""A producer whose requests are encoded before the clock starts. It sends them with `sendfile`, so it copies nothing.

Like librdkafka, it has one connection to each leader, and one batch in each request. It never retries.
"""

import contextlib
import os
import random
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache

from frame import wire
from frame.broker import Broker
from frame.lab import PATIENCE_SECONDS, require

VALUE_BYTES = 1024
# With their keys, they take just under 256 KiB.
BATCH_RECORDS = 250
# These requests are more than a node reads ahead, and their responses fit into the socket's buffer.
IN_FLIGHT_MAX = 256


@cache
def batch() -> bytes:
    rng = random.Random(0)
    records = [(rng.randbytes(8), rng.randbytes(VALUE_BYTES)) for _ in range(BATCH_RECORDS)]
    return wire.record_batch(records, int(time.time() * 1000))


@contextlib.contextmanager
def sender(connection: wire.Connection, topic: str, partitions: list[int]) -> Iterator[Callable[[], None]]:
    """Yields a function that sends a batch for each entry of `partitions`, and checks the offset that it gets."""
    with open(os.memfd_create("requests"), "w+b") as file:
        spans = {each: (file.tell(), file.write(wire.produce_request(topic, each, batch()))) for each in {*partitions}}
        file.flush()
        ends = dict.fromkeys(spans, 0)
        in_flight: deque[int] = deque()

        def await_oldest() -> None:
            partition = in_flight.popleft()
            expected = (partition, ends[partition])
            found = connection.acknowledgement()
            require(found == expected, f"expected the partition and offset {expected}, and found {found}")
            ends[partition] += BATCH_RECORDS

        def send() -> None:
            for partition in partitions:
                if len(in_flight) == IN_FLIGHT_MAX:
                    await_oldest()
                connection.socket.sendfile(file, *spans[partition])
                in_flight.append(partition)
            while in_flight:
                await_oldest()

        yield send


@contextlib.contextmanager
def producer(broker: Broker, topic: str, records: int) -> Iterator[Callable[[], None]]:
    """Yields a function that fills an empty topic, and returns when all records are acknowledged."""
    assert records % BATCH_RECORDS == 0
    metadata = broker.admin_client.list_topics(topic, timeout=PATIENCE_SECONDS)
    partitions = metadata.topics[topic].partitions
    shares: dict[int, list[int]] = {}
    for number in range(records // BATCH_RECORDS):
        partition = partitions[number % len(partitions)]
        shares.setdefault(partition.leader, []).append(partition.id)
    with contextlib.ExitStack() as stack:
        senders = []
        for leader, share in shares.items():
            connection = stack.enter_context(wire.connect(metadata.brokers[leader].host, metadata.brokers[leader].port))
            senders.append(stack.enter_context(sender(connection, topic, share)))

        def send_all() -> None:
            with ThreadPoolExecutor(len(senders)) as pool:
                for thread in [pool.submit(send) for send in senders]:
                    thread.result()

        yield send_all
