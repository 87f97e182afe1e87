"""State stays right after old records of changelogs and shuffles were deleted."""

import json
import shutil
import time
from collections.abc import Callable
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from captured import Row
from checks import PATIENCE, WAIT_MAX, chosen_platforms, equal, eventually, run_tests, until_equal
from joins import PAST, builtin, kept, values
from node import Node
from platforms import Cluster, Workers

PARTITIONS = 2
ORDERS_PER_STEP = 100
STAGES = {
    "unique": builtin("dedupe", by="id", within="2s", order="any")
    | {"from": "orders", "to": "unique", "idle": "never"},
    "join": builtin("join", topics=["unique", "payments"], within="3s")
    | {"from": ["unique", "payments"], "by": {"unique": "id", "payments": "order"}, "to": "paid", "idle": "never"},
    "totals": builtin("aggregate", by="unique.shop", values={"n": "count", "sum": {"sum": "payments.amount"}})
    | {"from": "paid", "to": "totals"},
}


class Stream:
    """Each step is a second of event time. It repeats and pays the orders of earlier steps, so it needs their state."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.steps: list[list[Row]] = []
        self.pairs: list[Row] = []

    def feed(self, shops: str) -> None:
        """Writes four steps in a second. The names of their shops begin with `shops`."""
        producer = Producer({"bootstrap.servers": self.node.bootstrap, "enable.idempotence": True})
        for _ in range(4):
            step = len(self.steps)
            orders = [{"id": step * ORDERS_PER_STEP + at, "shop": f"{shops}-{at}"} for at in range(ORDERS_PER_STEP)]
            repeated = self.steps[-1][::3] if step >= 1 else []
            paid = self.steps[-2] if step >= 2 else []
            payments = [{"order": order["id"], "amount": order["id"] % 97} for order in paid]
            for topic, rows in [("orders", orders + repeated), ("payments", payments)]:
                for at, row in enumerate(rows):
                    producer.produce(topic, json.dumps(row), str(at), at % PARTITIONS, timestamp=PAST + step * 1000)
            assert producer.flush(PATIENCE) == 0
            self.steps.append(orders)
            self.pairs += [{"unique": order, "payments": of} for order, of in zip(paid, payments, strict=True)]
            time.sleep(0.25)

    def feed_until(self, is_done: Callable[[], bool], what: str) -> None:
        eventually(lambda: self.feed("busy") or is_done(), what, WAIT_MAX)

    def feed_rare_shops(self) -> None:
        """Changes totals that stay the same otherwise, so that only a rewrite keeps them in the changelog."""
        self.feed("rare")
        self.feed("busy")
        self.expect_totals()

    def expect_totals(self, skipped: int = 0) -> None:
        """Compares the latest totals, without the first `skipped` records of their topic."""
        expected: dict[str, tuple[int, int]] = {}
        for pair in self.pairs:
            count, amount = expected.get(pair["unique"]["shop"], (0, 0))
            expected[pair["unique"]["shop"]] = (count + 1, amount + pair["payments"]["amount"])

        def present() -> dict[str, tuple[int, int]]:
            rows = {key: json.loads(row) for key, row in dict(self.node.records("totals")[skipped:]).items() if row}
            return {key.strip('"'): (row["n"], row["sum"]) for key, row in rows.items()}

        try:
            until_equal(present, expected, "the totals are right")
        except AssertionError:
            print(self.node.attempt("status").stdout)
            equal(expected, present())


def wait_for_trims(stream: Stream) -> None:
    topics = [f"__{kind}.shop.{stage}" for kind in ("state", "by") for stage in STAGES]
    with closing(Consumer({"bootstrap.servers": stream.node.bootstrap, "group.id": "offsets"})) as consumer:
        for partition in [TopicPartition(topic, number) for topic in topics for number in range(PARTITIONS)]:

            def is_trimmed(partition: TopicPartition = partition) -> bool:
                try:
                    return bool(consumer.get_watermark_offsets(partition, timeout=PATIENCE)[0] > 0)
                except KafkaException as error:
                    # Unlike a fetch, this call does not follow a new leader by itself.
                    if error.args[0].code() != KafkaError.NOT_LEADER_FOR_PARTITION:
                        raise
                    return False

            if not is_trimmed():
                stream.feed_until(is_trimmed, f"{partition.topic}-{partition.partition} is trimmed")


def test_results_are_exact_after_trims_with_current_old_and_lost_stores(node: Node) -> None:
    topics = dict.fromkeys(["orders", "payments", "unique", "paid"], kept(PARTITIONS)) | {"totals": kept(1)}
    stages = {name: stage | {"standby": int(isinstance(node, Cluster))} for name, stage in STAGES.items()}
    node.apply({"pipeline": "shop", "topics": topics, "stages": stages})
    stream = Stream(node)
    stream.feed_rare_shops()
    # These stores have waiting records and timers, whose tombstones are deleted later.
    stores = node.directory / ("data/worker/state" if isinstance(node, Workers) else "data/state")
    node.stop()
    old_stores = shutil.copytree(stores, node.directory / "old-state")
    assert any(old_stores.iterdir())
    node.start()
    stream.feed_rare_shops()
    wait_for_trims(stream)

    for kind in ("old", "lost", "current"):
        stream.feed("busy")
        node.kill()
        if kind != "current":
            shutil.rmtree(stores, ignore_errors=True)
        if kind == "old":
            shutil.copytree(old_stores, stores)
        node.start()
        stream.feed_rare_shops()

    node.run("pipeline", "flush", "shop")
    orders = [order for step in stream.steps for order in step]
    equal(orders, sorted(values(node, "unique"), key=lambda order: order["id"]))
    equal(stream.pairs, sorted(values(node, "paid"), key=lambda pair: pair["unique"]["id"]))

    node.run("pipeline", "pause", "shop")
    node.run("pipeline", "reset", "shop/totals", "--to", "beginning")
    skipped = len(node.records("totals"))
    node.run("pipeline", "resume", "shop")
    node.run("pipeline", "flush", "shop")
    stream.expect_totals(skipped)


def main() -> None:
    for name in chosen_platforms():
        print(f"on the {name}:", flush=True)
        node = {"node": Node, "cluster": Cluster, "workers": Workers}[name]()
        if name == "workers":
            node.flags = ["--data-dir", str(node.directory / "data")]
        with node:
            run_tests([test_results_are_exact_after_trims_with_current_old_and_lost_stores], node)


if __name__ == "__main__":
    main()
