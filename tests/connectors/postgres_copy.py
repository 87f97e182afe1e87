"""Captured tables are written to a second database with the same schema, and SQL compares the two."""

import itertools
import random
from typing import Any

from captured import Captured
from checks import IS_GATE, equal, eventually, not_in_gate, run_tests, until_equal
from node import Node
from pgbouncer import PgBouncer
from servers import Postgres
from sinks import Piped

FAMILY = """
    CREATE TABLE parents (id int PRIMARY KEY, n int, serial int GENERATED ALWAYS AS IDENTITY);
    CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents ON UPDATE CASCADE ON DELETE CASCADE);
    CREATE TABLE toys (child int REFERENCES children ON UPDATE CASCADE ON DELETE CASCADE, id int,
        giver int REFERENCES parents ON UPDATE CASCADE ON DELETE SET NULL, PRIMARY KEY (child, id));
    CREATE TABLE rings (id int PRIMARY KEY, next int REFERENCES rings DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE items (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, serial int GENERATED ALWAYS AS IDENTITY,
        n int, twice int GENERATED ALWAYS AS (n * 2) STORED);"""
TABLES = ["parents", "children", "toys", "rings", "items"]
ROWS = """INSERT INTO parents SELECT generate_series(1, 20); INSERT INTO children SELECT id, id FROM parents;
    INSERT INTO toys SELECT id, id, 21 - id FROM children;"""


class Copy:
    """The copy of some tables, through one topic. The user `owner` has no rights beyond its database."""

    def __init__(self, shop: Captured, schema: str, tables: list[str], partitions: int, user: str) -> None:
        self.shop = shop
        self.tables = tables
        self.database = f"{shop.name}_copy"
        shop.server.sql(f"CREATE DATABASE {self.database} OWNER {user}")
        self.sql(f"SET ROLE {user}; {schema}")
        self.pipeline = shop.pipeline(*({"name": table, "topic": shop.name} for table in tables))
        self.pipeline["topics"] = {shop.name: {"partitions": partitions}, shop.topic_of("marks"): {"partitions": 1}}
        self.pipeline["sources"]["capture"]["to"] = list(self.pipeline["topics"])
        connection = shop.server.connection(self.database) | {"user": user}
        self.config: dict[str, Any] = {"connection": connection, "table": "{table}", "max_records": 23}
        self.config["cascades"] = "in_order"
        self.plugin = {"file": "builtin:postgres", "config": self.config, "grants": shop.server.grants()}
        self.pipeline["plugins"]["out"] = self.plugin
        sink = {"from": shop.name, "plugin": "out", "on_error": "stop", "parallelism": min(partitions, 2)}
        self.pipeline["sinks"] = {"out": sink}

    def sql(self, statements: str) -> str:
        return self.shop.server.sql(statements, self.database)

    def start(self) -> str:
        """Returns the warnings of `apply`."""
        done = self.shop.node.attempt("apply", self.shop.node.write(self.pipeline))
        assert done.returncode == 0, done.stderr
        self.shop.shows("streaming")
        return done.stderr

    def start_anyway(self, remedy: str = "GRANT SET") -> str:
        """Checks that `apply` refuses the copy and creates nothing. Then starts it with the option for that."""
        for command in (["apply"], ["validate", "--connect"]):
            done = self.shop.node.attempt(*command, self.shop.node.write(self.pipeline))
            assert done.returncode == 1 and "can't copy the table public.parents" in done.stderr, done.stderr
            assert remedy in done.stderr, done.stderr
        equal({}, self.shop.status())
        equal("", self.shop.sql("TABLE pg_publication"))
        self.config["cascades"] = "stop"
        return self.start()

    def failure(self) -> str:
        stages = [stage for stage in self.shop.node.status()["stages"] if stage["pipeline"] == self.shop.name]
        return "".join(stage["reason"] for stage in stages if stage["state"] == "failed")

    def compare(self, *more: str) -> None:
        query = "".join(f"SELECT '{name}', found::text FROM {name} found ORDER BY 2;" for name in [*self.tables, *more])
        expected = self.shop.sql(query)
        eventually(lambda: self.sql(query) == expected or self.failure(), "the copy equals its source")
        equal("", self.failure())


