"""Tables through resets, rejected rows, TRUNCATEs and groups that look alike."""

import json

from confluent_kafka import Producer

from captured import Captured, Row
from checks import PATIENCE, equal, eventually, not_in_gate, run_tests, until_equal
from joins import CUSTOMERS, PAST, SHOP, builtin, kept, produce, values
from node import Node
from servers import Postgres

TABLE = {"partitions": 3, "kind": "table"}
COUNT = builtin("aggregate", by="g", values={"n": "count"})


def expect(node: Node, topic: str, rows: Row) -> None:
    def present() -> Row:
        return {key: json.loads(row) for key, row in dict(node.records(topic)).items() if row}

    try:
        until_equal(present, rows, topic)
    except AssertionError:
        equal(rows, present())


def expect_stop(node: Node, reason: str) -> None:
    eventually(lambda: reason in node.attempt("status", "--json").stdout, reason)


def change(node: Node, topic: str, partition: int, key: str | None, at: int, table: str = "a") -> None:
    """Writes Debezium's envelope of a new row, or without a key that of a TRUNCATE."""
    value = {"op": "c" if key else "t", "after": key and {"g": key}, "source": {"table": table}}
    producer = Producer({"bootstrap.servers": node.bootstrap})
    producer.produce(topic, json.dumps(value), key, partition, timestamp=PAST + at)
    assert producer.flush(PATIENCE) == 0


def test_a_reset_deletes_the_results_that_do_not_come_again(node: Node, _: Postgres) -> None:
    def apply(least: int) -> None:
        plugins = {
            "count": COUNT,
            "events": COUNT,
            "top": builtin("top", order=["g"], limit=3),
            "join": builtin("join", topics={"a": "r.in", "b": "r.none"}, unmatched="a"),
        }
        large = builtin("filter", field="g", gte=least)
        stages: Row = {
            name: {"from": "r.in", "plugins": [large, of], "to": f"r.{name}"} for name, of in plugins.items()
        }
        stages["events"]["read"] = "events"
        stages["join"]["from"] = ["r.in", "r.none"]
        stages["copy"] = {"from": "r.count", "to": "r.copy"}
        topics = {f"r.{name}": TABLE for name in [*stages, "in", "none"]}
        node.apply({"pipeline": "r", "topics": topics, "stages": stages})

    apply(1)
    total = builtin("aggregate", by=[], values={"n": "count"}) | {"from": "r.events", "to": "other.out"}
    node.apply({"pipeline": "other", "topics": {"other.out": {}}, "stages": {"s": total}})
    produce(node, "r.in", [(g, {"g": g}) for g in (1, 2, 3)] + [(0, {"g": 0})] * 2)
    for least in (1, 3):
        if least > 1:
            node.run("pipeline", "pause", "r")
            apply(least)
            for _repeat in range(2):
                node.run("pipeline", "reset", "r", "--to", "beginning")
            node.run("pipeline", "resume", "r")
        groups = range(least, 4)
        expect(node, "other.out", {"[]": {"n": len(groups)}})
        for topic in ("r.count", "r.events", "r.copy"):
            expect(node, topic, {str(g): {"g": g, "n": 1} for g in groups})
        expect(node, "r.top", {str(rank): {"g": g, "rank": rank} for rank, g in enumerate(groups, 1)})
        expect(node, "r.join", {str(g): {"a": {"g": g}, "b": None} for g in groups})
    produce(node, "r.top", [("of a producer", {"g": 0})])
    node.run("pipeline", "pause", "r")
    assert "not all of its input" in node.attempt("pipeline", "reset", "r/count.by", "--to", "1").stderr
    assert "records of others" in node.attempt("pipeline", "reset", "r/top.by", "--to", "beginning").stderr
    node.run("pipeline", "reset", "r/top.by", "--to", "beginning", "--force")
    assert dict(node.records("r.top"))["of a producer"]


def test_a_number_and_its_text_are_two_rows(node: Node, _: Postgres) -> None:
    stages = {kind: COUNT | {"from": "n.in", "read": kind, "to": f"n.{kind}"} for kind in ("table", "events")}
    node.apply({"pipeline": "n", "topics": dict.fromkeys(["n.in", "n.table", "n.events"], TABLE), "stages": stages})
    produce(node, "n.in", enumerate({"g": g} for n in range(9) for g in (str(n), n, n)))
    rows = {str(n): {"g": n, "n": 2} for n in range(9)} | {f'["{n}"]': {"g": str(n), "n": 1} for n in range(9)}
    for kind in stages:
        expect(node, f"n.{kind}", rows)
    produce(node, "n.in", [(key, None) for key in range(1, 27)])
    expect(node, "n.table", {"0": {"g": "0", "n": 1}})


