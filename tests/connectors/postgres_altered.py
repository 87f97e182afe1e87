"""builtin:postgres-changes and the statements that change rows without events. Records are compared with the tables."""

import re
import subprocess

from captured import Captured, Row, parse
from checks import IS_GATE, equal, eventually, not_in_gate, run_tests, until_at_least
from node import Node
from servers import Postgres

# Each statement, and the number of rows that the source must read again after it. `#` is a table with the rows 1 to 3.
PLAIN_CASES = {
    "ALTER TABLE # ADD more int DEFAULT 7": 3,
    "ALTER TABLE # ADD more uuid DEFAULT gen_random_uuid()": 3,
    "ALTER TABLE # ADD more int DEFAULT 7; ALTER TABLE # ALTER more DROP DEFAULT; VACUUM FULL #": 3,
    "ALTER TABLE # ALTER n TYPE numeric(9, 2) USING n * 1.5": 3,
    "ALTER TABLE # ALTER n TYPE int USING -n": 3,
    "ALTER TABLE # ALTER id TYPE bigint": 3,
    "ALTER TABLE # ALTER id TYPE bigint USING 4 - id": 3,
    "UPDATE # SET id = 9 WHERE id = 1; DELETE FROM # WHERE id = 2; ALTER TABLE # ALTER id TYPE bigint": 2,
    "ALTER TABLE # RENAME n TO amount": 3,
    "ALTER TABLE # DROP n; ALTER TABLE # ADD n int": 3,
    "ALTER TYPE #_mood RENAME VALUE 'fine' TO 'good'": 3,
    "ALTER TYPE #_mood ADD VALUE 'good'": 0,
    "ALTER TABLE # ADD more int; UPDATE # SET more = 1 WHERE id = 1": 0,
    "ALTER TABLE # ALTER n SET DEFAULT 5; CREATE INDEX ON # (n)": 0,
    "VACUUM FULL #; CLUSTER # USING #_pkey": 0,
    "TRUNCATE #; INSERT INTO # VALUES (4)": 0,
}
# Here, `#_low` has the rows 1 and 2, `#_high` has the row 11, and `#_empty` has none.
ATTACH = "ALTER TABLE # ATTACH PARTITION #_new FOR VALUES FROM (30) TO (40)"
CREATE = "CREATE TABLE #_new PARTITION OF # FOR VALUES FROM (30) TO (40)"
PARTITIONED_CASES = {
    f"CREATE TABLE #_new (LIKE #); INSERT INTO #_new VALUES (31), (32); {ATTACH}; UPDATE # SET n = 2 WHERE id = 31": 2,
    f"BEGIN; CREATE TABLE #_new (LIKE #); INSERT INTO #_new VALUES (31); {ATTACH}; COMMIT": 1,
    "ALTER TABLE # ADD more text DEFAULT 'x'": 3,
    f"{CREATE}; INSERT INTO # VALUES (31)": 0,
    "DROP TABLE #_empty": 0,
    "UPDATE # SET n = 2 WHERE id = 1; VACUUM FULL #": 0,
    "TRUNCATE #; INSERT INTO # VALUES (3); DROP TABLE #_high": 0,
    "BEGIN; TRUNCATE #; INSERT INTO # VALUES (3); COMMIT; UPDATE # SET n = 2": 0,
    f"BEGIN; {CREATE}; INSERT INTO # VALUES (31); COMMIT; UPDATE # SET n = 2": 0,
    "ALTER TABLE # ALTER n TYPE bigint USING n + 1": 3,
    "UPDATE #_low SET n = 2; VACUUM FULL #": 2,
    "BEGIN; ALTER TABLE #_empty SET UNLOGGED; INSERT INTO # VALUES (21); ALTER TABLE #_empty SET LOGGED; COMMIT": 1,
}
# These leave rows in the topic that the table lacks.
STALE_CASES = {
    "TRUNCATE #_low; INSERT INTO # VALUES (3)": "_low was truncated",
    "DROP TABLE #_low": "a partition was dropped or detached",
    "ALTER TABLE # DETACH PARTITION #_low": "a partition was dropped or detached",
    "ALTER TABLE # DETACH PARTITION #_low; DELETE FROM #_low WHERE id = 1; "
    "ALTER TABLE # ATTACH PARTITION #_low FOR VALUES FROM (0) TO (10)": "a partition was dropped or detached",
    "INSERT INTO # VALUES (21); TRUNCATE #_empty": "_empty was truncated",
    f"{CREATE}; INSERT INTO # VALUES (31); DROP TABLE #_new": "a partition was dropped or detached",
}
PLAIN = """CREATE TYPE #_mood AS ENUM ('fine'); CREATE TABLE # (id int PRIMARY KEY, n int, mood #_mood);
    INSERT INTO # SELECT n, n, 'fine' FROM generate_series(1, 3) n;"""
