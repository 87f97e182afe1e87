"""Converts the values of state to JSON and back, and refuses a value that would come back as another."""

import dataclasses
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

    def __init__(self, name: str, kind: Any) -> None:
        self._name = name
        self._kind = kind
        self._is_json = kind in _JSON_TYPES
        self._flat = _flat_fields(kind)

    def read(self, plain: Any) -> Any:
        if self._flat and type(plain) is dict and len(plain) == len(self._flat):
            for name, kind in self._flat:
                if type(plain.get(name)) is not kind:
                    break
            else:
                return self._kind(**plain)
        return convert(plain, self._kind, "value")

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


def _flat_fields(kind: Any) -> list[tuple[str, type]]:
    if not hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__post_init__"):
        return []
    try:
        flat = [(name, hint) for name, (hint, _) in (fields(kind) or {}).items() if hint in _JSON_TYPES]
    except NameError:
        # A field has a class that is defined after the store.
        return []
    return flat if len(flat) == len(dataclasses.fields(kind)) else []
