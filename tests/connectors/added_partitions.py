"""Tables that get more partitions while they are written and read. Plain Python computes the results."""

import json
import os
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions

from captured import Row
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, skip, until_equal
from joins import PAST, builtin, kept, produce
from lifecycle import expect_failure, reset, stages
from node import Node
from platforms import Cluster, Workers
from rebuilds import build_plugin
from servers import Postgres
from sql_lifecycle import refused
from table_edges import expect

KEYS = 200
TOTALS = builtin("aggregate", by="g", values={"n": "count", "x": {"sum": "x"}})
LIBRARIES = Path("/usr/lib")
EDITION_2 = {"pipeline": "v", "edition": 2, "topics": {"v": {}}, "stages": {"s": {"from": "n.in", "to": "v"}}}
# Like TOTALS, but it takes the group of a stored row for granted.
OWN_TOTALS = """
import { describe, state, transform } from "millstream-sdk";

const rows = state<{ g: number; x: number }>("rows");
const groups = state<{ g: number; n: number; x: number }>("groups");

const plugin = transform((record) => {
  const old = rows.get(record.key);
  const row = record.value ? (record.json() as { g: number; x: number }) : undefined;
  const g = (old ?? row)?.g;
  if (g === undefined) return [];
  if (row) rows.put(record.key, { g, x: row.x });
  else rows.delete(record.key);
  const { n, x } = groups.get(`${g}`) ?? { n: 0, x: 0 };
  const json = { g, n: n + (row ? 1 : 0) - (old ? 1 : 0), x: x + (row?.x ?? 0) - (old?.x ?? 0) };
  groups.put(`${g}`, json);
  return json.n ? { key: `${g}`, json } : { key: `${g}`, value: null };
});

export default describe(plugin, () => ({ groups: { fields: ["g"] }, takes: "rows", writes: "table", keys: "hashed" }));
"""


def table(partitions: int) -> Row:
    return kept(partitions) | {"kind": "table", "columns": "id int primary key, g int, x int"}


def grow(node: Node, file: Row, topic: str, partitions: int) -> None:
    """Apache Kafka stores no ends, so workers must add the partitions themselves."""
    file["topics"][topic]["partitions"] = partitions
    if isinstance(node, Workers):
        # Workers watch their own file, and would each apply a change of it at the same time.
        node.file = str(node.directory / f"grown-{topic}-{partitions}.yaml")
        Path(node.file).write_text(json.dumps(file))
        node.run("apply", "--update-topics", node.file)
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


def halves_in(node: Node, topic: str, partition: int) -> set[int]:
    return {int(key) % 2 for key, at in map(str.split, places(node, topic)) if int(at) == partition}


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
            # A key that returns to its first partition within one producer's backlog has no known order.
            eventually(lambda last=partitions - 1: halves_in(node, "g.in", last) == {0, 1}, "both producers follow")
            time.sleep(2)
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
        expect(node, "c.out", {})
        # The tombstones stay without a reader, too.
        node.run("pipeline", "delete", "c")
        for _round in range(10):
            produce(node, "c.in", [(key, {"g": 0, "x": 1}) for key in range(100, 120)])
            time.sleep(0.5)
        eventually(lambda: len(node.records("c.in")) < 120, "the topic is compacted")
        node.apply({"pipeline": "c2", "topics": {"c2.out": {}}, "stages": {"s": stage | {"to": "c2.out"}}})
        expect(node, "c2.out", {"0": {"g": 0, "n": 20, "x": 20}})
        node.run("pipeline", "rebuild", "c2", "--force")
        expect(node, "c2.out", {"0": {"g": 0, "n": 20, "x": 20}})


def write(node: Node, topic: str, rows: dict[int, Row | None], place: str | int, at: int = 0) -> None:
    """`place` is a partitioner of librdkafka, or a partition."""
    settings = {"partitioner": place} if isinstance(place, str) else {}
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True} | settings)
    for key, row in rows.items():
        producer.produce(topic, row and json.dumps(row), str(key), -1 if settings else place, timestamp=at)
    assert producer.flush(PATIENCE) == 0


