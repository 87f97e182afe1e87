"""Inputs that change their kind, their partitions or their partitioner, and views that reject records."""

import json
from collections.abc import Callable
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.request import Request, urlopen

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from stage_edges import send

from captured import Captured, Row
from checks import PATIENCE, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, builtin, kept, produce, values
from lifecycle import BY_GROUP, COUNT, expect_failure, pipeline, reset, stages
from node import Node
from platforms import Cluster, Workers
from servers import Postgres
from table_edges import TABLE, change, expect


def test_a_view_stops_only_the_parts_that_ask_for_it(node: Node) -> None:
    def reader(name: str, part: str, **more: str) -> Row:
        return {"pipeline": name, "topics": {name: {}}, "stages": {part: {"from": "v", "to": name} | more}}

    view = builtin("filter", field="g", gte=0) | {"from": "v.in", "budget_ms": 9000}
    node.apply({"pipeline": "v", "topics": {"v.in": {"partitions": 1}}, "views": {"v": view}})
    node.apply(reader("a-b", "c"))
    node.apply(reader("a", "b-c", on_error="skip"))
    workers = Workers()
    workers.bootstrap = node.bootstrap
    workers.file = workers.write(reader("w", "s"))
    try:
        workers.start_worker(workers.admin)
        node.run("produce", "-t", "v.in", "--key-separator", "=", stdin='1=broken\n2={"g":7}\n')
        eventually(lambda: "on_error: skip" in (workers.directory / "log-0").read_text(), "the worker stops")
    finally:
        Node.__exit__(workers)
    expect(node, "a", {"2": {"g": 7}})
    expect_failure(node, "a-b", "on_error: skip")
    equal([], node.records("a-b") + node.records("w"))


def test_a_filter_for_a_copy_stops_when_its_input_becomes_a_table(node: Node) -> None:
    copy = pipeline("f.copy", "f", builtin("filter", field="n", lte=1))
    copy["topics"]["f.copy"] = TABLE
    node.apply(copy)
    node.apply(pipeline("f", "f.in", BY_GROUP))
    produce(node, "f.in", enumerate({"g": g} for g in (1, 1, 2)))
    expect_failure(node, "f.copy", "does not delete the rows")
    node.apply(copy)
    expect(node, "f.copy", {"2": {"g": 2, "n": 1}})
    node.run("pipeline", "rebuild", "f.copy")
    expect(node, "f.copy", {"2": {"g": 2, "n": 1}})


@not_in_gate
def test_totals_on_captured_events_stop_at_a_dropped_change(node: Node) -> None:
    rows = "CREATE TABLE t (id int PRIMARY KEY, x int); INSERT INTO t VALUES (1, 1), (2, 0)"
    with Postgres() as server, Captured(node, server, rows) as shop:
        node.secret("postgres", server.PASSWORD)
        shop.start("t")
        file = pipeline("e", shop.topic_of("t"), {"plugins": [builtin("filter", field="after.x", gte=1), COUNT]})
        stage = file["stages"]["s"]
        node.apply(file | {"stages": {"s": stage | {"read": "events"}}})
        expect(node, "e", {"[]": {"n": 1}})
        node.apply(file)
        shop.sql("INSERT INTO t VALUES (3, 0), (4, 1)")
        expect(node, "e", {"[]": {"n": 2}})
        shop.sql("UPDATE t SET x = 0 WHERE id = 1")
        expect_failure(node, "e", "has dropped a change")
        node.apply(file | {"stages": {"s": stage | {"read": "table"}}})
        reset(node, "e")
        expect(node, "e", {"[]": {"n": 1}})


