"""Checkpoints, and builds beside the running version. Plain Python computes the right results.

$PLUGINS is `files` or `builtin`. Without it, only a node has files, which are like a user's own plugins.
"""

import json
import os
import subprocess
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from captured import Row
from changing_rows import builtin
from checks import chosen_platforms, equal, eventually, not_in_gate, run_tests, until_equal
from joins import PAST, kept, produce, values
from node import Node
from platforms import Cluster, Workers
from plugin_files import PluginFiles
from sql_lifecycle import expect, refused

SUM = builtin("aggregate", by="who", values={"total": {"sum": "amount"}})
# Turns a pipeline with built-in plugins into the one that is applied.
Plugins = Callable[[Row], Row]
# Counts the records of each key. It parses its state itself, so that no SDK notices a renamed field.
COUNTER = """
import { state, transform } from "millstream-sdk";

const counts = state("counts", { bytes: true, ...FORMAT });

export default transform((record) => {
  const stored = counts.get(record.key);
  const count = ((stored && JSON.parse(new TextDecoder().decode(stored)).FIELD) ?? 0) + 1;
  counts.put(record.key, new TextEncoder().encode(JSON.stringify({ FIELD: count })));
  return { json: { count } };
});
"""


def totals(node: Node, topic: str) -> dict[str, int]:
    rows = (json.loads(row) for row in dict(node.records(topic)).values() if row)
    return {row["who"]: row["total"] for row in rows}


def expect_totals(node: Node, topic: str, expected: dict[str, int]) -> None:
    until_equal(lambda: totals(node, topic), expected, f"the totals in {topic}")


def expire(node: Node, topic: str) -> None:
    """Deletes all records of a topic, as its retention would."""
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    partitions = admin.list_topics(topic).topics[topic].partitions
    for deleted in admin.delete_records([TopicPartition(topic, at, -1) for at in partitions]).values():
        deleted.result()


def leftovers(node: Node, pipeline: str) -> list[str]:
    """Returns the topics and groups of builds."""
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    names = [*admin.list_topics().topics, *(group.group_id for group in admin.list_consumer_groups().result().valid)]
    return [name for name in names if f"{pipeline}.build-" in name]


def edit(node: Node, pipeline: Row) -> str:
    """Writes a file that workers don't watch, and returns its path."""
    path = node.directory / "edited.yaml"
    path.write_text(json.dumps(pipeline, indent=1))
    return str(path)


def run_json(node: Node, *arguments: str) -> Row:
    return dict(json.loads(node.run(*arguments, "--json")))


def build_plugin(node: Node, name: str, typescript: str) -> str:
    new = [node.program, "plugin", "new", name, "--lang", "js"]
    subprocess.run(new, cwd=node.directory, check=True, capture_output=True)
    project = node.directory / name
    (project / "plugin.ts").write_text(typescript)
    node.run("plugin", "build", str(project))
    return str(project / f"build/{name}.wasm")


class Payments:
    """A pipeline whose stage `s` adds up events by their field `who`, behind a jq program."""

    def __init__(self, node: Node, plugins: Plugins, name: str, program: str = ".") -> None:
        self.node = node
        self.plugins = plugins
        self.name = name
        node.apply(self.file(program))

    def file(self, program: str) -> Row:
        name = self.name
        stage = {"from": f"{name}.in", "plugins": [{"plugin": "fix"}, SUM], "to": f"{name}.out"}
        file = {
            "pipeline": name,
            "topics": {f"{name}.in": {"partitions": 2}, f"{name}.out": {"kind": "table"}, f"{name}.dead": {}},
            "plugins": {"fix": {"file": "builtin:jq", "config": {"program": program}}},
            "stages": {"s": stage | {"on_error": {"dead_letter": f"{name}.dead"}}},
        }
        return self.plugins(file)

    def apply(self, program: str, *flags: str) -> Row:
        return run_json(self.node, "apply", edit(self.node, self.file(program)), *flags)

    def pay(self, **amounts: int) -> None:
        produce(self.node, f"{self.name}.in", ((who, {"who": who, "amount": n}) for who, n in amounts.items()))

    def expect(self, **expected: int) -> None:
        expect_totals(self.node, f"{self.name}.out", expected)

    def command(self, command: str, *flags: str) -> Row:
        return run_json(self.node, "pipeline", *command.split(), self.name, *flags)


