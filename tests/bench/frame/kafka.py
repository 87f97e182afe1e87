"""Apache Kafka. Each of its processes is broker and controller."""

import base64
import contextlib
import socket
import uuid
from collections.abc import Iterator

from frame.broker import Broker
from frame.java import JAVA, STREAMS, classpath
from frame.lab import PATIENCE_SECONDS, Lab, until
from frame.process import Command, call, free_ports, running

# Beside Kafka's defaults: internal topics fit one broker, a group starts at once, and deleted topics free the disk.
SETTINGS = """
process.roles=broker,controller
node.id={number}
controller.listener.names=CONTROLLER
controller.quorum.voters={voters}
listeners=CLIENTS://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=CLIENTS
log.dirs={data}
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
log.segment.delete.delay.ms=0
log.initial.task.delay.ms=0
"""
REPLICATED = """
default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
"""
# The options of Kafka's own start script.
OPTIONS = ("-server", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35")


@contextlib.contextmanager
def new_kafka(lab: Lab, count: int = 1, settings: str = "", format_options: Command = ()) -> Iterator[list[Broker]]:
    """Starts so many brokers. `settings` take precedence over the usual ones."""
    java = [*JAVA, *OPTIONS, "-cp", classpath(STREAMS)]
    ports = free_ports(2 * count)
    members = list(zip(range(1, count + 1), ports[:count], ports[count:], strict=True))
    voters = ",".join(f"{number}@127.0.0.1:{controller}" for number, _, controller in members)
    addresses = ",".join(f"127.0.0.1:{port}" for port in ports[:count])
    cluster = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
    with contextlib.ExitStack() as stack:
        brokers = []
        for number, port, controller in members:
            directory = stack.enter_context(lab.directory())
            file = directory / "server.properties"
            own = SETTINGS.format(
                number=number, voters=voters, port=port, controller=controller, data=directory / "data"
            )
            file.write_text(own + settings)
            call([*java, "kafka.tools.StorageTool", "format", f"--cluster-id={cluster}", "-c", file, *format_options])
            process = stack.enter_context(running([*java, "kafka.Kafka", file], directory / "kafka.log"))
            brokers.append(Broker(lab, addresses, process))
        for broker in brokers:
            broker.others = [other.process for other in brokers if other is not broker]

        def listens(broker: Broker, port: int) -> bool:
            broker.process.require_running()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        until("Kafka listens", lambda: all(map(listens, brokers, ports, strict=True)))
        yield brokers


@contextlib.contextmanager
def topics_removed(kafka: Broker) -> Iterator[None]:
    """Deletes the topics that are created meanwhile."""
    kept = kafka.topics() | {"__consumer_offsets", "__transaction_state"}
    try:
        yield
    finally:
        if kafka.process.child.poll() is None:
            kafka.delete(kafka.topics() - kept)
            kafka.settle()


def warm_kafka(lab: Lab, is_cluster: bool = False) -> Broker:
    """Returns the Kafka that all benchmarks share. It has served enough to have compiled its hot code."""
    count = 3 if is_cluster else 1

    @contextlib.contextmanager
    def start() -> Iterator[Broker]:
        # The other kind of Kafka would take CPU time, even while it is idle.
        lab.servers.close()
        with new_kafka(lab, count, REPLICATED if is_cluster else "") as (kafka, *_):
            metadata = kafka.admin_client.list_topics
            until("all brokers are registered", lambda: len(metadata(timeout=PATIENCE_SECONDS).brokers) == count)
            kafka.bench("consume", lab.size(500_000, 1000))
            kafka.bench(
                "produce", lab.size(300_000, 1000), "--size", 100, "--batch-bytes", 4096, "--transaction-ms", 20
            )
            kafka.settle()
            yield kafka

    return lab.servers.get(f"{count} Kafka", start)
