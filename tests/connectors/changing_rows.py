"""Filters and totals on rows that change. PostgreSQL computes the right results."""

import json
from typing import Any

from confluent_kafka import Producer

from captured import Captured, Row
from checks import PATIENCE, eventually, run_tests, until_equal
from node import Node
from servers import Postgres


def builtin(name: str, **config: Any) -> Row:
    return {"plugin": f"builtin:{name}", "config": config}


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
    assert producer.flush(PATIENCE) == 0
    expected = [[("[]", '{"x":1}'), ("[]", last)] for last in ('{"x":2}', '{"x":3}')]
    until_equal(lambda: [node.records(to) for to in stages], expected, "only the table's row is replaced")


def main() -> None:
    tests = [test_neither_a_reader_nor_a_header_changes_what_records_mean]
    tests += [test_a_filtered_copy_and_its_totals_equal_their_queries]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
