"""The results of a query through edits, resets, deletes and crashes, compared with a plain computation."""

import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from captured import Captured, Row
from checks import equal, eventually, not_in_gate, run_tests, until_at_least, until_equal
from joins import builtin, produce, values
from node import Node
from servers import Postgres

LANDS = {0: "DE", 1: "FR", 2: "FR", 3: "IT"}


def expect(node: Node, topic: str, rows: list[Row]) -> None:
    def present() -> list[Row]:
        return sorted((json.loads(row) for row in dict(node.records(topic)).values() if row), key=str)

    try:
        until_equal(present, sorted(rows, key=str), topic)
    except AssertionError:
        equal(sorted(rows, key=str), present())


def stages(node: Node, name: str) -> list[Row]:
    return [stage for stage in node.status()["stages"] if stage["pipeline"] == name]


def refused(node: Node, reason: str, *arguments: str) -> None:
    done = node.attempt(*arguments)
    assert done.returncode != 0, done.stdout
    assert reason in done.stderr, done.stderr


class Shop:
    """A pipeline whose stage `s` adds up orders, which are events, by the land in a table of customers."""

    def __init__(self, node: Node, name: str) -> None:
        self.node = node
        self.name = name
        self.orders: list[Row] = []
        self.least = 0
        self.stage: Row = {"to": f"{name}.lands", "parallelism": 1}
        topics = {
            f"{name}.orders": {"partitions": 2, "columns": "customer int, total int"},
            f"{name}.customers": {"kind": "table", "columns": "id int primary key, land text"},
            f"{name}.lands": {"partitions": 2},
            f"{name}.other": {},
        }
        self.file: Row = {"pipeline": name, "topics": topics, "stages": {"s": self.stage}}
        self.edit(0)
        self.apply()
        produce(node, f"{name}.customers", ((key, {"id": key, "land": land}) for key, land in LANDS.items()))
        self.sell()
        self.check()

    def edit(self, least: int) -> str:
        """Makes the query leave out the customers below `least`. Returns the file."""
        self.least = least
        self.stage["sql"] = f"""SELECT land, sum(total) AS revenue FROM {self.name}.orders
            JOIN {self.name}.customers ON id = customer WHERE customer >= {least} GROUP BY land"""
        return self.node.write(self.file)

    def apply(self, *flags: str) -> list[str]:
        """Returns the stages that are rebuilt."""
        outcome = json.loads(self.node.run("apply", "--json", self.node.write(self.file), *flags))
        return list(outcome.get("rebuilt", []))

    def sell(self) -> None:
        orders = [{"customer": n % 4, "total": len(self.orders) + n + 1} for n in range(12)]
        produce(self.node, f"{self.name}.orders", enumerate(orders))
        self.orders += orders

    def rows(self) -> list[Row]:
        sums: Counter[str] = Counter()
        for order in self.orders:
            if order["customer"] >= self.least:
                sums[LANDS[order["customer"]]] += order["total"]
        return [{"land": land, "revenue": revenue} for land, revenue in sums.items()]

    def check(self) -> None:
        expect(self.node, self.stage["to"], self.rows())

    def topics(self, prefix: str) -> list[str]:
        return [
            word for word in self.node.run("topic", "list", "--internal").split() if f"{prefix}.{self.name}." in word
        ]

    @contextmanager
    def stuck(self) -> Iterator[None]:
        """Stops a rebuild in place after its deletions: a consumer in a piece's group keeps its offsets from moving."""
        topic = f"{self.name}.orders"
        group = next(of["group"] for of in stages(self.node, self.name) if of["from"] == [topic])
        self.node.run("pipeline", "pause", self.name)
        settings: Row = {"bootstrap.servers": self.node.bootstrap, "group.id": group, "enable.auto.commit": False}
        with closing(Consumer(settings)) as consumer:
            consumer.subscribe([topic])
            eventually(lambda: consumer.poll(0.1) or consumer.assignment(), "the consumer has joined")
            assert "has active members" in self.node.attempt("apply", self.edit(self.least + 1), "--swap").stderr
            self.node.run("pipeline", "resume", self.name)
            assert "a rebuild is not finished" in self.node.run("status")
            expect(self.node, self.stage["to"], [])
            yield