def workload(seed: int, count: int) -> str:
    """Returns random transactions. Keys are used again, and a transaction that breaks a constraint is left out."""
    chance = random.Random(seed)
    weights = {
        "INSERT INTO parents VALUES ({a}, {b})": 12,
        "INSERT INTO children SELECT {a}, max(id) FROM parents WHERE id <= {b}": 12,
        "INSERT INTO toys SELECT id, {a}, (SELECT min(id) FROM parents) FROM children WHERE id % 7 = {b} % 7": 8,
        "UPDATE parents SET id = {a}, n = n + 1 WHERE id = {b}": 12,
        "UPDATE parents SET n = {a} WHERE id < {b}": 2,
        "UPDATE children SET id = {a} WHERE id = {b}": 8,
        "UPDATE children SET parent = {a} WHERE parent = {b}; DELETE FROM parents WHERE id = {b}": 4,
        "DELETE FROM parents WHERE id = {a}": 3,
        "INSERT INTO rings SELECT {a} * 100 + n, {a} * 100 + n % {b} + 1 FROM generate_series(1, {b}) n": 3,
        "DELETE FROM rings WHERE id / 100 = {a}": 3,
        "INSERT INTO items (n) SELECT generate_series(1, {a})": 4,
        "UPDATE items SET n = {a} WHERE n = {b}": 3,
        "UPDATE items SET serial = DEFAULT WHERE n = {a}; UPDATE items SET id = DEFAULT WHERE n = {b}": 3,
        "INSERT INTO items (n) VALUES (0); TRUNCATE items RESTART IDENTITY; INSERT INTO items (n) VALUES (1), (2)": 1,
        "TRUNCATE parents, rings CASCADE": 0.3,
    }
    chosen = chance.choices(list(weights), list(weights.values()), k=count)
    texts = (text.format(a=chance.randint(1, 30), b=chance.randint(1, 30)) for text in chosen)
    return "".join(f"DO $$BEGIN {text}; EXCEPTION WHEN integrity_constraint_violation THEN END$$;" for text in texts)


def copy_random_changes(node: Node, server: Postgres, partitions: int, user: str) -> None:
    with Captured(node, server, FAMILY + ROWS + workload(0, 50)) as shop:
        copy = Copy(shop, FAMILY, TABLES, partitions, user)
        equal(user == "owner", "foreign key" in copy.start())
        shop.sql(f"TRUNCATE parents CASCADE; {ROWS} UPDATE toys SET giver = 2; DELETE FROM parents WHERE id = 2")
        for seed in range(1, 2 if IS_GATE else 6):
            shop.sql(workload(seed, 300))
            if seed % 2 == 0:
                victim = node if seed % 4 else server
                victim.kill()
                victim.start()
            copy.compare()


def test_a_replica_needs_no_order_between_partitions(node: Node, server: Postgres) -> None:
    copy_random_changes(node, server, 3, "postgres")


def test_enforced_foreign_keys_act_as_at_the_source(node: Node, server: Postgres) -> None:
    copy_random_changes(node, server, 1, "owner")


def test_the_sink_stops_before_a_cascade_that_is_out_of_order(node: Node, server: Postgres) -> None:
    with Captured(node, server, FAMILY + ROWS) as shop:
        copy = Copy(shop, FAMILY + ROWS, TABLES, 3, "owner")
        assert "GRANT SET" in copy.start_anyway()
        assert "GRANT SET" in node.run("validate", "--connect", node.write(copy.pipeline))
        shop.sql("UPDATE parents SET id = id + 100")
        eventually(lambda: "GRANT SET" in copy.failure(), "the sink stops")
        equal("20", copy.sql("SELECT count(giver) FROM toys"))


