"""Collects the changes of state and timers. Those of a record reach the host only if the record succeeds."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

from ._errors import HostError, Reject, Stop
from ._host import call, host
from ._record import Record
from ._scope import current

# The host takes 1,000,000 bytes, which include the store's name and a header.
ENTRY_BYTES_MAX = 999_000
_CACHE_BYTES_MAX = 4 << 20
_ENTRY_OVERHEAD_BYTES = 200
_SCAN_ENTRIES_MAX = 512
_AHEAD_RECORDS = 32
_AHEAD_BYTES_MAX = 16 << 10

# A store and a key.
Slot = tuple[str, bytes]
# The bytes or None, their format, and their lifetime in milliseconds.
Entry = tuple[bytes | None, int, int | None]
ABSENT: Entry = (None, 0, None)


def require_turn() -> None:
    scope = current.get()
    if scope is None:
        raise Stop("state belongs to a partition, so a plugin can use it only while it handles a record")
    if not scope.is_in_order:
        raise Stop("an async transform must `await in_order()` before it uses state, timers or windows")


class Changes:
    """The state of the present batch."""

    def __init__(self) -> None:
        # The stores that are not read ahead: those with large values, and tables, whose keys the host checks.
        self.read_singly: set[str] = set()
        self.clear()

    def clear(self) -> None:
        # True if `keep` has work to do.
        self.is_used = False
        # Values that are read once for each batch. A rejected record drops them.
        self.memo: dict[object, Any] = {}
        self._of_record: dict[Slot, Entry] = {}
        self._timers_of_record: dict[tuple[str, int, bytes], bool] = {}
        self._unwritten: dict[Slot, Entry] = {}
        self._timers: dict[tuple[str, int, bytes], bool] = {}
        self._cache: dict[Slot, Entry] = {}
        self._bytes = 0
        self._group: list[Record] = []
        # The stores that were read ahead for that group.
        self._read_ahead: set[str] = set()

    def groups(self, records: Iterable[Record]) -> Iterator[list[Record]]:
        """Yields the records in groups, for each of which a store is read with one call."""
        rest = iter(records)
        while group := list(islice(rest, _AHEAD_RECORDS)):
            self._group = group
            self._read_ahead.clear()
            yield group

    def get(self, store: str, key: bytes) -> Entry:
        slot = (store, key)
        return self._of_record.get(slot) or self._cache.get(slot) or self._fetch(store, key)

    def put(self, store: str, key: bytes, entry: Entry) -> None:
        self._count_change(len(key) + len(entry[0] or b""))
        self._of_record[store, key] = entry

    def set_timer(self, clock: str, at: int, key: bytes, is_set: bool) -> None:
        self._count_change(len(key))
        self._timers_of_record[clock, at, key] = is_set

    def scan(self, store: str, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, Entry]]:
        """Yields the entries of a range in order. Those that the present record has deleted have no bytes."""
        self.write()
        own = {key: entry for (name, key), entry in self._of_record.items() if name == store}
        at_most = 2
        while True:
            page = _stopping_call(host.stores.scan, store, start, end, at_most)
            until = page[-1].key + b"\0" if page else end
            entries: dict[bytes, Entry] = {found.key: (found.value.bytes, found.value.format, None) for found in page}
            entries |= {key: entry for key, entry in own.items() if start <= key and (until is None or key < until)}
            yield from sorted(entries.items())
            if until is None or until == end:
                return
            start = until
            at_most = min(at_most * 4, _SCAN_ENTRIES_MAX)

    def keep(self) -> None:
        """Ends a record that has succeeded."""
        self._cache.update(self._of_record)
        self._unwritten.update(self._of_record)
        self._of_record.clear()
        if self._timers_of_record:
            self._timers.update(self._timers_of_record)
            self._timers_of_record.clear()
        if self._bytes > _CACHE_BYTES_MAX:
            self._shrink()

    def undo(self) -> None:
        """Ends a record that was rejected."""
        if self._of_record:
            self.memo.clear()
        self._of_record.clear()
        self._timers_of_record.clear()

    def write(self) -> None:
        """Passes the changes of the finished records to the host."""
        stores: dict[str, list[Any]] = {}
        for (store, key), (value, _, lifetime_ms) in self._unwritten.items():
            stores.setdefault(store, []).append(host.stores.Change(key, value, lifetime_ms))
        for store, written in stores.items():
            _stopping_call(host.stores.write, store, written)
        timers: dict[bool, list[Any]] = {}
        for (clock, at, key), is_set in self._timers.items():
            timers.setdefault(is_set, []).append(host.timers.Timer(host.timers.Clock[clock.upper()], at, key))
        for is_set, changed in timers.items():
            _stopping_call(host.timers.set if is_set else host.timers.cancel, changed)
        self._unwritten.clear()
        self._timers.clear()

    def event_time(self) -> int | None:
        if "event time" not in self.memo:
            self.memo["event time"] = _stopping_call(host.timers.event_time)
        time: int | None = self.memo["event time"]
        return time

    def _fetch(self, store: str, key: bytes) -> Entry:
        keys = [key, *self._likely_keys(store, key)]
        for one, value in zip(keys, _stopping_call(host.stores.get, store, keys), strict=True):
            self._cache[store, one] = ABSENT if value is None else (value.bytes, value.format, None)
            size = len(one) if value is None else len(one) + len(value.bytes)
            self._bytes += size + _ENTRY_OVERHEAD_BYTES
            if size > _AHEAD_BYTES_MAX:
                self.read_singly.add(store)
        entry = self._cache[store, key]
        if self._bytes > _CACHE_BYTES_MAX:
            self._shrink()
        return entry

    def _likely_keys(self, store: str, key: bytes) -> set[bytes]:
        """If a key begins with that of its record, the other records of the group will ask for similar ones."""
        scope = current.get()
        own = scope.record.key if scope and scope.record else None
        if not own or not key.startswith(own) or store in self._read_ahead or store in self.read_singly:
            return set()
        self._read_ahead.add(store)
        suffix = key[len(own) :]
        keys = [record.key + suffix for record in self._group if record.key and record.key != own]
        return {other for other in keys if (store, other) not in self._cache and len(other) <= _AHEAD_BYTES_MAX}

    def _count_change(self, size: int) -> None:
        if size > ENTRY_BYTES_MAX:
            raise Reject(f"a key and its value have {size} bytes, and state takes at most {ENTRY_BYTES_MAX}")
        self.is_used = True
        self._bytes += size + _ENTRY_OVERHEAD_BYTES

    def _shrink(self) -> None:
        self.write()
        self._cache.clear()
        self._bytes = 0


def _stopping_call(function: Any, *arguments: object) -> Any:
    """An error of the state is not the fault of a record."""
    try:
        return call(function, *arguments)
    except HostError as error:
        raise Stop(str(error)) from None


changes = Changes()
