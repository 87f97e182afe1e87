"""Joins, look-ups and `dedupe` on several partitions. PostgreSQL and plain Python compute the right results."""

import json
import random
from collections.abc import Iterable

from confluent_kafka import Producer

from captured import Captured, Row
from changing_rows import builtin
from checks import PATIENCE, eventually, not_in_gate, run_tests, until_equal
from node import Node
from servers import Postgres

PAST = 1_700_000_000_000
SHOP = """CREATE TABLE customers (id int PRIMARY KEY, land int);
    CREATE TABLE orders (id int PRIMARY KEY, customer int);"""
CUSTOMERS = "INSERT INTO customers SELECT n, n % {0} FROM generate_series({0}, 600) n;"
ORDERS = "INSERT INTO orders SELECT n, greatest(9, n - 1500) FROM generate_series({0}, 2200, {0}) n;"


def kept(partitions: int) -> Row:
    return {"partitions": partitions, "config": {"retention.ms": "-1"}}


def produce(node: Node, topic: str, records: Iterable[tuple[object, Row | None]]) -> None:
    """A value's field `at` is its time after PAST."""
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for key, value in records:
        time = PAST + value["at"] if value and "at" in value else 0
        producer.produce(topic, key=str(key), value=json.dumps(value) if value else None, timestamp=time)
    assert producer.flush(PATIENCE) == 0


def values(node: Node, topic: str) -> list[Row]:
    return [json.loads(value) for _, value in node.records(topic)]


def test_a_join_its_totals_and_top_rows_follow_captured_tables(node: Node, server: Postgres) -> None:
    with Captured(node, server, SHOP + CUSTOMERS.format(3) + ORDERS.format(1)) as shop:
        shop.topic = {"partitions": 3}
        pipeline = shop.pipeline("orders", "customers")
        tables = {"o": shop.topic_of("orders"), "c": shop.topic_of("customers")}
        join = builtin("join", topics=tables, by={"o": "after.customer"})
        count = builtin("aggregate", by="c.after.land", values={"n": "count", "sum": {"sum": "o.after.id"}})
        top = [builtin("jq", program=".after"), builtin("top", by="land", order=["id"], limit=2)]
        pipeline["topics"] |= {"lands": {}, "first": {}}
        pipeline["stages"] = {
            "join": join | {"from": list(tables.values()), "to": "joined"},
            "count": count | {"from": "joined", "to": "lands"},
            "top": {"from": tables["c"], "plugins": top, "to": "first"},
        }
        node.apply(pipeline)
        queries = {
            "lands": "SELECT land, count(*), sum(o.id) FROM orders o JOIN customers c ON c.id = customer GROUP BY 1",
            "first": "SELECT * FROM (SELECT *, rank() OVER (PARTITION BY land ORDER BY id) FROM customers) r "
            "WHERE rank < 3",
        }

        def is_right(topic: str) -> bool:
            rows = [json.loads(row).values() for row in dict(node.records(topic)).values() if row]
            return sorted("|".join(map(str, row)) for row in rows) == sorted(shop.sql(queries[topic]).split())

        for change in [
            "SELECT 1",
            "UPDATE customers SET land = 7 WHERE id % 9 = 0; DELETE FROM customers WHERE id % 4 = 0",
            "UPDATE orders SET customer = nullif(id % 50, 7) WHERE id % 3 = 0",
            "TRUNCATE customers;" + CUSTOMERS.format(5),
            "UPDATE orders SET customer = 6; TRUNCATE orders;" + ORDERS.format(7),
            "TRUNCATE orders, customers",
        ]:
            shop.sql(change)
            try:
                eventually(lambda: all(map(is_right, queries)), change)
            except AssertionError:
                results = {topic: (dict(node.records(topic)), shop.sql(query)) for topic, query in queries.items()}
                print(results, node.attempt("status").stdout, node.log()[-5000:], sep="\n")
                raise