PARTITIONED = """CREATE TABLE # (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
    CREATE TABLE #_low PARTITION OF # FOR VALUES FROM (0) TO (10);
    CREATE TABLE #_high PARTITION OF # FOR VALUES FROM (10) TO (20);
    CREATE TABLE #_empty PARTITION OF # FOR VALUES FROM (20) TO (30); INSERT INTO # VALUES (1, 1), (2, 1), (11, 1);"""
ENUM_KEY = "CREATE TYPE #_mood AS ENUM ('fine'); CREATE TABLE # (id #_mood PRIMARY KEY); INSERT INTO # VALUES ('fine');"
NESTED = """CREATE TYPE #_mood AS ENUM ('fine'); CREATE DOMAIN #_moods AS #_mood[];
    CREATE TABLE # (id int PRIMARY KEY, moods #_moods); INSERT INTO # VALUES (1, '{fine}');"""
RENAME_VALUE = "ALTER TYPE #_mood RENAME VALUE 'fine' TO 'good'"
# These leave stale rows too, though the catalog looks as it does after harmless statements.
HIDDEN_CASES = [
    (PLAIN, "ALTER TABLE # ALTER id TYPE int USING id + 10"),
    (PLAIN, "ALTER TABLE # ALTER id TYPE bigint USING id + 10"),
    (PLAIN, "ALTER TABLE # ALTER id TYPE bigint USING id * 2 - 2"),
    (
        PLAIN,
        "BEGIN; ALTER TABLE # DROP CONSTRAINT #_pkey; INSERT INTO # VALUES (4); "
        "ALTER TABLE # ADD PRIMARY KEY (id); COMMIT",
    ),
    (ENUM_KEY, RENAME_VALUE),
    (PARTITIONED, "BEGIN; INSERT INTO # VALUES (21), (22); TRUNCATE #_empty; INSERT INTO # VALUES (21); COMMIT"),
    (PARTITIONED, "BEGIN; TRUNCATE #; INSERT INTO # VALUES (1); TRUNCATE #_low; INSERT INTO # VALUES (2); COMMIT"),
    (PARTITIONED, f"BEGIN; {CREATE}; INSERT INTO # VALUES (31); TRUNCATE #_new; INSERT INTO # VALUES (32); COMMIT"),
    (PARTITIONED, f"BEGIN; SAVEPOINT s; {CREATE}; INSERT INTO # VALUES (31); TRUNCATE #_new; COMMIT"),
]


def for_table(name: str, statements: str) -> str:
    return statements.replace("#", name) + ";"


def without_nulls(rows: list[Row]) -> list[Row]:
    return sorted(({name: value for name, value in row.items() if value is not None} for row in rows), key=repr)


def copy(shop: Captured, table: str) -> tuple[list[Row], int]:
    """Returns the rows that the records add up to, and the number of those that were read again."""
    rows: dict[str, Row] = {}
    again = 0
    for key, text in shop.records(table):
        value = parse(text)
        if not value:
            del rows[key]
        elif value["op"] == "t":
            rows.clear()
        elif value["op"] != "d":
            rows[key] = dict(sorted(value["after"].items()))
            again += value["source"]["snapshot"] == "incremental"
    return without_nulls(list(rows.values())), again


def stored(shop: Captured, table: str) -> list[Row]:
    return without_nulls([dict(sorted(row.items())) for row in shop.server.rows(f"TABLE {table}", shop.name)])


def await_judgement(shop: Captured) -> None:
    """Alters the table `last`. When its row has been read again, all earlier statements have had their effect."""
    shop.sql("ALTER TABLE last ADD more int DEFAULT 1")

    def is_read_again() -> bool:
        assert shop.status()["state"] != "failed", shop.status()["reason"]
        return bool(copy(shop, "last")[1])

    eventually(is_read_again, "the source finds the new column")
    shop.catch_up()


def alter(node: Node, server: Postgres, cases: list[tuple[str, str, int]], is_paused: bool, **config: str) -> None:
    """Gives each case a table of its own in one source. A case has a schema, statements and a number of rows."""
    tables = {f"t{at}": case for at, case in enumerate(cases)}
    schema = "".join(for_table(name, case[0]) for name, case in tables.items()) + for_table("last", PLAIN)
    with Captured(node, server, schema) as shop:
        shop.start(*tables, "last", **config)
        if is_paused:
            shop.pause()
        shop.sql("".join(for_table(name, case[1]) for name, case in tables.items()))
        if is_paused:
            shop.command("resume")
        await_judgement(shop)
        for name, (_, statements, again) in tables.items():
            rows, found = copy(shop, name)
            equal((statements, stored(shop, name)), (statements, rows))
            # A running source may see each statement by itself, and read rows more than once.
            if is_paused:
                equal((statements, again), (statements, found))


