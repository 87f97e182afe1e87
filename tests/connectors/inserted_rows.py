"""Results that can't follow changes are right on a compacted topic until a row changes, and then they stop.

$PLATFORMS chooses among `node`, `cluster` and `workers`. The gate has only the node.
"""

import itertools
from collections import Counter

from confluent_kafka import Producer

from captured import Row
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import builtin, kept, produce, values
from lifecycle import BY_GROUP, COUNT, expect_failure, pipeline, reset, stages
from node import Node
from platforms import Cluster, Workers
from table_edges import expect

HOURLY = builtin("aggregate", by="g", window="1h", values={"n": "count"})
HOUR_MS = 3_600_000
COMPACTING = {"log.roll.ms": "1000", "log.cleaner.backoff.ms": "500", "log.cleaner.min.cleanable.ratio": "0.01"}
CHANGED = "updates or deletes a row of a compacted topic"
ROWS = [(key, {"id": key, "g": key * key % 7, "at": 0}) for key in range(200)]
ABOVE_0 = builtin("filter", field="g", gte=1)


def compacted(partitions: int) -> Row:
    return {"partitions": partitions, "config": {"cleanup.policy": "compact"}}


def sizes(rows: list[tuple[int, Row]], least: int = 0) -> list[int]:
    return sorted(Counter(row["g"] for _, row in rows if row["g"] >= least).values())


def raise_level(node: Node, level: int) -> None:
    node.stop()
    node.settings["cluster.level.max"] = str(level)
    node.start()
    eventually(lambda: f"cluster level {level}" in node.attempt("cluster", "status").stdout, "the level rises")


def behind(name: str, first: Row, second: Row) -> Row:
    """Returns a pipeline with two stages, and the topic NAME.mid between them."""
    file = on_rows(name, second)
    file["topics"][f"{name}.mid"] = kept(2)
    file["stages"]["first"] = {"from": f"{name}.in", "to": f"{name}.mid"} | first
    file["stages"]["s"]["from"] = f"{name}.mid"
    return file


def on_rows(name: str, stage: Row) -> Row:
    """Returns a pipeline that reads the compacted topic NAME.in."""
    file = pipeline(name, f"{name}.in", stage)
    file["topics"][f"{name}.in"] = compacted(3)
    return file


def counts(node: Node, name: str) -> list[int]:
    node.run("pipeline", "flush", name)
    return sorted(result["n"] for result in values(node, name))


def test_windows_count_a_compacted_topic_until_a_row_changes(node: Node) -> None:
    for name, stage, expected, change in [
        ("updated", HOURLY, [1, 3], {"g": 2, "at": 1}),
        ("deleted", {"plugins": [builtin("filter", field="g", equals=1), HOURLY]}, [3], None),
    ]:
        node.apply(on_rows(name, stage))
        produce(node, f"{name}.in", enumerate({"g": g, "at": 0} for g in (1, 1, 1, 2)))
        equal(expected, counts(node, name))
        reset(node, name)
        equal(sorted(expected * 2), counts(node, name))
        produce(node, f"{name}.in", [(0, change)])
        expect_failure(node, name, CHANGED)
        node.apply(on_rows(name, stage | {"read": "events"}))
        node.run("pipeline", "flush", name)


def test_windows_know_the_rows_that_they_read_without_their_check(node: Node) -> None:
    def count_row(key: int, stage: Row) -> None:
        node.run("pipeline", "pause", "older")
        node.apply(on_rows("older", stage))
        produce(node, "older.in", [(key, {"g": 1, "at": key * HOUR_MS})])
        node.run("pipeline", "resume", "older")
        equal([1] * (key + 1), counts(node, "older"))

    checked = HOURLY | {"idle": "never"}
    unchecked = checked | {"read": "events"}
    node.apply(on_rows("older", unchecked))
    count_row(0, unchecked)
    # Aborted records are no rows, and their offsets are not taken for compacted ones.
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "older"})
    producer.init_transactions()
    producer.begin_transaction()
    for key in range(20):
        producer.produce("older.in", key=str(key), value="{}")
    assert producer.flush(PATIENCE) == 0
    producer.abort_transaction()
    for key, stage in enumerate([unchecked, checked, unchecked, checked], 1):
        count_row(key, stage)
    produce(node, "older.in", [(3, {"g": 1, "at": 5 * HOUR_MS})])
    expect_failure(node, "older", CHANGED)


@not_in_gate
def test_windows_stop_if_compaction_hides_a_row_from_their_new_check(_: Node) -> None:
    def is_compacted() -> bool:
        # Only a new record ends the newest segment.
        produce(node, "hidden.in", [(next(new_keys), {"g": 2, "at": 0})])
        return [key for key, _ in node.records("hidden.in")].count("0") == 1

    new_keys = itertools.count(1)
    with Node(COMPACTING) as node:
        node.apply(on_rows("hidden", HOURLY | {"read": "events", "idle": "never"}))
        produce(node, "hidden.in", [(0, {"g": 1, "at": 0})])
        until_equal(lambda: [of["records_in"] for of in stages(node, "hidden")], [1, 1], "the row is read")
        node.run("pipeline", "pause", "hidden")
        produce(node, "hidden.in", [(0, {"g": 1, "at": 1})])
        eventually(is_compacted, "the first version is removed")
        node.apply(on_rows("hidden", HOURLY | {"idle": "never"}))
        node.run("pipeline", "resume", "hidden")
        expect_failure(node, "hidden", "compaction has removed rows of hidden.in")
        reset(node, "hidden")
        node.run("pipeline", "flush", "hidden")
        equal([1], [result["n"] for result in values(node, "hidden") if result["g"] == 1])


