"""Counts and sums the amounts of each key in windows of 10 seconds."""

from collections.abc import Iterator
from dataclasses import dataclass

from millstream import Record, Windows, transform


@dataclass
class Config:
    version: int = 0


@dataclass
class Total:
    count: int
    sum: int


totals = Windows.tumbling("totals", Total, "10s")


@transform
def add_up(record: Record, _: Config) -> Iterator[Record]:
    for window in totals.closed(record):
        yield record.replace(json={"start": window.start, "count": window.value.count, "sum": window.value.sum})
    if not record.timer:
        amount = record.json()["amount"]
        totals.update(
            record.key,
            record.timestamp,
            lambda old: Total(old.count + 1, old.sum + amount) if old else Total(1, amount),
        )
