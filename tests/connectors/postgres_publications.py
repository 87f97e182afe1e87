"""What our plugins create in PostgreSQL: the user's statements work, no change is left out, and a delete cleans up."""

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from captured import Captured
from checks import IS_GATE, equal, eventually, not_in_gate, run_tests, until_equal
from node import Node
from platforms import Cluster
from servers import Postgres
from sinks import Piped

ITEMS = "CREATE TABLE items (id int PRIMARY KEY, n int NOT NULL); INSERT INTO items VALUES (1, 1);"
PARTS = """CREATE TABLE items (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
    CREATE TABLE rest PARTITION OF items DEFAULT; INSERT INTO items VALUES (1, 1);"""
FULL = "ALTER TABLE items REPLICA IDENTITY FULL;"
BY_INDEX = "CREATE UNIQUE INDEX by_id ON items (id); ALTER TABLE items REPLICA IDENTITY USING INDEX by_id;"
NO_KEY = "ALTER TABLE items DROP CONSTRAINT items_pkey;"
KEY = "ALTER TABLE items ADD PRIMARY KEY (id);"
STORED = "ALTER TABLE items ADD twice int GENERATED ALWAYS AS (n * 2) STORED;"
VIRTUAL = "ALTER TABLE items ADD thrice int GENERATED ALWAYS AS (n * 3) VIRTUAL;"
OWNED = "ALTER TABLE items OWNER TO owner;"
GUARDS = "SELECT evtname FROM pg_event_trigger UNION SELECT nspname FROM pg_namespace WHERE nspname ~ 'millstream'"
LEFT = f"""{GUARDS} UNION SELECT pubname FROM pg_publication
    UNION SELECT slot_name FROM pg_replication_slots WHERE database = current_database()"""
WRITE = "INSERT INTO items VALUES (2, 2); UPDATE items SET n = n + 1; DELETE FROM items WHERE id = 2;"


def assert_refused(shop: Captured, reason: str, **config: str) -> None:
    done = shop.node.attempt("validate", "--connect", shop.node.write(shop.pipeline("items", **config)))
    assert done.returncode == 1 and reason in done.stdout + done.stderr, done


def test_generated_columns(node: Node, server: Postgres) -> None:
    cases = [
        (ITEMS + FULL + STORED, "ALTER TABLE items DROP twice;"),
        (ITEMS + FULL, STORED),
        (PARTS + STORED, "ALTER TABLE rest REPLICA IDENTITY FULL;"),
    ]
    if server.version >= 18:
        cases.append((ITEMS + STORED + VIRTUAL, "ALTER TABLE items RENAME twice TO double;"))
    for schema, later in cases[: 2 if IS_GATE else None]:
        with Captured(node, server, schema) as shop:
            shop.start("items")
            shop.pause()
            shop.sql(WRITE + later + WRITE)
            shop.command("resume")
            values = [value for value in shop.values("items") if value]
            equal("rcuudcuud", "".join(value["op"] for value in values)[:9])
            equal({("id", "n")}, {tuple(value["after"]) for value in values if value["after"]})
            equal(set(), {name for value in values for name in value["before"] or {}} - {"id", "n"})
        shop.sql(WRITE)


@not_in_gate
def test_leftovers_of_release_0_3_are_repaired(node: Node, server: Postgres) -> None:
    schema = f"""{ITEMS} {FULL} {STORED} CREATE TABLE former (id int PRIMARY KEY);
        CREATE PUBLICATION old FOR TABLE items, marks, former WITH (publish_via_partition_root = true);
        SELECT pg_create_logical_replication_slot('old', 'pgoutput')"""
    with Captured(node, server, schema) as shop:
        if server.version >= 18:
            assert_refused(shop, "SET (publish_generated_columns = stored)", publication="old")
        shop.start("items", slot="old")
        shop.sql(f"{WRITE} ALTER TABLE former DROP CONSTRAINT former_pkey; DELETE FROM former")
        equal({"id": 1, "n": 2}, shop.values("items")[2]["after"])
        if server.version >= 17:
            equal("t", shop.slot("failover"))


def test_a_table_that_loses_its_identity_leaves_the_publication(node: Node, server: Postgres) -> None:
    cases = [
        (ITEMS, NO_KEY, "no primary key"),
        (ITEMS, f"BEGIN; {NO_KEY} ALTER TABLE items ADD PRIMARY KEY (id) DEFERRABLE; COMMIT", "not deferrable"),
        (ITEMS + BY_INDEX, "DROP INDEX by_id", "no replica identity"),
        (PARTS, "ALTER TABLE rest REPLICA IDENTITY NOTHING", "its partition rest"),
    ]
    if server.version >= 18:
        cases.append((ITEMS + FULL, VIRTUAL, "virtual generated column"))
    for schema, statements, reason in cases[-1 if IS_GATE else 0 :]:
        with Captured(node, server, schema) as shop:
            shop.start("items")
            shop.sql(f"{statements}; {WRITE}")
            shop.stops(reason)
            assert_refused(shop, reason)


