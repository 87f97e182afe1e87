"""Results through deploys, resets and deletes, and through changes of other pipelines."""

import json

from confluent_kafka.admin import AdminClient, ConfigResource

from captured import Row
from checks import equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept, produce, values
from node import Node
from table_edges import expect

COUNT = builtin("aggregate", by=[], values={"n": "count"})
BY_GROUP = builtin("aggregate", by="g", values={"n": "count"})


def pipeline(name: str, source: str, stage: Row) -> Row:
    """Returns a pipeline whose stage `s` writes a topic with the pipeline's name."""
    return {"pipeline": name, "topics": {source: {}, name: {}}, "stages": {"s": stage | {"from": source, "to": name}}}


def stages(node: Node, name: str) -> list[Row]:
    return [stage for stage in node.status()["stages"] if stage["pipeline"] == name]


def expect_failure(node: Node, name: str, reason: str) -> None:
    eventually(lambda: any(of["state"] == "failed" and reason in str(of) for of in stages(node, name)), reason)


def reset(node: Node, name: str, *flags: str) -> str:
    node.run("pipeline", "pause", name)
    said = node.attempt("pipeline", "reset", name, "--to", "beginning", *flags).stderr
    node.run("pipeline", "resume", name)
    return said


def test_totals_stop_behind_a_topic_that_becomes_a_table(node: Node) -> None:
    copy = pipeline("a.copy", "a", {})
    total = pipeline("a.total", "a.copy", COUNT)
    windows = pipeline("a.windows", "a", builtin("aggregate", window="1h", emit="change", values={"n": "count"}))
    for file in (copy, total, windows, pipeline("a", "a.in", BY_GROUP)):
        node.apply(file)
    produce(node, "a.in", enumerate({"g": g} for g in (1, 1, 1, 2)))
    for name in ("a.total", "a.windows"):
        expect_failure(node, name, "takes the updates of a table as new records")
        equal([], node.records(name))
    assert "would take updates" in node.attempt("apply", node.write(windows)).stderr
    node.apply(copy)
    node.apply(total)
    expect(node, "a.total", {"[]": {"n": 2}})
    node.run("pipeline", "delete", "a")
    produce(node, "a", [(1, None)])
    expect(node, "a.total", {"[]": {"n": 1}})


def test_totals_start_with_the_view_that_they_read(node: Node) -> None:
    readers = {
        "shuffled": BY_GROUP | {"from": "u.shown"},
        "keyed": builtin("aggregate", values={"n": "count"}) | {"from": "u.shown"},
        "query": {"sql": 'SELECT g, count(*) AS n FROM "u.shown" GROUP BY g'},
    }
    file = {
        "pipeline": "u",
        "topics": {"u.in": kept(3) | {"columns": {"g": "int"}}} | {f"u.{name}": {} for name in readers},
        "views": {"u.shown": builtin("filter", field="g", gte=1) | {"from": "u.in"}},
        "stages": {name: stage | {"to": f"u.{name}"} for name, stage in readers.items()},
    }
    node.apply(file)
    produce(node, "u.in", [("k", {"g": g}) for g in (0, 1, 1)])
    for name in readers:
        until_equal(lambda name=name: [row["n"] for row in values(node, f"u.{name}")][-1:], [2], name)
    # With the default retention, the shuffle would lose old records that its input keeps.
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    (described,) = admin.describe_configs([ConfigResource("topic", "__by.u.shuffled")]).values()
    equal("-1", described.result()["retention.ms"].value)