@not_in_gate
def test_a_rejected_update_deletes_its_row(node: Node, _: Postgres) -> None:
    check = builtin("jq", program='if .x == -1 then error("negative") else . end')
    total = builtin("aggregate", by="g", values={"x": {"sum": "x"}})
    stages = {
        "both": {"from": "x.in", "plugins": [check, total], "to": "x.one", "on_error": {"dead_letter": "x.letters"}},
        "check": check | {"from": "x.in", "to": "x.checked", "on_error": "skip"},
        "total": total | {"from": "x.checked", "to": "x.two", "on_error": "skip"},
    }
    topics = dict.fromkeys(["x.in", "x.one", "x.two"], TABLE) | {"x.letters": {}}
    node.apply({"pipeline": "x", "topics": topics, "stages": stages})
    bad: list[Row] = [{"g": 1, "x": "bad"}, {"g": 2, "x": "bad"}, {"g": 1, "x": -1}, {"g": 1, "x": -1}]
    rows = [(key, {"g": 1, "x": 1 << key}) for key in range(5)]
    produce(node, "x.in", [*rows, *enumerate(bad), (3, {"g": 1, "x": 100})])
    node.run("pipeline", "flush", "x")
    for topic in ("x.one", "x.two"):
        expect(node, topic, {"1": {"g": 1, "x": 116}})
    equal(sorted(map(str, bad)), sorted(map(str, values(node, "x.letters"))))


def test_a_replay_brings_no_old_version_of_a_row_back(node: Node, _: Postgres) -> None:
    stage = builtin("filter", field="g", gte=0) | {"from": "o.in", "to": "o.out", "on_error": {"dead_letter": "o.dead"}}
    node.apply({"pipeline": "o", "topics": {"o.in": TABLE, "o.out": TABLE, "o.dead": {}}, "stages": {"s": stage}})
    node.run("produce", "-t", "o.in", "--key-separator", "=", stdin='1=broken\n1={"g":7}\n')
    expect(node, "o.out", {"1": {"g": 7}})
    replay = node.attempt("dlq", "replay", "o.dead")
    assert "may have changed since" in replay.stdout + replay.stderr, replay
    equal(2, len(node.records("o.in")))


def test_a_rejected_result_leaves_the_totals_behind_it(node: Node, _: Postgres) -> None:
    chain = [COUNT, builtin("jq", program='if .n == 2 then error("two") else . end')]
    total = builtin("aggregate", by=[], values={"groups": "count", "n": {"sum": "n"}})
    for kind in ("events", "table"):
        stages = {
            "count": {"from": f"{kind}.in", "plugins": chain, "to": f"{kind}.counts", "on_error": "skip"},
            "total": total | {"from": f"{kind}.counts", "to": f"{kind}.out"},
        }
        topics = {f"{kind}.in": TABLE | {"kind": kind}, f"{kind}.out": {}}
        node.apply({"pipeline": kind, "topics": topics, "stages": stages})
        produce(node, f"{kind}.in", enumerate({"g": g} for g in "abbccc"))
        node.run("pipeline", "flush", kind)
        expect(node, f"{kind}.out", {"[]": {"groups": 2, "n": 4}})


def test_a_replay_counts_no_record_twice(node: Node, _: Postgres) -> None:
    def apply(program: str) -> None:
        check = builtin("jq", program=program)
        plugins = [check, builtin("aggregate", values={"n": "count"}), check]
        stage = {"from": "twice.in", "plugins": plugins, "to": "twice.out", "on_error": {"dead_letter": "twice.dead"}}
        topics: Row = {f"twice.{name}": {} for name in ("in", "out", "dead")}
        node.apply({"pipeline": "twice", "topics": topics, "stages": {"s": stage}})

    apply('if .n == 2 then error("two") else . end')
    produce(node, "twice.in", [("k", {"n": n}) for n in (0, 0, 2, 0)])
    node.run("pipeline", "flush", "twice")
    equal(2, len(node.records("twice.dead")))
    apply(".")
    replay = node.attempt("dlq", "replay", "twice.dead")
    assert "would get the record twice" in replay.stdout + replay.stderr, replay
    node.run("pipeline", "flush", "twice")
    equal([1, 3, 4], [result["n"] for result in values(node, "twice.out")])


