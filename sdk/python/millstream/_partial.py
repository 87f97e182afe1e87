"""Partials: records that the host has added up before a shuffle."""

from dataclasses import dataclass
from decimal import Decimal

from ._json import loads


@dataclass(frozen=True)
class PartialNumbers:
    """The exact totals of one field, over the `count` records in which it is a number."""

    count: int
    sum: Decimal
    min: Decimal | None
    max: Decimal | None


@dataclass(frozen=True)
class Partial:
    """The totals of `count` records, including the one that carries them."""

    count: int
    # Their least timestamp.
    earliest: int
    # The fields that a record has had, at least as null.
    numbers: dict[str, PartialNumbers]


def read_partial(header: bytes) -> Partial:
    plain = loads(header)
    numbers = {
        name: PartialNumbers(of["count"], Decimal(of["sum"]), _optional(of["min"]), _optional(of["max"]))
        for name, of in plain["numbers"].items()
    }
    return Partial(plain["count"], plain["earliest"], numbers)


def _optional(text: str | None) -> Decimal | None:
    return None if text is None else Decimal(text)
