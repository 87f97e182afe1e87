"""Windows that lack the clock of a producer: they wait for its records, or stop at a late one."""

import json
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer

from captured import Row
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept, produce, values
from node import Node
from platforms import Cluster, Workers
from plugin_files import PluginFiles
from table_edges import expect_stop

# These keys belong to different partitions of two.
FAST, SLOW = 0, 4
# Event time needs far less to follow a record.
SETTLE_SECONDS = 3


def windows(name: str, partitions: int, **more: str) -> Row:
    count = builtin("aggregate", window="1s", values={"n": "count"})
    stages = {
        "copy": {"from": f"{name}.in", "to": f"{name}.mid"},
        "count": count | {"from": f"{name}.mid", "to": f"{name}.out"} | more,
    }
    topics = {f"{name}.in": kept(partitions), f"{name}.mid": kept(1), f"{name}.out": kept(1)}
    return {"pipeline": name, "topics": topics, "stages": stages}


def send(node: Node, topic: str, key: int, *times: int) -> list[tuple[int, int]]:
    """Returns the key and the window of each record."""
    produce(node, topic, [(key, {"at": at, "t": PAST + at}) for at in times])
    return [(key, at // 1000) for at in times]


def check_slow_producer(node: Node, pipeline: Row, entry: str) -> None:
    """One producer is still in the first window when the other has left the fifth. No flush closes the windows."""
    name = pipeline["pipeline"]
    node.apply(pipeline)
    sent = send(node, f"{name}.{entry}", SLOW, 0, 100) + send(node, f"{name}.in", FAST, *range(0, 6000, 500))
    until_equal(lambda: len(node.records(f"{name}.mid")), len(sent), "all have arrived")
    time.sleep(SETTLE_SECONDS)
    sent += send(node, f"{name}.{entry}", SLOW, 200, 1200, 1300)

    def totals() -> list[tuple[str, int]]:
        send(node, f"{name}.{entry}", SLOW, 9000)
        send(node, f"{name}.in", FAST, 9000)
        return sorted((key, json.loads(value)["n"]) for key, value in node.records(f"{name}.out"))

    until_equal(totals, sorted((str(key), n) for (key, _), n in Counter(sent).items()), "the windows close")
    node.run("pipeline", "delete", name)


@not_in_gate
def test_a_window_waits_for_a_slow_producer_behind_mixed_partitions(node: Node) -> None:
    check_slow_producer(node, windows("mixed", 2, time="t", idle="never"), "in")


@not_in_gate
def test_a_window_waits_for_a_slow_producer_beside_a_stage(node: Node) -> None:
    check_slow_producer(node, windows("beside", 1, idle="15s"), "mid")


def check_stop(node: Node, pipeline: Row, **producer_settings: str) -> None:
    """Closes windows, and then a producer sends its first record, which is late."""
    name = pipeline["pipeline"]
    node.apply(pipeline)
    send(node, f"{name}.in", FAST, *range(0, 5000, 1000))
    eventually(lambda: values(node, f"{name}.out"), "a window closes")
    producer = Producer({"bootstrap.servers": node.bootstrap} | producer_settings)
    if producer_settings:
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
    producer.produce(f"{name}.mid", "{}", str(SLOW), timestamp=PAST)
    if producer_settings:
        producer.commit_transaction(PATIENCE)
    equal(0, producer.flush(PATIENCE))
    expect_stop(node, f"producers write {name}.mid")
    node.run("pipeline", "delete", name)


def test_a_late_record_of_a_transactional_producer_stops_the_stage(node: Node) -> None:
    check_stop(node, windows("committed", 1), **{"transactional.id": "till"})


def test_a_late_record_beside_a_stage_without_transactions_stops_the_stage(node: Node) -> None:
    pipeline = windows("plain", 1)
    pipeline["stages"]["copy"]["delivery"] = "at-least-once"
    check_stop(node, pipeline)


@not_in_gate
def test_a_late_record_stops_a_plugin_without_a_description(node: Node) -> None:
    with Node() as shelf:
        files = PluginFiles(shelf, "builtin:aggregate")
        path = Path(files.paths["builtin:aggregate"])
        path.write_bytes(path.read_bytes().replace(b"plan/description@", b"plan/undescribed@"))
        check_stop(node, files.rewrite(windows("bare", 1)))


def main() -> None:
    tests = [
        test_a_window_waits_for_a_slow_producer_behind_mixed_partitions,
        test_a_window_waits_for_a_slow_producer_beside_a_stage,
        test_a_late_record_of_a_transactional_producer_stops_the_stage,
        test_a_late_record_beside_a_stage_without_transactions_stops_the_stage,
        test_a_late_record_stops_a_plugin_without_a_description,
    ]
    for name in chosen_platforms():
        print(f"on the {name}:", flush=True)
        with {"node": Node, "cluster": Cluster, "workers": Workers}[name]() as node:
            run_tests(tests, node)


if __name__ == "__main__":
    main()