def test_an_edit_rebuilds_the_result_and_the_totals_behind_it(node: Node) -> None:
    shop = Shop(node, "edit")
    shop.file["stages"]["all"] = {"sql": "SELECT sum(revenue) AS n FROM edit.lands", "to": "edit.other"}
    equal([], shop.apply())
    plan = node.run("plan", shop.edit(3))
    for text in ("a table with the key land", "states are rebuilt", "beside the running version", "grows with"):
        assert text in plan, plan
    assert "old rows in edit.lands are deleted" in node.run("plan", shop.edit(3), "--swap")
    for least, flags in ((3, []), (0, ["--swap"])):
        shop.edit(least)
        equal(["s"], shop.apply(*flags))
        shop.sell()
        shop.check()
        expect(node, "edit.other", [{"n": sum(row["revenue"] for row in shop.rows())}])
    shop.stage["sql"] = shop.stage["sql"].replace("sum(total)", "-sum(total)")
    assert "these states stay" in node.run("plan", node.write(shop.file))
    equal([], shop.apply())
    expect(node, "edit.lands", [row | {"revenue": -row["revenue"]} for row in shop.rows()])


def test_a_query_is_paused_and_reset_as_one_unit(node: Node) -> None:
    shop = Shop(node, "unit")
    [query] = [of for of in json.loads(node.request("GET", "pipelines/unit/graph"))["nodes"] if of["kind"] == "stage"]
    refused(node, "pause unit/s`", "pipeline", "reset", "unit/s", "--to", "beginning")
    node.run("pipeline", "pause", "unit/s")
    equal(dict.fromkeys([*query["pieces"], "s"], "paused"), {of["stage"]: of["state"] for of in stages(node, "unit")})
    refused(node, "reset alone", "pipeline", "reset", f"unit/{query['pieces'][0]}", "--to", "beginning")
    refused(node, "as a whole", "pipeline", "reset", "unit/s", "--to", "beginning", "-t", "unit.orders")
    node.run("pipeline", "reset", "unit/s", "--to", "beginning")
    expect(node, "unit.lands", [])
    node.run("pipeline", "resume", "unit/s")
    shop.sell()
    shop.check()
    node.run("pipeline", "pause", "unit/s")
    produce(node, "unit.orders", [(0, {"customer": 0, "total": "skipped"})])
    node.run("pipeline", "reset", "unit/s", "--to", "end", "-t", "unit.orders")
    node.run("pipeline", "resume", "unit/s")
    shop.sell()
    node.run("pipeline", "flush", "unit")
    shop.check()


def test_an_interrupted_reset_can_be_repeated(node: Node) -> None:
    def limit_results(size: int) -> None:
        admin = AdminClient({"bootstrap.servers": node.bootstrap})
        entry = ConfigEntry("max.message.bytes", str(size), incremental_operation=AlterConfigOpType.SET)
        topic = ConfigResource("topic", "again.lands", incremental_configs=[entry])
        admin.incremental_alter_configs([topic])[topic].result()

    shop = Shop(node, "again")
    reset = ["pipeline", "reset", "again/s", "--to"]
    node.run("pipeline", "pause", "again/s")
    # No tombstone fits, so it stops after it has moved the offsets.
    limit_results(62)
    refused(node, "reset it again", *reset, "@2020-01-01T00:00:00Z")
    limit_results(100_000)
    refused(node, "was interrupted", *reset, "end")
    node.run(*reset, "@2020-01-01T00:00:00Z")
    node.run("pipeline", "resume", "again/s")
    shop.sell()
    shop.check()


def test_a_later_rebuild_skips_the_rows_of_an_earlier_query(node: Node) -> None:
    def apply(column: str, total: str) -> None:
        queries = {
            "first": {"sql": f"SELECT max({column}) AS x FROM later.a", "to": "later.b"},
            "second": {"sql": f"SELECT {total}(x) AS x FROM later.b", "to": "later.c"},
        }
        topics = {"later.a": {"columns": "s text, n int"}, "later.b": {}, "later.c": {}}
        node.apply({"pipeline": "later", "topics": topics, "stages": queries})

    apply("s", "max")
    produce(node, "later.a", [(0, {"s": "no number", "n": 3})])
    expect(node, "later.c", [{"x": "no number"}])
    apply("n", "max")
    expect(node, "later.c", [{"x": 3}])
    apply("n", "count")
    expect(node, "later.c", [{"x": 1}])


@not_in_gate
def test_a_query_continues_after_a_delete_a_rename_and_more_partitions(node: Node) -> None:
    shop = Shop(node, "gone")
    assert shop.topics("__by")
    node.run("topic", "alter", "gone.orders", "--partitions", "3")
    node.run("pipeline", "delete", "gone")
    eventually(lambda: not shop.topics("__by"), "the shuffles are deleted")
    shop.sell()
    shop.stage["was"] = "s"
    shop.file["stages"] = {"t": shop.stage}
    equal([], shop.apply())
    shop.check()
    node.run("pipeline", "delete", "gone")
    shop.edit(1)
    equal(["t"], shop.apply())
    shop.check()
    node.run("topic", "delete", "gone.lands")
    equal(["t"], shop.apply())
    shop.check()


