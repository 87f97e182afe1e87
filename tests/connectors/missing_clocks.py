"""Windows that lack the clock of a producer: they wait for its records, or stop at a late one."""

import json
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer

from captured import Row
from checks import PATIENCE, chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept, values
from node import Node
from platforms import Cluster, Workers
from plugin_files import PluginFiles
from table_edges import expect_stop

# These keys belong to different partitions of two.
FAST, SLOW = 0, 4
# Event time needs far less to follow a record.
SETTLE_SECONDS = 3
# A time whose window stays open.
END = 9000


def windows(name: str, partitions: int, **more: str) -> Row:
    count = builtin("aggregate", window="1s", values={"n": "count"})
    stages = {
        "copy": {"from": f"{name}.in", "to": f"{name}.mid"},
        "count": count | {"from": f"{name}.mid", "to": f"{name}.out"} | more,
    }
    topics = {f"{name}.in": kept(partitions), f"{name}.mid": kept(1), f"{name}.out": kept(1)}
    return {"pipeline": name, "topics": topics, "stages": stages}


class Sender:
    """A producer with one key. It remembers the window of each record."""

    def __init__(self, node: Node, topic: str, key: int, settings: Row | None = None) -> None:
        self.topic, self.key, self.windows = topic, str(key), Counter[int]()
        self.producer = Producer({"bootstrap.servers": node.bootstrap} | (settings or {}))
        self.is_transactional = "transactional.id" in (settings or {})
        if self.is_transactional:
            self.producer.init_transactions(PATIENCE)

    def send(self, *times: int, **fields: object) -> None:
        if self.is_transactional:
            self.producer.begin_transaction()
        for at in times:
            self.producer.produce(self.topic, json.dumps({"t": PAST + at} | fields), self.key, timestamp=PAST + at)
        if self.is_transactional:
            self.producer.commit_transaction(PATIENCE)
        equal(0, self.producer.flush(PATIENCE))
        self.windows.update(at // 1000 for at in times if not fields and at < END)


def check_totals(node: Node, name: str, *senders: Sender) -> None:
    """Later records close the windows, and no flush."""

    def totals() -> list[tuple[str, int]]:
        for sender in senders:
            sender.send(END)
        return sorted((key, json.loads(value)["n"]) for key, value in node.records(f"{name}.out"))

    until_equal(totals, sorted((of.key, n) for of in senders for n in of.windows.values()), "the windows close")
    node.run("pipeline", "delete", name)


def check_slow_producer(node: Node, pipeline: Row, entry: str, settings: Row | None = None) -> None:
    """One producer is still in the first window when the other has left the fifth."""
    name = pipeline["pipeline"]
    node.apply(pipeline)
    slow, fast = Sender(node, f"{name}.{entry}", SLOW, settings), Sender(node, f"{name}.in", FAST)
    slow.send(0, 100)
    fast.send(*range(0, 6000, 500))
    until_equal(lambda: len(node.records(f"{name}.mid")), 14, "all have arrived")
    time.sleep(SETTLE_SECONDS)
    slow.send(200, 1200, 1300)
    check_totals(node, name, slow, fast)


@not_in_gate
def test_a_window_waits_for_a_slow_producer_behind_mixed_partitions(node: Node) -> None:
    check_slow_producer(node, windows("mixed", 2, time="t", idle="never"), "in")


@not_in_gate
def test_a_window_waits_for_a_producer_whose_last_records_were_dropped(node: Node) -> None:
    pipeline = windows("sieved", 2, time="t", idle="15s")
    pipeline["stages"]["copy"] |= builtin("jq", program="select(.noise | not)")
    node.apply(pipeline)
    slow, fast = Sender(node, "sieved.in", SLOW), Sender(node, "sieved.in", FAST)
    slow.send(0, 100)
    for at in range(0, 6000, 1000):
        slow.send(100, noise=True)
        fast.send(at, at + 500)
        time.sleep(1)
    slow.send(200, 1200)
    check_totals(node, "sieved", slow, fast)


@not_in_gate
def test_a_window_waits_for_the_first_record_of_a_mixed_partition(node: Node) -> None:
    node.apply(windows("unborn", 2, time="t", idle="never"))
    slow, fast = Sender(node, "unborn.in", SLOW), Sender(node, "unborn.in", FAST)
    fast.send(*range(3000, 6000, 500))
    time.sleep(SETTLE_SECONDS)
    slow.send(0, 1200)
    check_totals(node, "unborn", slow, fast)


@not_in_gate
def test_a_window_waits_for_a_slow_producer_beside_a_stage(node: Node) -> None:
    check_slow_producer(node, windows("beside", 1, idle="15s"), "mid")


@not_in_gate
def test_a_window_waits_for_a_transactional_producer_beside_a_stage(node: Node) -> None:
    check_slow_producer(node, windows("till", 1, idle="15s"), "mid", {"transactional.id": "slow-till"})


@not_in_gate
def test_a_window_waits_for_an_idempotent_producer_beside_a_stage_without_transactions(node: Node) -> None:
    pipeline = windows("idempotent", 1, idle="15s")
    pipeline["stages"]["copy"]["delivery"] = "at-least-once"
    check_slow_producer(node, pipeline, "mid", {"enable.idempotence": True})


@not_in_gate
def test_a_window_waits_for_the_other_partitions_of_producers_beside_a_stage(node: Node) -> None:
    pipeline = windows("waking", 1, idle="15s", by="$key")
    pipeline["topics"]["waking.mid"] = kept(2)
    node.apply(pipeline)
    slow, fast, beside = (Sender(node, f"waking.{of}", key) for of, key in [("mid", SLOW), ("in", SLOW), ("mid", FAST)])
    beside.send(5000, 5500)
    fast.send(*range(0, 6000, 500))
    time.sleep(SETTLE_SECONDS)
    slow.send(200, 1200)
    # Both have one key.
    fast.windows.update(slow.windows)
    slow.windows.clear()
    check_totals(node, "waking", slow, fast, beside)


@not_in_gate
def test_no_window_waits_for_the_batches_of_a_stage_without_transactions(node: Node) -> None:
    pipeline = windows("alone", 1, idle="1h")
    pipeline["stages"]["copy"]["delivery"] = "at-least-once"
    pipeline["topics"]["alone.mid"] = kept(2)
    node.apply(pipeline)
    fast = Sender(node, "alone.in", FAST)
    fast.send(*range(0, 6000, 500))
    check_totals(node, "alone", fast)


def check_stop(node: Node, pipeline: Row, settings: Row | None = None) -> None:
    """Closes windows, and then a producer sends its first record, which is late."""
    name = pipeline["pipeline"]
    node.apply(pipeline)
    Sender(node, f"{name}.in", FAST).send(*range(0, 5000, 1000))
    eventually(lambda: values(node, f"{name}.out"), "a window closes")
    Sender(node, f"{name}.mid", SLOW, settings).send(0)
    expect_stop(node, f"producers write {name}.mid")
    node.run("pipeline", "delete", name)


def test_a_late_record_of_a_transactional_producer_stops_the_stage(node: Node) -> None:
    check_stop(node, windows("committed", 1), {"transactional.id": "till"})


def test_a_late_record_beside_a_stage_without_transactions_stops_the_stage(node: Node) -> None:
    pipeline = windows("plain", 1)
    pipeline["stages"]["copy"]["delivery"] = "at-least-once"
    check_stop(node, pipeline, {"enable.idempotence": True})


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
        test_a_window_waits_for_a_producer_whose_last_records_were_dropped,
        test_a_window_waits_for_the_first_record_of_a_mixed_partition,
        test_a_window_waits_for_a_slow_producer_beside_a_stage,
        test_a_window_waits_for_a_transactional_producer_beside_a_stage,
        test_a_window_waits_for_an_idempotent_producer_beside_a_stage_without_transactions,
        test_a_window_waits_for_the_other_partitions_of_producers_beside_a_stage,
        test_no_window_waits_for_the_batches_of_a_stage_without_transactions,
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
