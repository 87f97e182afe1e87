"""The events and queries of examples/nexmark, and the same in PostgreSQL. The benchmarks use this, too."""

import csv
import re
import sys
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

import yaml

from servers import Postgres

FILE = Path(__file__).resolve().parents[2] / "examples/nexmark/pipeline.yaml"
sys.path.append(str(FILE.parent))
import generate  # noqa: E402

PIPELINE = yaml.safe_load(FILE.read_text())
COLUMNS: dict[str, str] = {topic: PIPELINE["topics"][topic]["columns"] for topic in generate.TOPICS}

# Each window function as a subquery. A table `arrived_TOPIC` also has the hidden column `_timestamp`.
WINDOWS = {
    r"tumble\((\w+), (\w+), (interval '.+?')\)": r"""(
        SELECT *, window_start + \3 AS window_end FROM arrived_\1, date_bin(\3, \2, 'epoch') window_start)""",
    r"hop\((\w+), (\w+), (interval '.+?'), (interval '.+?')\)": r"""(
        SELECT *, window_end - \4 AS window_start
        FROM arrived_\1, generate_series(date_bin(\3, \2, 'epoch') + \4, \2, -\3) window_end WHERE window_end > \2)""",
    r"session\((\w+), (\w+), (interval '.+?'), (\w+)\)": r"""(
        WITH paused AS (SELECT *, \2 - lag(\2) OVER (PARTITION BY \4 ORDER BY \2) AS pause FROM arrived_\1),
        numbered AS (SELECT *, count(*) FILTER (WHERE pause >= \3) OVER (PARTITION BY \4 ORDER BY \2) AS n FROM paused)
        SELECT *, min(\2) OVER same AS window_start, max(\2) OVER same + \3 AS window_end
        FROM numbered WINDOW same AS (PARTITION BY \4, n))""",
}


def new_server() -> Postgres:
    return Postgres(timezone="UTC", jit="off", work_mem="256MB")


def load(server: Postgres, events: Iterable[generate.Event]) -> None:
    with ExitStack() as stack:
        files = {topic: stack.enter_context(tempfile.NamedTemporaryFile("w", encoding="utf-8")) for topic in COLUMNS}
        writers = {topic: csv.writer(file) for topic, file in files.items()}
        for event in events:
            writers[event.topic].writerow([*event.row.values(), generate.timestamp(event.arrival_ms)])
        for topic, columns in COLUMNS.items():
            files[topic].flush()
            names = ", ".join(column.split()[0] for column in columns.split(","))
            server.sql(f"""
                CREATE UNLOGGED TABLE arrived_{topic} ({columns}, _timestamp timestamptz);
                CREATE VIEW {topic} AS SELECT {names} FROM arrived_{topic};
                \\copy arrived_{topic} FROM '{files[topic].name}' CSV
                ANALYZE arrived_{topic};""")
    server.sql("CREATE INDEX ON arrived_side (id)")


def for_postgres(query: str) -> str:
    """Returns a statement that gives each row of a stage's query as JSON, with `Z` for the zone UTC."""
    for call, subquery in WINDOWS.items():
        query = re.sub(call, subquery, query)
    return f"""SELECT replace(to_json(found)::text, '+00:00"', 'Z"') FROM ({query}) found"""
