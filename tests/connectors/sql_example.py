"""Runs examples/sql under load and kills, and queries whose columns come from schemas and from captured tables."""

import json
import random
import select
import socket
import ssl
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import Request, urlopen

from captured import Captured, Row, parse
from checks import IS_GATE, PATIENCE, equal, eventually, run_tests
from node import Node
from servers import Postgres, free_port

EXAMPLE = Path(__file__).parents[2] / "examples/sql"
KILLS = 1 if IS_GATE else 10

AVRO = {
    "id": "long",
    "price": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}],
    "seen": {"type": "long", "logicalType": "timestamp-millis"},
    "born": {"type": "int", "logicalType": "date"},
    "took": {"type": "fixed", "name": "Took", "size": 12, "logicalType": "duration"},
    "size": {"type": "enum", "name": "Size", "symbols": ["S", "L"]},
    "tags": {"type": "array", "items": "string"},
}
PROTOBUF = """syntax = "proto3";
    import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
    import "google/type/date.proto"; import "confluent/type/decimal.proto";
    message Sale {
      enum Size { S = 0; L = 1; }
      int64 id = 1; confluent.type.Decimal price = 2; google.protobuf.Timestamp seen = 3; google.type.Date born = 4;
      google.protobuf.Duration took = 5; Size size = 6; repeated string tags = 7;
    }"""
JSON = {
    "id": {"type": "integer"},
    "price": {"type": ["number", "null"]},
    "seen": {"type": "string", "format": "date-time"},
    "born": {"type": "string", "format": "date"},
    "took": {"type": "string", "format": "duration"},
    "size": {"enum": ["S", "L"]},
    "tags": {"type": "array"},
}
SCHEMAS = {
    "avro": json.dumps({"type": "record", "name": "Sale", "fields": [{"name": n, "type": t} for n, t in AVRO.items()]}),
    "protobuf": PROTOBUF,
    "json": json.dumps({"type": "object", "properties": JSON}),
}
SALE = {"id": 7, "price": 0.1, "seen": "2024-01-31T23:59:00Z", "born": "2024-02-28", "size": "L", "tags": ["a", "b"]}
SALES = "SELECT id / 2 AS a, price * 3 AS b, seen + took AS c, born + 1 AS d, lower(size) || (tags ->> 1) AS e FROM "
SOLD = '{"a": 3, "b": 0.3, "c": "2024-02-01T00:00:30Z", "d": "2024-02-29", "e": "lb"}'

# The type of a column, a value, and an expression whose result depends on the type.
TYPES = [
    ("boolean", "t", "NOT {}"),
    ("smallint", "7", "{} / 2"),
    ("bigint", "9007199254740993", "{} + 2"),
    ("numeric", "NaN", "{} + 1"),
    ("price", "1.5", "{} * 3"),
    ("real", "0.1", "{}::float8"),
    ("float8", "-Infinity", "abs({})"),
    ("varchar(5)", "é ", "length({})"),
    ("char(5)", "ab", "{} = 'ab'"),
    ("date", "0044-03-15 BC", "{} + 1"),
    ("time(3)", "23:30:00.5", "{} + interval '1 hour'"),
    ("timestamp(0)", "2024-01-31 10:00", "{} + interval '1 month'"),
    ("timestamptz", "2024-01-31 10:00+02", "{} AT TIME ZONE 'Asia/Tokyo'"),
    ("interval", "-1 month 2 days -3.5 seconds", "{}"),
    ("uuid", "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11", "{} = 'A0EEBC999C0B4EF8BB6D6BB9BD380A11'"),
    ("bytea", r"\x00ff", "{}"),
    ("json", '{"a": [1, 2]}', "{} -> 'a' ->> 1"),
    ("jsonb", '"12"', "jsonb_typeof({})"),
    ("int[]", "{1,NULL,3}", "to_jsonb({}) ->> 2"),
    ("oid", "4000000000", "{}"),
    ("mood", "sad", "{} = 'sad'"),
]


def settles(node: Node, expected: object, probe: Callable[[], object]) -> None:
    def is_equal() -> bool:
        stages = json.loads(node.request("GET", "status"))["stages"]
        equal([], [stage["reason"] for stage in stages if stage["state"] == "failed"])
        return probe() == expected

    try:
        eventually(is_equal, "the result is right")
    except AssertionError:
        equal(expected, probe())
        raise


def check(node: Node, command: str, pipeline: Row, is_accepted: bool, *texts: str) -> str:
    done = node.attempt(command, node.write(pipeline))
    output = done.stdout + done.stderr
    assert (done.returncode == 0) == is_accepted, output
    assert all(text in output for text in texts), output
    return output


def reader(name: str, sql: str) -> Row:
    return {"pipeline": name, "topics": {name: {}}, "stages": {"query": {"sql": sql, "to": name}}}


def test_the_example_equals_its_query_after_kills(node: Node, server: Postgres) -> None:
    check_revenue(node, server, EXAMPLE / "pipeline.yaml", KILLS)


