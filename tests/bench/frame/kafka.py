"""Apache Kafka as one process, which is broker and controller."""

import base64
import contextlib
import socket
import uuid
from collections.abc import Iterator

from frame.broker import Broker
from frame.java import JAVA, STREAMS, classpath
from frame.lab import Lab, until
from frame.process import call, free_ports, running

# Beside Kafka's defaults: internal topics fit one broker, a group starts at once, and deleted topics free the disk.
SETTINGS = """
process.roles=broker,controller
node.id=1
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
log.dirs={directory}/data
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
log.segment.delete.delay.ms=0
log.initial.task.delay.ms=0
"""
# The options of Kafka's own start script.
OPTIONS = ("-server", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35")


@contextlib.contextmanager
def new_kafka(lab: Lab, more_settings: str = "") -> Iterator[Broker]:
    """Starts Kafka. In `more_settings`, a later line replaces an earlier one."""
    java = [*JAVA, *OPTIONS, "-cp", classpath(STREAMS)]
    port, controller = free_ports(2)
    with lab.directory() as directory:
        file = directory / "server.properties"
        file.write_text((SETTINGS + more_settings).format(port=port, controller=controller, directory=directory))
        cluster = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        call([*java, "kafka.tools.StorageTool", "format", f"--cluster-id={cluster}", "--config", file])
        with running([*java, "kafka.Kafka", file], directory / "kafka.log") as process:

            def listens() -> bool:
                process.require_running()
                with socket.socket() as probe:
                    return probe.connect_ex(("127.0.0.1", port)) == 0

            until("Kafka listens", listens)
            yield Broker(lab, f"127.0.0.1:{port}", process)


def warm_up(broker: Broker) -> None:
    """Lets a JVM compile its hot code, and makes the broker create the topic of transactions."""
    broker.bench("consume", broker.lab.size(500_000, 1000))
    broker.bench(
        "produce", broker.lab.size(300_000, 1000), "--size", 100, "--batch-bytes", 4096, "--transaction-ms", 20
    )


def warm_kafka(lab: Lab) -> Broker:
    """Returns the Kafka that all benchmarks share."""

    @contextlib.contextmanager
    def start() -> Iterator[Broker]:
        with new_kafka(lab) as kafka:
            warm_up(kafka)
            yield kafka

    return lab.servers.get("kafka", start)
