"""Producers that change their partitioner after the old records are gone. Plain Python computes the counts."""

import json
import zlib
from collections.abc import Callable, Iterable

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from captured import Row
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept
from node import Node
from platforms import Cluster, Workers
from table_edges import expect

PARTITIONS = 3
COUNT = builtin("aggregate", values={"n": "count"})
Place = Callable[[int], int]


def own(key: int) -> int:
    return key % PARTITIONS


def crc32(key: int) -> int:
    return zlib.crc32(str(key).encode()) % PARTITIONS


def beside(place: Place) -> Place:
    return lambda key: (place(key) + 1) % PARTITIONS


def send(node: Node, topic: str, keys: Iterable[int], place: Place, group: int = 1) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for key in keys:
        producer.produce(topic, json.dumps({"g": group}), str(key), place(key), timestamp=PAST)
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


def main() -> None:
    tests = [
        test_a_key_of_an_unknown_partitioner_keeps_its_partition_without_its_records,
        test_each_key_of_a_large_table_is_checked,
        test_a_known_partitioner_is_stored_with_the_state,
        test_a_key_that_a_filter_drops_may_be_anywhere,
    ]
    for platform in chosen_platforms():
        print(f"on {platform}", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
