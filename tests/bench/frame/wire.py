"""The parts of Kafka's protocol that the benchmarks need without librdkafka."""

import contextlib
import io
import socket
import struct
from collections import Counter
from collections.abc import Iterator, Sequence

from frame.lab import PATIENCE_SECONDS, require

# The key and the version of each API. These versions have no tagged fields.
PRODUCE = (0, 7)
FETCH = (1, 4)
DESCRIBE_LOG_DIRS = (35, 1)


def string(text: str) -> bytes:
    encoded = text.encode()
    return struct.pack(">h", len(encoded)) + encoded


def sized(content: bytes) -> bytes:
    return struct.pack(">i", len(content)) + content


def varint(number: int) -> bytes:
    """Returns the zigzag encoding of a number that is not negative."""
    rest = 2 * number
    encoded = bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def crc32c(content: bytes) -> int:
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ (0x82F63B78 if entry & 1 else 0) for entry in table]
    crc = 0xFFFFFFFF
    for byte in content:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def record_batch(records: Sequence[tuple[bytes, bytes]], time_ms: int) -> bytes:
    """Returns a batch of keys and values, without compression and without a producer id."""
    # Attributes, last offset delta, first and highest timestamp, producer id, epoch, sequence, number of records.
    parts = [struct.pack(">hiqqqhii", 0, len(records) - 1, time_ms, time_ms, -1, -1, -1, len(records))]
    for offset, (key, value) in enumerate(records):
        # The zeros are the attributes, the timestamp delta and the number of headers.
        record = b"\0\0" + varint(offset) + varint(len(key)) + key + varint(len(value)) + value + b"\0"
        parts += [varint(len(record)), record]
    checked = b"".join(parts)
    # Base offset, length, leader epoch, format version, checksum.
    return bytes(8) + sized(struct.pack(">ibI", -1, 2, crc32c(checked)) + checked)


def request(api: tuple[int, int], body: bytes) -> bytes:
    """The correlation id is always 0, because a broker answers in order."""
    return sized(struct.pack(">hhi", *api, 0) + string("bench") + body)


def produce_request(topic: str, partition: int, batch: bytes) -> bytes:
    # No transactional id, acks=all, the timeout, one topic.
    head = struct.pack(">hhii", -1, -1, 1000 * PATIENCE_SECONDS, 1)
    return request(PRODUCE, head + string(topic) + struct.pack(">ii", 1, partition) + sized(batch))


def fetch_request(topic: str, partition: int, offset: int, bytes_max: int) -> bytes:
    # No replica, the longest wait, the fewest and the most bytes, read_uncommitted, one topic.
    head = struct.pack(">iiiibi", -1, 500, 1, bytes_max, 0, 1)
    return request(FETCH, head + string(topic) + struct.pack(">iiqi", 1, partition, offset, bytes_max))


class Response(io.BytesIO):
    def numbers(self, layout: str) -> tuple[int, ...]:
        return struct.unpack(f">{layout}", self.read(struct.calcsize(f">{layout}")))

    def string(self) -> str:
        return self.read(self.numbers("h")[0]).decode()

    def array(self) -> range:
        return range(self.numbers("i")[0])


class Connection:
    def __init__(self, connected: socket.socket, reader: io.BufferedReader) -> None:
        self.socket = connected
        self.reader = reader

    def read(self, count: int) -> bytes:
        content = self.reader.read(count)
        require(len(content) == count, "the broker has closed the connection")
        return content

    def response(self) -> Response:
        size, _correlation_id = struct.unpack(">ii", self.read(8))
        return Response(self.read(size - 4))

    def acknowledgement(self) -> tuple[int, int]:
        """Reads the response to a `produce_request`. Returns the partition, and the first offset of the batch."""
        response = self.response()
        response.array()
        topic = response.string()
        response.array()
        partition, error, offset = response.numbers("ihq")
        require(error == 0, f"{topic}-{partition} has refused a batch with the error code {error}")
        return partition, offset

    def fetched(self, buffer: memoryview) -> tuple[int, memoryview]:
        """Reads the response to a `fetch_request`. Returns the high watermark, and the batches in the buffer."""
        # Skips the size, the correlation id, the throttle time and the number of topics.
        topic = self.read(*struct.unpack(">16xh", self.read(18))).decode()
        partition, error, end, _stable, _aborted, size = struct.unpack(">4xihqqii", self.read(34))
        require(error == 0, f"{topic}-{partition} has refused a fetch with the error code {error}")
        batches = buffer[: max(size, 0)]
        require(self.reader.readinto(batches) >= size, "the response is incomplete")
        return end, batches

    def topic_bytes(self) -> Counter[str]:
        """Returns the size of the batches that this broker has of each topic."""
        self.socket.sendall(request(DESCRIBE_LOG_DIRS, struct.pack(">i", -1)))
        response = self.response()
        _throttle_ms = response.numbers("i")
        sizes: Counter[str] = Counter()
        for _ in response.array():
            (error,) = response.numbers("h")
            directory = response.string()
            require(error == 0, f"the log dir {directory} has the error code {error}")
            for _ in response.array():
                topic = response.string()
                # Partition, size, lag, whether it is a future replica.
                sizes[topic] += sum(response.numbers("iqqb")[1] for _ in response.array())
        return sizes


@contextlib.contextmanager
def connect(host: str, port: int) -> Iterator[Connection]:
    with socket.create_connection((host, port), PATIENCE_SECONDS) as connected, connected.makefile("rb") as reader:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        yield Connection(connected, reader)