def thirty(group: int) -> dict[int, Row | None]:
    return {key: {"id": key, "g": group, "x": key} for key in range(30)}


def places(node: Node, topic: str) -> list[str]:
    return node.run("consume", "-t", topic, "--from", "beginning", "--until-end", "-f", "%k %p\n").splitlines()


def restart(node: Node) -> None:
    node.stop()
    node.start()


@not_in_gate
def test_a_copy_keeps_each_row_in_one_partition(node: Node) -> None:
    def check(group: int) -> None:
        write(node, "f.in", thirty(group), "consistent")
        rows = {str(key): row for key, row in thirty(group).items() if row and group == 1}
        for topic in ("f.same", "f.wider"):
            expect(node, topic, rows)
            equal(30, len(set(places(node, topic))))
        expect(node, "f.totals", totals(list(rows.values())))

    copy = builtin("filter", field="g", equals=1) | {"from": "f.in"}
    parts = {"same": copy | {"to": "f.same"}, "wider": copy | {"to": "f.wider"}}
    parts["totals"] = TOTALS | {"from": "f.same", "to": "f.totals"}
    topics = {"f.in": table(3), "f.same": table(3), "f.wider": table(5), "f.totals": kept(1)}
    file = {"pipeline": "f", "topics": topics, "stages": parts}
    node.apply(file)
    check(1)
    grow(node, file, "f.in", 5)
    check(2)
    restart(node)
    check(1)
    node.run("pipeline", "rebuild", "f")
    check(2)
    check(1)


@not_in_gate
def test_a_copy_stops_before_it_moves_a_key_of_an_unknown_partitioner(node: Node) -> None:
    parts = {"s": {"from": "k.in", "to": "k.out"}}
    file = {"pipeline": "k", "topics": {"k.in": table(2), "k.out": table(2)}, "stages": parts}
    node.apply(file)
    write(node, "k.in", thirty(1), 1)
    eventually(lambda: len(places(node, "k.out")) == 30, "all is copied")
    grow(node, file, "k.in", 3)
    write(node, "k.in", thirty(2), 2)
    expect_failure(node, "k", "add partitions to k.out")
    equal(30, len(places(node, "k.out")))
    grow(node, file, "k.out", 3)
    restart(node)
    eventually(lambda: len(places(node, "k.out")) == 60, "the copy continues")


@not_in_gate
def test_timestamps_do_not_order_the_versions_of_an_unknown_partitioner(node: Node) -> None:
    stage = TOTALS | {"from": "w.in", "to": "w.out"}
    file = {"pipeline": "w", "topics": {"w.in": table(2), "w.out": {}}, "stages": {"s": stage}}
    node.apply(file)
    node.run("pipeline", "pause", "w")
    grow(node, file, "w.in", 3)
    write(node, "w.in", thirty(1), 0, PAST + 1)
    write(node, "w.in", thirty(2), 1, PAST)
    node.run("pipeline", "resume", "w")
    expect_failure(node, "w", "explain the order of its changes")
    equal([], node.records("w.out"))


@not_in_gate
def test_the_stop_at_a_delayed_version_outlasts_a_restart(node: Node) -> None:
    stage = TOTALS | {"from": "d.in", "to": "d.out"}
    file = {"pipeline": "d", "topics": {"d.in": table(2), "d.out": {}}, "stages": {"s": stage}}
    node.apply(file)
    grow(node, file, "d.in", 3)
    write(node, "d.in", thirty(2), 2, PAST + 1)
    newer = totals([row for row in thirty(2).values() if row])
    expect(node, "d.out", newer)
    write(node, "d.in", thirty(1), 0, PAST)
    expect_failure(node, "d", "an older version has arrived")
    restart(node)
    expect_failure(node, "d", "an older version has arrived")
    expect(node, "d.out", newer)


