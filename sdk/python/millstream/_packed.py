"""The packed records and outputs of transform-batch.wit. They cost much less than the bindings' typed records."""

from collections.abc import Iterator
from typing import Any

from ._record import Record

BODY = 0x01
TOPIC = 0x02
PARTITION = 0x04
TIMESTAMP = 0x08
NULL = b"\x01"
_CACHED_MAX = 8192


class _Varints(dict[int, bytes]):
    """Encodes numbers, and remembers the small ones."""

    def __missing__(self, number: int) -> bytes:
        rest = (number << 1) ^ (number >> 63)
        digits = []
        while rest > 0x7F:
            digits.append(rest & 0x7F | 0x80)
            rest >>= 7
        encoded = bytes([*digits, rest])
        if 0 <= number < _CACHED_MAX:
            self[number] = encoded
        return encoded


varints = _Varints()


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
    """Yields the records of a batch. Short varints are read inline, because a call costs more than they do."""
    topic = batch.topic
    partition = batch.partition
    base_offset = batch.base_offset
    base_timestamp = batch.base_timestamp
    append_time = batch.append_time
    short = _SHORT
    new = tuple.__new__
    at = 0
    for _ in range(batch.record_count):
        # Skips the length and the attributes.
        while data[at] > 0x7F:
            at += 1
        at += 2

        if (byte := data[at]) < 0x80:
            delay = short[byte]
            at += 1
        else:
            delay, at = read_varint(data, at)
        timestamp = base_timestamp + delay if append_time is None else append_time

        if (byte := data[at]) < 0x80:
            distance = short[byte]
            at += 1
        elif (high := data[at + 1]) < 0x80:
            distance = short[byte] + high * 64
            at += 2
        else:
            distance, at = read_varint(data, at)

        if (byte := data[at]) == 1:
            key = None
            at += 1
        elif byte < 0x80:
            start = at + 1
            at = start + short[byte]
            key = data[start:at]
        else:
            key, at = read_bytes(data, at)

        if (byte := data[at]) == 1:
            value = None
            at += 1
        elif byte < 0x80:
            start = at + 1
            at = start + short[byte]
            value = data[start:at]
        elif (high := data[at + 1]) < 0x80:
            start = at + 2
            at = start + short[byte] + high * 64
            value = data[start:at]
        else:
            value, at = read_bytes(data, at)

        if data[at]:
            headers, at = read_headers(data, at)
        else:
            headers = ()
            at += 1
        yield new(Record, (key, value, headers, timestamp, base_offset + distance, topic, partition, None))


# The number in the first seven bits of a varint.
_SHORT = [(byte >> 1) ^ -(byte & 1) for byte in range(0x80)] * 2


def with_length(data: bytes | None) -> bytes:
    return NULL if data is None else varints[len(data)] + data


def pack(record: Record, index: bytes = b"") -> bytes:
    """Returns an output with this encoded index, or without one a message for the producer."""
    key = record.key
    value = record.value
    headers = b"\0"
    if record.headers:
        pairs = [with_length(name.encode()) + with_length(data) for name, data in record.headers]
        headers = varints[len(pairs)] + b"".join(pairs)
    key = NULL if key is None else varints[len(key)] + key
    value = NULL if value is None else varints[len(value)] + value
    length = varints[len(key) + len(value) + len(headers)]
    if record.route is None:
        return b"".join((b"\x01", index, length, key, value, headers))

    topic, partition, timestamp = record.route
    flags = BODY
    route = b""
    if topic is not None:
        flags |= TOPIC
        route += with_length(topic.encode())
    if partition is not None:
        flags |= PARTITION
        route += varints[partition]
    if timestamp is not None:
        flags |= TIMESTAMP
        route += varints[timestamp]
    return b"".join((bytes([flags]), index, route, length, key, value, headers))
