"""Samples stacks for `millstream plugin profile`. Only a profile build adds this file to the SDK, as `_profile.py`.

Nothing can interrupt the engine. So each call and return reads the clock, and the time between two readings belongs to
one function. A function that proves shorter than the noise of a reading stops that, and counts as its caller, as if it
were inlined.
"""

import functools
import re
import sys
from collections.abc import Callable
from pathlib import Path
from time import perf_counter_ns
from types import BuiltinFunctionType, CodeType, FrameType, MethodDescriptorType
from typing import Any

PERIOD_NS = 250_000
# The host takes lines of 4,000 bytes, with their prefix.
STACK_BYTES_MAX = 3900
# These built-in functions wait for the host.
WAITS = {"call_import", "sleep"}
BUILT_IN = (BuiltinFunctionType, MethodDescriptorType)
CALIBRATION_ROUNDS = 4
# A call is short if it takes less time than so many events.
SHORT_EVENTS = 2
# A function is inlined after so many short calls.
SHORT_CALLS = 300


def add_to(sdk: dict[str, bytes]) -> dict[str, bytes]:
    """Runs in the build: returns the files of the SDK with this one, and with the call of `install`."""
    start = b"from . import _profile\n_profile.install(globals(), lambda line: host.log.log(host.log.Level(0), line))\n"
    return sdk | {"_profile.py": Path(__file__).read_bytes(), "_guest.py": sdk["_guest.py"] + start}


def install(exports: dict[str, Any], log: Callable[[str], None]) -> None:
    """Profiles the exports that handle records."""
    # The build imports this module with a Python that may lack it.
    profiler = Profiler(vars(sys)["monitoring"], log)
    for name in ("transform", "run"):
        exports[name] = profiler.around(exports[name])


