"""builtin:s3 with a real store. DuckDB reads the objects, and the rows are compared with the records."""

import itertools
import json
import random
import signal
import subprocess
import threading
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any

import duckdb

from buckets import Bucket, unusual
from captured import Captured
from checks import IS_GATE, PATIENCE, WAIT_MAX, equal, eventually, not_in_gate, run_tests, until_at_least, until_equal
from node import Node
from object_store import Answer, Fault, Store
from servers import Postgres
from sinks import Piped


def select(store: Store, prefix: str, query: str, extension: str = "parquet") -> list[tuple[Any, ...]]:
    """Runs a query in which FILES is a plain glob."""
    files = f"'{store.download(prefix)}/**/*.{extension}'"
    return list(duckdb.connect().sql(query.replace("FILES", files)).fetchall())


MERGED = "read_parquet(FILES, union_by_name = true)"


def dead_letters(piped: Piped, count: int) -> list[tuple[str, str]]:
    """The end of a transaction may reach the group's offsets before the dead letter topic."""
    until_at_least(lambda: len(piped.letters()), count, f"{count} dead letters")
    return piped.letters()


def test_declared_columns_keep_their_values(node: Node, store: Store) -> None:
    cases: list[tuple[Any, str, Any]] = [
        ("int64", "-9223372036854775808", -(2**63)),
        ("uint64", "18446744073709551615", 2**64 - 1),
        ("int32", "7", 7),
        (
            "decimal(38,10)",
            "-1234567890123456789012345678.0123456789",
            Decimal("-1234567890123456789012345678.0123456789"),
        ),
        ("decimal(5,2)", "1.5", Decimal("1.50")),
        ("double", "0.30000000000000004", 0.30000000000000004),
        ("float", "0.5", 0.5),
        ("boolean", "false", False),
        ("string", r'"é\u0000\n"', "é\0\n"),
        ("string", '""', ""),
        ("bytes", '"AP8="', b"\0\xff"),
        ("json", '{"a":1e999}', '{"a":1e999}'),
        ("date", '"1969-12-31"', date(1969, 12, 31)),
        ("time", '"23:59:59.000001"', time(23, 59, 59, 1)),
        ("local-timestamp", '"2026-01-02T03:04:05.678901"', datetime(2026, 1, 2, 3, 4, 5, 678901)),
        ([["int32"]], "[[1,null],[],null,[2]]", [[1, None], [], None, [2]]),
        ({"a": [{"b": "string"}]}, '{"a":[{"b":"x"},{},null]}', {"a": [{"b": "x"}, {"b": None}, None]}),
        ([{"*": ["int32"]}], '[{"k":[1,2],"":null},{},null]', [{"k": [1, 2], "": None}, {}, None]),
    ]
    columns = {"id": "int32", "at": "timestamp"} | {f"c{at}": kind for at, (kind, _, _) in enumerate(cases)}
    fields = ",".join(f'"c{at}":{text}' for at, (_, text, _) in enumerate(cases))
    bad = ['{"c0":1.5}', '{"c4":1.005}', '{"c16":{"a":[{"new":1}]}}', "[1]", "{"]
    with Piped(node, "s3", store.grants()) as piped:
        good = ['{"id":1,"at":"1970-01-01T02:00:01+02:00",' + fields + "}", '{"id":2}']
        piped.produce((None, value) for value in [good[0], *bad, good[1]])
        node.apply(piped.pipeline(**store.config(piped.name), columns=columns, roll_ms=100))
        piped.catch_up()
        names = ", ".join(f"c{at}" for at in range(len(cases)))
        rows = select(store, piped.name, f'SELECT epoch_us("at"), {names} FROM FILES ORDER BY id')
        equal([(1_000_000, *(value for _, _, value in cases)), (None,) * (len(cases) + 1)], rows)
        letters = dead_letters(piped, len(bad))
        equal(bad, [value for value, _ in letters])
        assert '"c16.a.0.new" has no column' in letters[2][1], letters


