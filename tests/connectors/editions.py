"""Keys that are numbers in some records and texts in others, in both editions of the pipeline file."""

import json
from collections import Counter

from lost_input import configure

from changing_rows import builtin
from checks import chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from key_columns import TABLE, rows, send
from node import Node
from platforms import Cluster, Workers
from servers import Postgres

# Each shop has both spellings, and each zip code is a text.
SALES = {n: {"shop": str(n % 5) if n % 3 else n % 5, "zip": f"{n % 2}1", "n": n} for n in range(60)}
COUNT = {"values": {"n": "count"}}


def apply(node, name, stages, edition=2):
    stages = {one: stage | {"from": f"{name}.in", "to": f"{name}.{one}"} for one, stage in stages.items()}
    topics = {f"{name}.{one}": {"partitions": 3} for one in stages}
    topics |= {f"{name}.in": {"partitions": 3, "kind": "table"}}
    node.apply({"pipeline": name, "edition": edition, "topics": topics, "stages": stages})


def expect_counts(node, topic, sales, *by):
    def found():
        return sorted(([str(row[field]) for field in by], row["n"]) for row in rows(node, topic).values())

    counts = Counter(tuple(str(sale[field]) for field in by) for sale in sales.values())
    until_equal(found, sorted((list(group), count) for group, count in counts.items()), topic)


def test_a_number_and_its_text_are_one_key_wherever_it_is_named(node):
    events = {"read": "events"}
    stages = {
        "stage": builtin("aggregate", **COUNT) | events | {"by": ["shop", "zip"]},
        "config": builtin("aggregate", by=["shop", "zip"], **COUNT) | events,
        "rows": builtin("aggregate", by=["shop", "zip"], **COUNT),
        "single": builtin("aggregate", by="shop", **COUNT),
        "top": builtin("top", by=["shop", "zip"], order=["n"], limit=1),
        "dedupe": builtin("dedupe", by=["shop", "zip"], within="1h", grace="none", order="any") | events,
    }
    apply(node, "one", stages)
    send(node, "one.in", SALES.items())
    node.run("pipeline", "flush", "one")
    equal([6] * 10, [row["n"] for row in rows(node, "one.stage").values()])
    for topic in ("one.config", "one.rows"):
        expect_counts(node, topic, SALES, "shop", "zip")
        # A field with one type keeps it, also in the keys.
        equal({"01", "11"}, {json.loads(key)[1] for key in rows(node, topic)})
    equal(list(range(10)), sorted(row["n"] for row in rows(node, "one.top").values()))
    equal(10, len(node.records("one.dedupe")))
    left = {n: sale for n, sale in SALES.items() if n % 5 and n > 20}
    send(node, "one.in", [(n, None) for n in SALES.keys() - left])
    expect_counts(node, "one.rows", left, "shop", "zip")
    expect_counts(node, "one.single", left, "shop")
    node.run("pipeline", "delete", "one")


@not_in_gate
def test_a_group_that_returns_with_another_type_keeps_its_key(node):
    stages = {"rows": builtin("aggregate", by=["shop", "zip"], **COUNT)}
    stages["top"] = builtin("top", by=["shop"], order=["n"], limit=1)
    apply(node, "back", stages)
    for sale in ({"shop": 7, "zip": "11"}, None, {"shop": "7", "zip": 11}):
        send(node, "back.in", [(1, sale)])
        node.run("pipeline", "flush", "back")
    for topic, key in (("back.rows", '[7,"11"]'), ("back.top", "[7,1]")):
        equal([key] * 3, [key for key, _ in node.records(topic)])
    node.run("pipeline", "delete", "back")


@not_in_gate
def test_another_edition_rebuilds_the_totals(node):
    stages = {"rows": builtin("aggregate", by=["shop", "zip"], **COUNT)}
    stages["events"] = stages["rows"] | {"read": "events"}
    apply(node, "edit", stages, edition=1)
    send(node, "edit.in", SALES.items())
    for edition in (1, 2, 1):
        apply(node, "edit", stages, edition)
        for topic in ("edit.rows", "edit.events"):
            counts = [2] * 10 + [4] * 10 if edition == 1 else [6] * 10
            until_equal(lambda topic=topic: sorted(row["n"] for row in rows(node, topic).values()), counts, topic)