@not_in_gate
def test_a_copy_below_level_5_stops_at_a_row_that_was_overtaken(_: Node) -> None:
    def write(n: int) -> None:
        produce(node, "o.in", [(key, {"id": key, "n": n}) for key in range(20)])
        for table in ("direct", "staged"):
            eventually(lambda of=table: server.sql(f"SELECT sum(n) FROM {of}", "o") == str(20 * n), table)

    with Postgres() as server, Node({"cluster.level.max": "4"}) as node:
        node.secret("postgres", server.PASSWORD)
        server.sql("CREATE DATABASE o")
        plugins = {"rows": {"file": "builtin:postgres", "grants": server.grants()}}
        file = pipeline("o", "o.in", {}) | {"plugins": plugins, "topics": {"o.in": kept(2), "o": kept(1)}, "sinks": {}}
        for table, topic in (("direct", "o.in"), ("staged", "o")):
            server.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, n int)", "o")
            config = {"connection": server.connection("o"), "table": table, "key": ["id"]}
            file["sinks"][table] = {"from": topic, "plugin": "rows", "config": config}
        node.apply(file)
        write(1)
        eventually(lambda: node.attempt("topic", "alter", "o.in", "--partitions", "3").returncode == 0, "it grows")
        write(2)
        reset(node, "o")
        eventually(lambda: sum("has a later record" in str(of) for of in stages(node, "o")) == 2, "both stop")
        equal("40|40", server.sql("SELECT sum(direct.n), sum(staged.n) FROM direct JOIN staged USING (id)", "o"))
        file["topics"]["o.in"] = kept(3)
        file["sinks"]["direct"]["read"] = file["sinks"]["staged"]["read"] = "events"
        node.apply(file)
        eventually(lambda: all(of["state"] == "running" and of["lag"] == 0 for of in stages(node, "o")), "all is read")
        node.run("pipeline", "delete", "o")


def stop_at_a_truncate_on_another_broker(last_policy: str) -> None:
    def ask(partition: int) -> None:
        producer = Producer({"bootstrap.servers": node.bootstrap})
        producer.produce("ask", "{}", str(partition), partition)
        assert producer.flush(PATIENCE) == 0

    with Cluster() as node:
        stage = builtin("enrich", table="c") | {"tables": {"c": {"topic": "rows", "partitioned": True}}}
        rows = {"partitions": 3, "config": {"cleanup.policy": "compact", "retention.ms": "-1"}}
        node.apply(pipeline("t", "ask", stage) | {"topics": {"rows": rows, "ask": kept(3), "t": kept(3)}})
        for partition in range(3):
            change(node, "rows", partition, str(partition), 0)
            ask(partition)
        until_equal(lambda: [bool(of["c"]) for of in values(node, "t")], [True] * 3, "all are found")
        until_equal(lambda: [of["partitions"] for of in stages(node, "t")[0]["tables"]], [1] * 3, "each has one")
        node.request("POST", "topics/rows/settings", {"settings": {"cleanup.policy": "delete"}})
        eventually(lambda: change(node, "rows", 0, None, 1) or len(node.records("rows")) > 3, "the TRUNCATE is stored")
        node.request("POST", "topics/rows/settings", {"settings": {"cleanup.policy": last_policy}})
        ask(1)
        expect_failure(node, "t", "has a TRUNCATE, which the look-ups")
        equal(3, len(node.records("t")))


@not_in_gate
def test_a_partitioned_look_up_stops_at_a_truncate_on_another_broker(_: Node) -> None:
    stop_at_a_truncate_on_another_broker("delete")


@not_in_gate
def test_a_partitioned_look_up_stops_at_a_truncate_from_before_compaction(_: Node) -> None:
    stop_at_a_truncate_on_another_broker("compact")


