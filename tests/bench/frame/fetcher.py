"""A consumer that reads only the headers of batches. Like curl, it discards the bytes that it gets."""

import struct
from concurrent.futures import ThreadPoolExecutor

from frame import wire
from frame.broker import Broker
from frame.lab import PATIENCE_SECONDS, require

# The default of Kafka's clients.
PARTITION_BYTES = 1 << 20
BATCH_HEAD = struct.Struct(">qi45xi")


def read_partition(host: str, port: int, topic: str, partition: int) -> int:
    """Returns the number of records. They must have no gaps."""
    buffer = memoryview(bytearray(2 * PARTITION_BYTES))
    offset = 0
    with wire.connect(host, port) as connection:
        while True:
            connection.socket.sendall(wire.fetch_request(topic, partition, offset, PARTITION_BYTES))
            end, batches = connection.fetched(buffer)
            while batches:
                first, size, records = BATCH_HEAD.unpack_from(batches)
                require(first == offset, f"expected the offset {offset} of {topic}-{partition}, and found {first}")
                offset += records
                batches = batches[12 + size :]
            if offset == end:
                return offset


def read_topic(broker: Broker, topic: str, connections: int) -> int:
    """Reads this many partitions at a time. Returns the number of records."""
    metadata = broker.admin_client.list_topics(topic, timeout=PATIENCE_SECONDS)
    leaders = {at: metadata.brokers[each.leader] for at, each in metadata.topics[topic].partitions.items()}
    with ThreadPoolExecutor(connections) as pool:
        return sum(pool.map(lambda at: read_partition(leaders[at].host, leaders[at].port, topic, at), leaders))
