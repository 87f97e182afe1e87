"""Rows that a plugin drops or rejects leave a table, whatever their fields are called, and whoever reads it."""

from captured import Captured, Row
from checks import equal, not_in_gate, run_tests, until_equal
from joins import builtin, produce
from node import Node
from servers import Postgres
from table_edges import expect, expect_stop

COMPACTED = {"partitions": 1, "config": {"cleanup.policy": "compact"}}
COUNT = builtin("aggregate", by=[], values={"n": "count"})


def apply_copies(node: Node, name: str, plugins: dict[str, Row]) -> None:
    """Each plugin copies the compacted topic NAME.in to a compacted topic of its own."""
    stages = {to: plugin | {"from": f"{name}.in", "to": f"{name}.{to}"} for to, plugin in plugins.items()}
    node.apply({"pipeline": name, "topics": {f"{name}.{to}": COMPACTED for to in ["in", *plugins]}, "stages": stages})


@not_in_gate
def test_the_name_of_a_field_changes_nothing(node: Node, _: Postgres) -> None:
    def row(is_open: bool) -> Row:
        fields = {"op": "c" if is_open else "u", "before": int(is_open), "emit": 1}
        return {"open": is_open, "price": {"old": 5, "before": 5}} | fields

    plugins = {
        "old": builtin("jq", program="select(.open and .price.old > 0)"),
        "nested": builtin("jq", program="select(.open and .price.before > 0)"),
        "before": builtin("jq", program="select(.before > 0)"),
        "emit": builtin("jq", program="select(.open and .emit > 0)"),
        "jq-op": builtin("jq", program='select(.op == "c")'),
        "op": builtin("filter", field="op", equals="c"),
        "number": builtin("filter", field="before", equals=1),
    }
    archive = builtin("jq", program="select(.before > 0)", tombstones="drop")
    apply_copies(node, "n", plugins | {"total": {"plugins": [plugins["op"], COUNT]}, "archive": archive})
    topics = {"n.op": {"columns": "open boolean"}, "q.out": {}}
    query = {"sql": 'SELECT count(*) AS n FROM "n.op"', "to": "q.out"}
    node.apply({"pipeline": "q", "topics": topics, "stages": {"s": query}})
    produce(node, "n.in", [(1, row(True)), (2, row(True)), (3, row(True)), (2, row(False)), (3, None)])
    node.run("pipeline", "flush", "n")
    for to in plugins:
        expect(node, f"n.{to}", {"1": row(True)})
    expect(node, "n.total", {"[]": {"n": 1}})
    node.run("pipeline", "flush", "q")
    until_equal(lambda: node.records("q.out")[-1][1], '{"n":1}', "the query")
    expect(node, "n.archive", dict.fromkeys("123", row(True)))


def envelope(op: str, x: int | None) -> Row:
    return {"before": None, "after": x and {"x": x}, "op": op, "source": {"table": "t"}}


def test_a_filter_on_op_takes_debeziums_changes_as_events(node: Node, _: Postgres) -> None:
    inserts = builtin("filter", field="op", equals="c")
    plugins = {
        "inserts": inserts,
        "flat": {"plugins": [builtin("jq", program="{op, x: .after.x}"), inserts]},
        "total": {"plugins": [inserts, COUNT]},
    }
    apply_copies(node, "d", plugins)
    produce(node, "d.in", [(1, envelope("c", 1)), (2, envelope("c", 2))])
    expect(node, "d.total", {"[]": {"n": 2}})
    produce(node, "d.in", [(1, envelope("u", 7)), (2, envelope("d", None)), (2, None), (3, envelope("c", 3))])
    expect(node, "d.inserts", {str(x): envelope("c", x) for x in (1, 2, 3)})
    expect(node, "d.flat", {str(x): {"op": "c", "x": x} for x in (1, 2, 3)})
    expect_stop(node, "which a plugin takes as an event")