@not_in_gate
def test_a_replay_keeps_a_letter_that_dedupe_would_drop(node: Node, _: Postgres) -> None:
    plugins = [builtin("dedupe", by="id", within="1h"), builtin("jq", program='error("no")')]
    stage = {"from": "seen.in", "plugins": plugins, "to": "seen.out", "on_error": {"dead_letter": "seen.dead"}}
    topics: Row = {f"seen.{name}": {} for name in ("in", "out", "dead")}
    node.apply({"pipeline": "seen", "topics": topics, "stages": {"s": stage}})
    produce(node, "seen.in", [("k", {"id": 1})])
    node.run("pipeline", "flush", "seen")
    equal([{"id": 1}], values(node, "seen.dead"))
    replay = node.attempt("dlq", "replay", "seen.dead")
    assert "would get the record twice" in replay.stdout + replay.stderr, replay
    equal(1, len(node.records("__by.seen.s")))
    assert "seen.s" in node.run("dlq", "show", "seen.dead")
    node.run("dlq", "replay", "seen.dead", "--to", "seen.out")
    equal([{"id": 1}], values(node, "seen.out"))


def test_a_header_does_not_make_rows_of_events(node: Node, _: Postgres) -> None:
    stage = builtin("aggregate", values={"n": "count"}) | {"from": "h.in", "to": "h.out"}
    node.apply({"pipeline": "h", "topics": {"h.in": {}, "h.out": {}}, "stages": {"s": stage}})
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for headers in ({"millstream.row": "0 0"}, {}, {"millstream.row": "0 1"}):
        producer.produce("h.in", "{}", "k", headers=headers)
    assert producer.flush(PATIENCE) == 0
    expect(node, "h.out", {"k": {"n": 3}})


@not_in_gate
def test_filtered_totals_and_their_reset_reach_postgres(node: Node, server: Postgres) -> None:
    with Captured(node, server, "CREATE TABLE rare (g int, h text, n int, PRIMARY KEY (h, g))") as shop:
        config = {"connection": server.connection(shop.name), "table": "rare", "mode": "upsert"}
        first = builtin("filter", field="g", gte=0)
        count = builtin("aggregate", by=["g", "h"], values={"n": "count"})
        plugins = [first, count, builtin("filter", field="n", equals=1)]
        pipeline = {
            "pipeline": "f",
            "topics": {"f.in": TABLE},
            "plugins": {"rows": {"file": "builtin:postgres", "grants": server.grants()}},
            "stages": {"s": {"from": "f.in", "read": "table", "plugins": plugins, "to": "f.out"}},
            "sinks": {"write": {"from": "f.out", "plugin": "rows", "config": config}},
        }
        node.apply(pipeline)
        produce(node, "f.in", enumerate({"g": g, "h": "a"} for g in (1, 2, 2, 3)))
        until_equal(lambda: shop.sql("TABLE rare ORDER BY 1").split(), ["1|a|1", "3|a|1"], "a group is dropped")
        first["config"]["gte"] = 2
        node.apply(pipeline)
        for command in (["pause"], ["reset", "--to", "beginning"], ["resume"]):
            node.run("pipeline", *command, "f")
        until_equal(lambda: shop.sql("TABLE rare"), "3|a|1", "the old result is deleted")
        node.run("pipeline", "delete", "f")


@not_in_gate
def test_ranks_and_renamed_groups_reach_postgres(node: Node, server: Postgres) -> None:
    tables = """CREATE TABLE ranks (id int, rank int PRIMARY KEY); CREATE TABLE ids (id int PRIMARY KEY, rank int);
        CREATE TABLE groups (id int, app text, PRIMARY KEY (app, id))"""
    with Captured(node, server, tables) as shop:
        config = {"connection": server.connection(shop.name), "mode": "upsert", "other_fields": "drop"}
        count = builtin("aggregate", by=["source.app", "id"], values={"n": "count"})
        rename = builtin("jq", program='{id, app: .["source.app"]}')
        stages = {
            "web": builtin("filter", field="source.app", equals="web") | {"from": "k.in", "to": "k.web"},
            "top": builtin("top", order=["id"], limit=2) | {"from": "k.web", "to": "k.top"},
            "count": {"from": "k.web", "read": "table", "plugins": [count, rename], "to": "k.groups"},
        }
        sinks = {
            table: {"from": topic, "plugin": "rows", "config": config | {"table": table}}
            for table, topic in {"ranks": "k.top", "ids": "k.top", "groups": "k.groups"}.items()
        }
        plugins = {"rows": {"file": "builtin:postgres", "grants": server.grants()}}
        node.apply({"pipeline": "k", "topics": {"k.in": TABLE}, "plugins": plugins, "stages": stages, "sinks": sinks})
        produce(node, "k.in", [(key, {"id": key, "source": {"app": "web"}}) for key in (10, 20)])
        until_equal(lambda: shop.sql("TABLE ranks ORDER BY 1").split(), ["10|1", "20|2"], "both have a rank")
        produce(node, "k.in", [(10, {"id": 10, "source": {"app": "other"}})])
        until_equal(lambda: shop.sql("SELECT * FROM ranks, groups"), "20|1|20|web", "one row is left")
        expect_stop(node, "replaces the one with its rank")
        equal("", shop.sql("TABLE ids"))
        node.run("pipeline", "delete", "k")


