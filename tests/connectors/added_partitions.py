"""Tables that get more partitions while they are written and read. Plain Python computes the results."""

import json
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from confluent_kafka import Producer

from captured import Row
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept, produce
from lifecycle import expect_failure, reset, stages
from node import Node
from platforms import Cluster, Workers
from servers import Postgres
from table_edges import expect

KEYS = 200
TOTALS = builtin("aggregate", by="g", values={"n": "count", "x": {"sum": "x"}})


def table(partitions: int) -> Row:
    return kept(partitions) | {"kind": "table", "columns": "id int primary key, g int, x int"}


def grow(node: Node, file: Row, topic: str, partitions: int) -> None:
    """Apache Kafka stores no ends, so workers must add the partitions themselves."""
    file["topics"][topic]["partitions"] = partitions
    if isinstance(node, Workers):
        Node.apply(node, file)
    else:
        done = node.attempt("topic", "alter", topic, "--partitions", str(partitions))
        equal((0, ""), (done.returncode, done.stderr))


@contextmanager
def load(node: Node, topic: str) -> Iterator[dict[int, Row]]:
    """Changes the rows until the block ends. Each half has a producer, and one learns of partitions late."""
    rows: dict[int, Row] = {}
    done = threading.Event()

    def write(half: int) -> None:
        chance = random.Random(half)
        # Without idempotence, a retry could reorder the rows.
        order = {"enable.idempotence": True} if half else {"max.in.flight": 1}
        settings = {"topic.metadata.refresh.interval.ms": 200 + 1800 * half} | order
        producer = Producer({"bootstrap.servers": node.bootstrap} | settings)
        # Keys fall silent one after the other, so no later version mends a wrong one.
        keys = list(range(half, KEYS, 2))
        while not done.wait(0.1):
            if len(keys) > 20 and chance.random() < 0.3:
                keys.pop()
            for key in chance.choices(keys, k=10):
                rows[key] = {"id": key, "g": chance.randrange(7), "x": chance.randrange(10**9)}
                if chance.random() < 0.2:
                    del rows[key]
                producer.produce(topic, json.dumps(rows[key]) if key in rows else None, str(key))
        producer.flush(PATIENCE)

    threads = [threading.Thread(target=write, args=(half,)) for half in range(2)]
    for thread in threads:
        thread.start()
    try:
        yield rows
    finally:
        done.set()
        for thread in threads:
            thread.join()


def totals(rows: list[Row]) -> Row:
    counts = Counter(row["g"] for row in rows)
    return {str(g): {"g": g, "n": n, "x": sum(row["x"] for row in rows if row["g"] == g)} for g, n in counts.items()}


@not_in_gate
def test_readers_of_a_table_follow_its_added_partitions(node: Node) -> None:
    def check() -> None:
        ordered = sorted(rows.values(), key=lambda row: row["x"])
        for topic in ("g.totals", "g.lagging"):
            expect(node, topic, totals(ordered))
        expect(node, "g.behind", totals([row for row in ordered if row["g"] >= 2]))
        expect(node, "g.top", {str(rank): row | {"rank": rank} for rank, row in enumerate(ordered[:50], 1)})
        expect(node, "g.join", {str(key): {"a": row, "b": None} for key, row in rows.items()})
        expect(node, "g.copy", {str(key): row for key, row in rows.items()})
        expect(node, "g.query", {json.dumps({"g": row["g"]}).replace(" ", ""): row for row in totals(ordered).values()})
        equal([], [stage["reason"] for stage in stages(node, "g") if stage["state"] == "failed"])

    parts: Row = {
        "totals": TOTALS | {"from": "g.in", "parallelism": 2},
        "lagging": TOTALS | {"from": "g.in"},
        "top": builtin("top", order=["x"], limit=50) | {"from": "g.in"},
        "join": builtin("join", topics={"a": "g.in", "b": "g.none"}, unmatched="a") | {"from": ["g.in", "g.none"]},
        "query": {"sql": "SELECT g, count(*) AS n, sum(x) AS x FROM g.in GROUP BY g"},
        "copy": {"from": "g.in"},
        "large": builtin("filter", field="g", gte=2) | {"from": "g.in"},
        "behind": TOTALS | {"from": "g.large"},
    }
    topics = {f"g.{name}": kept(1) for name in parts} | {"g.in": table(2), "g.none": table(2), "g.large": kept(2)}
    parts = {name: part | {"to": f"g.{name}"} for name, part in parts.items()}
    file = {"pipeline": "g", "topics": topics, "stages": parts}
    node.apply(file)
    with load(node, "g.in") as rows:
        eventually(lambda: all(node.records(f"g.{name}") for name in parts), "all stages run")
        node.run("pipeline", "pause", "g/lagging.by")
        for partitions in (3, 7):
            grow(node, file, "g.in", partitions)
            time.sleep(4)
    node.run("pipeline", "resume", "g/lagging.by")
    check()
    node.run("pipeline", "rebuild", "g")
    rows[0] = {"id": 0, "g": 9, "x": -1}
    produce(node, "g.in", [(0, rows[0])])
    check()


