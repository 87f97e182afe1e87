"""A benchmark as data: its sides, and the quantities that are computed from their figures."""

import statistics
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace

from frame.lab import Lab

OURS = "Millstream"
KAFKA = "Kafka"

# The figures of one run, by the headings of their columns.
Figures = dict[str, float]
# Runs a side once, and checks its result.
Run = Callable[[], Figures]
# For each side and column, the figure of each round.
Samples = dict[str, dict[str, list[float]]]


@dataclass(frozen=True)
class Side:
    """One of the things that a benchmark compares. `prepare` starts its servers, and stops them after all rounds."""

    name: str
    prepare: Callable[[Lab], AbstractContextManager[Run]]
    # True if it runs Apache Kafka. `--peer-binary` and `--no-peers` leave these out.
    needs_kafka: bool = False
    # True if it is only there for comparison, like the disk. `--peer-binary` does not run it a second time.
    is_reference: bool = False

    def as_reference(self) -> Side:
        return replace(self, is_reference=True)


def simple_side(name: str, run: Callable[[Lab], Figures], needs_kafka: bool = False) -> Side:
    """Returns a side whose runs share nothing."""
    return Side(name, lambda lab: nullcontext(lambda: run(lab)), needs_kafka)


@dataclass(frozen=True)
class Quantity:
    """A figure, or the ratio of two figures of the same round. With a bound, it is a goal, which only a run prints."""

    text: str
    # A side and a column.
    of: tuple[str, str]
    over: tuple[str, str] | None = None
    unit: str = "×"
    at_least: float | None = None
    at_most: float | None = None
    # The worst round decides, instead of the median.
    in_every_round: bool = False
    # Its label in the chart, if it belongs there.
    chart: str | None = None
    # True if it stands in BENCHMARKS.md, and not in the manual. All quantities of the chart do so, too.
    is_headline: bool = False
    # Takes the place of `over` in the rounds in which it is greater.
    or_over: tuple[str, str] | None = None

    @property
    def is_goal(self) -> bool:
        return self.at_least is not None or self.at_most is not None

    def values(self, samples: Samples) -> list[float]:
        """Returns the value of each round; none if a side was not measured."""
        values = samples.get(self.of[0], {}).get(self.of[1], [])
        if self.over:
            divisors = samples.get(self.over[0], {}).get(self.over[1], [])
            if self.or_over:
                divisors = list(
                    map(max, divisors, samples.get(self.or_over[0], {}).get(self.or_over[1], []), strict=False)
                )
            values = [value / divisor for value, divisor in zip(values, divisors, strict=False) if divisor]
        return [100 * value for value in values] if self.over and self.unit == "%" else values

    def decisive(self, values: list[float]) -> float:
        if not self.in_every_round:
            return statistics.median(values)
        return max(values) if self.at_least is None else min(values)

    def is_met(self, values: list[float]) -> bool:
        value = self.decisive(values)
        return (self.at_least is None or value >= self.at_least) and (self.at_most is None or value <= self.at_most)


@dataclass(frozen=True)
class Benchmark:
    name: str
    title: str
    # Markdown: the method, the check, and the known limits. Links are relative to docs/benchmarks.
    method: str
    sides: tuple[Side, ...]
    quantities: tuple[Quantity, ...] = ()
    # `goals` runs by default. The others are `sql`, `tenfold` and `more`.
    group: str = "goals"
    reads_access_log: bool = False
    # The default, and the fewest for BENCHMARKS.md. One round suffices only if it consists of many runs.
    rounds: int = 3
    # The names that it passes to `Lab.size`, and that `--size` can set.
    sizes: tuple[str, ...] = ()
