"""Compaction and retention overtake a pipeline, which then has the right result, or says what it has lost.

$PLATFORMS chooses among `node`, `cluster` and `workers`. The gate has only the node.
"""

import asyncio
import itertools
import json
import threading
import time
from contextlib import closing

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from service import Request, Service

from captured import Row
from changing_rows import builtin
from checks import (
    PATIENCE,
    WAIT_MAX,
    chosen_platforms,
    equal,
    eventually,
    not_in_gate,
    run_tests,
    until_at_least,
    until_equal,
)
from joins import produce, values
from node import Node
from platforms import Cluster, Workers
from restored_pipelines import back_up, restored
from servers import Postgres, free_port

EAGER = {
    "cleanup.policy": "compact",
    "delete.retention.ms": "100",
    "max.compaction.lag.ms": "100",
    "min.cleanable.dirty.ratio": "0",
    "segment.ms": "100",
}
SUM = builtin("aggregate", by=[], values={"sum": {"sum": "amount"}})


def stage(node: Node, pipeline: str, name: str) -> Row:
    def listed() -> list[Row]:
        return [of for of in node.status()["stages"] if (of["pipeline"], of["stage"]) == (pipeline, name)]

    return eventually(listed, f"{pipeline}/{name} starts")[0]


def total(node: Node, topic: str) -> object:
    return next((json.loads(value)["sum"] for _, value in reversed(node.records(topic)) if value), None)


def has_tombstone(node: Node, topic: str) -> bool:
    """Writes a row without effect first, because only new records start a compaction."""
    produce(node, topic, [("0", {"id": 0, "amount": 0})])
    return any(value == "" for _, value in node.records(topic))


def check_fails(node: Node, text: str) -> bool:
    """A worker has no cluster to check, and shows its problems in the status."""
    if isinstance(node, Workers):
        return any(text in problem["what"] for problem in node.status()["problems"])
    done = node.attempt("cluster", "status", "--check")
    return done.returncode == 1 and text in done.stdout


class Table:
    """A table with rows of 100 and 5, its sum, a copy in PostgreSQL, and a stage that looks rows up."""

    def __init__(self, node: Node, server: Postgres, name: str) -> None:
        self.node, self.server, self.name, self.rows = node, server, name, f"{name}.rows"
        server.sql(f"DROP TABLE IF EXISTS {name}; CREATE TABLE {name} (id int PRIMARY KEY, amount int)")
        copy = {"connection": server.connection(), "table": name, "mode": "upsert", "key": ["id"]}
        look_up = builtin("enrich", table="row", by="id") | {"tables": {"row": self.rows}}
        others = {f"{name}.{topic}": {"partitions": 1} for topic in ("asked", "answered", "sum")}
        self.pipeline: Row = {
            "pipeline": name,
            "topics": {self.rows: {"partitions": 1, "config": EAGER}, **others},
            "plugins": {"copy": {"file": "builtin:postgres", "grants": server.grants()}},
            "stages": {
                "sum": SUM | {"from": self.rows, "to": f"{name}.sum"},
                "look": look_up | {"from": f"{name}.asked", "to": f"{name}.answered"},
            },
            "sinks": {"copy": {"from": self.rows, "plugin": "copy", "config": copy}},
        }
        node.apply(self.pipeline)
        produce(node, self.rows, [("1", {"id": 1, "amount": 100}), ("2", {"id": 2, "amount": 5})])
        self.expect(105, "1 2")
        equal({"id": 1, "amount": 100}, self.look_up(1))

    def look_up(self, key: int) -> object:
        count = len(self.node.records(f"{self.name}.answered"))
        produce(self.node, f"{self.name}.asked", [(key, {"id": key})])
        return eventually(lambda: values(self.node, f"{self.name}.answered")[count:], "the answer arrives")[0]["row"]

    def copied(self) -> str:
        return " ".join(self.server.sql(f"SELECT id FROM {self.name} WHERE id > 0 ORDER BY 1").split())

    def expect(self, amount: int, ids: str) -> None:
        until_equal(lambda: total(self.node, f"{self.name}.sum"), amount, f"the sum is {amount}")
        eventually(lambda: self.copied() == ids, f"the copy has the rows {ids}")

    def lose_the_delete(self) -> None:
        produce(self.node, self.rows, [("1", None)])
        eventually(lambda: not has_tombstone(self.node, self.rows), "the tombstone expires", WAIT_MAX)
        produce(self.node, self.rows, [("3", {"id": 3, "amount": 1})])

    def reason_of_stop(self, name: str) -> str:
        eventually(lambda: stage(self.node, self.name, name)["state"] == "failed", f"{name} stops")
        return str(stage(self.node, self.name, name)["reason"])

    def expect_stops(self) -> None:
        for name, remedy in (("sum.by", f"rebuild {self.name}/sum"), ("copy", f"reset {self.name} --to beginning")):
            reason = self.reason_of_stop(name)
            assert f"millstream pipeline {remedy}" in reason, reason
        equal((105, "1 2"), (total(self.node, f"{self.name}.sum"), self.copied()))
        eventually(lambda: check_fails(self.node, f"tombstones of topic {self.rows}"), "the check fails")