def test_a_reset_to_a_time_skips_the_markers_of_transactions(node: Node) -> None:
    for name, source in [("t.copy", "t"), ("t.out", "t.copy")]:
        node.apply(pipeline(name, source, {}) | {"topics": {source: kept(1), name: kept(1)}})
    # Each flush ends a transaction, whose marker is later than all records.
    for seconds in [(0, 1), (2, 3), (4, 5, 6)]:
        produce(node, "t", [("k", {"at": 1000 * second}) for second in seconds])
        node.run("pipeline", "flush", "t.out")
    written = list(range(7))
    for start in (5, 9, 1):
        node.run("pipeline", "pause", "t.out")
        node.run("pipeline", "reset", "t.out", "--to", f"@{PAST // 1000 + start}")
        node.run("pipeline", "resume", "t.out")
        node.run("pipeline", "flush", "t.out")
        written += range(start, 7)
        equal(written, [row["at"] // 1000 for row in values(node, "t.out")])


@not_in_gate
def test_totals_from_before_plans_stop_until_they_are_reset_or_chosen(_: Node) -> None:
    with Node({"cluster.level.max": "3"}) as node:
        node.apply(pipeline("rows", "in", BY_GROUP))
        produce(node, "in", enumerate([{"g": 1}] * 3))
        for name in ("reset", "chosen"):
            node.apply(pipeline(name, "rows", COUNT))
            expect(node, name, {"[]": {"n": 3}})
        node.stop()
        del node.settings["cluster.level.max"]
        node.start()
        eventually(lambda: "cluster level 5" in node.attempt("cluster", "status").stdout, "the level rises")
        eventually(lambda: "results can be wrong" in str(stages(node, "reset")), "status warns")
        node.run("pipeline", "delete", "chosen")
        for name in ("reset", "reset", "chosen"):
            node.apply(pipeline(name, "rows", COUNT))
            expect_failure(node, name, "its state was made of events")
        produce(node, "in", [(0, {"g": 1})])
        assert "old results in reset with 1 tombstone" in reset(node, "reset")
        expect(node, "reset", {"[]": {"n": 1}})
        node.apply(pipeline("chosen", "rows", COUNT | {"read": "events"}))
        expect(node, "chosen", {"[]": {"n": 4}})


@not_in_gate
def test_readers_follow_the_kind_of_a_deployed_version(node: Node) -> None:
    config = BY_GROUP["config"] | {"window": "1h"}
    plugins = {"count": {"file": "builtin:aggregate", "config": config}}
    node.apply(pipeline("d", "d.in", {"plugin": "count"}) | {"plugins": plugins})
    total = pipeline("d.total", "d", COUNT)
    node.apply(total)
    node.run("plugin", "deploy", "d/count", "--config", json.dumps(config | {"emit": "change"}))
    expect_failure(node, "d.total", "takes the updates")
    assert "would take updates" in node.attempt("validate", node.write(total)).stderr
    node.run("plugin", "rollback", "d/count")
    node.run("validate", node.write(total))
    node.run("plugin", "deploy", "d/count", "--config", json.dumps(BY_GROUP["config"]))
    node.apply(total)
    produce(node, "d.in", enumerate({"g": g} for g in (1, 1, 1, 2)))
    until_equal(lambda: len(node.records("d.total")), 4, "all are counted")
    expect(node, "d.total", {"[]": {"n": 2}})


@not_in_gate
def test_old_totals_of_events_stay_only_by_force(node: Node) -> None:
    def apply(least: int, name: str) -> None:
        plugins = [builtin("filter", field="g", gte=least), builtin("aggregate", by="g", values={name: "count"})]
        file = pipeline("k", "k.in", {"plugins": plugins})
        file["topics"] |= {"k": {"kind": "table"}, "k.log": {}}
        file["stages"]["log"] = {"from": "k", "read": "events", "to": "k.log"}
        node.apply(file)

    apply(1, "n")
    produce(node, "k.in", enumerate([{"g": 1}, {"g": 2}]))
    expect(node, "k", {str(g): {"g": g, "n": 1} for g in (1, 2)})
    apply(1, "m")
    assert "deleted the state" in reset(node, "k")
    expect(node, "k", {str(g): {"g": g, "m": 1} for g in (1, 2)})
    apply(2, "m")
    refusal = reset(node, "k")
    assert "old totals" in refusal and "--force" in refusal, refusal
    assert "deleted the state" in reset(node, "k", "--force")


def test_a_view_skips_for_consumers_and_stops_other_pipelines(node: Node) -> None:
    view = builtin("filter", field="g", gte=0) | {"from": "v.in", "budget_ms": 9000}
    file = {"pipeline": "v", "topics": {"v.in": {"partitions": 1}}, "views": {"v": view}}
    node.apply(file)
    node.run("produce", "-t", "v.in", "--key-separator", "=", stdin='1=broken\n2={"g":7}\n')
    equal([{"g": 7}], values(node, "v"))
    strict = pipeline("v.strict", "v", {}) | {"topics": {"v.strict": {}}}
    node.apply(strict)
    node.apply(pipeline("v.skip", "v", {"on_error": "skip"}) | {"topics": {"v.skip": {}}})
    node.apply(pipeline("v.look", "v.skip", builtin("enrich", table="t", **{"as": "t"}) | {"tables": {"t": "v"}}))
    expect(node, "v.skip", {"2": {"g": 7}})
    expect_failure(node, "v.strict", "on_error: skip")
    eventually(lambda: "on_error: skip" in str(stages(node, "v.look")), "the look-up stops")
    equal([], node.records("v.strict") + node.records("v.look"))
    equal([{"g": 7}], values(node, "v"))
    view["on_error"] = "skip"
    node.apply(file)
    node.apply(strict)
    expect(node, "v.strict", {"2": {"g": 7}})


@not_in_gate
def test_open_windows_outlast_the_deletion_of_their_pipeline(node: Node) -> None:
    file = pipeline("w", "w.in", builtin("aggregate", window="1h", values={"n": "count"}) | {"idle": "never"})
    node.apply(file)
    produce(node, "w.in", [("k", {"at": 1})] * 2)
    until_equal(lambda: stages(node, "w")[0]["records_in"], 2, "the window is open")
    assert "open windows" in node.attempt("pipeline", "delete", "w").stderr
    produce(node, "w.in", [("k", {"at": 1})])
    node.apply(file)
    node.run("pipeline", "flush", "w")
    equal([3], [result["n"] for result in values(node, "w")])


def main() -> None:
    tests = [
        test_totals_stop_behind_a_topic_that_becomes_a_table,
        test_a_view_skips_for_consumers_and_stops_other_pipelines,
        test_totals_start_with_the_view_that_they_read,
        test_a_reset_to_a_time_skips_the_markers_of_transactions,
        test_totals_from_before_plans_stop_until_they_are_reset_or_chosen,
        test_readers_follow_the_kind_of_a_deployed_version,
        test_old_totals_of_events_stay_only_by_force,
        test_open_windows_outlast_the_deletion_of_their_pipeline,
    ]
    with Node() as node:
        run_tests(tests, node)


if __name__ == "__main__":
    main()
