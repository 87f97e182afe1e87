"""Runs examples/postgres under load and kills. Afterwards the table, its copy and the Parquet files must be equal."""

import random
import subprocess
from pathlib import Path
from typing import Any

import duckdb

from checks import IS_GATE, equal, eventually, run_tests
from node import Node
from object_store import Store
from servers import Postgres

EXAMPLE = Path(__file__).parents[2] / "examples/postgres"
KILLS = 3 if IS_GATE else 20


def stages(node: Node) -> dict[str, Any]:
    found = {stage["stage"]: stage for stage in node.status()["stages"]}
    equal([], [stage["reason"] for stage in found.values() if stage["state"] == "failed"])
    return found


def kill_under_load(node: Node, server: Postgres, victim: Node | Postgres) -> None:
    """Kills while changes are on their way to the copy."""
    options = ["-n", "-f", str(EXAMPLE / "load.sql"), "-c", "2", "-R", "300", "-T", "600", "postgres"]
    command = [*server.client("pgbench"), *options]
    newest = "SELECT count(*) FROM customers_copy WHERE changed > '{}'".format(server.sql("SELECT now()"))
    goal = random.randint(1, 200)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as load:
        try:
            eventually(lambda: int(server.sql(newest)) >= goal or not stages(node), "changes reach the copy")
            victim.kill()
        except AssertionError:
            print(f"pgbench: exit code {load.poll()}", node.run("status"), node.log()[-5000:], sep="\n")
            raise
        finally:
            load.kill()
    victim.start()


def archive(store: Store) -> list[str]:
    """Returns the current rows of the files. Fails if they have a change twice."""
    directory = store.download("customers")
    if not any(directory.rglob("*.parquet")):
        return []
    files = duckdb.connect()
    files.execute(f"CREATE VIEW changes AS FROM '{directory}/**/*.parquet'")
    equal([], files.sql("SELECT id, lsn, step FROM changes GROUP BY ALL HAVING count(*) > 1").fetchall())
    current = (EXAMPLE / "current.sql").read_text()
    rows = files.sql(f"SELECT id, email, balance, epoch_us(changed) FROM ({current}) ORDER BY id").fetchall()
    return ["|".join(map(str, row)) for row in rows]


def check_example(node: Node, server: Postgres, store: Store, pipeline: Path, kills: int) -> None:
    node.secret("shop-password", server.PASSWORD)
    node.secret("lake-key", store.SECRET_KEY)
    server.sql((EXAMPLE / "schema.sql").read_text())
    variables = {"PORT": server.port, "DATABASE": "postgres", "DATABASE_USER": "postgres", "ROLL": "1s"}
    variables |= {"STORE": store.endpoint, "ACCESS_KEY": store.ACCESS_KEY}
    node.run("apply", str(pipeline), *(f"--set={name}={value}" for name, value in variables.items()))
    for turn in range(kills):
        kill_under_load(node, server, server if turn % 2 else node)

    def rows(table: str, email: str) -> list[str]:
        columns = f"id, {email}, balance, (extract(epoch FROM changed) * 1000000)::bigint"
        return server.sql(f"SELECT {columns} FROM {table} ORDER BY id").split("\n")

    sessions = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgbench'"
    eventually(lambda: not server.sql(sessions), "the load has ended")
    masked = rows("customers", "'***'")
    try:
        eventually(lambda: stages(node) and rows("customers_copy", "email") == masked, "the copy is equal")
    except AssertionError:
        different = sorted(set(rows("customers_copy", "email")) ^ set(masked))
        print(len(different), "rows differ:", different[:10], node.run("status"), node.log()[-5000:], sep="\n")
        raise
    eventually(lambda: stages(node) and archive(store) == masked, "the files are equal")


def test_table_copy_and_files_are_equal_after_kills(node: Node, server: Postgres, store: Store) -> None:
    check_example(node, server, store, EXAMPLE / "pipeline.yaml", KILLS)


def main() -> None:
    with Postgres() as server, Store() as store, Node() as node:
        run_tests([test_table_copy_and_files_are_equal_after_kills], node, server, store)


if __name__ == "__main__":
    main()