@not_in_gate
def test_without_a_superuser_the_running_source_removes_the_table(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS + OWNED + "ALTER TABLE marks OWNER TO owner", "OWNER owner") as shop:
        shop.start("items", connection=server.connection(shop.name) | {"user": "owner"})
        equal("", shop.sql(GUARDS))
        shop.sql(NO_KEY)
        shop.stops("no primary key")
        shop.sql(WRITE)


@not_in_gate
def test_the_guard_outlasts_the_pipeline_but_not_the_publication(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS + OWNED) as shop:
        shop.start("items")
    shop.sql(f"SET ROLE owner; BEGIN; {NO_KEY} {WRITE} COMMIT; {WRITE}")
    equal("", shop.sql(f"DROP PUBLICATION {shop.slot('slot_name')}; {GUARDS}"))


@not_in_gate
def test_the_guard_lets_a_transaction_replace_the_key(node: Node, server: Postgres) -> None:
    for schema in (ITEMS, PARTS):
        with Captured(node, server, schema) as shop:
            shop.start("items")
            shop.pause()
            shop.sql(f"BEGIN; {WRITE} {NO_KEY} {KEY} {WRITE} COMMIT;" * 2)
            shop.command("resume")
            equal("r" + "cuud" * 4, "".join(value["op"] for value in shop.values("items") if value))


@not_in_gate
def test_two_transactions_replace_the_keys_of_two_tables(node: Node, server: Postgres) -> None:
    waits = "SELECT FROM pg_locks WHERE NOT granted"
    hold = f"DO $$BEGIN FOR n IN 1..600 LOOP EXIT WHEN EXISTS ({waits}); PERFORM pg_sleep(0.05); END LOOP; END$$;"
    with Captured(node, server, ITEMS + ITEMS.replace("items", "others")) as shop, ThreadPoolExecutor() as pool:
        shop.start("items", "others")
        shop.pause()
        first = pool.submit(shop.sql, f"BEGIN; {NO_KEY} {KEY} {hold} COMMIT")
        sleeps = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        eventually(lambda: shop.sql(sleeps) or first.done(), "the first migration is open")
        shop.sql(f"BEGIN; {NO_KEY} {KEY} COMMIT; {WRITE}".replace("items", "others"))
        first.result()
        shop.command("resume")
        shop.sql(WRITE)
        shop.compare("items")
        shop.compare("others")


@not_in_gate
def test_writes_while_the_guard_has_removed_the_table(node: Node, server: Postgres) -> None:
    insert = "INSERT INTO items VALUES (5, 5);"
    for schema, statements in [
        (PARTS, f"BEGIN; {NO_KEY} {WRITE} {KEY} COMMIT"),
        (ITEMS, f"BEGIN; {NO_KEY} TRUNCATE items; {KEY} COMMIT"),
        (ITEMS, f"BEGIN; {insert} {NO_KEY} TRUNCATE items; {insert} {KEY} COMMIT"),
        (ITEMS, NO_KEY + WRITE + KEY),
    ]:
        with Captured(node, server, schema) as shop:
            shop.start("items")
            shop.pause()
            shop.sql(statements)
            shop.command("resume")
            shop.stops("on_stale_rows: reload")
            shop.apply("items", on_stale_rows="reload")
            eventually(lambda shop=shop: shop.status()["state"] != "failed", "the source runs again")
            shop.catch_up()
            shop.sql(WRITE)
            shop.compare("items")