def test_inferred_columns_outlive_a_restart_and_values_stay_data_in_folders(node: Node, store: Store) -> None:
    places = ["a'\"b", "../../x", "a/b=c", "NULL", None, "", "_x", "é ü+%41", "-5"]
    rows = [{"id": 2**62 + at, "place": place, "tags": ["t"] * at} for at, place in enumerate(places)]
    with Piped(node, "s3", store.grants(), 2) as piped:
        config = {"format": "parquet", "folder": "place={value.place}", "other_fields": "keep", "roll_ms": 500}
        piped.produce((str(row["id"]), row) for row in rows)
        node.apply(piped.pipeline(**store.config(piped.name), **config))
        piped.catch_up()
        node.run("pipeline", "pause", piped.name)
        piped.produce([(None, {"id": 0, "place": "€" * 5000, "new": [1]})])
        node.run("pipeline", "resume", piped.name)
        piped.catch_up()
        query = "SELECT id, place, tags, _other FROM read_parquet(FILES, hive_partitioning = false) ORDER BY id"
        expected = [(0, "€" * 5000, None, '{"new":[1]}'), *((*row.values(), None) for row in rows)]
        equal(expected, select(store, piped.name, query))
        from_folders = select(store, piped.name, "SELECT place FROM FILES WHERE id > 0 ORDER BY id")
        equal([(place,) for place in places], from_folders)


def test_inferred_columns_widen_and_kills_cause_no_duplicate(node: Node, store: Store) -> None:
    shapes: list[dict[str, Any]] = [
        {"note": None, "heat": 20, "tags": [], "at": None, "code": 7},
        {"note": 'a "b"', "heat": 19.5, "tags": ["t"], "at": {"x": 1}, "code": 8},
        {"note": None, "heat": 3, "tags": None, "at": {"x": 0.5}, "code": "E1", "new": True},
    ]
    killed = threading.Event()

    def kill_after(part_of_path: str) -> Fault:
        def fault(method: str, path: str, ask: Callable[[], Answer]) -> Answer:
            answer = ask()
            if method == "PUT" and part_of_path in path and not killed.is_set():
                node.kill()
                killed.set()
            return answer

        return fault

    with Piped(node, "s3", store.grants(), 2) as piped:
        piped.sink = {"parallelism": 2}
        node.apply(piped.pipeline(**store.config(piped.name), format="parquet", folder="{value.f}", roll_ms=200))
        rows: list[dict[str, Any]] = []
        for shape, fatal in zip(shapes, [None, ".parquet", None if IS_GATE else "/columns/"], strict=True):
            part = [shape | {"id": n, "f": n % 3} for n in range(len(rows), len(rows) + 30)]
            rows += part
            node.run("pipeline", "pause", piped.name)
            piped.produce((str(row["id"]), row) for row in part)
            killed.clear()
            store.fault = kill_after(fatal) if fatal else None
            node.attempt("pipeline", "resume", piped.name)
            if fatal:
                assert killed.wait(PATIENCE)
                node.start()
            piped.catch_up()
        store.fault = None
        expected = [(*map(row.get, ["id", "note", "heat", "tags", "at", "new"]), str(row["code"])) for row in rows]
        query = f'SELECT id, note, heat, tags, "at", new, code FROM {MERGED} ORDER BY id'
        equal(expected, select(store, piped.name, query))


@not_in_gate
def test_redirects_are_signed_again_and_errors_with_status_200_are_retried(node: Node, store: Store) -> None:
    grants = store.grants() | {"http": [store.endpoint, f"http://127.0.0.1:{store.port}"]}
    with Piped(node, "s3", grants) as piped, Bucket(store).failing(unusual(store)):
        piped.produce((None, {"id": n}) for n in range(3))
        node.apply(piped.pipeline(**store.config(piped.name), format="parquet", roll_ms=100))
        piped.catch_up()
        equal([(0,), (1,), (2,)], select(store, piped.name, "SELECT id FROM FILES ORDER BY id"))


def test_only_the_tombstones_of_captured_deletes_pass_by_default(node: Node, store: Store) -> None:
    with Piped(node, "s3", store.grants()) as piped:
        piped.produce([({"id": 1}, None)], {"cdc.op": "d", "cdc.format": "rows"})
        piped.produce([({"id": 2}, None)], {"cdc.op": "d"})
        piped.produce([({"id": 3}, None), ({"id": 4}, {"id": 4, "op": "d"}), ({"id": 4}, None)])
        node.apply(piped.pipeline(**store.config(piped.name), format="parquet", roll_ms=100))
        piped.catch_up()
        equal([(1, True), (4, None)], select(store, piped.name, f"SELECT id, __deleted FROM {MERGED} ORDER BY id"))
        equal([True], ["tombstone" in reason for _, reason in dead_letters(piped, 1)])


