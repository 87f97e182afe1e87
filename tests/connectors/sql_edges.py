"""SQL stages with bad queries, bad rows and late records, beside other stages, and with plugins as functions."""

import itertools
import json
import re
import textwrap
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from languages import build, project

from captured import Row
from changing_rows import builtin
from checks import IS_GATE, equal, eventually, not_in_gate, run_tests, until_at_least, until_equal
from node import Node, RequestError
from random_pipelines import export
from sql_inputs import PAST
from sql_random import NODE_SETTINGS, live_rows, state_entries

NUMBERS = itertools.count()
TABLE = {"partitions": 2, "kind": "table", "columns": "id int primary key, g int, x int, s text"}
EVENTS = {"partitions": 1, "columns": "g int, at timestamptz"}


class Job:
    """A pipeline with the stage `s`, which writes `$out`. `$t` and `$u` are tables, and `$e` and `$f` have events."""

    def __init__(self, node: Node, sql: str, **settings: Any) -> None:
        self.node = node
        self.name = f"p{next(NUMBERS)}"
        self.stage = {"sql": sql, "to": "$out"} | settings
        topics = {"$t": TABLE, "$u": TABLE, "$e": EVENTS, "$f": EVENTS, "$out": {}, "$dead": {}}
        topics = {name: topic for name, topic in topics.items() if name in str(self.stage)}
        self.file: Row = {"pipeline": self.name, "topics": topics, "stages": {"s": self.stage}}

    def named(self) -> Row:
        return dict(json.loads(json.dumps(self.file).replace("$", f"{self.name}.")))

    def apply(self) -> Job:
        self.node.apply(self.named())
        return self

    def delete(self) -> None:
        self.node.request("DELETE", f"pipelines/{self.name}")

    def send(self, topic: str, rows: dict[int, Row | None]) -> None:
        records = [{"key": str(key), "value": row and {"id": key} | row} for key, row in rows.items()]
        self.node.request("POST", f"topics/{self.name}.{topic}/records?format=records", records)

    def send_events(self, topic: str, *seconds: int) -> None:
        times = [time.strftime("%FT%TZ", time.gmtime(PAST // 1000 + second)) for second in seconds]
        self.send(topic, {key: {"g": 1, "at": at} for key, at in enumerate(times)})

    def flush(self) -> None:
        self.node.request("POST", f"pipelines/{self.name}/flush")

    def rows(self, topic: str = "out", is_table: bool = True) -> list[tuple[Any, ...]]:
        return [tuple(row.values()) for row in live_rows(self.node, f"{self.name}.{topic}", is_table)]

    def expect(self, *rows: tuple[Any, ...], topic: str = "out", is_table: bool = True) -> None:
        self.flush()
        found = self.rows(topic, is_table)
        assert Counter(found) == Counter(rows), f"{self.stage}: expected {rows}, and got {found!s:.1000}"

    def pieces(self) -> list[Row]:
        return [of for of in json.loads(self.node.request("GET", "status"))["stages"] if of["pipeline"] == self.name]

    def total(self, counter: str) -> int:
        return sum(piece[counter] for piece in self.pieces())

    def letters(self) -> list[str]:
        return [json.dumps(letter) for letter in export(self.node, f"{self.name}.dead")]


def refusal(node: Node, sql: str) -> Row:
    """Returns the error of a query, with its line and column counted within the query."""
    head = f"pipeline: bad\ntopics: {json.dumps({'t': TABLE, 'u': TABLE, 'out': {}})}\nstages:\n  s:\n    to: out\n"
    text = f"{head}    sql: |\n{textwrap.indent(sql, ' ' * 6)}\n"
    try:
        node.request("POST", "pipelines", {"file": "bad.yaml", "text": text, "plugins": {}})
    except RequestError as error:
        assert error.status == 422 and len(error.body) < 5000, f"{sql:.100}: {error!s:.500}"
        problem = next(of for of in json.loads(error.body)["problems"] if of["severity"] == "error")
        return dict(problem, line=problem["line"] - 6, column=problem["column"] - 6)
    raise AssertionError(f"this was accepted: {sql:.200}")


def test_a_mistake_is_refused_at_its_line_and_column(node: Node) -> None:
    # The error must point at the marked part.
    mistakes = {
        "SELECT 'größe' AS a,\n  'ä' AS b, «i»dd\nFROM t": "idd",
        "SELECT g\nFROM t\nWHERE «t.xx» > 1": "xx",
        "SELECT g\nFROM «o»rdres": "ordres",
        "SELECT t.id, «x»\nFROM t JOIN u USING (g)": "ambiguous",
        "SELECT g,\n  «x»\nFROM t GROUP BY g": "GROUP BY",
        "SELECT t.id\nFROM t\n  «JOIN u ON t.x < u.x»": "no key",
        "SELECT t.id\nFROM t\n  «LEFT JOIN u ON t.x = u.x OR t.g = u.g»": "no key",
        "SELECT t.id\nFROM t\n  «CROSS JOIN u»": "no key",
        "SELECT t.id\nFROM t,\n  «u»": "no key",
        "SELECT id\nFROM t WHERE «x + s» > 1": "text",
        "SELECT id,\n  «now»() FROM t": "now",
        "SELECT id,\n  «lag(x) OVER» (ORDER BY id) FROM t": "row_number",
        "SELECT id\nFROM t WHERE x > «)»": ")",
    }
    for marked, word in mistakes.items():
        problem = refusal(node, re.sub("[«»]", "", marked))
        line = marked.split("\n")[problem["line"] - 1]
        assert problem["line"] > 0 and line.find("«") < problem["column"] < line.find("»"), (marked, problem)
        assert word in f"{problem['message']} {problem['remedy']}", (marked, problem)


def test_huge_and_deep_queries_are_refused(node: Node) -> None:
    doubled = "".join(f", w{n + 1} AS (SELECT x FROM w{n} UNION ALL SELECT x FROM w{n})" for n in range(40))
    queries = [
        "SELECT x FROM t WHERE x IN (" + "1, " * 70_000 + "1)",
        "SELECT " + "(" * 5000 + "x" + ")" * 5000 + " FROM t",
        "SELECT " + "NOT " * 5000 + "true FROM t",
        "SELECT x" + "+x" * 15_000 + " FROM t",
        "SELECT x" + "::int" * 8000 + " FROM t",
        "SELECT " + "CASE WHEN true THEN " * 1000 + "x" + " END" * 1000 + " FROM t",
        "SELECT x FROM (" * 1000 + "SELECT x FROM t" + ") t" * 1000,
        "SELECT x FROM " + "(" * 1000 + "t" + ")" * 1000,
        "SELECT x FROM t" + " UNION SELECT x FROM t" * 2000,
        "SELECT t.x FROM t" + "".join(f" JOIN u u{n} ON u{n}.g = t.x + {n}" for n in range(500)),
        f"WITH w0 AS (SELECT x FROM t){doubled} SELECT x FROM w40",
    ]
    for sql in queries:
        problem = refusal(node, sql)
        assert problem["line"] == 1 and problem["column"] > 0, (sql[:100], problem)


FAILING = {
    "input": "SELECT g, sum(12 / x + s::int) AS v FROM $t GROUP BY g",
    "join": "SELECT t.g, 12 / (t.x * u.x) + (u.s || t.s)::int AS v FROM $t t JOIN $u u ON u.id = t.g",
    "group": "SELECT g, 12 / sum(x) + max(s)::int AS v FROM $t GROUP BY g",
}
FAULTS = [({"x": 0}, "division by zero"), ({"s": "many"}, "many")]


def check_failing_rows(node: Node, place: str, policy: str, fault: tuple[Row, str], is_summed: bool) -> None:
    """Two of three rows fail after an update. Then one of them is corrected, and the other is deleted."""
    change, reason = fault
    sql = f"SELECT sum(g) AS g, sum(v) AS v FROM ({FAILING[place]}) r" if is_summed else FAILING[place]
    job = Job(node, sql, on_error={"dead_letter": "$dead"} if policy == "dead_letter" else policy).apply()

    def expect(*rows: tuple[int, int]) -> None:
        job.expect(*([tuple(map(sum, zip(*rows, strict=True)))] if is_summed else rows))

    good = {key: {"g": key, "x": key, "s": "100"} for key in (1, 2, 3)}
    if place == "join":
        job.send("u", {key: {"x": 1, "s": ""} for key in good})
    job.send("t", {**good})
    expect((1, 112), (2, 106), (3, 104))
    job.send("t", {key: good[key] | change for key in (2, 3)})
    if policy == "stop":
        stopped = eventually(lambda: [of for of in job.pieces() if of["state"] == "failed"], f"{sql} stops")
        assert reason in stopped[0]["reason"], stopped[0]["reason"]
    else:
        expect((1, 112))
    job.send("t", {2: good[2] | {"x": 12}, 3: None})
    if policy == "stop":
        # A bad record stays in its topic, but a row behind a shuffle is replaced.
        job.stage["on_error"] = "skip" if place == "input" else "stop"
        job.apply()
    expect((1, 112), (2, 101))
    if policy != "stop":
        equal((job.stage, 2), (job.stage, job.total("records_rejected")))
    if policy == "dead_letter":
        equal([True, True], [reason in letter for letter in job.letters()])
    if not is_summed:
        for topic in "tu" if place == "join" else "t":
            job.send(topic, dict.fromkeys(good))
        expect()
        equal([], state_entries(node, job.name))
    job.delete()


def test_a_failing_row_leaves_no_wrong_total(node: Node) -> None:
    policies = ["stop", "skip", "dead_letter"]
    cases = list(itertools.product(FAILING, policies, FAULTS, [False, True]))
    cases += [("input", policy, ({"x": "many"}, "many"), False) for policy in reversed(policies)]
    # The gate has each place, each policy and each fault.
    chosen = [cases[at] for at in (19, 24, 36)] if IS_GATE else cases
    with ThreadPoolExecutor(3) as threads:
        list(threads.map(lambda case: check_failing_rows(node, *case), chosen))


@not_in_gate
def test_a_row_that_fails_only_between_two_changes_stops_nothing(node: Node) -> None:
    job = Job(node, "SELECT g, 12 / sum(x) AS v FROM $t GROUP BY g").apply()
    job.send("t", {1: {"g": 1, "x": 1}})
    job.expect((1, 12))
    job.send("t", {2: {"g": 1, "x": -1}})
    job.send("t", {3: {"g": 1, "x": 4}})
    job.expect((1, 3))
    job.delete()


def test_a_row_with_very_many_partners_changes_during_a_kill(_: Node) -> None:
    partners = 10_000 if IS_GATE else 1_000_000
    ids = sum(range(partners))
    sql = "SELECT u.s, count(*) AS n, sum(t.id::bigint * u.x) AS v FROM $t t LEFT JOIN $u u ON u.id = t.g GROUP BY u.s"
    with Node(NODE_SETTINGS) as node:
        job = Job(node, sql).apply()
        job.send("u", {1: {"x": 1, "s": "old"}})
        for first in range(0, partners, 10_000):
            job.send("t", {key: {"g": 1} for key in range(first, first + 10_000)})
        job.expect(("old", partners, ids))
        job.send("u", {1: {"x": 2, "s": "new"}})
        eventually(lambda: job.rows() != [("old", partners, ids)], "the update begins")
        job.send("t", {5: None, partners - 1: {"g": 2}, partners: {"g": 1}})
        job.send("u", {1: {"x": 3, "s": "new"}})
        node.kill()
        node.start()
        job.expect(("new", partners - 1, 3 * (ids - 5 + 1)), (None, 1, None))
        job.send("u", {1: None})
        job.expect((None, partners, None))
        assert node.process
        peak_kb = int(Path(f"/proc/{node.process.pid}/status").read_text().split("VmHWM:")[1].split()[0])
        print(f"{partners} partners: at most {peak_kb // 1024} MiB")
        assert peak_kb < 1_000_000, f"the node has used {peak_kb} kB"


def test_an_empty_topic_has_a_count(node: Node) -> None:
    for topic in ("$e", "$t"):
        job = Job(node, f"SELECT count(*) AS n, sum(g) AS total FROM {topic}").apply()
        equal([(0, None)], eventually(job.rows, "a count without a flush"))
        job.send(topic[1:], {1: {"g": 5}})
        job.expect((1, 5))
        equal({"{}"}, {record["key"] for record in export(node, f"{job.name}.out")})
        job.delete()


def test_events_are_not_written_to_a_topic_that_is_still_compacted(node: Node) -> None:
    job = Job(node, "SELECT g, count(*) AS n FROM $e GROUP BY g")
    job.file["topics"]["$out"] = {"config": {"cleanup.policy": "compact"}}
    job.apply()
    job.stage["sql"] = "SELECT g FROM $e"
    file = node.directory / "compacted.yaml"
    for policy, remedy in [("compact", "not compacted"), ("delete", "--update-topics")]:
        job.file["topics"]["$out"] = {"config": {"cleanup.policy": policy}}
        file.write_text(json.dumps(job.file).replace("$", f"{job.name}."))
        done = node.attempt("apply", str(file))
        assert done.returncode and "would lose events" in done.stderr and remedy in done.stderr, done
    node.run("apply", "--update-topics", str(file))
    job.send_events("e", 1, 2)
    job.expect((1,), (1,), is_table=False)
    job.delete()


def test_a_late_record_changes_no_closed_window(node: Node) -> None:
    def check(window: str, late: str) -> None:
        sql = f"SELECT count(*) AS n FROM {window}($e, at, interval '10 s') GROUP BY window_start, window_end"
        job = Job(node, sql, grace="5s", late=late, on_error={"dead_letter": "$dead"}).apply()
        job.send_events("e", 1, 3, 2, 32)
        equal([(3,)], eventually(lambda: job.rows(is_table=False), "the event time closes a window"))
        job.send_events("e", 4, 30)
        job.expect((3,), (2,), is_table=False)
        equal((sql, late, 1, int(late == "reject")), (sql, late, job.total("records_late"), len(job.letters())))
        job.delete()

    cases = list(itertools.product(["tumble", "session"], ["drop", "reject"]))
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda case: check(*case), cases[1:3] if IS_GATE else cases))


def test_each_row_that_misses_its_window_has_a_letter_that_finds_it(node: Node) -> None:
    def check(window: str) -> None:
        sql = f"SELECT sum(g) AS n FROM {window} GROUP BY window_end"
        job = Job(node, sql, late="reject", on_error={"dead_letter": "$dead"}).apply()
        job.send_events("e", 1, 32)
        eventually(lambda: job.rows(is_table=False), "the event time closes a window")
        before = job.total("records_late")
        job.send_events("e", 2, 3, 4)
        job.send("e", {7: {"g": 77}})
        job.flush()
        letters = export(node, f"{job.name}.dead")
        late = [json.loads(letter["key"])["row"] for letter in letters if letter["key"] != "7"]
        places = {re.sub("at = .*;", "at;", row) for row in late}
        equal({f"g = 1, at; from {job.name}.e, partition 0, offset {offset}" for offset in (2, 3, 4)}, places)
        equal(job.total("records_late") - before, len(late))
        equal([77], [json.loads(letter["value"])["g"] for letter in letters if letter["key"] == "7"])
        job.delete()

    with ThreadPoolExecutor() as threads:
        list(threads.map(check, ["tumble($e, at, '10 s')", "hop($e, at, '10 s', '20 s')"]))


def test_a_null_fails_its_row_if_the_column_is_declared_not_null(node: Node) -> None:
    def check(columns: str | Row) -> None:
        job = Job(node, "SELECT count(*), sum(x) FROM $t", on_error={"dead_letter": "$dead"})
        job.file["topics"]["$t"] = TABLE | {"columns": columns}
        job.apply().send("t", {1: {"x": 1}, 2: {"x": 2}, 3: {"g": 1}})
        job.send("t", {1: {"x": None}})
        job.expect((1, 2))
        equal([True, True], ["not null" in letter for letter in job.letters()])
        job.delete()

    with ThreadPoolExecutor() as threads:
        list(threads.map(check, ["id int, x int NOT NULL", {"id": "int", "x": "int not null"}]))


def test_a_table_can_have_the_columns_of_an_envelope(node: Node) -> None:
    def check(columns: str, op: str) -> None:
        job = Job(node, "SELECT op FROM $e", read="events")
        job.file["topics"]["$e"] = {"columns": columns}
        job.apply().send("e", {1: {"op": "c", "before": None, "after": {"id": 1, "op": "UPDATE", "after": {}}}})
        job.expect((op,), is_table=False)
        job.delete()

    with ThreadPoolExecutor() as threads:
        list(threads.map(check, ["id int, op text, after jsonb", "op text, after jsonb"], ["UPDATE", "c"]))


def test_a_query_over_the_fields_of_an_envelope_reads_each_change(node: Node) -> None:
    job = Job(node, "SELECT op, after ->> 'x' AS x FROM $e")
    job.file["topics"]["$e"] = {"columns": "op text, before jsonb, after jsonb"}
    job.apply()
    for op, before, after in [("c", None, {"x": "a"}), ("u", {"x": "a"}, {"x": "b"}), ("d", {"x": "b"}, None)]:
        job.send("e", {1: {"op": op, "before": before, "after": after}})
    job.send("e", {1: None})
    job.expect(("c", "a"), ("u", "b"), ("d", None), is_table=False)
    job.delete()


def test_columns_that_a_captured_row_lacks_are_those_of_its_envelope(node: Node) -> None:
    def check(columns: str, query: str, rows: list[tuple[Any, ...]], topic: Row, field: str) -> None:
        job = Job(node, f"SELECT {query} FROM $e", **({"read": "events"} if field == "op" else {}))
        job.file["topics"]["$e"] = {"columns": columns, "partitions": 1} | topic
        job.apply()
        for key, op, before, after in [(1, "c", None, 5), (2, "c", None, 7), (1, "u", 5, 9), (2, "d", 7, None)]:
            old, new = (x and {field: str(x)} for x in (before, after))
            job.send("e", {key: {"op": op, "before": old, "after": new}})
        job.send("e", {2: None})
        job.expect(*rows, is_table="count" in query)
        job.delete()

    cases = [
        ("op text", "op", [("c",), ("c",), ("u",), ("d",)], {}, "x"),
        ("op text", "op", [("5",), ("7",), ("9",)], {}, "op"),
        ("after jsonb", "count(*), count(after) AS n", [(4, 3)], {}, "x"),
        ("before jsonb, after jsonb", "count(*), max(after ->> 'x')", [(1, "9")], {"kind": "table"}, "x"),
        ("x text, op text, after jsonb", "op, x", [("c", "5"), ("c", "7"), ("u", "9"), ("d", "7")], {}, "x"),
    ]
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda case: check(*case), cases))


