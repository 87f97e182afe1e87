"""Joins of tables whose keys have the same columns in other orders and forms. Plain Python computes the results."""

import json
from collections import Counter

from confluent_kafka import Producer

from changing_rows import builtin
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from node import Node
from platforms import Cluster, Workers

TABLE = {"partitions": 3, "config": {"cleanup.policy": "compact"}}
# Shops and days have the same values, so swapped columns find a partner.
SALES = {n: {"shop": n % 4, "day": n // 4 % 4, "total": n * n} for n in range(40)}
COLUMNS = "shop int, day int, total int"


def send(node, topic, records):
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for key, value in records:
        producer.produce(topic, None if value is None else json.dumps(value), str(key))
    equal(0, producer.flush(PATIENCE))


def rows(node, topic):
    return {key: json.loads(row) for key, row in dict(node.records(topic)).items() if row}


def totals(by):
    return builtin("aggregate", by=by, values={"n": "count", "total": {"sum": "total"}})


def query(groups):
    return f"SELECT {groups}, sum(total) AS total FROM sales GROUP BY " + ", ".join(
        str(at + 1) for at in range(groups.count(",") + 1)
    )


def pipeline(name, sides):
    """Each side is a stage, a query, or None for a topic of others. The join writes to NAME.both."""
    inputs = {side: f"{name}.{side}" for side in "ab"}
    stages = {"join": builtin("join", topics=inputs) | {"from": list(inputs.values()), "to": f"{name}.both"}}
    for side, stage in zip("ab", sides, strict=True):
        if isinstance(stage, str):
            stages[side] = {"sql": stage.replace("sales", f"{name}.sales"), "to": inputs[side]}
        elif stage:
            stages[side] = stage | {"from": f"{name}.sales", "to": inputs[side]}
    topics = dict.fromkeys([*inputs.values(), f"{name}.both"], TABLE) | {f"{name}.sales": TABLE | {"columns": COLUMNS}}
    return {"pipeline": name, "topics": topics, "stages": stages}


def sums(sales):
    found = Counter()
    for sale in sales.values():
        found[sale["shop"], sale["day"]] += sale["total"]
    return found


def expect_pairs(node, name, sales, key=lambda shop, day: f"[{shop},{day}]"):
    def pairs():
        return {key: (row["a"]["total"], row["b"]["total"]) for key, row in rows(node, f"{name}.both").items()}

    until_equal(pairs, {key(*group): (total, total) for group, total in sums(sales).items()}, name)


def follow(node, name, sides, **options):
    """Checks the pairs before and after updates and deletes, which empty some groups."""
    node.apply(pipeline(name, sides))
    send(node, f"{name}.sales", SALES.items())
    expect_pairs(node, name, SALES, **options)
    changes = {n: None if sale["shop"] == 1 else sale | {"day": 3} for n, sale in SALES.items() if sale["shop"] < 2}
    send(node, f"{name}.sales", changes.items())
    expect_pairs(node, name, {n: sale for n, sale in (SALES | changes).items() if sale}, **options)
    node.run("pipeline", "delete", name)


def test_totals_with_swapped_columns_are_paired_by_name(node):
    follow(node, "swapped", [totals(["shop", "day"]), totals(["day", "shop"])])


@not_in_gate
def test_nested_columns_are_paired_by_the_ends_of_their_paths(node):
    def nested(program, by):
        return {"plugins": [builtin("jq", program=program), totals(by)]}

    row = "{shop: {id: .shop}, day: {id: .day}}"
    first = nested(f"{{total, after: {row}}}", ["after.shop.id", "after.day.id"])
    follow(node, "nested", [first, nested(f"{{total}} + {row}", ["day.id", "shop.id"])])


@not_in_gate
def test_queries_are_paired_with_totals_and_with_each_other(node):
    follow(node, "query", [query("day, shop"), totals(["shop", "day"])])
    key = '{{"day":{1},"shop":{0}}}'.format
    follow(node, "queries", [query("shop, day"), query("day, shop AS store")], key=key)


@not_in_gate
def test_the_by_of_a_stage_and_top_lists_have_columns(node):
    def by_stage(by):
        return builtin("aggregate", values={"total": {"sum": "total"}}) | {"by": by, "read": "events"}

    node.apply(pipeline("by", [by_stage(["shop", "day"]), by_stage(["day", "shop"])]))
    send(node, "by.sales", SALES.items())
    expect_pairs(node, "by", SALES)
    tops = [builtin("top", by=by, order=["total"], limit=1) for by in (["shop", "day"], ["day", "shop"])]
    node.apply(pipeline("top", tops))
    send(node, "top.sales", SALES.items())
    expect_pairs(node, "top", {n: SALES[n] for n in range(16)}, key="[{},{},1]".format)


@not_in_gate
def test_the_keys_of_a_producer_are_paired_or_rejected(node):
    file = pipeline("own", [totals(["shop", "day"]), None])
    file["topics"]["own.letters"] = {}
    file["stages"]["join"]["on_error"] = {"dead_letter": "own.letters"}
    node.apply(file)
    send(node, "own.sales", SALES.items())
    forms = ['{{"day": {1}, "shop": {0}}}', "[{}, {}]", '{{"shop_id":{},"day":{}}}']
    groups = enumerate(sums(SALES).items())
    send(node, "own.b", [(forms[at % 3].format(*group), {"total": total}) for at, (group, total) in groups])
    send(node, "own.b", [(key, {"total": 0}) for key in ('{"store":1,"date":2}', "1", "[1,2,3]")])
    expect_pairs(node, "own", SALES)
    until_equal(lambda: len(node.records("own.letters")), 3, "the letters")


def test_keys_that_can_never_match_are_refused(node):
    for other in (totals(["shop"]), totals(["day", "store"]), query("shop AS store, day AS date")):
        done = node.attempt("validate", node.write(pipeline("never", [totals(["shop", "day"]), other])))
        assert done.returncode != 0 and "does not match the key (shop, day)" in done.stdout + done.stderr, done


@not_in_gate
def test_a_join_stops_if_another_pipeline_swaps_the_columns_later(node):
    whole = pipeline("later", [totals(["shop", "day"]), totals(["day", "shop"])])
    join = whole | {"stages": {"join": whole["stages"].pop("join")}}
    node.apply(join)
    node.apply_beside(whole | {"pipeline": "writers"})
    eventually(lambda: "has other columns now" in node.attempt("status").stdout, "the join has stopped")
    send(node, "later.sales", SALES.items())
    node.apply(join)
    expect_pairs(node, "later", SALES)


def test_a_field_finds_a_key_in_quotes_and_in_an_object(node):
    topics = {"j.rates": {"partitions": 3}, "j.payments": {"partitions": 2}, "j.out": {}}
    join = builtin("join", topics={"rate": "j.rates", "payment": "j.payments"}, within="1h")
    by = {"from": ["j.payments", "j.rates"], "by": {"j.payments": "currency", "j.rates": "$key"}, "to": "j.out"}
    node.apply({"pipeline": "j", "topics": topics, "stages": {"join": join | by}})
    keys = {"USD": "USD", "EUR": '"EUR"', "JPY": '{"currency": "JPY"}'}
    send(node, "j.rates", [(key, name) for name, key in keys.items()])
    send(node, "j.payments", enumerate({"currency": name} for name in keys))
    expected = {name: {"payment": {"currency": name}, "rate": name} for name in keys}
    until_equal(lambda: rows(node, "j.out"), expected, "the pairs")


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
