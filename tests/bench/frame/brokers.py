"""The sides that put the same load on a node and on Apache Kafka."""

from collections.abc import Callable

from frame.broker import Broker
from frame.kafka import topics_removed, warm_kafka
from frame.lab import Lab
from frame.model import KAFKA, OURS, Figures, Side, simple_side
from frame.node import new_node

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
