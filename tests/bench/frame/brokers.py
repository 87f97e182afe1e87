"""The sides that put the same load on a node and on Apache Kafka."""

import contextlib
from collections.abc import Callable, Iterator

from frame.broker import Broker
from frame.kafka import topics_removed, warm_kafka
from frame.lab import Lab
from frame.model import KAFKA, OURS, Figures, Run, Side, simple_side
from frame.node import new_node, replicated_node

MEMORY = "peak MB"

Load = Callable[[Broker], Figures]


def node_side(load: Load, name: str = OURS) -> Side:
    def run(lab: Lab) -> Figures:
        with new_node(lab) as node:
            return load(node) | {MEMORY: node.process.peak_megabytes()}

    return simple_side(name, run)


def kafka_side(load: Load, name: str = KAFKA) -> Side:
    def run(lab: Lab) -> Figures:
        kafka = warm_kafka(lab)
        with topics_removed(kafka):
            return load(kafka)

    return simple_side(name, run, needs_kafka=True)


def cluster_sides(load: Load) -> tuple[Side, Side]:
    """Returns three nodes and three brokers of Kafka, with three replicas. Kafka gets the load once as a warm-up."""

    def on_nodes(lab: Lab) -> Figures:
        with replicated_node(lab) as node:
            return load(node) | {MEMORY: node.peak_megabytes()}

    @contextlib.contextmanager
    def on_kafka(lab: Lab) -> Iterator[Run]:
        kafka = warm_kafka(lab, is_cluster=True)

        def run() -> Figures:
            with topics_removed(kafka):
                figures = load(kafka)
                kafka.require_replicated()
                return figures

        run()
        yield run

    return simple_side(OURS, on_nodes), Side(KAFKA, on_kafka, needs_kafka=True)
