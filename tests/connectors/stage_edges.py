"""Keys that change partitions, records that a pipeline makes late, and rows that crash a plugin."""

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from captured import Captured, Row
from checks import PATIENCE, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept, produce, values
from node import Node
from platforms import Cluster
from servers import Postgres
from table_edges import TABLE, change, expect, expect_stop

COUNT = builtin("aggregate", values={"n": "count"})


def send(node: Node, topic: str, keys: range, partitioner: str) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap, "partitioner": partitioner})
    for key in keys:
        producer.produce(topic, "{}", str(key), timestamp=PAST)
    assert producer.flush(PATIENCE) == 0


def stage_status(node: Node, pipeline: str, stage: str) -> Row:
    return dict(next(of for of in node.status()["stages"] if (of["pipeline"], of["stage"]) == (pipeline, stage)))


def test_an_unchanged_key_meets_the_records_that_get_it(node: Node) -> None:
    stages = {
        "key": builtin("jq", program="emit({key: .g})") | {"from": "u.in", "to": "u.keyed"},
        "copy": {"from": "u.keyed", "to": "u.copied"},
        "count": COUNT | {"from": "u.copied", "to": "u.out"},
    }
    topics = dict.fromkeys(["u.in", "u.keyed", "u.copied", "u.out"], kept(3))
    for turn in (1, 2, 3):
        node.apply({"pipeline": "u", "topics": topics, "stages": stages})
        produce(node, "u.in", [(key, {"g": key % 10}) for key in range(20)])
        expect(node, "u.out", {str(g): {"n": 2 * turn} for g in range(10)})
        if turn > 1:
            node.run("pipeline", "delete", "u")


@not_in_gate
def test_the_keys_of_an_applied_stage_stay_in_their_partitions(node: Node) -> None:
    topics = dict.fromkeys(["a.in", "a.keyed", "a.out"], kept(3))
    for turn, program in enumerate([".", "emit({key: .g})"], 1):
        stages = {
            "key": builtin("jq", program=program) | {"from": "a.in", "to": "a.keyed"},
            "count": COUNT | {"from": "a.keyed", "to": "a.out"},
        }
        node.apply({"pipeline": "a", "topics": topics, "stages": stages})
        produce(node, "a.in", [(key, {"g": key}) for key in range(10)])
        expect(node, "a.out", {str(g): {"n": turn} for g in range(10)})


def check_late_record(node: Node, name: str, partitions: int, entry: str, reason: str | None, **more: str) -> None:
    """Closes windows with the records of one key, and then sends an old record of another one to the topic `entry`."""
    count = builtin("aggregate", window="1s", values={"n": "count"})
    stages = {
        "copy": {"from": f"{name}.in", "to": f"{name}.mid"},
        "count": count | {"from": f"{name}.mid", "to": f"{name}.out"} | more,
    }
    topics = {f"{name}.in": kept(partitions), f"{name}.mid": kept(1), f"{name}.out": kept(1)}
    pipeline = {"pipeline": name, "topics": topics, "stages": stages}
    node.apply(pipeline)
    produce(node, f"{name}.in", [(0, {"at": at, "t": PAST + at}) for at in range(0, 5000, 1000)])
    eventually(lambda: node.records(f"{name}.out"), "a window closes")
    produce(node, f"{name}.{entry}", [(4, {"at": 0, "t": PAST})])
    if reason:
        expect_stop(node, reason)
        equal(0, stage_status(node, name, "count")["records_late"])
        count["config"]["late"] = "drop"
        node.apply(pipeline)
    until_equal(lambda: stage_status(node, name, "count")["records_late"], 1, "the record is dropped")
    node.run("pipeline", "delete", name)


def test_a_late_record_stops_a_stage_that_lacks_its_clock(node: Node) -> None:
    check_late_record(node, "mixed", 2, "in", "have mixed the producers", time="t", idle="1s")
    check_late_record(node, "direct", 1, "mid", "producers write direct.mid")
    check_late_record(node, "shuffled", 1, "mid", "producers write shuffled.mid", by="$key")


@not_in_gate
def test_a_record_that_is_late_by_its_own_clock_is_dropped(node: Node) -> None:
    check_late_record(node, "ordered", 1, "in", None, time="t")
    check_late_record(node, "stamped", 2, "in", None, idle="1s")


@not_in_gate
def test_an_update_that_crashes_a_plugin_deletes_its_row(node: Node) -> None:
    check = builtin("jq", program="if .x < 0 then last(range(1e12)) else . end", steps_max=10**9)
    total = builtin("aggregate", by="g", values={"x": {"sum": "x"}})
    stages = {
        "both": {"from": "c.in", "plugins": [check, total], "to": "c.one", "on_error": {"dead_letter": "c.letters"}},
        "check": check | {"from": "c.in", "to": "c.checked", "on_error": "skip"},
        "total": total | {"from": "c.checked", "to": "c.two"},
    }
    topics = dict.fromkeys(["c.in", "c.one", "c.two"], TABLE) | {"c.letters": {}}
    node.apply({"pipeline": "c", "topics": topics, "stages": stages})
    produce(node, "c.in", [(key, {"g": 1, "x": x}) for key, x in [(0, 1), (1, 2), (0, -1), (2, 4)]])
    node.run("pipeline", "flush", "c")
    for topic in ("c.one", "c.two"):
        expect(node, topic, {"1": {"g": 1, "x": 6}})
    equal([{"g": 1, "x": -1}], values(node, "c.letters"))
    assert stage_status(node, "c", "check")["plugins"][0]["usage"]["failed_calls"] > 0


