"""The PostgreSQL sink beside COPY."""

import contextlib
import time
from collections.abc import Iterator

from confluent_kafka import ConsumerGroupTopicPartitions

from frame.broker import PARTITIONS
from frame.lab import Lab, require, until
from frame.model import OURS, Benchmark, Figures, Quantity, simple_side
from frame.node import Node
from frame.postgres import RATE, ROWS, TOPIC, Postgres, connected_node, database, pipeline, row_count

COPY = "COPY"
GROUP = "write"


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


def committed(node: Node) -> int:
    """Returns the number of records that the sink's group has committed. The database has committed them before."""
    answer = node.admin_client.list_consumer_group_offsets([ConsumerGroupTopicPartitions(GROUP)])
    return sum(max(found.offset, 0) for found in answer[GROUP].result().topic_partitions)


def our_sink(lab: Lab) -> Figures:
    server, rows = database(lab), row_count(lab)
    sinks = {"write": {"plugin": "postgres", "from": TOPIC, "group": GROUP}}
    with empty_copy(server), connected_node(lab) as node:
        # The plugin is compiled before the time begins.
        node.apply(pipeline(server, "builtin:postgres", {"table": "copied"}, sinks=sinks))
        until("the sink runs", lambda: node.control("status")["stages"][0]["state"] == "running")
        node.control("pipeline", "pause", "shop")
        until("the sink is paused", lambda: node.control("status")["stages"][0]["state"] == "paused")
        lines = server.sql("SELECT to_json(orders) FROM orders ORDER BY id").split("\n")
        node.fill(TOPIC, ((None, line.encode(), 0) for line in lines))
        node.process.settle()
        require(committed(node) == 0, "the sink has begun before the time")
        started = time.monotonic()
        node.control("pipeline", "resume", "shop")
        until("all rows are committed", lambda: committed(node) == rows, 0.02)
        return {RATE: rows / (time.monotonic() - started)}


def copy(lab: Lab) -> Figures:
    server = database(lab)
    with empty_copy(server), lab.directory() as directory:
        server.sql(f"\\copy (TABLE orders ORDER BY id) TO '{directory}/rows'")
        started = time.monotonic()
        server.sql(f"\\copy copied FROM '{directory}/rows'")
        return {RATE: row_count(lab) / (time.monotonic() - started)}


SINK = Benchmark(
    "postgres",
    "Writing to PostgreSQL",
    f"""
`builtin:postgres` inserts {ROWS:,} JSON records of 7 fields into an empty table with a primary key, exactly once. One
task reads them from {PARTITIONS} partitions. The time begins before the paused pipeline is resumed, and ends when the
group has committed the last offset. `psql` copies the same rows from a file in one transaction, sorted by their key.
**Check:** the table is equal to the one that the rows came from.
""",
    (simple_side(OURS, our_sink), simple_side(COPY, copy)),
    (Quantity("throughput vs COPY", (OURS, RATE), (COPY, RATE), unit="%", at_least=50, is_headline=True),),
)
