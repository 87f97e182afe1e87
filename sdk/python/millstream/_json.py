"""Reads and writes JSON. It calls the C code of `json` directly, as its wrappers cost more than a short record."""

import dataclasses
import json
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID


def _plain(value: Any) -> Any:
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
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
    _open, _plain, json.encoder.encode_basestring, None, ":", ",", False, False, False
)


def loads(data: bytes) -> Any:
    text = data.decode()
    try:
        value, end = _scan(text, 0)
        if end == len(text):
            return value
    except StopIteration:
        pass
    return _decoder.decode(text)


def dumps(value: object) -> bytes:
    try:
        # The replacement of a lone surrogate is its JSON escape.
        return "".join(_encode(value, 0)).encode("utf-8", "backslashreplace")
    except BaseException:
        _open.clear()
        raise