def test_a_tombstone_waits_for_a_paused_pipeline(node: Node, server: Postgres) -> None:
    table = Table(node, server, "held")
    node.run("pipeline", "pause", "held")
    create(node, "unread", EAGER)
    for topic in (table.rows, "unread"):
        produce(node, topic, [("1", None)])
    node.kill()
    node.start()

    def has_the_other_expired() -> bool:
        assert has_tombstone(node, table.rows), f"the held tombstone is gone:\n{node.log()[-3000:]}"
        return not has_tombstone(node, "unread")

    eventually(has_the_other_expired, "the other one expires")
    produce(node, table.rows, [("3", {"id": 3, "amount": 1})])
    node.run("pipeline", "resume", "held")
    table.expect(6, "2 3")
    equal(None, table.look_up(1))
    eventually(lambda: not has_tombstone(node, table.rows), "the tombstone expires once it is read")


def test_a_missed_delete_stops_its_readers_until_a_reset(node: Node, server: Postgres) -> None:
    table = Table(node, server, "missed")
    node.run("pipeline", "pause", "missed")
    table.lose_the_delete()
    node.run("pipeline", "resume", "missed")
    table.expect_stops()
    equal(None, table.look_up(1))

    node.run("pipeline", "pause", "missed")
    refused = node.attempt("pipeline", "reset", "missed", "--to", "beginning")
    assert refused.returncode == 1, refused.stdout
    assert "empty the tables that it writes" in refused.stderr, refused.stderr
    server.sql("TRUNCATE missed")
    node.run("pipeline", "reset", "missed", "--to", "beginning", "--force")
    node.run("pipeline", "resume", "missed")
    table.expect(6, "2 3")
    assert not check_fails(node, table.rows)


@not_in_gate
def test_a_rebuild_finds_a_missed_delete_and_no_checkpoint_hides_it(node: Node, server: Postgres) -> None:
    def take_checkpoint() -> str:
        return str(json.loads(node.run("pipeline", "checkpoint", "take", "built", "--json"))["id"])

    table = Table(node, server, "built")
    node.run("pipeline", "pause", "built")
    table.lose_the_delete()
    while_paused = take_checkpoint()
    node.run("pipeline", "resume", "built")
    table.expect_stops()
    # By their own age, both checkpoints would be usable now.
    configure(node, table.rows, {"delete.retention.ms": "86400000"})
    for checkpoint in (while_paused, take_checkpoint()):
        refused = node.attempt("pipeline", "rebuild", "built/sum", "--checkpoint", checkpoint)
        assert "may have removed the deletes" in refused.stderr, refused
    node.run("pipeline", "rebuild", "built/sum", "--since", str(int(time.time() * 1000)))
    equal(6, total(node, "built.sum"))
    produce(node, table.rows, [("4", {"id": 4, "amount": 20})])
    until_equal(lambda: total(node, "built.sum"), 26, "the stage runs again")
    node.run("pipeline", "delete", "built")


@not_in_gate
def test_a_delete_that_expires_while_the_pipeline_is_away_can_be_acknowledged(node: Node, server: Postgres) -> None:
    table = Table(node, server, "away")
    if isinstance(node, Workers):
        node.stop()
    else:
        node.run("pipeline", "delete", "away")
    table.lose_the_delete()
    node.apply(table.pipeline)
    table.expect_stops()
    node.run("pipeline", "acknowledge", "away")
    table.expect(106, "1 2 3")
    assert not check_fails(node, table.rows)


