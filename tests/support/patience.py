"""How the tests in Python wait, and how they report what they skip.

A wait fails when it has seen no progress for PATIENCE seconds. foundation/base/src/testing.rs has the same rule.
"""

import os
import time
from collections.abc import Callable
from typing import Any

# Long enough for a debug build on a busy machine. Only a test that fails waits that long.
PATIENCE: float = 120 * float(os.environ.get("MILLSTREAM_TEST_PATIENCE") or 1)
# The limit of a wait whose value keeps changing, and of a long step that shows no progress, such as compiling a plugin.
WAIT_MAX: float = 5 * PATIENCE


def until_observed[T](
    observe: Callable[[], T],
    is_done: Callable[[T], object],
    what: str,
    within: float = PATIENCE,
    pause_max: float = 0.5,
) -> T:
    """Polls a value until `is_done` accepts it, and returns it. Fails if it has not changed `within` that time."""
    began = time.monotonic()
    last = observe()
    changed_at = time.monotonic()
    pause = 0.02
    while not is_done(last):
        now = time.monotonic()
        assert now - changed_at <= within, f"no progress for {within:g} s: {what}; the last value is {last!r:.3000}"
        assert now - began <= WAIT_MAX, f"no end after {WAIT_MAX:g} s: {what}; the last value is {last!r:.3000}"
        time.sleep(min(pause, pause_max))
        pause = min(pause * 1.5, pause_max)
        value = observe()
        if value != last:
            changed_at = time.monotonic()
        last = value
    return last


def until_equal(observe: Callable[[], object], expected: object, what: str) -> None:
    until_observed(observe, lambda value: value == expected, what)


def until_at_least(observe: Callable[[], Any], least: float, what: str) -> None:
    until_observed(observe, lambda value: value >= least, what)


def eventually[T](probe: Callable[[], T | None], what: str, within: float = PATIENCE, pause_max: float = 0.5) -> T:
    """Polls until the probe returns a true value, and returns that."""
    # The change from one false value to another is no progress.
    found = until_observed(lambda: probe() or None, bool, what, within, pause_max)
    assert found
    return found


def skip(test: str, reason: str) -> None:
    """Reports that a test, or a part of it, does not run here."""
    print(f"skipped: {test}: {reason}", flush=True)