@not_in_gate
def test_joins_compare_the_values_of_keys(node):
    inputs = {"a": "j.a", "b": "j.b"}
    stages = {
        "within": builtin("join", topics=inputs, within="1h") | {"read": "events"},
        "tables": builtin("join", topics=inputs),
    }
    stages = {name: stage | {"from": ["j.a", "j.b"], "to": f"j.{name}"} for name, stage in stages.items()}
    topics = dict.fromkeys(["j.a", "j.b", "j.tables"], TABLE) | {"j.within": {}}
    node.apply({"pipeline": "j", "edition": 2, "topics": topics, "stages": stages})
    keys = {"EUR": '"EUR"', "7": '{"id": "7"}', '[7,"a"]': '["7", "a"]', '{"a":1,"b":2}': '{"b":"2","a":1.0}'}
    send(node, "j.a", [(plain, plain) for plain in keys])
    send(node, "j.b", [(other, plain) for plain, other in keys.items()])
    for name in stages:
        until_equal(lambda name=name: rows(node, f"j.{name}"), {key: {"a": key, "b": key} for key in keys}, name)


@not_in_gate
def test_readers_of_composite_keys_find_both_spellings_or_are_refused(node):
    apply(node, "k", {"rows": builtin("aggregate", by=["zip", "n"], values={"c": "count"})})
    send(node, "k.in", SALES.items())
    node.run("pipeline", "flush", "k")
    look = builtin("enrich", table="t", missing="reject") | {"by": ["zip", "n"], "tables": {"t": "k.rows"}}
    by_stage = builtin("aggregate", values={"c": "count"}) | {"by": ["zip", "n"], "from": "k.events", "to": "k.by"}
    stages = {"look": look | {"from": "k.events", "to": "k.found"}, "by": by_stage}
    topics = {"k.events": {"partitions": 3}, "k.found": {}, "k.by": TABLE}
    node.apply({"pipeline": "look", "edition": 2, "topics": topics, "stages": stages})
    send(node, "k.events", SALES.items())
    found = sorted(sale["zip"] for sale in SALES.values())
    until_equal(lambda: sorted(row["t"]["zip"] for row in rows(node, "k.found").values()), found, "the lookups")
    join = builtin("join", topics=["k.by", "k.rows"]) | {"from": ["k.by", "k.rows"], "to": "k.both"}
    done = node.attempt("apply", node.write({"pipeline": "old", "topics": {"k.both": {}}, "stages": {"j": join}}))
    assert done.returncode != 0 and 'write "edition: 2"' in done.stdout + done.stderr, done


def test_a_warning_about_a_result_is_an_error_until_the_file_decides(_):
    # A worker validates only the pipeline that it runs.
    with Node() as node:
        check_doubts(node)


def check_doubts(node):
    columns = {"columns": "id bigint PRIMARY KEY, n bigint"}
    topics = {"d.events": columns | {"kind": "events"}, "d.plain": columns, "d.out": {}}
    topics |= dict.fromkeys(["d.rows", "d.copy"], columns | {"config": {"cleanup.policy": "compact"}})
    as_of = 'SELECT r.n FROM "d.events" e JOIN "d.rows" FOR SYSTEM_TIME AS OF e._timestamp AS r ON r.id = e.id'
    for stage, reason, decision in (
        ({"sql": as_of}, "that compaction has removed", {"d.rows": "table"}),
        ({"sql": 'SELECT sum(n) FROM "d.plain"'}, "counts as a new row", "events"),
        (builtin("rekey", by="n") | {"from": "d.rows", "to": "d.copy"}, "rows that are outdated", "events"),
    ):
        for edition, read, is_valid in ((1, {}, True), (2, {}, False), (2, {"read": decision}, True)):
            stages = {"s": {"to": "d.out"} | stage | read}
            file = node.write({"pipeline": "d", "edition": edition, "topics": topics, "stages": stages})
            done = node.attempt("validate", file)
            assert (done.returncode == 0, reason in done.stdout + done.stderr) == (is_valid, not read), done