@not_in_gate
def test_a_reset_to_the_end_ends_a_stop_and_keeps_the_loss(node: Node, server: Postgres) -> None:
    table = Table(node, server, "skip")
    node.run("pipeline", "pause", "skip")
    table.lose_the_delete()
    node.run("pipeline", "resume", "skip")
    table.expect_stops()
    node.run("pipeline", "pause", "skip")
    for name, to, effect in (("skip/copy", "2", "stays stopped"), ("skip", "end", "continues with the rows")):
        done = node.attempt("pipeline", "reset", name, "--to", to)
        assert f'"copy" may have missed deletes, and {effect}' in done.stderr, done
    node.run("pipeline", "resume", "skip")
    produce(node, table.rows, [("4", {"id": 4, "amount": 20})])
    table.expect(125, "1 2 4")
    assert check_fails(node, table.rows)
    node.run("pipeline", "acknowledge", "skip")
    eventually(lambda: not check_fails(node, table.rows), "the loss is gone")


def create(node: Node, topic: str, config: dict[str, str]) -> None:
    node.run("topic", "create", topic, "-p", "1", *(f"--config={key}={value}" for key, value in config.items()))


def configure(node: Node, name: str, config: dict[str, str]) -> None:
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in config.items()]
    topic = ConfigResource("topic", name, incremental_configs=entries)
    admin.incremental_alter_configs([topic])[topic].result(PATIENCE)


def commit(node: Node, group: str, topic: str, offset: int) -> None:
    with closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": group})) as consumer:
        consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def expect_stop(node: Node, pipeline: str, name: str, text: str) -> None:
    def has_stopped() -> bool:
        found = stage(node, pipeline, name)
        return found["state"] == "failed" and text in found["reason"]

    eventually(has_stopped, f"{pipeline}/{name} stops with: {text}")


@not_in_gate
def test_a_new_reader_that_fails_at_a_bad_record_misses_no_delete(node: Node, _: Postgres) -> None:
    """The tombstone is older than the reader. The long segment keeps the deleted row until the reader has it."""
    config = EAGER | {"delete.retention.ms": "2000"}
    create(node, "bad.rows", config | {"segment.ms": "3600000", "max.compaction.lag.ms": "3600000"})
    produce(node, "bad.rows", [("1", {"id": 1, "amount": 100}), ("2", {"id": 2, "amount": 5})])
    # These keep the bad record out of the first commit.
    produce(node, "bad.rows", [("0", {"id": 0, "amount": 0, "text": "x" * 500_000})] * 10)
    node.run("produce", "-t", "bad.rows", "--key-separator", "|", stdin="0|{\n")
    produce(node, "bad.rows", [("1", None)])
    keep = builtin("filter", field="amount", gte=1) | {"from": "bad.rows", "to": "bad.kept", "on_error": "stop"}
    stages = {"keep": keep, "sum": SUM | {"from": "bad.kept", "to": "bad.sum"}}
    topics = {"bad.kept": {"partitions": 1, "config": {"cleanup.policy": "compact"}}, "bad.sum": {}}
    node.apply({"pipeline": "bad", "topics": topics, "stages": stages})
    expect_stop(node, "bad", "keep", "offset 12")
    until_equal(lambda: total(node, "bad.sum"), 105, "the first rows are counted")
    configure(node, "bad.rows", config)
    eventually(lambda: not has_tombstone(node, "bad.rows"), "the tombstone expires", WAIT_MAX)
    produce(node, "bad.rows", [("3", {"id": 3, "amount": 1})])
    node.run("pipeline", "pause", "bad")
    node.run("pipeline", "resume", "bad")
    expect_stop(node, "bad", "keep", "tombstones of topic bad.rows")
    equal(105, total(node, "bad.sum"))
    node.run("pipeline", "pause", "bad")
    recreate(node, "bad.kept", "-p", "1", "--config", "cleanup.policy=compact")
    node.run("pipeline", "reset", "bad", "--to", "beginning", "--force")
    node.run("pipeline", "resume", "bad")
    until_equal(lambda: total(node, "bad.sum"), 6, "the sum is 6")


