"""Two steps together give the right answer: on a node, on three brokers, and with workers on Apache Kafka.

$PLATFORMS chooses among `node`, `cluster` and `workers`. The gate has only the node.
"""

import json

import changing_rows
import joins
from captured import Row
from changing_rows import builtin
from checks import chosen_platforms, equal, not_in_gate, run_tests, until_equal
from joins import kept, produce, values
from node import Node
from platforms import Cluster, Workers
from plugin_files import PluginFiles
from servers import Postgres

ENDS = {"first": {"first": "id"}, "last": {"last": "id"}}
ENDS_BY_SHOP = builtin("aggregate", by="shop", values=ENDS)


def pipeline_of(name: str, *chains: list[Row]) -> Row:
    """Returns a pipeline from NAME.in to NAME.out, with a stage for each chain."""
    topics = [f"{name}.{part}" for part in ("in", *range(1, len(chains)), "out")]
    stages = {f"s{at}": {"from": topics[at], "plugins": of, "to": topics[at + 1]} for at, of in enumerate(chains)}
    return {"pipeline": name, "topics": dict.fromkeys(topics, kept(3)), "stages": stages}


def last_results(node: Node, pipeline: Row, records: list[tuple[object, Row | None]]) -> Row:
    """Runs the records through the pipeline, and returns the last result of each key."""
    name = pipeline["pipeline"]
    node.apply(pipeline)
    produce(node, f"{name}.in", records)
    node.run("pipeline", "flush", name)
    return {key: json.loads(value) for key, value in dict(node.records(f"{name}.out")).items() if value}


def test_a_sum_of_sums_counts_each_amount_once(node: Node, _: Postgres) -> None:
    shops = builtin("aggregate", by=["shop"], values={"sum": {"sum": "amount"}})
    total = builtin("aggregate", by=[], values={"shops": "count", "total": {"sum": "sum"}})
    orders = [(key, {"shop": key % 7, "amount": key}) for key in range(1, 101)]
    equal({"[]": {"shops": 7, "total": 5050}}, last_results(node, pipeline_of("sums", [shops], [total]), orders))


def test_totals_of_a_compacted_topic_are_those_of_its_present_rows(node: Node, _: Postgres) -> None:
    pipeline = pipeline_of("present", [builtin("aggregate", by=[], values={"n": "count", "max": {"max": "x"}})])
    pipeline["topics"]["present.in"] = {"partitions": 3, "config": {"cleanup.policy": "compact"}}
    changes = [*((key, {"x": key}) for key in range(10)), (9, None), (8, {"x": 1})]
    equal({"[]": {"n": 9, "max": 7}}, last_results(node, pipeline, changes))


@not_in_gate
def test_a_closed_row_is_deleted_whatever_its_fields_are_called(node: Node, _: Postgres) -> None:
    opened = {"open": True, "price": {"old": 5, "before": 5}}
    compacted = {"partitions": 3, "config": {"cleanup.policy": "compact"}}
    for field in ("old", "before"):
        pipeline = pipeline_of(field, [builtin("jq", program=f"select(.open) | {{p: .price.{field}}}")])
        pipeline["topics"] = dict.fromkeys(pipeline["topics"], compacted)
        changes: list[tuple[object, Row | None]] = [(1, opened), (2, opened), (2, opened | {"open": False})]
        equal({"1": {"p": 5}}, last_results(node, pipeline, changes))


@not_in_gate
def test_a_query_over_the_fields_of_an_envelope_runs_past_an_update(node: Node, _: Postgres) -> None:
    topics = {"ops.in": kept(3) | {"columns": "op text, before jsonb, after jsonb"}, "ops.out": {}}
    query = {"sql": """SELECT count(*) AS n, max(after ->> 'x') AS x FROM "ops.in" WHERE op <> 'c'""", "to": "ops.out"}
    steps = [("c", None, {"x": "a"}), ("u", {"x": "a"}, {"x": "b"}), ("d", {"x": "b"}, None)]
    changes: list[tuple[object, Row | None]] = [(1, {"op": op, "before": old, "after": new}) for op, old, new in steps]
    results = last_results(node, {"pipeline": "ops", "topics": topics, "stages": {"s": query}}, changes)
    equal([{"n": 2, "x": "b"}], list(results.values()))


