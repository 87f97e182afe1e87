"""Runs a source or sink. For a function of one record, it polls and commits."""

import inspect
from collections.abc import Callable
from itertools import takewhile
from typing import Any

from . import _copies, _loop, consumer
from ._errors import Invalid, Reject, Stop, Stopping, verdict
from ._host import call, host
from ._plugin import Marked
from ._record import Record
from ._scope import Scope, entered

# The host hands fewer records to a sink that waits for each.
_POLL_RECORDS_MAX = 2048


def run(plugin: Marked, function: Callable[..., Any]) -> None:
    """Returns when the plugin is done or was told to stop. Raises Retry or Stop."""
    with entered() as scope:
        try:
            if plugin.role == "sink":
                failure = _consume(plugin, function)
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


def _consume(plugin: Marked, function: Callable[[Record], Any]) -> BaseException:
    """Returns the failure of a record that ends the run. The records before it are committed."""
    while True:
        records = consumer.poll(_POLL_RECORDS_MAX)
        poll = _Poll(plugin, function)
        try:
            poll.handle(records)
        except BaseException as error:
            if error is poll.failure:
                return error
            raise
        finally:
            if records and poll.finished == len(records):
                consumer.commit()
            elif poll.finished:
                consumer.commit({(done.topic, done.partition): done.offset + 1 for done in records[: poll.finished]})


class _Poll:
    """Handles the records of a poll, and starts none after the plugin was told to stop."""

    def __init__(self, plugin: Marked, function: Callable[[Record], Any]) -> None:
        self.finished = 0
        self.failure: BaseException | None = None
        self._plugin = plugin
        self._function = function

    def handle(self, records: list[Record]) -> None:
        started = takewhile(lambda _: not host.timers.stopping(), records)
        if self._plugin.is_async:
            _loop.run(_loop.for_each(started, self._call_async, self._plugin.code, self._finish))
            return
        with entered() as scope:
            for record in started:
                scope.record = record
                scope.sent.clear()
                scope.sent_values.clear()
                scope.copies.clear()
                failure = None
                try:
                    _expect_none(self._function(record))
                    _copies.check(scope.copies, scope.sent_values)
                    scope.check()
                except BaseException as error:
                    failure = scope.fail(error, self._plugin.code)
                self._finish(record, scope, None, failure)

    async def _call_async(self, record: Record, scope: Scope) -> None:
        result = self._function(record)
        _expect_none(result if inspect.isasyncgen(result) else await result)
        _copies.check(scope.copies, scope.sent_values)

    def _finish(self, record: Record, scope: Scope, _: None, failure: BaseException | None) -> None:
        if failure is None and scope.sent:
            try:
                call(host.producer.send_packed, b"".join(scope.sent))
            except Invalid as error:
                failure = verdict(error, self._plugin.code)
        if isinstance(failure, Reject):
            consumer.reject(record, str(failure))
        elif failure is not None:
            self.failure = failure
            raise failure
        self.finished += 1
