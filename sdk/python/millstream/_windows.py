"""Windows: one value for each key and span of event time.

A key can have very many open windows, so each has an entry of its own in the store:

    KEY ..END               [[START, VALUE]], with several windows only after a change of their size
    HEX-KEY ~END session    [[START, VALUE]], where END has 20 digits, so that sessions are sorted
    HEX-KEY closed          [END] of the key's last closed session
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from . import metrics, timers
from ._changes import changes, require_turn
from ._codec import Codec, dumps
from ._errors import Reject, Stop
from ._json import loads
from ._partial import Partial
from ._record import Data, Record
from ._spans import Span
from ._state import State, key_bytes
from ._types import Duration, Mismatch, milliseconds
from ._window_settings import EARLIEST, Era, Settings

# It differs from the formats of other SDKs, so that the host refuses a version that can't read the entries.
_FORMAT = 301
_REVIEWED_MAX = 1000


@dataclass
class Window[T]:
    """A window from `start` to before `end`, in milliseconds since the Unix epoch."""

    start: int
    end: int
    value: T


class Windows[T]:
    """The open windows of each key. Make them with `tumbling`, `hopping` or `sessions`.

    They close when event time is `grace` past their end. A record whose windows are closed is counted in the metric
    `late_records`, and rejected unless `drop_late` is set.
    """

    def __init__(
        self, name: str, kind: type[T], span: Span, grace: Duration, drop_late: bool, join: Callable[[T, T], T] | None
    ) -> None:
        self._name = name
        self._codec = Codec(name, kind)
        self._span = span
        self._grace_ms = milliseconds(grace)
        self._drop_late = drop_late
        self._join = join
        self._entries: State[list[Any]] = State(name, list, format=_FORMAT)
        self._stored_settings = State(f"{name[:90]}.settings", Settings, format=_FORMAT)

    @staticmethod
    def tumbling[V](
        name: str, kind: type[V], size: Duration, *, grace: Duration = "0s", zone: str = "UTC", drop_late: bool = False
    ) -> Windows[V]:
        """Windows that follow each other. A size may also be weeks or months: "1w", "3mo"."""
        return Windows(name, kind, Span.of(size, size, zone), grace, drop_late, None)

    @staticmethod
    def hopping[V](
        name: str,
        kind: type[V],
        size: Duration,
        every: Duration,
        *,
        grace: Duration = "0s",
        zone: str = "UTC",
        drop_late: bool = False,
    ) -> Windows[V]:
        """Windows of which one begins `every` so often, so that a record belongs to several."""
        return Windows(name, kind, Span.of(size, every, zone), grace, drop_late, None)

    @staticmethod
    def sessions[V](
        name: str,
        kind: type[V],
        gap: Duration,
        join: Callable[[V, V], V],
        *,
        grace: Duration = "0s",
        drop_late: bool = False,
    ) -> Windows[V]:
        """Windows that end after a gap without records. A record between two of them joins their values."""
        return Windows(name, kind, Span("session", milliseconds(gap), milliseconds(gap)), grace, drop_late, join)

    def update(
        self, key: Data, timestamp: int, change: Callable[[T | None], T], *, partial: Partial | None = None
    ) -> list[Window[T]]:
        """Changes and returns the windows that a time belongs to. `change` gets None for a new window.

        With `combines`, pass `record.partial()`. All records of a late partial are counted. It is rejected if they
        belong to sessions or to different windows, so that the host passes them one by one.
        """
        if not isinstance(timestamp, int):
            raise TypeError(f"timestamp must be an int of milliseconds, not {type(timestamp).__name__}")
        if timestamp < 0:
            raise Reject("it has no timestamp, so it belongs to no window")
        key = key_bytes(key)
        settings, now = self._settings(key)
        if partial and not settings.have_same_windows(partial.earliest, timestamp):
            raise Reject("the records of the partial belong to different windows")
        if size := settings.only_size:
            # Most records belong to one window, which is open and not the first of its end.
            end = timestamp - timestamp % size + size
            if end <= settings.latest_end and settings.is_open(end, now):
                return [self._update_fixed(key, end - size, end, change)]
        changed = []
        is_late = False
        for start, end in settings.fixed_windows(timestamp):
            if settings.is_open(end, now):
                changed.append(self._update_fixed(key, start, end, change))
            else:
                is_late = True
        if (reach := settings.session_end(timestamp)) is not None:
            if session := self._update_session(key, timestamp, reach, settings.is_open(reach, now), change):
                changed.append(session)
            else:
                is_late = True
        for window in changed:
            if window.end > settings.latest_end:
                settings.latest_end = window.end
                self._stored_settings.put("settings", settings)
        if is_late:
            metrics.counter("late_records", partial.count if partial else 1)
        if not changed and not self._drop_late:
            raise Reject(f"late: its windows are closed, because other records are {now - timestamp} ms ahead")
        return changed

    def closed(self, record: Record) -> list[Window[T]]:
        """Deletes and returns the windows that a timer closes. Returns none for other records."""
        if record.topic != "timer:event":
            return []
        key = record.key or b""
        settings, _ = self._settings(key)
        end = record.timestamp - self._grace_ms
        closed = self._close_sessions(key, end, settings) if settings.has_sessions() else []
        if entry := self._entries.get(_fixed_key(key, end)):
            self._entries.delete(_fixed_key(key, end))
            closed += [Window(start, end, self._read(value)) for start, value in entry]
        return closed

    def get(self, key: Data, start: int, end: int) -> Window[T] | None:
        """Returns the open window with these bounds."""
        for entry_key in (_fixed_key(key_bytes(key), end), _session_key(key_bytes(key), end)):
            for found, value in self._entries.get(entry_key) or ():
                if found == start:
                    return Window(start, end, self._read(value))
        return None

    def _update_fixed(self, key: bytes, start: int, end: int, change: Callable[[T | None], T]) -> Window[T]:
        entry_key = _fixed_key(key, end)
        data = changes.get(self._name, entry_key)[0]
        if data is None:
            self._set_timer(key, end)
        entry = loads(data) if data else []
        for window in entry:
            if window[0] == start:
                value = change(self._read(window[1]))
                window[1] = self._codec.checked(value)
                break
        else:
            value = change(None)
            entry.append((start, self._codec.checked(value)))
        changes.put(self._name, entry_key, (dumps(entry), _FORMAT, None))
        return Window(start, end, value)

    def _update_session(
        self, key: bytes, time: int, reach: int, is_open: bool, change: Callable[[T | None], T]
    ) -> Window[T] | None:
        if time < self._closed_until(key):
            return None
        joined: Window[T] | None = None
        for session in self._sessions(key, time + 1):
            if session.start >= reach:
                break
            if joined is None:
                joined = Window(min(time, session.start), max(reach, session.end), session.value)
            elif self._join is None:
                # These are the last sessions before other windows, and the plugin can't join them any more.
                joined.end = session.start
                break
            else:
                joined = Window(joined.start, max(reach, session.end), self._join(joined.value, session.value))
            self._entries.delete(_session_key(key, session.end))
        if joined is not None:
            joined.value = change(joined.value)
        elif is_open:
            joined = Window(time, reach, change(None))
            self._set_timer(key, reach)
        else:
            return None
        self._entries.put(_session_key(key, joined.end), [(joined.start, self._codec.checked(joined.value))])
        return joined

    def _close_sessions(self, key: bytes, until: int, settings: Settings) -> list[Window[T]]:
        """Each key keeps a timer that is not later than the close of its first session."""
        closed: list[Window[T]] = []
        for session in self._sessions(key, 0):
            if session.end > until:
                self._set_timer(key, session.end)
                return closed
            self._entries.delete(_session_key(key, session.end))
            self._entries.put(_closed_key(key), [session.end])
            closed.append(session)
        if last_end := self._closed_until(key):
            # The entry is needed until a record of the last session is late anyway.
            expiry = settings.session_end(last_end - 1) or 0
            if expiry <= until:
                self._entries.delete(_closed_key(key))
            else:
                self._set_timer(key, expiry)
        return closed

    def _sessions(self, key: bytes, first_end: int) -> Iterator[Window[T]]:
        for entry_key, entry in self._entries.range(_session_key(key, first_end), f"{key.hex()} ~:"):
            if entry_key.endswith(b" session"):
                ((start, value),) = entry
                yield Window(start, _key_and_end(entry_key, entry)[1], self._read(value))

    def _closed_until(self, key: bytes) -> int:
        return int(self._entries.get(_closed_key(key), [0])[0])

    def _settings(self, key: bytes) -> tuple[Settings, int]:
        """Returns the partition's settings after bringing them in line with the plugin's, and the event time."""
        require_turn()
        known: tuple[Settings, int] | None = changes.memo.get(self)
        if known:
            return known
        now = changes.event_time()
        now = EARLIEST if now is None else now
        settings = self._stored_settings.get("settings") or Settings([Era(EARLIEST, self._span)], self._grace_ms)
        if settings.grace_ms != self._grace_ms or settings.eras[-1].span != self._span:
            settings.change(self._span, self._grace_ms, now)
            self._stored_settings.put("settings", settings)
        if settings.review_from is not None:
            settings.review_from = self._review(key, bytes.fromhex(settings.review_from))
            self._stored_settings.put("settings", settings)
        changes.memo[self] = (settings, now)
        return settings, now

    def _review(self, key: bytes, start: bytes) -> str | None:
        """Sets the timers of some entries for a new grace. If more are left, a due timer ensures another call."""
        for index, (entry_key, entry) in enumerate(self._entries.range(start)):
            if index == _REVIEWED_MAX:
                timers.set("event", key, 0)
                return entry_key.hex()
            self._set_timer(*_key_and_end(entry_key, entry))
        return None

    def _set_timer(self, key: bytes, end: int) -> None:
        timers.set("event", key, end + self._grace_ms)

    def _read(self, plain: Any) -> Any:
        try:
            return self._codec.read(plain)
        except Mismatch as error:
            raise Stop(f"store {self._name!r}: an open window can't be read: {error}") from None


def _fixed_key(key: bytes, end: int) -> bytes:
    return b"%b ..%d" % (key, end)


def _session_key(key: bytes, end: int) -> bytes:
    return f"{key.hex()} ~{end:020} session".encode()


def _closed_key(key: bytes) -> bytes:
    return f"{key.hex()} closed".encode()


def _key_and_end(entry_key: bytes, entry: list[Any]) -> tuple[bytes, int]:
    if entry_key[-1:].isdigit():
        key, _, end = entry_key.rpartition(b" ..")
        return key, int(end)
    digits, word, *_ = entry_key.decode().split(" ")
    return bytes.fromhex(digits), entry[0] if word == "closed" else int(word[1:])
