"""Notices that a plugin has changed the result of `record.json()`, and then writes the unchanged value."""

import json
from collections.abc import Iterator, Sequence
from typing import Any

from ._errors import Reject
from ._json import dumps, loads

# A value, the result of parsing it, and the first JSON of that result if it has a declared type.
Copy = tuple[bytes, Any, bytes | None]
# A record may be parsed in a loop.
COPIES_MAX = 8
_MISTAKE = (
    "the result of record.json() was changed, but the output has the original value: write "
    "record.replace(json=changed), or record.replace(value=record.text()) to keep the original on purpose"
)


def snapshot(value: object) -> bytes:
    try:
        return dumps(value)
    except TypeError, ValueError:
        return b"null"


def check(copies: list[Copy], written: Sequence[bytes | None]) -> None:
    """Rejects the record if a parsed value is among the written ones, and the changes of its copy are not."""
    for data, copy, typed in copies:
        for value in written:
            if value is data:
                if loads(data) != copy if typed is None else snapshot(copy) != typed:
                    others = [other for other in written if other and other is not data]
                    if not others or not _has_changes(b" ".join(others), typed or data, snapshot(copy)):
                        raise Reject(_MISTAKE)
                break


def _has_changes(written: bytes, before: bytes, after: bytes) -> bool:
    """An output may have only a part of the copy, and in another format. So one of its new values is enough."""
    if after in written:
        return True
    leaves = set(_leaves(loads(after)))
    # After a mere deletion, any remaining value counts.
    new = leaves - set(_leaves(loads(before))) or leaves
    forms = (form for leaf in new for form in (str(leaf), json.dumps(leaf), json.dumps(leaf, ensure_ascii=False)))
    return any(form.encode(errors="replace") in written for form in forms)


def _leaves(value: object) -> Iterator[object]:
    if isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _leaves(item)
    else:
        yield value
