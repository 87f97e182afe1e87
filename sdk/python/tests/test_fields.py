"""Stored fields that a type lacks."""

from dataclasses import dataclass, field
from typing import Any, TypedDict

import pytest
from millstream import DROP, Record, State, Stop, Table, Windows, transform
from millstream.testing import Harness

RENAME = "has the field 'count', which the type lacks, and lacks the type's field 'seen'.*--rebuild"


@dataclass
class Count:
    count: int = 0


@dataclass
class Renamed:
    seen: int = 0


class Sparse(TypedDict, total=False):
    count: int
    omitted: int


@dataclass
class Computed:
    count: int
    added: int = 0
    double: int = field(init=False)

    def __post_init__(self):
        self.double = self.count * 2


def read(kind, stored, **options):
    old = State("s", Any)
    harness = Harness(transform(lambda record: old.put("k", stored) or DROP))
    harness.run("a")
    new = State("s", kind, **options)
    harness.upgrade(transform(lambda record: Record(json=new.get("k"))))
    return harness.run("a", "b").outputs[1].json()


@pytest.mark.parametrize(
    ("kind", "stored"),
    [
        (Renamed, {"count": 3}),
        (list[Renamed], [{"seen": 1}, {"count": 3}]),
        (dict[str, Renamed | None], {"a": {"count": 3}}),
    ],
)
def test_a_renamed_field_stops_the_stage(kind, stored):
    with pytest.raises(Stop, match=RENAME):
        read(kind, stored)


@pytest.mark.parametrize("kind", [Count, Sparse])
def test_a_removed_field_is_named_once(kind, caplog):
    assert read(kind, {"count": 3, "last": 1}) == {"count": 3}
    assert caplog.messages == ["store 's': the type lacks the stored field 'last', so writes drop it"]


@pytest.mark.parametrize(
    ("kind", "stored"),
    [
        (Computed, {"count": 3, "double": 6}),
        (Renamed, {"count": None}),
        (Computed | Renamed, {"seen": 3}),
        (dict, {"count": 3}),
    ],
)
def test_values_that_lose_nothing_are_read_quietly(kind, stored, caplog):
    read(kind, stored)
    assert not caplog.messages


def test_conversions_and_tables_may_ignore_fields(caplog):
    assert read(Renamed, {"count": 3}, format=1, older={0: lambda data: Renamed()}) == {"seen": 0}
    rows = Table("rows", Renamed)
    harness = Harness(transform(lambda record: Record(json=rows.get("k"))), tables={"rows": {"k": {"count": 3}}})
    assert harness.run("a").outputs[0].json() == {"seen": 0}
    assert not caplog.messages


def test_a_renamed_field_of_a_window_stops_the_stage():
    def windowed(kind):
        windows = Windows.tumbling("w", kind, "1s")
        return transform(lambda record: windows.update("k", 1, lambda value: value or kind()) and DROP)

    harness = Harness(windowed(Count))
    harness.run("a")
    harness.upgrade(windowed(Renamed))
    with pytest.raises(Stop, match=RENAME):
        harness.run("a")
