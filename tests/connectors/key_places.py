"""Keys that change their partitions, by a producer or by an edit. Plain Python computes the results."""

import json
import zlib
from collections import Counter
from collections.abc import Callable, Iterable

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from captured import Row
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept
from lifecycle import expect_failure
from node import Node
from platforms import Cluster, Workers
from sql_lifecycle import refused
from table_edges import expect

PARTITIONS = 3
COMPACTED = {"partitions": PARTITIONS, "config": {"cleanup.policy": "compact"}}
COUNT = builtin("aggregate", values={"n": "count"})
Place = Callable[[int], int]


def own(key: int) -> int:
    return key % PARTITIONS


def crc32(key: int | str) -> int:
    return zlib.crc32(str(key).encode()) % PARTITIONS


def beside(place: Place) -> Place:
    return lambda key: (place(key) + 1) % PARTITIONS


def send[Key: (int, str)](
    node: Node, topic: str, keys: Iterable[Key], place: Callable[[Key], int], group: int = 1
) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for key in keys:
        producer.produce(topic, json.dumps({"g": group}), str(key), place(key), timestamp=PAST + group)
    assert producer.flush(PATIENCE) == 0


def apply(node: Node, name: str, stage: Row, topic: Row | None = None) -> None:
    topics = {f"{name}.in": kept(PARTITIONS) | (topic or {}), f"{name}.out": kept(PARTITIONS)}
    node.apply(
        {"pipeline": name, "topics": topics, "stages": {"s": stage | {"from": f"{name}.in", "to": f"{name}.out"}}}
    )


def forget(node: Node, topic: str) -> None:
    """Leaves only the state of a topic's reader."""
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    for deleted in admin.delete_records([TopicPartition(topic, at, -1) for at in range(PARTITIONS)]).values():
        deleted.result()
    del admin
    node.stop()
    node.start()


def expect_stop(node: Node, name: str, key: int) -> None:
    """Each process has only the status of its own tasks, and the key may be on any."""

    def has_stopped() -> bool:
        logs = "".join(log.read_text() for log in node.directory.glob("log*"))
        said = (logs + node.attempt("status", "--json").stdout).replace("\\", "")
        return any(f'one state: key "{key}" is in partition {at} of {name}.in' in said for at in range(PARTITIONS))

    eventually(has_stopped, f"{name} stops at key {key}")


def test_a_key_of_an_unknown_partitioner_keeps_its_partition_without_its_records(node: Node) -> None:
    apply(node, "own", builtin("aggregate", window="1h", emit="change", values={"n": "count"}))
    send(node, "own.in", range(30), own)
    until_equal(lambda: len(node.records("own.out")), 30, "all are counted")
    forget(node, "own.in")
    send(node, "own.in", range(20, 40), own)
    until_equal(lambda: len(node.records("own.out")), 50, "old and new keys are counted")
    equal([1] * 40 + [2] * 10, sorted(json.loads(row)["n"] for _, row in node.records("own.out")))
    send(node, "own.in", [7], beside(own))
    expect_stop(node, "own", 7)
    equal(50, len(node.records("own.out")))


@not_in_gate
def test_each_key_of_a_large_table_is_checked(node: Node) -> None:
    count = 90_000
    apply(node, "table", builtin("aggregate", by="g", emit="batch", values={"n": "count"}), {"kind": "table"})
    send(node, "table.in", range(count), own)
    expect(node, "table.out", {"1": {"g": 1, "n": count}})
    forget(node, "table.in")
    send(node, "table.in", [count - 2, count], own, group=2)
    totals = {"1": {"g": 1, "n": count - 1}, "2": {"g": 2, "n": 2}}
    expect(node, "table.out", totals)
    send(node, "table.in", [count - 1], beside(own), group=2)
    expect_stop(node, "table", count - 1)
    expect(node, "table.out", totals)


