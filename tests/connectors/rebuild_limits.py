"""Builds at their edges: moved keys, dead letters of an earlier history, and results that a build can't reproduce."""

from changing_rows import builtin
from checks import equal, not_in_gate, run_tests, until_equal
from joins import kept, produce
from node import Node
from rebuilds import SUM, Payments, edit, run_json, totals
from sql_lifecycle import refused

TABLE = {"kind": "table"}


@not_in_gate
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
    def file(factor: int) -> str:
        sql = f"SELECT who, sum(amount * {factor}) AS total FROM both.in GROUP BY who"
        stages = {
            "query": {"sql": sql, "to": "both.query"},
            "price": builtin("jq", program=f".amount *= {factor}") | {"from": "both.in", "to": "both.priced"},
            "sum": SUM | {"from": "both.priced", "to": "both.sum"},
        }
        topics = {"both.in": kept(2) | {"columns": "who text, amount int"}, "both.priced": {}}
        topics |= {"both.query": TABLE, "both.sum": TABLE}
        return edit(node, {"pipeline": "both", "topics": topics, "stages": stages})

    node.run("apply", file(1))
    produce(node, "both.in", [("a", {"who": "a", "amount": 1})])
    node.run("pipeline", "flush", "both")
    equal(["sum"], run_json(node, "apply", file(2))["continued"])
    equal([{"a": 2}, {"a": 1}], [totals(node, topic) for topic in ("both.query", "both.sum")])
    assert "continued" not in run_json(node, "apply", file(3), "--rebuild")
    equal([{"a": 3}, {"a": 3}], [totals(node, topic) for topic in ("both.query", "both.sum")])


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


def main() -> None:
    with Node() as node:
        run_tests([test for name, test in globals().items() if name.startswith("test_")], node)


if __name__ == "__main__":
    main()
