"""The host's interfaces in memory, for `millstream.testing`. They have the shape of the engine's bindings."""

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, ClassVar

from . import _calls, _packed
from ._errors import HostError, Invalid, NotGranted, Retry, Stopping, Unavailable
from ._json import loads
from ._record import Record
from .http import Response


def _as_tuple(*fields: Any) -> Any:
    return fields


@dataclass
class Request:
    """An HTTP request of the plugin."""

    method: str
    url: str
    headers: dict[str, str]
    content: bytes

    def json(self) -> Any:
        return loads(self.content)


@dataclass
class Outcome:
    """The records that a plugin has written, and the reasons for rejected inputs by their index."""

    outputs: list[Record] = field(default_factory=list)
    rejected: dict[int, str] = field(default_factory=dict)
    committed: int = 0
    """The number of inputs that a sink has committed."""


class Stores:
    Change = staticmethod(_as_tuple)

    def __init__(self, now: Callable[[], int]) -> None:
        self._now = now
        self._formats: dict[str, int] = {}
        self._stores: dict[str, dict[bytes, SimpleNamespace]] = {}

    def open(self, store: str, number: int, older: list[int]) -> None:
        if any(entry.value.format not in (number, *older) for entry in self.scan(store)):
            raise Invalid(f"store {store!r} has values of a format that this version does not read")
        self._formats[store] = number

    def get(self, store: str, keys: list[bytes]) -> list[Any]:
        values = map(self._stores.get(store, {}).get, keys)
        return [value if value and value.expiry > self._now() else None for value in values]

    def scan(self, store: str, start: bytes = b"", end: bytes | None = None, at_most: int | None = None) -> list[Any]:
        keys = sorted(key for key in self._stores.get(store, {}) if start <= key and (end is None or key < end))
        pairs = zip(keys, self.get(store, keys), strict=True)
        return [SimpleNamespace(key=key, value=value) for key, value in pairs if value][:at_most]

    def write(self, store: str, changes: list[Any]) -> None:
        values = self._stores.setdefault(store, {})
        for key, data, lifetime_ms in changes:
            if data is None:
                values.pop(key, None)
            else:
                expiry = float("inf") if lifetime_ms is None else self._now() + lifetime_ms
                values[key] = SimpleNamespace(bytes=data, format=self._formats.get(store, 0), expiry=expiry)

    def checkpoint(self) -> Callable[[], None]:
        """Returns a function that rolls back all later changes."""
        saved = {name: dict(values) for name, values in self._stores.items()}
        return lambda: setattr(self, "_stores", saved)


class Timers:
    Timer = staticmethod(_as_tuple)
    Clock: ClassVar = {"EVENT": "event", "WALL": "wall"}

    def __init__(self) -> None:
        self.time: int | None = None
        self.pending: frozenset[tuple[str, int, bytes]] = frozenset()

    def set(self, timers: list[Any]) -> None:
        self.pending = self.pending.union(timers)

    def cancel(self, timers: list[Any]) -> None:
        self.pending = self.pending.difference(timers)

    def event_time(self) -> int | None:
        return self.time

    def take_due(self, clock: str, now: int) -> list[Record]:
        due = sorted(timer for timer in self.pending if timer[0] == clock and timer[1] <= now)
        self.cancel(due)
        return [Record(key=key, timestamp=at, topic=f"timer:{clock}") for _, at, key in due]


class Calls:
    """Answers the latest call first, so that a test notices code that relies on their order."""

    def __init__(self, service: Callable[[Request], Response] | None) -> None:
        self._service = service
        self._open: list[tuple[int, Any]] = []
        self._count = 0
        self.Request = _as_tuple
        self.failed_response: SimpleNamespace | None = None

    def start(self, request: Any) -> int:
        self._count += 1
        self._open.append((self._count, request))
        return self._count

    def next(self) -> SimpleNamespace:
        number, (method, url, headers, body, *_) = self._open.pop()
        self.failed_response = None
        try:
            if self._service is None:
                raise NotGranted("the test has no service: pass http= to Harness")
            sent = {name: value for name, value in headers if name != "millstream-record"}
            response = self._service(Request(method, url, sent, body or b""))
            if response.status_code in (408, 429, 500, 502, 503, 504, *range(506, 600)):
                self.failed_response = SimpleNamespace(status=response.status_code, body=response.content)
                raise Unavailable(f"the service answers {response.status_code}")
        except HostError as error:
            return SimpleNamespace(call=number, outcome=error)
        headers = [(name.lower(), value) for name, value in response.headers.items()]
        raw = SimpleNamespace(status=response.status_code, headers=headers, body=response.content)
        return SimpleNamespace(call=number, outcome=SimpleNamespace(value=raw))


