"""The decorators that mark a plugin's functions, and the binding of those to the configuration."""

import functools
import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Mapping
from types import CodeType
from typing import Any, Literal, get_type_hints

from . import _state
from ._errors import Stop
from ._record import Outputs, Record
from ._types import Mismatch, convert, refuse_unknown

MARK = "__millstream__"
ROLES = ("transform", "sink", "sink_loop", "source")
_PARAMETERS = {
    "transform": ["record"],
    "sink": ["record"],
    "compare": ["earlier"],
    "columns": ["table"],
    "refusal": ["feeds"],
}


def _mark[F: Callable[..., Any]](function: F, role: str) -> F:
    setattr(function, MARK, role)
    return function


def transform[Transform: Callable[..., Outputs | Awaitable[Outputs] | AsyncIterable[Record]] | type](
    function: Transform,
) -> Transform:
    """Marks a function of `(record)` or `(record, config)`, which returns or yields records, or returns DROP.

    It may be async. In each role it may also be a class, with `__init__(self, config)` and `__call__`.
    """
    return _mark(function, "transform")


def sink[Runner: Callable[..., Awaitable[None] | None] | type](function: Runner) -> Runner:
    """Marks a function of `(record)` or `(record, config)`. The SDK polls, and commits the finished records."""
    return _mark(function, "sink")


def sink_loop[Runner: Callable[..., Awaitable[None] | None] | type](function: Runner) -> Runner:
    """Marks a function of `()` or `(config)` that polls and commits by itself, with `consumer`."""
    return _mark(function, "sink_loop")


def source[Runner: Callable[..., Awaitable[None] | None] | type](function: Runner) -> Runner:
    """Marks a function of `()` or `(config)` that sends records with `producer`. It returns when its work is done."""
    return _mark(function, "source")


def describe[Describe: Callable[..., Mapping[str, object]]](function: Describe) -> Describe:
    """Marks a function of `(config)` that returns the plugin's description for the planner."""
    return _mark(function, "describe")


def compare[F: Callable[..., Any]](function: F) -> F:
    """Marks a function of `(earlier, config)` that returns a list of the effects of this version on the state."""
    return _mark(function, "compare")


def check[Check: Callable[..., Iterable[tuple[Literal["ok", "warning", "error"], str]]]](function: Check) -> Check:
    """Marks a function of `(config)` that returns levels and texts for `millstream validate --connect`."""
    return _mark(function, "check")


def stop_warning[F: Callable[..., Any]](function: F) -> F:
    """Marks a function of `(config)` that returns a warning for people who pause or remove the source or sink."""
    return _mark(function, "stop_warning")


def leftovers[F: Callable[..., Any]](function: F) -> F:
    """Marks a function of `(config)` that returns a text for each thing that stays in another system after a delete."""
    return _mark(function, "leftovers")


def clean_up[F: Callable[..., Any]](function: F) -> F:
    """Marks a function of `(config)` that removes the leftovers, and returns a list of texts about what it has done."""
    return _mark(function, "clean_up")


def captured[F: Callable[..., Any]](function: F) -> F:
    """Marks a function of `(config)` that implements `captured` of copies.wit, with the raw bindings' types."""
    return _mark(function, "captured")


def columns[F: Callable[..., Any]](function: F) -> F:
    """Marks a function of `(table, config)` that implements `columns` of copies.wit."""
    return _mark(function, "columns")


def refusal[F: Callable[..., Any]](function: F) -> F:
    """Marks a function of `(feeds, config)` that implements `refusal` of copies.wit."""
    return _mark(function, "refusal")


class Marked:
    """A marked function or class."""

    def __init__(self, target: Any) -> None:
        if not hasattr(target, MARK):
            raise Stop(f"{target.__name__} needs one of the decorators {', '.join(ROLES)}")
        self.role: str = getattr(target, MARK)
        self._target: Any = target
        self._is_class = isinstance(target, type)
        outer = target.__call__ if self._is_class else target
        function = inspect.unwrap(outer)
        if not inspect.isfunction(function):
            raise Stop(f"the {self.role} {target.__name__} must be a function, or a class with __call__")
        self.code: CodeType = function.__code__
        self.is_async = any(inspect.iscoroutinefunction(f) or inspect.isasyncgenfunction(f) for f in (outer, function))

        fixed = [] if self._is_class else _PARAMETERS.get(self.role, [])
        names = list(inspect.signature(target).parameters)
        if len(names) - len(fixed) not in (0, 1):
            forms = f"({', '.join(fixed)}) or ({', '.join([*fixed, 'config'])})"
            raise Stop(f"the {self.role} {target.__name__} must have the parameters {forms}")
        self._has_argument = bool(fixed)
        # None if it takes no configuration.
        self.config_type: Any = None
        if len(names) > len(fixed):
            hints = get_type_hints(target.__init__ if self._is_class else function)
            self.config_type = hints.get(names[-1], Any)

    def bind(self, settings: object) -> Callable[..., Any]:
        """Returns the function without its parameter for the configuration."""
        target: Callable[..., Any] = self._target
        if self.config_type is None:
            if settings not in (None, {}) and self.role in ROLES:
                raise Mismatch("this plugin has no configuration")
            return target() if self._is_class else target
        config = convert({} if settings is None else settings, self.config_type, "config", refuse_unknown)
        if self._has_argument:
            return lambda argument: target(argument, config)
        return target(config) if self._is_class else functools.partial(target, config)

    def start(self, settings: object) -> Callable[..., Any]:
        """Binds the plugin's main function, and opens its stores."""
        function = self.bind(settings)
        _state.open_stores()
        return function


def find(namespace: Mapping[str, object], *roles: str) -> Marked | None:
    """Returns the only function of a module that has one of these roles."""
    found = {
        id(value): (name, value)
        for name, value in namespace.items()
        if callable(value) and inspect.getattr_static(value, MARK, None) in roles
    }
    if len(found) > 1:
        raise Stop(f"a project is one plugin, but plugin.py has {' and '.join(name for name, _ in found.values())}")
    return next((Marked(value) for _, value in found.values()), None)
