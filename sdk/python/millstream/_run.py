"""Runs a source or sink. For a function of one record, the host decides which records run."""

import asyncio
import inspect
import math
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

from . import _calls, _copies, _loop
from ._errors import Reject, Restart, Retry, Stop, Stopping
from ._host import call, host, text
from ._packed import unpack
from ._plugin import Marked
from ._record import Record
from ._scope import Scope, entered

# The host offers at most its concurrency.
_TAKEN_MAX = 4096
_WAIT_MS_MAX = 1000


def run(plugin: Marked, function: Callable[..., Any]) -> None:
    """Returns when the plugin is done or was told to stop. Raises Retry or Stop."""
    with entered() as scope:
        try:
            if plugin.role == "sink":
                failure = _Worker(plugin, function).serve()
            else:
                result = function()
                _expect_none(_loop.run(result) if inspect.iscoroutine(result) else result)
                scope.check()
                return
        except BaseException as error:
            failure = scope.fail(error, plugin.code)
    if not isinstance(failure, Stopping):
        raise Stop(str(failure)) if isinstance(failure, Reject) else failure


def _expect_none(result: object) -> None:
    if inspect.isawaitable(result):
        raise TypeError("the function returned an awaitable: await it, in an async def")
    if result is not None:
        raise TypeError(f"the function returned {type(result).__name__}: write records with producer.send")


def _take(records_max: int, timeout_ms: int) -> Iterator[tuple[Record, int, int]]:
    """Waits for records and answers. Yields each record that has begun, with its ticket and its attempt."""
    taken = call(host.queue.take, records_max, timeout_ms)
    for _ in range(taken.answers):
        _calls.receive()
    for batch in taken.batches:
        records = unpack(SimpleNamespace(**vars(batch), append_time=None), batch.records)
        for ticket, record in enumerate(records, batch.first_ticket):
            if host.queue.begin(ticket, None):
                yield record, ticket, batch.attempt


class _Worker:
    """Calls the function of a sink for the records that the host offers."""

    def __init__(self, plugin: Marked, function: Callable[[Record], Any]) -> None:
        self._plugin = plugin
        self._function = function
        # The records of an async function, in the order in which they have begun. The loop refers to tasks only weakly.
        self._open: dict[int, tuple[Scope, asyncio.Task[None]]] = {}
        # Other keys could overtake a record in the first take already. A helper's in_order() is noticed when it runs.
        self._records_max = 1 if "in_order" in plugin.code.co_names else _TAKEN_MAX
        self._end: asyncio.Future[BaseException] | None = None

    def serve(self) -> BaseException:
        """Returns the failure that ends the run."""
        if self._plugin.is_async:
            failure: BaseException = _loop.run(self._until_end(), self._start_offered)
            return failure
        with entered() as scope:
            while True:
                for scope.record, ticket, scope.attempt in _take(_TAKEN_MAX, _WAIT_MS_MAX):
                    if ending := self._finish(ticket, scope, self._call(scope)):
                        return ending

    def _call(self, scope: Scope) -> BaseException | None:
        assert scope.record is not None
        scope.sent.clear()
        scope.sent_values.clear()
        scope.copies.clear()
        scope.socket_failure = None
        try:
            _expect_none(self._function(scope.record))
            _copies.check(scope.copies, scope.sent_values)
            scope.check()
        except BaseException as error:
            return scope.fail(error, self._plugin.code)
        return None

    async def _until_end(self) -> BaseException:
        self._end = asyncio.get_running_loop().create_future()
        return await self._end

    def _end_with(self, failure: BaseException) -> None:
        if self._end and not self._end.done():
            self._end.set_result(failure)

    def _start_offered(self, timeout: float | None) -> None:
        timeout_ms = _WAIT_MS_MAX if timeout is None else min(math.ceil(timeout * 1000), _WAIT_MS_MAX)
        # A function that waits for all earlier records must not begin before one that waits for its key.
        if any(scope.asks_for_order for scope, _ in self._open.values()):
            self._records_max = 1
        is_stuck = bool(self._open) and timeout is None and not _calls.waiting
        try:
            for record, ticket, attempt in _take(max(self._records_max - len(self._open), 0), timeout_ms):
                is_stuck = False
                scope = Scope()
                scope.record = record
                scope.attempt = attempt
                scope.turn = asyncio.Event()
                self._open[ticket] = (scope, asyncio.Task(self._work(ticket, record, scope)))
        except (Stopping, OSError) as error:
            self._end_with(Scope().fail(error, self._plugin.code))
            return
        self._pass_turn()
        if is_stuck:
            self._end_with(Stop("deadlock: all tasks wait for each other"))

    def _pass_turn(self) -> None:
        first = next(iter(self._open.values()), None)
        if first and first[0].turn:
            first[0].turn.set()

    async def _work(self, ticket: int, record: Record, scope: Scope) -> None:
        try:
            _, failure = await _loop.attempt(record, scope, self._call_async, self._plugin.code)
            # The end of the run cancels the open records, which must not reject them.
            if self._end and not self._end.done() and (ending := self._finish(ticket, scope, failure)):
                self._end_with(ending)
        except BaseException as error:
            self._end_with(error)
        # A function that waits for nothing else has ended before the next `take`.
        if scope.asks_for_order:
            self._records_max = 1
        del self._open[ticket]
        self._pass_turn()

    async def _call_async(self, record: Record, scope: Scope) -> None:
        result = self._function(record)
        _expect_none(result if inspect.isasyncgen(result) else await result)
        _copies.check(scope.copies, scope.sent_values)

    def _finish(self, ticket: int, scope: Scope, failure: BaseException | None) -> BaseException | None:
        """Tells the host how a record has ended. Returns a failure that concerns more than the record."""
        if failure is None:
            host.queue.done(ticket, b"".join(scope.sent))
        elif isinstance(failure, Retry) and not isinstance(failure, Restart):
            after_ms = None if failure.after is None else math.ceil(failure.after * 1000)
            host.queue.retry(ticket, after_ms, text(failure))
        elif isinstance(failure, Reject):
            host.queue.reject(ticket, text(failure))
        else:
            return failure
        return None