def test_a_new_where_that_changes_one_result_writes_one_record(node: Node, _: Plugins) -> None:
    def file(condition: str) -> Row:
        sums = f"SELECT who, sum(amount) AS total FROM one.in WHERE {condition} GROUP BY who"
        stages = {
            "sums": {"sql": sums, "to": "one.sums"},
            "all": {"sql": "SELECT sum(total) AS n FROM one.sums", "to": "one.all"},
        }
        topics = {"one.in": kept(3) | {"columns": "who int, amount int"}, "one.sums": kept(3), "one.all": kept(1)}
        return {"pipeline": "one", "topics": topics, "stages": stages}

    node.apply(file("amount > 0"))
    produce(node, "one.in", [(n, {"who": n % 200, "amount": 5}) for n in range(400)] + [(0, {"who": 7, "amount": 1})])
    expect(node, "one.all", [{"n": 2001}])
    before = {topic: Counter(node.records(topic)) for topic in ("one.sums", "one.all")}
    plan = node.run("plan", edit(node, file("amount > 1")))
    assert "would rebuild sums of one from the beginning" in plan, plan
    assert "reads 401 offsets of one.in again" in plan, plan
    outcome = run_json(node, "apply", edit(node, file("amount > 1")))
    equal("done", outcome["build"]["phase"])
    expect(node, "one.all", [{"n": 2000}])
    written = [Counter(node.records(topic)) - old for topic, old in before.items()]
    rows = [[json.loads(row) for _, row in new.elements()] for new in written]
    equal([[{"who": 7, "total": 10}], [{"n": 2000}]], rows)
    produce(node, "one.in", [(0, {"who": 7, "amount": 1}), (0, {"who": 7, "amount": 3})])
    expect(node, "one.all", [{"n": 2003}])
    until_equal(lambda: leftovers(node, "one"), [], "nothing of the build remains")


def test_a_switch_writes_all_of_many_differences(node: Node, _: Plugins) -> None:
    """They are more than the switch looks up together. A stale entry of state shows only when its row changes."""

    def file(factor: int) -> Row:
        sums = f"SELECT who, sum(amount * {factor}) AS total FROM many.in GROUP BY who"
        table = {"partitions": 3, "kind": "table"}
        topics = {"many.in": table | {"columns": "who text, amount int"}, "many.out": table}
        return {"pipeline": "many", "topics": topics, "stages": {"s": {"sql": sums, "to": "many.out"}}}

    def set_all(amount: int) -> None:
        produce(node, "many.in", [(who, {"who": who, "amount": amount}) for who in names])

    names = [f"w{n}" for n in range(1000)]
    node.apply(file(1))
    set_all(1)
    expect_totals(node, "many.out", dict.fromkeys(names, 1))
    equal("done", run_json(node, "apply", edit(node, file(2)))["build"]["phase"])
    expect_totals(node, "many.out", dict.fromkeys(names, 2))
    set_all(5)
    expect_totals(node, "many.out", dict.fromkeys(names, 10))


def test_an_edit_before_the_totals_of_a_table_gives_the_answer_of_a_fresh_run(node: Node, plugins: Plugins) -> None:
    def file(least: int, **more: object) -> Row:
        add = builtin("aggregate", by="who", values={"total": {"sum": "amount"}} | more)
        stage = {"from": "rows.in", "plugins": [builtin("filter", field="amount", gte=least), add], "to": "rows.out"}
        topics = {"rows.in": {"partitions": 3, "kind": "table"}, "rows.out": {"partitions": 2, "kind": "table"}}
        return plugins({"pipeline": "rows", "topics": topics, "stages": {"s": stage}})

    def change(changes: dict[int, Row | None]) -> None:
        rows.update(changes)
        produce(node, "rows.in", changes.items())

    def answer(least: int) -> dict[str, int]:
        sums: Counter[str] = Counter()
        for row in rows.values():
            if row and row["amount"] >= least:
                sums[row["who"]] += row["amount"]
        return dict(sums)

    rows: dict[int, Row | None] = {}
    node.apply(file(0))
    change({n: {"who": f"w{n % 20}" if n > 5 else "small", "amount": n} for n in range(1, 100)})
    expect_totals(node, "rows.out", answer(0))
    node.run("apply", edit(node, file(30)))
    equal(answer(30), totals(node, "rows.out"))
    equal(['["small"]'], [key if key[0] == "[" else f'["{key}"]' for key, row in node.records("rows.out") if not row])
    change({10: None, 50: None, 11: {"who": "w1", "amount": 500}, 60: {"who": "w0", "amount": 1}})
    expect_totals(node, "rows.out", answer(30))
    node.run("apply", edit(node, file(30, n="count")))
    change({70: None})
    expect_totals(node, "rows.out", answer(30))
    counts = (json.loads(row)["n"] for row in dict(node.records("rows.out")).values() if row)
    equal(sum(1 for row in rows.values() if row and row["amount"] >= 30), sum(counts))


