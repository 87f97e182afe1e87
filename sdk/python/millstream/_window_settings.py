"""The settings with which the windows of a partition were made. They change by the rules of the Rust SDK."""

from collections.abc import Iterator
from dataclasses import dataclass

from ._spans import Span

# Times before and after all others.
EARLIEST = -(2**63)
LATEST = 2**64


@dataclass
class Era:
    """A span, for the windows that begin from `start` on and before the next era."""

    start: int
    span: Span


@dataclass
class Settings:
    eras: list[Era]
    grace_ms: int
    # Windows that end at this time or before it were closed under another grace.
    closed_until: int = EARLIEST
    # The latest end of a window that has had a record.
    latest_end: int = 0
    # After a change of the grace: the first key, in hexadecimal, whose timer is not set again yet.
    review_from: str | None = None

    def __post_init__(self) -> None:
        span = self.eras[0].span
        is_plain = len(self.eras) == 1 and span.size == span.every and span.unit == "ms" and span.zone == "UTC"
        # The size of all windows if they follow each other from the epoch on, or else 0.
        self.only_size = span.size if is_plain else 0

    def change(self, span: Span, grace_ms: int, now: int) -> None:
        if grace_ms != self.grace_ms:
            self.closed_until = max(self.closed_until, now - self.grace_ms)
            self.grace_ms = grace_ms
            self.review_from = ""
        # An era without a window is replaced, unless its start is the end of a shortened window with records.
        start = self.eras[-1].start
        if start > self.latest_end or (start == self.latest_end and self.eras[-2].span.first_start(start) == start):
            self.eras.pop()
        last = self.eras[-1]
        if last.span.unit == span.unit == "session":
            last.span = span
        elif last.span != span:
            self.eras.append(Era(span.first_start(self.latest_end), span))
        self.__post_init__()

    def is_open(self, end: int, now: int) -> bool:
        return end + self.grace_ms > now and end > self.closed_until

    def has_sessions(self) -> bool:
        return any(era.span.unit == "session" for era in self.eras)

    def fixed_windows(self, time: int) -> list[tuple[int, int]]:
        """Returns the bounds of the windows that have this time, in their order."""
        bounds = []
        for era, until in self._eras_at(time):
            for start, end in era.span.windows(time):
                # The last window of an era ends where the next era begins, so that no record counts twice.
                if era.span.size == era.span.every:
                    end = min(end, until)
                if era.start <= start < until and time < end:
                    bounds.append((start, end))
        return bounds[::-1]

    def have_same_windows(self, one: int, other: int) -> bool:
        """Returns true if two times belong to the same windows, and to no session."""
        are_fixed = all(time >= 0 and self.session_end(time) is None for time in (one, other))
        return are_fixed and self.fixed_windows(one) == self.fixed_windows(other)

    def session_end(self, time: int) -> int | None:
        """Returns the end of the session of a single record, if its time belongs to sessions."""
        if len(self.eras) == 1 and self.eras[0].span.unit != "session":
            return None
        era, until = next(self._eras_at(time))
        return min(time + era.span.size, until) if era.span.unit == "session" else None

    def _eras_at(self, time: int) -> Iterator[tuple[Era, int]]:
        """Yields the eras that have begun at a time with their ends, the last one first."""
        until = LATEST
        for era in reversed(self.eras):
            if era.start <= time:
                yield era, until
            until = era.start
