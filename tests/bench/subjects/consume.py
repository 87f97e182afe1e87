"""The throughput of the first consumer of a topic, and of a later one."""

from frame.broker import Broker
from frame.brokers import kafka_side, node_side
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity
from subjects.produce import CPU, SPEED, produce, throughput

RECORDS = 800_000
FIRST = "first: MB/s"
LATER = "later: MB/s"


def consume(broker: Broker) -> Figures:
    produce(broker, records=RECORDS)
    records = sum(broker.ends("load"))
    first, later = (throughput(broker, "consume", records, "--topic", "load") for _ in range(2))
    return {FIRST: first[SPEED], LATER: later[SPEED], f"first: {CPU}": first[CPU], f"later: {CPU}": later[CPU]}


BENCHMARK = Benchmark(
    "consume",
    "Consume",
    f"""
A topic gets {RECORDS:,} records of 1 KB in 6 partitions. Then `millstream bench consume` reads them twice, from the
page cache. Both brokers hand pages of their files to the socket, but Millstream first reads each batch to verify
its checksum. It needs more CPU time than Kafka, and shares the cores with the client.
**Check:** each consumer gets as many records as were sent.
""",
    (node_side(consume), kafka_side(consume)),
    (
        Quantity("the first consumer of a topic vs a later one", (OURS, FIRST), (OURS, LATER), at_least=0.8),
        Quantity("the first consumer vs Kafka", (OURS, FIRST), (KAFKA, FIRST)),
        Quantity("throughput of a later consumer vs Kafka", (OURS, LATER), (KAFKA, LATER), chart="Consume vs Kafka"),
    ),
)