class Profiler:
    """A key is the id of a function's code, or that with the offset at which the code calls a built-in function."""

    def __init__(self, monitoring: Any, log: Callable[[str], None]) -> None:
        self._monitoring = monitoring
        self._log = log
        self._last_reading = 0
        # The nanoseconds of work that no sample has reported yet.
        self._unreported = 0
        # The nanoseconds that one event takes.
        self._event_cost = 0
        # The key that has begun last, unless any has ended since.
        self._leaf: object = None
        # By key: it rises with each short call, and falls with long ones.
        self._scores: dict[object, float] = {}
        # The bindings run Python code in a call of the host, so a wait can span several events.
        self._is_waiting = False
        self._outermost: FrameType | None = None

    def around(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def profiled(*arguments: object) -> Any:
            if self._outermost is None:
                self._calibrate()
                self._listen()
            # The time between calls is the host's.
            self._outermost = sys._getframe()
            self._last_reading = perf_counter_ns()
            return function(*arguments)

        return profiled

    def _listen(self) -> None:
        monitoring = self._monitoring
        events = monitoring.events
        callbacks = {
            events.PY_START: self._on_start,
            events.PY_RESUME: self._on_start,
            events.PY_RETURN: self._on_return,
            events.PY_YIELD: self._on_return,
            events.CALL: self._on_call,
            events.C_RETURN: self._on_built_in_return,
            events.C_RAISE: self._on_built_in_return,
        }
        monitoring.use_tool_id(monitoring.PROFILER_ID, "millstream")
        for event, callback in callbacks.items():
            monitoring.register_callback(monitoring.PROFILER_ID, event, callback)
        monitoring.set_events(monitoring.PROFILER_ID, sum(callbacks))

    def _on_start(self, code: CodeType, _: int) -> Any:
        if self._scores.get(id(code), 0) >= SHORT_CALLS:
            return self._monitoring.DISABLE
        self._tick(skipped=1)
        self._leaf = id(code)
        return None

    def _on_return(self, code: CodeType, _: int, __: object) -> Any:
        if self._scores.get(id(code), 0) >= SHORT_CALLS:
            return self._monitoring.DISABLE
        self._score(id(code), self._leaf, self._tick())
        return None

    def _on_call(self, code: CodeType, offset: int, called: object, _: object) -> Any:
        if not isinstance(called, BUILT_IN) or self._scores.get((id(code), offset), 0) >= SHORT_CALLS:
            return self._monitoring.DISABLE
        self._tick()
        self._leaf = (id(code), offset)
        self._is_waiting |= called.__name__ in WAITS
        return None

    def _on_built_in_return(self, code: CodeType, offset: int, called: object, _: object) -> None:
        if not isinstance(called, BUILT_IN):
            return
        if called.__name__ in WAITS:
            self._is_waiting = False
            self._last_reading = perf_counter_ns()
        else:
            self._score((id(code), offset), self._leaf, self._tick(built_in=called))

    def _score(self, key: object, leaf: object, work: int) -> None:
        length = work / (SHORT_EVENTS * self._event_cost + 1)
        # An interruption by the operating system looks like a long call, so one of them must not undo all short ones.
        change = 1 if length < 1 else -min(length, SHORT_CALLS / 3)
        self._scores[key] = max(0, self._scores.get(key, 0) + change) if key == leaf else 0

    def _tick(self, skipped: int = 0, built_in: object = None) -> int:
        """Ends a stretch of work, and returns its length. It was not the work of the `skipped` innermost frames."""
        reading = perf_counter_ns()
        work = reading - self._last_reading - self._event_cost
        self._last_reading = reading
        self._leaf = None
        if work > 0 and not self._is_waiting:
            self._unreported += work
            if self._unreported >= PERIOD_NS:
                self._sample(sys._getframe(2), skipped, built_in)
        return work

    def _sample(self, frame: FrameType | None, skipped: int, built_in: object) -> None:
        names = [built_in_label(built_in)] if built_in else []
        while frame and frame is not self._outermost:
            names.append(label(frame.f_code))
            frame = frame.f_back
        # The remainder goes to the next sample. Otherwise, long stretches would also get the work before them.
        periods, self._unreported = divmod(self._unreported, PERIOD_NS)
        # Without the outermost frame, the stack belongs to another export, or to the start of a call.
        if frame and names[skipped:]:
            self._log(f"millstream-profile {periods * PERIOD_NS // 1000} {fold(names[skipped:])}")
        self._calibrate()

    def _calibrate(self) -> None:
        """Measures events without work between them. It runs often, because the speed of a shared CPU changes."""
        unreported = self._unreported
        self._unreported = -(1 << 62)
        code = fold.__code__
        self._tick()
        start = self._last_reading
        for _ in range(CALIBRATION_ROUNDS):
            self._on_start(code, 0)
            self._on_return(code, 0, None)
        cost = (self._last_reading - start) // (2 * CALIBRATION_ROUNDS)
        del self._scores[id(code)]
        # The bound keeps out the rounds that the operating system has interrupted.
        before = self._event_cost or cost
        self._event_cost = (3 * before + min(cost, before * 3 // 2)) // 4
        self._unreported = unreported
        self._last_reading = perf_counter_ns()


@functools.cache
def label(code: CodeType) -> str:
    """Returns a text like `Mask.__call__ (plugin.py:12)`."""
    path = re.sub(r"^/(\.millstream/[^/]+|python|world)/", "", code.co_filename)
    return f"{code.co_qualname} ({path}:{code.co_firstlineno})".replace(";", " ")


def built_in_label(function: Any) -> str:
    module = getattr(function, "__module__", None)
    # The SDK's fast paths are bound to a tuple.
    if type(getattr(function, "__self__", None)) is tuple:
        return str(function.__name__)
    return f"{module}.{function.__qualname__}" if module and module != "builtins" else str(function.__qualname__)


def fold(names: list[str]) -> str:
    """The names begin with the innermost. A stack that is too deep keeps that end."""
    size = 0
    for count, name in enumerate(names):
        size += len(name.encode()) + 1
        if size > STACK_BYTES_MAX:
            return ";".join(["(deeper stack)", *reversed(names[:count])])
    return ";".join(reversed(names))