@not_in_gate
def test_a_file_counts_all_records_of_a_new_key_together(node: Node, _: Postgres) -> None:
    pipeline = pipeline_of("rekeyed", [builtin("rekey", by="shop"), builtin("aggregate", values={"n": "count"})])
    orders = [(key, {"shop": "kyoto"}) for key in range(12)]
    with Node() as shelf:
        files = PluginFiles(shelf, "builtin:rekey", "builtin:aggregate")
        equal({"kyoto": {"n": 12}}, last_results(node, files.rewrite(pipeline), orders))


def test_the_last_record_wins_among_equal_timestamps(node: Node, _: Postgres) -> None:
    last = builtin("aggregate", by=["id"], values={"status": {"last": "status"}, "due": {"last": "due"}})
    steps = [("placed", 9), ("shipped", 5), ("delivered", 0)]
    changes = [(key, {"id": -key, "status": status, "due": due, "at": 0}) for status, due in steps for key in range(20)]
    expected = {str(-key): {"id": -key, "status": "delivered", "due": 0} for key in range(20)}
    equal(expected, last_results(node, pipeline_of("last", [last]), changes))


def test_equal_timestamps_keep_their_order_behind_stages_that_spread_them(node: Node, _: Postgres) -> None:
    rekey = builtin("rekey", by="id")
    split = builtin("jq", program=".id += (0, 1000)")
    dedupe = builtin("dedupe", by="id", within="1h", order="any")
    orders = [(key, {"id": key, "shop": key % 20, "at": 0}) for key in range(200)]
    for name, kind, chains, last in [
        ("moved", "events", [[rekey], [split], [rekey]], 1180),
        ("waited", "events", [[dedupe, split], [rekey]], 1180),
        ("widened", "table", [[]], 180),
    ]:
        pipeline = pipeline_of(name, *chains, [ENDS_BY_SHOP])
        pipeline["topics"][f"{name}.in"] = kept(1) | {"kind": kind}
        expected = {str(shop): {"shop": shop, "first": shop, "last": last + shop} for shop in range(20)}
        equal(expected, last_results(node, pipeline, orders))


def check_ends(node: Node, pipeline: Row) -> None:
    """Checks the first and last orders of 21 shops. Each order has its shop as its key, and the same time."""
    orders = [(key % 21, {"id": key, "shop": key % 21, "at": 0}) for key in range(210)]
    found = {key: (of["first"], of["last"]) for key, of in last_results(node, pipeline, orders).items()}
    equal({str(shop): (shop, 189 + shop) for shop in range(21)}, found)


def test_equal_timestamps_keep_their_order_through_branches_that_meet(node: Node, _: Postgres) -> None:
    for name, ends in [("met", ENDS_BY_SHOP), ("keyed", builtin("aggregate", values=ENDS))]:
        pipeline = pipeline_of(name, [builtin("jq", program="select(.id % 2 == 0)")], [ends])
        odd = builtin("jq", program="select(.id % 2 == 1)")
        pipeline["stages"]["odd"] = pipeline["stages"]["s0"] | {"plugins": [odd]}
        check_ends(node, pipeline)


def test_equal_timestamps_keep_their_order_if_a_plugin_removes_headers(node: Node, _: Postgres) -> None:
    away, back = builtin("rekey", by="id"), builtin("rekey", by="shop")
    bare, ends = builtin("jq", program="emit({headers: null})"), builtin("aggregate", values=ENDS)
    check_ends(node, pipeline_of("bare", [away], [bare, back], [ends]))
    check_ends(node, pipeline_of("stripped", [away], [back], [bare, ends]))


@not_in_gate
def test_equal_timestamps_keep_their_order_behind_a_join_that_spreads_them(node: Node, _: Postgres) -> None:
    spread = builtin("jq", program="emit({value: .order, key: .order.id})")
    for name, mode in [("versions", {"as_of": "shop"}), ("pairs", {"within": "1h"}), ("fused", {"within": "1h"})]:
        topics = {"order": f"{name}.in", "shop": f"{name}.shops"}
        join = builtin("join", topics=topics, **mode)
        pipeline = pipeline_of(name, *([[join], [spread]] if name == "pairs" else [[join, spread]]), [ENDS_BY_SHOP])
        pipeline["topics"][f"{name}.shops"] = kept(3)
        pipeline["stages"]["s0"] |= {"from": list(topics.values()), "idle": "never"}
        node.apply(pipeline)
        produce(node, f"{name}.shops", [(shop, {"at": 0}) for shop in range(21)])
        check_ends(node, pipeline)
        assert "lost their order" not in node.run("validate", "--json", node.write(pipeline))


