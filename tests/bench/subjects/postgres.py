"""The PostgreSQL sink beside COPY."""

import contextlib
import time
from collections.abc import Iterator

from frame.lab import Lab, require, until
from frame.model import OURS, Benchmark, Figures, Quantity, simple_side
from frame.postgres import RATE, ROWS, TOPIC, Postgres, connected_node, database, pipeline, row_count

COPY = "COPY"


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