def test_a_marked_change_stops_at_columns_that_its_row_lacks(node: Node) -> None:
    job = Job(node, "SELECT id, op FROM $e", read="events")
    job.file["topics"]["$e"] = {"columns": "id int, op text, after jsonb"}
    record = {"key": "1", "value": {"op": "c", "before": None, "after": {"id": 1}}, "headers": {"cdc.op": "c"}}
    node.request("POST", f"topics/{job.apply().name}.e/records?format=records", [record])
    eventually(lambda: "that its row lacks" in str(job.pieces()), "the stage stops")
    equal([], job.rows(is_table=False))
    job.delete()


def test_a_later_query_tells_the_null_of_json_from_null(node: Node) -> None:
    job = Job(node, "SELECT id, s::jsonb -> 'a' AS a, s::jsonb -> 'b' AS b FROM $t")
    job.file["topics"]["$counts"] = {}
    job.file["stages"]["count"] = {"sql": "SELECT count(a) AS a, count(b) AS b FROM $out", "to": "$counts"}
    job.apply().send("t", {1: {"s": '{"a": null, "b": null}'}, 2: {"s": '{"a": null}'}, 3: {"s": "{}"}})
    job.expect((2, 1), topic="counts")
    job.send("t", {1: {"s": '{"b": null}'}})
    job.expect((1, 1), topic="counts")
    job.delete()


