"""Timers of a transform. A due timer arrives as a record whose `timer` is its clock."""

import time

from ._changes import changes, require_turn
from ._host import natural
from ._record import Clock, Data
from ._state import key_bytes


def set(clock: Clock, key: Data, at: int) -> None:
    """Sets a timer, in milliseconds since the Unix epoch. To set the same one again changes nothing."""
    _change(clock, key, at, True)


def cancel(clock: Clock, key: Data, at: int) -> None:
    """Removes a timer, if it exists."""
    _change(clock, key, at, False)


def event_time() -> int | None:
    """Returns the stage's event time (its watermark), or None until it is known."""
    return changes.event_time()


def wall_time() -> int:
    """Returns the time of the node's clock."""
    return time.time_ns() // 1_000_000


def _change(clock: Clock, key: Data, at: int, is_set: bool) -> None:
    require_turn()
    if clock not in ("event", "wall"):
        raise ValueError(f'the clock must be "event" or "wall", not {clock!r}')
    changes.set_timer(clock, natural("a timer's time", at), key_bytes(key), is_set)