@not_in_gate
def test_set_unlogged_works_and_stops_the_source(node: Node, server: Postgres) -> None:
    unlog = "ALTER TABLE items SET UNLOGGED"
    other = "ALTER TABLE items ALTER n SET DEFAULT"
    published = "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_publication_tables"
    with Captured(node, server, f"{ITEMS} {OWNED} CREATE SCHEMA AUTHORIZATION owner") as shop:
        shop.start("items")
        # psql sends the statements around an escaped semicolon as one query.
        for statements, left in [
            ('alter /* a; */ table if exists only PUBLIC . "items" add m int, set unlogged', "marks"),
            (f"{other} 1 \\; {unlog} \\; ALTER TABLE items SET LOGGED", "marks"),
            (f"DO $$BEGIN {other} 1; {unlog}; END$$", "marks"),
            (f"DO $$BEGIN EXECUTE '{unlog}'; END$$", "marks"),
            (f"DO $$BEGIN IF false THEN {unlog}; END IF; {other} 1; END$$", "items marks"),
            (f"{other} length('; {unlog}') + length($a$; {unlog}$a$)", "items marks"),
            (f"{other} length(E'\\'; {unlog}')", "items marks"),
            (f"{other} /* /* a */ , SET UNLOGGED */ 1", "items marks"),
            (f"CREATE TABLE owner.items (); {unlog}", "items marks"),
            (
                f"DO $$BEGIN {unlog.replace('items', 'marks')}; EXCEPTION WHEN SQLSTATE '42501' THEN END$$",
                "items marks",
            ),
        ]:
            found = shop.sql(f"SET ROLE owner; BEGIN; {statements}; {published}; ROLLBACK")
            equal((statements, left), (statements, found))
        shop.compare("items")
        shop.sql(f"SET ROLE owner; {unlog}; {WRITE}")
        shop.stops("unlogged")
        shop.sql("INSERT INTO marks DEFAULT VALUES")
        shop.apply()
        eventually(lambda: shop.status()["state"] != "failed", "the source runs again")
        shop.compare("marks")


@not_in_gate
def test_partitions_need_a_primary_key(node: Node, server: Postgres) -> None:
    with Captured(node, server, f"{PARTS} {NO_KEY} {BY_INDEX} ALTER TABLE rest REPLICA IDENTITY FULL") as shop:
        shop.apply("items")
        shop.stops("new partitions don't inherit")
        shop.sql(f"CREATE TABLE new PARTITION OF items FOR VALUES FROM (2) TO (9); {WRITE}")


@not_in_gate
def test_a_gap_in_the_publication_stops_the_source(node: Node, server: Postgres) -> None:
    alter = "ALTER PUBLICATION mine"
    everything = f"{alter} SET (publish = 'insert, update, delete, truncate')"
    schema = "TABLES IN SCHEMA public"
    cases = [
        ("TABLE items, marks", f"{alter} SET (publish = 'insert'); TRUNCATE items; {everything}", "was altered"),
        ("ALL TABLES", "ALTER TABLE items SET UNLOGGED; TRUNCATE items; ALTER TABLE items SET LOGGED", "rewritten"),
        ("ALL TABLES", f"DROP TABLE items; {ITEMS}", "has taken its name"),
    ]
    if server.version >= 15:
        away = "CREATE SCHEMA away; ALTER TABLE items SET SCHEMA away"
        cases += [
            (schema, f"{alter} DROP {schema}; TRUNCATE items; {alter} ADD {schema}", "has left"),
            (schema, f"{away}; DELETE FROM away.items; ALTER TABLE away.items SET SCHEMA public", "has left"),
        ]
    for tables, statements, reason in cases:
        with Captured(node, server, f"{ITEMS} CREATE PUBLICATION mine FOR {tables}") as shop:
            shop.start("items", publication="mine")
            shop.pause()
            shop.sql(statements)
            shop.command("resume")
            shop.stops(reason)


def test_updates_work_after_a_clean_up(node: Node, server: Postgres) -> None:
    with Captured(node, server, f"{ITEMS} {FULL} {OWNED} ALTER TABLE marks OWNER TO owner", "OWNER owner") as shop:
        # This user can't create the event triggers, which would unpublish the table.
        connection = server.connection(shop.name) | {"user": "owner"}
        shop.start("items", connection=connection)
        assert "dropped the publication" in shop.command("delete", "--clean-up")
        equal("", shop.sql(LEFT))
        shop.sql(VIRTUAL if server.version >= 18 else "ALTER TABLE items REPLICA IDENTITY NOTHING")
        equal("2", shop.sql(f"{WRITE} SELECT n FROM items"))

        shop.apply("items", connection=connection)
        shop.stops("pipeline reset")
        equal(f"deleted {shop.name}\n", shop.command("delete", "--clean-up"))


@not_in_gate
def test_a_clean_up_on_three_brokers(_: Node, server: Postgres) -> None:
    with Cluster() as cluster:
        cluster.secret("postgres", server.PASSWORD)
        for _round in range(3):
            test_updates_work_after_a_clean_up(cluster, server)


