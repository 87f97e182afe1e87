"""Runs the tests of a script, and offers the waits of tests/support/patience.py."""

import os
import signal
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from patience import PATIENCE, WAIT_MAX, eventually, skip, until_at_least, until_equal, until_observed

# The scripts take these from here.
__all__ = ["PATIENCE", "WAIT_MAX", "eventually", "until_at_least", "until_equal", "until_observed"]

IS_GATE: bool = "--gate" in sys.argv
LONG_TESTS: list[Callable[..., None]] = []

# `timeout` ends a script with SIGTERM. As an exception, it also stops the script's servers.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))


def equal(expected: object, actual: object) -> None:
    assert expected == actual, f"expected\n{expected!r:.3000}\nand got\n{actual!r:.3000}"


def not_in_gate(test: Callable[..., None]) -> Callable[..., None]:
    """Marks a test for which only .ci/full has time."""
    LONG_TESTS.append(test)
    return test


def chosen_platforms() -> list[str]:
    """Returns the platforms on which a script repeats its tests."""
    if IS_GATE and "PLATFORMS" not in os.environ:
        skip("the same tests on a cluster and on workers", "--gate leaves them out")
        return ["node"]
    return os.environ.get("PLATFORMS", "node cluster workers").split()


def run_tests(tests: Sequence[Callable[..., None]], *arguments: Any) -> None:
    """Calls each test with the arguments, and exits with 1 if one fails. The command line may name parts of names."""
    wanted = [word for word in sys.argv[1:] if word != "--gate"]
    chosen = [test for test in tests if not wanted or any(word in test.__name__ for word in wanted)]
    running = [test for test in chosen if not (IS_GATE and test in LONG_TESTS)]
    failed = 0
    for test in running:
        started = time.monotonic()
        try:
            test(*arguments)
            print(f"ok   {test.__name__} ({time.monotonic() - started:.1f} s)", flush=True)
        except Exception:
            failed += 1
            print(f"FAIL {test.__name__}\n{traceback.format_exc()}", flush=True)
    print(f"{len(running) - failed} passed, {failed} failed, {len(chosen) - len(running)} skipped", flush=True)
    if failed or not running:
        sys.exit(1)
