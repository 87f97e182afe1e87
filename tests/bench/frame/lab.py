"""The options and the scratch directory of a benchmark, and the error that ends it."""

import contextlib
import mmap
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

BENCH = Path(__file__).resolve().parent.parent
ROOT = BENCH.parent.parent
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "millstream-bench"
PATIENCE_SECONDS = 180
PAUSE_SECONDS = 3
WARM_BYTES = 2 << 30


class Failure(Exception):
    """A result is wrong, or a program has failed. The benchmark then has no figures."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def measured_binary() -> str:
    return os.path.abspath(os.environ.get("MILLSTREAM") or ROOT / "target/release/millstream")


def until(what: str, condition: Callable[[], object], interval: float = 0.1, seconds: int = PATIENCE_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        require(time.monotonic() < deadline, f"waited {seconds} s in vain until {what}")
        time.sleep(interval)


class Shared(contextlib.ExitStack):
    """Things that are made at their first use, and ended together."""

    def __init__(self) -> None:
        super().__init__()
        self.things: dict[str, Any] = {}

    def get[T](self, name: str, make: Callable[[], contextlib.AbstractContextManager[T]]) -> T:
        if name not in self.things:
            self.things[name] = self.enter_context(make())
            self.callback(self.things.pop, name)
        return self.things[name]


@dataclass(frozen=True)
class Lab:
    # The binary that is measured.
    binary: str
    # The binary whose commands are the clients. It stays the same when another one is measured.
    client: str
    scratch: Path
    is_smoke: bool
    access_log: Path | None
    # Lasts for all benchmarks, so that Kafka stays warm.
    servers: Shared
    # Lasts for one benchmark.
    inputs: Shared = field(default_factory=Shared)
    # Those of `--size`, by their names.
    sizes: dict[str, int] = field(default_factory=dict)

    def size(self, full: int, smoke: int, name: str = "") -> int:
        return self.sizes.get(name, smoke if self.is_smoke else full)

    def pause(self, *, warms_memory: bool = True) -> None:
        """Keeps the last run from affecting the next one.

        The disk writes what that run has left unsynced. And a virtual machine may return freed memory to its host after
        2 s, and such pages cost several times the CPU time. So each run begins with memory that was just used.
        A run that measures latency must not: while the machine returns that memory, syncs stall for about 30 ms.
        """
        os.sync()
        time.sleep(self.size(PAUSE_SECONDS, 0))
        if warms_memory:
            mmap.mmap(-1, self.size(WARM_BYTES, 1), flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE).close()

    @contextlib.contextmanager
    def directory(self) -> Iterator[Path]:
        with tempfile.TemporaryDirectory(dir=self.scratch) as path:
            yield Path(path)
