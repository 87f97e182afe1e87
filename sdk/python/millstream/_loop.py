"""Runs an async function for many records at a time, on an asyncio loop that waits for the host's calls."""

import asyncio
import contextlib
import math
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from types import CodeType
from typing import Any, Protocol

from . import _calls
from ._errors import Stop
from ._record import Record
from ._scope import Scope, current

IN_PROGRESS_MAX = 1024
# A round of reads on all connections takes at most this long, and delays new records by as much.
_ROUND_SECONDS_MAX = 0.02


class Stream(Protocol):
    """A connection of asyncio."""

    def is_awaited(self) -> bool: ...

    def read_within(self, timeout_ms: int) -> bool: ...


class Loop(asyncio.BaseEventLoop):
    """A loop that is its own selector."""

    def __init__(self) -> None:
        super().__init__()
        self._selector = self
        # A sink waits for records and answers together.
        self.wait: Callable[[float | None], None] | None = None
        self.streams: list[Stream] = []
        self._last_busy = 0.0

    def select(self, timeout: float | None) -> None:
        if timeout == 0:
            self._last_busy = time.monotonic()
        elif awaited := [stream for stream in self.streams if stream.is_awaited()]:
            self._read(awaited, timeout)
        elif self.wait:
            self.wait(timeout)
        elif _calls.waiting:
            # The host's wait has no timeout, so a timer can be late until the next answer.
            _calls.receive()
        elif timeout is None:
            raise Stop("deadlock: all tasks wait for each other. Does one hold a lock while it awaits in_order()?")
        else:
            time.sleep(timeout)

    def _read(self, awaited: list[Stream], timeout: float | None) -> None:
        """The host can wait for only one connection, so they take turns. Turns grow while nothing happens."""
        seconds = min((time.monotonic() - self._last_busy) / 4, _ROUND_SECONDS_MAX, timeout or math.inf)
        turn_ms = math.ceil(1000 * seconds / len(awaited))
        has_news = sum(stream.read_within(turn_ms) for stream in awaited) > 0
        if self.wait:
            self.wait(0 if has_news else 0.001)
        elif _calls.waiting and not has_news:
            _calls.receive()

    def _process_events(self, _: None) -> None:
        """`select` has done that."""

    def _write_to_self(self) -> None:
        """No other thread can wake the loop."""

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = super().create_task(coro, **options)
        if (scope := current.get()) and scope.turn:
            scope.tasks.append(task)
        return task


# Locks and semaphores of the plugin outlive a batch, and belong to one loop.
_loop = Loop()


def run(main: Coroutine[Any, Any, Any], wait: Callable[[float | None], None] | None = None) -> Any:
    """Runs a coroutine, and cancels the tasks that it leaves. `wait` is called whenever all tasks wait."""
    _loop.wait = wait
    try:
        return _loop.run_until_complete(main)
    finally:
        _loop.wait = None
        if left := asyncio.all_tasks(_loop):
            for task in left:
                task.cancel()
            with contextlib.suppress(Stop):
                _loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
        _calls.waiting.clear()


async def attempt(
    record: Record, scope: Scope, function: Callable[[Record, Scope], Awaitable[Any]], code: CodeType
) -> tuple[Any, BaseException | None]:
    """Returns the result or the failure of a record, when all its tasks have ended."""
    current.set(scope)
    try:
        result = await function(record, scope)
        scope.copies.clear()
        await _join(scope.tasks)
        scope.check()
    except BaseException as error:
        failure = scope.fail(error, code)
        for task in scope.tasks:
            task.cancel()
        await asyncio.gather(*scope.tasks, return_exceptions=True)
        return None, failure
    return result, None


async def for_each(
    records: Iterable[Record],
    function: Callable[[Record, Scope], Awaitable[Any]],
    code: CodeType,
    finish: Callable[[Record, Scope, Any, BaseException | None], None],
) -> None:
    """Calls `finish` with the result or failure of each record, in their order, before the next one has its turn."""

    started: deque[tuple[Record, Scope, asyncio.Event, asyncio.Task[Any]]] = deque()

    async def finish_first() -> None:
        record, scope, turn, task = started.popleft()
        turn.set()
        finish(record, scope, *await task)

    for record in records:
        scope = Scope()
        scope.turn = asyncio.Event()
        scope.is_in_order = False
        scope.record = record
        started.append((record, scope, scope.turn, asyncio.Task(attempt(record, scope, function, code))))
        if len(started) == IN_PROGRESS_MAX:
            await finish_first()
    while started:
        await finish_first()


async def _join(tasks: list[asyncio.Task[Any]]) -> None:
    """Waits for the tasks of a record, and raises an exception of theirs that the plugin has not looked at."""
    for task in tasks:
        if not task.done():
            await asyncio.wait([task])
    for task in tasks:
        if task._log_traceback:
            task.result()