def all_cases() -> list[tuple[str, str, int]]:
    plain = [(PLAIN, *case) for case in PLAIN_CASES.items()]
    plain.append((NESTED, RENAME_VALUE, 1))
    return plain + [(PARTITIONED, *case) for case in PARTITIONED_CASES.items()]


@not_in_gate
def test_rows_are_read_again_after_a_pause(node: Node, server: Postgres) -> None:
    alter(node, server, all_cases(), is_paused=True)


@not_in_gate
def test_rows_are_read_again_by_a_running_source(node: Node, server: Postgres) -> None:
    alter(node, server, all_cases(), is_paused=False)


@not_in_gate
def test_reload_removes_stale_rows(node: Node, server: Postgres) -> None:
    cases = [(PARTITIONED, statements, 0) for statements in STALE_CASES]
    cases += [(*case, 0) for case in HIDDEN_CASES]
    for is_paused in [True, False]:
        alter(node, server, cases, is_paused, on_stale_rows="reload")


def test_stale_rows_stop_the_source(node: Node, server: Postgres) -> None:
    """Each of the two remedies that the reason names lets it go on."""
    for at, (statements, reason) in enumerate(list(STALE_CASES.items())[: 1 if IS_GATE else None]):
        with Captured(node, server, for_table("parts", PARTITIONED)) as shop:
            shop.start("parts")
            shop.sql(for_table("parts", statements))
            shop.stops(reason)
            remedy = ["reload", "skip"][at % 2]
            assert f"`on_stale_rows: {remedy}`" in shop.status()["reason"]
            shop.apply("parts", on_stale_rows=remedy)
            eventually(lambda shop=shop: shop.status()["state"] != "failed", "the source runs again")
            if remedy == "reload":
                eventually(lambda shop=shop: copy(shop, "parts")[0] == stored(shop, "parts"), "the copy is equal")
            else:
                warning = re.compile(
                    rf"\b{shop.name}\b.*rows stay in the topic|rows stay in the topic.*\b{shop.name}\b"
                )
                eventually(lambda warning=warning: warning.search(node.log()), "the log has a warning")
                shop.catch_up()


@not_in_gate
def test_a_truncate_by_an_older_transaction(node: Node, server: Postgres) -> None:
    """Without a snapshot, the source has no checksum of the keys."""
    for snapshot in [True, False]:
        with Captured(node, server, for_table("parts", PARTITIONED)) as shop:
            shop.start("parts", snapshot=snapshot)
            with subprocess.Popen(
                [*server.client("psql"), "-Xq", shop.name], stdin=subprocess.PIPE, text=True
            ) as older:
                print("BEGIN; INSERT INTO marks DEFAULT VALUES;", file=older.stdin, flush=True)
                begun = "SELECT 1 FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND state LIKE 'idle in%'"
                eventually(lambda begun=begun: server.sql(begun), "the older transaction begins")
                shop.sql("INSERT INTO parts VALUES (21)")
                older.communicate("TRUNCATE parts_empty; INSERT INTO parts VALUES (22); COMMIT;")
            shop.stops("parts_empty was truncated")


@not_in_gate
def test_an_altered_composite_type(node: Node, server: Postgres) -> None:
    schema = """CREATE TYPE pair AS (a int, b int); CREATE TABLE items (id int PRIMARY KEY, pairs pair[]);
        INSERT INTO items VALUES (1, '{"(1,2)"}')"""
    with Captured(node, server, schema) as shop:
        shop.start("items")
        shop.sql("ALTER TYPE pair DROP ATTRIBUTE a, ADD ATTRIBUTE c int")
        eventually(lambda: copy(shop, "items") == ([{"id": 1, "pairs": ["(2,)"]}], 1), "the row is read again")


@not_in_gate
def test_kills_while_rows_are_read_again(node: Node, server: Postgres) -> None:
    rows = 60_000
    schema = f"""CREATE TABLE items (id int PRIMARY KEY, n int, body text);
        INSERT INTO items SELECT n, 0, repeat('x', 700) FROM generate_series(1, {rows}) n"""
    with Captured(node, server, schema) as shop:
        shop.start("items")
        shop.sql("ALTER TABLE items ADD more int DEFAULT 7")
        until_at_least(lambda: shop.status()["records_out"], rows + 1, "rows are read again")
        node.kill()
        shop.sql("UPDATE items SET n = 1 WHERE id % 97 = 0; DELETE FROM items WHERE id % 89 = 0")
        server.kill()
        server.start()
        node.start()
        shop.catch_up()
        equal(stored(shop, "items"), copy(shop, "items")[0])


def main() -> None:
    tests = [
        test_rows_are_read_again_after_a_pause,
        test_stale_rows_stop_the_source,
        test_rows_are_read_again_by_a_running_source,
        test_reload_removes_stale_rows,
        test_a_truncate_by_an_older_transaction,
        test_an_altered_composite_type,
        test_kills_while_rows_are_read_again,
    ]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
