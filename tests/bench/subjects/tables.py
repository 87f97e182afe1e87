"""Totals, top lists and joins of rows that change, as built-in plugins and as SQL."""

import contextlib
import json
import random
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from frame.broker import PARTITIONS, Record
from frame.checks import require_equal
from frame.job import CPU, OUTPUT
from frame.lab import Lab
from frame.model import Benchmark, Figures, Quantity, Run, Side
from frame.node import Node, new_node
from frame.rounds import failing_as
from subjects.state import FIRST_MS

CHANGES = 300_000
ORDERS = 100_000
CUSTOMERS = 10_000
REGIONS = 10
YAML, SQL = "YAML", "SQL"

Row = dict[str, Any]
# The key of each record, and its row. The time of a record follows from its place.
Changes = list[tuple[int, Row | None]]
Results = Counter[tuple[Any, ...]]


@dataclass(frozen=True)
class Inputs:
    orders: Changes
    customers: Changes

    def records(self, topic: str) -> Iterator[Record]:
        changes: Changes = getattr(self, topic)
        for place, (key, row) in enumerate(changes):
            value = json.dumps(row, separators=(",", ":")).encode() if row else None
            yield b"%d" % key, value, FIRST_MS + place * len(self.orders) // len(changes)


def draw(lab: Lab) -> Inputs:
    chance, count = random.Random(1), lab.size(CHANGES, 6000)
    orders, customers = count * ORDERS // CHANGES, count * CUSTOMERS // CHANGES

    def order() -> tuple[int, Row | None]:
        key, customer = chance.randrange(orders), chance.randrange(customers)
        row = {"id": key, "customer": customer, "region": customer % REGIONS, "amount": chance.randrange(10**6)}
        return key, row if chance.random() < 0.9 else None

    names: Changes = [(n % customers, {"id": n % customers, "name": f"name {n}"}) for n in range(3 * customers)]
    return Inputs([order() for _ in range(count)], names)


def current(changes: Changes) -> dict[int, Row]:
    return {key: row for key, row in dict(changes).items() if row}


def groups(inputs: Inputs, by: str) -> dict[int, list[Row]]:
    rows = defaultdict(list)
    for row in current(inputs.orders).values():
        rows[row[by]].append(row)
    return rows


@dataclass(frozen=True)
class Case:
    topics: tuple[str, ...]
    plugin: Row
    query: Row
    expected: Callable[[Inputs], Results]
    # Reads a result of either side.
    result: Callable[[Row], tuple[Any, ...]]
    kind: str = "table"


def totals(by: str) -> Case:
    def expected(inputs: Inputs) -> Results:
        amounts = {group: [row["amount"] for row in rows] for group, rows in groups(inputs, by).items()}
        return Counter((group, sum(each), min(each), max(each)) for group, each in amounts.items())

    values = {"total": {"sum": "amount"}, "low": {"min": "amount"}, "high": {"max": "amount"}}
    columns = "sum(amount) AS total, min(amount) AS low, max(amount) AS high"
    return Case(
        ("orders",),
        {"plugin": "builtin:aggregate", "config": {"by": by, "values": values}},
        {"sql": f"SELECT {by}, {columns} FROM orders GROUP BY {by}"},
        expected,
        lambda row: (row[by], row["total"], row["low"], row["high"]),
    )


def top(by: str) -> Case:
    def expected(inputs: Inputs) -> Results:
        lists = (sorted(rows, key=lambda row: (-row["amount"], row["id"])) for rows in groups(inputs, by).values())
        return Counter((row[by], rank, row["id"]) for rows in lists for rank, row in enumerate(rows[:3], 1))

    ranked = f"SELECT *, row_number() OVER (PARTITION BY {by} ORDER BY amount DESC, id) AS rank FROM orders"
    return Case(
        ("orders",),
        {"plugin": "builtin:top", "config": {"by": by, "order": [{"desc": "amount"}, "id"], "limit": 3}},
        {"sql": f"SELECT * FROM ({ranked}) ranked WHERE rank <= 3"},
        expected,
        lambda row: (row[by], row["rank"], row["id"]),
    )


def pair(row: Row) -> tuple[Any, ...]:
    return (row["o"]["id"], row["c"]["name"]) if "o" in row else (row["id"], row["name"])


def present_pairs(inputs: Inputs) -> Results:
    customers = current(inputs.customers)
    return Counter((key, customers[row["customer"]]["name"]) for key, row in current(inputs.orders).items())