def test_a_total_that_is_older_than_its_input_is_mended_from_a_checkpoint(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "past")
    books.pay(a=1000, b=500)
    books.expect(a=1000, b=500)
    equal(["s"], books.apply(".amount *= 10")["continued"])
    [checkpoint] = json.loads(node.run("pipeline", "checkpoint", "list", "past", "--json"))
    equal("apply", checkpoint["reason"])
    expire(node, "past.in")
    books.pay(a=7)
    books.expect(a=1070, b=500)
    since = str(checkpoint["time_ms"])
    books.apply(". + {}")
    assert "nothing is rebuilt" in str(books.apply(". + {}", "--rebuild")["warnings"])
    refused(node, "has lost its beginning", "pipeline", "rebuild", "past")
    planned = books.command("rebuild", "--since", since, "--dry-run")
    equal(("planned", {"past.in": 1}), (planned["phase"], planned["inputs"]))
    books.expect(a=1070, b=500)
    build = books.command("rebuild", "--since", since)
    equal((checkpoint["id"], {"a": 1007, "b": 500}), (build["checkpoint"], totals(node, "past.out")))
    books.pay(a=1, b=1)
    books.expect(a=1008, b=501)
    equal([], [key for key, row in node.records("past.out") if not row])
    expire(node, "past.in")
    refused(node, "have expired", "pipeline", "rebuild", "past", "--checkpoint", str(checkpoint["id"]))


@not_in_gate
def test_other_groups_are_built_and_dont_fit_an_old_checkpoint(node: Node, plugins: Plugins) -> None:
    def file(field: str, total: str) -> Row:
        add = builtin("aggregate", by=field, values={"n": {total: "x"}})
        topics = {"by.in": kept(2), "by.out": {"partitions": 2, "kind": "table"}}
        return plugins({"pipeline": "by", "topics": topics, "stages": {"s": add | {"from": "by.in", "to": "by.out"}}})

    node.apply(file("a", "sum"))
    produce(node, "by.in", ((n, {"a": n % 2, "b": n % 3, "x": n}) for n in range(6)))
    expect(node, "by.out", [{"a": 0, "n": 6}, {"a": 1, "n": 9}])
    checkpoint = str(run_json(node, "pipeline", "checkpoint", "take", "by")["id"])
    node.run("apply", edit(node, file("b", "sum")))
    produce(node, "by.in", [(0, {"a": 0, "b": 0, "x": 10})])
    expect(node, "by.out", [{"b": 0, "n": 13}, {"b": 1, "n": 5}, {"b": 2, "n": 7}])
    refused(node, "can't continue the state of checkpoint", "pipeline", "rebuild", "by", "--checkpoint", checkpoint)


def test_a_rollback_mends_what_the_bad_version_has_added(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "back")
    books.pay(a=1000, b=500)
    books.expect(a=1000, b=500)
    node.run("plugin", "deploy", "back/fix", "--config", json.dumps({"program": '.who = "wrong"'}))
    expire(node, "back.in")
    books.pay(a=7)
    books.expect(a=1000, b=500, wrong=7)
    node.run("plugin", "rollback", "back/fix", "--rebuild")
    equal({"a": 1007, "b": 500}, totals(node, "back.out"))
    books.pay(b=1)
    books.expect(a=1007, b=501)