def test_look_ups_wait_for_the_snapshot_and_follow_a_truncate(node: Node, server: Postgres) -> None:
    with Captured(node, server, SHOP + CUSTOMERS.format(3)) as shop:
        shop.topic = {"partitions": 3}
        node.run("topic", "create", "asked")
        produce(node, "asked", [(key, {"id": key}) for key in range(200)])
        pipeline = shop.pipeline("customers")
        pipeline["topics"] |= {"flat": {"partitions": 7}, "answered": {}}
        enrich = builtin("enrich", table="c", by="id") | {"tables": {"c": "flat"}}
        pipeline["stages"] = {
            "flatten": builtin("jq", program=".after.land") | {"from": shop.topic_of("customers"), "to": "flat"},
            "enrich": enrich | {"from": "asked", "to": "answered"},
        }

        def check(count: int, first: int) -> None:
            until_equal(lambda: len(node.records("answered")), count, "all are answered")
            expected = [{"id": key, "c": key % first if key >= first else None} for key in range(200)]
            assert values(node, "answered")[-200:] == expected

        node.apply(pipeline)
        check(200, 3)
        shop.sql("TRUNCATE customers;" + CUSTOMERS.format(100))
        until_equal(lambda: len(node.records("flat")), 598 + 1 + 501, "the changes arrive")
        # A source that has caught up once need not run.
        node.run("pipeline", "pause", f"{shop.name}/capture")
        node.kill()
        node.start()
        produce(node, "asked", [(key, {"id": key}) for key in range(200)])
        check(400, 100)


def test_dedupe_keeps_the_order_of_each_key_and_shows_what_waits(node: Node, _: Postgres) -> None:
    stage = builtin("dedupe", by="id", within="1h") | {"from": "twice", "to": "once"}
    pipeline = {"pipeline": "dedupe", "topics": {"twice": kept(3), "once": kept(7)}}
    node.apply(pipeline | {"stages": {"s": stage | {"idle": "never"}}})
    produce(node, "twice", [(number % 200, {"id": number % 800, "at": 0}) for number in range(1600)])
    eventually(lambda: "1600 record(s) wait" in node.run("status"), "the status shows them")
    node.apply(pipeline | {"stages": {"s": stage}})
    until_equal(lambda: len(node.records("once")), 800, "the backlog passes without a flush")
    ids = [value["id"] for value in values(node, "once")]
    assert sorted(ids, key=lambda number: number % 200) == sorted(range(800), key=lambda number: number % 200)


def test_a_flush_releases_all_that_waits_after_a_reset_has_skipped_records(node: Node, _: Postgres) -> None:
    stage = builtin("dedupe", within="1h", grace="1m") | {"from": "held", "to": "freed", "idle": "never"}
    node.apply({"pipeline": "held", "topics": {"held": kept(1), "freed": kept(1)}, "stages": {"s": stage}})
    produce(node, "held", [(at, {"at": at}) for at in range(100)])
    eventually(lambda: "100 record(s) wait" in node.run("status"), "all of them wait")
    node.run("pipeline", "pause", "held")
    produce(node, "held", [("skipped", {"at": 100})])
    node.run("pipeline", "reset", "held", "--to", "end", "--force")
    node.run("pipeline", "resume", "held")
    node.run("pipeline", "flush", "held")
    assert values(node, "freed") == [{"at": at} for at in range(100)]


def test_each_payment_gets_the_rate_of_its_time(node: Node, _: Postgres) -> None:
    chance = random.Random(1)
    rates = [{"of": chance.randrange(5), "at": at} for at in range(100, 3000, 20)]
    payments = [{"of": chance.randrange(6), "at": at} for at in range(3000)]
    stage = builtin("join", topics=["paid", "rates"], as_of="rates", unmatched="paid")
    stage |= {"from": ["paid", "rates"], "by": {"paid": "of", "rates": "$key.of"}, "to": "valued"}
    topics = {"paid": kept(7), "rates": kept(3), "valued": kept(1)}
    node.apply({"pipeline": "rates", "topics": topics, "stages": {"s": stage}})
    produce(node, "paid", enumerate(payments))
    produce(node, "rates", [(json.dumps({"of": rate["of"]}), rate) for rate in rates])
    node.run("pipeline", "flush", "rates")
    results = sorted(values(node, "valued"), key=lambda pair: pair["paid"]["at"])
    for paid, result in zip(payments, results, strict=True):
        earlier = [rate for rate in rates if rate["of"] == paid["of"] and rate["at"] <= paid["at"]]
        assert result == {"paid": paid, "rates": earlier[-1] if earlier else None}


