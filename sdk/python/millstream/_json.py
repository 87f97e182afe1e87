"""Reads and writes JSON. It calls the C code of `json` directly, as its wrappers cost more than a short record."""

import dataclasses
import functools
import json
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from ._native import with_fast_path


@functools.cache
def _field_names(kind: Any) -> list[str] | None:
    return [field.name for field in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else None


def plain(value: Any) -> Any:
    if (names := _field_names(value.__class__)) is not None:
        return {name: getattr(value, name) for name in names}
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return f"{value // timedelta(milliseconds=1)}ms"
    if isinstance(value, Decimal | UUID):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, set | frozenset):
        return sorted(value)
    raise TypeError(f"a {type(value).__name__} can't be written as JSON")


def _refuse(constant: str) -> None:
    raise ValueError(f"{constant} is not a JSON value")


_decoder: Any = json.JSONDecoder(parse_constant=_refuse)
_scan = _decoder.scan_once
# The containers that are being written, to find cycles.
_open: dict[int, object] = {}
_encode = vars(json.encoder)["c_make_encoder"](
    _open, plain, json.encoder.encode_basestring, None, ":", ",", False, False, False
)


@with_fast_path(vars(json.decoder)["scanstring"])
def loads(data: bytes) -> Any:
    text = data.decode()
    try:
        value, end = _scan(text, 0)
        if end == len(text):
            return value
    except StopIteration:
        pass
    return _decoder.decode(text)


@with_fast_path(plain)
def dumps(value: object) -> bytes:
    try:
        # The replacement of a lone surrogate is its JSON escape.
        return "".join(_encode(value, 0)).encode("utf-8", "backslashreplace")
    except BaseException:
        _open.clear()
        raise
