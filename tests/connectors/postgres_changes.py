"""builtin:postgres-changes with a real PostgreSQL. The records are compared with the content of the database."""

import json
import random
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path

import yaml

from captured import UNAVAILABLE, Captured, Row, parse
from checks import IS_GATE, WAIT_MAX, equal, eventually, not_in_gate, run_tests, until_equal
from node import Node
from servers import Postgres

ITEMS = """CREATE TABLE items (id int PRIMARY KEY, version int NOT NULL DEFAULT 0, body text);
    ALTER TABLE items ALTER body SET STORAGE EXTERNAL;"""
# 1.6 MB that don't compress to the size that a topic takes.
HUGE = "(SELECT string_agg(encode(sha512(n::text::bytea), 'base64'), '') FROM generate_series(1, 18000) n)"
LOAD = """\\set id random(1, :rows)
\\set other random(1, :rows)
BEGIN;
UPDATE items SET version = version + 1 WHERE id = :id;
DELETE FROM items WHERE id = :other AND :id % 7 = 0;
INSERT INTO items (id, body) SELECT :other, 'new' WHERE :id % 3 = 0 ON CONFLICT DO NOTHING;
COMMIT;
"""


def test_types_ignore_the_settings_of_the_database(node: Node, server: Postgres) -> None:
    cases = [
        ("bigint", "-9223372036854775808", -(2**63)),
        ("numeric", "12345678901234567890.0123456789", Decimal("12345678901234567890.0123456789")),
        ("numeric", "NaN", "NaN"),
        ("float8", "0.30000000000000004", Decimal("0.30000000000000004")),
        ("real", "-Infinity", "-Infinity"),
        ("boolean", "yes", True),
        ("bytea", "\\x00ff27", "AP8n"),
        ("text", 'é\t"\\\n\x01', 'é\t"\\\n\x01'),
        ("json", '{"a": "\\u0000"}', '{"a": "\\u0000"}'),
        ("jsonb", "null", "null"),
        ("timestamptz", "2024-01-02 03:04:05.678+02", "2024-01-02T01:04:05.678Z"),
        ("timestamp", "infinity", "infinity"),
        ("date", "2024-01-02", "2024-01-02"),
        ("interval", "1 day -2 hours", "P1DT-2H"),
        ("mood[]", '{"so so",NULL}', ["so so", None]),
        ("amount[]", "{{1.50,2},{3,NaN}}", [[Decimal("1.50"), 2], [3, "NaN"]]),
        ("int[]", "[0:1]={1,2}", "[0:1]={1,2}"),
        ("int4range", "[1,3]", "[1,4)"),
        ("pair", '(1,"a b")', '(1,"a b")'),
        ("smallint", "-32768", -32768),
        ("char(3)", "a", "a  "),
        ("uuid", "A0EEBC999C0B4EF8BB6D6BB9BD380A11", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
        ("time", "24:00", "24:00:00"),
        ("timetz", "03:04:05.6+02", "03:04:05.6+02"),
        ("money", "1234.5", "$1,234.50"),
        ("inet", "10.0.0.1/8", "10.0.0.1/8"),
        ("varbit", "0101", "0101"),
        ("point", "(1.5,2)", "(1.5,2)"),
        ("tsvector", "b a", "'a' 'b'"),
    ]
    columns = ", ".join(f"c{at} {kind}" for at, (kind, _, _) in enumerate(cases))
    insert = "INSERT INTO kinds VALUES (DEFAULT, " + ", ".join(f"$${text}$$" for _, text, _ in cases) + ");"
    key = '"i\'d""" serial PRIMARY KEY'
    schema = f"""CREATE TYPE mood AS ENUM ('so so'); CREATE DOMAIN amount AS numeric;
        CREATE TYPE pair AS (n int, t text);
        CREATE TABLE kinds ({key}, {columns}, derived int GENERATED ALWAYS AS (2) STORED); {insert}"""
    with Captured(node, server, schema, "ENCODING LATIN1 TEMPLATE template0") as shop:
        settings = "DateStyle='SQL,DMY' TimeZone='Asia/Tokyo' bytea_output=escape extra_float_digits=-3"
        shop.sql("".join(f"ALTER DATABASE {shop.name} SET {setting};" for setting in settings.split()))
        shop.start("kinds")
        shop.sql(insert)
        row = {f"c{at}": value for at, (_, _, value) in enumerate(cases)}
        found = [(value["op"], value["after"]) for value in shop.values("kinds")]
        equal([("r", {"i'd\"": 1} | row), ("c", {"i'd\"": 2} | row)], found)


def test_each_kind_of_change(node: Node, server: Postgres) -> None:
    schema = f"""{ITEMS} INSERT INTO items VALUES (1, 0, repeat('x', 9000));
        CREATE TABLE log (line text, secret text); ALTER TABLE log REPLICA IDENTITY FULL;
        CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF parts DEFAULT;
        CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (9); INSERT INTO parts VALUES (1), (2), (20);"""
    with Captured(node, server, schema) as shop:
        log = {"name": "log", "exclude": ["secret"]}
        shop.start("items", log)
        shop.sql("UPDATE items SET version = 1")
        shop.catch_up()
        shop.sql("UPDATE items SET id = 2; BEGIN; DELETE FROM items; ROLLBACK")
        shop.compare("items")
        shop.sql("TRUNCATE items; ALTER TABLE items ADD more int; INSERT INTO items VALUES (3, 0, NULL, 4)")
        shop.sql("INSERT INTO log VALUES ('a', 's'); UPDATE log SET line = 'b'; DELETE FROM log")
        shop.apply("items", log, "parts")
        shop.sql("UPDATE parts SET id = 30 WHERE id = 1")
        shop.compare("parts")
        # A TRUNCATE with a new column looks like a rewrite, after which the rows are read again.
        values = [value for value in shop.values("items") if not value or value["source"]["snapshot"] != "incremental"]
        equal(["r", "u", "d", None, "c", "t", "c"], [value and value["op"] for value in values])
        equal(({"id": 1}, 4), (values[2]["before"], values[6]["after"]["more"]))
        equal("x" * 9000, values[1]["after"]["body"])
        lines = [(None, {"line": "a"}), ({"line": "a"}, {"line": "b"}), ({"line": "b"}, None)]
        equal(lines, [(parse(value)["before"], parse(value)["after"]) for _, value in shop.records("log")])
        assert "slot lag" in node.run("status")
        warning = f"pg_drop_replication_slot('{shop.slot('slot_name')}')"
        assert warning in shop.pause() and warning in shop.command("delete")


@not_in_gate
def test_names_with_quotes(node: Node, server: Postgres) -> None:
    """The statements of the snapshot, of a large value and of a table that is read again all have these names."""
    table, key, body, more = (f'"{name}\'s ""\\; --"' for name in ["Table", "key", "body", "more"])
    schema = f"""CREATE TABLE {table} ({key} text PRIMARY KEY, {body} text, n int);
        ALTER TABLE {table} ALTER {body} SET STORAGE EXTERNAL;
        INSERT INTO {table} VALUES ($$'); --\\$$, repeat('x', 9000), 0)"""
    with Captured(node, server, schema) as shop:
        shop.start(table)
        shop.sql(f"UPDATE {table} SET n = 1")
        shop.compare(table)
        shop.sql(f"ALTER TABLE {table} ADD {more} int DEFAULT 7")
        until_equal(lambda: len(shop.values(table)), 3, "the table is read again")
        equal(server.rows(f"TABLE {table}", shop.name), [shop.values(table)[-1]["after"]])


@not_in_gate
def test_masks_and_unchanged_values(node: Node, server: Postgres) -> None:
    """After an UPDATE that leaves a large value alone, the masked records add up to the same value as before."""
    node.secret("pseudonyms", "0123456789abcdef")
    for mode in ["read", "placeholder"]:
        with Captured(node, server, f"{ITEMS} INSERT INTO items VALUES (1, 0, repeat('x', 9000))") as shop:
            pipeline = shop.pipeline("items", unchanged_values=mode)
            pipeline["topics"] |= {shop.topic_of(name): shop.topic for name in ["hide", "replace"]}
            replace = {"file": "builtin:pseudonymize", "grants": {"secrets": ["pseudonyms"]}}
            pipeline["plugins"]["replace"] = replace | {"config": {"fields": ["after.body"]}}
            pipeline["plugins"]["hide"] = {"file": "builtin:mask", "config": {"hide": ["after.body"]}}
            names = ["hide", "replace"]
            stages = {
                name: {"from": shop.topic_of("items"), "plugin": name, "to": shop.topic_of(name)} for name in names
            }
            node.apply(pipeline | {"stages": stages})
            shop.shows("streaming")
            shop.sql("UPDATE items SET version = 1")
            for name in names:
                eventually(lambda shop=shop, name=name: len(shop.records(name)) == 2, "the update is masked")
                first, second = (value["after"]["body"] for value in shop.values(name))
                equal(UNAVAILABLE if mode == "placeholder" else first, second)
                assert first != UNAVAILABLE and "x" not in first, first


@not_in_gate
def test_totals_and_look_ups(node: Node, server: Postgres) -> None:
    """The stages of the manual give the totals of SQL. An aggregate that reads the changes as events stops."""
    manual = (Path(__file__).parents[2] / "docs/guides/postgres.md").read_text()
    stages = yaml.safe_load(manual.split("### Totals and look-ups")[1].split("```")[1].removeprefix("yaml"))["stages"]
    schema = """CREATE TABLE users AS SELECT n AS id, 'user ' || n AS name FROM generate_series(0, 6) n;
        ALTER TABLE users ADD PRIMARY KEY (id);
        CREATE TABLE orders (id int PRIMARY KEY, user_id int, status text, total numeric(10, 2));"""
    with Captured(node, server, schema) as shop:
        shop.topic = {"partitions": 3}
        pipeline, orders = shop.pipeline("users", "orders"), shop.topic_of("orders")
        pipeline["topics"] |= dict.fromkeys(["totals", "counts", "enriched"], shop.topic)
        stages["totals"]["from"] = orders
        count = {"plugin": "builtin:aggregate", "config": {"by": ["after.status"], "values": {"n": "count"}}}
        enrich = {"plugin": "builtin:enrich", "config": {"table": "user", "by": "after.user_id"}}
        stages["count"] = count | {"from": orders, "to": "counts", "read": "events"}
        stages["enrich"] = enrich | {"from": orders, "to": "enriched", "tables": {"user": shop.topic_of("users")}}
        node.apply(pipeline | {"stages": stages})
        shop.shows("streaming")
        shop.sql("INSERT INTO orders SELECT n, n % 7, 'new', n * 1.01 FROM generate_series(1, 200) n")
        shop.sql("UPDATE orders SET status = 'paid', total = total - 0.1 WHERE id % 2 = 0")
        shop.sql("DELETE FROM orders WHERE id % 9 = 0")
        expected = shop.sql("SELECT status, count(*), sum(total) FROM orders GROUP BY 1 ORDER BY 1").split("\n")

        def totals() -> list[str]:
            last = {key: parse(value) for key, value in node.records("totals")}
            return [f"{key}|{row['orders']}|{row['total']:.2f}" for key, row in sorted(last.items())]

        def enriched() -> list[Row]:
            return [row for _, value in node.records("enriched") if (row := parse(value)) and row["after"]]

        until_equal(totals, expected, "the totals are those of SQL")
        eventually(lambda: "`changes: count`" in json.dumps(node.status()), "the count of changes stops")
        until_equal(lambda: len(enriched()), 300, "each insert and update is enriched")
        for row in enriched():
            equal(f"user {row['after']['id'] % 7}", row["user"]["after"]["name"])


@not_in_gate
def test_a_transaction_of_1_gb(_: Node, server: Postgres) -> None:
    """The source's first run is killed inside it. The node is a new one, so that its peak of memory is this test's."""
    rows = 130_000
    with Node() as node, Captured(node, server, ITEMS) as shop:
        node.secret("postgres", server.PASSWORD)
        shop.start("items")
        shop.sql(f"INSERT INTO items SELECT n, 0, repeat(md5(n::text), 250) FROM generate_series(1, {rows}) n")
        eventually(lambda: shop.status()["records_out"] > 0, "a part is committed", WAIT_MAX)
        node.kill()
        node.start()
        shop.catch_up()
        assert node.process
        peak = re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{node.process.pid}/status").read_text())
        assert peak and int(peak[1]) < 500_000, peak
        keys = node.run("consume", "-t", shop.topic_of("items"), "--from", "beginning", "--until-end", "-f", r"%k\n")
        equal([f'{{"id":{number}}}' for number in range(1, rows + 1)], keys.split())


@not_in_gate
def test_plain_rows(node: Node, server: Postgres) -> None:
    with Captured(node, server, f"{ITEMS} INSERT INTO items VALUES (1, 0, repeat('x', 9000)), (2, 0, '')") as shop:
        shop.start("items", format="rows", snapshot=False)
        shop.sql("UPDATE items SET version = 1 WHERE id = 1; DELETE FROM items WHERE id = 2")
        equal([{"id": 1, "version": 1, "body": "x" * 9000}, None], shop.values("items"))
        headers = node.run("consume", "-t", shop.topic_of("items"), "--from", "beginning", "--until-end", "-f", r"%h\n")
        equal(["u", "d"], re.findall(r"cdc\.op\W+(\w)", headers))
        shop.sql("TRUNCATE items")
        shop.stops("on_truncate: skip")


def test_an_interrupted_snapshot_continues(node: Node, server: Postgres) -> None:
    """A row that is too large for the topic interrupts it at a known place. The key has a collation."""
    schema = f"""CREATE TABLE items (name text COLLATE "und-x-icu", id int, version int DEFAULT 0, body text,
            PRIMARY KEY (name, id));
        INSERT INTO items SELECT (ARRAY['a', 'B', 'c', 'D'])[n % 4 + 1], n, 0, repeat('x', 8000)
            FROM generate_series(1, 1200) n;
        INSERT INTO items VALUES ('e', 0, 0, {HUGE})"""
    with Captured(node, server, schema) as shop:
        shop.apply("items")
        shop.stops('row {"name":"e","id":0}')
        assert 0 < len(shop.records("items")) < 1200
        shop.sql("""UPDATE items SET version = 1 WHERE id % 11 = 1; DELETE FROM items WHERE id % 13 = 1;
            UPDATE items SET name = CASE name WHEN 'D' THEN 'A' ELSE 'd' END WHERE id % 17 = 1;
            INSERT INTO items VALUES ('b', 1, 0, ''), ('Z', 1, 0, '')""")
        node.kill()
        node.start()
        shop.pause()
        shop.topic = {"partitions": 1, "config": {"max.message.bytes": 4_000_000}}
        shop.apply("items")
        shop.command("resume")
        shop.compare("items")
        if not IS_GATE:
            # The source would stop here if the checksum of the keys were wrong after all that.
            shop.sql("DELETE FROM items WHERE id NOT BETWEEN 1 AND 9; ALTER TABLE items ALTER id TYPE bigint")
            eventually(lambda: (shop.values("items")[-1] or {}).get("op") == "r", "the rows are read again")


@contextmanager
def load(shop: Captured, rows: int) -> Iterator[None]:
    script = shop.server.directory / "load.sql"
    script.write_text(LOAD)
    options = ["-n", "-f", str(script), "-D", f"rows={rows}", "-c", "3", "-R", "300", "-T", "600", shop.name]
    command = [*shop.server.client("pgbench"), *options]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def test_kills_of_both_sides(node: Node, server: Postgres) -> None:
    rows, rounds = (8_000, 2) if IS_GATE else (200_000, 12)
    fill = f"INSERT INTO items SELECT n, 0, repeat('x', 700) FROM generate_series(1, {rows}) n"
    with Captured(node, server, ITEMS + fill) as shop:
        shop.topic = {"partitions": 3}
        shop.apply("items")
        for turn in range(rounds):
            if turn == rounds // 2:
                # One transaction that takes several commits.
                shop.sql("UPDATE items SET version = version + 1")
            with load(shop, rows):
                goal = shop.status().get("records_out", 0) + random.randint(1, 200)
                eventually(lambda goal=goal: shop.status().get("records_out", 0) >= goal, "the source goes on")
                victim = [node, server][turn % 2]
                victim.kill()
                victim.start()
        shop.compare("items")


def test_missing_changes_stop_the_source(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        shop.start("items")
        slot = shop.slot("slot_name")
        causes = {
            f"SELECT pg_drop_replication_slot('{slot}')": "was dropped",
            f"SELECT pg_replication_slot_advance('{slot}', pg_current_wal_lsn())": "another client has used it",
            f"ALTER PUBLICATION {slot} DROP TABLE items; ALTER PUBLICATION {slot} ADD TABLE items": "has left",
            f"DROP TABLE items; {ITEMS}": "another table has taken its name",
        }
        for at, (cause, reason) in enumerate(list(causes.items())[: 2 if IS_GATE else None]):
            shop.pause()
            shop.sql(f"INSERT INTO items VALUES ({at}); {cause}")
            shop.command("resume")
            shop.stops(reason)
            shop.reset()
            shop.shows("streaming")
        equal(
            [("r", 0), ("r", 0), ("r", 1)], [(value["op"], value["after"]["id"]) for value in shop.values("items")][:3]
        )
        with Captured(node, server, ITEMS) as other:
            shop.apply("items", connection=server.connection(other.name))
            shop.stops("another one than that of the saved position")


def test_validate_names_what_is_missing(node: Node, server: Postgres) -> None:
    schema = f"{ITEMS} CREATE TABLE loose (n int); CREATE USER guest PASSWORD $${server.PASSWORD}$$"
    with Captured(node, server, schema) as shop:
        pipeline = shop.pipeline(
            "items", "loose", "absent", connection=server.connection(shop.name) | {"user": "guest"}
        )
        done = node.attempt("validate", "--connect", node.write(pipeline))
        equal(1, done.returncode)
        for remedy in [
            '"guest" REPLICATION',
            "Grant SELECT",
            "GRANT CREATE",
            "IDENTITY FULL",
            "absent: it does not exist",
        ]:
            assert remedy in done.stdout + done.stderr, done
        shop.apply("items", "loose")
        shop.stops("no primary key")
        equal("", shop.sql("UPDATE loose SET n = 1; TABLE pg_publication") + shop.slot("slot_name"))


@not_in_gate
def test_a_table_with_heirs(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        shop.start("items")
        shop.sql("CREATE TABLE old (PRIMARY KEY (id)) INHERITS (items); INSERT INTO old VALUES (1)")
        shop.stops("Add old to `tables`")
        cases: list[tuple[str | Row, int]] = [("items", 1), ({"name": "items", "only": True}, 0)]
        for table, code in cases:
            equal(code, node.attempt("validate", "--connect", node.write(shop.pipeline(table))).returncode)
        shop.apply("items", "old")
        eventually(lambda: shop.status()["state"] != "failed", "the source runs again")
        shop.compare("old")


@not_in_gate
def test_two_sources_cant_share_a_slot(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop, Captured(node, server, "") as other:
        shop.start("items", slot="shared")
        node.run("validate", "--connect", node.write(shop.pipeline("items", slot="shared")))
        pipeline = other.pipeline(slot="shared", connection=server.connection(shop.name))
        done = node.attempt("validate", "--connect", node.write(pipeline))
        assert done.returncode == 1 and "can't share a slot" in done.stdout + done.stderr, done
        node.apply(pipeline)
        other.stops("can't share a slot")


@not_in_gate
def test_logins(node: Node, server: Postgres) -> None:
    users = f"""SET password_encryption = md5; CREATE USER old SUPERUSER PASSWORD $${server.PASSWORD}$$;
        CREATE USER plain SUPERUSER PASSWORD $${server.PASSWORD}$$; CREATE USER changed PASSWORD 'another'"""
    rules = server.data / "pg_hba.conf"
    rules.write_text(f"host all old 127.0.0.1/32 md5\nhost all plain 127.0.0.1/32 password\n{rules.read_text()}")
    with Captured(node, server, f"{users}; SELECT pg_reload_conf()") as shop:
        for change, code in [
            ({"user": "old"}, 0),
            ({"user": "plain"}, 0),
            ({"tls": True}, 0),
            ({"user": "changed"}, 1),
        ]:
            pipeline = shop.pipeline(connection=server.connection(shop.name) | change)
            done = node.attempt("validate", "--connect", node.write(pipeline))
            assert done.returncode == code and server.PASSWORD not in done.stdout + done.stderr, done
        assert "password authentication failed" in done.stdout + done.stderr
        node.apply(pipeline)
        shop.stops("password authentication failed")
        assert server.PASSWORD not in node.run("status") + node.log()


@not_in_gate
def test_a_server_that_hangs_or_shuts_down(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        shop.start("items", connection=server.connection(shop.name) | {"timeout_ms": "2s"})
        server.signal_all(signal.SIGSTOP)
        try:
            shop.shows("has not answered")
        finally:
            server.signal_all(signal.SIGCONT)
        shop.sql("INSERT INTO items VALUES (1)")
        shop.compare("items")
        server.stop()
        server.start()
        shop.sql("INSERT INTO items VALUES (2)")
        shop.compare("items")


@not_in_gate
def test_idle_tables_keep_no_wal(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        shop.start("items")
        end = server.sql("CREATE TABLE busy AS SELECT generate_series(1, 99999); SELECT pg_current_wal_lsn()")
        eventually(lambda: shop.slot(f"confirmed_flush_lsn >= '{end}'") == "t", "the slot moves")


@not_in_gate
def test_a_snapshot_waits_for_an_open_transaction(node: Node, server: Postgres) -> None:
    """The node is killed while it creates the slot."""
    with Captured(node, server, ITEMS) as shop:
        with subprocess.Popen([*server.client("psql"), "-Xq", shop.name], stdin=subprocess.PIPE, text=True) as session:
            print("BEGIN; INSERT INTO items VALUES (1);", file=session.stdin, flush=True)
            eventually(lambda: shop.sql("SELECT 1 FROM pg_stat_activity WHERE backend_xid IS NOT NULL"), "it begins")
            shop.apply("items")
            shop.shows("ends its transaction")
            node.kill()
            session.communicate("COMMIT;")
        node.start()
        shop.compare("items")


@not_in_gate
def test_an_invalidated_slot_stops_the_source(node: Node, _: Postgres) -> None:
    with Postgres(max_slot_wal_keep_size="1MB") as server, Captured(node, server, ITEMS) as shop:
        shop.start("items")
        shop.pause()
        for at in range(3):
            shop.sql(f"INSERT INTO items VALUES ({at}); SELECT pg_switch_wal(); CHECKPOINT")
        shop.command("resume")
        shop.stops("was invalidated")
        shop.reset()
        shop.compare("items")


@not_in_gate
def test_a_reset_removes_the_rows_that_were_deleted_meanwhile(node: Node, server: Postgres) -> None:
    for form in ["debezium", "rows"]:
        with Captured(node, server, f"{ITEMS} INSERT INTO items SELECT generate_series(1, 4)") as shop:
            shop.start("items", format=form)
            shop.pause()
            shop.sql(
                "DELETE FROM items WHERE id < 3; INSERT INTO items VALUES (1); UPDATE items SET id = 5 WHERE id = 3"
            )
            shop.reset()
            shop.catch_up()
            equal([1, 4, 5], sorted(json.loads(key)["id"] for key, row in dict(shop.records("items")).items() if row))
            shop.pause()
            shop.sql("TRUNCATE items")
            shop.reset()
            shop.stops("deleted before the reset")
            shop.pause()
            shop.command("resume")
            shop.shows("streaming")


@not_in_gate
def test_an_unchanged_value_can_stop_the_source(node: Node, server: Postgres) -> None:
    with Captured(node, server, f"{ITEMS} INSERT INTO items VALUES (1, 0, repeat('x', 9000))") as shop:
        shop.start("items", unchanged_values="stop")
        shop.sql("BEGIN; UPDATE items SET version = 1; UPDATE items SET body = 'later'; COMMIT")
        shop.stops("REPLICA IDENTITY FULL")
        equal(1, len(shop.records("items")))


@not_in_gate
def test_a_row_beyond_the_limit(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        shop.topic = {"partitions": 1, "config": {"max.message.bytes": 20_000_000}}
        shop.start("items", max_row_bytes="4MiB")
        shop.sql("INSERT INTO items VALUES (1, 0, repeat('x\"', 2090000)); UPDATE items SET id = 2")
        shop.compare("items")
        shop.sql("INSERT INTO items VALUES (3, 0, repeat('x', 4500000))")
        shop.stops("Raise `max_row_bytes`")
        shop.apply("items", max_row_bytes="5MiB")
        eventually(lambda: shop.status()["state"] != "failed", "the source runs again")
        shop.compare("items")


def enable_tls(server: Postgres, certificate: Path) -> None:
    """Gives the server a self-signed certificate."""
    names = ["-subj", "/CN=tests", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", server.data / "server.key"]
    command = ["openssl", "req", "-x509", *names, *key, "-out", server.data / "server.crt"]
    subprocess.run(command, check=True, capture_output=True, **server.owner)
    certificate.write_bytes((server.data / "server.crt").read_bytes())
    server.sql("ALTER SYSTEM SET ssl = on; SELECT pg_reload_conf()")


def main() -> None:
    tests = [
        test_types_ignore_the_settings_of_the_database,
        test_each_kind_of_change,
        test_an_interrupted_snapshot_continues,
        test_kills_of_both_sides,
        test_missing_changes_stop_the_source,
        test_validate_names_what_is_missing,
        test_plain_rows,
        test_names_with_quotes,
        test_masks_and_unchanged_values,
        test_totals_and_look_ups,
        test_a_transaction_of_1_gb,
        test_a_table_with_heirs,
        test_two_sources_cant_share_a_slot,
        test_logins,
        test_a_server_that_hangs_or_shuts_down,
        test_idle_tables_keep_no_wal,
        test_a_snapshot_waits_for_an_open_transaction,
        test_an_invalidated_slot_stops_the_source,
        test_a_reset_removes_the_rows_that_were_deleted_meanwhile,
        test_an_unchanged_value_can_stop_the_source,
        test_a_row_beyond_the_limit,
    ]
    with Postgres() as server, tempfile.NamedTemporaryFile() as certificate:
        enable_tls(server, Path(certificate.name))
        with Node({"plugin.http.ca.file": certificate.name}) as node:
            node.secret("postgres", server.PASSWORD + "\n")
            run_tests(tests, node, server)


if __name__ == "__main__":
    main()