@not_in_gate
def test_a_rollback_mends_the_state_of_a_canary_and_of_a_new_format(node: Node, _: Plugins) -> None:
    def build(name: str, field: str, state_format: str = "{}") -> str:
        return build_plugin(node, name, COUNTER.replace("FIELD", field).replace("FORMAT", state_format))

    def count(*expected: int) -> None:
        produce(node, "bird.in", [("a", {"who": "a"})] * len(expected))
        counts.extend(expected)
        until_equal(lambda: [row["count"] for row in values(node, "bird.out")], counts, "the counts")

    counts: list[int] = []
    topics = {"bird.in": kept(1), "bird.out": kept(1)}
    stages = {"s": {"from": "bird.in", "plugin": "count", "to": "bird.out"}}
    node.apply({"pipeline": "bird", "topics": topics, "plugins": {"count": build("first", "count")}, "stages": stages})
    count(1, 2, 3)
    node.run("plugin", "deploy", "bird/count", build("renamed", "seen"), "--partitions", "0")
    count(1)
    node.run("plugin", "rollback", "bird/count", "--rebuild")
    count(5)
    node.run("plugin", "deploy", "bird/count", build("newer", "count", "{ format: 1, older: { 0: (old) => old } }"))
    count(6)
    # The first version can't read this format, so its rollback builds by itself.
    node.run("plugin", "rollback", "bird/count")
    count(7)


def test_a_value_that_is_added_to_an_old_total_counts_from_now_on(node: Node, plugins: Plugins) -> None:
    def file(more_sql: str, **more: object) -> Row:
        add = builtin("aggregate", by="who", values={"total": {"sum": "x"}} | more)
        sql = f"SELECT who, {more_sql} sum(x) AS total FROM add.in GROUP BY who"
        table = {"partitions": 2, "kind": "table"}
        topics = {"add.in": kept(3) | {"columns": "who int, x int"}, "add.plugin": table, "add.sql": table}
        stages = {"p": add | {"from": "add.in", "to": "add.plugin"}, "q": {"sql": sql, "to": "add.sql"}}
        return plugins({"pipeline": "add", "topics": topics, "stages": stages})

    def expect_both(rows: list[Row]) -> None:
        expect(node, "add.plugin", rows)
        expect(node, "add.sql", rows)

    node.apply(file(""))
    produce(node, "add.in", ((n, {"who": n % 2, "x": 100}) for n in range(6)))
    expect_both([{"who": 0, "total": 300}, {"who": 1, "total": 300}])
    expire(node, "add.in")
    longer = edit(node, file("max(x) AS most,", most={"max": "x"}))
    refused(node, "apply with --swap, so that these count from now on", "apply", longer)
    assert "counts most from now on" in str(run_json(node, "apply", longer, "--swap")["warnings"])
    produce(node, "add.in", ((n, {"who": n % 2, "x": n}) for n in range(6)))
    expect_both([{"who": 0, "most": 4, "total": 306}, {"who": 1, "most": 5, "total": 309}])
    equal([], run_json(node, "apply", longer)["warnings"])
    node.run("apply", edit(node, file("")), "--checkpoint", "1")
    expect_both([{"who": 0, "total": 306}, {"who": 1, "total": 309}])
    equal([], [key for key, row in node.records("add.sql") if not row])


def test_corrected_windows_are_sent_again_on_request(node: Node, plugins: Plugins) -> None:
    def file(program: str) -> Row:
        add = builtin("aggregate", by="who", window="10s", values={"n": {"sum": "x"}})
        stages = {
            "sum": {"from": "again.in", "plugins": [builtin("jq", program=program), add], "to": "again.sums"},
            "tell": builtin("jq", program="{n}") | {"from": "again.sums", "to": "again.told"},
        }
        topics = {"again.in": kept(2), "again.sums": kept(2), "again.told": kept(2)}
        return plugins({"pipeline": "again", "topics": topics, "stages": stages})

    def told() -> list[list[int]]:
        return [sorted(row["n"] for row in values(node, topic)) for topic in ("again.sums", "again.told")]

    node.apply(file(".x *= 10"))
    produce(node, "again.in", ((n, {"who": "a", "x": n, "at": n * 10_000}) for n in (1, 2)))
    node.run("pipeline", "flush", "again")
    until_equal(told, [[10, 20]] * 2, "the wrong windows")
    build = run_json(node, "apply", edit(node, file(".")), "--resend")["build"]
    equal(([], ["again.sums", "again.told"]), (build["kept_events"], build["resent_events"]))
    assert build["bytes_needed"] > 0, build
    produce(node, "again.in", [(3, {"who": "a", "x": 3, "at": 60_000})])
    node.run("pipeline", "flush", "again")
    until_equal(told, [[1, 2, 3, 10, 20]] * 2, "the corrected windows, once each")
    until_equal(lambda: leftovers(node, "again"), [], "nothing of the build remains")


