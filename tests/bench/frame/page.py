"""Writes BENCHMARKS.md and its chart from the results."""

import re
import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from frame.chart import chart
from frame.lab import BENCH
from frame.model import Benchmark, Quantity, Samples
from frame.results import Result
from frame.rounds import beside
from frame.tables import NOT_MEASURED, bound, figures_table, measured, quantities_table, table, verdict

CHART = "docs/benchmarks.svg"
GROUPS = {"goals": "Figures", "tenfold": "Ten times the size", "more": "More figures"}

Results = Mapping[str, Result]


def samples_of(benchmark: Benchmark, results: Results) -> Samples:
    return results[benchmark.name].samples if benchmark.name in results else {}


def anchor(title: str) -> str:
    return re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")


def distinct(texts: Iterable[str]) -> str:
    return "; ".join(dict.fromkeys(filter(None, texts))) or NOT_MEASURED


def goals_table(benchmarks: Sequence[Benchmark], results: Results) -> str:
    rows = []
    for benchmark in benchmarks:
        samples = samples_of(benchmark, results)
        for goal in (quantity for quantity in benchmark.quantities if quantity.is_goal):
            link = f"[{goal.text}](#{anchor(benchmark.title)})"
            rows.append([link, bound(goal), measured(goal, samples), verdict(goal, samples)])
    return table(["what", "goal", "measured", "met"], rows)


def origin(name: str, result: Result, shows_hardware: bool) -> str:
    rounds = max(len(values) for figures in result.samples.values() for values in figures.values())
    facts = [f"commit {result.commit}", result.date, f"{rounds} round{'s' * (rounds > 1)} in {result.seconds} s"]
    facts += [f"access log: {result.access_log}"] if result.access_log else []
    facts += [result.hardware] if shows_hardware else []
    warning = " **Smoke sizes: these figures mean nothing.**" if result.is_smoke else ""
    return f"`run.py --only {name}`: {', '.join(facts)}.{warning}"


def beside_binary(benchmark: Benchmark, label: str, samples: Samples) -> str:
    """Compares the first figure of each side with that of the other binary."""
    ratios = []
    for side in (side.name for side in benchmark.sides if side.name in samples):
        column = next(iter(samples[side]))
        ratios.append(Quantity(f"{side}: {column} beside {label}", (side, column), (beside(side, label), column)))
    return quantities_table(ratios, samples)


def section(benchmark: Benchmark, results: Results) -> Iterator[str]:
    shows_hardware = len({result.hardware for result in results.values()}) > 1
    yield f"### {benchmark.title}"
    yield benchmark.method.strip()
    if result := results.get(benchmark.name):
        yield figures_table(result.samples)
        yield quantities_table(benchmark.quantities, result.samples)
        yield origin(benchmark.name, result, shows_hardware)
    else:
        yield f"`run.py --only {benchmark.name}`: {NOT_MEASURED}."
    for name, result in results.items():
        of, _, label = name.partition(".beside-")
        if label and of == benchmark.name:
            yield f"**Beside the binary {label}.**"
            yield figures_table(result.samples)
            yield beside_binary(benchmark, label, result.samples)
            yield origin(f"{of} --peer-binary {label}=PATH", result, shows_hardware)


def page(benchmarks: Sequence[Benchmark], results: Results) -> str:
    sections = []
    for group, title in GROUPS.items():
        sections.append(f"## {title}")
        sections += [part for each in benchmarks if each.group == group for part in section(each, results)]
    return (
        (BENCH / "page.template")
        .read_text("utf-8")
        .format(
            chart=CHART,
            goals=goals_table(benchmarks, results),
            hardware=distinct(result.hardware for result in results.values()),
            peers=distinct(result.peers for result in results.values()),
            sections="\n\n".join(filter(None, sections)),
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
