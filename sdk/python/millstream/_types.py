"""Converts JSON to the types that a plugin declares, for its configuration, records and state."""

import dataclasses
import functools
import re
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict
from uuid import UUID

Duration = timedelta | str
# Gets a class, the keys that it does not take, and their path.
OnUnknown = Callable[[Any, set[str], str], None] | None

_UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


class Mismatch(ValueError):
    """A value does not fit its type. The message never has the value, which may be confidential."""


def milliseconds(duration: Duration) -> int:
    if isinstance(duration, timedelta) and duration >= timedelta():
        return duration // timedelta(milliseconds=1)
    if isinstance(duration, str) and (found := re.fullmatch(r"(\d{1,10}) ?(ms|s|m|h|d)", duration)):
        return int(found[1]) * _UNITS_MS[found[2]]
    raise ValueError(f'{duration!r} is not a duration: use a timedelta, or a text like "500ms", "30s", "5m" or "7d"')


PARSERS: dict[Any, Callable[[str], object]] = {
    timedelta: lambda text: timedelta(milliseconds=milliseconds(text)),
    datetime: lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    date: date.fromisoformat,
    Decimal: Decimal,
    UUID: UUID,
}
_NAMES: dict[Any, str] = {
    str: "a text",
    int: "an integer",
    float: "a number",
    Decimal: "a number",
    bool: "true or false",
    NoneType: "null",
    timedelta: "a time like 30s or 5m",
    datetime: "a time like 2026-03-01T10:00:00Z",
    date: "a date like 2026-03-01",
    UUID: "a UUID",
    dict: "a map",
    **dict.fromkeys((list, set, frozenset, tuple), "a list"),
}


@functools.cache
def fields(kind: Any) -> dict[str, tuple[Any, bool]] | None:
    """Returns the type of each field of a dataclass or TypedDict, and true if the field is required."""
    if is_typeddict(kind):
        return {name: (hint, name in kind.__required_keys__) for name, hint in get_type_hints(kind).items()}
    if not dataclasses.is_dataclass(kind):
        return None
    hints = get_type_hints(kind)
    return {
        field.name: (hints[field.name], field.default is field.default_factory is dataclasses.MISSING)
        for field in dataclasses.fields(kind)
        if field.init
    }


def choices(kind: Any) -> dict[Any, Any]:
    """Returns the members of an Enum or Literal by their JSON values."""
    if isinstance(kind, type(Enum)):
        members: list[Enum] = list(kind)
        return {member.value: member for member in members}
    return {choice: choice for choice in get_args(kind)} if get_origin(kind) is Literal else {}


def refuse_unknown(kind: Any, keys: set[str], path: str) -> None:
    raise Mismatch(f"`{path}.{min(keys)}` is unknown: the keys are {', '.join(fields(kind) or ())}")


def convert(value: Any, kind: Any, path: str, on_unknown: OnUnknown = None) -> Any:
    """Returns a JSON value as `kind`. A key that its class lacks is left out, after a call of `on_unknown`."""
    if type(value) is kind or kind is Any or kind is object:
        return value
    if (known := fields(kind)) is not None:
        value = convert(value, dict, path)
        if on_unknown and not value.keys() <= known.keys():
            on_unknown(kind, value.keys() - known.keys(), path)
        return kind(**_arguments(value, known, path, on_unknown))
    origin = get_origin(kind) or kind
    inner = get_args(kind)
    if origin in (Union, UnionType):
        return _first_fit(value, inner, path, on_unknown)
    if allowed := choices(kind):
        if isinstance(value, list | dict) or value not in allowed:
            raise Mismatch(f"`{path}` must be one of {', '.join(map(str, allowed))}")
        return allowed[value]
    if origin not in _NAMES or (origin is dict and inner and inner[0] is not str):
        raise TypeError(f"`{path}` can't have the type {kind}: use dataclasses and the types of JSON")

    if origin is dict and type(value) is dict:
        return {
            key: convert(item, inner[1] if inner else Any, f"{path}.{key}", on_unknown) for key, item in value.items()
        }
    if origin in (list, set, frozenset, tuple) and type(value) is list:
        is_fixed = origin is tuple and inner and ... not in inner
        kinds = inner if is_fixed else (inner or (Any,))[:1] * len(value)
        if len(kinds) != len(value):
            raise Mismatch(f"`{path}` must have {len(kinds)} items")
        return origin(convert(item, kinds[index], f"{path}.{index}", on_unknown) for index, item in enumerate(value))
    if kind is float and type(value) is int:
        return float(value) if abs(value) <= 2**53 else value
    if kind in PARSERS and (type(value) is str or kind is Decimal):
        try:
            return PARSERS[kind](str(value))
        except ValueError, ArithmeticError:
            pass
    raise Mismatch(f"`{path}` must be {_NAMES[origin]}")


def _arguments(
    value: dict[str, Any], known: dict[str, tuple[Any, bool]], path: str, on_unknown: OnUnknown
) -> dict[str, Any]:
    arguments = {}
    for name, (kind, is_required) in known.items():
        if name in value:
            item = value[name]
            arguments[name] = item if type(item) is kind else convert(item, kind, f"{path}.{name}", on_unknown)
        elif is_required:
            raise Mismatch(f"`{path}.{name}` is missing")
    return arguments


def _first_fit(value: Any, kinds: tuple[Any, ...], path: str, on_unknown: OnUnknown) -> Any:
    if type(value) in kinds:
        return value
    reasons = []
    for kind in kinds:
        if kind is not NoneType:
            try:
                return convert(value, kind, path, on_unknown)
            except Mismatch as error:
                reasons.append(str(error))
    raise Mismatch(", or ".join(reasons))
