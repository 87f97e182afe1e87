"""builtin:postgres with a real PostgreSQL. The tables are compared with a plain replay of the records."""

import json
import random
import signal
from decimal import Decimal
from typing import Any

from captured import UNAVAILABLE, Captured
from checks import IS_GATE, equal, eventually, not_in_gate, run_tests
from node import Node
from servers import Postgres
from sinks import Piped


def start(piped: Piped, server: Postgres, **config: Any) -> None:
    piped.node.apply(piped.pipeline(**{"connection": server.connection(), "table": piped.name} | config))


def change(op: str, key: int, after: dict[str, Any] | None = None) -> tuple[Any, Any]:
    return {"id": key}, {"op": op, "source": {}, "before": {"id": key} if op == "d" else None, "after": after}


def test_refused_rows_are_dead_letters_with_the_reason_of_the_database(node: Node, server: Postgres) -> None:
    odd = "it's \"x\"\t\\N\n\\.\n'); DROP TABLE parents; --"
    bad = {
        10: ({"id": 9}, "duplicate key"),
        50: ({"id": 50, "t'\"": "a\0b"}, "0x00"),
        51: ({"id": 51, "parent": 2}, "foreign key"),
        120: ({"id": 1.5}, 'field "id": invalid input syntax'),
        150: ({"id": 150, "new": 1}, 'the field "new" has no column'),
        199: ({"id": 199, "t'\"": "x" * 100}, "too long"),
    }
    with Piped(node, "postgres", server.grants()) as piped:
        server.sql("""CREATE TABLE parents AS SELECT 1 AS id; ALTER TABLE parents ADD PRIMARY KEY (id);
            CREATE TABLE "a'""b" (id bigint PRIMARY KEY, "t'""\" varchar(60), n int DEFAULT 7,
                parent int REFERENCES parents DEFERRABLE INITIALLY DEFERRED)""")
        piped.produce((None, bad[n][0] if n in bad else {"id": n, "t'\"": odd, "parent": 1}) for n in range(200))
        start(piped, server, table="a'\"b")
        piped.catch_up()
        expected = [{"id": n, "t'\"": odd, "n": 7, "parent": 1} for n in range(200) if n not in bad]
        equal(expected, server.rows('TABLE "a\'""b" ORDER BY id'))
        for (value, reason), (row, text) in zip(piped.letters(), bad.values(), strict=True):
            assert json.loads(value) == row and text in reason, reason


