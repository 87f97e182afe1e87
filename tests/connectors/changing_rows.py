"""Seeded pipelines on rows that change. SQLite and PostgreSQL compute the right results. $SEEDS is their number."""

import json
import os
import random
import sqlite3
from contextlib import closing
from typing import Any

from confluent_kafka import Producer

from captured import Captured, Row
from checks import IS_GATE, eventually, run_tests
from node import Node
from servers import Postgres


def builtin(name: str, **config: Any) -> Row:
    return {"plugin": f"builtin:{name}", "config": config}


# Each step has a query of the rows before it.
STEPS = [
    (builtin("filter", field="x", gte=0), "SELECT * FROM ({}) WHERE x >= 0"),
    (builtin("filter", field="h", equals=1, action="drop"), "SELECT * FROM ({}) WHERE h IS NOT 1"),
    (builtin("jq", program=".x = (.x // 1) * 2"), "SELECT g, h, coalesce(x, 1) * 2 AS x FROM ({})"),
    (builtin("jq", program="select(.x != 4) | {g: .h, h: .g, x}"), "SELECT h g, g h, x FROM ({}) WHERE x IS NOT 4"),
    (builtin("mask", remove=["h"]), "SELECT g, NULL AS h, x FROM ({})"),
]
FUNCTIONS = [
    ("count", "count(*)"),
    ({"count": "x"}, "count(x)"),
    ({"sum": "x"}, "coalesce(sum(x), 0)"),
    ({"min": "x"}, "min(x)"),
    ({"max": "x"}, "max(x)"),
    ({"distinct": "x"}, "count(DISTINCT x)"),
]


TOP = (
    builtin("top", by="g", order=[{"desc": "x"}, "h"], limit=3, **{"as": "h"}),
    """SELECT * FROM (SELECT g, row_number() OVER (PARTITION BY g ORDER BY x DESC NULLS LAST) AS h, x FROM ({}))
    WHERE h <= 3""",
)


def draw_join(name: str, at: int, chance: random.Random) -> list[tuple[Row, str]]:
    """Returns the steps that join NAME.AT with NAME.other. Only the rows of the first topic have its keys."""
    by = {"a": "g"} if at > 0 or chance.random() < 0.5 else {}
    kind, unmatched = chance.choice(
        [("", []), ("LEFT", ["a"]), ("RIGHT", ["b"]), ("FULL", ["a", "b"])][: 2 if by else 4]
    )
    join = builtin("join", topics={"a": f"{name}.{at}", "b": f"{name}.other"}, by=by, unmatched=unmatched)
    query = (
        f"SELECT b.g, a.h, coalesce(a.x, b.x) AS x FROM ({{}}) a {kind} JOIN other b ON b.id = a.{by.get('a', 'id')}"
    )
    return [(join, query), (builtin("jq", program="{g: .b.g, h: .a.h, x: (.a.x // .b.x)}"), "{}")]


def draw_pipeline(name: str, chance: random.Random) -> tuple[Row, str]:
    """Returns a pipeline from NAME.0 to NAME.N, where N is its number of stages, and its query."""
    chains, query = [], "SELECT * FROM input"
    for at, kind in enumerate(chance.choices(["map", "totals", "join", "top"], k=chance.randint(1, 4))):
        steps = chance.choices(STEPS, k=chance.randrange(3))
        if kind == "join":
            steps = draw_join(name, at, chance) + steps
        elif kind == "top":
            steps.append(TOP)
        elif kind == "totals":
            by = chance.choice([["g"], ["h"], ["g", "h"]])
            values = {column: chance.choice(FUNCTIONS) for column in "ghx" if column not in by}
            columns = ", ".join(f"{values[column][1]} AS {column}" if column in values else column for column in "ghx")
            plugin = builtin("aggregate", by=by, values={column: value for column, (value, _) in values.items()})
            steps.append((plugin, f"SELECT {columns} FROM ({{}}) GROUP BY {', '.join(by)}"))
            steps += chance.choices(STEPS, k=chance.randrange(2))
        chains.append([plugin for plugin, _ in steps])
        for _, step in steps:
            query = step.format(query)
    topics: Row = {f"{name}.{at}": {"partitions": chance.choice([1, 3, 7])} for at in range(len(chains) + 1)}
    for at in (0, len(chains)):
        topics[f"{name}.{at}"]["config"] = {"cleanup.policy": "compact"}
    stages: Row = {
        f"s{at}": {"from": f"{name}.{at}", "plugins": of, "to": f"{name}.{at + 1}"} for at, of in enumerate(chains)
    }
    topics[f"{name}.other"] = {"partitions": chance.choice([1, 3, 7]), "kind": "table"}
    for stage in stages.values():
        if any(plugin["plugin"] == "builtin:join" for plugin in stage["plugins"]):
            stage["from"] = [stage["from"], f"{name}.other"]
    return {"pipeline": name, "topics": topics, "stages": stages}, f"SELECT g, h, x FROM ({query})"


