"""Tracks the record for which code runs, also across the tasks of an async function."""

import asyncio
import contextlib
import traceback
import warnings
from collections.abc import Iterator
from contextvars import ContextVar
from types import CodeType
from typing import TYPE_CHECKING, Any, ClassVar

from ._copies import Copy
from ._errors import Reject, Restart, Stopping, Unavailable, causes, verdict
from ._host import host

if TYPE_CHECKING:
    from ._record import Record


class Scope:
    """The work on one record."""

    # The failure of a connection, until any connection works again.
    last_socket_failure: ClassVar[str | None] = None

    def __init__(self) -> None:
        self.record: Record | None = None
        self.attempt = 1
        # In an async function: is set when all earlier records are finished.
        self.turn: asyncio.Event | None = None
        self.is_in_order = True
        self.asks_for_order = False
        self.tasks: list[asyncio.Task[Any]] = []
        # The packed messages that a sink has sent for the record, and their values.
        self.sent: list[bytes] = []
        self.sent_values: list[bytes | None] = []
        self.copies: list[Copy] = []
        self.mistake: str | None = None
        # A stop has cut a call off, so the record is not finished, whatever its code does about that.
        self.is_cut_off = False
        self.socket_failure: OSError | None = None

    def check(self) -> None:
        if self.is_cut_off and self.record:
            raise Stopping
        if self.mistake:
            raise Reject(self.mistake)

    def fail(self, error: BaseException, function: CodeType) -> BaseException:
        """Returns the effect of an exception, and makes the scope ready for another record."""
        # This frees the coroutines that were not awaited, before their warnings can hit a later record.
        traceback.clear_frames(error.__traceback__)
        if isinstance(error, AttributeError):
            error.obj = None
        effect = verdict(Stopping() if self.is_cut_off else error, function)
        if isinstance(effect, Reject) and "tcp" in vars(host):
            effect = self._during_outage(error, effect, function)
        if self.mistake and isinstance(effect, Reject) and self.mistake not in str(effect):
            effect = Reject(f"{self.mistake}: {effect}")
        self.mistake = None
        self.copies.clear()
        return effect

    def _during_outage(self, error: BaseException, effect: Reject, function: CodeType) -> Any:
        """Drivers have errors of their own for a closed or silent connection, and those must not reject records."""
        found = list(causes(error))
        if any(isinstance(cause, Reject) for cause in found):
            return effect
        is_late = any(isinstance(cause, TimeoutError) for cause in found)
        if outage := self.socket_failure or (Unavailable("the server did not answer in time") if is_late else None):
            return type(verdict(outage, function))(f"{outage}: {effect}")
        # The record is bad, or the plugin has kept the broken connection. A new instance tells these apart.
        if self.record and self.last_socket_failure:
            return Restart(f"{self.last_socket_failure}: {effect}")
        return effect


current: ContextVar[Scope | None] = ContextVar("scope", default=None)


@contextlib.contextmanager
def entered() -> Iterator[Scope]:
    scope = Scope()
    token = current.set(scope)
    try:
        yield scope
    finally:
        current.reset(token)


async def in_order() -> None:
    """Waits until all earlier records are finished. An async transform must do so before it uses state."""
    scope = current.get()
    if scope and scope.turn:
        scope.asks_for_order = True
        await scope.turn.wait()
        scope.is_in_order = True


def catch_forgotten_awaits() -> None:
    """Turns Python's warning about a coroutine that was never awaited into a mistake of the record."""
    show = warnings.showwarning

    def note(message: Warning | str, *place: Any, **more: Any) -> None:
        scope = current.get()
        if scope and "was never awaited" in str(message):
            scope.mistake = str(message)
        else:
            show(message, *place, **more)

    warnings.filterwarnings("always", "coroutine .* was never awaited")
    warnings.showwarning = note


def check_current() -> None:
    """Keeps a loop from saving its progress after a forgotten await."""
    if scope := current.get():
        scope.check()