@not_in_gate
def test_a_stage_keeps_the_order_for_the_totals_of_another_pipeline(node: Node) -> None:
    file = {"pipeline": "a", "topics": {"a.in": kept(2), "a.out": kept(2)}}
    file["stages"] = {"s": {"from": "a.in", "to": "a.out"}}
    node.apply(file)
    stage = TOTALS | {"from": "a.out", "read": "table", "to": "b.out"}
    node.apply({"pipeline": "b", "topics": {"b.out": kept(1)}, "stages": {"s": stage}})
    # The workers of the first pipeline have stopped.
    write(node, "a.out" if isinstance(node, Workers) else "a.in", thirty(1), "consistent")
    expect(node, "b.out", totals([row for row in thirty(1).values() if row]))
    if isinstance(node, Workers):
        node.run("topic", "alter", "a.in", "--partitions", "5")
        write(node, "a.out", thirty(2), "consistent")
        expect_failure(node, "b", "does not know it as a table")
        return
    node.run("pipeline", "pause", "a")
    write(node, "a.in", thirty(2), "consistent")
    grow(node, file, "a.in", 5)
    write(node, "a.in", thirty(3), "consistent")
    node.run("pipeline", "resume", "a")
    eventually(lambda: len(places(node, "a.out")) == 90, "all is passed on")
    expect(node, "b.out", totals([row for row in thirty(3).values() if row]))
    equal(30, len(set(places(node, "a.out"))))


@not_in_gate
def test_a_copy_that_is_made_after_the_growth_keeps_its_keys_for_a_new_reader(node: Node) -> None:
    node.run("topic", "create", "after.in", "--partitions", "3")
    node.run("topic", "alter", "after.in", "--partitions", "6")
    stage = {"from": "after.in", "to": "after.out"}
    node.apply({"pipeline": "after", "topics": {"after.out": kept(6)}, "stages": {"s": stage}})
    write(node, "after.in", thirty(1), "consistent")
    eventually(lambda: len(places(node, "after.out")) == 30, "all is passed on")
    stage = TOTALS | {"from": "after.out", "read": "table", "to": "reader.out"}
    node.apply({"pipeline": "reader", "topics": {"reader.out": kept(1)}, "stages": {"s": stage}})
    for group in (1, 2):
        write(node, "after.in", thirty(group), "consistent")
        expect(node, "reader.out", totals([row for row in thirty(group).values() if row]))
    equal(30, len(set(places(node, "after.out"))))


@not_in_gate
def test_a_later_reader_gets_the_order_of_a_stage_that_had_lagged_or_is_refused(node: Node) -> None:
    file = {"pipeline": "lag", "topics": {"lag.in": kept(2), "lag.out": kept(1)}}
    file["stages"] = {"s": {"from": "lag.in", "to": "lag.out"}}
    node.apply(file)
    node.run("pipeline", "pause", "lag")
    write(node, "lag.in", {key: {"id": key, "g": 0, "x": 0} for key in range(100, 60_000)}, "consistent")
    write(node, "lag.in", thirty(1), "consistent")
    grow(node, file, "lag.in", 5)
    write(node, "lag.in", thirty(2), "consistent")
    node.run("pipeline", "resume", "lag")
    eventually(lambda: len(places(node, "lag.out")) == 59_960, "all is passed on")
    stage = {"from": "lag.out", "read": "table", "plugins": [builtin("filter", field="g", gte=1), TOTALS], "to": "late"}
    reader = {"pipeline": "late", "topics": {"late": kept(1)}, "stages": {"s": stage}}
    refused(node, "did not know it as a table", "apply", node.write(reader | {"edition": 2}))
    node.apply(reader)
    expect(node, "late", totals([row for row in thirty(2).values() if row]))
    copy = {"from": "lag.in", "read": "table", "to": "anew.rows"}
    stages = {"copy": copy, "s": stage | {"from": "anew.rows", "to": "anew"}}
    node.apply({"pipeline": "anew", "edition": 2, "topics": {"anew.rows": kept(1), "anew": kept(1)}, "stages": stages})
    expect(node, "anew", totals([row for row in thirty(2).values() if row]))