@not_in_gate
def test_a_truncate_that_has_changed_its_partition_goes_by_time(node: Node, _: Postgres) -> None:
    count = builtin("aggregate", by="after.g", values={"n": "count"})
    enrich = builtin("enrich", table="c", by="id") | {"from": "m.ask", "to": "m.answer"}
    stages: Row = {
        "merge": {"from": "m.in", "to": "m.one"},
        "count": count | {"from": "m.one", "read": "table", "to": "m.out"},
        "enrich": enrich | {"tables": {"c": "m.one"}},
    }
    topics = dict.fromkeys(["m.in", "m.ask"], kept(3)) | dict.fromkeys(["m.one", "m.out", "m.answer"], kept(1))
    node.apply({"pipeline": "m", "topics": topics, "stages": stages})
    for partition, (key, at) in enumerate([("new", 3), (None, 2), ("old", 1)]):
        change(node, "m.in", partition, key, at)
        node.run("pipeline", "flush", "m")
    expect(node, "m.out", {"new": {"after.g": "new", "n": 1}})
    produce(node, "m.ask", [(0, {"id": "new"}), (0, {"id": "old"})])
    until_equal(lambda: [bool(of["c"]) for of in values(node, "m.answer")], [True, False], "only the new row is found")

    change(node, "m.in", 0, "new", 4, table="b")
    expect_stop(node, "two captured tables")
    stages["enrich"]["tables"]["c"] = {"topic": "m.in", "partitioned": True}
    join = builtin("join", topics=["m.ask", "m.in"], as_of="m.in") | {"from": ["m.ask", "m.in"], "to": "m.out"}
    stages = {
        "enrich": stages["enrich"],
        "join": join | {"by": {"m.ask": "id", "m.in": "$key.id"}, "on_error": "skip"},
    }
    node.attempt("apply", node.write({"pipeline": "m", "topics": topics, "stages": stages}))
    produce(node, "m.ask", [(0, {"id": "old"}), (0, {"id": "new"})])
    until_equal(lambda: [bool(of["c"]) for of in values(node, "m.answer")[2:]], [False, True], "the old row is gone")
    expect_stop(node, "can't follow a TRUNCATE")
    node.run("pipeline", "delete", "m")


@not_in_gate
def test_a_partitioned_look_up_follows_a_captured_truncate(node: Node, server: Postgres) -> None:
    with Captured(node, server, SHOP + CUSTOMERS.format(1)) as shop:
        shop.topic = {"partitions": 3}
        pipeline = shop.pipeline("customers")
        pipeline["topics"] |= {"p.ask": kept(3), "p.answer": {}}
        table = {"topic": shop.topic_of("customers"), "partitioned": True}
        stage = builtin("enrich", table="c") | {"from": "p.ask", "by": "$key", "tables": {"c": table}, "to": "p.answer"}
        node.apply(pipeline | {"stages": {"s": stage}})
        until_equal(lambda: len(shop.records("customers")), 600, "the snapshot arrives")
        shop.sql("TRUNCATE customers; INSERT INTO customers VALUES (7, 7)")
        until_equal(lambda: len(shop.records("customers")), 602, "the changes arrive")
        produce(node, "p.ask", [(f'{{"id":{key}}}', {"id": key}) for key in range(30)])
        until_equal(lambda: len(node.records("p.answer")), 30, "all are answered")
        equal([7], [of["id"] for of in values(node, "p.answer") if of["c"]])


