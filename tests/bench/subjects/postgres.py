"""The capture of PostgreSQL's changes beside Debezium, and the sink beside COPY."""

import contextlib
import json
import sys
import time
from collections.abc import Iterator
from typing import Any

from frame.broker import PARTITIONS, Broker
from frame.checks import decoded
from frame.java import STREAMS, fetched
from frame.kafka import topics_removed, warm_kafka
from frame.lab import ROOT, Lab, require, until
from frame.model import OURS, Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_node
from frame.process import Process, free_ports, running

sys.path.append(str(ROOT / "tests/connectors"))
from servers import Postgres

ROWS = 1_000_000
TRANSACTION_ROWS = 100
TOPIC = "shop.public.orders"
DEBEZIUM = "Debezium"
COPY = "COPY"
RATE = "rows/s"
MEMORY = "peak MB"

LOAD = """
CREATE TABLE orders (id bigint PRIMARY KEY, customer int, total numeric(12, 2), is_paid boolean, at timestamptz,
    email text, note text);
CREATE PUBLICATION shop FOR TABLE orders;
SELECT pg_create_logical_replication_slot('backlog', 'pgoutput');
SET synchronous_commit = off;
DO $$ BEGIN FOR low IN 1..{rows} BY {step} LOOP
    INSERT INTO orders SELECT n, n % 9973, n % 100000 / 100.0, n % 3 = 0, to_timestamp(1.7e9 + n),
        'customer' || n % 9973 || '@example.com', md5(n::text) || md5((-n)::text)
        FROM generate_series(low, low + {step} - 1) n;
    COMMIT;
END LOOP; END $$;
VACUUM ANALYZE orders;
CHECKPOINT;
"""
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
    return lab.size(ROWS, 50_000)


def database(lab: Lab) -> Postgres:
    """Returns the server of all sides. Its slot `backlog` is before the rows of `orders`."""

    @contextlib.contextmanager
    def start() -> Iterator[Postgres]:
        with Postgres(max_wal_size="4GB") as server:
            server.sql(LOAD.format(rows=row_count(lab), step=TRANSACTION_ROWS))
            yield server

    return lab.inputs.get("postgres", start)


@contextlib.contextmanager
def backlog(server: Postgres) -> Iterator[None]:
    server.sql("SELECT pg_copy_logical_replication_slot('backlog', 'round')")
    yield
    until("the slot is released", lambda: not server.sql("SELECT 1 FROM pg_replication_slots WHERE active"))
    server.sql("SELECT pg_drop_replication_slot('round')")


@contextlib.contextmanager
def connected_node(lab: Lab) -> Iterator[Node]:
    with lab.directory() as secrets:
        (secrets / "postgres").touch(mode=0o600)
        (secrets / "postgres").write_text(Postgres.PASSWORD)
        with new_node(lab, env={"MILLSTREAM_CONFIG_PLUGIN_SECRETS_DIR": str(secrets)}) as node:
            node.create(TOPIC)
            yield node


def pipeline(server: Postgres, plugin: str, config: dict[str, Any], **parts: Any) -> str:
    used = {"file": plugin, "config": config | {"connection": server.connection()}, "grants": server.grants()}
    return json.dumps({"pipeline": "shop", "plugins": {"postgres": used}} | parts)


def capture_figures(broker: Broker, process: Process, server: Postgres, rows: int) -> Figures:
    """Measures from the first tenth of the rows on, and then compares the topic with the table."""
    samples: list[tuple[float, int]] = []

    def is_done() -> bool:
        process.require_running()
        count = sum(broker.ends(TOPIC))
        if count >= rows / 10:
            samples.append((time.monotonic(), count))
        return count >= rows

    until("all changes are in the topic", is_done, 0.02, 600)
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
    server = database(lab)
    config = {"tables": ["orders"], "slot": "round", "publication": "shop", "snapshot": False}
    sources = {"capture": {"plugin": "postgres", "to": TOPIC}}
    with backlog(server), connected_node(lab) as node:
        node.apply(pipeline(server, "builtin:postgres-changes", config, sources=sources))
        return capture_figures(node, node.process, server, row_count(lab))


