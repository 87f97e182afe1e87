"""Finds the windows that a time belongs to, also by the calendar of a time zone. Times are in milliseconds."""

import bisect
import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Literal

from ._types import Duration, milliseconds

Unit = Literal["ms", "ms_from_monday", "months", "session"]

_WINDOWS_MAX = 1000
_HOUR_MS = 3_600_000
_DAY_MS = 24 * _HOUR_MS
_FIRST_MONDAY_MS = 4 * _DAY_MS
_EPOCH = datetime(1970, 1, 1)
_MS = timedelta(milliseconds=1)


@dataclass(frozen=True)
class Span:
    """The size of windows and the distance of their starts, in a unit. Both are the gap of sessions."""

    unit: Unit
    size: int
    every: int
    zone: str = "UTC"

    def __post_init__(self) -> None:
        if not self.size or not self.every:
            raise ValueError("a window is at least a millisecond long")
        if self.every > self.size:
            raise ValueError("windows that begin less often than they end leave records out: use a shorter `every`")
        if self.size // self.every > _WINDOWS_MAX:
            raise ValueError(f"a record would belong to more than {_WINDOWS_MAX} windows: use a longer `every`")
        _rules(self.zone)

    @staticmethod
    def of(size: Duration, every: Duration, zone: str) -> Span:
        size_unit, size_count = _period(size)
        unit, every_count = _period(every)
        if (size_unit == "months") != (unit == "months"):
            raise ValueError("months differ in length: write both the size and `every` in months, or neither")
        return Span(unit, size_count, every_count, zone)

    def windows(self, time: int) -> Iterator[tuple[int, int]]:
        """Yields the bounds of the windows that have this time, the last one first. Sessions have none."""
        if self.unit == "ms" and self.zone == "UTC":
            for start in range(time - time % self.every, max(time - self.size, -1), -self.every):
                yield start, start + self.size
        elif self.unit != "session":
            start, end = self._last_window(time)
            while end > time:
                yield start, end
                if self.size == self.every:
                    break
                start, end = self._last_window(start - 1)

    def first_start(self, time: int) -> int:
        """Returns the start of the first window that begins at this time or later."""
        if self.unit == "session":
            return time
        if self.unit == "ms" and self.zone == "UTC":
            return time + -time % self.every
        return replace(self, size=self.every)._last_window(time - 1)[1]

    def _last_window(self, time: int) -> tuple[int, int]:
        if self.unit == "ms" and self.every <= _HOUR_MS:
            # A short window begins whenever the clocks show a multiple of `every`, also for the second time.
            start = self._last_multiple(time)
            end = self._next_multiple(start + 1)
            return start, end if self.size == self.every else max(end, start + self.size)
        count = self._count_at(time)
        first = count - count % self.every
        # After the clocks were set back, they show a time of a window that has ended.
        while self._time_of(first + self.every) <= time:
            first += self.every
        return self._time_of(first), self._time_of(first + self.size)

    def _last_multiple(self, time: int) -> int:
        offset = self._offset(time)
        found = time - (time + offset) % self.every
        return found if self._offset(found) == offset else self._last_multiple(self._transition(found, time) - 1)

    def _next_multiple(self, time: int) -> int:
        offset = self._offset(time)
        found = time + -(time + offset) % self.every
        return found if self._offset(found) == offset else self._next_multiple(self._transition(time, found))

    def _count_at(self, time: int) -> int:
        """Returns the local time in the unit."""
        local = time + self._offset(time)
        if self.unit == "months":
            date = _EPOCH + local * _MS
            return (date.year - _EPOCH.year) * 12 + date.month - 1
        return local if self.unit == "ms" else local - _FIRST_MONDAY_MS

    def _time_of(self, count: int) -> int:
        """Returns the first time at which the clocks show a local time in the unit, or jump over it."""
        if self.unit == "months":
            local = datetime(_EPOCH.year + count // 12, count % 12 + 1, 1)
        else:
            local = _EPOCH + (count if self.unit == "ms" else count + _FIRST_MONDAY_MS) * _MS
        first, second = (round(local.replace(tzinfo=_rules(self.zone), fold=f).timestamp() * 1000) for f in (0, 1))
        return first if first <= second else self._transition(second, first)

    def _offset(self, time: int) -> int:
        return (datetime.fromtimestamp(time // 1000, _rules(self.zone)).utcoffset() or timedelta()) // _MS

    def _transition(self, before: int, after: int) -> int:
        """Returns the time between two others at which the zone's offset changes."""
        offset = self._offset(after)
        return before + bisect.bisect_left(range(before, after), True, key=lambda time: self._offset(time) == offset)


def _period(period: Duration) -> tuple[Unit, int]:
    if isinstance(period, str) and (found := re.fullmatch(r"(\d+) ?(w|mo)", period)):
        return ("months", int(found[1])) if found[2] == "mo" else ("ms_from_monday", int(found[1]) * 7 * _DAY_MS)
    return "ms", milliseconds(period)


@functools.cache
def _rules(zone: str) -> tzinfo:
    if zone == "UTC":
        return UTC
    if found := re.fullmatch(r"([+-])(\d\d):([0-5]\d)", zone):
        return timezone(int(f"{found[1]}1") * timedelta(hours=int(found[2]), minutes=int(found[3])))
    from zoneinfo import ZoneInfo  # Most plugins start faster without it.

    return ZoneInfo(zone)
