"""Comparisons of a job's outputs with a plain computation."""

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from confluent_kafka import Message

from frame.lab import Failure


def canonical(value: Any) -> str:
    return json.dumps(value, sort_keys=True)


def decoded(batches: Iterable[list[Message]]) -> Iterator[tuple[bytes, Any]]:
    """Yields the key and the JSON value of each record."""
    for records in batches:
        values = json.loads(b"[" + b",".join([record.value() for record in records]) + b"]")
        yield from zip([record.key() for record in records], values, strict=True)


def require_equal(what: str, found: dict[Any, Any], expected: dict[Any, Any]) -> None:
    if found != expected:
        key = next(key for key in (*expected, *found) if found.get(key) != expected.get(key))
        raise Failure(f"{what}: expected {expected.get(key)} and found {found.get(key)} for {key}")


def require_records(what: str, batches: Iterable[list[Message]], expected: Counter[tuple[bytes, str]]) -> None:
    """`expected` counts each pair of a key and a canonical value. Each different record is parsed only once."""
    written: Counter[tuple[bytes, bytes]] = Counter()
    for records in batches:
        written.update([(record.key(), record.value()) for record in records])
    found: Counter[tuple[bytes, str]] = Counter()
    for (key, value), count in written.items():
        found[key, canonical(json.loads(value))] += count
    require_equal(what, dict(found), dict(expected))