def test_copies_of_older_records_have_the_defaults_of_their_original(node: Node) -> None:
    job = Job(node, "SELECT sum(y) FROM $copy")
    job.file["topics"] |= {"$raw": {}, "$copy": {}}
    job.file["stages"]["copy"] = {"from": "$raw", "to": "$copy"}
    node.run("topic", "create", f"{job.name}.raw")
    for row in [{"x": 1}, {"x": 1, "y": 2}]:
        file = node.directory / f"{job.name}.avsc"
        fields = [{"name": name, "type": "int", "default": 5} for name in row]
        file.write_text(json.dumps({"type": "record", "name": "R", "fields": fields}))
        node.run("schema", "register", f"{job.name}.raw-value", str(file))
        node.run("produce", "-t", f"{job.name}.raw", stdin=json.dumps(row))
    job.apply().expect((7,))
    equal({"sum": 7}, json.loads(node.run("sql", "--json", f"SELECT sum(y) FROM {job.name}.copy")))
    declaring = Job(node, f"SELECT sum(y) FROM {job.name}.copy")
    declaring.file["topics"][f"{job.name}.copy"] = {"columns": "y int"}
    declaring.apply().expect((7,))
    declaring.delete()
    job.delete()


def test_a_flush_leaves_later_windows_of_old_records_open(node: Node) -> None:
    def check(window: str) -> None:
        job = Job(node, f"SELECT count(*) AS n FROM {window} GROUP BY window_start, window_end").apply()
        job.send_events("e", 1, 2)
        job.expect((2,), is_table=False)
        job.send_events("e", 61, 62, 63)
        job.expect((2,), (3,), is_table=False)
        job.delete()

    with ThreadPoolExecutor() as threads:
        list(threads.map(check, ["tumble($e, at, '10 s')", "session($e, at, '10 s')"]))