def test_a_refused_row_stops_the_sink_before_it_until_the_table_takes_it(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        piped.sink["on_error"] = "stop"
        server.sql(f"CREATE TABLE {piped.name} (id int CONSTRAINT odd CHECK (id <> 70))")
        piped.produce((None, {"id": n}) for n in range(100))
        start(piped, server)
        piped.stops('check constraint "odd"')
        equal("70|69", server.sql(f"SELECT count(*), max(id) FROM {piped.name}"))
        server.sql(f"ALTER TABLE {piped.name} DROP CONSTRAINT odd")
        node.run("pipeline", "pause", piped.name)
        node.run("pipeline", "resume", piped.name)
        piped.catch_up()
        equal("100|100", server.sql(f"SELECT count(*), count(DISTINCT id) FROM {piped.name}"))


def test_changes_add_up_to_their_replay(node: Node, server: Postgres) -> None:
    chance, missing = random.Random(1), 0
    rows: dict[int, dict[str, Any]] = {}
    records: list[tuple[Any, Any]] = []
    for n in range(3000):
        key, kind = chance.randrange(60), chance.random()
        if n == 1000:
            records.append((None, {"op": "t", "source": {}}))
            rows.clear()
        elif kind < 0.15:
            records += [change("d", key), ({"id": key}, None)] if n % 2 else [(str(key), None)]
            rows.pop(key, None)
        elif kind < 0.4:
            records.append(change("u", key, {"id": key, "n": n, "body": UNAVAILABLE}))
            missing += key not in rows
            rows.get(key, {})["n"] = n
        else:
            rows[key] = {"id": key, "n": n, "body": f"'{n}\\"}
            records.append(change("u", key, dict(rows[key])))
    with Piped(node, "postgres", server.grants()) as piped:
        server.sql(f"CREATE TABLE {piped.name} (id int PRIMARY KEY, n int, body text NOT NULL)")
        piped.produce(records)
        start(piped, server)
        piped.catch_up()
        equal([rows[key] for key in sorted(rows)], server.rows(f"TABLE {piped.name} ORDER BY id"))
        equal([True] * missing, ["does not exist" in reason for _, reason in piped.letters()])


def test_the_table_is_created_and_grows_and_a_reset_writes_again(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        piped.produce([(None, '{"id":18446744073709551615,"a b":true,"o":{"x":[1]}}')])
        start(piped, server, table="{topic}", create_table=True, key="id")
        piped.catch_up()
        piped.produce(
            [(None, '{"id":0.10,"new":"x"}'), (None, '{"id":0.1,"a b":false}'), (None, {"id": 1, "x" * 64: 1})]
        )
        piped.catch_up()
        expected = [
            {"id": Decimal("0.1"), "a b": False, "o": None, "new": "x"},
            {"id": 2**64 - 1, "a b": True, "o": {"x": [1]}, "new": None},
        ]
        equal(expected, server.rows(f"TABLE {piped.name} ORDER BY id"))
        equal(1, len(piped.letters()))
        node.run("pipeline", "pause", piped.name)
        server.sql(f"DROP TABLE {piped.name}")
        node.run("pipeline", "reset", piped.name, "--to", "beginning")
        node.run("pipeline", "resume", piped.name)
        piped.catch_up()
        equal(expected, server.rows(f"TABLE {piped.name} ORDER BY id"))


def test_times_and_decimals_of_debezium_are_written_right_or_refused(node: Node, server: Postgres) -> None:
    kinds = {"id": "org.apache.kafka.connect.data.Decimal", "at": "io.debezium.time.MicroTimestamp"}
    fields = [{"field": name, "type": "", "name": kind, "parameters": {"scale": "2"}} for name, kind in kinds.items()]

    def with_schema(payload: Any) -> Any:
        return {"schema": {"type": "struct", "fields": fields}, "payload": payload}

    with Piped(node, "postgres", server.grants()) as piped:
        server.sql(f"CREATE TABLE {piped.name} (id numeric(12, 2) PRIMARY KEY, at timestamp)")
        values = [with_schema({"id": "1234", "at": 1704164645678901}), with_schema({"id": "ZA==", "at": -(2**63)})]
        values += [with_schema({"id": "B8Y="}), {"id": "1234"}, {"id": 5, "at": 1704164645678}]
        records = [(None, value) for value in values] + [(with_schema({"id": "B8Y="}), "null")]
        piped.produce(records, {"__debezium.context.taskId": "0"})
        start(piped, server)
        piped.catch_up()
        equal("-26588.24|2024-01-02 03:04:05.678901\n1.00|-infinity", server.sql(f"TABLE {piped.name} ORDER BY id"))
        (_, decimal), (_, time) = piped.letters()
        assert "`decimals`" in decimal and "`time_unit" in time


def test_no_column_is_created_for_base64(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        row = {"id": 1, "state": "paid", "total": "B8Y=", "rate": {"scale": 1, "value": "ZQ=="}}
        piped.produce([({"id": 1}, row)], {"__debezium.context.taskId": "0"})
        start(piped, server, create_table=True)
        piped.stops('"total" seems to be a decimal')
        server.sql(f"CREATE TABLE {piped.name} (id int PRIMARY KEY, total numeric(10, 2))")
        start(piped, server, create_table=True, decimals="base64")
        eventually(lambda: server.sql(f"TABLE {piped.name}"), "the row arrives")
        equal("1|19.90|paid|10.1", server.sql(f"TABLE {piped.name}"))


def test_an_altered_table_is_noticed_and_a_row_that_is_gone_is_skipped(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        server.sql(f"CREATE TABLE {piped.name} (id int PRIMARY KEY, n numeric, body text)")
        piped.produce([change("c", 1, {"id": 1, "n": 0.5, "body": "a"})])
        start(piped, server)
        piped.catch_up()
        server.sql(f"ALTER TABLE {piped.name} ALTER n TYPE numeric(5, 1), ADD new int")
        piped.produce([change("c", 2, {"id": 2, "n": 0.25}), change("c", 3, {"id": 3, "new": 7})])
        updates = [change("u", key, {"id": key, "n": 2, "body": UNAVAILABLE}) for key in (1, 4)]
        piped.produce(updates, {"postgres.gone": "true"})
        piped.catch_up()
        equal("1|2.0|a|\n3|||7", server.sql(f"TABLE {piped.name} ORDER BY id"))
        equal([True], ["would round" in reason for _, reason in piped.letters()])


def test_captured_rows_without_their_key_are_not_appended(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        piped.produce([({"id": 1}, {"renamed": 1, "n": n}) for n in range(2)], {"postgres.table": "public.t"})
        start(piped, server, create_table=True)
        piped.stops("set `key`")
        server.sql(f"CREATE TABLE {piped.name} (renamed int, n int)")
        start(piped, server)
        piped.shows("has no primary key")
        equal("", server.sql(f"TABLE {piped.name}"))


def test_tables_of_two_schemas_are_not_merged(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        for schema in ("eu", "us"):
            piped.produce([({"id": 1}, {"id": 1, "region": schema})], {"postgres.table": f"{schema}.sales"})
        start(piped, server, table="{table}", create_table=True)
        piped.stops("use {schema}")
        node.run("pipeline", "pause", piped.name)
        node.run("pipeline", "reset", piped.name, "--to", "beginning")
        start(piped, server, table="{schema}_{table}", create_table=True)
        node.run("pipeline", "resume", piped.name)
        piped.catch_up()
        equal("1|eu\n1|us", server.sql("TABLE eu_sales; TABLE us_sales"))


def test_a_captured_table_is_copied_without_loss(node: Node, server: Postgres) -> None:
    columns = """id int GENERATED ALWAYS AS IDENTITY, part text, n numeric, f float8, b bytea, j jsonb, at timestamptz,
        local timestamp, span interval, list text[], docs json[], box box[], m money, PRIMARY KEY (id, part)"""
    with Captured(
        node, server, f"CREATE TABLE kinds ({columns}); CREATE TABLE copy (LIKE kinds INCLUDING ALL)"
    ) as shop:
        insert = r"""INSERT INTO kinds VALUES (DEFAULT, 'a', 1.10, 'NaN', '\x00ff', 'null', 'infinity', '0044-03-15 BC',
            '1 day -2 hours', '{{"a\"b",NULL},{"NULL","\\"}}', '{"[1]","\"x\""}', '{(1,1),(0,0);(2,2),(0,0)}', 1234.5);
            INSERT INTO kinds (part, j) VALUES ('b', '"5"'), ('c', NULL);"""
        shop.sql(insert)
        pipeline = shop.pipeline("kinds")
        config = {"connection": server.connection(shop.name), "table": "copy"}
        pipeline["plugins"]["out"] = {"file": "builtin:postgres", "config": config, "grants": server.grants()}
        node.apply(pipeline | {"sinks": {"out": {"from": f"{shop.name}.kinds", "plugin": "out"}}})
        shop.sql(f"{insert} DELETE FROM kinds WHERE id = 3; UPDATE kinds SET part = 'z', n = 2 WHERE id = 4")
        rows = "SELECT found::text FROM {} found ORDER BY id"
        eventually(lambda: shop.sql(rows.format("copy")) == shop.sql(rows.format("kinds")), "the tables are equal")


def test_kills_of_either_side_lose_and_repeat_nothing(node: Node, server: Postgres) -> None:
    count, kills = (20_000, 2) if IS_GATE else (400_000, 20)
    with Piped(node, "postgres", server.grants(), 3) as piped:
        piped.sink["parallelism"] = 2
        server.sql(f"CREATE TABLE {piped.name} (id int CHECK (id % 997 <> 0))")
        piped.produce((str(n), {"id": n}) for n in range(count))
        start(piped, server, max_records=300)
        for kill in range(kills):
            goal = count * (kill + 1) // (kills + 2)
            eventually(lambda goal=goal: int(server.sql(f"SELECT count(*) FROM {piped.name}")) > goal, "rows arrive")
            victim = server if kill % 2 else node
            victim.kill()
            victim.start()
        piped.catch_up()
        written = server.sql(f"SELECT id FROM {piped.name} ORDER BY id").split()
        equal([n for n in range(count) if n % 997], list(map(int, written)))
        equal(list(range(0, count, 997)), sorted(json.loads(value)["id"] for value, _ in piped.letters()))


def test_errors_of_the_setup_are_named_and_cause_no_dead_letter(node: Node, server: Postgres) -> None:
    def check(**config: Any) -> str:
        pipeline = piped.pipeline(**{"connection": server.connection(), "table": piped.name} | config)
        done = node.attempt("validate", "--connect", node.write(pipeline))
        return f"{done.returncode} {done.stdout}{done.stderr}"

    with Piped(node, "postgres", server.grants()) as piped:
        assert "does not exist" in check() and check(create_table=True).startswith("0 ")
        server.sql(f"""CREATE TABLE {piped.name} (id int); CREATE USER reader PASSWORD $${Postgres.PASSWORD}$$;
            CREATE SCHEMA own AUTHORIZATION reader""")
        assert "has no primary key" in check(mode="upsert") and "CREATE UNIQUE INDEX" in check(key="id")
        server.sql("CREATE TABLE own.users (id int PRIMARY KEY, email text UNIQUE)")
        assert all("second unique index" in check(table=table) for table in ("own.users", "own.{table}"))
        reader = {"connection": server.connection() | {"user": "reader"}, "offsets_table": "own.offsets"}
        assert "GRANT INSERT" in check(**reader)
        piped.produce([(None, {"id": 1})])
        start(piped, server, **reader)
        piped.stops("permission denied")
        equal([], piped.letters())


@not_in_gate
def test_a_server_that_hangs_and_a_wrong_password_lose_nothing(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        server.sql(f"CREATE TABLE {piped.name} (id int)")
        connection = server.connection() | {"timeout_ms": 2000}
        piped.produce((None, {"id": n}) for n in range(100))
        start(piped, server, connection=connection)
        piped.catch_up()
        server.signal_all(signal.SIGSTOP)
        try:
            piped.produce((None, {"id": n}) for n in range(100, 200))
            piped.shows("has not answered")
            node.secret("postgres", "a wrong password")
            node.kill()
            node.start()
        finally:
            server.signal_all(signal.SIGCONT)
        try:
            piped.stops("password authentication failed")
            said = json.dumps(node.status()) + node.log()
            assert "a wrong password" not in said and Postgres.PASSWORD not in said
        finally:
            node.secret("postgres", Postgres.PASSWORD)
        node.run("pipeline", "pause", piped.name)
        node.run("pipeline", "resume", piped.name)
        piped.catch_up()
        equal("200|200", server.sql(f"SELECT count(*), count(DISTINCT id) FROM {piped.name}"))
        equal([], piped.letters())


@not_in_gate
def test_a_former_owner_that_wakes_up_adds_nothing(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants(), 2) as piped:
        server.sql(f"CREATE TABLE {piped.name} (id int CHECK (id % 997 <> 0))")
        config = {"connection": server.connection(), "table": piped.name, "max_records": 20}
        piped.produce((str(n), {"id": n}) for n in range(5000))
        with piped.worker(**config) as former:
            eventually(lambda: server.sql(f"SELECT 1 FROM {piped.name} LIMIT 1"), "rows arrive")
            former.send_signal(signal.SIGSTOP)
            with piped.worker(**config):
                piped.catch_up()
                former.send_signal(signal.SIGCONT)
            # Only the former owner is left for these.
            piped.produce((str(n), {"id": n}) for n in range(5000, 6000))
            piped.catch_up()
        written = server.sql(f"SELECT id FROM {piped.name} ORDER BY id").split()
        equal([n for n in range(6000) if n % 997], list(map(int, written)))
        equal(list(range(0, 6000, 997)), sorted(json.loads(value)["id"] for value, _ in piped.letters()))


if __name__ == "__main__":
    with Postgres() as the_server, Node() as the_node:
        the_node.secret("postgres", Postgres.PASSWORD)
        tests = [test for name, test in globals().items() if name.startswith("test_")]
        run_tests(tests, the_node, the_server)