def check_revenue(node: Node, server: Postgres, file: Path, kills: int) -> None:
    def wait_for_results(count: int) -> None:
        seen: set[str] = set()

        def has_changed() -> bool:
            seen.add(server.sql("SELECT sum(revenue) FROM revenue"))
            return len(seen) > count

        settles(node, True, has_changed)

    def differences() -> str:
        return server.sql((EXAMPLE / "differences.sql").read_text())

    node.secret("shop-password", server.PASSWORD)
    server.sql((EXAMPLE / "schema.sql").read_text())
    variables = [f"--set=PORT={server.port}", "--set=DATABASE=postgres", "--set=DATABASE_USER=postgres"]
    node.run("apply", str(file), *variables)
    options = ["-n", "-f", str(EXAMPLE / "load.sql"), "-c", "2", "-R", "200", "-T", "1800", "postgres"]
    with subprocess.Popen([*server.client("pgbench"), *options], stdout=subprocess.DEVNULL) as load:
        try:
            for _ in range(kills):
                wait_for_results(random.randint(2, 5))
                node.kill()
                node.start()
            wait_for_results(2)
            assert load.poll() is None, "pgbench has failed"
        finally:
            load.kill()
    sessions = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgbench'"
    eventually(lambda: not server.sql(sessions), "the load has ended")
    settles(node, "", differences)
    server.sql("UPDATE customers SET country = 'DE' WHERE country = 'US'")
    settles(node, "", differences)
    node.run("pipeline", "delete", "shop")


def test_schemas_give_columns(node: Node, _: Postgres) -> None:
    topics: Row = {f"in_{name}": {"schema": {"format": name, "text": text}} for name, text in SCHEMAS.items()}
    stages = {name: {"sql": f"{SALES}in_{name}", "to": "sold"} for name in SCHEMAS}
    sales = {topic: SALE | {"took": "90s" if "proto" in topic else "PT90S"} for topic in topics}
    pipeline = {"pipeline": "sales", "topics": topics | {"sold": {}}, "stages": stages}
    case = {"name": "each format", "input": {topic: [{"value": sale}] for topic, sale in sales.items()}}
    cases = node.directory / "sales.test.yaml"
    expected = {"output": {"sold": [{"value": json.loads(SOLD)}] * 3}}
    cases.write_text(json.dumps([case | expected]))
    node.run("test", node.write(pipeline))

    node.apply(pipeline)
    # Here the schema is a registered one, and its columns pass a stage.
    registered = reader("registered", f"{SALES}in_avro UNION ALL {SALES}decoded")
    registered["stages"]["decode"] = {"from": "in_protobuf", "plugin": "builtin:decode", "to": "decoded"}
    # So do the columns of a query, and those of a topic whose records are still encoded.
    registered["stages"]["query"]["to"] = "first"
    registered["stages"] |= {
        "encoded": {"from": "in_json", "to": "encoded"},
        "copy": {"from": "first", "to": "copied"},
        "again": {"sql": f"SELECT * FROM copied UNION ALL {SALES}encoded", "to": "registered"},
    }
    node.apply(registered)
    for topic, sale in sales.items():
        node.run("produce", "-t", topic, stdin=json.dumps(sale))
    results = ["sold", "registered"]
    settles(node, [parse(SOLD)] * 6, lambda: [parse(value) for topic in results for _, value in node.records(topic)])
    check(node, "validate", reader("misspelt", "SELECT prize FROM in_json"), False, "prize", "price")
    node.run("pipeline", "delete", "sales")
    node.run("pipeline", "delete", "registered")


def test_a_captured_table_gives_columns_and_key(node: Node, server: Postgres) -> None:
    columns = ", ".join(f"c{at} {name} DEFAULT '{value}'" for at, (name, value, _) in enumerate(TYPES))
    schema = f"""CREATE TYPE mood AS ENUM ('sad', 'fine'); CREATE DOMAIN cents numeric(8, 2); CREATE DOMAIN price cents;
        CREATE TABLE things (id int PRIMARY KEY, pin text, net inet, {columns});
        INSERT INTO things VALUES (1), (2), (3); INSERT INTO things VALUES (4{", NULL" * (2 + len(TYPES))})"""
    results = ", ".join(f"({text.format(f'c{at}')})::text AS r{at}" for at, (*_, text) in enumerate(TYPES))
    with Captured(node, server, schema) as shop:
        topic = shop.topic_of("things")
        shop.apply({"name": "things", "exclude": ["pin"]})
        typed = reader("typed", f"SELECT id AS thing, {results} FROM kept")
        keep = {"plugin": "builtin:filter", "config": {"field": "after.id", "not_equals": 2}}
        typed["stages"]["keep"] = keep | {"from": topic, "to": "kept"}
        assert "inet" not in check(node, "apply", typed, True, "public.mood", "read as text")
        shop.sql("DELETE FROM things WHERE id = 3")
        rows = server.rows(f"SELECT id AS thing, {results} FROM things WHERE id <> 2", shop.name)
        expected = {f'{{"thing":{row["thing"]}}}': row for row in rows}
        settles(node, expected, lambda: {key: parse(row) for key, row in dict(node.records("typed")).items() if row})
        check(node, "validate", reader("pins", f"SELECT pin FROM {topic}"), False, '"pin"')

        server.sql(f"ALTER DATABASE {shop.name} ALLOW_CONNECTIONS false")
        check(node, "apply", typed, True, "keeps the columns of the applied pipeline")
        refusal = check(node, "validate", reader("ids", f"SELECT id FROM {topic}"), False, "can't describe")
        assert str(server.port) not in refusal, refusal
        node.run("pipeline", "delete", "typed")