@not_in_gate
def test_a_table_moves_to_another_topic_and_back(node: Node) -> None:
    shop = Shop(node, "move")
    for least, topic in ((0, "move.other"), (3, "move.lands")):
        shop.edit(least)
        shop.stage["to"] = topic
        equal(["s"], shop.apply())
        shop.check()
    shop.file["stages"] = {"t": shop.stage}
    refused(node, '"was: s"', "apply", node.write(shop.file))


@not_in_gate
def test_a_sink_follows_a_stage_that_becomes_a_query_and_back(node: Node) -> None:
    with Postgres() as server, Captured(node, server, "CREATE TABLE counts (g int PRIMARY KEY, n int)") as base:
        node.secret("postgres", server.PASSWORD)
        config = {"connection": server.connection(base.name), "table": "counts", "mode": "upsert"}
        file = {
            "pipeline": "both",
            "topics": {"numbers": {"partitions": 2, "columns": "g int"}, "counts": {"partitions": 3}},
            "plugins": {"rows": {"file": "builtin:postgres", "grants": server.grants()}},
            "sinks": {"write": {"from": "counts", "plugin": "rows", "config": config}},
        }
        plugin = builtin("aggregate", by="g", values={"n": "count"}) | {"from": "numbers"}
        query = {"sql": "SELECT g, count(*) AS n FROM numbers WHERE g >= 2 GROUP BY g"}
        for n, (stage, least) in enumerate([(plugin, 0), (query, 2), (plugin, 0)], 1):
            node.apply(file | {"stages": {"s": stage | {"to": "counts"}}})
            produce(node, "numbers", ((g, {"g": g}) for g in range(9)))
            wait_for_rows(base, [f"{g}|{n}" for g in range(least, 9)])
        node.run("pipeline", "delete", "both")


def wait_for_rows(base: Captured, rows: list[str]) -> None:
    until_equal(lambda: base.sql("TABLE counts ORDER BY 1").split(), rows, str(rows))


@not_in_gate
def test_a_rebuild_that_loses_or_repeats_records_needs_force(node: Node) -> None:
    def file(sql: str) -> str:
        topics = {"clicks": {"partitions": 1, "columns": "n int"}, "seen": {}}
        return node.write({"pipeline": "force", "topics": topics, "stages": {"s": {"sql": sql, "to": "seen"}}})

    node.run("apply", file("SELECT n FROM clicks"))
    produce(node, "clicks", [(0, {"n": 1})])
    eventually(lambda: values(node, "seen"), "the first event")
    node.run("apply", file("SELECT -n AS n FROM clicks"))
    produce(node, "clicks", [(0, {"n": 2})])
    eventually(lambda: values(node, "seen") == [{"n": 1}, {"n": -2}], "a query without state continues")
    joined = file("SELECT a.n FROM clicks a JOIN clicks b USING (n)")
    refused(node, "a second time", "apply", joined, "--swap")
    node.run("apply", joined)
    produce(node, "clicks", [(0, {"n": 2})])
    until_equal(lambda: [row["n"] for row in values(node, "seen")], [1, -2, 2, 2, 2], "a build sends only new pairs")
    shop = Shop(node, "lost")
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    for deleted in admin.delete_records([TopicPartition("lost.orders", at, -1) for at in range(2)]).values():
        deleted.result()
    assert "has lost its beginning" in node.attempt("plan", shop.edit(1)).stdout
    refused(node, "has lost its beginning", "apply", shop.edit(1))
    shop.apply("--force")
    shop.orders.clear()
    shop.sell()
    shop.check()
    produce(node, "lost.lands", [("of a producer", {"land": "NL"})])
    refused(node, "may have records of others", "apply", shop.edit(2))