@not_in_gate
def test_look_ups_wait_again_for_a_source_with_other_options(node: Node, _: Postgres) -> None:
    def apply(count: int) -> None:
        source = builtin("generate", count=count, key="k", value={"k": "k", "n": "$sequence"}) | {"to": "w.rows"}
        stage = builtin("enrich", table="c") | {"from": "w.ask", "tables": {"c": "w.rows"}, "to": "w.answer"}
        topics: Row = {"w.ask": {}, "w.answer": {}}
        node.apply({"pipeline": "w", "topics": topics, "sources": {"load": source}, "stages": {"s": stage}})
        produce(node, "w.ask", [("k", {"id": count})])

    apply(1)
    eventually(lambda: node.records("w.answer"), "the first is answered")
    node.run("pipeline", "pause", "w/load")
    apply(2)
    eventually(lambda: "w/load has not caught up" in str(node.status()), "the stage waits")
    node.run("pipeline", "resume", "w/load")
    until_equal(lambda: len(node.records("w.answer")), 2, "the second is answered")
    equal(values(node, "w.rows")[1], values(node, "w.answer")[1]["c"])


def test_errors_of_an_access_log_have_the_right_count_or_none(node: Node, _: Postgres) -> None:
    errors = builtin("access-log-errors")
    stages = {
        "alone": errors | {"from": "e.in", "to": "e.alone", "parallelism": 3},
        "chain": {"from": "e.in", "plugins": [errors, builtin("aggregate", values={"n": "count"})], "to": "e.chain"},
    }
    topics = dict.fromkeys(["e.in", "e.alone", "e.chain"], kept(3))
    node.apply({"pipeline": "e", "topics": topics, "stages": stages, "views": {"e.view": errors | {"from": "e.in"}}})
    produce(node, "e.in", enumerate([{"status": 404, "path": "/"}, {"status": 200}] * 20))
    node.run("pipeline", "flush", "e")
    equal(list(range(1, 21)), [error["count"] for error in values(node, "e.alone")])
    equal(["uncounted: give it its own stage"] * 20, [error["count"] for error in values(node, "e.view")])
    expect(node, "e.chain", {"404 /": {"n": 20}})
    for stage in (
        {"from": "e.in", "plugins": [errors, builtin("aggregate", values={"n": {"sum": "count"}})]},
        {"from": "e.view"} | builtin("top", order=[{"desc": "count"}], limit=1),
    ):
        file = {"pipeline": "e-sum", "topics": {"e.sum": {}}, "stages": {"s": stage | {"to": "e.sum"}}}
        refused = node.attempt("apply", node.write(file))
        assert refused.returncode and 'reads "count", but' in refused.stdout + refused.stderr, refused


@not_in_gate
def test_no_reader_gets_a_count_that_was_not_computed(node: Node, _: Postgres) -> None:
    def jq(program: str) -> Row:
        return builtin("jq", program=program)

    def file(stages: Row) -> Row:
        topics = {f"u.{name}": kept(1) for name in ("in", "out", "mid", "other")} | {"u.rows": TABLE}
        columns = {"status": "integer", "path": "text", "count": "bigint"}
        views = {"u.view": errors | {"from": "u.in"}}
        topics["u.mid"] = kept(1) | {"columns": columns}
        stages = {name: {"from": "u.view", "to": "u.out"} | stage for name, stage in stages.items()}
        return {"pipeline": "u", "topics": topics, "views": views, "stages": stages}

    def query(text: str) -> Row:
        return {"pipeline": "uq", "topics": {"uq": kept(1)}, "stages": {"q": {"sql": text, "to": "uq"}}}

    errors = builtin("access-log-errors")
    look_up = builtin("enrich", table="row")
    tables = {"tables": {"row": "u.rows"}}
    join = builtin("join", topics={"a": "u.view", "b": "u.other"}, within="1s")
    joined = {"from": ["u.view", "u.other"]}
    programs = ["{a: .} | .a.count > 1", ". as $r | $r.count", "{path, count}", '."count"', 'getpath(["count"])']
    wrong = [file({"s": jq(program)}) for program in [*programs, ". as {count: $n} | $n", "[.[]]", "to_entries"]]
    wrong += [
        file({"s": joined | {"plugins": [join, jq("select(.a.count > 1)")]}}),
        file({"s": {"by": "count"}}),
        file({"t": {"to": "u.rows"}, "s": tables | {"from": "u.in", "plugins": [look_up, jq(".row.count > 1")]}}),
        query('SELECT path FROM "u.mid" WHERE count > 1'),
    ]
    copy = {"copy": {"to": "u.mid"}}
    node.apply(file(copy))
    for one in wrong:
        refused = node.attempt("plan", node.write(one))
        assert 'reads "count", but' in refused.stdout + refused.stderr, (one["stages"], refused)
    assert 'can\'t compute "count"' in node.attempt("plan", node.write(file(copy) | {"edition": 2})).stderr
    right = [
        file({"s": jq('del(.a.count) | {path, count: 1, url: "stats.count.example/count"}')}),
        file({"s": joined | {"plugins": [join, jq("select(.b.count > 1)")]}}),
        file({"s": tables | {"plugins": [look_up, jq(".row.count > 1")]}}),
        file({"s": jq("del(.count) | [.[]]")}),
        file({"s": jq("{path, status} | to_entries")}),
        file(copy) | {"stages": file(copy)["stages"] | {"q": {"sql": 'SELECT path FROM "u.mid"', "to": "u.out"}}},
        query('SELECT * FROM "u.mid"'),
        query('SELECT path, count(*) AS count FROM "u.mid" GROUP BY path'),
    ]
    for one in right:
        node.run("plan", node.write(one))
    node.apply(file(copy | {"s": jq("{path, status}")}))
    produce(node, "u.in", enumerate([{"status": 404, "path": "/a"}, {"status": 200, "path": "/b"}]))
    until_equal(lambda: values(node, "u.out"), [{"path": "/a", "status": 404}], "the error passes")


