"""Pipelines in a restored cluster, whose sources and sinks have gone on after the backup."""

import json
import re
import shutil
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from mqtt import PASSWORD, Mosquitto, source
from service import Service

from captured import Captured, Row
from checks import equal, eventually, not_in_gate, run_tests, until_at_least, until_equal
from node import Node
from object_store import Store
from platforms import Cluster
from plugin_files import PluginFiles
from servers import Postgres


def back_up(node: Node) -> None:
    node.run("backup", "create", "--to", str(node.directory / "backups"))


@contextmanager
def restored(old: Node, new: Node | None = None) -> Iterator[Node]:
    """Kills a node, and restores its last backup into one with another id, but with the same secrets and files."""
    old.kill()
    with new or Node(old.settings, ["--node-id", "7"]) as node:
        job = json.loads(node.run("backup", "restore", "--from", str(old.directory / "backups"), "--json"))
        eventually(lambda: node.status()["stages"], "the pipelines start")
        for part in node.status()["stages"]:
            if "runner" in part:
                name = f"{part['pipeline']}/{part['stage']}"
                reason = in_state(node, name, "paused")["reason"]
                assert f"{name} is paused: {reason}" in job["notes"], job
        yield node


def status(node: Node, name: str) -> Row:
    parts = json.loads(node.request("GET", "status"))["stages"]
    return next((part for part in parts if f"{part['pipeline']}/{part['stage']}" == name), {})


def in_state(node: Node, name: str, state: str) -> Row:
    eventually(lambda: status(node, name).get("state") in (state, "failed"), f"{name} is {state}")
    found = status(node, name)
    assert found["state"] == state, found
    return found


def send(node: Node, numbers: Iterable[int], *flags: str) -> None:
    node.run("produce", "-t", "in", *flags, stdin="".join(f'{{"n":{n}}}\n' for n in numbers))


def has_committed(node: Node, name: str, count: int) -> None:
    def progress() -> tuple[int, int]:
        found = in_state(node, name, "running")
        # A sink counts all records that it has polled when it commits the first of their partitions.
        return found["records_in"], found["lag"]

    until_equal(progress, (count, 0), f"{name} commits {count} records")


def sink(plugin: str, config: Row, grants: Row) -> Row:
    return {
        "pipeline": "p",
        "topics": {"in": {"partitions": 1}},
        "plugins": {"out": {"file": f"builtin:{plugin}", "config": config, "grants": grants}},
        "sinks": {"out": {"from": "in", "plugin": "out"}},
    }


@contextmanager
def overtaken_sink(first: Node, pipeline: Row) -> Iterator[str]:
    """Yields the reason of a sink that has stopped in a restored cluster, and then resumes it. Its target gets 0 to 29
    once each, although the second and the third cluster have other records at the offsets 10 to 19."""
    first.apply(pipeline)
    send(first, range(5))
    has_committed(first, "p/out", 5)
    back_up(first)
    with restored(first) as second:
        # The target has seen nothing since this backup.
        second.run("pipeline", "resume", "p/out")
        send(second, range(5, 10))
        has_committed(second, "p/out", 5)
        back_up(second)
        send(second, range(10, 20))
        has_committed(second, "p/out", 15)
        second.stop()
        with restored(second) as third:
            send(third, range(20, 30))
            third.run("pipeline", "resume", "p/out")
            reason = in_state(third, "p/out", "failed")["reason"]
            assert "the old cluster wrote the offsets 10 to 19 of in-0" in reason, reason
            third.run("pipeline", "pause", "p/out")
            yield reason
            third.run("pipeline", "resume", "p/out")
            has_committed(third, "p/out", 10)
            third.stop()


@contextmanager
def sink_without_progress(old: Node, pipeline: Row) -> Iterator[str]:
    """Like `overtaken_sink`, but the sink has read nothing before the backup."""
    old.apply(pipeline)
    back_up(old)
    for start in (0, 10):
        send(old, range(start, start + 10))
        has_committed(old, "p/out", start + 10)
    old.stop()
    with restored(old) as new:
        send(new, range(20, 30))
        new.run("pipeline", "resume", "p/out")
        reason = in_state(new, "p/out", "failed")["reason"]
        assert "the old cluster wrote the offsets 0 to 19 of in-0" in reason, reason
        new.run("pipeline", "pause", "p/out")
        yield reason
        new.run("pipeline", "resume", "p/out")
        has_committed(new, "p/out", 10)
        new.stop()


