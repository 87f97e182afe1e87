"""Writes BENCHMARKS.md, the pages in docs/benchmarks and the README's chart from the results."""

import re
import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from frame.chart import chart
from frame.lab import BENCH
from frame.model import Benchmark, Quantity, Samples
from frame.results import Result
from frame.tables import NOT_MEASURED, figures_table, number, table

TEMPLATES = BENCH / "pages"
SUMMARY = "BENCHMARKS.md"
DETAILS = "docs/benchmarks"
CHART = "docs/benchmarks.svg"
GENERATED = "<!-- tests/bench/run.py writes this page from tests/bench/pages, subjects and results. Edit those. -->"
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


def is_in_summary(quantity: Quantity) -> bool:
    return quantity.is_headline or quantity.chart is not None


def ratios(benchmark: Benchmark, samples: Samples) -> list[str]:
    """Leaves out the quantities that only repeat a figure of the table, and those that BENCHMARKS.md has."""
    measured = (each for each in benchmark.quantities if each.over and each.values(samples))
    return [f"{each.text}: {ratio(each, samples)}" for each in measured if not is_in_summary(each)]


def section(benchmark: Benchmark, samples: Samples) -> Iterator[str]:
    if not samples:
        return
    yield f"## {benchmark.title}"
    yield benchmark.method.strip()
    yield figures_table(samples)
    yield "\n".join(f"- {line}" for line in ratios(benchmark, samples))


def tenfold_section(benchmarks: Sequence[Benchmark], results: Results) -> Iterator[str]:
    rows = [[each.title, each.method, ", ".join(ratios(each, results[each.name].samples))] for each in benchmarks]
    if rows:
        yield "## Ten times the size"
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


def page_of(name: str, templates: Mapping[str, str]) -> str:
    """Returns the page whose template has a place for this benchmark, like `{produce}`."""
    found = [page for page, template in templates.items() if f"{{{name}}}" in template]
    assert len(found) == 1, f"exactly one template in {TEMPLATES} must have {{{name}}}"
    return found[0]


def headlines_table(benchmarks: Sequence[Benchmark], results: Results, templates: Mapping[str, str]) -> str:
    rows = []
    for benchmark in benchmarks:
        samples = samples_of(benchmark, results)
        anchor = re.sub(r"[^\w -]", "", benchmark.title.lower()).replace(" ", "-")
        link = f"[{benchmark.title}]({page_of(benchmark.name, templates)}#{anchor})"
        headlines = (each for each in benchmark.quantities if is_in_summary(each) and each.values(samples))
        rows += [[link, each.text, ratio(each, samples)] for each in headlines]
    return table(["benchmark", "comparison", "ratio"], rows)


def pages(benchmarks: Sequence[Benchmark], results: Results) -> dict[str, str]:
    """Returns the pages by their paths. Leaves out goals, other binaries, and benchmarks without a result."""
    templates = {
        SUMMARY if file.stem == "summary" else f"{DETAILS}/{file.stem}.md": file.read_text("utf-8")
        for file in TEMPLATES.glob("*.template")
    }
    shown = {each.name: results[each.name] for each in benchmarks if samples_of(each, results)}
    with_section = [each for each in benchmarks if each.group != TENFOLD]
    tenfold = [each for each in benchmarks if each.group == TENFOLD and each.name in shown]
    places = {each.name: "\n\n".join(section(each, samples_of(each, shown))) for each in with_section}
    places |= {
        TENFOLD: "\n\n".join(tenfold_section(tenfold, shown)),
        "headlines": headlines_table(with_section, shown, templates),
        "peers": distinct(result.peers for result in shown.values()),
        "runs": runs_table(shown),
    }
    head = GENERATED
    if any(result.is_smoke for result in shown.values()):
        head += "\n\n**Smoke sizes: these figures mean nothing.**"
    filled = {path: f"{head}\n\n{template.format_map(places)}" for path, template in templates.items()}
    # Empty places leave blank lines.
    return {path: re.sub(r"\n{3,}", "\n\n", text).rstrip() + "\n" for path, text in filled.items()}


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
    (root / DETAILS).mkdir(parents=True, exist_ok=True)
    (root / CHART).write_text(chart_of(benchmarks, results), "utf-8")
    for path, text in pages(benchmarks, results).items():
        (root / path).write_text(text, "utf-8")
    return root / SUMMARY