@not_in_gate
def test_a_known_partitioner_is_stored_with_the_state(node: Node) -> None:
    count = 90_000
    apply(node, "known", COUNT)
    send(node, "known.in", range(count), crc32)
    until_equal(lambda: len(node.records("known.out")), count, "all are counted")
    forget(node, "known.in")
    send(node, "known.in", range(count - 10, count + 10), crc32)
    counts = {str(key): {"n": 1 + (count - 10 <= key < count)} for key in range(count + 10)}
    expect(node, "known.out", counts)
    entries = node.run("consume", "-t", "__state.known.s", "--from", "beginning", "--until-end", "-f", r"%k %v\n")
    equal(PARTITIONS, entries.count(f'@placed/0.{PARTITIONS}/ "crc32"'))
    send(node, "known.in", [5], beside(crc32))
    expect_stop(node, "known", 5)
    expect(node, "known.out", counts)


@not_in_gate
def test_a_key_that_a_filter_drops_may_be_anywhere(node: Node) -> None:
    apply(node, "chain", {"plugins": [builtin("filter", field="g", equals=1), COUNT]})
    send(node, "chain.in", range(30), beside(own), group=2)
    send(node, "chain.in", range(30), own)
    counts = {str(key): {"n": 1} for key in range(30)}
    expect(node, "chain.out", counts)
    forget(node, "chain.in")
    send(node, "chain.in", [7], beside(own))
    expect_stop(node, "chain", 7)
    equal(30, len(node.records("chain.out")))


@not_in_gate
def test_two_partitions_that_get_a_key_at_once_do_not_both_count_it(node: Node) -> None:
    apply(node, "race", {"plugins": [builtin("filter", field="g", equals=1), COUNT], "parallelism": PARTITIONS})
    send(node, "race.in", range(30), own)
    expect(node, "race.out", {str(key): {"n": 1} for key in range(30)})
    producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 100})
    for partition in range(PARTITIONS):
        producer.produce("race.in", json.dumps({"g": 1}), "99", partition)
    assert producer.flush(PATIENCE) == 0
    expect_stop(node, "race", 99)
    assert [key for key, _ in node.records("race.out")].count("99") <= 1


def places(node: Node, topic: str) -> Counter[str]:
    """Returns the number of partitions that have each key."""
    lines = node.run("consume", "-t", topic, "--from", "beginning", "--until-end", "-f", "%k %p\n").splitlines()
    return Counter(line.split()[0] for line in set(lines))


def expect_reason(node: Node, reason: str) -> None:
    def said() -> str:
        return "".join(log.read_text() for log in node.directory.glob("log*")) + node.attempt("status").stdout

    eventually(lambda: reason in said(), reason)


@not_in_gate
def test_a_result_keeps_its_partition_when_its_stage_gets_a_by_or_loses_it(node: Node) -> None:
    def check(times: int) -> None:
        expect(node, "by.out", {str(key): {"n": times} for key in range(30)})
        expect(node, "by.all", {"[]": {"rows": 30, "n": 30 * times}})
        equal({1}, set(places(node, "by.out").values()))

    def rebuild(partitions: int, **by: str) -> None:
        file["topics"]["by.in"] = kept(partitions)
        file["stages"]["s"] = COUNT | {"from": "by.in", "to": "by.out"} | by
        node.run("apply", node.write(file), "--rebuild")

    total = builtin("aggregate", by=[], values={"rows": "count", "n": {"sum": "n"}})
    topics = {"by.in": kept(PARTITIONS), "by.out": kept(PARTITIONS) | {"kind": "table"}, "by.all": kept(1)}
    stages = {"s": COUNT | {"from": "by.in", "to": "by.out"}, "all": total | {"from": "by.out", "to": "by.all"}}
    file: Row = {"pipeline": "by", "topics": topics, "stages": stages}
    node.apply(file)
    for times, by in enumerate(({"by": "$key"}, {}), 1):
        send(node, "by.in", range(30), crc32)
        check(times)
        rebuild(PARTITIONS, **by)
    node.run("topic", "alter", "by.in", "--partitions", "5")
    send(node, "by.in", range(30), lambda key: zlib.crc32(str(key).encode()) % 5)
    expect_reason(node, "apply the file with --rebuild")
    rebuild(5, by="$key")
    check(3)