@contextmanager
def sink_of_three_partitions(stops_in: int, offsets: str, old: Node, pipeline: Row) -> Iterator[str]:
    """Like `overtaken_sink`, but the new cluster first writes a partition that has not changed since the backup."""
    old.apply(pipeline | {"topics": {"in": {"partitions": 3}}})
    send(old, range(5), "-p0")
    send(old, range(5, 8), "-p1")
    has_committed(old, "p/out", 8)
    back_up(old)
    send(old, range(8, 12), "-p1")
    send(old, range(12, 15), "-p2")
    has_committed(old, "p/out", 15)
    old.stop()
    with restored(old) as new:
        send(new, range(15, 20), "-p0")
        new.run("pipeline", "resume", "p/out")
        has_committed(new, "p/out", 5)
        send(new, range(20, 25), f"-p{stops_in}")
        reason = in_state(new, "p/out", "failed")["reason"]
        assert f"the old cluster wrote the offsets {offsets} of in-{stops_in}" in reason, reason
        new.run("pipeline", "pause", "p/out")
        yield reason
        send(new, range(25, 30), "-p2" if stops_in == 1 else "-p1")
        new.run("pipeline", "resume", "p/out")
        has_committed(new, "p/out", 15)
        new.stop()


HISTORIES = (
    overtaken_sink,
    sink_without_progress,
    partial(sink_of_three_partitions, 1, "3 to 6"),
    partial(sink_of_three_partitions, 2, "0 to 2"),
)


def numbers_in(directory: Path) -> list[int]:
    return sorted(
        json.loads(line)["n"] for path in directory.rglob("*.jsonl") for line in path.read_text().splitlines()
    )


def test_the_postgres_sink_skips_no_record_at_an_offset_that_the_old_cluster_wrote() -> None:
    for history in HISTORIES:
        with Postgres() as server, Node() as old:
            old.secret("postgres", server.PASSWORD)
            server.sql("CREATE TABLE t (n int)")
            pipeline = sink("postgres", {"connection": server.connection(), "table": "t"}, server.grants())
            with history(old, pipeline) as reason:
                equal("20", server.sql("SELECT count(*) FROM t"))
                server.sql(reason.split("`")[1])
            equal([{"n": n} for n in range(30)], server.rows("TABLE t ORDER BY n"))


@not_in_gate
def test_the_s3_sink_neither_skips_nor_replaces_objects_of_the_old_cluster() -> None:
    for history in HISTORIES:
        with Store() as store, Node() as old:
            old.secret("s3", store.SECRET_KEY)
            config = store.config("out") | {"format": "jsonl", "compression": "none", "roll_ms": 200}
            with history(old, sink("s3", config, store.grants())):
                for found in store.client.list_objects_v2(Bucket="lake", Prefix="out/_millstream/keys/")["Contents"]:
                    store.client.delete_object(Bucket="lake", Key=found["Key"])
            equal(list(range(30)), numbers_in(store.download("out")))


@not_in_gate
def test_an_s3_sink_ignores_the_progress_of_another_one_with_the_same_prefix() -> None:
    with Store() as store, Node() as old:
        old.secret("s3", store.SECRET_KEY)
        config = store.config("out") | {"format": "jsonl", "compression": "none", "roll_ms": 200}
        pipeline = sink("s3", config, store.grants())
        pipeline["sinks"]["ahead"] = pipeline["sinks"]["out"]
        old.apply(pipeline)
        back_up(old)
        old.run("pipeline", "pause", "p/out")
        send(old, range(10))
        has_committed(old, "p/ahead", 10)
        with restored(old) as new:
            send(new, range(10, 20))
            new.run("pipeline", "resume", "p/out")
            has_committed(new, "p/out", 10)
            new.run("pipeline", "resume", "p/ahead")
            assert "the offsets 0 to 9 of in-0" in in_state(new, "p/ahead", "failed")["reason"]
        equal(list(range(20)), numbers_in(store.download("out")))


@not_in_gate
def test_the_file_sink_names_the_offsets_that_its_files_have() -> None:
    for history in HISTORIES:
        with tempfile.TemporaryDirectory() as directory, Node({"plugin.write.dirs": directory}) as old:
            out = Path(directory, "out")
            out.mkdir()
            with history(old, sink("file-sink", {}, {"write": {"out": "out"}})) as reason:
                shutil.rmtree(out / re.findall(r"move (\S+) away", reason)[0])
            equal(list(range(30)), numbers_in(out))