def capturing(server: Postgres, port: int) -> Row:
    config = {"connection": server.connection("postgres") | {"port": port}, "tables": ["slow"]}
    grants = server.grants() | {"tcp": [f"127.0.0.1:{port}"]}
    return reader("own", "SELECT id FROM own.slow") | {
        "plugins": {"changes": {"file": "builtin:postgres-changes", "config": config, "grants": grants}},
        "sources": {"capture": {"plugin": "changes", "to": "own.slow"}},
    }


def test_columns_need_the_rights_of_the_user(_: Node, server: Postgres) -> None:
    node = Node(flags=["--secure"])
    node.secret("postgres", server.PASSWORD)
    password = node.settings["admin.password.file"] = str(node.directory / "secrets/postgres")
    node.variables["MILLSTREAM_ADMIN_CA"] = str(node.directory / "data/security/authorities.pem")

    def log_in(user: str) -> None:
        token = node.run("login", "--user", user, "--password-file", password, "--print")
        node.variables["MILLSTREAM_TOKEN"] = token.strip()

    with node, socket.create_server(("127.0.0.1", 0)) as listener:
        node.admin = f"https://{node.admin}"
        log_in("admin")
        topics = {"hidden": {"schema": {"format": "avro", "text": SCHEMAS["avro"]}}, "own.in": {}}
        node.apply({"pipeline": "hidden", "topics": topics, "stages": {"copy": {"from": "hidden", "to": "own.in"}}})
        node.run("user", "create", "ada", "--password-file", password)
        own = ["--resource-pattern-type=prefixed", "--topic=own", "--group=own", "--pipeline=own"]
        node.run("acl", "add", "--allow-principal=User:ada", "--operation=all", *own)
        log_in("ada")
        check(node, "validate", reader("own", 'SELECT prize FROM "own.in"'), False, "price")
        of_copy = reader("own", 'SELECT price FROM "own.in"')
        check(node, "apply", of_copy, False, "ada", "subject")
        for command in ["validate", "plan", "apply"]:
            assert "price" not in check(node, command, reader("own", "SELECT prize FROM hidden"), False, "ada")
            check(node, command, capturing(server, listener.getsockname()[1]), False, "ada")
        assert not select.select([listener], [], [], 0)[0], "the source has connected"

        log_in("admin")
        node.run("acl", "add", "--allow-principal=User:ada", "--operation=read", "--subject=hidden-value")
        declaring = reader("other", 'SELECT bonus FROM "own.plain"')
        declaring["topics"]["own.plain"] = {"columns": "bonus numeric"}
        node.apply(declaring)
        tls = ssl.create_default_context(cafile=node.variables["MILLSTREAM_ADMIN_CA"])

        def call(route: str, body: bytes | None = None) -> bytes:
            token = node.variables["MILLSTREAM_TOKEN"]
            headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
            with urlopen(Request(f"{node.admin}/v1/topics/own.plain/{route}", body, headers), context=tls) as answer:
                return bytes(answer.read())

        call("records?format=records", b'[{"value": {"note": "a"}}]')
        equal("bonus numeric, note text", json.loads(call("columns"))["declaration"])
        log_in("ada")
        equal("note text", json.loads(call("columns"))["declaration"])
        check(node, "apply", of_copy, True)


def test_a_server_that_hangs_delays_no_other_change(node: Node, server: Postgres) -> None:
    port = free_port()
    hanging = capturing(server, port)
    other = {"pipeline": "other", "topics": {"a": {}, "b": {}}, "stages": {"copy": {"from": "a", "to": "b"}}}
    with ThreadPoolExecutor() as pool, socket.create_server(("127.0.0.1", port)) as listener:
        listener.settimeout(PATIENCE)
        refused = pool.submit(check, node, "apply", hanging, False, 'source "capture" can\'t describe', str(port))
        with listener.accept()[0]:
            node.apply(other)
            assert not refused.done()
    refused.result()


def main() -> None:
    tests = [
        test_the_example_equals_its_query_after_kills,
        test_schemas_give_columns,
        test_a_captured_table_gives_columns_and_key,
        test_columns_need_the_rights_of_the_user,
        test_a_server_that_hangs_delays_no_other_change,
    ]
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        run_tests(tests, node, server)


if __name__ == "__main__":
    main()