@not_in_gate
def test_a_state_that_loses_its_by_stops_until_it_is_rebuilt_or_gets_it_back(node: Node) -> None:
    def count(times: int) -> None:
        expect(node, "lose.out", {str(key): {"n": times} for key in range(30)})

    def remove_by() -> None:
        node.run("pipeline", "pause", "lose/s.by")
        apply(node, "lose", COUNT)
        send(node, "lose.in", range(30), crc32)
        expect_failure(node, "lose", "any more, but its state is in the partitions of that")

    apply(node, "lose", COUNT | {"by": "$key"})
    send(node, "lose.in", range(30), crc32)
    count(1)
    remove_by()
    count(1)
    apply(node, "lose", COUNT | {"by": "$key"})
    node.run("pipeline", "resume", "lose")
    count(2)
    remove_by()
    node.run("pipeline", "rebuild", "lose")
    count(3)
    equal({1}, set(places(node, "lose.out").values()))


@not_in_gate
def test_a_by_is_refused_if_the_results_of_an_unknown_partitioner_would_move(node: Node) -> None:
    file: Row = {"pipeline": "stay", "topics": {"stay.in": kept(PARTITIONS), "stay.out": kept(PARTITIONS)}}
    file["stages"] = {"s": COUNT | {"from": "stay.in", "to": "stay.out"}}
    node.apply(file)
    send(node, "stay.in", range(30), own)
    expect(node, "stay.out", {str(key): {"n": 1} for key in range(30)})
    file["stages"]["s"]["by"] = "$key"
    refused(node, "their old rows would stay", "apply", node.write(file), "--rebuild")
    file["topics"]["stay.new"] = kept(PARTITIONS)
    file["stages"]["s"]["to"] = "stay.new"
    node.run("apply", node.write(file), "--rebuild")
    send(node, "stay.in", range(30), crc32)
    expect(node, "stay.new", {str(key): {"n": 2} for key in range(30)})


@not_in_gate
def test_a_copy_follows_a_new_partitioner_only_while_the_order_is_known(node: Node) -> None:
    topics = {"rows.in": kept(PARTITIONS) | {"kind": "table"}, "rows.one": kept(1), "rows.same": kept(PARTITIONS)}
    stages = {name: {"from": "rows.in", "to": f"rows.{name}"} for name in ("one", "same")}
    node.apply({"pipeline": "rows", "topics": topics, "stages": stages})
    for group, place in enumerate((crc32, beside(crc32))):
        send(node, "rows.in", range(300), place, group)
        expect(node, "rows.one", {str(key): {"g": group} for key in range(300)})
    node.run("pipeline", "pause", "rows/one")
    # The newer version fits the first partitioner again.
    send(node, "rows.in", [7], beside(beside(crc32)), 2)
    send(node, "rows.in", [7], crc32, 3)
    node.stop()
    node.start()
    node.run("pipeline", "resume", "rows/one")
    expect_reason(node, "the versions of a row have no order")
    assert {"g": 2} not in [json.loads(row) for _, row in node.records("rows.one")]
    until_equal(lambda: len(node.records("rows.same")), 602, "a copy with the same partitions continues")


@not_in_gate
def test_a_join_and_a_query_stop_although_they_read_the_tombstone_first(node: Node) -> None:
    table = kept(PARTITIONS) | {"kind": "table", "columns": "g int"}
    join = builtin("join", topics={"a": "@.in", "b": "@.none"}, unmatched="a") | {"from": ["@.in", "@.none"]}
    for name, stage in (("joined", join), ("asked", {"sql": "SELECT g, count(*) AS n FROM @.in GROUP BY g"})):
        file = {"pipeline": name, "topics": {"@.in": table, "@.none": table, "@.out": kept(1)}}
        file["stages"] = {"s": stage | {"to": "@.out"}}
        node.run("topic", "create", f"{name}.in", "--partitions", str(PARTITIONS), "--config", "retention.ms=-1")
        producer = Producer({"bootstrap.servers": node.bootstrap})
        producer.produce(f"{name}.in", json.dumps({"g": 1}), "7", 2, timestamp=PAST)
        producer.produce(f"{name}.in", None, "7", 0, timestamp=PAST + 1)
        assert producer.flush(PATIENCE) == 0
        node.apply(json.loads(json.dumps(file).replace("@", name)))
        expect_reason(node, f"of {name}.in")
        expect_reason(node, "the versions of a row have no order")
        equal([], node.records(f"{name}.out"))


