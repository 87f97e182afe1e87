"""`millstream explain` names the inputs that plain Python finds for an output, and its cases pass."""

import json
import subprocess
import time

from confluent_kafka.admin import AdminClient

from captured import Row
from changing_rows import builtin
from checks import chosen_platforms, equal, not_in_gate, run_tests, until_equal
from joins import PAST, kept, produce, values
from node import Node
from platforms import Cluster, Workers
from plugin_files import PluginFiles
from rebuilds import Payments, Plugins, edit, expire, run_json
from sql_lifecycle import expect, refused


def explain(node: Node, file: Row, *arguments: str) -> Row:
    """Returns an explanation that is reproduced, after its saved case has passed."""
    directory = node.directory / "explained"
    directory.mkdir(exist_ok=True)
    cases = directory / "p.test.yaml"
    cases.unlink(missing_ok=True)
    found = run_json(node, "explain", *arguments, "--save", str(cases))
    assert found["is_reproduced"], found
    (directory / "p.yaml").write_text(json.dumps(file))
    tested = subprocess.run([node.program, "test"], cwd=directory, capture_output=True, text=True, check=False)
    assert tested.returncode == 0, tested.stdout + tested.stderr + cases.read_text()
    return found


def inputs(found: Row) -> list[Row | None]:
    return [json.loads(step["input"]["value"] or "null") for step in found["steps"] if "input" in step]


def key_of(node: Node, topic: str, **fields: object) -> str:
    return next(key for key, row in node.records(topic) if row and fields.items() <= json.loads(row).items())


def test_a_total_is_explained_with_the_version_that_has_written_it(node: Node, plugins: Plugins) -> None:
    books = Payments(node, plugins, "why")
    books.pay(a=1000, b=500)
    books.expect(a=1000, b=500)
    books.apply(".amount *= 10")
    expire(node, "why.in")
    books.pay(a=7, b=1)
    books.expect(a=1070, b=510)
    wrong = json.loads(node.run("explain", "why.out", "--key", "a", "--json"))["output"]
    books.apply(". + {}")
    books.pay(a=2)
    books.pay(a=3, b=4)
    books.expect(a=1075, b=514)
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    before = (node.records("why.out"), set(admin.list_topics().topics))

    place = ["--partition", str(wrong["partition"]), "--offset", str(wrong["offset"])]
    old = explain(node, books.file(".amount *= 10"), "why.out", *place)
    equal(([{"who": "a", "amount": 7}], 1, 2), (inputs(old), old["checkpoint"], old["versions"]["fix"]))
    assert old["is_earlier_version"] and any(of["before"] != of["after"] for of in old["state"]), old
    new = explain(node, books.file(". + {}"), "why/s", "--key", "a")
    equal(([2, 3], 3), ([row and row["amount"] for row in inputs(new)], new["versions"]["fix"]))
    equal([1072, 1075], [json.loads(made["value"])["total"] for step in new["steps"] for made in step["outputs"]])
    equal(wrong, run_json(node, "explain", "why.out", "--key", "a", "--at", str(wrong["timestamp"]))["output"])
    equal(before, (node.records("why.out"), set(admin.list_topics().topics)))

    lost = node.attempt("explain", "why.out", "--key", "a", "--from-beginning")
    assert lost.returncode == 1 and "reproduced  no" in lost.stdout and "has lost records" in lost.stderr, lost
    refused(node, "has no record at offset 999", "explain", "why.out", "-p", "0", "--offset", "999")
    refused(node, "is not the output of a stage", "explain", "why.in", "--key", "a")


def test_a_total_behind_a_join_has_the_rows_of_both_tables(node: Node, _: Plugins) -> None:
    sql = "SELECT c.land, sum(o.x) AS n FROM j.orders o JOIN j.customers c ON o.customer = c.id GROUP BY c.land"
    topics = {
        "j.orders": {"partitions": 3, "kind": "table", "columns": "id int, customer int, x int"},
        "j.customers": {"partitions": 2, "kind": "table", "columns": "id int, land text"},
        "j.out": kept(2),
    }
    file = {"pipeline": "j", "topics": topics, "stages": {"q": {"sql": sql, "to": "j.out"}}}
    node.apply(file)
    orders = [{"id": n, "customer": n % 4, "x": 2**n} for n in range(12)]
    customers = [{"id": n, "land": "north" if n < 2 else "south"} for n in range(4)]
    produce(node, "j.orders", ((row["id"], row) for row in orders))
    produce(node, "j.customers", ((row["id"], row) for row in customers))
    north = [row for row in orders if row["customer"] < 2]
    total = sum(row["x"] for row in north)
    expect(node, "j.out", [{"land": "north", "n": total}, {"land": "south", "n": 4095 - total}])
    key = "north"
    equal(sorted(map(str, north + customers[:2])), sorted(map(str, inputs(explain(node, file, "j.out", "--key", key)))))
    node.run("pipeline", "checkpoint", "take", "j")
    produce(node, "j.orders", [(0, None), (2, None), (1, orders[1] | {"x": 10_002})])
    expect(node, "j.out", [{"land": "north", "n": total + 9999}, {"land": "south", "n": 4091 - total}])
    later = inputs(explain(node, file, "j.out", "--key", key))
    equal(["None", str(orders[1] | {"x": 10_002})], sorted(map(str, later)))


