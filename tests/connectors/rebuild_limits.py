"""Builds at their edges: moved keys, dead letters of an earlier history, and results that a build can't reproduce."""

import shutil
import subprocess

from captured import Captured, Row
from changing_rows import builtin
from checks import equal, eventually, not_in_gate, run_tests, skip, until_equal
from joins import PAST, kept, produce, values
from node import Node
from rebuilds import SUM, Payments, build_plugin, edit, expect_totals, expire, leftovers, run_json, totals
from restored_pipelines import back_up, restored
from servers import Postgres
from sql_lifecycle import refused

TABLE = {"kind": "table"}
# It stores a newer format if FORMAT is replaced.
OWN_SUM = """
import { state, transform } from "millstream-sdk";

const sums = state("sums", { /* FORMAT */ });

export default transform((record) => {
  const { who, amount } = record.json();
  const total = (sums.get(who) ?? 0) + amount;
  sums.put(who, total);
  return { json: { who, total } };
});
"""
ONCE_A_MOMENT = """
import { state, transform } from "millstream-sdk";

const seen = state("seen");

export default transform((record) => {
  if (seen.get(record.key)) return [];
  seen.put(record.key, true, "1s");
  return { json: record.json() };
});
"""


def test_a_key_that_has_moved_to_another_partition_gets_no_tombstone(node: Node) -> None:
    amounts = {f"w{n}": n for n in range(1, 21)}
    books = Payments(node, dict, "moved")
    books.pay(**amounts)
    books.expect(**amounts)
    node.run("topic", "alter", "moved.out", "--partitions", "7", "--force")
    books.apply('select(.who != "w1")', "--rebuild")
    del amounts["w1"]
    equal(amounts, totals(node, "moved.out"))
    equal(["w1"], [key for key, row in node.records("moved.out") if not row])


@not_in_gate
def test_the_letters_of_a_checkpoint_can_be_replayed_after_a_return_to_it(node: Node) -> None:
    books = Payments(node, dict, "return", 'if .amount > 999 then error("a bug") else . end')
    books.pay(a=1000)
    books.pay(a=7)
    books.expect(a=7)
    books.command("pause")
    checkpoint = books.command("reset", "--to", "beginning")["checkpoint"]
    books.command("resume")
    books.command("flush")
    books.command("rebuild", "--checkpoint", str(checkpoint))
    books.apply(".")
    node.run("dlq", "replay", "return.dead")
    books.command("flush")
    equal({"a": 1007}, totals(node, "return.out"))


@not_in_gate
def test_an_edit_of_a_query_does_not_hide_another_change(node: Node) -> None:
    def file(factor: int, more: Row | None = None) -> str:
        sql = f"SELECT who, sum(amount * {factor}) AS total FROM both.in GROUP BY who"
        stages = {
            "query": {"sql": sql, "to": "both.query"},
            "price": builtin("jq", program=f".amount *= {factor}") | {"from": "both.in", "to": "both.priced"},
            "sum": SUM | {"from": "both.priced", "to": "both.sum"},
        }
        topics = {"both.in": kept(2) | {"columns": "who text, amount int"}, "both.priced": {}}
        topics |= {"both.query": TABLE, "both.sum": TABLE, "both.later": TABLE}
        return edit(node, {"pipeline": "both", "topics": topics, "stages": stages | (more or {})})

    node.run("apply", file(1))
    produce(node, "both.in", [("a", {"who": "a", "amount": 1})])
    node.run("pipeline", "flush", "both")
    equal(["sum"], run_json(node, "apply", file(2))["continued"])
    equal([{"a": 2}, {"a": 1}], [totals(node, topic) for topic in ("both.query", "both.sum")])
    assert "continued" not in run_json(node, "apply", file(3), "--rebuild")
    equal([{"a": 3}, {"a": 3}], [totals(node, topic) for topic in ("both.query", "both.sum")])
    later = {"later": SUM | {"from": "both.priced", "to": "both.later"}}
    refused(node, "from before a rebuild", "apply", file(3, later))
    node.run("apply", file(3, later), "--force")
    node.run("pipeline", "rebuild", "both/later")
    equal({"a": 3}, totals(node, "both.later"))