def debezium(lab: Lab) -> Figures:
    server, kafka, jars = database(lab), warm_kafka(lab), fetched(STREAMS / "debezium/pom.xml")
    with backlog(server), topics_removed(kafka), lab.directory() as directory:
        kafka.create(TOPIC)
        worker, connector = directory / "worker.properties", directory / "connector.properties"
        worker.write_text(WORKER.format(kafka=kafka.address, port=free_ports(1)[0], directory=directory))
        connector.write_text(CONNECTOR.format(port=server.port, password=server.PASSWORD))
        options = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{jars}/*"]
        command = [*CONNECT, *options, "org.apache.kafka.connect.cli.ConnectStandalone", worker, connector]
        with running(command, directory / "connect.log") as process:
            return capture_figures(kafka, process, server, row_count(lab))


@contextlib.contextmanager
def empty_copy(server: Postgres) -> Iterator[None]:
    """Creates the table `copied`, and afterwards checks that it is equal to `orders`."""
    server.sql("CREATE TABLE copied (LIKE orders INCLUDING ALL); CHECKPOINT")
    yield
    different = server.sql(
        "SELECT count(*) FROM orders FULL JOIN copied USING (id) WHERE orders IS DISTINCT FROM copied"
    )
    require(different == "0", f"{different} rows of the copy differ")
    server.sql("DROP TABLE copied")


def our_sink(lab: Lab) -> Figures:
    server, rows = database(lab), row_count(lab)
    sinks = {"write": {"plugin": "postgres", "from": TOPIC}}
    with empty_copy(server), connected_node(lab) as node:
        lines = server.sql("SELECT to_json(orders) FROM orders").split("\n")
        node.fill(TOPIC, ((None, line.encode(), 0) for line in lines))
        node.process.settle()
        node.apply(pipeline(server, "builtin:postgres", {"table": "copied"}, sinks=sinks))
        started = time.monotonic()

        def is_done() -> bool:
            stage = node.control("status")["stages"][0]
            require(stage["state"] != "failed", str(stage.get("reason")))
            return bool(stage["records_in"] >= rows and not stage["records_uncommitted"])

        until("all rows are committed", is_done, 0.1)
        return {RATE: rows / (time.monotonic() - started)}


def copy(lab: Lab) -> Figures:
    server = database(lab)
    with empty_copy(server), lab.directory() as directory:
        server.sql(f"\\copy orders TO '{directory}/rows'")
        started = time.monotonic()
        server.sql(f"\\copy copied FROM '{directory}/rows'")
        return {RATE: row_count(lab) / (time.monotonic() - started)}


CAPTURE = Benchmark(
    "postgres-changes",
    "Capturing PostgreSQL",
    f"""
A replication slot has a backlog of {ROWS:,} inserts of 7 columns, in transactions of {TRANSACTION_ROWS} rows. Each side
reads a copy of that slot, and writes Debezium's envelope as JSON to {PARTITIONS} partitions. Millstream delivers
exactly once. Debezium 3.7.1 runs in a standalone Kafka Connect, writes to Apache Kafka, and delivers at least once. The
time begins after the first tenth of the rows. The memory is that of the whole node, and that of Connect without Kafka.
**Check:** the topic has the id and the note of each row once.
""",
    (simple_side(OURS, our_capture), simple_side(DEBEZIUM, debezium, needs_kafka=True)),
    (
        Quantity("Rate of capture, beside Debezium", (OURS, RATE), (DEBEZIUM, RATE), at_least=2),
        Quantity("Memory for capture, beside Debezium", (OURS, MEMORY), (DEBEZIUM, MEMORY), unit="%", at_most=20),
    ),
)

SINK = Benchmark(
    "postgres",
    "Writing to PostgreSQL",
    f"""
`builtin:postgres` inserts {ROWS:,} JSON records of 7 fields into an empty table with a primary key, exactly once. The
time begins when the pipeline is applied. `psql` copies the same rows from a file in one transaction.
**Check:** the table is equal to the one that the rows came from.
""",
    (simple_side(OURS, our_sink), simple_side(COPY, copy)),
    (Quantity("Rate of the PostgreSQL sink, beside COPY", (OURS, RATE), (COPY, RATE), unit="%", at_least=50),),
)