@not_in_gate
def test_a_lagging_sink_ends_with_the_last_version_of_each_row(node: Node) -> None:
    def compare() -> None:
        eventually(lambda: all(stage["lag"] == 0 for stage in stages(node, "s")), "all is read")
        wanted = "\n".join(f"{key}|{row['x']}" for key, row in sorted(rows.items()))
        for name in ("direct", "staged"):
            until_equal(lambda of=name: server.sql(f"SELECT id, x FROM {of} ORDER BY id", "s"), wanted, name)

    with Postgres() as server:
        node.secret("postgres", server.PASSWORD)
        server.sql("CREATE DATABASE s")
        file: Row = {
            "pipeline": "s",
            "plugins": {"rows": {"file": "builtin:postgres", "grants": server.grants()}},
            "topics": {"s.in": table(2), "s.mid": kept(2)},
            "stages": {"pass": {"from": "s.in", "to": "s.mid"}},
            "sinks": {},
        }
        for name, topic in (("direct", "s.in"), ("staged", "s.mid")):
            server.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, g int, x int)", "s")
            config = {"connection": server.connection("s"), "table": name, "key": ["id"]}
            file["sinks"][name] = {"from": topic, "plugin": "rows", "config": config}
        node.apply(file)
        with load(node, "s.in") as rows:
            eventually(lambda: server.sql("SELECT count(*) > 0 FROM staged", "s") == "t", "the sinks run")
            for name in file["sinks"]:
                node.run("pipeline", "pause", f"s/{name}")
            time.sleep(1)
            grow(node, file, "s.in", 5)
            time.sleep(4)
        for name in file["sinks"]:
            node.run("pipeline", "resume", f"s/{name}")
        compare()
        server.sql("TRUNCATE direct, staged", "s")
        reset(node, "s", "--force")
        compare()
        node.run("pipeline", "delete", "s")


def test_a_key_whose_order_is_unknown_stops_the_stage(node: Node) -> None:
    stage = TOTALS | {"from": "u.in", "to": "u.out"}
    file = {"pipeline": "u", "topics": {"u.in": table(2), "u.out": {}}, "stages": {"s": stage}}
    node.apply(file)
    node.run("pipeline", "pause", "u")
    grow(node, file, "u.in", 4)
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for partition in (2, 3):
        producer.produce("u.in", json.dumps({"g": partition, "x": 1}), "1", partition, timestamp=PAST)
    assert producer.flush(PATIENCE) == 0
    node.run("pipeline", "resume", "u")
    expect_failure(node, "u", "explain the order of its changes")
    equal([], node.records("u.out"))


@not_in_gate
def test_a_rebuild_gets_the_tombstones_of_moved_keys(_: Node) -> None:
    config = {"cleanup.policy": "compact", "delete.retention.ms": "1", "segment.ms": "100"}
    config |= {"min.cleanable.dirty.ratio": "0"}
    stage = TOTALS | {"from": "c.in", "to": "c.out"}
    file = {
        "pipeline": "c",
        "topics": {"c.in": {"partitions": 2, "config": config}, "c.out": {}},
        "stages": {"s": stage},
    }
    with Node({"log.cleaner.backoff.ms": "100", "log.cleaner.tombstone.hold.ms": "0"}) as node:
        node.apply(file)
        produce(node, "c.in", [(key, {"g": 1, "x": 1}) for key in range(20)])
        expect(node, "c.out", {"1": {"g": 1, "n": 20, "x": 20}})
        grow(node, file, "c.in", 3)
        node.run("pipeline", "flush", "c")
        produce(node, "c.in", [(key, None) for key in range(20)])
        for _round in range(10):
            produce(node, "c.in", [(key, {"g": 0, "x": 1}) for key in range(100, 120)])
            time.sleep(0.5)
        eventually(lambda: len(node.records("c.in")) < 120, "the topic is compacted")
        node.run("pipeline", "rebuild", "c", "--force")
        expect(node, "c.out", {"0": {"g": 0, "n": 20, "x": 20}})


def test_a_copy_keeps_each_row_in_one_partition(node: Node) -> None:
    stage = builtin("filter", field="g", equals=1) | {"from": "f.in", "to": "f.out"}
    file = {"pipeline": "f", "topics": {"f.in": table(3), "f.out": table(3)}, "stages": {"s": stage}}
    node.apply(file)

    def write(group: int) -> None:
        producer = Producer({"bootstrap.servers": node.bootstrap, "partitioner": "murmur2_random"})
        for key in range(30):
            producer.produce("f.in", json.dumps({"id": key, "g": group, "x": 1}), str(key))
        assert producer.flush(PATIENCE) == 0
        node.run("pipeline", "flush", "f")

    write(1)
    grow(node, file, "f.in", 5)
    write(2)
    places = node.run("consume", "-t", "f.out", "--from", "beginning", "--until-end", "-f", "%k %p\n").splitlines()
    equal((60, 30), (len(places), len(set(places))))


def main() -> None:
    tests = [test_readers_of_a_table_follow_its_added_partitions, test_a_key_whose_order_is_unknown_stops_the_stage]
    of_brokers = [
        test_a_lagging_sink_ends_with_the_last_version_of_each_row,
        test_a_copy_keeps_each_row_in_one_partition,
    ]
    more = {"node": [*of_brokers, test_a_rebuild_gets_the_tombstones_of_moved_keys], "cluster": of_brokers}
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests + more.get(platform, []), node)


if __name__ == "__main__":
    main()