def test_the_header_of_the_order_does_not_change_a_sample(node: Node, _: Postgres) -> None:
    chains = [[builtin("rekey", by="id")], [builtin("sample", share=0.5)]]
    orders = [(key, {"id": key, "shop": 0}) for key in range(200)]
    last_results(node, pipeline_of("numbered", *chains, [ENDS_BY_SHOP]), orders)
    equal(set(last_results(node, pipeline_of("plain", *chains), orders)), set(dict(node.records("numbered.2"))))


def test_apply_warns_of_an_order_that_another_pipeline_loses(node: Node, _: Postgres) -> None:
    for name, chain, partitions, warns in [
        ("spread", [builtin("rekey", by="id")], 3, True),
        ("wider", [], 1, True),
        ("copied", [], 3, False),
    ]:
        before, behind = pipeline_of(name, chain), pipeline_of(f"{name}-reader", [ENDS_BY_SHOP])
        before["topics"][f"{name}.in"] = kept(partitions)
        behind["stages"]["s0"]["from"] = f"{name}.out"
        node.apply(before)
        for pipeline, expected in (behind, warns), (before, False), (behind, False):
            equal(expected, "lost their order" in node.run("apply", "--json", node.write(pipeline)))


def check_warnings_of_legacy_stages(node: Node) -> None:
    def warns(pipeline: Row) -> bool:
        return "takes them as they arrive" in node.run("validate", "--json", node.write(pipeline))

    away, back = builtin("rekey", by="id"), builtin("rekey", by="shop")
    by_key, by_shop = builtin("dedupe", within="1h"), builtin("throttle", by="shop", limit=1, per="1h")
    for chains, partitions, expected in [
        ([[away], [by_shop]], 3, True),
        ([[away], [back], [by_key]], 3, True),
        ([[away, by_key], [by_shop]], 3, True),
        ([[], [by_shop]], 1, True),
        ([[], [by_key]], 1, False),
        ([[], [by_shop]], 3, False),
        ([[away, by_shop]], 3, False),
        ([[back], [], [by_key], [by_key]], 3, False),
        ([[by_shop], [by_shop]], 3, False),
        ([[away], [builtin("dedupe", by="shop", within="1h", grace="none")]], 3, False),
    ]:
        pipeline = pipeline_of("tied", *chains)
        pipeline["topics"]["tied.in"] = kept(partitions)
        equal((chains, expected), (chains, warns(pipeline)))
    branches = pipeline_of("tied", [], [by_key])
    branches["stages"]["other"] = branches["stages"]["s0"]
    assert warns(branches)
    # Only the order of the versions changes the result of a join.
    for versions in "ab":
        topics = {"a": "tied.1", "b": "tied.other"}
        pipeline = pipeline_of("tied", [away], [builtin("join", topics=topics, as_of=versions)])
        pipeline["topics"]["tied.other"] = kept(3)
        pipeline["stages"]["s1"] |= {"from": list(topics.values()), "by": "shop"}
        equal(versions == "a", warns(pipeline))
    # The versions of a join don't reach the stage behind it.
    pipeline = pipeline_of("tied", [away], [builtin("join", topics=topics, as_of="a")], [by_shop])
    pipeline["topics"]["tied.other"] = kept(3)
    pipeline["stages"]["s1"] |= {"from": list(topics.values()), "by": "$key"}
    assert not warns(pipeline)
    join = builtin("join", topics={"a": "tied.in", "b": "tied.other"}, within="1h")
    pipeline = pipeline_of("tied", [join, away], [ENDS_BY_SHOP])
    pipeline["topics"]["tied.other"] = kept(3)
    pipeline["stages"]["s0"]["from"] = ["tied.in", "tied.other"]
    assert "new keys to the results of its state" in node.run("validate", "--json", node.write(pipeline))