@not_in_gate
def test_windows_from_before_plans_continue_on_a_compacted_topic(_: Node) -> None:
    file = on_rows("hours", HOURLY)
    with Node({"cluster.level.max": "3"}) as node:
        node.apply(file)
        produce(node, "hours.in", enumerate([{"g": 1, "at": 0}] * 3))
        until_equal(lambda: [of["records_in"] for of in stages(node, "hours")], [3, 3], "the rows are read")
        raise_level(node, 4)
        assert "needs cluster level 5" in node.attempt("apply", node.write(file)).stderr
        raise_level(node, 5)
        node.apply(file)
        produce(node, "hours.in", [(3, {"g": 1, "at": 1})])
        equal([4], counts(node, "hours"))
        produce(node, "hours.in", [(0, {"g": 1, "at": HOUR_MS})])
        expect_failure(node, "hours", CHANGED)


def test_windows_count_rows_that_pass_another_stage(node: Node) -> None:
    windows = HOURLY | {"idle": "never"}
    by_key = builtin("aggregate", window="1h", values={"n": "count"}) | {"idle": "never"}
    # This filter writes a tombstone for each row that it drops.
    copied = behind("copied", ABOVE_0, windows)
    copied["topics"]["copied.mid"] = compacted(2)
    for file, expected in [
        (behind("filtered", ABOVE_0, windows), sizes(ROWS, 1)),
        (copied, sizes(ROWS, 1)),
        (behind("rekeyed", builtin("rekey", by="g"), by_key), sizes(ROWS)),
        (on_rows("ungrouped", by_key), [1] * len(ROWS)),
    ]:
        name = file["pipeline"]
        node.apply(file)
        produce(node, f"{name}.in", ROWS)
        equal(expected, counts(node, name))
        reset(node, name)
        equal(sorted(expected * 2), counts(node, name))
        # The filters drop this update.
        produce(node, f"{name}.in", [(1, {"g": 0, "at": HOUR_MS})])
        expect_failure(node, name, CHANGED)


def test_windows_count_rows_beside_topics_with_other_partitions(node: Node) -> None:
    file = on_rows("beside", HOURLY | {"idle": "never", "parallelism": 2})
    file["topics"] |= {"beside.events": kept(7), "beside.more": compacted(2)}
    inputs = ["beside.in", "beside.events", "beside.more"]
    file["stages"]["s"]["from"] = inputs
    node.apply(file)
    for topic in inputs:
        produce(node, topic, ROWS)
    node.kill()
    node.start()
    produce(node, "beside.events", ROWS)
    equal(sizes(ROWS * 4), counts(node, "beside"))
    reset(node, "beside")
    equal(sorted(sizes(ROWS * 4) * 2), counts(node, "beside"))
    produce(node, "beside.more", [(7, None)])
    expect_failure(node, "beside", CHANGED)


def test_totals_count_the_pairs_of_rows_within_a_time(node: Node) -> None:
    for name, by, partitions in [("pairs", {}, 3), ("shuffled", {"by": "id"}, 5)]:
        inputs = [f"{name}.in", f"{name}.paid"]
        join = builtin("join", topics=inputs, within="1h") | {"from": inputs, "idle": "never"} | by
        file = behind(name, join, COUNT)
        file["topics"][f"{name}.paid"] = kept(partitions)
        node.apply(file)
        produce(node, f"{name}.in", ROWS)
        produce(node, f"{name}.paid", ROWS[:30] * 2)
        equal(60, counts(node, name)[-1])
        produce(node, f"{name}.in", ROWS[:1])
        expect_failure(node, name, CHANGED)
        equal({"n": 60}, values(node, name)[-1])


def test_only_other_inputs_may_outgrow_the_check(node: Node) -> None:
    file = behind("grown", ABOVE_0, HOURLY | {"idle": "never"})
    node.apply(file)
    produce(node, "grown.in", ROWS[:100])
    file["topics"]["grown.events"] = kept(5)
    file["stages"]["first"]["from"] = ["grown.in", "grown.events"]
    node.apply(file)
    produce(node, "grown.events", ROWS)
    until_equal(lambda: len(node.records("grown.mid")), sum(sizes(ROWS[:100] + ROWS, 1)), "both inputs pass")
    node.run("topic", "alter", "grown.in", "--partitions", "7")
    produce(node, "grown.in", ROWS[100:])
    expect_failure(node, "grown", "the update of a moved row")
    file["topics"]["grown.in"] = compacted(7)
    file["stages"]["first"]["read"] = "events"
    node.apply(file)
    equal(sizes(ROWS * 2, 1), counts(node, "grown"))


