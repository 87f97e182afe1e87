"""Records of one origin are judged in its order, or the stage stops before it passes the wrong one."""

from compositions import first_orders, pipeline_of

from captured import Row
from checks import chosen_platforms, equal, not_in_gate, run_tests, until_equal
from joins import builtin, produce, values
from node import Node
from platforms import Cluster, Workers
from plugin_files import PluginFiles
from table_edges import expect_stop

AWAY = builtin("rekey", by="id")
SHOPS = 21
ORDERS = [(key % SHOPS, {"id": key, "shop": key % SHOPS, "at": 0}) for key in range(10 * SHOPS)]


def ids(node: Node, topic: str) -> list[int]:
    return sorted(value["id"] for value in values(node, topic))


@not_in_gate
def test_records_without_a_grace_keep_the_order_of_their_origin(node: Node) -> None:
    first = builtin("dedupe", by="shop", within="1h", grace="none")
    three = builtin("throttle", by="shop", limit=3, per="1h", grace="none", order="any")
    for name, gate, count in [("now-first", first, SHOPS), ("now-three", three, 3 * SHOPS)]:
        equal(list(range(count)), first_orders(node, pipeline_of(name, [AWAY], [gate]), name))
    with Node() as shelf:
        own = PluginFiles(shelf, "builtin:rekey", "builtin:dedupe").rewrite(pipeline_of("now-own", [AWAY], [first]))
        equal(list(range(SHOPS)), first_orders(node, own, "now-own"))


def test_the_first_record_wins_without_a_grace_although_timestamps_go_back(node: Node) -> None:
    # The plan can't know that each id stays in one partition.
    node.apply(pipeline_of("back", [AWAY], [builtin("dedupe", by="id", within="1h", grace="none")]))
    produce(node, "back.in", [(0, {"id": key, "at": at}) for at in (900, 500, 700) for key in range(20)])
    expected = [(key, 900) for key in range(20)]
    until_equal(lambda: sorted((of["id"], of["at"]) for of in values(node, "back.out")), expected, "without a flush")
    # Here the records of a shop take different ways.
    node.apply(pipeline_of("ways", [AWAY], [builtin("dedupe", by="shop", within="1h", grace="none")]))
    times = [(shop, at) for shop in range(30) for at in (900, 500, 1000)]
    produce(node, "ways.in", [(0, {"id": key, "shop": shop, "at": at}) for key, (shop, at) in enumerate(times)])
    until_equal(lambda: ids(node, "ways.out"), list(range(0, 90, 3)), "the first records pass")


@not_in_gate
def test_a_gate_that_rejects_stops_before_it_passes_the_wrong_record(node: Node) -> None:
    for name, by in [("kept", "id"), ("turned", "shop")]:
        gate = builtin("dedupe", by=by, within="1h", grace="none", duplicates="reject")
        pipeline = pipeline_of(name, [AWAY], [gate])
        pipeline["stages"]["s1"]["on_error"] = "skip"
        node.apply(pipeline)
        produce(node, f"{name}.in", [*ORDERS, *((key, order | {"again": True}) for key, order in ORDERS)])
        if name == "kept":
            node.run("pipeline", "flush", name)
            equal([order for _, order in ORDERS], sorted(values(node, "kept.out"), key=lambda order: order["id"]))
    expect_stop(node, "the wrong one would be rejected")
    assert set(ids(node, "turned.out")) <= set(range(SHOPS))
    node.run("pipeline", "delete", "turned")


@not_in_gate
def test_totals_keep_their_order_if_their_stage_gives_them_new_keys(node: Node) -> None:
    count = builtin("aggregate", by="shop", values={"id": {"max": "id"}})
    pipeline = pipeline_of("totals", [count, AWAY], [builtin("dedupe", by="shop", within="1h")])
    pipeline["stages"]["s1"] |= {"read": "events", "idle": "never"}
    node.apply(pipeline)
    assert "lost their order" not in node.run("validate", "--json", node.write(pipeline))
    produce(node, "totals.in", ORDERS)
    node.run("pipeline", "flush", "totals")
    equal(list(range(SHOPS)), ids(node, "totals.out"))


def behind_unnumbered(node: Node, name: str, gate: Row, orders: list[tuple[int, Row]]) -> Row:
    """Lets a pipeline spread the orders before it knows of a reader. Applies and returns that reader."""
    node.apply_beside(pipeline_of(f"{name}-giver", [AWAY]))
    produce(node, f"{name}-giver.in", orders)
    until_equal(lambda: len(node.records(f"{name}-giver.out")), len(orders), "all are spread")
    reader = pipeline_of(name, [gate])
    reader["stages"]["s0"]["from"] = f"{name}-giver.out"
    node.apply(reader)
    return reader