def test_a_row_without_a_time_passes_a_function(node: Node) -> None:
    def start(sql: str) -> Job:
        job = Job(node, sql, time="at")
        same = {"plugin": "builtin:jq", "config": {"program": ".g"}, "takes": "g int", "returns": "int"}
        job.file["functions"] = {"same": same}
        job.apply().send("e", {0: {"g": 2}})
        return job

    mapped = start("SELECT same(g) FROM $e")
    mapped.expect((2,), is_table=False)
    equal(*(export(node, f"{mapped.name}.{topic}")[0]["timestamp"] for topic in ["e", "out"]))
    mapped.delete()

    joined = start("SELECT f.g FROM (SELECT same(1 + g - g) AS g, at FROM $e) e JOIN $f f USING (g, at)")
    for count in (1, 2):
        for topic in "ef":
            joined.send_events(topic, 60 * count)
        joined.expect(*[(1,)] * count, is_table=False)
    equal(0, joined.total("records_late"))
    joined.delete()


def test_a_join_within_a_time_forgets_its_rows(node: Node) -> None:
    on = "e.g = f.g AND f.at BETWEEN e.at AND e.at + interval '2 s'"
    job = Job(node, f"SELECT f.at - e.at AS wait FROM $e e LEFT JOIN $f f ON {on}", time="at", late="drop").apply()
    job.send_events("e", 0, 10, 30)
    job.send_events("f", 2, 31)
    eventually(lambda: (None,) in job.rows(is_table=False), "the event time ends a wait")
    job.send_events("f", 11)
    job.expect(("PT2S",), (None,), ("PT1S",), is_table=False)
    equal(1, job.total("records_late"))
    equal([], state_entries(node, job.name))
    job.delete()


