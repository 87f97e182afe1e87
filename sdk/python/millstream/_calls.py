"""Starts HTTP calls in the host, and hands each answer to the code that waits for it."""

import logging
import math
from collections.abc import Callable
from typing import Any

from ._errors import Stop, Stopping, Unavailable, translate
from ._host import host, natural, text
from ._scope import current

# The receiver of each open call's outcome.
waiting: dict[int, Callable[[Any], None]] = {}
# The first records that have made a blocking call. One alone may only have fetched a token.
_blocked: set[tuple[str, int, int]] = set()
_BLOCKED_MAX = 2


def start(method: str, url: str, headers: list[tuple[str, str]], body: bytes | None, timeout: float | None) -> int:
    scope = current.get()
    record = scope.record if scope else None
    offset = record.offset if record else None
    timeout_ms = None if timeout is None else natural("timeout", math.ceil(timeout * 1000), 32)
    headers = [(text(name), text(value)) for name, value in headers]
    if record and "consumer" in vars(host):
        # A sink has records of several partitions, so the host needs more than an offset for the Idempotency-Key.
        headers.append(("millstream-record", f"{record.topic} {record.partition} {record.offset} {record.timestamp}"))
    return int(host.calls.start(host.calls.Request(text(method), text(url), headers, body, timeout_ms, offset)))


def receive() -> None:
    """Waits for any answer. That of a cancelled call is dropped."""
    answer = host.calls.next()
    if answer is None:
        raise Stop("the plugin waits for a call that the host no longer has")
    if receiver := waiting.pop(answer.call, None):
        receiver(_with_response(answer.outcome) if isinstance(answer.outcome, BaseException) else answer.outcome)


def _with_response(failure: BaseException) -> BaseException:
    error = translate(failure)
    if isinstance(error, Unavailable) and "queue" in vars(host) and (failed := host.queue.failed_response()):
        error.status_code = failed.status
        error.content = failed.body
    return error


def response(outcome: Any) -> Any:
    if isinstance(outcome, BaseException):
        error = translate(outcome)
        if isinstance(error, Stopping) and (scope := current.get()):
            scope.is_cut_off = True
        raise error
    return outcome.value


def wait(number: int) -> Any:
    """Blocks until a call has its response."""
    _warn_of_blocking()
    outcomes: list[Any] = []
    waiting[number] = outcomes.append
    while not outcomes:
        receive()
    return response(outcomes[0])


def _warn_of_blocking() -> None:
    """Without threads, other records could go on only if this one's code ran twice, and so did its side effects."""
    if len(_blocked) < _BLOCKED_MAX and (scope := current.get()) and (record := scope.record):
        _blocked.add((record.topic, record.partition, record.offset))
        if len(_blocked) == _BLOCKED_MAX:
            logging.getLogger("millstream").warning(
                "requests and urllib make one call at a time, so each record waits for the one before. For many calls "
                "at a time, use `from millstream import http`, `async def` and `await http.get(url)`"
            )