@not_in_gate
def test_a_captured_table_needs_no_settings(node: Node, store: Store) -> None:
    def archive(changes: list[str], columns: str, **capture: Any) -> list[tuple[Any, ...]]:
        with Captured(node, server, "CREATE TABLE t (id int PRIMARY KEY, heat float8, note text)") as shop:
            pipeline = shop.pipeline("t", **capture)
            config = store.config(shop.name) | {"format": "parquet", "roll_ms": 100}
            pipeline["plugins"]["lake"] = {"file": "builtin:s3", "config": config, "grants": store.grants()}
            pipeline["sinks"] = {"lake": {"from": shop.topic_of("t"), "plugin": "lake"}}
            node.apply(pipeline)
            shop.shows("streaming")
            for count, change in enumerate(changes, 1):

                def has_object(count: int = count) -> bool:
                    folder = f"{shop.name}/{shop.topic_of('t')}/"
                    return bool(store.client.list_objects_v2(Bucket="lake", Prefix=folder)["KeyCount"] == count)

                shop.sql(change)
                eventually(has_object, f"the sink writes {change}")
            return select(store, shop.name, f"SELECT {columns} FROM {MERGED} ORDER BY filename")

    changes = ["INSERT INTO t VALUES (1, 20)", "UPDATE t SET heat = 19.5, note = 'a'", "DELETE FROM t"]
    with Postgres() as server:
        node.secret("postgres", server.PASSWORD)
        envelopes = [("c", None, 20, None), ("u", None, 19.5, "a"), ("d", 1, None, None), ("t", None, None, None)]
        equal(envelopes, archive([*changes, "TRUNCATE t"], "op, before.id, after.heat, after.note"))
        rows = [(1, 20, None), (1, 19.5, None), (1, None, True)]
        equal(rows, archive(changes, "id, heat, __deleted", format="rows"))