@not_in_gate
def test_an_unwatched_group_stops_only_at_an_old_gap(node: Node, _: Postgres) -> None:
    """After an upgrade from 0.4, groups have offsets and no progress, as these do."""
    times = {"old": {"at": 0}, "young": {}}
    for name, at in times.items():
        create(node, name, EAGER | {"delete.retention.ms": "86400000"})
        for key in (1, 2, 2):
            produce(node, name, [(key, {"id": key} | at)])
        commit(node, f"unwatched.{name}", name, 1)

    def has_gap(topic: str) -> bool:
        produce(node, topic, [(0, {"id": 0})])
        return [key for key, _value in node.records(topic)].count("2") == 1

    eventually(lambda: has_gap("old") and has_gap("young"), "both topics are compacted", WAIT_MAX)
    stages = {name: {"from": name, "to": f"{name}.copy"} for name in times}
    node.apply({"pipeline": "unwatched", "topics": {f"{name}.copy": {} for name in times}, "stages": stages})
    expect_stop(node, "unwatched", "old", "tombstones of topic old")
    eventually(lambda: {"id": 2} in values(node, "young.copy"), "the other stage passes its gap")


@not_in_gate
def test_a_busy_table_does_not_keep_a_new_one_from_compaction(node: Node, _: Postgres) -> None:
    create(node, "busy", EAGER | {"max.compaction.lag.ms": "1"})
    is_done = threading.Event()

    def write() -> None:
        producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0})
        for key in itertools.count():
            producer.produce("busy", key=str(key), value="x" * 100)
            producer.poll(0)
            if is_done.wait(0.002):
                break
        producer.flush(PATIENCE)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        # With so many rows, a compaction lasts until the next one is due.
        until_at_least(lambda: len(node.records("busy")), 2000, "the busy table has grown")
        create(node, "calm", EAGER)
        for amount in (1, 2):
            produce(node, "calm", [(1, {"amount": amount})])
        until_equal(lambda: values(node, "calm"), [{"amount": 2}], "the new table is compacted")
    finally:
        is_done.set()
        writer.join()


def recreate(node: Node, topic: str, *flags: str) -> None:
    node.run("topic", "delete", topic)
    eventually(lambda: node.attempt("topic", "create", topic, *flags).returncode == 0, "the topic is created")


def wait_for_workers(node: Node, pipeline: str, name: str, lag: int) -> None:
    """Kafka tells nobody of a deletion, so workers know only the records that they have seen waiting."""
    if isinstance(node, Workers):
        until_equal(lambda: stage(node, pipeline, name)["lag"], lag, "the workers see the records")


@not_in_gate
def test_a_recreated_input_is_a_loss_only_with_unread_records(node: Node, _: Postgres) -> None:
    node.apply(events("again"))
    node.run("pipeline", "pause", "again")
    write_events(node, "again.in", 30, [0, 1, 2])
    wait_for_workers(node, "again", "sum.by", 30)
    node.run("pipeline", "resume", "again")
    until_equal(lambda: total(node, "again.sum"), 30, "the first topic is read")
    recreate(node, "again.in", "-p", "3")
    write_events(node, "again.in", 60, [0, 1, 2])
    until_equal(lambda: total(node, "again.sum"), 90, "the second topic is read")
    assert not check_fails(node, "again.in")

    node.run("pipeline", "pause", "again")
    write_events(node, "again.in", 7, [0, 1])
    wait_for_workers(node, "again", "sum.by", 7)
    recreate(node, "again.in", "-p", "3")
    write_events(node, "again.in", 300, [0, 1, 2])
    node.run("pipeline", "resume", "again")
    until_equal(lambda: total(node, "again.sum"), 390, "the third topic is read")
    node.stop()
    node.start()
    until_equal(lambda: stage(node, "again", "sum.by")["records_lost"], 7, "the loss is shown")
    node.run("topic", "delete", "again.in")
    eventually(lambda: check_fails(node, "topic again.in was deleted with unread records"), "the loss stays")
    node.run("pipeline", "acknowledge", "again")
    until_equal(lambda: stage(node, "again", "sum.by")["records_lost"], 0, "the loss is gone")