@not_in_gate
def test_an_edit_that_can_not_give_a_fresh_answer_needs_consent(node: Node, plugins: Plugins) -> None:
    def file(least: int) -> Row:
        stage = {"from": "ask.in", "read": "table", "plugins": [builtin("filter", field="amount", gte=least), SUM]}
        topics = {"ask.in": kept(2), "ask.out": {"kind": "table"}}
        return plugins({"pipeline": "ask", "topics": topics, "stages": {"s": stage | {"to": "ask.out"}}})

    node.apply(file(0))
    produce(node, "ask.in", [(1, {"who": "a", "amount": 1}), (2, {"who": "a", "amount": 20})])
    expect_totals(node, "ask.out", {"a": 21})
    expire(node, "ask.in")
    refused(node, "add --swap", "apply", edit(node, file(10)))
    node.run("apply", edit(node, file(10)), "--swap")
    equal({"a": 21}, totals(node, "ask.out"))


def test_a_reset_names_its_loss_and_can_be_undone(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "undo")
    books.pay(a=600, b=5)
    books.expect(a=600, b=5)
    expire(node, "undo.in")
    books.pay(a=300)
    books.expect(a=900, b=5)
    books.command("pause")
    books.command("reset", "--to", "end")
    equal([False], [of["is_replaced"] for of in json.loads(node.request("GET", "pipelines/undo/checkpoints"))])
    refused(node, "--force", "pipeline", "reset", "undo", "--to", "beginning")
    checkpoint = books.command("reset", "--to", "beginning", "--force")["checkpoint"]
    books.command("resume")
    books.expect(a=300)
    books.pay(a=1)
    books.command("rebuild", "--checkpoint", str(checkpoint))
    books.expect(a=901, b=5)


@not_in_gate
def test_a_reset_to_a_time_leaves_no_row_of_the_old_history(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "time")
    payments = [("a", 1000, 0), ("b", 500, 0), ("a", 7, 5000)]
    produce(node, "time.in", ((who, {"who": who, "amount": n, "at": at}) for who, n, at in payments))
    books.expect(a=1007, b=500)
    books.command("pause")
    assert "will lack the records" in str(books.command("reset", "--to", f"@{PAST + 4000}")["warnings"])
    books.command("resume")
    books.expect(a=7)


def test_a_rejected_record_counts_once_after_a_rebuild_and_a_replay(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "letter", 'if .amount > 999 then error("a bug") else . end')
    books.pay(a=1000)
    books.pay(a=7)
    books.expect(a=7)
    books.apply(".", "--rebuild")
    books.expect(a=1007)
    done = node.attempt("dlq", "replay", "letter.dead")
    assert "was rebuilt or reset since" in done.stdout + done.stderr, done
    books.command("rebuild")
    books.pay(b=1)
    books.expect(a=1007, b=1)


@not_in_gate
def test_a_query_counts_each_record_once_through_a_fix_a_replay_and_a_reset(node: Node, plugins: Plugins) -> None:
    class Query(Payments):
        def file(self, program: str) -> Row:
            file = super().file(".")
            sql = f"SELECT who, sum({program}) AS total FROM sums.in GROUP BY who"
            file["topics"]["sums.in"]["columns"] = "who text, amount int"
            stage = {"sql": sql, "to": "sums.out", "on_error": {"dead_letter": "sums.dead"}}
            return {"pipeline": "sums", "topics": file["topics"], "stages": {"s": stage}}

    books = Query(node, plugins, "sums", "amount + 0 / (amount - 1000)")
    books.pay(a=1000, b=500)
    books.pay(a=7)
    books.expect(a=7, b=500)
    books.apply("amount")
    books.expect(a=1007, b=500)
    node.attempt("dlq", "replay", "sums.dead")
    since = str(books.command("checkpoint take")["time_ms"])
    expire(node, "sums.in")
    books.pay(a=1)
    books.expect(a=1008, b=500)
    books.command("rebuild", "--since", since)
    equal({"a": 1008, "b": 500}, totals(node, "sums.out"))
    books.command("pause")
    refused(node, "--force", "pipeline", "reset", "sums", "--to", "beginning")
    checkpoint = books.command("reset", "--to", "beginning", "--force")["checkpoint"]
    books.command("resume")
    books.expect(a=1)
    books.command("rebuild", "--checkpoint", str(checkpoint))
    books.expect(a=1008, b=500)