def test_order_alone_lets_no_foreign_key_act(node: Node, server: Postgres) -> None:
    with Captured(node, server, FAMILY + ROWS) as shop:
        copy = Copy(shop, FAMILY, TABLES, 1, "owner")
        del copy.config["cascades"]
        copy.start_anyway()
        copy.compare()
        shop.sql("""WITH gone AS (DELETE FROM parents WHERE id = 2 RETURNING id)
            UPDATE children SET parent = 3 WHERE parent IN (TABLE gone)""")
        assert "could destroy" in eventually(copy.failure, "the sink stops")
        equal("20", copy.sql("SELECT count(*) FROM toys"))


def test_a_foreign_key_may_span_the_schemas_of_two_sinks(node: Node, server: Postgres) -> None:
    schema = """CREATE SCHEMA a; CREATE SCHEMA b; CREATE TABLE a.parents (id int PRIMARY KEY);
        CREATE TABLE b.children (id int PRIMARY KEY, parent int REFERENCES a.parents ON UPDATE CASCADE);"""
    rows = "INSERT INTO a.parents SELECT generate_series(1, 20); INSERT INTO b.children SELECT id, id FROM a.parents"
    with Captured(node, server, schema + rows) as shop:
        copy = Copy(shop, schema, ["a.parents", "b.children"], 3, "postgres")
        del copy.config["cascades"]
        shop.topic = {"partitions": 3}
        copy.pipeline = shop.pipeline(*({"name": name, "topic": shop.topic_of(name)} for name in copy.tables))
        copy.pipeline["plugins"]["out"] = copy.plugin
        copy.pipeline["sinks"] = {
            name[0]: {"from": shop.topic_of(name), "plugin": "out", "config": copy.config | {"table": name}}
            for name in copy.tables
        }
        copy.start()
        copy.compare()
        shop.sql("UPDATE a.parents SET id = id + 100")
        copy.compare()


def test_apply_follows_the_tables_of_another_pipeline_through_a_stage(node: Node, server: Postgres) -> None:
    with Captured(node, server, FAMILY + ROWS) as shop:
        copy = Copy(shop, FAMILY, TABLES, 1, "owner")
        passed = f"{shop.name}.passed"
        topics = {passed: {"partitions": 3}}
        second = {
            "pipeline": f"{shop.name}-sink",
            "topics": topics,
            "plugins": {"out": copy.pipeline["plugins"].pop("out")},
            "stages": {"pass": {"from": shop.name, "to": passed}},
            "sinks": {"out": copy.pipeline.pop("sinks")["out"] | {"from": passed}},
        }
        copy.start()
        done = node.attempt("apply", node.write(second))
        assert done.returncode == 1 and "can't copy the table public.parents" in done.stderr, done.stderr
        topics[passed]["partitions"] = 1
        node.apply(second)
        shop.sql("UPDATE parents SET id = id + 100")
        copy.compare()
        node.run("pipeline", "delete", f"{shop.name}-sink")


@not_in_gate
def test_apply_refuses_a_cascade_to_rows_that_are_not_copied(node: Node, server: Postgres) -> None:
    for schema in (FAMILY, FAMILY.replace(" ON DELETE CASCADE", "").replace(" ON DELETE SET NULL", "")):
        with Captured(node, server, schema + ROWS) as shop:
            Copy(shop, schema + ROWS, ["parents"], 3, "postgres").start_anyway("is a copy, too")


@not_in_gate
def test_a_copy_that_was_loaded_before_must_be_declared(node: Node, server: Postgres) -> None:
    with Captured(node, server, FAMILY + ROWS) as shop:
        copy = Copy(shop, FAMILY + ROWS, TABLES, 3, "postgres")
        copy.pipeline["plugins"]["changes"]["config"]["snapshot"] = False
        copy.start_anyway("set `replica: true`")
        copy.config["replica"] = True
        del copy.config["cascades"]
        copy.start()
        shop.sql("UPDATE children SET parent = 3 WHERE parent = 2; DELETE FROM parents WHERE id = 2")
        shop.sql("UPDATE parents SET id = id + 100")
        copy.compare()


