"""Runs the tests of a script, and waits for conditions."""

import signal
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

T = TypeVar("T")

IS_GATE: bool = "--gate" in sys.argv
LONG_TESTS: list[Callable[..., None]] = []

# `timeout` ends a script with SIGTERM. As an exception, it also stops the script's servers.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))


def eventually(probe: Callable[[], T | None], what: str, seconds: float = 120) -> T:
    """Polls until the probe returns a true value, and returns that."""
    deadline = time.monotonic() + seconds
    pause = 0.02
    while not (found := probe()):
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.5)
    return found


def equal(expected: object, actual: object) -> None:
    assert expected == actual, f"expected\n{expected!r:.3000}\nand got\n{actual!r:.3000}"


def not_in_gate(test: Callable[..., None]) -> Callable[..., None]:
    """Marks a test for which only .ci/full has time."""
    LONG_TESTS.append(test)
    return test


def run_tests(tests: Sequence[Callable[..., None]], *arguments: Any) -> None:
    """Calls each test with the arguments, and exits with 1 if one fails. The command line may name parts of names."""
    wanted = [word for word in sys.argv[1:] if word != "--gate"]
    chosen = [test for test in tests if not wanted or any(word in test.__name__ for word in wanted)]
    chosen = [test for test in chosen if not (IS_GATE and test in LONG_TESTS)]
    failed = 0
    for test in chosen:
        started = time.monotonic()
        try:
            test(*arguments)
            print(f"ok   {test.__name__} ({time.monotonic() - started:.1f} s)", flush=True)
        except Exception:
            failed += 1
            print(f"FAIL {test.__name__}\n{traceback.format_exc()}", flush=True)
    print(f"{len(chosen) - failed} passed, {failed} failed", flush=True)
    if failed or not chosen:
        sys.exit(1)
