"""A record, as plugins get and return it."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, Literal, NamedTuple, NoReturn, overload

from ._copies import COPIES_MAX, snapshot
from ._errors import Reject
from ._host import natural
from ._json import dumps, loads
from ._native import with_fast_path
from ._partial import Partial, read_partial
from ._scope import current
from ._types import convert

Data = bytes | str | None
Headers = Mapping[str, Data] | Iterable[tuple[str, Data]]
Clock = Literal["event", "wall"]

# The default of arguments for which None means null.
UNSET: Any = object()
_CLOCKS: dict[str, Clock] = {"timer:event": "event", "timer:wall": "wall"}
_TOMBSTONE = "the value is null (a tombstone): handle it, or add `read: table` to the stage, which passes deletes on"
_new = tuple.__new__


class _Fields(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]
    timestamp: int
    offset: int
    topic: str
    partition: int
    # The topic, partition and timestamp that the plugin has set. The host chooses those that are None.
    route: tuple[str | None, int | None, int | None] | None


class Record(_Fields):
    """An immutable record. `timestamp` is in milliseconds since the Unix epoch, and None is Kafka's null."""

    __slots__ = ()

    def __new__(
        cls,
        value: Data = UNSET,
        *,
        json: object = UNSET,
        key: Data = None,
        headers: Headers = (),
        timestamp: int | None = None,
        topic: str | None = None,
        partition: int | None = None,
    ) -> Record:
        return _EMPTY.replace(
            value=value, json=json, key=key, headers=headers, timestamp=timestamp, topic=topic, partition=partition
        )

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"a record can't be changed: return record.replace({name}=...)")

    def __contains__(self, _: object) -> NoReturn:
        raise TypeError("`in` can't search a record: search record.text() or record.json()")

    def __reduce__(self) -> tuple[Any, ...]:
        return Record._make, (tuple(self),)

    @property
    def timer(self) -> Clock | None:
        """The clock, if this is a due timer. It has the timer's key and time, and no value."""
        return _CLOCKS.get(self.topic)

    def text(self) -> str:
        """Returns the value as text, or rejects the record."""
        if self.value is None:
            raise Reject(_TOMBSTONE)
        try:
            return self.value.decode()
        except UnicodeDecodeError:
            raise Reject("the value is not UTF-8") from None

    @overload
    def json(self) -> Any: ...
    @overload
    def json[T](self, kind: type[T]) -> T: ...
    def json(self, kind: Any = None) -> Any:
        """Parses the value, optionally as a type like a dataclass. To write a changed result, pass it to `replace`."""
        data = self.value
        if data is None:
            raise Reject(_TOMBSTONE)
        try:
            value = loads(data)
        except ValueError as error:
            raise Reject(f"the value is not JSON: {error}") from None
        if kind is not None:
            value = convert(value, kind, "value")
        scope = current.get()
        if scope is not None and scope.record is not None:
            copies = scope.copies
            if len(copies) == COPIES_MAX:
                copies.pop()
            copies.append((data, value, None if kind is None else snapshot(value)))
        return value

    def header(self, name: str) -> bytes | None:
        """Returns the value of the last header with this name."""
        return dict(self.headers).get(name)

    def partial(self) -> Partial | None:
        """Returns the totals of the records that this one stands for, or None for a single record.

        Call it only if the description has `combines`. Otherwise a producer may have set the header.
        """
        header = self.header("millstream.partial")
        return None if header is None else read_partial(header)

    def with_header(self, name: str, value: Data) -> Record:
        """Returns a copy in which this header replaces all others of its name."""
        return self.replace(headers=[*(header for header in self.headers if header[0] != name), (name, value)])

    @with_fast_path(dumps)
    def replace(
        self,
        *,
        json: object = UNSET,
        value: Data = UNSET,
        key: Data = UNSET,
        headers: Headers = UNSET,
        timestamp: int | None = None,
        topic: str | None = None,
        partition: int | None = None,
    ) -> Record:
        """Returns a copy with these parts. `json` is a value that is written as JSON."""
        new_key, new_value, new_headers, new_timestamp, offset, new_topic, new_partition, route = self[:]
        if value is not UNSET:
            if json is not UNSET:
                raise TypeError("pass either value or json")
            new_value = to_bytes("value", value)
        elif json is not UNSET:
            new_value = dumps(json)
        if key is not UNSET:
            new_key = to_bytes("key", key)
        if headers is not UNSET:
            new_headers = _headers(headers) if headers else ()
        if topic is not None or partition is not None or timestamp is not None:
            to_topic, to_partition, to_timestamp = route or (None, None, None)
            if topic is not None:
                to_topic = new_topic = _name("topic", topic)
            if partition is not None:
                to_partition = new_partition = natural("partition", partition, 31)
            if timestamp is not None:
                to_timestamp = new_timestamp = natural("timestamp", timestamp)
            route = (to_topic, to_partition, to_timestamp)
        return _new(Record, (new_key, new_value, new_headers, new_timestamp, offset, new_topic, new_partition, route))


Outputs = Record | Iterable[Record]
"""The result of a transform."""

DROP: Final[tuple[Record, ...]] = ()
"""The result of a transform for a record without outputs."""

_EMPTY = _new(Record, (None, None, (), 0, 0, "", 0, None))


def to_bytes(name: str, data: object) -> bytes | None:
    if isinstance(data, str):
        return data.encode()
    if data is None or type(data) is bytes:
        return data
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    advice = ": to write JSON, pass it as json=" if name == "value" else ""
    raise TypeError(f"{name} must be str, bytes or None, not {type(data).__name__}{advice}")


def _headers(headers: Headers) -> tuple[tuple[str, bytes | None], ...]:
    pairs = headers.items() if isinstance(headers, Mapping) else headers
    return tuple((_name("a header's name", name), to_bytes(f"header {name}", value)) for name, value in pairs)


def _name(what: str, name: object) -> str:
    if not isinstance(name, str):
        raise TypeError(f"{what} must be str, not {type(name).__name__}")
    return name