@not_in_gate
def test_a_table_that_is_recreated_with_an_unread_delete_stops_its_readers(node: Node, server: Postgres) -> None:
    table = Table(node, server, "swap")
    node.run("pipeline", "pause", "swap")
    produce(node, table.rows, [("1", None)])
    for name in ("sum.by", "copy"):
        wait_for_workers(node, "swap", name, 1)
    recreate(node, table.rows, "-p", "1", "--config", "cleanup.policy=compact")
    produce(node, table.rows, [("2", {"id": 2, "amount": 5}), ("3", {"id": 3, "amount": 1})])
    node.run("pipeline", "resume", "swap")
    for name in ("sum.by", "copy"):
        expect_stop(node, "swap", name, "topic swap.rows was deleted with unread records")
    equal((105, "1 2"), (total(node, "swap.sum"), table.copied()))
    node.run("pipeline", "pause", "swap")
    server.sql("TRUNCATE swap")
    node.run("pipeline", "reset", "swap", "--to", "beginning", "--force")
    node.run("pipeline", "resume", "swap")
    table.expect(6, "2 3")
    assert not check_fails(node, "swap")


def test_a_table_that_is_recreated_after_it_was_read_stops_its_readers(node: Node, server: Postgres) -> None:
    table = Table(node, server, "anew")
    node.run("pipeline", "pause", "anew")
    produce(node, table.rows, [("2", {"id": 2, "amount": 5})])
    for name in ("sum.by", "copy"):
        wait_for_workers(node, "anew", name, 1)
    node.run("pipeline", "resume", "anew")
    for name in ("sum.by", "copy"):
        eventually(lambda name=name: stage(node, "anew", name)["lag"] == 0, "all rows are read")
    recreate(node, table.rows, "-p", "1", "--config", "cleanup.policy=compact")
    produce(node, table.rows, [("2", {"id": 2, "amount": 5}), ("3", {"id": 3, "amount": 1})])
    for name in ("sum.by", "copy"):
        expect_stop(node, "anew", name, "topic anew.rows was deleted with")
    equal((105, "1 2"), (total(node, "anew.sum"), table.copied()))
    node.run("pipeline", "pause", "anew")
    server.sql("TRUNCATE anew")
    node.run("pipeline", "reset", "anew", "--to", "beginning", "--force")
    node.run("pipeline", "resume", "anew")
    table.expect(6, "2 3")
    assert not check_fails(node, "anew")


def test_a_copy_of_a_recreated_table_stops_unless_its_pipeline_was_deleted(node: Node, _: Postgres) -> None:
    topics = {f"twin.{name}": {"partitions": 1, "config": {"cleanup.policy": "compact"}} for name in ("rows", "copy")}
    pipeline = {"pipeline": "twin", "topics": topics, "stages": {"copy": {"from": "twin.rows", "to": "twin.copy"}}}
    flags = ("-p", "1", "--config", "cleanup.policy=compact")
    for key in (1, 2):
        node.apply(pipeline)
        produce(node, "twin.rows", [(key, {"id": key})])
        eventually(lambda key=key: values(node, "twin.copy") == [{"id": key}], "the copy has only the new row")
        node.run("pipeline", "pause", "twin")
        produce(node, "twin.rows", [(key, {"id": key})])
        wait_for_workers(node, "twin", "copy", 1)
        node.run("pipeline", "resume", "twin")
        eventually(lambda: len(values(node, "twin.copy")) == 2, "all rows are copied")
        if key == 1:
            node.run("pipeline", "delete", "twin")
            recreate(node, "twin.copy", *flags)
        recreate(node, "twin.rows", *flags)
    expect_stop(node, "twin", "copy", "topic twin.rows was deleted with")
    eventually(lambda: stage(node, "twin", "copy")["records_lost"] == 1, "the alert's metric shows it")


