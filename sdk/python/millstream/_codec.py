"""Converts the values of state to JSON and back, and refuses a value that would come back as another."""

import dataclasses
import logging
from collections.abc import Iterator
from typing import Any

from . import _json
from ._native import with_fast_path
from ._types import Mismatch, convert, fields

_JSON_TYPES = (int, float, str, bool, list, dict)


@with_fast_path(_json.plain)
def dumps(value: object) -> bytes:
    """Refuses keys that JSON would turn into texts. The fast path gives up at those."""
    data = _json.dumps(value)
    _check_keys(value)
    return data


def _check_keys(value: object) -> None:
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise Mismatch(f"state is JSON, so a dict's keys must be str, not {type(key).__name__}: use str(key)")
            _check_keys(item)
    elif isinstance(value, list | tuple):
        for item in value:
            _check_keys(item)
    elif dataclasses.is_dataclass(value):
        _check_keys(_json.plain(value))


class Codec:
    """The type of a store's values. Those of JSON, and dataclasses that have only such fields, take a short way."""

    def __init__(self, name: str, kind: Any, *, is_table: bool = False) -> None:
        self._name = name
        self._kind = kind
        self._is_json = kind in _JSON_TYPES
        self._flat = _flat_fields(kind)
        # A type may take any part of a table's rows.
        self._on_unknown = None if is_table else self._note_unknown
        self._has_unknown = False
        # The dropped fields that the log has named.
        self._reported: set[str] = set()

    def read(self, plain: Any) -> Any:
        if self._flat and type(plain) is dict and len(plain) == len(self._flat):
            for name, kind in self._flat:
                if type(plain.get(name)) is not kind:
                    break
            else:
                return self._kind(**plain)
        self._has_unknown = False
        value = convert(plain, self._kind, "value", self._on_unknown)
        if self._has_unknown:
            self._check_dropped(plain, _json.loads(dumps(value)))
        return value

    def _note_unknown(self, kind: Any, keys: set[str], path: str) -> None:
        # A field with `init=False` is not read, but written.
        if keys.difference(getattr(kind, "__dataclass_fields__", ())):
            self._has_unknown = True

    def _check_dropped(self, stored: Any, written: Any) -> None:
        """Warns of the stored fields that the type drops, or fails if one of them may have been renamed."""
        dropped = [name for name, item in _lacking(stored, written) if item is not None]
        if dropped and (added := next(_lacking(written, stored), None)):
            raise Mismatch(
                f"it has the field {dropped[0]!r}, which the type lacks, and lacks the type's field {added[0]!r}: "
                "if that is a rename, keep the old name; or convert the values in a new format, "
                "or deploy or roll back with --rebuild"
            )
        for name in dropped:
            if name not in self._reported:
                self._reported.add(name)
                logging.getLogger("millstream").warning(
                    "store %r: the type lacks the stored field %r, so writes drop it", self._name, name
                )

    def checked(self, value: Any) -> Any:
        """Returns what to write. A value that can't be read would stop the stage later, and far from the mistake."""
        if type(value) is self._kind:
            if self._is_json:
                return value
            if self._flat:
                plain = {}
                for name, kind in self._flat:
                    item = plain[name] = getattr(value, name)
                    if type(item) is not kind:
                        break
                else:
                    return plain
        data = dumps(value)
        again = convert(_json.loads(data), self._kind, self._name)
        if again != value:
            is_other_class = dataclasses.is_dataclass(value) and type(again) is not type(value)
            if is_other_class or _json.loads(dumps(again)) != _json.loads(data):
                raise Mismatch(
                    f"`{self._name}` would read this {type(value).__name__} back as another value: "
                    "the store's type must declare all of its fields, and __init__ must take and keep them"
                )
        return value


def _lacking(one: Any, other: Any) -> Iterator[tuple[str, Any]]:
    """Yields the fields of one JSON value that another lacks, at any depth."""
    if type(one) is type(other) is list:
        for item, other_item in zip(one, other, strict=False):
            yield from _lacking(item, other_item)
    elif type(one) is type(other) is dict:
        for name, item in one.items():
            if name in other:
                yield from _lacking(item, other[name])
            else:
                yield name, item


def _flat_fields(kind: Any) -> list[tuple[str, type]]:
    if not hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__post_init__"):
        return []
    try:
        flat = [(name, hint) for name, (hint, _) in (fields(kind) or {}).items() if hint in _JSON_TYPES]
    except NameError:
        # A field has a class that is defined after the store.
        return []
    return flat if len(flat) == len(dataclasses.fields(kind)) else []