@not_in_gate
def test_a_partitioned_lookup_stops_at_a_row_behind_a_large_table(node: Node) -> None:
    stage = builtin("enrich", table="t") | {"tables": {"t": {"topic": "look.t", "partitioned": True}}}
    topics = {"look.in": kept(PARTITIONS), "look.out": kept(PARTITIONS), "look.t": COMPACTED}
    node.apply({"pipeline": "look", "topics": topics, "stages": {"s": stage | {"from": "look.in", "to": "look.out"}}})
    send(node, "look.t", range(90_000), crc32)
    send(node, "look.in", [89_999], crc32, 5)
    expect(node, "look.out", {"89999": {"g": 5, "t": {"g": 1}}})
    send(node, "look.t", [89_999], beside(crc32), 2)
    send(node, "look.in", [89_999], crc32, 6)
    expect_reason(node, "is not partitioned like the input")
    equal(1, len(node.records("look.out")))


@not_in_gate
def test_a_partitioned_lookup_stops_at_an_equal_key_in_another_partition(node: Node) -> None:
    # The table's form, the record's form, and a key that equals no row.
    cases = [('[%d, "a"]', '[%d,"a"]', '["a",1]'), ("%d", '"%d"', '"x"'), ('{"id":%d}', "%d", '{"other":1}')]
    for at, (of_table, of_record, unequal) in enumerate(cases):
        name = f"spelled{at}"
        stage = builtin("enrich", table="t") | {"tables": {"t": {"topic": f"{name}.t", "partitioned": True}}}
        topics = {f"{name}.in": kept(PARTITIONS), f"{name}.out": kept(PARTITIONS), f"{name}.t": COMPACTED}
        stages = {"s": stage | {"from": f"{name}.in", "to": f"{name}.out"}}
        node.apply({"pipeline": name, "topics": topics, "stages": stages})
        # The record's partition of the table stays empty.
        moved = next(n for n in range(1, 99) if crc32(of_table % n) != crc32(of_record % n))
        send(node, f"{name}.t", [of_table % moved], crc32)
        results = {of_table % moved: {"g": 1, "t": {"g": 1}}}
        results |= {key: {"g": 1, "t": None} for key in (unequal, of_table % 100, of_record % 100)}
        send(node, f"{name}.in", results, crc32)
        expect(node, f"{name}.out", results)
        send(node, f"{name}.in", [of_record % moved], crc32)
        expect_reason(node, f"of {name}.t")
        equal(len(results), len(node.records(f"{name}.out")))
    expect_reason(node, "with another spelling")


@not_in_gate
def test_a_stage_with_another_input_stops_before_it_moves_a_result_of_an_unknown_partitioner(node: Node) -> None:
    table = kept(PARTITIONS) | {"kind": "table"}
    file: Row = {"pipeline": "other", "topics": {"other.a": table, "other.b": table, "other.out": table}}
    for group, topic in enumerate(("other.a", "other.b")):
        file["stages"] = {"s": {"from": topic, "to": "other.out"}}
        if group:
            node.run("apply", node.write(file), "--force")
        else:
            node.apply(file)
        send(node, topic, range(30), own, group)
        expect(node, "other.out", {str(key): {"g": group} for key in range(30)})
    send(node, "other.b", [7], beside(own), 2)
    expect_reason(node, "a key would get a second row")
    equal({1}, set(places(node, "other.out").values()))


