"""Writes BENCHMARKS.md and its chart from the results."""

import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from frame.chart import chart
from frame.lab import BENCH
from frame.model import Benchmark, Quantity, Samples
from frame.results import Result
from frame.tables import NOT_MEASURED, figures_table, number, table

CHART = "docs/benchmarks.svg"
# The benchmarks of this group share one table.
TENFOLD = "tenfold"

Results = Mapping[str, Result]


def samples_of(benchmark: Benchmark, results: Results) -> Samples:
    return results[benchmark.name].samples if benchmark.name in results else {}


def distinct(texts: Iterable[str]) -> str:
    return "; ".join(dict.fromkeys(filter(None, texts))) or NOT_MEASURED


def ratio(quantity: Quantity, samples: Samples) -> str:
    """Returns the median, with the lowest and the highest round if they differ."""
    values = quantity.values(samples)
    lowest = number(min(values))
    highest = number(max(values))
    spread = f" ({lowest}-{highest})" if lowest != highest else ""
    return f"**{number(statistics.median(values))} {quantity.unit}**{spread}"


def ratios(benchmark: Benchmark, samples: Samples) -> list[str]:
    """Leaves out the quantities that only repeat a figure of the table."""
    measured = (each for each in benchmark.quantities if each.over and each.values(samples))
    return [f"{each.text}: {ratio(each, samples)}" for each in measured]


def section(benchmark: Benchmark, samples: Samples) -> Iterator[str]:
    yield f"### {benchmark.title}"
    yield benchmark.method.strip()
    yield figures_table(samples)
    yield "\n".join(f"- {line}" for line in ratios(benchmark, samples))


def tenfold_section(benchmarks: Sequence[Benchmark], results: Results) -> Iterator[str]:
    rows = [[each.title, each.method, ", ".join(ratios(each, results[each.name].samples))] for each in benchmarks]
    if rows:
        yield "### Ten times the size"
        yield "Each benchmark runs on a node at two sizes, with the same check."
        yield table(["benchmark", "larger run", "growth"], rows)


def runs_table(results: Results) -> str:
    """Has one row for all benchmarks that were measured under the same conditions."""
    names: dict[tuple[str, ...], list[str]] = {}
    for name, result in results.items():
        rounds = max(len(values) for figures in result.samples.values() for values in figures.values())
        log = f" (log: {result.access_log})" if result.access_log else ""
        names.setdefault((result.date, result.commit, str(rounds), result.hardware), []).append(f"`{name}`{log}")
    rows = [[", ".join(names[conditions]), *conditions] for conditions in sorted(names)]
    return table(["benchmarks", "date", "commit", "rounds", "hardware"], rows)


def page(benchmarks: Sequence[Benchmark], results: Results) -> str:
    """Leaves out goals, comparisons with other binaries, and benchmarks without a result."""
    measured = [each for each in benchmarks if samples_of(each, results)]
    shown = {each.name: results[each.name] for each in measured}
    parts = []
    if any(result.is_smoke for result in shown.values()):
        parts.append("**Smoke sizes: these figures mean nothing.**")
    parts += [part for each in measured if each.group != TENFOLD for part in section(each, shown[each.name].samples)]
    parts += tenfold_section([each for each in measured if each.group == TENFOLD], shown)
    return (
        (BENCH / "page.template")
        .read_text("utf-8")
        .format(
            chart=CHART,
            peers=distinct(result.peers for result in shown.values()),
            sections="\n\n".join(filter(None, parts)),
            runs=runs_table(shown),
        )
    )


def chart_of(benchmarks: Sequence[Benchmark], results: Results) -> str:
    bars = []
    for benchmark in benchmarks:
        for quantity in benchmark.quantities:
            if quantity.chart and (values := quantity.values(samples_of(benchmark, results))):
                bars.append((quantity.chart, statistics.median(values)))
    cores = distinct(result.hardware.partition(" (")[0] for result in results.values())
    note = f"Medians of alternating runs on {cores}. Jobs run exactly once, and their start is left out."
    return chart(bars, note if bars else "Not measured.")


def write(benchmarks: Sequence[Benchmark], results: Results, root: Path) -> Path:
    (root / CHART).parent.mkdir(parents=True, exist_ok=True)
    (root / CHART).write_text(chart_of(benchmarks, results), "utf-8")
    (root / "BENCHMARKS.md").write_text(page(benchmarks, results), "utf-8")
    return root / "BENCHMARKS.md"