@not_in_gate
def test_the_sink_stops_before_an_update_cascades_out_of_order(node: Node, server: Postgres) -> None:
    for column in ("id", "code"):
        schema = f"""CREATE TABLE parents (id int PRIMARY KEY, code int UNIQUE, n int);
            CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents ({column}) ON UPDATE CASCADE);
            INSERT INTO parents VALUES (1, 1); INSERT INTO children VALUES (1, 1);"""
        with Captured(node, server, schema) as shop:
            copy = Copy(shop, schema, ["parents", "children"], 1, "owner")
            copy.pipeline = shop.pipeline(*copy.tables)
            copy.pipeline["topics"] = {topic: {"partitions": 1} for topic in copy.pipeline["topics"]}
            copy.pipeline["plugins"]["out"] = copy.plugin
            sink = {"plugin": "out", "on_error": "stop"}
            copy.pipeline["sinks"] = {name: sink | {"from": shop.topic_of(name)} for name in copy.tables}
            copy.start_anyway()
            for statement in ("UPDATE children SET parent = NULL", "UPDATE parents SET n = 1"):
                shop.sql(statement)
                copy.compare()
            # The child belongs to the new row, and must not follow the old one.
            shop.sql("""UPDATE parents SET id = 2, code = 2; INSERT INTO parents VALUES (1, 1);
                UPDATE children SET parent = 1""")
            assert "ON UPDATE" in eventually(copy.failure, "the sink stops")
            equal("1|1|1", copy.sql("TABLE parents"))


def copy_spellings(node: Node, server: Postgres, form: str, instances: int) -> None:
    words = ["'ab' || n", "'Ab' || n", "'AB' || n"]
    kinds = {
        "mails": ("extra.citext", words),
        "names": ("text COLLATE caseless", words),
        "codes": ("bpchar", ["n", "n || ' '", "n || '  '"]),
        "amounts": ("numeric", ["n", "n * 1.0", "n * 1.00"]),
    }
    schema = """CREATE SCHEMA extra; CREATE EXTENSION citext SCHEMA extra;
        CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);"""
    for table, (kind, _) in kinds.items():
        schema += f"""CREATE TABLE {table} (id {kind}, n int, topic float8 DEFAULT random(), empty jsonb,
            twice int GENERATED ALWAYS AS (n * 2) STORED, PRIMARY KEY (id, n));"""
    fill = "INSERT INTO {table} SELECT {key}, n FROM generate_series(1, 20) n ON CONFLICT DO NOTHING;"
    respell = "UPDATE {table} SET id = {key}; UPDATE {table} SET topic = random() WHERE n > 15;"
    delete = "DELETE FROM {table} WHERE n % 2 = 0;"
    rounds = [[fill, respell, respell], [respell, delete + fill, delete]]
    if form == "debezium":
        rounds.append([respell, "TRUNCATE {table};" + fill])
    with Captured(node, server, schema) as shop:
        copy = Copy(shop, schema, list(kinds), 3, "postgres")
        copy.pipeline["plugins"]["changes"]["config"]["format"] = form
        copy.pipeline["sinks"]["out"]["parallelism"] = instances
        copy.start()
        for texts in rounds:
            for table, (_, keys) in kinds.items():
                shop.sql("".join(text.format(table=table, key=keys[at]) for at, text in enumerate(texts)))
            copy.compare()
        waiting = "SELECT count(*) FROM millstream_offsets WHERE partition = -6"
        eventually(lambda: copy.sql(waiting) == "0", "no row waits")
        copy.compare()