@not_in_gate
def test_a_table_is_rebuilt_before_the_stage_that_looks_it_up(node: Node) -> None:
    look_up = builtin("enrich", table="row", by="who")
    stages = {
        "rates": {"from": "look.raw", "plugin": "fix", "to": "look.rates"},
        "sum": {"from": "look.in", "tables": {"row": "look.rates"}, "to": "look.out"}
        | {"plugins": [look_up, builtin("jq", program=".amount *= .row.rate"), SUM]},
    }
    plugins = {"fix": {"file": "builtin:jq", "config": {"program": ".rate *= 10"}}}
    topics = {"look.raw": TABLE, "look.rates": TABLE, "look.in": kept(2), "look.out": TABLE}
    node.apply({"pipeline": "look", "topics": topics, "plugins": plugins, "stages": stages})
    produce(node, "look.raw", [("a", {"rate": 2})])
    node.run("pipeline", "flush", "look")
    produce(node, "look.in", [("a", {"who": "a", "amount": 1})])
    until_equal(lambda: totals(node, "look.out"), {"a": 20}, "the wrong total")
    node.run("plugin", "deploy", "look/fix", "--config", '{"program": "."}')
    refused(node, 'rebuild stage "rates" first', "pipeline", "rebuild", "look")
    for stage in stages:
        node.run("pipeline", "rebuild", f"look/{stage}")
    equal({"a": 2}, totals(node, "look.out"))


@not_in_gate
def test_entries_with_a_lifetime_need_consent(node: Node) -> None:
    once = {"from": "life.in", "plugins": [{"plugin": "once"}], "to": "life.once"}
    stages = {"once": once, "sum": SUM | {"from": "life.once", "to": "life.out"}}
    topics = {"life.in": kept(1), "life.once": kept(1), "life.out": TABLE}
    plugins = {"once": build_plugin(node, "once", ONCE_A_MOMENT)}
    node.apply({"pipeline": "life", "topics": topics, "plugins": plugins, "stages": stages})

    def counts_again() -> bool:
        produce(node, "life.in", [("a", {"who": "a", "amount": 1})])
        return totals(node, "life.out").get("a", 0) > 1

    eventually(counts_again, "the entry has expired")
    refused(node, "entries with a lifetime", "pipeline", "rebuild", "life")
    assert totals(node, "life.out")["a"] > 1


@not_in_gate
def test_captured_rows_without_a_key_are_not_mixed_up(node: Node) -> None:
    def count() -> list[int]:
        return [row["n"] for row in values(node, "keyless.out")][-1:]

    schema = "CREATE TABLE t (x int); ALTER TABLE t REPLICA IDENTITY FULL"
    with Postgres() as server, Captured(node, server, schema) as shop:
        node.secret("postgres", server.PASSWORD)
        shop.start("t", format="rows")
        stages = {
            "keep": builtin("jq", program=".") | {"from": shop.topic_of("t"), "to": "keyless.kept"},
            "count": builtin("aggregate", by=[], values={"n": "count"}) | {"from": "keyless.kept", "to": "keyless.out"},
        }
        node.apply({"pipeline": "keyless", "topics": {"keyless.kept": kept(1), "keyless.out": TABLE}, "stages": stages})
        shop.sql("INSERT INTO t VALUES (1), (2)")
        until_equal(count, [2], "two rows")
        checkpoint = str(run_json(node, "pipeline", "checkpoint", "take", "keyless")["id"])
        shop.sql("INSERT INTO t VALUES (3), (4)")
        until_equal(count, [4], "four rows")
        refused(node, "has rows without a key", "pipeline", "rebuild", "keyless", "--checkpoint", checkpoint)
        equal([4], count())


def test_a_replayed_record_counts_once_in_each_later_build(node: Node) -> None:
    books = Payments(node, dict, "copy", 'if .amount > 999 then error("a bug") else . end')
    books.pay(a=1000)
    books.pay(a=7)
    books.expect(a=7)
    books.apply(".")
    between = str(books.command("checkpoint take")["id"])
    node.run("dlq", "replay", "copy.dead", "--reason-contains", "bug")
    books.expect(a=1007)
    for start in (["--checkpoint", between], []):
        books.command("rebuild", *start)
        equal({"a": 1007}, totals(node, "copy.out"))
    books.command("pause")
    refused(node, "has replayed dead letters", "pipeline", "reset", "copy", "--to", "beginning")


@not_in_gate
def test_a_reset_names_the_loss_of_a_plugin_without_a_description(node: Node) -> None:
    plugins = {"add": build_plugin(node, "add", OWN_SUM)}
    stages = {"s": {"from": "own.in", "plugin": "add", "to": "own.out"}}
    topics = {"own.in": kept(1), "own.out": {"config": {"cleanup.policy": "compact"}}}
    node.apply({"pipeline": "own", "topics": topics, "plugins": plugins, "stages": stages})
    payments = [("a", 1000, 0), ("b", 500, 0), ("a", 7, 5000)]
    produce(node, "own.in", ((who, {"who": who, "amount": n, "at": at}) for who, n, at in payments))
    expect_totals(node, "own.out", {"a": 1007, "b": 500})
    node.run("pipeline", "pause", "own")
    reset = ["pipeline", "reset", "own", "--to", f"@{PAST + 4000}"]
    refused(node, "pipeline rebuild own --since", *reset)
    checkpoint = run_json(node, *reset, "--force")["checkpoint"]
    node.run("pipeline", "resume", "own")
    expect_totals(node, "own.out", {"a": 7})
    node.run("pipeline", "rebuild", "own", "--checkpoint", str(checkpoint))
    equal({"a": 1007, "b": 500}, totals(node, "own.out"))
    expire(node, "own.in")
    produce(node, "own.in", [("a", {"who": "a", "amount": 1})])
    expect_totals(node, "own.out", {"a": 1008, "b": 500})
    node.run("pipeline", "pause", "own")
    refused(node, "pipeline rebuild own --since", "pipeline", "reset", "own", "--to", "beginning")