def test_totals_never_mix_rows_and_events(node: Node) -> None:
    def add_row(key: str, count: int) -> None:
        produce(node, "mixed.in", [(key, {"g": 1})])
        expect(node, "mixed", {"1": {"g": 1, "n": count}})

    rows = on_rows("mixed", BY_GROUP)
    events = on_rows("mixed", BY_GROUP)
    events["topics"]["mixed.more"] = kept(3)
    events["stages"]["s"]["from"] = ["mixed.in", "mixed.more"]
    node.apply(rows)
    add_row("a", 1)
    node.apply(on_rows("mixed", BY_GROUP | {"read": "events"}))
    expect_failure(node, "mixed", "its state was made of the rows of a table")
    node.apply(rows)
    add_row("b", 2)
    # This stage takes only inserts from the compacted topic, so a build can read it again.
    node.apply(events)
    add_row("c", 3)
    node.run("pipeline", "delete", "mixed")
    node.apply(rows)
    expect_failure(node, "mixed", "its state was made of events")
    reset(node, "mixed", "--force")
    add_row("d", 4)


def test_a_row_in_two_partitions_stops_the_stage(node: Node) -> None:
    node.apply(on_rows("moved", HOURLY))
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for partition in (0, 1):
        producer.produce("moved.in", key="k", value='{"g":1}', partition=partition)
    assert producer.flush(PATIENCE) == 0
    expect_failure(node, "moved", "would not meet in one state")


def test_no_letter_returns_with_a_known_key(node: Node) -> None:
    file = on_rows("letters", {"plugins": [ABOVE_0, HOURLY], "on_error": {"dead_letter": "letters.dead"}})
    file["topics"]["letters.dead"] = {}
    node.apply(file)
    node.run("produce", "-t", "letters.in", "--key-separator", "=", stdin="1=broken\n")
    eventually(lambda: node.records("letters.dead"), "the row is rejected")
    replay = node.attempt("dlq", "replay", "letters.dead")
    assert "write the record with a new key" in replay.stdout + replay.stderr, replay
    equal(1, len(node.records("letters.in")))


@not_in_gate
def test_totals_from_before_plans_continue_until_a_row_changes(_: Node) -> None:
    def expect_count(name: str, count: int) -> None:
        expect(node, name, {"1": {"g": 1, "n": count}})

    def read_as_table(name: str) -> None:
        files[name]["stages"]["s"]["read"] = "table"
        # A build mends the totals. With `--swap`, they stop until they are reset.
        flags = [] if name == "wrong" else ["--swap"]
        node.run("apply", node.write(files[name]), *flags)
        if flags:
            expect_failure(node, name, "its state was made of events")
            reset(node, name)

    files = {name: on_rows(name, BY_GROUP) for name in ("direct", "wrong")}
    files["filtered"] = behind("filtered", ABOVE_0, BY_GROUP)
    with Node({"cluster.level.max": "3"}) as node:
        for name, file in files.items():
            node.apply(file)
            produce(node, f"{name}.in", [(key, {"g": 1}) for key in ("aab" if name == "wrong" else "abc")])
            expect_count(name, 3)
        raise_level(node, 5)
        for name in ("direct", "filtered"):
            for key, count in [("d", 4), ("e", 5)]:
                node.apply(files[name])
                produce(node, f"{name}.in", [(key, {"g": 1})])
                expect_count(name, count)
            equal([1, 2, 3, 4, 5], [result["n"] for result in values(node, name)])
            produce(node, f"{name}.in", [("a", None)])
            expect_failure(node, name, CHANGED)
            read_as_table(name)
            expect_count(name, 4)
        # These totals have counted an update already, so they stop without a further record.
        node.apply(files["wrong"])
        expect_failure(node, "wrong", CHANGED)
        read_as_table("wrong")
        expect_count("wrong", 2)


def main() -> None:
    tests = [
        test_windows_count_rows_that_pass_another_stage,
        test_windows_count_rows_beside_topics_with_other_partitions,
        test_totals_count_the_pairs_of_rows_within_a_time,
    ]
    of_node = [
        test_windows_count_a_compacted_topic_until_a_row_changes,
        test_windows_know_the_rows_that_they_read_without_their_check,
        test_windows_stop_if_compaction_hides_a_row_from_their_new_check,
        test_windows_from_before_plans_continue_on_a_compacted_topic,
        test_only_other_inputs_may_outgrow_the_check,
        test_totals_never_mix_rows_and_events,
        test_a_row_in_two_partitions_stops_the_stage,
        test_no_letter_returns_with_a_known_key,
        test_totals_from_before_plans_continue_until_a_row_changes,
    ]
    for name in chosen_platforms():
        print(f"on the {name}:", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[name]() as node:
            run_tests(tests + (of_node if name == "node" else []), node)


if __name__ == "__main__":
    main()