def test_an_inner_join_does_not_delay_the_windows_behind_it(node: Node, _: Postgres) -> None:
    stages = {
        "join": builtin("join", topics=["a", "b"], within="3650d") | {"from": ["a", "b"], "to": "pairs"},
        "count": builtin("aggregate", by=[], window="1s", values={"n": "count"}) | {"from": "pairs", "to": "n"},
    }
    node.apply({"pipeline": "inner", "topics": dict.fromkeys(["a", "b", "pairs", "n"], kept(3)), "stages": stages})
    for topic in "ab":
        produce(node, topic, [(at, {"at": at}) for at in range(0, 5500, 10)])
    until_equal(lambda: [value["n"] for value in values(node, "n")], [100] * 5, "five windows close")
    del stages["join"]["config"]["within"]
    refused = node.attempt("validate", node.write({"pipeline": "other", "stages": {"join": stages["join"]}}))
    assert "joins tables, but topic a has events" in refused.stderr, refused


@not_in_gate
def test_large_results_and_a_rejected_one_cost_no_other_result(node: Node, _: Postgres) -> None:
    join = builtin("join", topics=["small", "large"], by={"small": "of"})
    top = builtin("top", order=["small.id"], limit=300)
    check = builtin("jq", program='if .rank == 7 then error("seven") else .small.id end')
    topics = {"small": {"kind": "table"}, "large": {"kind": "table"}, "ranks": {}, "letters": {}}
    stages = {
        "join": join | {"from": ["small", "large"], "to": "wide"},
        "top": {"from": "wide", "plugins": [top, check], "to": "ranks", "on_error": {"dead_letter": "letters"}},
    }
    node.apply({"pipeline": "wide", "topics": topics, "stages": stages})
    produce(node, "large", [(1, {"text": "x" * 120_000})])
    for first, end in [(2, 301), (1, 2)]:
        produce(node, "small", [(key, {"id": key, "of": 1}) for key in range(first, end)])
        ranks = {str(rank): str(key) for rank, key in enumerate(range(first, 301), 1) if rank != 7}

        def has_ranks(expected: dict[str, str] = ranks) -> bool:
            return dict(node.records("ranks")) == expected

        eventually(has_ranks, "all other ranks are written")
    assert values(node, "letters")[-1]["small"]["id"] == 7


def test_a_dedupe_that_is_applied_again_finds_its_state(node: Node, _: Postgres) -> None:
    for order, count in [("any", 50), ("key", 51)]:
        stage = builtin("dedupe", by="id", within="1h", order=order) | {"from": "again", "to": "unique"}
        pipeline = {"pipeline": "again", "topics": {"again": kept(3), "unique": {}}, "stages": {"s": stage}}
        assert ("can reorder" in node.attempt("apply", node.write(pipeline)).stderr) == (order == "key")
        produce(node, "again", [(key, {"id": key}) for key in range(count)])
        node.run("pipeline", "flush", "again")
        assert len(node.records("unique")) == count
        node.run("pipeline", "delete", "again")


def test_envelopes_delete_and_truncate_behind_a_projection(node: Node, _: Postgres) -> None:
    node.run("topic", "create", "changes", "--partitions", "3", "--config", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for at, (op, partition, key) in enumerate(zip("tcctcccd", "10200122", "-ab-cdee", strict=True)):
        value = json.dumps({"op": op, "before": None, "after": {"v": 1 << at} if op == "c" else None, "source": {}})
        producer.produce("changes", value, key.strip("-") or None, int(partition), timestamp=PAST + at)
    assert producer.flush(PATIENCE) == 0
    plugins = [
        builtin("jq", program="{v: .after.v}"),
        builtin("aggregate", by=[], values={"n": "count", "v": {"sum": "v"}}),
    ]
    stage = {"from": "changes", "read": "table", "plugins": plugins, "to": "left"}
    node.apply({"pipeline": "changes", "topics": {"left": kept(1)}, "stages": {"s": stage}})
    node.run("pipeline", "flush", "changes")
    assert values(node, "left")[-1] == {"n": 2, "v": 16 + 32}


def main() -> None:
    tests = [
        test_a_join_its_totals_and_top_rows_follow_captured_tables,
        test_dedupe_keeps_the_order_of_each_key_and_shows_what_waits,
        test_a_flush_releases_all_that_waits_after_a_reset_has_skipped_records,
        test_each_payment_gets_the_rate_of_its_time,
        test_envelopes_delete_and_truncate_behind_a_projection,
        test_large_results_and_a_rejected_one_cost_no_other_result,
        test_a_dedupe_that_is_applied_again_finds_its_state,
        test_an_inner_join_does_not_delay_the_windows_behind_it,
        test_look_ups_wait_for_the_snapshot_and_follow_a_truncate,
    ]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
