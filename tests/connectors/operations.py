"""Operations on pipelines that run: resets of capture, and added partitions."""

import json

from captured import Captured
from checks import equal, eventually, not_in_gate, run_tests
from node import Node, RequestError
from servers import Postgres

ITEMS = "CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items SELECT generate_series(1, 20), 0"


def test_only_a_reset_produces_the_deletes_of_a_named_slot(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        shop.sql("CREATE PUBLICATION own FOR TABLE items, marks WITH (publish_via_partition_root = true)")
        shop.sql("SELECT pg_create_logical_replication_slot('own', 'pgoutput')")
        shop.sql("DELETE FROM items WHERE id > 4")
        shop.start("items", slot="own", publication="own")
        shop.compare("items")
        shop.pause()
        shop.sql("DELETE FROM items WHERE id < 3")
        shop.reset()
        shop.catch_up()
        equal([3, 4], sorted(json.loads(key)["id"] for key, row in dict(shop.records("items")).items() if row))


def test_a_reset_stops_once_at_a_delete_without_a_key(node: Node, server: Postgres) -> None:
    schema = "CREATE TABLE log (n int); ALTER TABLE log REPLICA IDENTITY FULL; INSERT INTO log VALUES (1), (2)"
    with Captured(node, server, schema) as shop:
        shop.start("log")
        shop.pause()
        shop.sql("DELETE FROM log WHERE n = 1")
        shop.reset()
        shop.stops("it has no key")
        shop.pause()
        shop.command("resume")
        shop.shows("streaming")


def test_partitions_are_added_only_when_a_copy_has_caught_up(_: Node, server: Postgres) -> None:
    """Below level 5, nothing keeps the order of moved keys."""
    tables = f"{ITEMS}; CREATE TABLE copy (LIKE items INCLUDING ALL)"
    with Node({"cluster.level.max": "4"}) as node, Captured(node, server, tables) as shop:
        node.secret("postgres", server.PASSWORD)
        topic = shop.topic_of("items")
        pipeline = shop.pipeline("items")
        config = {"connection": server.connection(shop.name), "table": "copy"}
        pipeline["plugins"]["rows"] = {"file": "builtin:postgres", "config": config, "grants": server.grants()}
        pipeline["topics"]["passed"] = {"partitions": 1}
        pipeline["stages"] = {"pass": {"from": topic, "to": "passed"}}
        pipeline["sinks"] = {"copy": {"from": "passed", "plugin": "rows"}}
        node.apply(pipeline)
        for count, part in enumerate(["pass", "copy"], 2):
            name = f"{shop.name}/{part}"
            node.run("pipeline", "pause", name)
            shop.sql("UPDATE items SET n = n + 1")
            shop.catch_up()
            alter = ["topic", "alter", topic, "--partitions", str(count)]
            refused = node.attempt(*alter)
            assert refused.returncode == 1 and "has not caught up" in refused.stderr, refused
            try:
                node.request("POST", f"topics/{topic}/partitions", {"partitions": count})
                raise AssertionError("the route has added partitions")
            except RequestError as error:
                equal(409, error.status)
            node.run("pipeline", "resume", name)
            eventually(lambda alter=alter: "instead of" in node.attempt(*alter).stdout, "partitions are added")
            equal(str(20 * (count - 1)), shop.sql("SELECT sum(n) FROM copy"))
        node.run("pipeline", "pause", f"{shop.name}/copy")
        shop.sql("UPDATE items SET n = 0")
        shop.catch_up()
        node.run("topic", "alter", topic, "--partitions", "4", "--force")


if __name__ == "__main__":
    tests = [
        test_only_a_reset_produces_the_deletes_of_a_named_slot,
        test_a_reset_stops_once_at_a_delete_without_a_key,
        test_partitions_are_added_only_when_a_copy_has_caught_up,
    ]
    with Postgres() as postgres, Node() as shared:
        shared.secret("postgres", postgres.PASSWORD)
        run_tests([tests[0], *map(not_in_gate, tests[1:])], shared, postgres)
