"""State, tables, timers and windows."""

import operator
import random
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from unittest import mock

import pytest
from millstream import (
    DROP,
    Invalid,
    Partial,
    PartialNumbers,
    Record,
    State,
    Windows,
    _changes,
    _windows,
    timers,
    transform,
)
from millstream.testing import Harness


@pytest.mark.parametrize("cache_bytes", [0, 1 << 20])
def test_state_acts_like_a_dict_with_rollbacks(cache_bytes, monkeypatch):
    monkeypatch.setattr(_changes, "_CACHE_BYTES_MAX", cache_bytes)
    store = State("s", int)
    dice = random.Random(1)
    kept = {}

    @transform
    def change(record):
        nonlocal kept
        model = dict(kept)
        for number in range(4):
            key = str(dice.randrange(30))
            assert store.get(key) == model.pop(key, None)
            if number % 2:
                model[key] = store.update(key, lambda _: record.offset)
            else:
                store.delete(key)
            expected = sorted((name.encode(), value) for name, value in model.items() if name[0] == key[0])
            assert list(store.scan(key[0])) == expected
        record.text()
        kept = model
        return DROP

    harness = Harness(change)
    for _ in range(5):
        assert all("value is null" in reason for reason in harness.run(*["a", "b", None] * 10).rejected.values())
        assert harness.state("s") == kept


def test_timers_and_lifetimes():
    seen = State("seen", int)

    @transform
    def remind(record):
        if record.timer:
            return record
        timers.set("wall", record.key, timers.wall_time() + 1000)
        seen.put(record.key, record.json(), lifetime="1s")
        return DROP

    harness = Harness(remind)
    assert "`seen` must be an integer" in harness.run(Record("1", key="a"), Record("[]", key="b")).rejected[1]
    assert not harness.advance_clock("999ms").outputs
    assert [output.key for output in harness.advance_clock("1ms").outputs] == [b"a"]
    assert harness.state("seen") == {}


def test_older_formats_are_converted_or_refused():
    old = State("s", int)
    harness = Harness(transform(lambda record: old.put("k", 7) or DROP))
    harness.run("a")
    read = transform(lambda record: Record(json=new.get("k")))
    new = State("s", list[int], format=1)
    with pytest.raises(Invalid):
        harness.upgrade(read)
    new = State("s", list[int], format=1, older={0: lambda data: [int(data)]})
    harness.upgrade(read)
    assert harness.run("a").outputs[0].json() == [7]


@dataclass
class Opened:
    at: float


@dataclass
class Closed:
    at: float


@dataclass
class Hidden:
    count: int = field(default=0, init=False)

    def counted(self):
        self.count += 1
        return self


@pytest.mark.parametrize(
    ("kind", "good", "bad", "reason"),
    [
        (dict, {"a": [{"404": 1}]}, {"a": [{404: 1}]}, "use str(key)"),
        (Hidden, Hidden(), Hidden().counted(), "as another value"),
        (Opened | Closed, Opened(1), Closed(1), "as another value"),
        (Opened, Opened(1.5), Opened("1"), "must be a number"),
    ],
)
def test_a_value_comes_back_as_it_was_or_is_refused(kind, good, bad, reason):
    store = State("s", kind)
    windows = Windows.tumbling("w", kind, "1s")
    seen = []

    @transform
    def keep(record):
        def change(old):
            seen.append(old)
            return good if record.value else bad

        store.update("k", change) if record.offset < 3 else windows.update("k", 0, change)
        return DROP

    rejected = Harness(keep).run(*["a", None, "a"] * 2).rejected
    assert [index for index, text in rejected.items() if reason in text] == [1, 4]
    assert seen == [None, good, good] * 2


@pytest.mark.parametrize("cache_bytes", [0, 5000, 1 << 20])
def test_reading_ahead_saves_calls_and_changes_no_result(cache_bytes, monkeypatch):
    monkeypatch.setattr(_changes, "_CACHE_BYTES_MAX", cache_bytes)
    store = State("s", int)
    harness = Harness(transform(lambda record: Record(json=store.update(record.key, lambda old: (old or 0) + 1))))
    keys = [str(number) for number in random.Random(1).choices(range(90), k=300)]
    with mock.patch.object(harness._stores, "get", wraps=harness._stores.get) as get:
        outputs = harness.run(*(Record(key=key) for key in keys), Record()).outputs
    assert [output.json() for output in outputs] == [keys[: index + 1].count(key) for index, key in enumerate(keys)]
    assert get.call_count <= 10 or cache_bytes < 1 << 20