def test_validate_warns_of_equal_timestamps_that_are_taken_as_they_arrive(*_: object) -> None:
    with Node({"cluster.level.max": "4"}) as node:
        check_warnings_of_legacy_stages(node)


def first_orders(node: Node, pipeline: Row, name: str) -> list[int]:
    """Sends ten orders of each shop to NAME.in, all with the same time. Returns the ids that the pipeline passes."""
    node.apply(pipeline)
    produce(node, f"{name}.in", [(key % 21, {"id": key, "shop": key % 21, "at": 0}) for key in range(210)])
    node.run("pipeline", "flush", pipeline["pipeline"])
    return sorted(value["id"] for value in values(node, f"{pipeline['pipeline']}.out"))


@not_in_gate
def test_dedupe_and_throttle_break_ties_by_origin(node: Node, _: Postgres) -> None:
    away, back = builtin("rekey", by="id"), builtin("rekey", by="shop")
    each = builtin("dedupe", by="id", within="1h", order="any")
    first = builtin("dedupe", by="shop", within="1h")
    three = builtin("throttle", by="shop", limit=3, per="1h", order="any")
    for name, chains, count in [
        ("tie-moved", [[away], [first]], 21),
        ("tie-back", [[away], [back], [builtin("dedupe", within="1h")]], 21),
        ("tie-any", [[each], [three]], 63),
        ("tie-twice", [[away], [three], [away], [first]], 21),
    ]:
        equal(list(range(count)), first_orders(node, pipeline_of(name, *chains), name))
    branches = pipeline_of("tie-met", [builtin("jq", program="select(.id % 2 == 0)")], [three])
    odd = builtin("jq", program="select(.id % 2 == 1)")
    branches["stages"]["odd"] = branches["stages"]["s0"] | {"plugins": [odd]}
    equal(list(range(63)), first_orders(node, branches, "tie-met"))
    queried = pipeline_of("tie-sql", [away], [], [first])
    queried["topics"]["tie-sql.1"] = kept(3) | {"columns": "id bigint, shop bigint"}
    queried["stages"]["s1"] = {"sql": 'SELECT id, shop FROM "tie-sql.1" WHERE id >= 0', "to": "tie-sql.2"}
    equal(list(range(21)), first_orders(node, queried, "tie-sql"))
    with Node() as shelf:
        own = PluginFiles(shelf, "builtin:rekey", "builtin:dedupe").rewrite(pipeline_of("tie-own", [away], [first]))
        equal(list(range(21)), first_orders(node, own, "tie-own"))


@not_in_gate
def test_the_last_version_of_its_origin_wins_among_equal_times(node: Node, _: Postgres) -> None:
    topics = {"price": "priced.1", "order": "priced.orders"}
    pipeline = pipeline_of("priced", [builtin("rekey", by="id")], [builtin("join", topics=topics, as_of="price")])
    pipeline["topics"]["priced.orders"] = kept(3)
    pipeline["stages"]["s1"] |= {"from": list(topics.values()), "by": "shop", "idle": "never"}
    node.apply(pipeline)
    produce(node, "priced.orders", [(shop, {"shop": shop, "at": 1}) for shop in range(21)])
    prices = [(key % 21, {"id": key, "shop": key % 21, "at": 0}) for key in range(210)]
    found = {key: pair["price"]["id"] for key, pair in last_results(node, pipeline, prices).items()}
    equal({str(shop): 189 + shop for shop in range(21)}, found)


@not_in_gate
def test_a_pipeline_numbers_the_records_whose_order_another_one_needs(node: Node, _: Postgres) -> None:
    before = pipeline_of("giver", [builtin("rekey", by="id")])
    behind = pipeline_of("taker", [builtin("dedupe", by="shop", within="1h")])
    behind["stages"]["s0"]["from"] = "giver.out"
    node.apply(before)
    assert "apply pipeline giver again" in node.run("apply", "--json", node.write(behind))
    node.apply(before)
    assert "lost their order" not in node.run("validate", "--json", node.write(behind))
    equal(list(range(21)), first_orders(node, behind, "giver"))