def test_a_window_waits_for_the_rows_of_a_join_in_an_earlier_stage(node: Node) -> None:
    on = "e.g = f.g AND f.at BETWEEN e.at AND e.at + interval '45 s'"
    job = Job(node, f"SELECT e.at FROM $e e LEFT JOIN $f f ON {on} AND f.at - e.at <= '1 s'::interval * e.g", time="at")
    times = {"counts": "at", "stamped": "_timestamp"}
    for name, column in times.items():
        job.file["topics"][f"${name}"] = {}
        sql = f"SELECT count(*) AS n FROM tumble($out, {column}, '10 s') GROUP BY window_end"
        job.file["stages"][name] = {"sql": sql, "to": f"${name}"}
    job.apply()
    # The row of second 52 has no partner, so it leaves the join after those of the next window.
    job.send_events("e", 1, 51, 52, 65, 66)
    job.send_events("f", 1, 51, 66)
    eventually(lambda: all(job.rows(name, is_table=False) for name in times), "the event time closes a window")
    for name in times:
        job.expect((1,), (2,), (2,), topic=name, is_table=False)
    job.delete()


def test_the_totals_of_a_window_count_in_that_window_of_a_later_stage(node: Node) -> None:
    def check(sql: str) -> None:
        totals = "SELECT window_end, count(*) AS n FROM tumble($e, at, '10 s') GROUP BY 1"
        job = Job(node, f"WITH w AS ({totals}) {sql}", grace="3s")
        twice = {"plugin": "builtin:jq", "config": {"program": ".n * 2"}, "takes": "n bigint", "returns": "int"}
        job.file["functions"] = {"twice": twice}
        job.file["topics"]["$sums"] = {}
        sums = "SELECT sum(n) FROM tumble($out, _timestamp, '20 s') GROUP BY window_end"
        job.file["stages"]["sum"] = {"sql": sums, "to": "$sums"}
        job.apply().send_events("e", 1, 11, 12, 21, 41, 42)
        eventually(lambda: job.rows("sums", is_table=False), "the event time closes a window")
        job.expect((6,), (2,), (4,), topic="sums", is_table=False)
        job.delete()

    cases = [
        "SELECT twice(n) AS n FROM w",
        "SELECT a.n + b.n AS n FROM w a FULL JOIN w b USING (window_end)",
        "SELECT a.n + b.n AS n FROM w a JOIN w b USING (window_end)",
        "SELECT n FROM w UNION ALL SELECT n FROM w",
    ]
    with ThreadPoolExecutor() as threads:
        list(threads.map(check, cases[:2] if IS_GATE else cases))