@not_in_gate
def test_a_plugin_that_forgets_its_values_is_reset_without_consent(node: Node) -> None:
    plugins = {"once": build_plugin(node, "daily", ONCE_A_MOMENT.replace('"1s"', '"24h"'))}
    stages = {"s": {"from": "forget.in", "plugin": "once", "to": "forget.out"}}
    topics = {"forget.in": kept(1), "forget.out": TABLE}
    node.apply({"pipeline": "forget", "topics": topics, "plugins": plugins, "stages": stages})

    def reset_after(who: str, to: str) -> None:
        produce(node, "forget.in", [(who, {"who": who, "at": 5000})])
        node.run("pipeline", "flush", "forget")
        node.run("pipeline", "pause", "forget")
        node.run("pipeline", "reset", "forget", "--to", to)
        node.run("pipeline", "resume", "forget")
        node.run("pipeline", "flush", "forget")

    produce(node, "forget.in", [("a", {"who": "a", "at": 0})])
    reset_after("b", f"@{PAST + 4000}")
    expire(node, "forget.in")
    reset_after("c", "beginning")
    equal([(who, True) for who in "abbcc"], [(key, bool(row)) for key, row in node.records("forget.out")])


@not_in_gate
def test_a_table_is_built_without_consent_although_its_plugin_has_lifetimes(node: Node) -> None:
    plugins = {"once": build_plugin(node, "fresh", ONCE_A_MOMENT.replace('"1s"', '"24h"'))}

    def file(program: str) -> str:
        stages = {
            "fix": builtin("jq", program=program) | {"from": "fresh.in", "to": "fresh.fixed"},
            "once": {"from": "fresh.fixed", "plugin": "once", "to": "fresh.out"},
        }
        topics = {"fresh.in": TABLE, "fresh.fixed": TABLE, "fresh.out": TABLE}
        return edit(node, {"pipeline": "fresh", "topics": topics, "plugins": plugins, "stages": stages})

    node.run("apply", file("."))
    produce(node, "fresh.in", [("a", {"who": "a", "total": 1})])
    expect_totals(node, "fresh.out", {"a": 1})
    node.run("apply", file(".total *= 2"))
    equal({"a": 2}, totals(node, "fresh.out"))


@not_in_gate
def test_a_version_that_crashes_does_not_empty_the_table(node: Node) -> None:
    books = Payments(node, dict, "crash")
    books.pay(a=1)
    books.expect(a=1)
    refused(node, "has rejected 1 of 1 records", "apply", edit(node, books.file('error("a bug")')), "--rebuild")
    endless = build_plugin(node, "endless", OWN_SUM.replace("sums.put(", "while (amount > 0) {}\n  sums.put("))
    file = books.file(".") | {"plugins": {"fix": {"file": endless, "limits": {"call_timeout_ms": 500}}}}
    refused(node, "also applies to crashes", "apply", edit(node, file), "--rebuild")
    books.pay(a=1)
    books.expect(a=2)


@not_in_gate
def test_a_rollback_returns_to_the_checkpoint_that_a_build_has_replaced(node: Node) -> None:
    plugins = {"add": build_plugin(node, "first", OWN_SUM)}
    newer = build_plugin(node, "newer", OWN_SUM.replace("/* FORMAT */", "format: 1, older: { 0: (old) => old }"))
    stages = {"s": {"from": "form.in", "plugin": "add", "to": "form.out"}}
    topics = {"form.in": kept(1), "form.out": TABLE}
    node.apply({"pipeline": "form", "topics": topics, "plugins": plugins, "stages": stages})
    produce(node, "form.in", [("a", {"who": "a", "amount": 1000})])
    expect_totals(node, "form.out", {"a": 1000})
    node.run("plugin", "deploy", "form/add", newer, "--rebuild")
    expire(node, "form.in")
    node.run("plugin", "rollback", "form/add")
    produce(node, "form.in", [("a", {"who": "a", "amount": 7})])
    expect_totals(node, "form.out", {"a": 1007})