@not_in_gate
def test_a_rejected_update_leaves_a_copy_only_if_the_file_says_so(node: Node) -> None:
    tables = "CREATE TABLE t (id int PRIMARY KEY, x int); CREATE TABLE copy (LIKE t INCLUDING ALL);"
    rows = "INSERT INTO t VALUES (1, 1), (2, 2), (3, -1)"
    with Postgres() as server, Captured(node, server, tables + rows) as shop:
        node.secret("postgres", server.PASSWORD)
        pipeline = shop.pipeline("t")
        check = builtin("jq", program='if .after.x == -1 then error("negative") else . end')
        total = builtin("aggregate", by=[], values={"x": {"sum": "after.x"}})
        stages = pipeline["stages"] = {}
        for name in ("alone", "shared"):
            stages[name] = check | {"from": shop.topic_of("t"), "to": f"{name}.rows", "on_error": "skip"}
            stages[f"{name}-sum"] = total | {"from": f"{name}.rows", "to": f"{name}.sum"}
            pipeline["topics"][f"{name}.sum"] = {}
        pipeline["plugins"]["rows"] = {"file": "builtin:postgres", "grants": server.grants()}
        config = {"connection": server.connection(shop.name), "table": "copy"}
        pipeline["sinks"] = {"write": {"from": "shared.rows", "plugin": "rows", "config": config}}
        node.apply(pipeline)
        expect(node, "shared.sum", {"[]": {"x": 3}})
        shop.sql("UPDATE t SET x = -1 WHERE id = 1")
        expect(node, "alone.sum", {"[]": {"x": 2}})
        expect_stop(node, "also in the sink")
        stages["shared"]["read"] = "table"
        node.apply(pipeline)
        expect(node, "shared.sum", {"[]": {"x": 2}})
        until_equal(lambda: shop.sql("TABLE copy"), "2|2", "the row leaves the copy")


@not_in_gate
def test_a_partitioned_look_up_follows_a_truncate_on_each_broker(_: Node) -> None:
    with Cluster() as node:
        table = {"topic": "rows", "partitioned": True}
        stage = builtin("enrich", table="c") | {"from": "ask", "tables": {"c": table}, "to": "out"}
        node.apply({"pipeline": "t", "topics": dict.fromkeys(["rows", "ask", "out"], kept(3)), "stages": {"s": stage}})
        for at, key in enumerate([*"012345678", None, "7"]):
            change(node, "rows", -1, key, at)
        produce(node, "ask", [(key, {"id": key}) for key in range(9)])
        until_equal(lambda: len(node.records("out")), 9, "all are answered")
        equal([7], [of["id"] for of in values(node, "out") if of["c"]])


@not_in_gate
def test_the_state_shows_the_partitioner_of_deleted_records(_: Node) -> None:
    stages = {
        "total": COUNT,
        "window": builtin("aggregate", window="1h", emit="change", values={"n": "count"}),
        "chain": {"plugins": [builtin("jq", program="."), COUNT]},
        "same": COUNT,
    }
    stages = {name: stage | {"from": name, "to": f"{name}.out"} for name, stage in stages.items()}
    topics = {name + end: kept(3) for name in stages for end in ("", ".out")}
    with Node() as node:
        node.apply({"pipeline": "p", "topics": topics, "stages": stages})
        for name in stages:
            send(node, name, range(6), "consistent")
        eventually(lambda: all(len(node.records(f"{name}.out")) == 6 for name in stages), "all are counted")
        admin = AdminClient({"bootstrap.servers": node.bootstrap})
        ends = [TopicPartition(name, at, -1) for name in stages for at in range(3)]
        for deleted in admin.delete_records(ends).values():
            deleted.result()
        del admin
        node.stop()
        node.start()
        for name in stages:
            send(node, name, range(6), "consistent" if name == "same" else "murmur2")
        expect(node, "same.out", {str(key): {"n": 2} for key in range(6)})
        moved = ("total", "window", "chain")
        eventually(lambda: all("of the state" in str(stage_status(node, "p", name)) for name in moved), "all stop")


def main() -> None:
    tests = [
        test_an_unchanged_key_meets_the_records_that_get_it,
        test_a_late_record_stops_a_stage_that_lacks_its_clock,
        test_the_keys_of_an_applied_stage_stay_in_their_partitions,
        test_a_record_that_is_late_by_its_own_clock_is_dropped,
        test_an_update_that_crashes_a_plugin_deletes_its_row,
        test_a_rejected_update_leaves_a_copy_only_if_the_file_says_so,
        test_a_partitioned_look_up_follows_a_truncate_on_each_broker,
        test_the_state_shows_the_partitioner_of_deleted_records,
    ]
    with Node() as node:
        run_tests(tests, node)


if __name__ == "__main__":
    main()