@not_in_gate
def test_a_tie_whose_order_another_pipeline_has_lost_stops_the_stage(node: Node) -> None:
    for name, gate, count in [
        ("lost", builtin("dedupe", by="shop", within="1h"), SHOPS),
        ("lost-now", builtin("throttle", by="shop", limit=9, per="1h", grace="none"), 9 * SHOPS),
    ]:
        reader = behind_unnumbered(node, name, gate, ORDERS)
        expect_stop(node, "earlier stages have lost their order")
        equal([], ids(node, f"{name}.out"))
        node.apply(reader | {"ties": "any"})
        until_equal(lambda name=name: len(ids(node, f"{name}.out")), count, "any record wins")


@not_in_gate
def test_a_lost_order_that_changes_no_winner_stops_nothing(node: Node) -> None:
    apart = [(key, order | {"at": order["id"]}) for key, order in ORDERS]
    for name, gate, orders, count in [
        ("roomy", builtin("throttle", by="shop", limit=10, per="1h"), ORDERS, len(ORDERS)),
        ("apart", builtin("dedupe", by="shop", within="1h", grace="none"), apart, SHOPS),
        ("together", builtin("dedupe", by="id", within="1h"), [*ORDERS, (0, {"id": 0, "at": 0})], len(ORDERS)),
    ]:
        behind_unnumbered(node, name, gate, orders)
        node.run("pipeline", "flush", name)
        equal(list(range(count)), ids(node, f"{name}.out"))


@not_in_gate
def test_versions_whose_order_another_pipeline_has_lost_stop_a_join(node: Node) -> None:
    node.apply_beside(pipeline_of("prices", [AWAY]))
    produce(node, "prices.in", ORDERS)
    until_equal(lambda: len(node.records("prices.out")), len(ORDERS), "all are spread")
    topics = {"price": "prices.out", "order": "sold.in"}
    reader = pipeline_of("sold", [builtin("join", topics=topics, as_of="price")])
    reader["stages"]["s0"] |= {"from": list(topics.values()), "by": "shop"}
    node.apply(reader)
    expect_stop(node, "earlier stages have lost their order")
    node.run("pipeline", "delete", "sold")


@not_in_gate
def test_a_stage_that_is_added_stops_at_a_tie_among_earlier_records(node: Node) -> None:
    pipeline = pipeline_of("added", [AWAY], [builtin("dedupe", by="shop", within="1h")])
    node.apply(pipeline | {"stages": {"s0": pipeline["stages"]["s0"]}})
    produce(node, "added.in", ORDERS)
    until_equal(lambda: len(node.records("added.1")), len(ORDERS), "all are spread")
    node.apply(pipeline)
    expect_stop(node, "earlier stages have lost their order")
    equal([], ids(node, "added.out"))
    node.run("pipeline", "delete", "added")


@not_in_gate
def test_a_stage_without_a_grace_is_planned_again_for_a_later_writer(node: Node) -> None:
    writer = pipeline_of("later", [AWAY])
    writer["stages"]["s0"]["to"] = "early.in"
    reader = pipeline_of("early", [builtin("dedupe", by="shop", within="1h", grace="none")])
    node.apply(reader)
    if isinstance(node, Workers):
        node.apply_beside(writer)
    else:
        assert "apply pipeline early again" in node.run("apply", "--json", node.write(writer))
    expect_stop(node, "another pipeline reorders its input now")
    node.apply(reader)
    node.apply_beside(writer)
    produce(node, "later.in", ORDERS)
    until_equal(lambda: ids(node, "early.out"), list(range(SHOPS)), "the first orders pass")


def main() -> None:
    tests = [
        test_records_without_a_grace_keep_the_order_of_their_origin,
        test_the_first_record_wins_without_a_grace_although_timestamps_go_back,
        test_a_gate_that_rejects_stops_before_it_passes_the_wrong_record,
        test_totals_keep_their_order_if_their_stage_gives_them_new_keys,
        test_a_stage_that_is_added_stops_at_a_tie_among_earlier_records,
        test_a_tie_whose_order_another_pipeline_has_lost_stops_the_stage,
        test_a_lost_order_that_changes_no_winner_stops_nothing,
        test_versions_whose_order_another_pipeline_has_lost_stop_a_join,
        test_a_stage_without_a_grace_is_planned_again_for_a_later_writer,
    ]
    for name in chosen_platforms():
        print(f"on the {name}:", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[name]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