def test_kills_between_two_objects_and_lost_answers_cause_no_duplicate(node: Node, store: Store) -> None:
    count, kills = (6000, 2) if IS_GATE else (60_000, 12)
    chance, killed, counting = random.Random(1), threading.Event(), threading.Lock()
    puts_left = 0

    def fault(method: str, path: str, ask: Callable[[], Answer]) -> Answer | None:
        nonlocal puts_left
        answer = ask()
        with counting:
            puts_left -= method == "PUT" and "_millstream" not in path
            if puts_left == 0 and not killed.is_set():
                node.kill()
                killed.set()
        return None if chance.random() < 0.01 else answer

    def value(n: int) -> object:
        return {"id": n, "kind": n % 3, "at": n % 2 * 86_400_000} if n % 50 else f"bad {n}"

    with Piped(node, "s3", store.grants(), 3) as piped:
        piped.sink["parallelism"] = 2
        config = {"folder": "day={date}/{value.kind}", "time_field": "at", "compression": "gzip", "roll_ms": 300}
        node.apply(piped.pipeline(**store.config(piped.name), **config))
        ids = iter(range(count))
        for _ in range(kills):
            node.run("pipeline", "pause", piped.name)
            part = itertools.islice(ids, count // kills)
            piped.produce((str(n), value(n)) for n in part)
            puts_left = chance.randrange(2, 12)
            killed.clear()
            store.fault = fault
            node.attempt("pipeline", "resume", piped.name)
            assert killed.wait(PATIENCE)
            node.start()
        piped.catch_up()
        store.fault = None
        expected = [(n, date(1970, 1, 1 + n % 2)) for n in range(count) if n % 50]
        equal(expected, select(store, piped.name, "SELECT id, day FROM FILES ORDER BY id", "jsonl.gz"))
        bad = [f"bad {n}" for n in range(0, count, 50)]
        equal(sorted(bad), sorted(letter for letter, _ in dead_letters(piped, len(bad))))


def test_the_status_names_a_failing_store_and_a_stop_writes_everything(node: Node, store: Store) -> None:
    released = threading.Event()

    def hang(*_: object) -> None:
        released.wait()

    with Piped(node, "s3", store.grants()) as piped:
        store.fault = lambda *_: (503, [], b"<Error><Code>SlowDown</Code></Error>")
        node.apply(piped.pipeline(**store.config(piped.name), roll_ms="1h", timeout_ms="1s"))
        piped.shows("503 SlowDown")
        store.fault = hang
        piped.shows("imeout")
        store.fault = None
        released.set()
        # A healthy store may take longer than a second on a busy machine.
        node.apply(piped.pipeline(**store.config(piped.name), roll_ms="1h"))
        piped.produce((None, {"id": n}) for n in range(100))
        until_equal(lambda: piped.status()["records_uncommitted"], 100, "the sink has the records")
        node.run("pipeline", "pause", piped.name)
        equal([(100, 4950)], select(store, piped.name, "SELECT count(*), sum(id) FROM FILES", "jsonl"))


def test_the_check_names_what_is_wrong(node: Node, store: Store) -> None:
    def check(**config: Any) -> str:
        done = node.attempt("validate", "--connect", node.write(piped.pipeline(**store.config("check") | config)))
        assert Store.SECRET_KEY not in done.stdout + done.stderr
        return f"{done.returncode} {done.stdout}{done.stderr}"

    with Piped(node, "s3", store.grants()) as piped:
        assert check().startswith("0 "), check()
        assert "create the bucket" in check(bucket="missing")
        assert not store.checks_signatures or "check `access_key`" in check(access_key="other")
        store.fault = lambda _, __, ask: (200, [], b"") if (answer := ask())[0] == 412 else answer
        assert "ignores If-None-Match" in check()
        store.fault = None
        equal([], list(store.download("check").iterdir()))


def test_a_run_until_the_end_writes_many_folders_in_bounded_memory(node: Node, store: Store) -> None:
    count, folders = (3000, 30) if IS_GATE else (400_000, 150)
    config = store.config("run") | {"format": "parquet", "folder": "n={value.n}", "roll_ms": "1h"}
    pipeline = {
        "pipeline": "run",
        "topics": {"lines": {"partitions": 2 if IS_GATE else 8}},
        "plugins": {"out": {"file": "builtin:s3", "config": config, "grants": store.grants()}},
        "sources": {"in": {"plugin": "builtin:stdin", "to": "lines"}},
        "sinks": {"out": {"from": "lines", "plugin": "out"}},
    }
    lines = "".join(json.dumps({"id": n, "n": n % folders, "text": f"{n:0200}"}) + "\n" for n in range(count))
    command = [node.program, "run", node.write(pipeline), "--until-end"]
    done = subprocess.run(command, input=lines, capture_output=True, text=True, timeout=2 * WAIT_MAX)
    assert done.returncode == 0, done.stderr
    query = f"SELECT count(*), count(DISTINCT id), bool_and(n = id % {folders} AND text::int = id) FROM FILES"
    equal([(count, count, True)], select(store, "run", query))


@not_in_gate
def test_a_former_owner_that_wakes_up_adds_nothing(node: Node, store: Store) -> None:
    frozen, released, written = threading.Event(), threading.Event(), threading.Event()
    puts = itertools.count(1)

    def fault(method: str, path: str, ask: Callable[[], Answer]) -> Answer:
        if method != "PUT" or "_millstream" in path or next(puts) != 3:
            return ask()
        former.send_signal(signal.SIGSTOP)
        frozen.set()
        released.wait()
        answer = ask()
        written.set()
        return answer

    with Piped(node, "s3", store.grants(), 2) as piped:
        config = store.config(piped.name) | {"folder": "{value.kind}", "roll_ms": 500}
        piped.produce((str(n), {"id": n, "kind": n % 7}) for n in range(1000))
        store.fault = fault
        with piped.worker(**config) as former:
            assert frozen.wait(PATIENCE)
            piped.produce((str(n), {"id": n, "kind": n % 7}) for n in range(1000, 2000))
            with piped.worker(**config):
                piped.catch_up()
                released.set()
                assert written.wait(PATIENCE)
                former.send_signal(signal.SIGCONT)
            # Only the former owner is left for these.
            piped.produce((str(n), {"id": n, "kind": n % 7}) for n in range(2000, 3000))
            piped.catch_up()
        store.fault = None
        equal([(n,) for n in range(3000)], select(store, piped.name, "SELECT id FROM FILES ORDER BY id", "jsonl"))


if __name__ == "__main__":
    with Store() as the_store, Node() as the_node:
        the_node.secret("s3", Store.SECRET_KEY)
        tests = [test for name, test in globals().items() if name.startswith("test_")]
        run_tests(tests, the_node, the_store)