def test_the_state_of_a_deleted_pipeline_does_not_continue_with_another_table(node: Node, _: Postgres) -> None:
    topics = {"kept.rows": {"partitions": 1, "config": {"cleanup.policy": "compact"}}, "kept.sum": {"partitions": 1}}
    pipeline = {"pipeline": "kept", "topics": topics, "stages": {"sum": SUM | {"from": "kept.rows", "to": "kept.sum"}}}

    def write(amounts: dict[int, int]) -> None:
        produce(node, "kept.rows", [(str(key), {"id": key, "amount": amount}) for key, amount in amounts.items()])

    node.apply(pipeline)
    write({1: 100, 2: 5})
    until_equal(lambda: total(node, "kept.sum"), 105, "the first table is read")
    node.run("pipeline", "delete", "kept")
    node.run("topic", "delete", "kept.rows")
    node.apply(pipeline)
    write({2: 5, 3: 1})
    expect_stop(node, "kept", "sum.by", "topic kept.rows was deleted with")
    equal(105, total(node, "kept.sum"))

    node.run("pipeline", "delete", "kept")
    for topic in ("kept.rows", "__state.kept.sum.by", "__state.kept.sum"):
        node.run("topic", "delete", topic)
    node.apply(pipeline)
    write({2: 5, 3: 1})
    until_equal(lambda: total(node, "kept.sum"), 6, "without its state, the pipeline begins anew")
    assert not check_fails(node, "kept.rows")


@not_in_gate
def test_the_copies_of_a_deleted_pipeline_do_not_continue_with_another_table(node: Node, server: Postgres) -> None:
    table = Table(node, server, "gone")
    table.pipeline["topics"]["gone.copy"] = {"partitions": 1, "config": {"cleanup.policy": "compact"}}
    table.pipeline["stages"]["plain"] = {"from": table.rows, "to": "gone.copy"}
    node.apply(table.pipeline)

    def copied() -> list[str]:
        return sorted(key for key, row in dict(node.records("gone.copy")).items() if row)

    until_equal(copied, ["1", "2"], "the first table is copied")
    node.run("pipeline", "delete", "gone")
    node.run("topic", "delete", table.rows)
    node.apply(table.pipeline)
    produce(node, table.rows, [("2", {"id": 2, "amount": 5}), ("3", {"id": 3, "amount": 1})])
    for name in ("plain", "copy"):
        expect_stop(node, "gone", name, "topic gone.rows was deleted with")
    equal((["1", "2"], "1 2"), (copied(), table.copied()))
    server.sql("TRUNCATE gone")
    node.run("pipeline", "acknowledge", "gone/copy")
    until_equal(table.copied, "2 3", "the sink has the new table")
    node.run("pipeline", "rebuild", "gone/plain")
    until_equal(copied, ["2", "3"], "the copy has the new table")


def test_a_view_has_nothing_to_acknowledge(node: Node, _: Postgres) -> None:
    view = builtin("filter", field="n", gte=1) | {"from": "seen.in"}
    node.apply({"pipeline": "seen", "topics": {"seen.in": {}}, "views": {"some": view}})
    for name in ("seen", "seen/some"):
        equal(f"{name} has no lost input to acknowledge\n", node.run("pipeline", "acknowledge", name))


def write_events(node: Node, topic: str, count: int, partitions: list[int], age_ms: int = 0) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for at in range(count):
        time_ms = int(time.time() * 1000) - age_ms
        producer.produce(topic, '{"amount": 1}', partition=partitions[at % len(partitions)], timestamp=time_ms)
    assert producer.flush(PATIENCE) == 0


def delete_all(node: Node, topic: str) -> None:
    """Moves the log starts to the ends, as retention does."""
    with closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": "ends"})) as consumer:
        ends = [consumer.get_watermark_offsets(TopicPartition(topic, at), PATIENCE)[1] for at in range(3)]
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    for deletion in admin.delete_records([TopicPartition(topic, at, end) for at, end in enumerate(ends)]).values():
        deletion.result(PATIENCE)


def events(name: str) -> Row:
    topics = {f"{name}.in": {"partitions": 3, "config": {"retention.ms": "3600000"}}, f"{name}.sum": {}}
    return {"pipeline": name, "topics": topics, "stages": {"sum": SUM | {"from": f"{name}.in", "to": f"{name}.sum"}}}


