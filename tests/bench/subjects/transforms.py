"""The cost of single built-in transforms on events."""

import json
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from frame.broker import Record
from frame.checks import canonical, require_records
from frame.job import OUTPUT, Job
from frame.lab import Lab
from frame.model import Benchmark
from frame.runners import on_node
from subjects.state import FIRST_MS, TEXTS, key, records, stage

RECORDS = 500_000
KEYS = 1000
# The key and the value of an output, from the number of its input. None stands for no output.
Output = Callable[[int], tuple[bytes, Any] | None]


def event(number: int, **changes: object) -> tuple[bytes, Any]:
    """Every fifth event repeats the one before it."""
    number -= number % 5 == 4
    return key(number % KEYS), {"id": number, "user": f"u{number % 997}", "text": TEXTS[number % len(TEXTS)]} | changes


def unique(number: int) -> tuple[bytes, Any] | None:
    return None if number % 5 == 4 else event(number)


def by_user(number: int) -> tuple[bytes, Any]:
    _, value = event(number)
    return value["user"].encode(), value


CASES: list[tuple[str, str, Output]] = [
    ("mask", "{hide: [user]}", partial(event, user="***")),
    ("rekey", "{by: user}", by_user),
    ("enrich", "{table: row, by: user}", partial(event, row=None)),
    ("dedupe", "{by: id, within: 1h}", unique),
    ("dedupe", "{by: id, within: 1h, grace: none}", unique),
    ("throttle", "{by: user, limit: 1000, per: 1m, grace: none}", event),
]


def job(plugin: str, config: str, output: Output, lab: Lab) -> Job:
    count = lab.size(RECORDS, 10_000)
    expected = Counter((each[0], canonical(each[1])) for each in map(output, range(count)) if each)

    def events() -> Iterator[Record]:
        for number, (of_key, value) in enumerate(map(event, range(count))):
            yield of_key, json.dumps(value, separators=(",", ":")).encode(), FIRST_MS + number

    tables = {"table": records(KEYS, KEYS)} if plugin == "enrich" else {}
    return Job(
        inputs={"in": events, **tables},
        records=count,
        outputs=expected.total(),
        stages=stage(plugin, config, "from: in, tables: {row: table}" if tables else "from: in"),
        check=lambda read: require_records("the outputs", read(OUTPUT), expected),
        options={"table": ("--config", "cleanup.policy=compact")},
    )


METHOD = f"""
One stage reads {RECORDS:,} events, and every fifth is a duplicate. All look-ups of `enrich` miss, and no group
reaches the limit of `throttle`. `dedupe` and `throttle` keep the order of each key, for which one task judges all
records. **Check:** the outputs are those that Python computes, in any order.
"""

BENCHMARK = Benchmark(
    "transforms",
    "Single transforms",
    METHOD,
    tuple(on_node(partial(job, *case), f"`{case[0]}` with `{case[1]}`") for case in CASES),
    group="more",
)