class Topics:
    """The consumer, producer and timers of a source or sink. The offset of an input is its index."""

    TopicPartition = PartitionOffset = staticmethod(_as_tuple)

    def __init__(self, inputs: list[Record], outcome: Outcome, stop_after: int | None) -> None:
        self._inputs = inputs
        self._outcome = outcome
        self._stop_after = stop_after
        self._paused: set[tuple[str, int]] = set()
        self._positions = {(record.topic, record.partition): 0 for record in inputs}
        self._committed: dict[tuple[str, int], int] = {}
        self._was_idle = False
        self.SeekTo_Offset = self.SeekTo_Beginning = int
        self.SeekTo_End = inputs.__len__
        self.SeekTo_Committed = type(None)

    def stopping(self) -> bool:
        return self._stop_after is not None and len(self._outcome.outputs) >= self._stop_after

    def poll_batch(self, max_records: int, _timeout_ms: int) -> list[SimpleNamespace]:
        batches: list[SimpleNamespace] = []
        for record in [] if self.stopping() else self._inputs:
            partition = (record.topic, record.partition)
            is_due = record.offset >= self._positions[partition] and partition not in self._paused
            if is_due and len(batches) < max_records:
                self._positions[partition] = record.offset + 1
                batches.append(pack_batch([record]))
        # One empty poll lets the plugin commit.
        if not batches and self._was_idle:
            raise Stopping
        self._was_idle = not batches
        return batches

    def commit(self) -> None:
        self.commit_offsets([(*partition, offset) for partition, offset in self._positions.items()])

    def commit_offsets(self, offsets: list[Any]) -> None:
        self._committed |= {(topic, number): offset for topic, number, offset in offsets}
        self._outcome.committed = sum(r.offset < self._committed.get((r.topic, r.partition), 0) for r in self._inputs)

    def committed(self, partitions: list[Any]) -> list[int | None]:
        return [self._committed.get(partition) for partition in partitions]

    def reject(self, _partition: Any, offset: int, reason: str) -> None:
        self._outcome.rejected[offset] = reason

    def seek(self, partition: Any, offset: int | None) -> None:
        self._positions[partition] = self._committed.get(partition, 0) if offset is None else offset

    def pause(self, partitions: list[Any]) -> None:
        self._paused.update(partitions)

    def resume(self, partitions: list[Any]) -> None:
        self._paused.difference_update(partitions)

    def assignment(self) -> list[SimpleNamespace]:
        return [SimpleNamespace(topic=topic, partition=number) for topic, number in self._positions]

    def send_packed(self, messages: bytes) -> None:
        if self.stopping():
            raise Stopping
        self._outcome.outputs += unpack_outputs(messages, None)

    def flush(self) -> None:
        """Messages are written at once."""


class Queue:
    """Offers one record at a time, whose ticket is its offset. A retry stops the run."""

    def __init__(self, topics: Topics, calls: Calls, attempt: int) -> None:
        self.retried: Retry | None = None
        self._topics = topics
        self._calls = calls
        self._attempt = attempt
        self._is_open = False

    def take(self, _max_records: int, timeout_ms: int) -> SimpleNamespace:
        if self.retried:
            raise Stopping
        batches = [] if self._is_open else self._topics.poll_batch(1, timeout_ms)
        for batch in batches:
            del batch.append_time
            batch.first_ticket = batch.base_offset
            batch.attempt = self._attempt
        if self._is_open and not _calls.waiting:
            time.sleep(timeout_ms / 1000)
        return SimpleNamespace(batches=batches, answers=min(len(_calls.waiting), 1))

    def begin(self, _ticket: int, _target: str | None) -> bool:
        self._is_open = True
        return True

    def done(self, _ticket: int, outputs: bytes) -> None:
        if outputs:
            self._topics.send_packed(outputs)
        self._topics.commit()
        self._is_open = False

    def retry(self, _ticket: int, after_ms: int | None, reason: str) -> None:
        self.retried = Retry(reason, after=None if after_ms is None else after_ms / 1000)

    def reject(self, ticket: int, reason: str) -> None:
        self._topics.reject(None, ticket, reason)
        self.done(ticket, b"")

    def failed_response(self) -> SimpleNamespace | None:
        return self._calls.failed_response


def pack_batch(records: Sequence[Record]) -> SimpleNamespace:
    """Returns records of one partition as the host passes them."""
    first = records[0]
    packed = []
    for record in records:
        body, _ = _packed.read_bytes(_packed.pack(record._replace(route=None)), 1)
        deltas = _packed.varint(record.timestamp - first.timestamp) + _packed.varint(record.offset - first.offset)
        packed.append(_packed.with_length(b"\0" + deltas + (body or b"")))
    return SimpleNamespace(
        topic=first.topic,
        partition=first.partition,
        base_offset=first.offset,
        base_timestamp=first.timestamp,
        append_time=None,
        record_count=len(records),
        records=b"".join(packed),
    )


def unpack_outputs(data: bytes, inputs: Sequence[Record] | None) -> Iterator[Record]:
    """Yields the outputs for these inputs, or without inputs the messages of a producer."""
    at = 0
    index = -1
    while at < len(data):
        flags = data[at]
        at += 1
        record = Record()
        parts: dict[str, Any] = {"topic": "output"}
        if inputs is not None:
            distance, at = _packed.read_varint(data, at)
            index += distance
            record = inputs[index]
        if flags & _packed.TOPIC:
            topic, at = _packed.read_bytes(data, at)
            parts["topic"] = (topic or b"").decode()
        if flags & _packed.PARTITION:
            parts["partition"], at = _packed.read_varint(data, at)
        if flags & _packed.TIMESTAMP:
            parts["timestamp"], at = _packed.read_varint(data, at)
        if flags & _packed.BODY:
            _, at = _packed.read_varint(data, at)
            parts["key"], at = _packed.read_bytes(data, at)
            parts["value"], at = _packed.read_bytes(data, at)
            parts["headers"], at = _packed.read_headers(data, at)
        yield record._replace(**parts)