@not_in_gate
def test_the_state_shows_chosen_partitions_and_the_keys_of_versions(_: Node) -> None:
    def place(topic: str, shift: int) -> None:
        producer = Producer({"bootstrap.servers": node.bootstrap})
        for key in range(12):
            producer.produce(topic, "{}", str(key), (key + shift) % 3, timestamp=PAST)
        assert producer.flush(PATIENCE) == 0

    count = builtin("aggregate", values={"n": "count"})
    join = builtin("join", topics=["paid", "rates"], as_of="rates") | {"from": ["paid", "rates"], "to": "join"}
    with Node() as node:
        for name in ("moved", "same"):
            node.apply(pipeline(name, f"{name}.in", count) | {"topics": {f"{name}.in": kept(3), name: {}}})
            place(f"{name}.in", 0)
            expect(node, name, {str(key): {"n": 1} for key in range(12)})
        topics = dict.fromkeys(["paid", "rates", "join"], kept(3))
        node.apply({"pipeline": "join", "topics": topics, "stages": {"s": join}})
        send(node, "rates", range(12), "consistent")
        node.run("pipeline", "flush", "join")
        admin = AdminClient({"bootstrap.servers": node.bootstrap})
        ends = [TopicPartition(name, at, -1) for name in ("moved.in", "same.in", "rates") for at in range(3)]
        for deleted in admin.delete_records(ends).values():
            deleted.result()
        del admin
        node.stop()
        node.start()
        place("moved.in", 1)
        place("same.in", 0)
        send(node, "paid", range(12), "murmur2")
        expect(node, "same", {str(key): {"n": 2} for key in range(12)})
        expect_failure(node, "moved", "of the state")
        # A join shuffles its records, so it needs no common partitioner.
        node.run("pipeline", "flush", "join")
        expect(node, "join", {str(key): {"paid": {}, "rates": {}} for key in range(12)})


@not_in_gate
def test_a_replay_with_a_filter_takes_the_lock_without_a_right_to_the_group(_: Node) -> None:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    group = "millstream-dlq-replay.dead"
    replay = ["dlq", "replay", "dead", "--partition", "0"]
    with Node({"authorizer.class.name": authorizer, "allow.everyone.if.no.acl.found": "true"}) as node:
        node.run("topic", "create", "dead")
        other = Consumer({"bootstrap.servers": node.bootstrap, "group.id": group, "heartbeat.interval.ms": 40000})
        other.subscribe(["dead"])
        eventually(lambda: other.poll(0.1) or other.assignment(), "the group has a member")
        node.run("acl", "add", "--allow-principal", "User:other", "--group", group)
        assert "not authorized" in node.attempt("dlq", "replay", "dead").stderr
        assert "is running" in node.attempt(*replay).stderr
        other.close()
        eventually(lambda: node.attempt(*replay).returncode == 0, "the member's session ends")


@not_in_gate
def test_a_replay_with_a_filter_takes_the_lock_in_spite_of_a_deny(_: Node) -> None:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    group = "millstream-dlq-replay.dead"
    replay = ["dlq", "replay", "dead", "--partition", "0"]
    with Node({"authorizer.class.name": authorizer, "allow.everyone.if.no.acl.found": "true"}) as node:
        node.run("acl", "add", "--allow-principal", "User:ANONYMOUS", "--pipeline", "r")
        stage = builtin("jq", program='error("no")') | {"on_error": {"dead_letter": "dead"}}
        node.apply(pipeline("r", "r.in", stage) | {"topics": dict.fromkeys(["r.in", "r", "dead"], kept(1))})
        produce(node, "r.in", [(1, {"g": 1})])
        eventually(lambda: node.records("dead"), "the record is rejected")
        node.run("pipeline", "pause", "r")
        settings = {"group.id": group, "heartbeat.interval.ms": 14000, "session.timeout.ms": 15000}
        other = Consumer({"bootstrap.servers": node.bootstrap} | settings)
        other.subscribe(["dead"])
        eventually(lambda: other.poll(0.1) or other.assignment(), "the group has a member")
        node.run("acl", "add", "--deny-principal", "User:*", "--group", group)
        assert "is running" in node.attempt(*replay).stderr
        equal(1, len(node.records("r.in")))
        other.close()
        eventually(lambda: node.attempt(*replay).returncode == 0, "the member's session ends")
        equal(2, len(node.records("r.in")))