def test_a_window_follows_the_clocks_of_an_earlier_stage(node: Node) -> None:
    job = Job(node, "SELECT count(*) AS n FROM tumble($mixed, at, '10 s') GROUP BY window_end")
    job.file["topics"] |= {"$e": EVENTS, "$f": EVENTS, "$mixed": EVENTS}
    job.file["stages"]["mix"] = {"from": ["$e", "$f"], "time": "at", "to": "$mixed"}
    job.apply()
    job.send_events("f", 1, 11)
    job.send_events("e", 2, 12, 22, 32)
    eventually(lambda: job.rows(is_table=False), "the event time closes a window")
    job.send_events("f", 13)
    job.expect((2,), (3,), (1,), (1,), is_table=False)
    job.delete()


def test_an_idle_join_as_of_a_time_releases_its_last_event(node: Node) -> None:
    sql = "SELECT e.at - f.at AS age FROM $e e JOIN $f FOR SYSTEM_TIME AS OF e.at AS f USING (g)"
    job = Job(node, sql, time="at", grace="5s", idle="1s").apply()
    job.send_events("f", 0, 3)
    job.send_events("e", 2, 9)
    until_equal(lambda: sorted(job.rows(is_table=False)), [("PT2S",), ("PT6S",)], "both events are written")
    job.delete()