@not_in_gate
def test_the_printed_statements_remove_everything(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        shop.start("items")
        shop.pause()
        said = shop.command("delete")
        assert "virtual" in said and "millstream_guard_" in said and shop.sql(LEFT), said
        shop.sql("".join(re.findall(r"(?:SELECT|DROP) .*?;", said)))
        equal("", shop.sql(LEFT))


@not_in_gate
def test_a_terminal_is_asked(node: Node, server: Postgres) -> None:
    with Captured(node, server, ITEMS) as shop:
        for answer, is_left in [(b"\n", True), (b"y\n", False)]:
            shop.start("items")
            keyboard, terminal = os.openpty()
            os.write(keyboard, answer)
            command = [node.program, "pipeline", "delete", shop.name, "--admin", node.admin]
            subprocess.run(command, stdin=terminal, stdout=terminal, stderr=terminal, check=True)
            assert b"[y/N]" in os.read(keyboard, 10_000)
            os.close(terminal)
            os.close(keyboard)
            equal(is_left, bool(shop.sql(LEFT)))


@not_in_gate
def test_the_things_of_others_stay(node: Node, server: Postgres) -> None:
    with Captured(node, server, f"{ITEMS} CREATE PUBLICATION mine FOR ALL TABLES") as shop:
        config = {"publication": "mine", "slot": "shared"}
        shop.start("items", **config)
        second = shop.pipeline("items", topic="second", **config)
        second["sources"]["capture"]["to"] = "second"
        node.apply(second | {"pipeline": "second", "topics": {"second": {"partitions": 1}}})
        assert "another source reads" in node.attempt("pipeline", "delete", "second", "--clean-up").stderr
        node.run("pipeline", "delete", "second")
        shop.compare("items")
        assert "is yours" in shop.command("delete", "--clean-up")
        equal("mine", shop.sql(LEFT))


@not_in_gate
def test_the_last_sink_drops_the_table_of_offsets(node: Node, server: Postgres) -> None:
    server.sql("CREATE TABLE lines (n int)")
    first, second, idle = (Piped(node, "postgres", server.grants()) for _ in range(3))
    for sink in (first, second, idle):
        node.apply(sink.pipeline(connection=server.connection(), table="lines"))
        sink.shows("writing to")
    for sink in (first, second):
        sink.produce([(None, {"n": 1})])
        sink.catch_up()
    node.run("pipeline", "delete", first.name, "--clean-up")
    equal(second.name, server.sql("SELECT consumer_group FROM millstream_offsets"))
    node.run("pipeline", "delete", second.name, "--clean-up")
    equal("", server.sql("SELECT to_regclass('millstream_offsets')"))

    idle.produce([(None, {"n": 1})])
    idle.catch_up()
    equal("3", server.sql("SELECT count(*) FROM lines"))
    [statement] = re.findall("DELETE FROM .*?;", node.attempt("pipeline", "delete", idle.name).stderr)
    equal("0", server.sql(f"{statement} SELECT count(*) FROM millstream_offsets"))


@not_in_gate
def test_a_copy_keeps_only_its_rows(node: Node, server: Postgres) -> None:
    with Captured(node, server, f"{ITEMS} CREATE TABLE copy (LIKE items INCLUDING ALL)") as shop:
        pipeline = shop.pipeline("items")
        config = {"connection": server.connection(shop.name), "table": "copy"}
        pipeline["plugins"]["out"] = {"file": "builtin:postgres", "config": config, "grants": server.grants()}
        node.apply(pipeline | {"sinks": {"out": {"plugin": "out", "from": shop.topic_of("items")}}})
        shop.shows("streaming")
        shop.sql("TRUNCATE items; INSERT INTO items VALUES (7, 7)")
        until_equal(lambda: shop.sql("SELECT n FROM copy"), "7", "the TRUNCATE is copied")
        shop.command("delete", "--clean-up")
        equal("", shop.sql(f"{LEFT} UNION SELECT relname FROM pg_class WHERE relname ~ 'millstream'"))
        equal("7", shop.sql("SELECT n FROM copy"))


def main() -> None:
    tests = [
        test_generated_columns,
        test_a_table_that_loses_its_identity_leaves_the_publication,
        test_without_a_superuser_the_running_source_removes_the_table,
        test_the_guard_outlasts_the_pipeline_but_not_the_publication,
        test_the_guard_lets_a_transaction_replace_the_key,
        test_two_transactions_replace_the_keys_of_two_tables,
        test_writes_while_the_guard_has_removed_the_table,
        test_set_unlogged_works_and_stops_the_source,
        test_leftovers_of_release_0_3_are_repaired,
        test_partitions_need_a_primary_key,
        test_a_gap_in_the_publication_stops_the_source,
        test_updates_work_after_a_clean_up,
        test_the_printed_statements_remove_everything,
        test_a_terminal_is_asked,
        test_the_things_of_others_stay,
        test_the_last_sink_drops_the_table_of_offsets,
        test_a_copy_keeps_only_its_rows,
        test_a_clean_up_on_three_brokers,
    ]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        server.sql(f"CREATE USER owner REPLICATION PASSWORD $${server.PASSWORD}$$")
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