def test_records_that_expire_get_a_warning_and_their_loss_stays(node: Node, _: Postgres) -> None:
    node.apply(events("late"))
    # The group never commits in the third partition.
    write_events(node, "late.in", 300, [0, 1], age_ms=50 * 60_000)
    until_equal(lambda: total(node, "late.sum"), 300, "the first records are counted")
    node.run("pipeline", "pause", "late")
    write_events(node, "late.in", 300, [0, 1, 2], age_ms=40 * 60_000)
    until_equal(lambda: stage(node, "late", "sum.by")["records_expiring"], 300, "the status warns")
    assert "300 unread record(s) of topic late.in may be deleted soon" in node.run("status")
    assert not check_fails(node, "late.in")

    delete_all(node, "late.in")
    until_equal(lambda: stage(node, "late", "sum.by")["records_lost"], 300, "the paused stage shows the loss")
    write_events(node, "late.in", 300, [0, 1, 2])
    node.run("pipeline", "resume", "late")
    until_equal(lambda: total(node, "late.sum"), 600, "the other records are counted")
    node.stop()
    node.start()
    eventually(lambda: check_fails(node, "records of topic late.in were deleted"), "the check fails after a restart")
    until_equal(lambda: stage(node, "late", "sum.by")["records_lost"], 300, "the loss counts once")
    assert 'millstream_stage_lost_records{pipeline="late",stage="sum.by"}' in node.metrics()

    node.run("pipeline", "acknowledge", "late/sum")
    eventually(lambda: not stage(node, "late", "sum.by")["warnings"], "the warning is gone")
    equal((0, False), (stage(node, "late", "sum.by")["records_lost"], check_fails(node, "late.in")))


@not_in_gate
def test_records_that_expire_while_the_pipeline_is_away_are_a_loss(node: Node, _: Postgres) -> None:
    node.apply(events("gone"))
    write_events(node, "gone.in", 300, [0, 1])
    until_equal(lambda: total(node, "gone.sum"), 300, "the first records are counted")
    node.stop()
    write_events(node, "gone.in", 300, [0, 1, 2])
    delete_all(node, "gone.in")
    node.start()
    until_equal(lambda: stage(node, "gone", "sum.by")["records_lost"], 300, "the loss is found without new records")


@not_in_gate
def test_a_stage_that_waits_has_the_lag_of_its_group(node: Node, _: Postgres) -> None:
    node.run("topic", "create", "blocked.rows", "--config", "cleanup.policy=compact")
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "open"})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce("blocked.rows", "{}", "1")
    assert producer.flush(PATIENCE) == 0
    pipeline = events("blocked")
    look_up = builtin("enrich", table="row", by="amount") | {"tables": {"row": "blocked.rows"}}
    pipeline["stages"] = {"look": look_up | {"from": "blocked.in", "to": "blocked.sum"}}
    node.apply(pipeline)
    write_events(node, "blocked.in", 50, [0, 1, 2])
    until_equal(lambda: stage(node, "blocked", "look")["lag"], 50, "the lag has all records")
    producer.commit_transaction(PATIENCE)
    until_equal(lambda: stage(node, "blocked", "look")["lag"], 0, "the lag ends")
    equal(50, len(node.records("blocked.sum")))


@not_in_gate
def test_records_behind_the_call_of_a_timer_are_lag(node: Node, _: Postgres) -> None:
    may_answer = threading.Event()

    async def answer(request: Request) -> None:
        await asyncio.to_thread(may_answer.wait, WAIT_MAX)
        request.reply(1)

    service = Service(answer)
    ask = {"file": "builtin:http", "config": {"url": service.url}, "grants": {"http": [service.url]}}
    chain = [builtin("aggregate", window="1s", values={"n": "count"}), "ask"]
    stages = {"count": {"from": "timed.in", "plugins": chain, "to": "timed.out", "idle": "500ms"}}
    topics = {"timed.in": {"partitions": 1}, "timed.out": {}}
    node.apply({"pipeline": "timed", "topics": topics, "plugins": {"ask": ask}, "stages": stages})
    produce(node, "timed.in", [("a", {"id": 0})])
    eventually(lambda: service.requests, "the window's timer makes its call")
    produce(node, "timed.in", [("a", {"id": 1})] * 50)
    until_equal(lambda: stage(node, "timed", "count")["lag"], 50, "the lag has all records")
    may_answer.set()
    until_equal(lambda: stage(node, "timed", "count")["lag"], 0, "the lag ends")


