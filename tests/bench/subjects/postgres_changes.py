"""The capture of PostgreSQL's changes beside Debezium."""

import contextlib
import time
from collections.abc import Iterator

from frame.broker import PARTITIONS, Broker
from frame.checks import decoded
from frame.java import STREAMS, fetched
from frame.kafka import topics_removed, warm_kafka
from frame.lab import Lab, require, until
from frame.model import OURS, Benchmark, Figures, Quantity, simple_side
from frame.postgres import RATE, TOPIC, TRANSACTION_ROWS, Postgres, connected_node, database, pipeline
from frame.process import Process, free_ports, running

ROWS = 600_000
DEBEZIUM = "Debezium"
MEMORY = "peak MB"

# Beside the defaults: JSON without schemas, as Millstream writes it, and larger batches.
WORKER = """
bootstrap.servers={kafka}
listeners=http://127.0.0.1:{port}
offset.storage.file.filename={directory}/offsets
plugin.discovery=service_load
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
key.converter.schemas.enable=false
value.converter.schemas.enable=false
producer.batch.size=262144
producer.linger.ms=50
"""
CONNECTOR = """
name=shop
connector.class=io.debezium.connector.postgresql.PostgresConnector
database.hostname=127.0.0.1
database.port={port}
database.dbname=postgres
database.user=postgres
database.password={password}
database.sslmode=disable
topic.prefix=shop
plugin.name=pgoutput
slot.name=round
publication.name=shop
publication.autocreate.mode=disabled
table.include.list=public.orders
snapshot.mode=no_data
max.batch.size=8192
max.queue.size=32768
poll.interval.ms=20
"""
# The options of Kafka Connect's own start script.
CONNECT = ("java", "-Xms256m", "-Xmx2g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20")


def row_count(lab: Lab) -> int:
    return lab.size(ROWS, 100_000)


@contextlib.contextmanager
def backlog(server: Postgres) -> Iterator[None]:
    server.sql("SELECT pg_copy_logical_replication_slot('backlog', 'round')")
    yield
    until("the slot is released", lambda: not server.sql("SELECT 1 FROM pg_replication_slots WHERE active"))
    server.sql("SELECT pg_drop_replication_slot('round')")


def capture_figures(broker: Broker, process: Process, server: Postgres, rows: int) -> Figures:
    """Measures from the first tenth of the rows on, and then compares the topic with the table."""
    samples: list[tuple[float, int]] = []

    def is_done() -> bool:
        process.require_running()
        count = sum(broker.ends(TOPIC))
        if count >= rows / 10:
            samples.append((time.monotonic(), count))
        return count >= rows

    until("all changes are in the topic", is_done, 0.05, 600)
    require(len(samples) > 1, "the capture was too short to be measured")
    (started, first), (ended, last) = samples[0], samples[-1]
    figures = {RATE: (last - first) / (ended - started), MEMORY: process.peak_megabytes()}
    # Offsets also count the markers of transactions, so a few rows may still be on their way.
    process.settle()
    found = sorted((value["after"]["id"], value["after"]["note"]) for _, value in decoded(broker.read(TOPIC)))
    stored = server.sql("SELECT id, note FROM orders ORDER BY id").split("\n")
    require([f"{number}|{note}" for number, note in found] == stored, "the topic does not have each row once")
    return figures


def our_capture(lab: Lab) -> Figures:
    server = database(lab, row_count(lab))
    config = {"tables": ["orders"], "slot": "round", "publication": "shop", "snapshot": False}
    sources = {"capture": {"plugin": "postgres", "to": TOPIC}}
    with backlog(server), connected_node(lab) as node:
        node.apply(pipeline(server, "builtin:postgres-changes", config, sources=sources))
        return capture_figures(node, node.process, server, row_count(lab))


def debezium(lab: Lab) -> Figures:
    server, kafka, jars = database(lab, row_count(lab)), warm_kafka(lab), fetched(STREAMS / "debezium/pom.xml")
    with backlog(server), topics_removed(kafka), lab.directory() as directory:
        kafka.create(TOPIC)
        worker, connector = directory / "worker.properties", directory / "connector.properties"
        worker.write_text(WORKER.format(kafka=kafka.address, port=free_ports(1)[0], directory=directory))
        connector.write_text(CONNECTOR.format(port=server.port, password=server.PASSWORD))
        options = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{jars}/*"]
        command = [*CONNECT, *options, "org.apache.kafka.connect.cli.ConnectStandalone", worker, connector]
        with running(command, directory / "connect.log") as process:
            return capture_figures(kafka, process, server, row_count(lab))


CAPTURE = Benchmark(
    "postgres-changes",
    "Capturing PostgreSQL",
    f"""
A replication slot has a backlog of {ROWS:,} inserts of 7 columns, in transactions of {TRANSACTION_ROWS} rows. Each side
reads a copy of that slot, and writes Debezium's envelope as JSON to {PARTITIONS} partitions. Millstream delivers
exactly once. Debezium 3.7.1 runs in a standalone Kafka Connect, writes to Apache Kafka, and delivers at least once. The
time begins after the first tenth of the rows, and includes some of the JVM's warm-up. The memory is the peak of the
whole node, and that of Connect without Kafka, with Connect's default limit of 2 GB for its heap.
**Check:** the topic has the id and the note of each row once.
""",
    (simple_side(OURS, our_capture), simple_side(DEBEZIUM, debezium, needs_kafka=True)),
    (
        Quantity("throughput vs Debezium", (OURS, RATE), (DEBEZIUM, RATE), at_least=2, is_headline=True),
        Quantity("memory vs Debezium", (OURS, MEMORY), (DEBEZIUM, MEMORY), unit="%", at_most=20),
    ),
)