def test_a_rebuild_sends_no_event_again_and_mends_the_open_windows(node: Node, plugins: Plugins) -> None:
    def file(factor: int) -> Row:
        window = builtin("aggregate", by="who", window="10s", values={"total": {"sum": "amount"}})
        stage = {"from": "calls.in", "plugins": [builtin("jq", program=f".amount *= {factor}"), window]}
        topics = {"calls.in": kept(1), "calls.out": kept(2)}
        return plugins({"pipeline": "calls", "topics": topics, "stages": {"s": stage | {"to": "calls.out"}}})

    def sent() -> list[tuple[int, int]]:
        return sorted((row["start"] % 100_000, row["total"]) for row in values(node, "calls.out"))

    node.apply(file(10))
    produce(node, "calls.in", [(0, {"who": "a", "amount": 1, "at": at}) for at in (1000, 11_000, 21_000, 22_000)])
    until_equal(sent, [(0, 10), (10_000, 10)], "two windows are closed")
    build = run_json(node, "apply", edit(node, file(1)), "--rebuild")["build"]
    equal(["calls.out"], build["kept_events"])
    produce(node, "calls.in", [(0, {"who": "a", "amount": 1, "at": at}) for at in (23_000, 31_000)])
    until_equal(sent, [(0, 10), (10_000, 10), (20_000, 3)], "only the open window follows")


@not_in_gate
def test_other_windows_need_force_and_other_conditions_dont(node: Node, plugins: Plugins) -> None:
    def file(size: str, least: int) -> Row:
        windows = f"FROM tumble(win.in, to_timestamp(second), '{size}') WHERE a >= {least} GROUP BY window_end"
        stages = {
            "s": {"sql": f"SELECT window_end, sum(a) AS n {windows}", "to": "win.out"},
            "all": {"sql": "SELECT sum(n) AS n FROM win.out", "to": "win.all"},
        }
        topics = {"win.in": kept(1) | {"columns": "a int, second int"}, "win.out": kept(1), "win.all": kept(1)}
        return plugins({"pipeline": "win", "topics": topics, "stages": stages})

    def write(*records: tuple[int, int]) -> None:
        produce(node, "win.in", ((0, {"a": a, "second": 1_700_000_040 + second}) for a, second in records))

    node.apply(file("60 s", 0))
    write((1, 1), (10, 2), (1, 61), (100, 75), (100, 95))
    expect(node, "win.all", [{"n": 11}])
    refused(node, "--force", "apply", edit(node, file("10 s", 0)))
    refused(node, "its windows or waits have changed", "apply", edit(node, file("10 s", 0)), "--rebuild")
    node.run("apply", edit(node, file("60 s", 2)))
    write((5, 200))
    expect(node, "win.all", [{"n": 210}])
    equal([11, 200], [row["n"] for row in values(node, "win.out")])
    node.run("pipeline", "pause", "win/all")
    refused(node, "events from before a rebuild", "pipeline", "reset", "win/all", "--to", "beginning")


@not_in_gate
def test_a_shuffle_gets_other_partitions(node: Node, plugins: Plugins) -> None:
    def file(sql: str) -> Row:
        topics = {"few.in": kept(3) | {"columns": "who int, a int"}, "few.out": {"kind": "table"}}
        return plugins({"pipeline": "few", "topics": topics, "stages": {"s": {"sql": sql, "to": "few.out"}}})

    groups = "SELECT who, sum(a) AS n FROM few.in GROUP BY who"
    node.apply(file(groups))
    produce(node, "few.in", ((n, {"who": n % 2, "a": n}) for n in range(4)))
    expect(node, "few.out", [{"who": 0, "n": 2}, {"who": 1, "n": 4}])
    node.run("apply", edit(node, file("SELECT sum(a) AS n FROM few.in")))
    produce(node, "few.in", [(0, {"who": 0, "a": 10})])
    expect(node, "few.out", [{"n": 16}])
    node.run("apply", edit(node, file(groups)))
    produce(node, "few.in", [(0, {"who": 1, "a": 10})])
    expect(node, "few.out", [{"who": 0, "n": 12}, {"who": 1, "n": 14}])