def test_look_ups_wait_for_the_file_of_their_table(node: Node, _: Postgres) -> None:
    path = node.directory / "files/names.jsonl"
    path.write_text("".join(json.dumps({"id": key}) + "\n" for key in reversed(range(5000))))
    node.run("topic", "create", "loaded.in", "--partitions", "3", "--config", "retention.ms=-1")
    produce(node, "loaded.in", [(key, {"id": key}) for key in range(200)])
    pipeline = pipeline_of("loaded", [builtin("enrich", table="name")])
    pipeline["plugins"] = {"lines": {"file": "builtin:file-lines", "grants": {"files": {"names": str(path)}}}}
    source = {"plugin": "lines", "config": {"file": "names", "follow": True}, "to": "loaded.lines"}
    pipeline["sources"] = {"names": source}
    pipeline["stages"]["key"] = builtin("rekey", by="id") | {"from": "loaded.lines", "to": "loaded.names"}
    pipeline["stages"]["s0"]["tables"] = {"name": "loaded.names"}
    node.apply(pipeline)
    until_equal(lambda: len(node.records("loaded.out")), 200, "all are answered")
    equal([], [value for value in values(node, "loaded.out") if value["name"] != {"id": value["id"]}])


def test_paths_and_numbers_mean_the_same_in_each_plugin(node: Node, _: Postgres) -> None:
    chain = [
        builtin("filter", field="items.0.sku", equals="a"),
        builtin("filter", field="http.status", gte=500),
        builtin("mask", hide=["items.0.sku"], round={"http.status": 0}),
        builtin("aggregate", by="items.0.sku", values={"sum": {"sum": "http.status"}}),
    ]
    rows = [("a", 500.4), ("a", "503.20"), ("a", 200), ("b", 500)]
    records = [(key, {"items": [{"sku": sku}], "http.status": status}) for key, (sku, status) in enumerate(rows)]
    results = last_results(node, pipeline_of("paths", chain), records)
    equal({"***": 1003}, {key: result["sum"] for key, result in results.items()})


def main() -> None:
    tests = [
        test_a_sum_of_sums_counts_each_amount_once,
        test_totals_of_a_compacted_topic_are_those_of_its_present_rows,
        test_a_closed_row_is_deleted_whatever_its_fields_are_called,
        test_a_query_over_the_fields_of_an_envelope_runs_past_an_update,
        test_a_file_counts_all_records_of_a_new_key_together,
        test_the_last_record_wins_among_equal_timestamps,
        test_equal_timestamps_keep_their_order_behind_stages_that_spread_them,
        test_equal_timestamps_keep_their_order_through_branches_that_meet,
        test_equal_timestamps_keep_their_order_if_a_plugin_removes_headers,
        test_equal_timestamps_keep_their_order_behind_a_join_that_spreads_them,
        test_dedupe_and_throttle_break_ties_by_origin,
        test_the_last_version_of_its_origin_wins_among_equal_times,
        test_look_ups_wait_for_the_file_of_their_table,
        test_paths_and_numbers_mean_the_same_in_each_plugin,
    ]
    of_node = [
        test_the_header_of_the_order_does_not_change_a_sample,
        test_apply_warns_of_an_order_that_another_pipeline_loses,
        test_validate_warns_of_equal_timestamps_that_are_taken_as_they_arrive,
        test_a_pipeline_numbers_the_records_whose_order_another_one_needs,
    ]
    # Their own scripts run these on a node.
    borrowed = [
        changing_rows.test_a_filtered_copy_and_its_totals_equal_their_queries,
        joins.test_envelopes_delete_and_truncate_behind_a_projection,
        joins.test_dedupe_keeps_the_order_of_each_key_and_shows_what_waits,
        joins.test_a_join_its_totals_and_top_rows_follow_captured_tables,
        joins.test_an_inner_join_does_not_delay_the_windows_behind_it,
        joins.test_look_ups_wait_for_the_snapshot_and_follow_a_truncate,
    ]
    with Postgres() as server:
        for name in chosen_platforms():
            print(f"on the {name}:", flush=True)
            node = {"node": Node, "cluster": Cluster, "workers": Workers}[name]()
            (node.directory / "files").mkdir()
            node.settings["plugin.files.dirs"] = str(node.directory / "files")
            node.secret("postgres", server.PASSWORD)
            with node:
                run_tests(tests + (of_node if name == "node" else borrowed), node, server)


if __name__ == "__main__":
    main()
