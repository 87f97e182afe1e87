"""The packed records and outputs of transform-batch.wit. They cost much less than the bindings' typed records."""

from collections.abc import Iterator
from typing import Any

from ._record import Record

BODY = 0x01
TOPIC = 0x02
PARTITION = 0x04
TIMESTAMP = 0x08
NULL = b"\x01"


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
    if data is None:
        return NULL
    size = len(data)
    return (_SMALL[size] if size < _SMALL_END else varint(size)) + data


def pack(record: Record, index: bytes = b"") -> bytes:
    """Returns an output with this encoded index, or without one a message for the producer."""
    key, value, pairs, _, _, _, _, destination = record[:]
    # Most outputs are short, and have only a key and a value.
    if value is not None and not pairs and destination is None:
        head = with_length(key)
        size = len(value)
        total = len(head) + size + (2 if size < 64 else 3)
        if total < _SMALL_END:
            return b"".join((b"\x01", index, _SMALL[total], head, _SMALL[size], value, b"\0"))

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