def miss_an_import(node: Node, flags: list[str], set_outage: Callable[[bool], object]) -> None:
    def registry(method: str, path: str, body: object = None) -> None:
        headers = {"Content-Type": "application/json"}
        request = Request(f"http://{node.admin}/registry/{path}", json.dumps(body).encode(), headers, method=method)
        urlopen(request, timeout=PATIENCE).close()

    def import_and_send(field: str) -> None:
        schema = {"type": "record", "name": "R", "fields": [{"name": field, "type": "int"}]}
        registry("PUT", "mode/s", {"mode": "IMPORT"})
        registry("POST", "subjects/s/versions", {"id": 1, "version": 1, "schema": json.dumps(schema)})
        producer = Producer({"bootstrap.servers": node.bootstrap})
        producer.produce("i.in", b"\0\0\0\0\x01\x0e")
        assert producer.flush(PATIENCE) == 0

    workers = Workers()
    workers.bootstrap, workers.flags = node.bootstrap, flags
    file = pipeline("i", "i.in", builtin("decode", version="writer")) | {"topics": {"i.in": kept(1), "i": kept(1)}}
    workers.file = workers.write(file)
    node.run("topic", "create", "i.in", "-p", "1")
    import_and_send("old")
    try:
        workers.start_worker(workers.admin)
        until_equal(lambda: values(node, "i"), [{"old": 7}], "the first record is decoded")
        set_outage(True)
        registry("DELETE", "subjects/s")
        registry("DELETE", "subjects/s?permanent=true")
        import_and_send("new")
        eventually(lambda: "schema registry" in str(workers.status()) or values(node, "i")[1:], "it is fetched")
        set_outage(False)
        eventually(lambda: values(node, "i")[1:], "the second record is decoded")
        equal([{"old": 7}, {"new": 7}], values(node, "i"))
    finally:
        Node.__exit__(workers)


@not_in_gate
def test_a_worker_that_misses_an_import_does_not_decode_with_the_old_schema(_: Node) -> None:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    deny = ["--deny-principal", "User:ANONYMOUS", "--topic", "_schemas"]
    with Node({"authorizer.class.name": authorizer, "allow.everyone.if.no.acl.found": "true"}) as node:
        miss_an_import(node, [], lambda is_down: node.run("acl", "add" if is_down else "remove", *deny))


@not_in_gate
def test_a_worker_that_misses_an_import_behind_a_url_waits_for_it(node: Node) -> None:
    outages = [False]

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            connection = HTTPConnection(node.admin, timeout=PATIENCE)
            connection.request("GET", self.path)
            answer = connection.getresponse()
            self.send_response(503 if outages[-1] else answer.status)
            self.end_headers()
            self.wfile.write(answer.read())
            connection.close()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        miss_an_import(node, ["--registry", f"http://127.0.0.1:{proxy.server_port}/registry"], outages.append)
        proxy.shutdown()


def main() -> None:
    tests = [
        test_a_view_stops_only_the_parts_that_ask_for_it,
        test_a_filter_for_a_copy_stops_when_its_input_becomes_a_table,
        test_a_replay_with_a_filter_takes_the_lock_without_a_right_to_the_group,
        test_a_replay_with_a_filter_takes_the_lock_in_spite_of_a_deny,
        test_totals_on_captured_events_stop_at_a_dropped_change,
        test_a_copy_below_level_5_stops_at_a_row_that_was_overtaken,
        test_a_partitioned_look_up_stops_at_a_truncate_on_another_broker,
        test_a_partitioned_look_up_stops_at_a_truncate_from_before_compaction,
        test_the_state_shows_chosen_partitions_and_the_keys_of_versions,
        test_a_worker_that_misses_an_import_does_not_decode_with_the_old_schema,
        test_a_worker_that_misses_an_import_behind_a_url_waits_for_it,
    ]
    with Node() as node:
        run_tests(tests, node)


if __name__ == "__main__":
    main()