def test_events_wait_for_their_versions_after_a_delete_and_a_flush(node: Node) -> None:
    sql = "SELECT e.at - t.at AS age FROM $e e JOIN $t FOR SYSTEM_TIME AS OF e.at AS t ON t.id = e.g - 1"
    job = Job(node, sql, time="at", idle="never")
    job.file["topics"]["$t"] = {"partitions": 1, "kind": "table", "columns": "id int primary key, at timestamptz"}
    job.apply()
    job.send_events("t", 0)
    job.send("t", {0: None})
    job.send_events("e", 2)
    job.expect(("PT2S",), is_table=False)
    before = job.total("records_in")
    job.send_events("e", 63)
    until_at_least(lambda: job.total("records_in"), before + 2, "the join has read the event")
    job.send_events("t", 60)
    job.expect(("PT2S",), ("PT3S",), is_table=False)
    job.delete()


@not_in_gate
def test_changes_pass_through_yaml_and_sql_stages(node: Node) -> None:
    job = Job(node, "SELECT g, sum(x) AS x FROM $positive GROUP BY g")
    job.file["topics"] |= {"$t": TABLE, "$positive": {"columns": TABLE["columns"]}, "$sum": {}, "$sizes": {}}
    job.file["stages"] |= {
        "before": builtin("filter", field="x", gte=1) | {"from": "$t", "to": "$positive"},
        "behind": builtin("aggregate", by=[], values={"x": {"sum": "x"}}) | {"from": "$out", "to": "$sum"},
        "sizes": {"sql": "SELECT x, count(*) AS n FROM $out GROUP BY x", "to": "$sizes"},
    }
    job.apply()
    other = Job(node, f"SELECT x FROM {job.name}.sizes WHERE n > 1").apply()
    job.send("t", {key: {"g": g, "x": x} for key, (g, x) in enumerate([(1, 2), (1, 3), (2, 5), (3, 7), (3, -1)])})
    job.expect((17,), topic="sum")
    other.expect((5,))
    job.send("t", {0: {"g": 2, "x": 2}, 1: {"g": 1, "x": 0}, 4: None})
    job.expect((14,), topic="sum")
    equal([(7, 2)], job.rows("sizes"))
    other.expect((7,))
    other.delete()
    job.delete()