def test_debeziums_tombstone_stays_an_event_after_a_restart(_: Node, _server: Postgres) -> None:
    with Node() as node:
        apply_copies(node, "r", {"inserts": builtin("filter", field="op", equals="c")})
        produce(node, "r.in", [(1, envelope("c", 1)), (1, envelope("d", None))])
        node.run("pipeline", "flush", "r")
        node.stop()
        node.start()
        produce(node, "r.in", [(1, None)])
        node.run("pipeline", "flush", "r")
        expect(node, "r.inserts", {"1": envelope("c", 1)})


@not_in_gate
def test_a_column_of_a_captured_row_may_be_called_before(node: Node, server: Postgres) -> None:
    rows = "CREATE TABLE t (id int PRIMARY KEY, before int); INSERT INTO t VALUES (1, 1), (2, 1)"
    with Captured(node, server, rows) as shop:
        shop.start("t")
        programs = {"path": "select(.after.before > 0) | .after.before", "pipe": ".after | select(.before > 0).before"}
        programs["inserts"] = 'select(.op != "u") | .after.before'
        stages = {
            to: builtin("jq", program=f"{{n: ({program})}}") | {"from": shop.topic_of("t"), "to": f"c.{to}"}
            for to, program in programs.items()
        }
        node.apply({"pipeline": "c", "topics": {f"c.{to}": COMPACTED for to in stages}, "stages": stages})
        shop.sql("UPDATE t SET before = 0 WHERE id = 1; INSERT INTO t VALUES (3, 3)")
        copy = {'{"id":2}': {"n": 1}, '{"id":3}': {"n": 3}}
        expect(node, "c.path", copy)
        expect(node, "c.pipe", copy)
        expect(node, "c.inserts", copy | {'{"id":1}': {"n": 1}})


@not_in_gate
def test_a_rejected_row_leaves_the_totals_of_another_pipeline(node: Node, _: Postgres) -> None:
    check = builtin("jq", program='if .n == 2 then error("two") else . end')
    skips = {"on_error": "skip"}
    plugins = {
        "checked": check | skips,
        "masked": builtin("mask", hide=["secret"]) | skips,
        "results": {"plugins": [builtin("aggregate", by="g", values={"n": "count"}), check]} | skips,
    }
    apply_copies(node, "w", plugins)
    total = builtin("aggregate", by=[], values={"n": {"sum": "n"}})
    stages = {name: total | {"from": f"w.{name}", "to": f"t.{name}"} for name in plugins}
    # This would stop at a tombstone.
    stages["events"] = builtin("jq", program="emit({key: .g})") | {"from": "w.checked", "to": "t.events"}
    node.apply({"pipeline": "t", "topics": {f"t.{name}": {} for name in stages}, "stages": stages})
    produce(node, "w.in", [(1, {"g": "a", "n": 1}), (2, {"g": "b", "n": 10}), (3, {"g": "c", "n": 100})])
    expect(node, "t.results", {"[]": {"n": 3}})
    produce(node, "w.in", [(1, {"g": "b", "n": 2})])
    expect(node, "t.checked", {"[]": {"n": 110}})
    expect(node, "t.results", {"[]": {"n": 1}})
    node.run("produce", "-t", "w.in", "--key-separator", "=", stdin='3=broken\n4={"g":"d","n":1000}\n')
    expect(node, "t.masked", {"[]": {"n": 1012}})
    expect(node, "t.checked", {"[]": {"n": 1010}})
    until_equal(lambda: [key for key, _ in node.records("t.events")], list("abcd"), "the events")