def test_a_number_and_its_text_have_two_keys_in_a_window(node: Node, _: Postgres) -> None:
    forms: Row = {"close": {"window": "1s"}, "change": {"window": "1s", "emit": "change"}}
    forms["session"] = {"window": {"session": "1s"}}
    stages = {
        name: builtin("aggregate", by="g", values={"n": "count"}, **form) | {"from": "i.in", "to": f"i.{name}"}
        for name, form in forms.items()
    }
    node.apply({"pipeline": "i", "topics": {f"i.{name}": kept(1) for name in ["in", *forms]}, "stages": stages})
    produce(node, "i.in", enumerate({"g": g, "at": 0} for g in ("1", 1, 1, None, "null", "2")))
    node.run("pipeline", "flush", "i")
    rows = {"1": (1, 2), '["1"]': ("1", 1), "null": (None, 1), '["null"]': ("null", 1), "2": ("2", 1)}
    for name in forms:
        equal(rows, {key: (json.loads(row)["g"], json.loads(row)["n"]) for key, row in node.records(f"i.{name}")})


def test_two_tables_stay_apart_behind_a_plugin_that_removes_their_names(node: Node, _: Postgres) -> None:
    stages = {
        "rows": builtin("jq", program=".after") | {"from": "b.in", "to": "b.rows"},
        "count": COUNT | {"from": "b.rows", "to": "b.out"},
    }
    node.apply({"pipeline": "b", "topics": {"b.in": kept(1) | {"kind": "table"}, "b.out": {}}, "stages": stages})
    for at, (key, table) in enumerate([("x", "a"), ("y", "b"), (None, "a")]):
        change(node, "b.in", 0, key, at, table)
    node.run("pipeline", "flush", "b")
    expect(node, "b.out", {"y": {"g": "y", "n": 1}})
    change(node, "b.in", 0, "y", 9, "a")
    expect_stop(node, "two captured tables")
    node.run("pipeline", "delete", "b")


def main() -> None:
    tests = [
        test_a_reset_deletes_the_results_that_do_not_come_again,
        test_a_number_and_its_text_are_two_rows,
        test_a_replay_brings_no_old_version_of_a_row_back,
        test_a_rejected_result_leaves_the_totals_behind_it,
        test_a_replay_counts_no_record_twice,
        test_a_header_does_not_make_rows_of_events,
        test_errors_of_an_access_log_have_the_right_count_or_none,
        test_no_reader_gets_a_count_that_was_not_computed,
        test_a_number_and_its_text_have_two_keys_in_a_window,
        test_two_tables_stay_apart_behind_a_plugin_that_removes_their_names,
        test_ranks_and_renamed_groups_reach_postgres,
        test_a_replay_keeps_a_letter_that_dedupe_would_drop,
        test_a_rejected_update_deletes_its_row,
        test_filtered_totals_and_their_reset_reach_postgres,
        test_a_truncate_that_has_changed_its_partition_goes_by_time,
        test_a_partitioned_look_up_follows_a_captured_truncate,
        test_look_ups_wait_again_for_a_source_with_other_options,
    ]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
