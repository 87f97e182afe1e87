"""Typed values by key: the state of a transform, and the tables of its stage."""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, overload

from ._changes import ABSENT, Entry, changes, require_turn
from ._codec import Codec, dumps
from ._errors import Reject, Stop
from ._host import call, host, natural
from ._json import loads
from ._record import Data, to_bytes
from ._scope import current
from ._types import Duration, milliseconds

# The format of each store, and the older ones that the plugin reads.
_formats: dict[str, tuple[int, list[int]]] = {}


def open_stores() -> None:
    for name, (number, older) in _formats.items():
        call(host.stores.open, name, number, older)


def key_bytes(key: Data) -> bytes:
    data = key if type(key) is bytes else to_bytes("key", key)
    if data is None:
        raise Reject("its key is null, and the plugin needs it to find its state: write records with a key")
    return data


class Table[T]:
    """A table of the stage. Its values are JSON that fits `kind`, or as they are if `kind` is bytes."""

    def __init__(self, name: str, kind: type[T]) -> None:
        if not re.fullmatch(r"[A-Za-z0-9_.-]{1,100}", name):
            raise ValueError(f"{name!r} can't name a store: use 1 to 100 letters, digits, _, - and .")
        self.name = name
        self._kind: Any = kind
        self._codec = Codec(name, kind, is_table=not isinstance(self, State))
        if not isinstance(self, State):
            changes.read_singly.add(name)

    @overload
    def get(self, key: Data) -> T | None: ...
    @overload
    def get[D](self, key: Data, default: D) -> T | D: ...
    def get(self, key: Data, default: Any = None) -> Any:
        """Returns a copy of the value. A key that is None rejects the record."""
        self._check()
        key = key_bytes(key)
        data, number, _ = changes.get(self.name, key)
        return default if data is None else self._read(key, data, number)

    def __contains__(self, key: Data) -> bool:
        self._check()
        return changes.get(self.name, key_bytes(key))[0] is not None

    def scan(self, prefix: Data = b"") -> Iterator[tuple[bytes, T]]:
        """Yields the entries whose keys have this prefix, in the order of their keys."""
        start = key_bytes(prefix)
        stem = start.rstrip(b"\xff")
        return self.range(start, stem[:-1] + bytes([stem[-1] + 1]) if stem else None)

    def range(self, start: Data, end: Data = None) -> Iterator[tuple[bytes, T]]:
        """Yields the entries from `start` on and before `end`, in the order of their keys."""
        self._check()
        for key, (data, number, _) in changes.scan(self.name, key_bytes(start), to_bytes("end", end)):
            if data is not None:
                yield key, self._read(key, data, number)

    def _check(self) -> None:
        """No record changes a table, so records may read it in any order."""

    def _read(self, key: bytes, data: bytes, number: int) -> Any:
        try:
            return self._decode(data, number)
        except Exception as error:
            raise Stop(f"store {self.name!r}, key {key[:100]!r}: the value can't be read: {error}") from None

    def _decode(self, data: bytes, number: int) -> Any:
        return data if self._kind is bytes else self._codec.read(loads(data))


class State[T](Table[T]):
    """A store of the record's partition. Declare it at the top of a module, or in the plugin's `__init__`.

    When `kind` changes, raise `format`, and give `older` a function that converts the bytes of each earlier format.
    Without that, a renamed field stops the stage, and a removed one is dropped with a warning.
    """

    def __init__(
        self, name: str, kind: type[T], *, format: int = 0, older: Mapping[int, Callable[[bytes], T]] | None = None
    ) -> None:
        super().__init__(name, kind)
        if current.get() is not None:
            raise Stop(f"declare the store {name!r} at the top of a module or in __init__, not for each record")
        self._format = natural("format", format, 32)
        self._older = dict(older or {})
        _formats[name] = (format, [natural("format", number, 32) for number in self._older])

    def put(self, key: Data, value: T, *, lifetime: Duration | None = None) -> None:
        """Sets a value. With a lifetime, it is deleted after that time."""
        require_turn()
        data = to_bytes(self.name, value) if self._kind is bytes else dumps(self._codec.checked(value))
        entry: Entry = (data, self._format, None if lifetime is None else milliseconds(lifetime))
        changes.put(self.name, key_bytes(key), entry)

    def update(self, key: Data, change: Callable[[T | None], T], *, lifetime: Duration | None = None) -> T:
        """Sets a value by the one before, and returns the new one."""
        value = change(self.get(key))
        self.put(key, value, lifetime=lifetime)
        return value

    def delete(self, key: Data) -> None:
        require_turn()
        changes.put(self.name, key_bytes(key), ABSENT)

    def _check(self) -> None:
        require_turn()

    def _decode(self, data: bytes, number: int) -> Any:
        if number == self._format:
            return super()._decode(data, number)
        if number not in self._older:
            raise ValueError(f"it has format {number}, which this version does not read")
        return self._older[number](data)