@not_in_gate
def test_a_row_is_deleted_after_a_crash_and_by_its_converted_key(node: Node, _: Postgres) -> None:
    node.secret("pseudonyms", "0123456789abcdef" * 4)
    slow = builtin("jq", program="if .x < 0 then last(range(1e12)) else . end", steps_max=10**9)
    hide = {"plugin": "keyed", "config": {"fields": ["x"], "record_key": "replace"}}
    stages = {"slow": slow, "hide": hide}
    file = {
        "pipeline": "k",
        "topics": dict.fromkeys(["k.in", "k.slow", "k.hide"], COMPACTED),
        "plugins": {"keyed": {"file": "builtin:pseudonymize", "grants": {"secrets": "pseudonyms"}}},
        "stages": {to: of | {"from": "k.in", "to": f"k.{to}", "on_error": "skip"} for to, of in stages.items()},
    }
    node.apply(file)
    node.run("produce", "-t", "k.in", "--key-separator", "=", stdin='1={"x":1}\n2={"x":2}\n1={"x":-1}\n2=broken\n')
    node.run("pipeline", "flush", "k")
    expect(node, "k.slow", {})
    rows = dict(node.records("k.hide"))
    equal([True, False], [bool(row) for row in rows.values()])
    assert "2" not in rows, rows


@not_in_gate
def test_a_sink_keeps_the_last_good_version_of_a_rejected_row(node: Node, server: Postgres) -> None:
    rows = "CREATE TABLE s (id int PRIMARY KEY, x int); CREATE TABLE copy (LIKE s INCLUDING ALL)"
    with Captured(node, server, f"{rows}; INSERT INTO s VALUES (1, 1), (2, 10)") as shop:
        shop.start("s")
        check = builtin("jq", program='if .after.x < 0 then error("negative") else . end')
        stage = check | {"from": shop.topic_of("s"), "to": "s.checked", "on_error": "skip"}
        config = {"connection": server.connection(shop.name), "table": "copy"}
        file = {
            "pipeline": "s",
            "topics": {"s.checked": {"kind": "table"}},
            "plugins": {"rows": {"file": "builtin:postgres", "grants": server.grants()}},
            "stages": {"s": stage},
            "sinks": {"copy": {"from": "s.checked", "plugin": "rows", "config": config}},
        }
        node.apply(file)
        total = builtin("aggregate", by=[], values={"x": {"sum": "after.x"}}) | {"from": "s.checked", "to": "u.sum"}
        node.apply({"pipeline": "u", "topics": {"u.sum": {}}, "stages": {"s": total}})
        shop.sql("UPDATE s SET x = -1 WHERE id = 1; INSERT INTO s VALUES (3, 100)")
        expect(node, "u.sum", {"[]": {"x": 110}})
        until_equal(lambda: shop.sql("TABLE copy ORDER BY id").split(), ["1|1", "2|10", "3|100"], "the copy")
        node.run("pipeline", "delete", "s")


@not_in_gate
def test_a_filter_that_begins_to_delete_is_rebuilt(node: Node, _: Postgres) -> None:
    def file(name: str, kind: Row, output: Row) -> Row:
        stage = builtin("filter", field="x", gte=1) | {"from": f"{name}.in", "to": f"{name}.out"}
        return {"pipeline": name, "topics": {f"{name}.in": kind, f"{name}.out": output}, "stages": {"s": stage}}

    for name, output in [("b", COMPACTED), ("e", {})]:
        node.apply(file(name, {}, output))
        produce(node, f"{name}.in", [(1, {"x": 1}), (2, {"x": 2}), (1, {"x": 0})])
        node.run("pipeline", "flush", name)
    node.apply(file("b", {"kind": "table"}, COMPACTED))
    expect(node, "b.out", {"2": {"x": 2}})
    # No build can turn the events in this output into rows.
    path = node.write(file("e", {"kind": "table"}, {"kind": "table"}))
    refused = node.attempt("apply", path)
    equal((1, True), (refused.returncode, "dropped so far" in refused.stdout + refused.stderr))
    node.run("apply", path, "--swap")
    node.run("pipeline", "pause", "e")
    node.run("pipeline", "reset", "e", "--to", "beginning")
    node.run("pipeline", "resume", "e")
    expect(node, "e.out", {"2": {"x": 2}})


def main() -> None:
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
