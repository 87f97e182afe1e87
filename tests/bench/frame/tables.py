"""Numbers and tables in Markdown."""

import math
import statistics
from collections.abc import Iterable, Sequence

from frame.model import Quantity, Samples

NOT_MEASURED = "not measured"
# A table with more figures has a row for each figure, and a column for each side.
COLUMNS_MAX = 20


def number(value: float) -> str:
    """Rounds to three digits."""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if rounded >= 100 else f"{rounded:g}"


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (headings, ["---"] * len(headings), *rows))


def figures_table(samples: Samples) -> str:
    """Has the median of each figure, and leaves out the columns that are 0 for all sides."""
    columns = list(dict.fromkeys(name for figures in samples.values() for name in figures if any(figures[name])))
    rows = [
        [side, *(number(statistics.median(figures[name])) if name in figures else "" for name in columns)]
        for side, figures in samples.items()
    ]
    if len(columns) > COLUMNS_MAX:
        headings, *turned = zip(["", *columns], *rows, strict=True)
        return table(headings, turned)
    return table(["", *columns], rows)


def median_interval(values: Sequence[float]) -> tuple[float, float] | None:
    """Returns a confidence interval of at least 95 % for the median, by the sign test. That needs six values."""
    ordered = sorted(values)
    interval = None
    chance = 0.0
    for outside in range(len(ordered) // 2):
        chance += 2 * math.comb(len(ordered), outside) / 2 ** len(ordered)
        if chance <= 0.05:
            interval = (ordered[outside], ordered[-1 - outside])
    return interval


def difference(ratios: Sequence[float]) -> str:
    """Says whether the ratios differ from 1 by more than chance explains."""
    if not (interval := median_interval(ratios)):
        return "too few rounds to tell: use --rounds 6 or more"
    return "higher" if interval[0] > 1 else "lower" if interval[1] < 1 else "no difference is proven"


def bound(goal: Quantity) -> str:
    limit = f"≤ {goal.at_most:g}" if goal.at_least is None else f"≥ {goal.at_least:g}"
    return f"{limit} {goal.unit}".strip() + (" in every round" if goal.in_every_round else "")


def verdict(goal: Quantity, samples: Samples) -> str:
    values = goal.values(samples)
    return NOT_MEASURED if not values else "yes" if goal.is_met(values) else "**no**"


def quantities_table(quantities: Iterable[Quantity], samples: Samples) -> str:
    rows = []
    for quantity in quantities:
        if values := quantity.values(samples):
            goal = f"{bound(quantity)}: {verdict(quantity, samples)}" if quantity.is_goal else ""
            median = f"{number(statistics.median(values))} {quantity.unit}".strip()
            interval = " to ".join(map(number, median_interval(values) or ()))
            rows.append([quantity.text, median, interval, ", ".join(map(number, values)), goal])
    return table(["", "median", "95 % interval", "each round", "goal"], rows) if rows else ""