CALLS = [
    "SELECT u.s, sum(t.v) AS v FROM (SELECT g, worth(x) AS v FROM $t) t JOIN $u u ON u.id = t.g GROUP BY u.s",
    "SELECT u.s, sum(worth(t.x * u.x)) AS v FROM $t t JOIN $u u ON u.id = t.g GROUP BY u.s",
]


def check_function(node: Node, sql: str, file: str, tenfold: Row, thousandfold: Row) -> None:
    """The plugin multiplies `x` as its configuration says, and rejects a negative one."""
    job = Job(node, sql, on_error={"dead_letter": "$dead"})
    job.file["plugins"] = {"own": {"file": file, "config": tenfold}}
    job.file["functions"] = {"worth": {"plugin": "own", "takes": "x int", "returns": "bigint"}}
    job.apply()
    job.send("u", {1: {"x": 1, "s": "a"}})
    job.send("t", {key: {"g": 1, "x": key} for key in (1, 2, 3, 4)})
    job.expect(("a", 100))
    node.run("plugin", "deploy", f"{job.name}/own", file, "--config", json.dumps(thousandfold))
    job.send("t", {2: None, 3: {"g": 1, "x": 5}, 4: {"g": 1, "x": -1}, 6: {"g": 1, "x": 6}})
    job.expect(("a", 11_010))
    equal([True], ["negative" in letter for letter in job.letters()])
    node.run("plugin", "rollback", f"{job.name}/own")
    job.send("t", dict.fromkeys([3, 4, 6]))
    job.expect(("a", 10))
    job.send("u", {1: None})
    job.send("t", {1: None})
    job.expect()
    equal([], state_entries(node, job.name))
    job.delete()


def test_deletes_cancel_what_an_older_function_has_added(node: Node) -> None:
    configs = [{"program": f'if .x < 0 then error("negative") else .x * {factor} end'} for factor in (10, 1000)]
    with ThreadPoolExecutor() as threads:
        list(
            threads.map(lambda sql: check_function(node, sql, "builtin:jq", *configs), CALLS[1:] if IS_GATE else CALLS)
        )


@not_in_gate
def test_a_function_in_python(node: Node) -> None:
    file = build(node, project(node, "python", "function"))
    for sql in CALLS:
        check_function(node, sql, file, {"factor": 10}, {"factor": 1000})


def main() -> None:
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    with Node(NODE_SETTINGS) as node:
        run_tests(tests, node)


if __name__ == "__main__":
    main()