@not_in_gate
def test_repeated_calls_keep_their_idempotency_keys() -> None:
    async def answer(request):
        request.reply(1)

    service = Service(answer)
    grants = {"http": [service.url]}
    pipeline = sink("http-sink", {"url": service.url + "/sink"}, grants)
    config = {"url": service.url + "/{value.n}", "method": "POST"}
    pipeline["plugins"]["ask"] = {"file": "builtin:http", "config": config, "grants": grants}
    pipeline["topics"]["asked"] = {"partitions": 1}
    pipeline["stages"] = {"ask": {"from": "in", "plugin": "ask", "to": "asked"}}

    def calls(node: Node, number: int) -> set[str]:
        equal([], service.requests)
        send(node, [number])
        node.run("pipeline", "resume", "p")
        for name in ("p/ask", "p/out"):
            has_committed(node, name, 4)
        return {service.requests.pop().headers["idempotency-key"] for _ in range(8)}

    with Node() as old, Node() as new:
        old.apply(pipeline)
        old.run("pipeline", "pause", "p")
        send(old, range(3))
        back_up(old)
        before = calls(old, 3)
        assert "p/ask was paused already" in new.run("backup", "restore", "--from", str(old.directory / "backups"))
        assert "HTTP calls" in in_state(new, "p/ask", "paused")["reason"]
        equal(6, len(before & calls(new, 4)))


