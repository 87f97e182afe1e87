"""The SDK's exceptions, and the effect of an exception that a plugin does not catch."""

import os
import traceback
from collections.abc import Iterator
from types import CodeType
from typing import Any

from ._types import Duration, milliseconds

# The host cuts a reason at 1,024 bytes, and the line must still fit.
MESSAGE_BYTES_MAX = 800
# In milliseconds, this fits the contract's numbers.
_AFTER_SECONDS_MAX = 10**15
_LIBRARIES = (os.path.dirname(__file__), os.path.dirname(traceback.__file__))


class Reject(Exception):
    """Rejects the record, as any other exception does. `on_error` of the pipeline decides about it."""


class Retry(Exception):
    """Makes the host repeat the record of a sink, or else the batch or the run.

    `after` is the delay for the record of a sink: seconds, a timedelta, or a text like "5m".
    """

    def __init__(self, *reason: object, after: float | Duration | None = None) -> None:
        super().__init__(*reason)
        if after is not None and not isinstance(after, int | float):
            after = milliseconds(after) / 1000
        # The delay is often computed from a time, which may have passed.
        self.after: float | None = None if after is None else min(max(0, after), _AFTER_SECONDS_MAX)


class Restart(Retry):
    """Makes the host repeat the run in a new instance, also for the record of a sink."""


class Stop(Exception):
    """Stops the stage, source or sink until an operator intervenes."""


class Stopping(BaseException):
    """The host tells a source or sink to stop. Like KeyboardInterrupt, it passes `except Exception`."""


class HostError(OSError):
    """The host has refused a call."""


class Unavailable(HostError):
    """The call may succeed later. If it is not caught, it acts like `Retry`."""

    # In a function with `@sink`: the response, if that is why an HTTP call has failed.
    status_code: int | None = None
    content: bytes = b""


class NotGranted(HostError):
    """The pipeline does not allow the call. If it is not caught, it acts like `Stop`."""


class Invalid(HostError):
    """The same call would fail again. If it is not caught, it rejects the record."""


class NotOwned(HostError):
    """Another member of the consumer group has the partition now."""


_CASES: dict[str, type[BaseException]] = {
    "Stopping": Stopping,
    "NotGranted": NotGranted,
    "NotOwned": NotOwned,
    "Invalid": Invalid,
    "NotFound": Invalid,
    "Exists": Invalid,
    "Full": Stop,
}


def translate(error: BaseException) -> BaseException:
    """Returns the SDK's exception for an `Err` of the raw bindings, and any other exception as it is."""
    if type(error).__module__ != "componentize_py_types":
        return error
    case: Any = vars(error)["value"]
    kind = _CASES.get(type(case).__name__.removeprefix("Error_"), Unavailable)
    return kind(getattr(case, "value", "the plugin was told to stop"))


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yields an exception and those that have led to it: libraries wrap the host's errors in their own."""
    found = [error]
    for one in found:
        if one is not None:
            yield translate(one)
            members = getattr(one, "exceptions", ())
            for other in (*(members if isinstance(members, tuple) else ()), one.__cause__, one.__context__):
                if isinstance(other, BaseException) and not any(other is seen for seen in found):
                    found.append(other)


def verdict(error: BaseException, function: CodeType) -> Reject | Retry | Stop | Stopping:
    """Returns the effect of an exception that has left the plugin's function."""
    if isinstance(error, MemoryError | KeyboardInterrupt):
        raise error
    for cause in causes(error):
        if isinstance(cause, Stopping):
            return cause
        if isinstance(cause, Retry | Unavailable | NotOwned):
            return Retry(reason(error, function, cause), after=getattr(cause, "after", None))
        if isinstance(cause, Stop | NotGranted | SystemExit):
            return Stop(reason(error, function, cause))
        if isinstance(cause, Reject | Invalid):
            return Reject(reason(error, function, cause))
    return Reject(reason(error, function))


def reason(error: BaseException, function: CodeType, cause: BaseException | None = None) -> str:
    """Returns the message, and the last line of the author's files that the exception has passed."""
    shown = translate(error) if cause is None else cause
    text = str(shown)
    if not isinstance(shown, Reject | Retry | Stop | HostError):
        text = f"{type(shown).__name__}: {text}".removesuffix(": ")
    encoded = text.encode(errors="replace")
    if len(encoded) > MESSAGE_BYTES_MAX:
        # The host masks only whole secrets, so no word is cut.
        encoded = encoded[:MESSAGE_BYTES_MAX].rpartition(b" ")[0] + b" ..."
    text = encoded.decode()

    project = os.path.dirname(function.co_filename) + os.sep
    place = f"{function.co_filename}:{function.co_firstlineno}"
    for frame, line in traceback.walk_tb(error.__traceback__):
        file = frame.f_code.co_filename
        if file.startswith(project) and not file.startswith(_LIBRARIES) and "site-packages" not in file:
            place = f"{file}:{line}"
    return f"{text} ({place.removeprefix(project)})"