def pairs_of_their_time(inputs: Inputs) -> Results:
    # Of two records with one time, the version comes first.
    records = [
        (at, topic, value) for topic in ("customers", "orders") for _, value, at in inputs.records(topic) if value
    ]
    names, pairs = {}, Results()
    for _, topic, value in sorted(records):
        row = json.loads(value)
        if topic == "customers":
            names[row["id"]] = row["name"]
        elif row["customer"] in names:
            pairs[row["id"], names[row["customer"]]] += 1
    return pairs


BOTH = ("orders", "customers")
SIDES = {"topics": {"o": "orders", "c": "customers"}}
PAIRS = "SELECT o.id, o.amount, c.name FROM orders o JOIN customers {} c ON c.id = o.customer"
CASES = {
    "totals of small groups": totals("customer"),
    "totals of large groups": totals("region"),
    "top of small groups": top("customer"),
    "top of large groups": top("region"),
    "join of tables": Case(
        BOTH,
        {"plugin": "builtin:join", "config": SIDES | {"by": {"o": "customer"}}},
        {"sql": PAIRS.format("")},
        present_pairs,
        pair,
    ),
    "join as of a time": Case(
        BOTH,
        {
            "plugin": "builtin:join",
            "config": SIDES | {"as_of": "c"},
            "by": {"orders": "customer", "customers": "$key"},
            "idle": "never",
        },
        {
            "sql": PAIRS.format("FOR SYSTEM_TIME AS OF o._timestamp AS"),
            "time": dict.fromkeys(BOTH, "_timestamp"),
            "idle": "never",
        },
        pairs_of_their_time,
        pair,
        "events",
    ),
}


def pipeline(case: Case, side: str) -> str:
    columns = {
        "orders": "id bigint PRIMARY KEY, customer bigint, region bigint, amount bigint",
        "customers": "id bigint PRIMARY KEY, name text",
    }
    kinds = {"orders": case.kind, "customers": "table" if side == SQL else case.kind}
    topics: Row = {name: {"kind": kinds[name], "columns": columns[name]} for name in case.topics}
    topics[OUTPUT] = {"kind": case.kind}
    stage = case.query if side == SQL else case.plugin | {"from": list(case.topics)}
    topics = {name: settings | {"partitions": PARTITIONS} for name, settings in topics.items()}
    return json.dumps({"pipeline": "job", "topics": topics, "stages": {"job": stage | {"to": OUTPUT}}})


def results(node: Node, case: Case) -> Results:
    records = [(record.key(), record.value()) for batch in node.read(OUTPUT) for record in batch]
    values = dict(records).values() if case.kind == "table" else (value for _, value in records)
    return Counter(case.result(json.loads(value)) for value in values if value)


def cost(lab: Lab, inputs: Inputs, case: Case, side: str) -> float:
    with new_node(lab) as node:
        for topic in case.topics:
            node.create(topic)
            # A join by time rejects a tombstone, which lacks the field of its key.
            node.fill(topic, (record for record in inputs.records(topic) if record[1] or case.kind == "table"))
        before = node.cpu_seconds()
        node.apply(pipeline(case, side))
        node.control("pipeline", "flush", "job")
        seconds = node.cpu_seconds() - before
        require_equal("the results", dict(results(node, case)), dict(case.expected(inputs)))
    return seconds * 1e6 / sum(len(getattr(inputs, topic)) for topic in case.topics)


def on_node(side: str) -> Side:
    @contextlib.contextmanager
    def prepare(lab: Lab) -> Iterator[Run]:
        inputs = draw(lab)
        # This fills the cache of compiled plugins.
        for case in CASES.values():
            with new_node(lab) as node:
                node.apply(pipeline(case, side))

        def run() -> Figures:
            figures = {}
            for name, case in CASES.items():
                with failing_as(name):
                    figures[f"{name}, {CPU}"] = cost(lab, inputs, case, side)
            return figures

        yield run

    return Side(side, prepare)


BENCHMARK = Benchmark(
    "tables",
    "Tables in SQL and in YAML",
    f"""
A backlog has {CHANGES:,} changes of {ORDERS:,} orders, and every tenth is a delete. Each order has one of {CUSTOMERS:,}
customers, which are the small groups, and one of {REGIONS} regions, which are the large ones. Totals have a sum, a
minimum and a maximum, and top lists have three rows. The joins add the customer, whose row has three versions. CPU time
is that of the whole node, from `apply` to the end of a flush. **Check:** the results equal those that Python computes.
""",
    (on_node(SQL), on_node(YAML)),
    tuple(
        Quantity(f"{name}: CPU time of YAML vs SQL", (YAML, f"{name}, {CPU}"), (SQL, f"{name}, {CPU}"))
        for name in CASES
    ),
    "sql",
)