def test_each_total_of_a_backlog_is_the_sum_of_its_inputs(node: Node, plugins: Plugins) -> None:
    topics = {"b.in": kept(3), "b.out": kept(1)}
    add = builtin("aggregate", by="who", emit="change", values={"n": {"sum": "x"}})
    stages = {"s": add | {"from": "b.in", "to": "b.out"}}
    file = plugins({"pipeline": "b", "topics": topics, "stages": stages})
    node.apply(file)
    node.run("pipeline", "pause", "b")
    now_ms = time.time_ns() // 1_000_000
    produce(node, "b.in", ((n, {"who": "a", "x": 2**n, "at": now_ms - PAST + n}) for n in range(9)))
    node.run("pipeline", "resume", "b")
    until_equal(lambda: [row["n"] for row in values(node, "b.out")][-1:], [511], "the total")
    for line in node.run("consume", "-t", "b.out", "--from", "beginning", "--until-end", "-f", "json").splitlines():
        record = json.loads(line)
        found = explain(node, file, "b.out", "--offset", str(record["offset"]))
        equal(json.loads(record["value"])["n"], sum(row["x"] for row in inputs(found) if row))


def test_a_window_has_only_the_inputs_of_its_group(node: Node, plugins: Plugins) -> None:
    add = builtin("aggregate", by="who", window="10s", values={"n": {"sum": "x"}})
    sql = "SELECT who, window_start, sum(x) AS n FROM tumble(w.in, _timestamp, '10 s') GROUP BY who, window_start"
    topics = {"w.in": kept(1) | {"columns": "who text, x int"}, "w.plugin": kept(2), "w.sql": kept(2)}
    stages = {"p": add | {"from": "w.in", "to": "w.plugin"}, "q": {"sql": sql, "to": "w.sql"}}
    file = plugins({"pipeline": "w", "topics": topics, "stages": stages})
    node.apply(file)
    rows = [{"who": f"w{n % 5}", "x": n, "at": n * 100} for n in range(40)]
    produce(node, "w.in", enumerate(rows))
    node.run("pipeline", "flush", "w")
    for topic in ("w.plugin", "w.sql"):
        until_equal(lambda topic=topic: len(values(node, topic)), 5, f"the windows in {topic}")
        found = explain(node, file, topic, "--key", key_of(node, topic, who="w3"))
        equal([row for row in rows if row["who"] == "w3"], inputs(found))


@not_in_gate
def test_a_stage_without_state_shows_its_input_its_rows_and_what_it_has_dropped(node: Node, plugins: Plugins) -> None:
    def file(program: str) -> Row:
        chain = [builtin("jq", program=program), builtin("enrich", table="names", by="who")]
        stage = {"from": "m.in", "tables": {"names": "m.names"}, "plugins": chain, "to": "m.out", "on_error": "skip"}
        topics = {"m.in": kept(2), "m.names": {"partitions": 1, "kind": "table"}, "m.out": kept(1)}
        return plugins({"pipeline": "m", "topics": topics, "stages": {"s": stage}})

    first = 'if .x < 0 then error("negative") else .x += 1 end'
    node.apply(file(first))
    produce(node, "m.names", [("a", {"is": "Ada"})])
    rows = [{"who": "a", "x": n, "at": n + 1} for n in range(-1, 9)]
    produce(node, "m.in", ((f"k{row['x']}", row) for row in rows))
    until_equal(lambda: len(values(node, "m.out")), 9, "the outputs")
    node.run("apply", edit(node, file(".x += 2")))
    found = explain(node, file(first), "m.out", "--key", "k4")
    equal(([rows[5]], PAST + 5, True), (inputs(found), found["output"]["timestamp"], found["is_earlier_version"]))
    node.run("apply", edit(node, file(first)))
    shown = node.run("explain", "m.out", "--key", "k-1")
    assert "has no record with this key" in shown and "rejected" in shown and "negative" in shown, shown
    produce(node, "m.names", [("a", {"is": "Bob"})])
    refused(node, "the rows of table m.names may have changed", "explain", "m.out", "--key", "k4")


def main() -> None:
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    with Node() as shelf:
        files = PluginFiles(shelf, "builtin:aggregate", "builtin:jq", "builtin:enrich")
        for platform in chosen_platforms():
            print(f"on {platform}", flush=True)
            with {"node": Node, "cluster": Cluster, "workers": Workers}[platform]() as node:
                run_tests(tests, node, files.rewrite if platform == "node" else dict)


if __name__ == "__main__":
    main()
