"""The PostgreSQL server that the benchmarks of capture and sink share, and a node that can connect to it."""

import contextlib
import json
import sys
from collections.abc import Iterator
from typing import Any

from frame.lab import ROOT, Lab
from frame.node import Node, new_node

sys.path.append(str(ROOT / "tests/connectors"))
from servers import Postgres as Postgres

ROWS = 1_000_000
TRANSACTION_ROWS = 100
TOPIC = "shop.public.orders"
RATE = "rows/s"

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


def row_count(lab: Lab) -> int:
    return lab.size(ROWS, 50_000)


def database(lab: Lab, rows: int | None = None) -> Postgres:
    """Returns the server of all sides. Its slot `backlog` is before the rows of `orders`."""

    @contextlib.contextmanager
    def start() -> Iterator[Postgres]:
        with Postgres(max_wal_size="4GB") as server:
            server.sql(LOAD.format(rows=rows or row_count(lab), step=TRANSACTION_ROWS))
            yield server

    return lab.inputs.get("postgres", start)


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