def test_a_held_build_shows_its_rows_and_is_promoted_or_aborted(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "held")
    books.pay(a=1, b=2, c=3)
    books.expect(a=1, b=2, c=3)
    program = 'select(.who != "c") | if .who == "a" then .amount *= 10 else . end'
    equal("held", books.apply(program, "--rebuild", "--hold")["build"]["phase"])
    [table] = books.command("diff")["tables"]
    equal((0, 1, 1, 2), (table["added"], table["changed"], table["deleted"], len(table["examples"])))
    refused(node, "has a build", "pipeline", "rebuild", "held")
    books.pay(a=1)
    books.expect(a=2, b=2, c=3)
    books.command("abort")
    equal([], leftovers(node, "held"))
    books.apply(program, "--rebuild", "--hold")
    assert "has aborted the pipeline's build" in str(books.apply(". + {}")["warnings"])
    books.expect(a=2, b=2, c=3)
    books.apply(program, "--rebuild", "--hold")
    books.pay(a=1)
    equal("done", books.command("promote")["phase"])
    books.expect(a=30, b=2)


@not_in_gate
def test_a_build_that_fails_leaves_the_running_version_alone(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "fails")
    books.pay(a=1)
    books.expect(a=1)
    file = books.file('error("a bug")')
    del file["stages"]["s"]["on_error"]
    refused(node, "a bug", "apply", edit(node, file), "--rebuild")
    books.pay(a=1)
    books.expect(a=2)
    until_equal(lambda: leftovers(node, "fails"), [], "nothing of the build remains")


@not_in_gate
def test_a_held_build_outlasts_a_kill(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "kill")
    books.pay(a=1, b=2)
    books.expect(a=1, b=2)
    books.apply(".amount *= 2", "--rebuild", "--hold")
    node.kill()
    # Workers apply their file when they start, and so promote the build.
    node.write(books.file(".amount *= 2"))
    node.start()
    books.pay(a=1)
    node.attempt("pipeline", "promote", "kill")
    books.expect(a=4, b=4)


@not_in_gate
def test_processes_that_watch_an_edited_file_share_one_build(node: Node, plugins: Plugins) -> None:
    def file(factor: int) -> Row:
        stage = {"sql": f"SELECT who, sum(amount * {factor}) AS total FROM twin.in GROUP BY who", "to": "twin.out"}
        topics = {"twin.in": kept(2) | {"columns": "who text, amount int"}, "twin.out": kept(2)}
        return plugins({"pipeline": "twin", "topics": topics, "stages": {"s": stage}})

    node.apply(file(1))
    produce(node, "twin.in", [(0, {"who": "a", "amount": 1})])
    expect_totals(node, "twin.out", {"a": 1})
    path = node.write(file(2))
    with ThreadPoolExecutor(2) as threads:
        list(threads.map(lambda _: node.run("apply", path), range(2)))
    equal([1, 2], [row["total"] for row in values(node, "twin.out")])


@not_in_gate
def test_checkpoints_follow_their_schedule_and_go_with_their_pipeline(node: Node, plugins: Plugins) -> None:
    def listed() -> list[Row]:
        return list(json.loads(node.request("GET", "pipelines/plan/checkpoints")))

    def archives() -> list[str]:
        return [word for word in node.run("topic", "list", "--internal").split() if "plan.checkpoint-" in word]

    books = Payments(node, plugins, "plan")
    books.pay(a=1)
    books.expect(a=1)
    taken = books.command("checkpoint take")
    expire(node, archives()[0])
    assert "were deleted" in listed()[0]["problem"]
    refused(node, "can't be used", "pipeline", "rebuild", "plan", "--checkpoint", str(taken["id"]))
    books.command("checkpoint delete", str(taken["id"]))
    equal(([], []), (listed(), archives()))
    node.run("apply", edit(node, books.file(".") | {"checkpoints": {"every": "1s"}}))
    eventually(lambda: any(of["reason"] == "schedule" for of in listed()), "a checkpoint of the schedule")
    node.run("pipeline", "delete", "plan")
    until_equal(archives, [], "the checkpoints are deleted")


def main() -> None:
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    with Node() as shelf:
        files = PluginFiles(shelf, "builtin:aggregate", "builtin:filter", "builtin:jq")
        for platform in chosen_platforms():
            print(f"on {platform}", flush=True)
            with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
                kind = os.environ.get("PLUGINS", "files" if platform == "node" else "builtin")
                run_tests(tests, node, {"files": files.rewrite, "builtin": dict}[kind])


if __name__ == "__main__":
    main()