def check_seed(node: Node, seed: int) -> None:
    chance, name = random.Random(seed), f"rows{seed}"
    pipeline, query = draw_pipeline(name, chance)
    node.apply(pipeline)

    def results() -> list[str]:
        last = dict(node.records(f"{name}.{len(pipeline['stages'])}"))
        return sorted(repr(tuple(map(json.loads(row).get, "ghx"))) for row in last.values() if row)

    def keys_of_state() -> int:
        stages = [stage for stage in node.status()["stages"] if stage["pipeline"] == name]
        return sum(state["keys"] for stage in stages for state in stage.get("state_partitions", []))

    def draw_change(table: str) -> tuple[str, int, list[int | None] | None]:
        row = [chance.choice([None, *values]) for values in (range(5), range(3), range(-9, 10))]
        return table, chance.choice([0, chance.randrange(60)]), row if chance.random() < 0.75 else None

    partitioner = chance.choice(["murmur2", "consistent"])
    topics = {"input": f"{name}.0", "other": f"{name}.other"}
    rounds = [[draw_change(table) for _ in range(300) for table in topics] for _ in range(2)]
    with closing(sqlite3.connect(":memory:")) as judge:
        judge.executescript("".join(f"CREATE TABLE {table} (id PRIMARY KEY, g, h, x);" for table in topics))
        for turn, changes in enumerate([*rounds, [(table, key, None) for key in range(60) for table in topics]]):
            producer = Producer({"bootstrap.servers": node.bootstrap, "partitioner": partitioner, "log_level": 0})
            for table, key, row in changes:
                value = json.dumps(dict(zip("ghx", row, strict=True))) if row else None
                producer.produce(topics[table], key=str(key), value=value)
                judge.execute(f"DELETE FROM {table} WHERE id = ?", [key])
                judge.executemany(f"INSERT INTO {table} VALUES (?, ?, ?, ?)", [[key, *row]] if row else [])
            assert producer.flush(120) == 0
            if turn == 1 and seed % 5 == 0:
                node.kill()
                node.start()
            eventually(lambda: results() == sorted(map(repr, judge.execute(query))), f"seed {seed} gives {query}")
            if turn == 0 and " JOIN " in query:
                eventually(lambda: keys_of_state() > 0, f"seed {seed} shows its state")
    eventually(lambda: keys_of_state() == 0, f"seed {seed} leaves no state")
    node.run("pipeline", "delete", name)


def test_random_pipelines_equal_sqlite(node: Node, _: Postgres) -> None:
    for seed in range(int(os.environ.get("SEEDS", "6" if IS_GATE else "20"))):
        check_seed(node, seed)


def test_a_filtered_copy_and_its_totals_equal_their_queries(node: Node, server: Postgres) -> None:
    schema = """CREATE TABLE orders (id int PRIMARY KEY, shop int, amount int);
        INSERT INTO orders SELECT n, n % 7, n % 20 FROM generate_series(1, 200) n;
        CREATE TABLE large_orders (LIKE orders INCLUDING ALL);
        CREATE TABLE totals (shop int, amount int, n int, PRIMARY KEY (amount, shop));"""
    with Captured(node, server, schema) as shop:
        shop.topic = {"partitions": 3}
        pipeline, connection = shop.pipeline("orders"), server.connection(shop.name)
        pipeline["plugins"]["rows"] = {"file": "builtin:postgres", "grants": server.grants()}
        totals = [builtin("jq", program=".after"), builtin("aggregate", by=["shop", "amount"], values={"n": "count"})]
        pipeline["stages"] = {
            "large": builtin("filter", field="after.amount", gte=10) | {"from": shop.topic_of("orders"), "to": "large"},
            "count": {"from": "large", "plugins": totals, "to": "totals"},
        }
        configs = {"large": {"table": "large_{table}"}, "totals": {"table": "totals", "mode": "upsert"}}
        pipeline["sinks"] = {
            f"write-{topic}": {"from": topic, "plugin": "rows", "config": {"connection": connection, **config}}
            for topic, config in configs.items()
        }
        node.apply(pipeline)
        queries = {
            "TABLE large_orders": "SELECT * FROM orders WHERE amount >= 10",
            "TABLE totals": "SELECT shop, amount, count(*) FROM orders WHERE amount >= 10 GROUP BY 1, 2",
        }

        def are_equal() -> bool:
            return all(shop.sql(f"{a} ORDER BY 1, 2") == shop.sql(f"{b} ORDER BY 1, 2") for a, b in queries.items())

        eventually(are_equal, "the snapshot is copied")
        for change in [
            "UPDATE orders SET amount = 19 - amount WHERE id % 3 = 0",
            "DELETE FROM orders WHERE shop = 2",
            "UPDATE orders SET id = -id, amount = id % 17 WHERE id % 4 = 0",
            "TRUNCATE orders; INSERT INTO orders VALUES (1, 1, 1), (2, 2, 12)",
        ]:
            shop.sql(change)
            eventually(are_equal, change)


def test_neither_a_reader_nor_a_header_changes_what_records_mean(node: Node, _: Postgres) -> None:
    topics: Row = {name: {"partitions": 1} for name in ("kept", "plain", "copied", "rows", "events")}
    topics["kept"] |= {"kind": "events", "config": {"cleanup.policy": "compact"}}
    node.apply({"pipeline": "reader", "topics": topics, "stages": {"s": {"from": "kept", "to": "copied"}}})
    chain = [builtin("filter", field="x", gte=0), builtin("aggregate", by=[], values={"x": {"sum": "x"}})]
    stages = {to: {"from": of, "plugins": chain, "to": to} for of, to in [("kept", "rows"), ("plain", "events")]}
    node.apply({"pipeline": "owner", "stages": stages})
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for topic in ("kept", "plain"):
        for x in (1, 2):
            producer.produce(topic, key="k", value=json.dumps({"x": x}), headers={"millstream.row": ""})
    assert producer.flush(120) == 0
    expected = [[("[]", '{"x":1}'), ("[]", last)] for last in ('{"x":2}', '{"x":3}')]
    eventually(lambda: [node.records(to) for to in stages] == expected, "only the table's row is replaced")


def main() -> None:
    tests = [test_neither_a_reader_nor_a_header_changes_what_records_mean]
    tests += [test_a_filtered_copy_and_its_totals_equal_their_queries, test_random_pipelines_equal_sqlite]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