@not_in_gate
def test_readers_follow_the_partitions_that_another_client_adds(node: Node) -> None:
    parts = {"copy": {"from": "o.in", "to": "o.copy"}, "totals": TOTALS | {"from": "o.in", "to": "o.totals"}}
    topics = {"o.in": table(2), "o.copy": kept(2), "o.totals": kept(1)}
    node.apply({"pipeline": "o", "topics": topics, "stages": parts})
    with load(node, "o.in") as rows:
        eventually(lambda: all(node.records(f"o.{name}") for name in parts), "all stages run")
        node.run("pipeline", "pause", "o/copy")
        time.sleep(2)
        admin = AdminClient({"bootstrap.servers": node.bootstrap})
        admin.create_partitions([NewPartitions("o.in", 5)])["o.in"].result()
        time.sleep(4)
    node.run("pipeline", "resume", "o/copy")
    expect(node, "o.copy", {str(key): row for key, row in rows.items()})
    expect(node, "o.totals", totals(list(rows.values())))
    found = set(places(node, "o.copy"))
    equal(len(found), len({place.split()[0] for place in found}))


@not_in_gate
def test_a_rebuild_needs_force_if_kafka_may_have_removed_tombstones(node: Node) -> None:
    config = {"cleanup.policy": "compact", "delete.retention.ms": "1000"}
    topics = {"t.in": {"partitions": 2, "config": config}, "t.out": {}}
    file = {"pipeline": "t", "topics": topics, "stages": {"s": TOTALS | {"from": "t.in", "to": "t.out"}}}
    node.apply(file)
    write(node, "t.in", thirty(1), "consistent")
    expect(node, "t.out", totals([row for row in thirty(1).values() if row]))
    grow(node, file, "t.in", 3)
    time.sleep(1)
    refused(node, "deleted rows can come back", "pipeline", "rebuild", "t")
    node.run("pipeline", "rebuild", "t", "--force")


@not_in_gate
def test_a_new_sink_stops_at_a_key_that_had_moved_without_a_cut(_: Node) -> None:
    """The newer versions have older timestamps, and lie behind the first megabytes."""
    with Postgres() as server, Node({"cluster.level.max": "4"}) as node:
        node.secret("postgres", server.PASSWORD)
        server.sql("CREATE DATABASE n")
        server.sql("CREATE TABLE copy (id int PRIMARY KEY, g int, x int)", "n")
        node.run("topic", "create", "n.in", "--partitions", "2", "--config", "retention.ms=-1")
        write(node, "n.in", thirty(1), "consistent", PAST + 1)
        node.run("topic", "alter", "n.in", "--partitions", "3")
        write(node, "n.in", {key: {"id": key, "g": 0, "x": 0} for key in range(100, 99_000)}, "consistent")
        write(node, "n.in", thirty(2), "consistent", PAST)
        del node.settings["cluster.level.max"]
        restart(node)
        eventually(lambda: node.attempt("validate", node.write(EDITION_2)).returncode == 0, "level 5")
        config = {"connection": server.connection("n"), "table": "copy", "key": ["id"]}
        plugins = {"rows": {"file": "builtin:postgres", "grants": server.grants(), "config": config}}
        node.apply({"pipeline": "n", "plugins": plugins, "sinks": {"s": {"from": "n.in", "plugin": "rows"}}})
        expect_failure(node, "n", "has a later record in another one")