@not_in_gate
def test_a_rebuild_that_misreads_or_misleads_another_stage_needs_force(node: Node) -> None:
    def file(column: str, total: str) -> str:
        queries = {
            "copy": {"sql": f"SELECT n AS {column} FROM c.a", "to": "c.b"},
            "total": {"sql": f"SELECT {total}({column}) AS n FROM c.b", "to": "c.c"},
            "positive": {"sql": "SELECT n FROM c.c WHERE n > 0", "to": "c.e"},
            "versions": {"sql": "SELECT n FROM c.e", "read": "events", "to": "c.d"},
        }
        return node.write({"pipeline": "c", "topics": {"c.a": {"columns": "n int"}, "c.d": {}}, "stages": queries})

    node.run("apply", file("n", "sum"))
    produce(node, "c.a", [(0, {"n": 3})])
    expect(node, "c.c", [{"n": 3}])
    refused(node, "records with other columns", "apply", file("m", "sum"), "--swap")
    refused(node, "as events", "apply", file("n", "max"), "--swap")
    # A build also runs the stage before it, and writes no row that has stayed the same.
    node.run("apply", file("m", "sum"))
    produce(node, "c.a", [(0, {"n": 5})])
    until_equal(lambda: values(node, "c.d"), [{"n": 3}, {"n": 8}], "each version of the total is one event")


@not_in_gate
def test_a_replay_counts_no_row_twice(node: Node) -> None:
    def apply(sql: str) -> None:
        stage = {"sql": sql, "to": "sums", "on_error": {"dead_letter": "dead"}}
        topics = {"parts": {"columns": "n int"}, "sums": {}, "dead": {}}
        node.apply({"pipeline": "letters", "topics": topics, "stages": {"s": stage}})

    def replay(letters: int, remark: str) -> None:
        until_at_least(lambda: len(node.records("dead")), letters, "the letters")
        done = node.attempt("dlq", "replay", "dead")
        assert remark in done.stdout + done.stderr, done

    apply("SELECT count(*) AS n FROM parts WHERE 6 / n > 0")
    produce(node, "parts", enumerate({"n": n} for n in range(3)))
    replay(1, "parts")
    until_equal(lambda: len(node.records("dead")), 2, "the replayed record is rejected again")
    expect(node, "sums", [{"n": 2}])
    refused(node, "shuffle of a query", "dlq", "replay", "dead", "--to", "__by.letters.s")
    apply("SELECT sum(n + 1) AS n FROM parts")
    replay(2, "was rebuilt or reset since")
    apply("SELECT 6 / min(n) AS n FROM parts")
    replay(3, "a row that a query already has")
    equal(4, len(node.records("parts")))


@not_in_gate
def test_an_interrupted_rebuild_is_finished(_: Node) -> None:
    with Node() as node:
        shop = Shop(node, "crash")
        with shop.stuck():
            node.kill()
            node.start()
        shop.check()
        with shop.stuck():
            node.run("pipeline", "delete", "crash")
        shop.edit(1)
        equal(["s"], shop.apply())
        shop.check()


@not_in_gate
def test_another_broker_takes_over_a_rebuild(_: Node) -> None:
    nodes = [Node({"node.id": str(n), "default.replication.factor": "3"}) for n in (1, 2, 3)]
    with ExitStack() as stack, ThreadPoolExecutor(3) as threads:
        for node in nodes:
            node.settings["cluster.seeds"] = ",".join(seed.inter_broker for seed in nodes)
        list(threads.map(stack.enter_context, nodes))
        eventually(lambda: "cluster level 5" in nodes[0].attempt("cluster", "status").stdout, "the level rises")
        shop = Shop(nodes[0], "three")
        with shop.stuck():
            nodes[0].kill()
        shop.node = nodes[1]
        shop.sell()
        shop.check()
        shop.edit(3)
        equal(["s"], shop.apply())
        shop.check()


@not_in_gate
def test_a_query_needs_cluster_level_4(_: Node) -> None:
    with Node({"cluster.level.max": "3"}) as node:
        stage = {"sql": "SELECT _value FROM a", "to": "b"}
        file = node.write({"pipeline": "old", "topics": {"a": {}, "b": {}}, "stages": {"s": stage}})
        refused(node, "need cluster level 4", "apply", file)


def main() -> None:
    tests = [
        test_an_edit_rebuilds_the_result_and_the_totals_behind_it,
        test_a_query_is_paused_and_reset_as_one_unit,
        test_an_interrupted_reset_can_be_repeated,
        test_a_later_rebuild_skips_the_rows_of_an_earlier_query,
        test_a_query_continues_after_a_delete_a_rename_and_more_partitions,
        test_a_table_moves_to_another_topic_and_back,
        test_a_sink_follows_a_stage_that_becomes_a_query_and_back,
        test_a_rebuild_that_loses_or_repeats_records_needs_force,
        test_a_rebuild_that_misreads_or_misleads_another_stage_needs_force,
        test_a_replay_counts_no_row_twice,
        test_an_interrupted_rebuild_is_finished,
        test_another_broker_takes_over_a_rebuild,
        test_a_query_needs_cluster_level_4,
    ]
    with Node() as node:
        run_tests(tests, node)


if __name__ == "__main__":
    main()