@not_in_gate
def test_a_restore_keeps_a_loss_and_adds_none(node: Node, _: Postgres) -> None:
    with type(node)() as old:
        old.apply(events("saved"))
        write_events(old, "saved.in", 30, [0, 1, 2])
        until_equal(lambda: total(old, "saved.sum"), 30, "the first records are counted")
        old.run("pipeline", "pause", "saved")
        write_events(old, "saved.in", 7, [0, 1, 2])
        delete_all(old, "saved.in")
        write_events(old, "saved.in", 30, [0, 1, 2])
        old.run("pipeline", "resume", "saved")
        until_equal(lambda: total(old, "saved.sum"), 60, "the offsets no longer show the loss")
        old.run("pipeline", "pause", "saved")
        write_events(old, "saved.in", 30, [0, 1, 2])
        back_up(old)
        with restored(old, type(node)()) as new:
            new.run("pipeline", "resume", "saved")
            until_equal(lambda: total(new, "saved.sum"), 90, "the unread records are counted")
            equal(7, stage(new, "saved", "sum.by")["records_lost"])
            assert check_fails(new, "records of topic saved.in were deleted")


def test_a_sink_has_no_lag_behind_an_aborted_transaction(node: Node, _: Postgres) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    plugin = {"file": "builtin:http-sink", "config": {"url": url}, "grants": {"http": [url]}}
    sinks = {"send": {"from": "aborted.in", "plugin": "send"}}
    node.apply({"pipeline": "aborted", "topics": {"aborted.in": {}}, "plugins": {"send": plugin}, "sinks": sinks})
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "aborted"})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce("aborted.in", "{}", partition=0)
    assert producer.flush(PATIENCE) == 0
    producer.abort_transaction(PATIENCE)
    with closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": "aborted.send"})) as group:
        eventually(
            lambda: group.committed([TopicPartition("aborted.in", 0)], PATIENCE)[0].offset == 2, "the group passes it"
        )
    until_equal(lambda: stage(node, "aborted", "send")["lag"], 0, "the sink has no lag")


def main() -> None:
    held = [
        test_a_tombstone_waits_for_a_paused_pipeline,
        test_a_view_has_nothing_to_acknowledge,
        test_a_restore_keeps_a_loss_and_adds_none,
        test_a_busy_table_does_not_keep_a_new_one_from_compaction,
    ]
    away = [
        test_a_delete_that_expires_while_the_pipeline_is_away_can_be_acknowledged,
        test_an_unwatched_group_stops_only_at_an_old_gap,
    ]
    others = [
        test_a_missed_delete_stops_its_readers_until_a_reset,
        test_a_rebuild_finds_a_missed_delete_and_no_checkpoint_hides_it,
        test_a_reset_to_the_end_ends_a_stop_and_keeps_the_loss,
        test_a_new_reader_that_fails_at_a_bad_record_misses_no_delete,
        test_a_recreated_input_is_a_loss_only_with_unread_records,
        test_a_table_that_is_recreated_with_an_unread_delete_stops_its_readers,
        test_a_table_that_is_recreated_after_it_was_read_stops_its_readers,
        test_a_copy_of_a_recreated_table_stops_unless_its_pipeline_was_deleted,
        test_the_state_of_a_deleted_pipeline_does_not_continue_with_another_table,
        test_the_copies_of_a_deleted_pipeline_do_not_continue_with_another_table,
        test_records_behind_the_call_of_a_timer_are_lag,
        test_records_that_expire_get_a_warning_and_their_loss_stays,
        test_a_stage_that_waits_has_the_lag_of_its_group,
        test_a_sink_has_no_lag_behind_an_aborted_transaction,
    ]
    of_workers = [*away, *others, test_records_that_expire_while_the_pipeline_is_away_are_a_loss]
    with Postgres() as server:
        for name in chosen_platforms():
            # Without a hold, each tombstone is beyond its bound.
            runs = [(of_workers, "0")] if name == "workers" else [(held + away, "3600000"), (others, "0")]
            for tests, hold_ms in runs:
                print(f"on the {name}, with a hold of {hold_ms} ms:", flush=True)
                node = {"node": Node, "cluster": Cluster, "workers": Workers}[name]()
                if name != "workers":
                    node.settings |= {"log.cleaner.backoff.ms": "100", "log.cleaner.tombstone.hold.ms": hold_ms}
                node.secret("postgres", server.PASSWORD)
                with node:
                    run_tests(tests, node, server)


if __name__ == "__main__":
    main()