@not_in_gate
def test_a_users_plugin_gets_a_tombstone_when_a_moved_row_leaves_its_group(node: Node) -> None:
    stage = {"from": "p.in", "plugin": "own", "to": "p.out"}
    file = {"pipeline": "p", "topics": {"p.in": table(2), "p.out": kept(1)}, "stages": {"s": stage}}
    file["plugins"] = {"own": build_plugin(node, "own", OWN_TOTALS)}
    node.apply(file)
    with load(node, "p.in") as rows:
        eventually(lambda: node.records("p.out"), "the stage runs")
        time.sleep(2)
        grow(node, file, "p.in", 5)
        time.sleep(4)
    expect(node, "p.out", totals(list(rows.values())))


@not_in_gate
def test_readers_pass_the_cut_after_all_producers_know_the_partitions(_: Node) -> None:
    def check(group: int) -> None:
        rows = thirty(group) | {group: None}
        write(node, "l.in", rows, "consistent")
        expect(node, "l.totals", totals([row for row in rows.values() if row]))
        expect(node, "l.copy", {str(key): row for key, row in rows.items() if row})
        expect(node, "l.join", {str(key): {"a": row, "b": None} for key, row in rows.items() if row})

    if not (library := next(LIBRARIES.glob("*/faketime/libfaketime.so.1"), None)):
        return skip("the cut after 15 minutes", "libfaketime is not installed")
    join = builtin("join", topics={"a": "l.in", "b": "l.none"}, unmatched="a") | {"from": ["l.in", "l.none"]}
    parts = {"totals": TOTALS | {"from": "l.in"}, "copy": {"from": "l.in"}, "join": join}
    topics = {f"l.{name}": kept(2) for name in parts} | {"l.in": table(2), "l.none": table(2)}
    parts = {name: part | {"to": f"l.{name}"} for name, part in parts.items()}
    file = {"pipeline": "l", "topics": topics, "stages": parts}
    with Node() as node:
        node.apply(file)
        check(1)
        grow(node, file, "l.in", 5)
        check(2)
        later = {"LD_PRELOAD": str(library), "FAKETIME": "+16m", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        with mock.patch.dict(os.environ, later):
            restart(node)
        # The node looks for such topics every 10 s.
        time.sleep(12)
        check(3)
        check(4)
        node.run("pipeline", "rebuild", "l")
        check(5)
        # Only now can no key move any more.
        for partition in (0, 4):
            write(node, "l.in", {99: {"id": 99, "g": 0, "x": partition}}, partition)
            time.sleep(2)
        expect_failure(node, "l", "would not meet in one state")
    return None


def main() -> None:
    tests = [
        test_readers_of_a_table_follow_its_added_partitions,
        test_a_key_whose_order_is_unknown_stops_the_stage,
        test_a_copy_keeps_each_row_in_one_partition,
        test_a_stage_keeps_the_order_for_the_totals_of_another_pipeline,
    ]
    more = {
        "node": [
            test_a_lagging_sink_ends_with_the_last_version_of_each_row,
            test_a_rebuild_gets_the_tombstones_of_moved_keys,
            test_a_copy_that_is_made_after_the_growth_keeps_its_keys_for_a_new_reader,
            test_a_later_reader_gets_the_order_of_a_stage_that_had_lagged_or_is_refused,
            test_a_copy_stops_before_it_moves_a_key_of_an_unknown_partitioner,
            test_timestamps_do_not_order_the_versions_of_an_unknown_partitioner,
            test_the_stop_at_a_delayed_version_outlasts_a_restart,
            test_a_new_sink_stops_at_a_key_that_had_moved_without_a_cut,
            test_a_users_plugin_gets_a_tombstone_when_a_moved_row_leaves_its_group,
            test_readers_pass_the_cut_after_all_producers_know_the_partitions,
        ],
        "cluster": [test_a_lagging_sink_ends_with_the_last_version_of_each_row],
        "workers": [
            test_readers_follow_the_partitions_that_another_client_adds,
            test_a_rebuild_needs_force_if_kafka_may_have_removed_tombstones,
        ],
    }
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests + more[platform], node)


if __name__ == "__main__":
    main()
