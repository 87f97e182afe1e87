"""Plugins in TypeScript, Python and Go: the time from a save to its output, their CPU time, and windows."""

import contextlib
import itertools
import json
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from frame.checks import canonical, require_records
from frame.job import OUTPUT, PLUGIN_CPU, RATE, SECONDS, Job
from frame.lab import BENCH, Lab, require, until
from frame.model import OURS, Benchmark, Figures, Quantity, Run, Side
from frame.process import Command, running
from frame.projects import LANGUAGES, built, project
from frame.python import python_with
from frame.runners import new_name, on_kafka, on_node
from subjects.state import FIRST_MS, key

STAGES = [f"job: {{from: in, plugin: own, to: {OUTPUT}, parallelism: 1}}"]
PIPELINE = f"pipeline: own\nplugins: {{own: build/own.wasm}}\nstages:\n  {STAGES[0]}\n"
ORDERS = 100_000
SALES = 200_000
KEYS = 100
WINDOW_MS = 10_000
QUIX = "Quix Streams"
QUIX_VERSION = "3.28.1"


@contextlib.contextmanager
def watched(language: str, name: str, lab: Lab) -> Iterator[Run]:
    directory = project(lab, language, "json")
    (directory / "pipeline.yaml").write_text(PIPELINE)
    sample = directory.parent / "sample"
    sample.write_text("{}\n")
    source = (directory / name).read_text()
    saves = itertools.count(1)
    command = ["env", "-C", directory, lab.binary, "plugin", "dev", "--input", sample]
    with running(command, directory.parent / "dev.log") as dev:

        def run() -> Figures:
            number = next(saves)
            started = time.monotonic()
            (directory / name).write_text(source.replace("seen", f"save{number}"))
            until("the new output is shown", lambda: f'{{"save{number}":true}}' in dev.output(), 0.01)
            return {SECONDS: time.monotonic() - started}

        until("the first output is shown", lambda: "waiting for changes" in dev.output(), seconds=600)
        require('{"seen":true}' in dev.output(), dev.output())
        # The first build writes lock files, which start a second one.
        time.sleep(5)
        yield run


def order(number: int) -> dict[str, object]:
    """Returns 220 bytes of JSON."""
    return {
        "id": 100_000 + number,
        "customer": f"customer-{number:04}",
        "email": f"user{number:04}@example.com",
        "country": "DE",
        "product": "mechanical keyboard (black)",
        "quantity": 1 + number % 9,
        "price": 100.25 + number % 800,
        "is_gift": False,
        "status": "in transit",
        "at": "2026-03-01T12:00:00Z",
    }


def json_job(language: str, lab: Lab) -> Job:
    count = lab.size(ORDERS, 5000)
    records = [(key(n), json.dumps(order(n), separators=(",", ":")).encode(), 0) for n in range(1000)]
    expected = Counter({(key(n), canonical(order(n) | {"seen": True})): count // 1000 for n in range(1000)})
    return Job(
        inputs={"in": lambda: records * (count // 1000)},
        records=count,
        outputs=count,
        stages=STAGES,
        check=lambda read: require_records("the outputs", read(OUTPUT), expected),
        plugins={"own": built(lab, language, "json")},
    )


def window_job(lab: Lab) -> Job:
    count = lab.size(SALES, 20_000)
    sales = [(key(n % KEYS), n * n % 997, FIRST_MS + n) for n in range(count)]
    windows: dict[tuple[bytes, int], list[int]] = {}
    for shop, amount, at in sales:
        windows.setdefault((shop, at - at % WINDOW_MS), []).append(amount)
    expected = Counter(
        (shop, canonical({"start": start, "count": len(amounts), "sum": sum(amounts)}))
        for (shop, start), amounts in windows.items()
    )
    # These close all windows but their own.
    sales += [(key(n), 0, (FIRST_MS + count) // WINDOW_MS * WINDOW_MS + 2 * WINDOW_MS) for n in range(KEYS)]
    return Job(
        inputs={"in": lambda: ((shop, b'{"amount":%d}' % amount, at) for shop, amount, at in sales)},
        records=count,
        outputs=len(expected),
        stages=STAGES,
        check=lambda read: require_records("the windows", read(OUTPUT), expected),
    )


def python_window_job(lab: Lab) -> Job:
    return replace(window_job(lab), plugins={"own": built(lab, "Python", "window", "count")})


def quix(_: Lab, __: Job, address: str, directory: Path) -> Command:
    python = python_with(f"quixstreams=={QUIX_VERSION}")
    return [python, BENCH / "streams/quix_window.py", address, new_name(), directory / "state"]


SAVES = Benchmark(
    "saves",
    "From a save to its output",
    """
`millstream plugin dev --input` watches a transform of a few lines, which it has built before. Each save renames a
field. **Check:** the output has the new name.
""",
    tuple(
        Side(language, partial(watched, language, name))
        for language, name in [("TypeScript", "plugin.ts"), ("Python", "plugin.py")]
    ),
    tuple(
        Quantity(f"from a save to its output, in {language}", (language, SECONDS), unit="s", at_most=seconds)
        for language, seconds in [("TypeScript", 2), ("Python", 5)]
    ),
)
JSON = Benchmark(
    "languages",
    "JSON in each language",
    f"""
A plugin parses {ORDERS:,} records of 220 bytes with ten fields into an object without a type, adds a field, and writes
them, in one thread. Rust uses `serde_json::Value`. The code is in [tests/languages](../../tests/languages). The ratios
compare the CPU time of the plugins alone. **Check:** the outputs are those of a plain computation.
""",
    tuple(on_node(partial(json_job, language), language) for language in LANGUAGES),
    tuple(
        Quantity(f"CPU time for JSON in {language} vs Rust", (language, PLUGIN_CPU), ("Rust", PLUGIN_CPU), at_most=10)
        for language in list(LANGUAGES)[1:]
    ),
)
WINDOWS = Benchmark(
    "python-windows",
    "Windows in Python",
    f"""
A plugin in Python counts and sums {SALES:,} records with {KEYS} keys in windows of 10 s, and writes each closed window.
Quix Streams {QUIX_VERSION} uses its `Count` and `Sum`, exactly once, and commits each second. Each side has one thread.
**Check:** the windows are those of a plain computation.
""",
    (on_node(python_window_job), on_kafka(QUIX, window_job, quix)),
    (Quantity("throughput vs Quix Streams, with the start", (OURS, RATE), (QUIX, RATE), at_least=2, is_headline=True),),
)