def counter(windows):
    @transform
    def count(record):
        if not record.timer:
            windows.update(record.key, record.timestamp, lambda count: (count or 0) + 1)
        return [Record(json=[window.start, window.end, window.value]) for window in windows.closed(record)]

    return count


def feed(harness, *times):
    return [output.json() for output in harness.run(*(Record(key="k", timestamp=time) for time in times)).outputs]


def flush(harness):
    closed = [output.json() for output in harness.advance_event_time(2**50).outputs]
    assert harness.state("w") == {}
    return closed


def test_windows_close_after_their_grace():
    harness = Harness(counter(Windows.hopping("w", int, "10ms", "5ms", grace="2ms")))
    assert feed(harness, 1, 11, 7) == []
    assert feed(harness, 12) == [[0, 10, 2]]
    feed(harness, 3, 8)
    assert (list(harness.outcome.rejected), harness.metrics) == ([0], {"late_records": 2})
    assert flush(harness) == [[5, 15, 4], [10, 20, 2]]


def partial(earliest, latest, numbers=""):
    header = f'{{"count":5,"earliest":{earliest},"numbers":{{{numbers}}}}}'
    return Record(key="k", timestamp=latest).with_header("millstream.partial", header)


def combining(windows):
    @transform
    def count(record):
        if not record.timer:
            totals = record.partial()
            added = totals.count if totals else 1
            windows.update(record.key, record.timestamp, lambda count: (count or 0) + added, partial=totals)
        return [Record(json=[window.start, window.end, window.value]) for window in windows.closed(record)]

    return Harness(count)


def test_a_partial_has_exact_numbers():
    a = '"a":{"count":2,"sum":"9.000000000000000001","min":"-1","max":"10.000000000000000001"}'
    b = '"b":{"count":0,"sum":"0","min":null,"max":null}'
    exact = PartialNumbers(2, Decimal("9.000000000000000001"), -1, Decimal("10.000000000000000001"))
    assert partial(1, 2, f"{a},{b}").partial() == Partial(5, 1, {"a": exact, "b": PartialNumbers(0, 0, None, None)})


def test_a_partial_counts_as_its_records_also_if_it_is_late():
    harness = combining(Windows.hopping("w", int, "20ms", "10ms", drop_late=True))
    feed(harness, 25)
    assert not harness.run(partial(1, 2), partial(11, 12), partial(21, 22)).rejected
    assert harness.metrics == {"late_records": 10}
    assert flush(harness) == [[10, 30, 11], [20, 40, 6]]


def test_a_partial_of_two_windows_or_of_sessions_is_rejected():
    for windows in (Windows.tumbling("w", int, "10ms"), Windows.sessions("w", int, "10ms", operator.add)):
        harness = combining(windows)
        feed(harness, 10)
        assert "different windows" in harness.run(partial(9, 10)).rejected[0]
        assert flush(harness) == [[10, 20, 1]]


def test_a_record_joins_two_sessions():
    harness = Harness(counter(Windows.sessions("w", int, "10ms", operator.add)))
    assert feed(harness, 0, 18, 9, 28) == [[0, 28, 3]]
    feed(harness, 27)
    assert "late" in harness.outcome.rejected[0]
    assert flush(harness) == [[28, 38, 1]]


@pytest.mark.parametrize(
    ("size", "time", "hours"),
    [("1d", "03-29T12:00", 23), ("1d", "10-25T12:00", 25), ("1h", "10-25T01:30", 1), ("1mo", "03-05T00:00", 743)],
)
def test_windows_follow_the_clocks_of_a_zone(size, time, hours):
    harness = Harness(counter(Windows.tumbling("w", int, size, zone="Europe/Berlin")))
    feed(harness, int(datetime.fromisoformat(f"2026-{time}+00:00").timestamp() * 1000))
    ((start, end, _),) = flush(harness)
    assert end - start == hours * 3_600_000


@pytest.mark.parametrize("seed", range(10))
def test_each_record_counts_once_through_changes_of_the_settings(seed, monkeypatch):
    monkeypatch.setattr(_windows, "_REVIEWED_MAX", 1)
    dice = random.Random(seed)
    harness = Harness(transform(lambda record: DROP))
    closed = []
    for step in range(8):
        size, grace = (f"{dice.randint(1, 60)}ms" for _ in range(2))
        kinds = [Windows.tumbling("w", int, size, grace=grace), Windows.sessions("w", int, size, operator.add)]
        harness.upgrade(counter(dice.choice(kinds)))
        closed += feed(harness, *(step * 50 + dice.randrange(50) for _ in range(5)))
    closed += flush(harness)
    assert sum(count for _, _, count in closed) == 40