@not_in_gate
def test_an_edit_on_a_table_applies_to_all_rows_also_with_since(node: Node) -> None:
    def file(least: int) -> str:
        stage = {"from": "all.in", "plugins": [builtin("filter", field="amount", gte=least), SUM], "to": "all.out"}
        return edit(node, {"pipeline": "all", "topics": {"all.in": TABLE, "all.out": TABLE}, "stages": {"s": stage}})

    node.run("apply", file(0))
    produce(node, "all.in", [(n, {"who": "a", "amount": n}) for n in (1, 20)])
    expect_totals(node, "all.out", {"a": 21})
    since = str(run_json(node, "pipeline", "checkpoint", "take", "all")["time_ms"])
    node.run("apply", file(10), "--since", since)
    equal({"a": 20}, totals(node, "all.out"))


@not_in_gate
def test_a_query_that_is_older_than_its_input_is_edited_from_a_checkpoint(node: Node) -> None:
    def file(argument: str, least: int) -> str:
        sql = f"SELECT who, sum({argument}) AS total FROM old.in WHERE amount >= {least} GROUP BY who"
        topics = {"old.in": kept(2) | {"columns": "who text, amount int"}, "old.out": TABLE}
        return edit(node, {"pipeline": "old", "topics": topics, "stages": {"s": {"sql": sql, "to": "old.out"}}})

    def pay(**amounts: int) -> None:
        produce(node, "old.in", ((who, {"who": who, "amount": n}) for who, n in amounts.items()))
        node.run("pipeline", "flush", "old")

    node.run("apply", file("amount", 100))
    pay(a=1000, b=500)
    since = str(run_json(node, "pipeline", "checkpoint", "take", "old")["time_ms"])
    expire(node, "old.in")
    pay(a=7)
    node.run("apply", file("amount * 10", 0), "--since", since)
    equal({"a": 1070, "b": 500}, totals(node, "old.out"))
    node.run("apply", file("amount", 0), "--checkpoint", "1")
    equal({"a": 1007, "b": 500}, totals(node, "old.out"))
    assert "build" not in run_json(node, "apply", file("amount", 0))
    pay(a=1, c=2)
    equal({"a": 1008, "b": 500, "c": 2}, totals(node, "old.out"))
    node.run("apply", file("amount", 2), "--force")
    equal({"a": 7, "c": 2}, totals(node, "old.out"))
    node.run("apply", file("amount", 100), "--checkpoint", "1")
    equal({"a": 1000, "b": 500}, totals(node, "old.out"))


@not_in_gate
def test_a_restore_ends_the_build_of_its_backup(_: Node) -> None:
    with Node() as old:
        books = Payments(old, dict, "saved")
        books.pay(a=1)
        books.expect(a=1)
        books.apply(".amount *= 10", "--hold")
        back_up(old)
        with restored(old) as books.node:
            until_equal(lambda: leftovers(books.node, "saved"), [], "nothing of the build remains")
            books.pay(a=1)
            books.expect(a=2)
            # Nobody can tell who has written restored records.
            books.apply(".amount *= 10", "--rebuild", "--force")
            books.expect(a=20)


@not_in_gate
def test_a_build_does_not_stop_between_a_record_and_its_copy(node: Node) -> None:
    books = Payments(node, dict, "gap", 'if .amount > 999 then error("a bug") else . end')
    books.pay(a=1000)
    books.pay(a=7)
    books.expect(a=7)
    books.apply(".")
    books.command("pause")
    node.run("dlq", "replay", "gap.dead")
    refused(node, "would count it twice", "pipeline", "rebuild", "gap")
    books.command("resume")
    books.expect(a=1007)
    books.command("rebuild")
    books.command("flush")
    equal({"a": 1007}, totals(node, "gap.out"))


@not_in_gate
def test_a_build_leaves_the_last_room_to_the_running_version(_: Node) -> None:
    node = Node()
    disk = node.directory / "data"
    disk.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", disk], check=False).returncode != 0:
        shutil.rmtree(node.directory)
        skip("a build on a full disk", "this user may not mount a small one")
        return
    with node:
        try:
            books = Payments(node, dict, "room")
            (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - (90 << 20)))
            books.pay(a=1)
            books.expect(a=1)
            refused(node, "nearly full", "pipeline", "checkpoint", "take", "room")
            refused(node, "nearly full", "apply", edit(node, books.file(".amount *= 10")), "--rebuild")
            books.pay(a=1)
            books.expect(a=2)
            (disk / "filler").unlink()
            books.apply(".amount *= 10", "--rebuild")
            books.expect(a=20)
        finally:
            node.kill()
            subprocess.run(["umount", disk], check=True)


def main() -> None:
    with Node() as node:
        run_tests([test for name, test in globals().items() if name.startswith("test_")], node)


if __name__ == "__main__":
    main()