@not_in_gate
def test_a_pipeline_stops_when_its_input_becomes_compacted(node):
    join = builtin("join", topics=["v.a", "v.b"], as_of="v.b") | {"from": ["v.a", "v.b"], "to": "v.out"}
    query = 'SELECT r.n FROM "v.a" e JOIN "v.b" FOR SYSTEM_TIME AS OF e._timestamp AS r ON r._key = e._key'
    stages = {"join": join, "query": {"sql": query, "to": "v.rows"}, "copy": {"from": "v.b", "to": "v.copy"}}
    topics = {"v.a": {"columns": "n int"}, "v.b": {"columns": "n int", "kind": "table"}}
    topics |= {"v.out": {}, "v.rows": {}, "v.copy": {}}
    node.apply({"pipeline": "v", "edition": 2, "topics": topics, "stages": stages})
    configure(node, "v.b", {"cleanup.policy": "compact"})

    def stopped():
        parts = json.loads(node.attempt("status", "--json").stdout)["stages"]
        failed = [(part["stage"].split(".")[0], part["reason"]) for part in parts if part["state"] == "failed"]
        reasons = {"join": "that compaction has removed", "query": "was planned for another kind of input"}
        return {stage for stage, reason in failed if reasons.get(stage, "") in reason}

    until_equal(stopped, {"join", "query"}, "the stages that need all versions")
    node.run("pipeline", "delete", "v")


@not_in_gate
def test_a_sink_stops_when_another_pipeline_puts_it_into_doubt(node):
    def writer(kind):
        stage = builtin("filter", field="x", gte=1) | {"from": "w.in", "to": "w.out"}
        return {"pipeline": "w", "topics": {"w.in": {"kind": kind}, "w.out": {}}, "stages": {"s": stage}}

    with Postgres() as server:
        node.secret("postgres", server.PASSWORD)
        server.sql("CREATE TABLE copy (id int PRIMARY KEY, x int)")
        config = {"connection": server.connection(), "table": "copy", "key": ["id"]}
        plugins = {"rows": {"file": "builtin:postgres", "grants": server.grants(), "config": config}}
        sinks = {"copy": {"from": "w.out", "plugin": "rows"}}
        node.apply_beside(writer("events"))
        node.apply({"pipeline": "s", "edition": 2, "plugins": plugins, "sinks": sinks})
        send(node, "w.in", [(1, {"id": 1, "x": 1})])
        until_equal(lambda: server.sql("TABLE copy"), "1|1", "the sink runs")
        node.apply_beside(writer("table"))
        send(node, "w.in", [(2, {"id": 2, "x": 2})])

        def reasons():
            parts = json.loads(node.attempt("status", "--json").stdout)["stages"]
            return [part["reason"] for part in parts if part["state"] == "failed"]

        eventually(lambda: any("can keep rows that are outdated" in reason for reason in reasons()), "the sink stops")
        equal("1|1", server.sql("TABLE copy"))
        node.run("pipeline", "delete", "s")


@not_in_gate
def test_the_rows_of_another_pipeline_stay_rows_in_a_topic_that_is_not_compacted(node):
    uncompacted = {"partitions": 1, "config": {"cleanup.policy": "delete"}}

    def writer(name):
        stage = builtin("aggregate", by="shop", **COUNT) | {"from": f"{name}.in", "to": f"{name}.counts"}
        topics = {f"{name}.in": {"partitions": 3}, f"{name}.counts": uncompacted}
        return {"pipeline": f"{name}_writer", "edition": 2, "topics": topics, "stages": {"counts": stage}}

    def reader(name):
        stage = builtin("aggregate", by=[], values={"n": {"sum": "n"}}) | {
            "from": f"{name}.counts",
            "to": f"{name}.all",
        }
        topics = {f"{name}.counts": uncompacted, f"{name}.all": {}}
        return {"pipeline": name, "edition": 2, "topics": topics, "stages": {"all": stage}}

    node.apply_beside(writer("early"))
    node.apply(reader("early"))
    for sent in (1, 2):
        send(node, "early.in", SALES.items())
        until_equal(lambda: rows(node, "early.all"), {"[]": {"n": sent * len(SALES)}}, "each sale counts once")
    node.delete_beside("early_writer")
    # A worker plans its file again at each start.
    node.stop()
    node.start()
    send(node, "early.counts", [(shop, {"shop": shop, "n": 1}) for shop in range(5)])
    until_equal(lambda: rows(node, "early.all"), {"[]": {"n": 5}}, "the topic still has rows")

    node.apply(reader("late"))
    node.apply_beside(writer("late"))
    send(node, "late.in", SALES.items())
    until_equal(lambda: len(rows(node, "late.counts")), 5, "the writer runs")
    eventually(lambda: "takes the updates of a table" in node.attempt("status").stdout, "the reader stops")
    equal([], node.records("late.all"))
    node.apply(reader("late"))
    send(node, "late.in", SALES.items())
    until_equal(lambda: rows(node, "late.all"), {"[]": {"n": 2 * len(SALES)}}, "each sale counts once")
    node.delete_beside("late_writer")


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