@not_in_gate
def test_a_table_keeps_its_partitions_when_a_deleted_stage_gets_a_successor(node: Node) -> None:
    table = kept(PARTITIONS) | {"kind": "table"}
    for group, place in enumerate((crc32, own)):
        name = f"heir{group}"
        stages = {"s": {"from": f"{name}.in", "to": "heir.out"}}
        file = {"pipeline": name, "topics": {f"{name}.in": table, "heir.out": table}, "stages": stages}
        node.apply(file)
        send(node, f"{name}.in", range(30), place, group)
        if group and isinstance(node, Workers):
            # They don't know the first pipeline.
            expect_reason(node, "a key would get a second row")
            break
        expect(node, "heir.out", {str(key): {"g": group} for key in range(30)})
        node.run("pipeline", "delete", name)
    equal({1}, set(places(node, "heir.out").values()))


@not_in_gate
def test_a_state_that_continues_without_its_by_keeps_the_partitions_of_its_keys(node: Node) -> None:
    apply(node, "goes", COUNT | {"by": "$key"})
    producer = Producer({"bootstrap.servers": node.bootstrap, "partitioner": "murmur2"})
    for key in range(30):
        producer.produce("goes.in", "{}", str(key))
    assert producer.flush(PATIENCE) == 0
    expect(node, "goes.out", {str(key): {"n": 1} for key in range(30)})
    lines = node.run("consume", "-t", "goes.in", "--from", "beginning", "--until-end", "-f", "%k %p\n").splitlines()
    murmur2 = {int(key): int(partition) for key, partition in map(str.split, lines)}
    node.run("pipeline", "pause", "goes/s.by")
    apply(node, "goes", COUNT)
    forget(node, "goes.in")
    send(node, "goes.in", range(10), murmur2.__getitem__)
    counts = {str(key): {"n": 1 + (key < 10)} for key in range(30)}
    expect(node, "goes.out", counts)
    send(node, "goes.in", [17], beside(murmur2.__getitem__))
    expect_stop(node, "goes", 17)
    expect(node, "goes.out", counts)


@not_in_gate
def test_an_update_in_another_partition_of_one_of_two_large_inputs_is_noticed(node: Node) -> None:
    stage = builtin("aggregate", by="g", emit="batch", values={"n": "count"}) | {"from": ["two.a", "two.b"]}
    topics = {"two.a": COMPACTED, "two.b": COMPACTED, "two.out": kept(1)}
    node.apply({"pipeline": "two", "topics": topics, "stages": {"s": stage | {"to": "two.out"}}})
    send(node, "two.a", range(90_000), own)
    send(node, "two.b", range(10), beside(own))
    expect(node, "two.out", {"1": {"g": 1, "n": 90_010}})
    send(node, "two.a", [89_999], beside(own))
    expect_reason(node, "of two.a")
    expect(node, "two.out", {"1": {"g": 1, "n": 90_010}})


def main() -> None:
    tests = [
        test_a_key_of_an_unknown_partitioner_keeps_its_partition_without_its_records,
        test_each_key_of_a_large_table_is_checked,
        test_a_known_partitioner_is_stored_with_the_state,
        test_a_key_that_a_filter_drops_may_be_anywhere,
        test_two_partitions_that_get_a_key_at_once_do_not_both_count_it,
        test_a_result_keeps_its_partition_when_its_stage_gets_a_by_or_loses_it,
        test_a_state_that_loses_its_by_stops_until_it_is_rebuilt_or_gets_it_back,
        test_a_by_is_refused_if_the_results_of_an_unknown_partitioner_would_move,
        test_a_copy_follows_a_new_partitioner_only_while_the_order_is_known,
        test_a_join_and_a_query_stop_although_they_read_the_tombstone_first,
        test_a_partitioned_lookup_stops_at_a_row_behind_a_large_table,
        test_a_partitioned_lookup_stops_at_an_equal_key_in_another_partition,
        test_a_stage_with_another_input_stops_before_it_moves_a_result_of_an_unknown_partitioner,
        test_a_table_keeps_its_partitions_when_a_deleted_stage_gets_a_successor,
        test_a_state_that_continues_without_its_by_keeps_the_partitions_of_its_keys,
        test_an_update_in_another_partition_of_one_of_two_large_inputs_is_noticed,
    ]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
