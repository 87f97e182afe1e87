"""A secured node beside a secured Kafka."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from frame.broker import Broker
from frame.kafka import new_kafka
from frame.lab import Lab
from frame.model import KAFKA, OURS, Benchmark, Figures, Quantity, Run, Side
from frame.node import ANY_PORTS, Node, node_in
from subjects.delay import percentiles
from subjects.produce import SPEED, throughput

RECORDS = 300_000
KAFKA_SETTINGS = """
listener.security.protocol.map=CLIENTS:SASL_SSL,CONTROLLER:PLAINTEXT
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.clients.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \\
    required username="admin" password="{password}";
ssl.keystore.type=PEM
ssl.keystore.location={security}/broker.pem
ssl.truststore.type=PEM
ssl.truststore.location={security}/authorities.pem
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:ANONYMOUS
"""


@dataclass(frozen=True)
class Secured:
    node: Node
    password: str
    client_config: Path


@contextlib.contextmanager
def secured_node(lab: Lab) -> Iterator[Secured]:
    with lab.directory() as directory:
        password_file, client_config = directory / "password", directory / "client.conf"
        with node_in(lab, directory, [*ANY_PORTS, "--secure", "--password-file", password_file]) as node:
            password = password_file.read_text().strip()
            template = (node.data / "security/kcat.conf").read_text()
            client_config.write_text(template.replace("=PASSWORD", f"={password}"))
            yield Secured(node, password, client_config)


def warmed_up(broker: Broker, client_config: Path) -> Run:
    def run() -> Figures:
        size, login = broker.lab.size, ("--client-config", client_config)
        figures = throughput(broker, "produce", size(RECORDS, 2000), *login)
        broker.process.settle()
        return figures | percentiles(broker.bench("latency", size(50_000, 2000), "--rate", 10_000, *login))

    run()
    return run


@contextlib.contextmanager
def on_node(lab: Lab) -> Iterator[Run]:
    with secured_node(lab) as secured:
        yield warmed_up(secured.node, secured.client_config)


@contextlib.contextmanager
def on_kafka(lab: Lab) -> Iterator[Run]:
    # This node only makes the certificate and the password.
    with secured_node(lab) as secured:
        secured.node.process.stop()
        settings = KAFKA_SETTINGS.format(password=secured.password, security=secured.node.data / "security")
        user = ("--add-scram", f"SCRAM-SHA-512=[name=admin,password={secured.password}]")
        with new_kafka(lab, 1, settings, user) as (kafka,):
            yield warmed_up(kafka, secured.client_config)


BENCHMARK = Benchmark(
    "tls",
    "TLS",
    f"""
Both brokers use SASL_SSL with SCRAM-SHA-512, an authorizer, and the same kind of certificate. After a run to warm up,
`millstream bench` produces {RECORDS:,} records, and measures the [latency](#latency) with a linger of 5 ms.
**Check:** all records are acknowledged, and the consumer gets as many as were sent to it.
""",
    (Side(OURS, on_node), Side(KAFKA, on_kafka, needs_kafka=True)),
    (Quantity("produce with TLS vs Kafka that does not sync", (OURS, SPEED), (KAFKA, SPEED)),),
    "more",
)