@not_in_gate
def test_capture_stops_at_a_slot_that_has_moved_on() -> None:
    with Postgres() as server, Node() as old:
        old.secret("postgres", server.PASSWORD)
        shop = Captured(old, server, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        shop.start("t")
        back_up(old)
        lsn = shop.sql("SELECT pg_current_wal_lsn(); INSERT INTO t VALUES (2)")
        has_moved = f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn > '{lsn}'"
        eventually(lambda: shop.sql(has_moved), "the slot moves")
        with restored(old) as new:
            name = f"{shop.name}/capture"
            new.run("pipeline", "resume", name)
            reason = in_state(new, name, "failed")["reason"]
            assert "this cluster was restored" in reason, reason
            new.run("pipeline", "pause", name)
            new.run("pipeline", "reset", name, "--to", "beginning")
            new.run("pipeline", "resume", name)
            until_equal(lambda: len(dict(new.records(shop.topic_of("t")))), 2, "the snapshot has both rows")
            equal("1", shop.sql("SELECT count(*) FROM pg_replication_slots WHERE NOT temporary"))


@not_in_gate
def test_capture_continues_at_a_slot_that_has_not_moved() -> None:
    with Postgres() as server, Node() as old, Node(old.settings) as new:
        old.secret("postgres", server.PASSWORD)
        shop = Captured(old, server, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        shop.start("t")
        old.run("pipeline", "pause", shop.name)
        back_up(old)
        shop.sql("INSERT INTO t VALUES (2)")
        new.run("backup", "restore", "--from", str(old.directory / "backups"))
        new.run("pipeline", "resume", shop.name)
        until_at_least(lambda: len(new.records(shop.topic_of("t"))), 2, "the change arrives")
        equal(["r", "c"], [json.loads(value)["op"] for _, value in new.records(shop.topic_of("t"))])


@not_in_gate
def test_the_mqtt_source_gets_the_messages_that_have_waited_for_the_old_cluster() -> None:
    with Mosquitto() as broker, Node() as old:
        old.secret("mqtt", PASSWORD)
        old.apply(source("p", broker.plugin({"subscribe": ["open/#"]})))
        eventually(lambda: "subscribed" in old.run("status"), "the source subscribes")
        back_up(old)
        with restored(old) as new:
            broker.client("mosquitto_pub", "-t", "open/a", "-m", "1")
            new.run("pipeline", "resume", "p")
            equal([("open/a", "1")], eventually(lambda: new.records("p"), "the message arrives"))


@not_in_gate
def test_windows_wait_for_a_paused_source_and_have_exact_totals() -> None:
    with tempfile.TemporaryDirectory() as directory, Node({"plugin.files.dirs": directory}) as old:
        file = Path(directory, "lines")
        file.touch()
        lines = {
            "file": "builtin:file-lines",
            "config": {"file": "f", "follow": True},
            "grants": {"files": {"f": "lines"}},
        }
        config = {"by": [], "window": "1s", "values": {"n": "count"}}
        count = {"from": "in", "time": "at", "idle": "5s", "plugin": "builtin:aggregate", "config": config, "to": "out"}
        parts = {
            "plugins": {"lines": lines},
            "sources": {"read": {"plugin": "lines", "to": "in"}},
            "stages": {"count": count},
        }
        old.apply({"pipeline": "p", "topics": {"in": {"partitions": 1}, "out": {"partitions": 1}}} | parts)

        def append() -> None:
            with file.open("a") as opened:
                opened.write(f'{{"at":{int(time.time() * 1000)}}}\n' * 10)

        # The offsets remember the number of this flush, which those of the new cluster must exceed.
        append()
        has_committed(old, "p/count", 10)
        old.run("pipeline", "flush", "p")
        time.sleep(1)
        append()
        has_committed(old, "p/count", 20)
        back_up(old)
        append()
        with restored(old) as new:
            eventually(lambda: "a source that is paused since a restore" in new.run("status"), "the time stands still")
            time.sleep(12)
            new.run("pipeline", "resume", "p/read")
            has_committed(new, "p/count", 10)
            new.run("pipeline", "flush", "p")
            equal(30, sum(json.loads(value)["n"] for _, value in new.records("out")))


@not_in_gate
def test_three_brokers_get_schemas_views_and_all_versions_of_uploaded_plugins() -> None:
    with Node() as old:
        path = Path(PluginFiles(old, "builtin:filter").paths["builtin:filter"])
        old.run("pipeline", "delete", "shelf")
        parts = {
            "topics": {"in": {"partitions": 3}, "out": {"partitions": 3}},
            "stages": {"s": {"from": "in", "plugin": "own", "to": "out"}},
            "views": {"large": {"from": "in", "plugin": "own"}},
        }
        for limit in (2, 7):
            # An empty custom section gives the component another hash.
            path.write_bytes(path.read_bytes() + b"\0\2\1x")
            old.apply(
                {"pipeline": "p", "plugins": {"own": {"file": str(path), "config": {"field": "n", "gt": limit}}}}
                | parts
            )
        schema = old.directory / "n.avsc"
        schema.write_text(json.dumps({"type": "record", "name": "N", "fields": [{"name": "n", "type": "int"}]}))
        old.run("topic", "create", "typed", "-p", "1")
        old.run("schema", "register", "typed-value", str(schema))
        old.run("produce", "-t", "typed", stdin='{"n":1}\n')
        send(old, range(10))
        reading = ["consume", "-t", "large", "-g", "g", "-n", "2"]
        equal(2, len(old.run(*reading, "--from", "beginning").splitlines()))
        offsets = json.loads(old.request("GET", "group?name=g"))["partitions"]
        back_up(old)
        with restored(old, Cluster()) as new:
            equal(offsets, json.loads(new.request("GET", "group?name=g"))["partitions"])
            equal(2, len(new.records("large")))
            until_equal(lambda: len(new.records("out")), 2, "the outputs of the second version")
            new.run("plugin", "rollback", "p/own")
            send(new, [1, 3])
            until_equal(lambda: len(new.records("out")), 3, "the output of the first version")
            assert new.attempt("produce", "-t", "typed", stdin='{"n":"text"}\n').returncode != 0
            equal([("", '{"n":1}')], new.records("typed"))


def log_in(node: Node, user: str, password: Path) -> None:
    node.variables["MILLSTREAM_TOKEN"] = node.run(
        "login", "--print", "--user", user, "--password-file", str(password)
    ).strip()


@contextmanager
def secured() -> Iterator[Node]:
    node = Node()
    node.flags = ["--secure", "--password-file", str(node.directory / "password")]
    with node:
        node.admin = f"https://{node.admin}"
        node.variables["MILLSTREAM_ADMIN_CA"] = str(node.directory / "data/security/authorities.pem")
        log_in(node, "admin", node.directory / "password")
        yield node


def test_users_and_acls_are_restored_but_not_tokens() -> None:
    with secured() as old, secured() as new:
        url = str(old.directory / "backups")
        password = old.directory / "password"
        for user, operation in [("ada", "alter"), ("bob", "cluster-action")]:
            old.run("user", "create", user, "--password-file", str(password))
            old.run("acl", "add", "--allow-principal", f"User:{user}", "--operation", operation, "--cluster")
        for user, lacking in [("bob", "ALTER"), ("ada", "CLUSTER_ACTION")]:
            log_in(old, user, password)
            assert f"needs {lacking} on the cluster" in old.attempt("backup", "create", "--to", url).stderr
        token = old.variables["MILLSTREAM_TOKEN"]
        log_in(old, "admin", password)
        back_up(old)
        assert re.search(f"backup job requested.*User:admin.*Create.*{url}", old.log())
        assert re.search(r"last backup: \d+ (s|min) ago", old.run("status"))
        new.run("backup", "restore", "--from", url)
        equal(old.run("acl", "list"), new.run("acl", "list"))
        new.variables["MILLSTREAM_TOKEN"] = token
        assert "the token is unknown" in new.attempt("status").stderr
        log_in(new, "ada", password)
        assert "restored from backup" in new.run("backup", "status", "--follow")
        log_in(new, "admin", new.directory / "password")


if __name__ == "__main__":
    run_tests([test for name, test in list(globals().items()) if name.startswith("test_")])
