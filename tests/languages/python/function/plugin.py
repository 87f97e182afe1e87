"""A function for SQL: it multiplies its argument `x`, which must not be negative."""

from dataclasses import dataclass

from millstream import Record, transform


@dataclass
class Config:
    factor: int = 1


@transform
def worth(record: Record, config: Config) -> Record:
    x = record.json()["x"]
    if x < 0:
        raise ValueError("x is negative")
    return record.replace(json=x * config.factor)
