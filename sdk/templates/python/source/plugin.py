"""my-plugin: sends numbered records, one every so often, and goes on where it was."""

import time
from dataclasses import dataclass

from millstream import Record, positions, producer, source


@dataclass
class Config:
    text: str
    """The text in front of each number."""
    every_ms: int
    """The time between two records."""
    last: int | None = None
    """The number with which the work is done."""

    def __post_init__(self) -> None:
        if min(self.every_ms, self.last or 0) < 0:
            raise ValueError("`every_ms` and `last` must be 0 or more")


@source
def ticks(config: Config) -> None:
    number = int(positions.load() or 0)
    while config.last is None or number < config.last:
        number += 1
        producer.send(Record(f"{config.text} {number}"))
        # In one commit with the record.
        positions.save(str(number))
        time.sleep(config.every_ms / 1000)
