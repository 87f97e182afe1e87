"""The packed records and outputs of transform-batch.wit. They cost much less than the bindings' typed records."""

from collections.abc import Iterator
from typing import Any

from ._native import with_fast_path
from ._record import Record

BODY = 0x01
TOPIC = 0x02
PARTITION = 0x04
TIMESTAMP = 0x08
NULL = b"\x01"
_UNPACKED_MAX = 64


def varint(number: int) -> bytes:
    rest = (number << 1) ^ (number >> 63)
    if rest < 0x80:
        return rest.to_bytes(1, "little")
    digits = []
    while rest > 0x7F:
        digits.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*digits, rest])


# A look-up costs much less than a call.
_SMALL_END = 1024
_SMALL = [varint(number) for number in range(_SMALL_END)]


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns a number and the position behind it."""
    number = shift = 0
    while data[at] > 0x7F:
        number |= (data[at] & 0x7F) << shift
        shift += 7
        at += 1
    number |= data[at] << shift
    return (number >> 1) ^ -(number & 1), at + 1


def read_bytes(data: bytes, at: int) -> tuple[bytes | None, int]:
    length, at = read_varint(data, at)
    return (None, at) if length < 0 else (data[at : at + length], at + length)


def read_headers(data: bytes, at: int) -> tuple[tuple[tuple[str, bytes | None], ...], int]:
    count, at = read_varint(data, at)
    headers = []
    for _ in range(count):
        name, at = read_bytes(data, at)
        value, at = read_bytes(data, at)
        headers.append(((name or b"").decode(errors="replace"), value))
    return tuple(headers), at


def unpack(batch: Any, data: bytes) -> Iterator[Record]:
    """Yields the records of a batch. Only a few of them are in memory at a time."""
    shared = (batch.topic, batch.partition, batch.base_offset, batch.base_timestamp, batch.append_time)
    at = 0
    for left in range(batch.record_count, 0, -_UNPACKED_MAX):
        records, at = read_records(data, at, min(left, _UNPACKED_MAX), *shared)
        yield from records


@with_fast_path(Record)
def read_records(data: bytes, at: int, count: int, *shared: Any) -> tuple[list[Record], int]:
    topic, partition, base_offset, base_timestamp, append_time = shared
    records = []
    for _ in range(count):
        _length, attributes = read_varint(data, at)
        delay, at = read_varint(data, attributes + 1)
        distance, at = read_varint(data, at)
        key, at = read_bytes(data, at)
        value, at = read_bytes(data, at)
        headers, at = read_headers(data, at)
        timestamp = base_timestamp + delay if append_time is None else append_time
        records.append(Record._make((key, value, headers, timestamp, base_offset + distance, topic, partition, None)))
    return records, at


def with_length(data: bytes | None) -> bytes:
    if data is None:
        return NULL
    size = len(data)
    return (_SMALL[size] if size < _SMALL_END else varint(size)) + data


@with_fast_path()
def pack(record: Record, index: bytes = b"") -> bytes:
    """Returns an output with this encoded index, or without one a message for the producer."""
    key, value, pairs, _, _, _, _, destination = record[:]
    body = with_length(key) + with_length(value) + varint(len(pairs))
    for name, data in pairs:
        body += with_length(name.encode()) + with_length(data)
    topic, partition, timestamp = destination or (None, None, None)
    flags = BODY
    route = b""
    if topic is not None:
        flags |= TOPIC
        route += with_length(topic.encode())
    if partition is not None:
        flags |= PARTITION
        route += varint(partition)
    if timestamp is not None:
        flags |= TIMESTAMP
        route += varint(timestamp)
    return b"".join((bytes([flags]), index, route, with_length(body)))