def test_spellings_of_a_key_need_no_order(node: Node, server: Postgres) -> None:
    copy_spellings(node, server, "debezium", 1)


@not_in_gate
def test_instances_share_the_spellings_of_plain_rows(node: Node, server: Postgres) -> None:
    copy_spellings(node, server, "rows", 3)


@not_in_gate
def test_spellings_stop_the_sink_before_a_cascade(node: Node, server: Postgres) -> None:
    schema = FAMILY.replace("id int", "id numeric", 1) + ROWS
    with Captured(node, server, schema + "UPDATE parents SET id = id * 1.0") as shop:
        copy = Copy(shop, schema, ["parents"], 3, "owner")
        copy.start_anyway()
        assert "another spelling" in eventually(copy.failure, "the sink stops")
        equal("20", copy.sql("SELECT count(giver) FROM toys"))


@not_in_gate
def test_a_cascade_to_empty_tables_needs_no_order(node: Node, server: Postgres) -> None:
    with Captured(node, server, FAMILY + ROWS) as shop:
        copy = Copy(shop, FAMILY, ["parents"], 3, "owner")
        copy.start()
        shop.sql("UPDATE parents SET id = id + 100")
        copy.compare()


@not_in_gate
def test_a_deferred_foreign_key_waits_for_other_partitions(node: Node, server: Postgres) -> None:
    with Captured(node, server, FAMILY + workload(7, 300)) as shop:
        copy = Copy(shop, FAMILY, ["rings"], 3, "owner")
        copy.pipeline["sinks"]["out"]["parallelism"] = 1
        copy.start()
        shop.sql(workload(8, 2000) + "INSERT INTO rings SELECT -n, n - 3001 FROM generate_series(1, 3000) n")
        copy.compare()


def copy_out_of_order(node: Node, server: Postgres, timing: str, has_own_sinks: bool) -> None:
    schema = f"""CREATE TABLE parents (id int PRIMARY KEY, boss int REFERENCES parents);
        CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents {timing});"""
    rows = """INSERT INTO parents SELECT n, nullif(n / 10 * 10 + 9, n) FROM generate_series(0, 59) n;
        INSERT INTO children SELECT 59 - id, id FROM parents;"""
    move = """WITH moved AS (UPDATE parents SET id = id + 100, boss = boss + 100)
        UPDATE children SET parent = parent + 100;"""
    with Captured(node, server, schema + rows) as shop:
        copy = Copy(shop, schema, ["children", "parents"], 3, "owner")
        del copy.config["cascades"], copy.config["max_records"]
        if has_own_sinks:
            shop.topic = {"partitions": 3}
            copy.pipeline = shop.pipeline(*copy.tables)
            copy.pipeline["plugins"]["out"] = copy.plugin
            sink = {"plugin": "out", "on_error": "stop"}
            copy.pipeline["sinks"] = {name: sink | {"from": shop.topic_of(name)} for name in copy.tables}
        copy.start()
        copy.compare()
        shop.sql(move * 2)
        copy.compare()
        shop.sql(f"TRUNCATE parents, children; {rows} {move} DELETE FROM children WHERE id < 9")
        copy.compare()


@not_in_gate
def test_sinks_that_wait_for_each_other_write_out_of_order(node: Node, server: Postgres) -> None:
    copy_out_of_order(node, server, "DEFERRABLE INITIALLY DEFERRED", True)


@not_in_gate
def test_instances_that_wait_for_each_other_write_out_of_order(node: Node, server: Postgres) -> None:
    copy_out_of_order(node, server, "", False)


@not_in_gate
def test_rows_that_were_written_ahead_are_not_repeated_after_a_crash(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        server.sql(f"CREATE TABLE {piped.name} (id int PRIMARY KEY, boss int UNIQUE REFERENCES {piped.name})")
        rows = [{"id": key, "boss": boss} for key, boss in [(1, 4), (2, 9), (3, 3), (3, None), (4, 3)]]
        piped.produce((None, {"op": "c", "source": {}, "after": row}) for row in rows)
        node.apply(piped.pipeline(connection=server.connection(), table=piped.name, replica=False))
        query = f"TABLE {piped.name} ORDER BY id"
        eventually(lambda: server.sql(query) == "1|4\n3|\n4|3", "the rows are written ahead")
        equal([], piped.letters())
        node.kill()
        node.start()
        piped.catch_up()
        equal("1|4\n3|\n4|3", server.sql(query))
        equal([True], ["(boss)=(9)" in reason for _, reason in piped.letters()])


@not_in_gate
def test_a_row_that_was_written_ahead_may_take_a_unique_value(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        server.sql(f"CREATE TABLE {piped.name} (id int PRIMARY KEY, n int UNIQUE, boss int REFERENCES {piped.name})")
        rows = [{"id": key, "n": n, "boss": boss} for key, n, boss in [(1, 5, 9), (1, 6, 9), (2, 5, None)]]
        piped.produce((None, {"op": "c", "source": {}, "after": row}) for row in rows)
        node.apply(piped.pipeline(connection=server.connection(), table=piped.name, replica=False))
        query = f"TABLE {piped.name} ORDER BY id"
        eventually(lambda: server.sql(query) == "2|5|", "the row is written ahead")
        node.kill()
        server.sql(f"INSERT INTO {piped.name} VALUES (9)")
        node.start()
        piped.catch_up()
        equal("1|6|9\n2|5|\n9||", server.sql(query))
        equal([], piped.letters())


@not_in_gate
def test_the_sink_stops_if_apply_could_not_check_the_order(node: Node, server: Postgres) -> None:
    with Captured(node, server, FAMILY + ROWS) as shop:
        copy = Copy(shop, FAMILY + ROWS, TABLES, 3, "owner")
        server.sql(f"ALTER DATABASE {copy.database} CONNECTION LIMIT 0")
        assert "can't check the captured tables" in copy.start()
        server.sql(f"ALTER DATABASE {copy.database} CONNECTION LIMIT -1")
        shop.sql("UPDATE parents SET id = id + 100")
        assert "GRANT SET" in eventually(copy.failure, "the sink stops")
        equal("20", copy.sql("SELECT count(giver) FROM toys"))


@not_in_gate
def test_tables_that_are_not_copied_follow_their_parent(node: Node, server: Postgres) -> None:
    for form in ("debezium", "rows"):
        with Captured(node, server, FAMILY + ROWS) as shop:
            copy = Copy(shop, FAMILY + ROWS, ["parents"], 1, "postgres")
            copy.pipeline["plugins"]["changes"]["config"]["format"] = form
            copy.config["max_records"] = 1
            assert "is a copy, too" in copy.start()
            shop.sql("UPDATE parents SET id = id + 100; DELETE FROM parents WHERE id = 103")
            copy.compare("children", "toys")
            shop.sql("UPDATE parents SET serial = DEFAULT")
            assert "GENERATED BY DEFAULT" in eventually(copy.failure, "the sink stops")
            equal("19", copy.sql("SELECT count(*) FROM toys"))


@not_in_gate
def test_a_row_moves_to_another_partition_of_its_table(node: Node, server: Postgres) -> None:
    parts = """IDENTITY) PARTITION BY RANGE (id); CREATE TABLE high PARTITION OF parents DEFAULT;
        CREATE TABLE low PARTITION OF parents FOR VALUES FROM (0) TO (50);"""
    schema = FAMILY.replace("IDENTITY);", parts, 1)
    cases = [(1, "owner", "debezium"), (1, "owner", "rows"), (3, "postgres", "debezium")]
    for (partitions, user, form), target in itertools.product(cases, [schema, FAMILY]):
        with Captured(node, server, schema + ROWS) as shop:
            copy = Copy(shop, target, TABLES, partitions, user)
            copy.pipeline["plugins"]["changes"]["config"]["format"] = form
            copy.start()
            shop.sql("UPDATE parents SET id = id + 100 WHERE id > 5")
            copy.compare()
    for partitions in (1, 3):
        with Captured(node, server, schema + ROWS) as shop:
            copy = Copy(shop, schema + ROWS, ["parents"], partitions, "owner")
            copy.start_anyway()
            shop.sql("UPDATE parents SET n = 1")
            copy.compare()
            shop.sql("UPDATE parents SET id = id + 100")
            assert "could destroy" in eventually(copy.failure, "the sink stops")
            equal("20", copy.sql("SELECT count(giver) FROM toys"))


@not_in_gate
def test_changes_of_a_table_spare_its_heirs(node: Node, server: Postgres) -> None:
    schema = "CREATE TABLE base (id int PRIMARY KEY); CREATE TABLE heir (PRIMARY KEY (id)) INHERITS (base);"
    rows = "INSERT INTO base SELECT generate_series(1, 9);"
    with Captured(node, server, schema + rows + rows.replace("base", "heir")) as shop:
        copy = Copy(shop, schema, ["base", "heir"], 3, "owner")
        copy.start()
        for statements in ("", "DELETE FROM ONLY base WHERE id = 1", f"TRUNCATE ONLY base; {rows}"):
            shop.sql(statements)
            copy.compare()


@not_in_gate
def test_triggers_fire_unless_the_sink_is_a_replica(node: Node, server: Postgres) -> None:
    trigger = """CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.n = 7; RETURN new; END';
        CREATE TRIGGER mark BEFORE INSERT OR UPDATE ON parents FOR EACH ROW EXECUTE FUNCTION mark()"""
    with Captured(node, server, FAMILY + ROWS) as shop:
        copy = Copy(shop, FAMILY + trigger, ["parents"], 1, "postgres")
        assert "has a trigger" in copy.start()
        until_equal(lambda: copy.sql("SELECT sum(n) FROM parents"), "140", "the trigger fires")
        shop.pause()
        copy.config["replica"] = True
        node.apply(copy.pipeline)
        shop.command("resume")
        shop.sql("UPDATE parents SET n = 1")
        copy.compare()


@not_in_gate
def test_truncates_keep_their_order_through_a_stage(node: Node, server: Postgres) -> None:
    schema = "CREATE TABLE wide (topic text, id int, secret text, PRIMARY KEY (topic, id));"
    with Captured(node, server, schema) as shop:
        copy = Copy(shop, schema, ["wide"], 3, "owner")
        copy.config["max_records"] = 25000
        masked = copy.pipeline["sinks"]["out"]["from"] = f"{shop.name}.masked"
        copy.pipeline["topics"][masked] = {"partitions": 5}
        stage = {"from": shop.name, "plugin": "builtin:mask", "config": {"hide": ["after.secret"]}, "to": masked}
        copy.pipeline["stages"] = {"mask": stage}
        copy.tables = ["(SELECT topic, id FROM wide)"]
        copy.start()
        for start in range(0, 8000, 2000):
            shop.sql(f"TRUNCATE wide; INSERT INTO wide SELECT 'a', {start} + generate_series(1, 5000), 's'")
        copy.compare()


def test_a_truncate_deletes_the_earlier_rows_in_any_order(node: Node, server: Postgres) -> None:
    def send(epoch: str, *keys: int, lsn: int = 0) -> None:
        source = {"lsn": lsn, "index": 1}
        rows = [({"id": key}, {"op": "c", "source": source, "after": {"id": key}}) for key in keys]
        headers = {"postgres.epoch": epoch} if epoch else {"cdc.op": "c"}
        piped.produce(rows or [(None, {"op": "t", "source": source})], headers)
        piped.catch_up()

    def stored() -> str:
        return server.sql(f"SELECT string_agg(id::text, ' ' ORDER BY id) FROM {piped.name}")

    with Piped(node, "postgres", server.grants(), 3) as piped:
        node.apply(piped.pipeline(connection=server.connection(), table=piped.name, create_table=True))
        send("a:1:10")
        send("a:0:0", 1)
        send("a:1:10", 2, 3)
        send("a:3:30", 3, 4)
        send("a:2:20", 5)
        equal("2 3 4 5", stored())
        send("a:2:20")
        equal("3 4 5", stored())
        send("a:3:30")
        # A repeated TRUNCATE, records of a version without epochs, and one of a source that was reset.
        send("a:3:30")
        send("", 6, lsn=29)
        send("", 7, lsn=31)
        send("b:0:0", 8)
        equal("3 4 7 8", stored())
        equal("0", server.sql("SELECT count(*) FROM millstream_offsets WHERE partition < -3"))
        server.sql(f"ALTER TABLE {piped.name} DROP CONSTRAINT {piped.name}_pkey")
        send("b:1:40", 9)
        send("b:1:40")
        equal("3 4 7 8 9", stored())
        equal([True], ["primary key" in reason for _, reason in piped.letters()])


@not_in_gate
def test_a_missing_parent_is_a_dead_letter_and_a_key_is_generated(node: Node, server: Postgres) -> None:
    with Piped(node, "postgres", server.grants()) as piped:
        server.sql(f"""CREATE TABLE kinds (id int PRIMARY KEY); INSERT INTO kinds VALUES (1), (2);
            CREATE TABLE {piped.name} (n int, id int GENERATED ALWAYS AS (n * 2) STORED PRIMARY KEY,
                kind int REFERENCES kinds DEFERRABLE INITIALLY DEFERRED)""")
        rows = [{"n": n, "id": n * 2, "kind": kind} for n, kind in [(1, 1), (2, 9), (3, 1), (1, 2)]]
        piped.produce((None, {"op": "c", "source": {}, "after": row}) for row in rows)
        node.apply(piped.pipeline(connection=server.connection(), table=piped.name))
        piped.catch_up()
        equal("1|2|2\n3|6|1", server.sql(f"TABLE {piped.name} ORDER BY id"))
        equal([True], ["(kind)=(9)" in reason for _, reason in piped.letters()])


def test_nothing_stays_in_the_session_of_a_pooler(node: Node, server: Postgres) -> None:
    state = """SELECT name, setting FROM pg_settings WHERE name NOT LIKE '%.%'
        UNION SELECT 'process', pg_backend_pid()::text UNION SELECT name, statement FROM pg_prepared_statements
        UNION SELECT locktype, mode FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()
        UNION SELECT 'temporary', pg_my_temp_schema()::text"""
    with (
        Captured(node, server, FAMILY + ROWS) as shop,
        PgBouncer(server, ignore_startup_parameters="replication") as pooler,
    ):
        copy = Copy(shop, FAMILY, TABLES, 3, "postgres")
        # The sink's own settings must hold all the same.
        copy.sql("ALTER TABLE items ADD CHECK (current_setting('IntervalStyle') = 'iso_8601')")
        before = {name: set(pooler.sql(state, name).splitlines()) for name in (shop.name, copy.database)}
        pooler.redirect(copy.plugin)
        copy.start()
        shop.sql(workload(9, 100))
        copy.compare()
        pooler.redirect(copy.pipeline["plugins"]["changes"])
        equal(2, node.attempt("validate", "--connect", node.write(copy.pipeline)).stdout.count("connected to"))
        for name, lines in before.items():
            equal(set(), lines ^ set(pooler.sql(state, name).splitlines()))


if __name__ == "__main__":
    with Postgres() as the_server, Node() as the_node:
        the_node.secret("postgres", Postgres.PASSWORD)
        the_server.sql(f"CREATE USER owner PASSWORD $${Postgres.PASSWORD}$$")
        tests = [test for name, test in globals().items() if name.startswith("test_")]
        run_tests(tests, the_node, the_server)
