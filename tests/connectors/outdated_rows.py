"""No table keeps an outdated row: not behind a view, several topics, a refusal, a crash, or compaction."""

import os
import random
import string

from languages import build

from captured import Row
from checks import eventually, not_in_gate, run_tests
from joins import builtin, kept, produce
from node import Node
from table_edges import change, expect, expect_stop

COMPACTED = {"partitions": 1, "config": {"cleanup.policy": "compact"}}
SMALL = {"partitions": 1, "config": {"cleanup.policy": "compact", "max.message.bytes": "2000"}}
SKIPS = {"on_error": "skip"}
TOTAL = builtin("aggregate", by=[], values={"n": {"sum": "n"}})
LARGE = "".join(random.Random(1).choices(string.ascii_letters, k=9000))
# It never returns from a tombstone or a negative number.
FRAGILE = """import { describe, transform } from "millstream-sdk";

const plugin = transform({ config: { routes: "string?" } }, (record, { routes }) => {
  while (record.value === null || record.json().n < 0);
  if (record.json().n === 2) throw new Error("two");
  return routes ? { topic: routes + record.json().g } : record;
});
export default describe(plugin, () => ({ keeps_records: true }));
"""


def apply_totals(node: Node, name: str, topics: list[str]) -> None:
    """Another pipeline adds up each topic, and writes TOPIC.n."""
    stages = {f"s{at}": TOTAL | SKIPS | {"from": topic, "to": f"{topic}.n"} for at, topic in enumerate(topics)}
    node.apply({"pipeline": name, "topics": {f"{topic}.n": {} for topic in topics}, "stages": stages})


def expect_totals(node: Node, totals: dict[str, int]) -> None:
    for topic, total in totals.items():
        expect(node, f"{topic}.n", {"[]": {"n": total}})


@not_in_gate
def test_a_rejected_row_leaves_a_view_and_each_topic_of_a_stage(node: Node) -> None:
    mask = builtin("mask", hide=["secret"]) | SKIPS | {"from": "v.in"}
    topics = dict.fromkeys(["v.in", "v.a", "v.b"], COMPACTED)
    stages = {"s": mask | {"to": ["v.a", "v.b"]}}
    node.apply({"pipeline": "v", "topics": topics, "stages": stages, "views": {"v.view": mask | {"budget_ms": 9000}}})
    apply_totals(node, "vt", ["v.view", "v.a"])
    produce(node, "v.in", [(1, {"n": 1}), (2, {"n": 10})])
    expect_totals(node, {"v.view": 11, "v.a": 11})
    node.request("POST", "topics/v.in/records?format=records", [{"key": "1", "value": "x", "headers": {"card": "7"}}])
    expect_totals(node, {"v.view": 10, "v.a": 10})
    shown = node.run("consume", "-t", "v.view", "--from", "beginning", "--until-end", "-f", r"%h\n")
    assert "millstream.rejected" in shown and "card" not in shown, shown


@not_in_gate
def test_the_tombstone_of_a_rejected_row_shows_no_masked_key(node: Node) -> None:
    mask = builtin("mask", hide=["email"], round={"n": 0}) | SKIPS | {"from": "m.in"}
    topics = dict.fromkeys(["m.in", "m.out"], COMPACTED)
    views = {"m.view": mask | {"budget_ms": 9000}}
    node.apply({"pipeline": "m", "topics": topics, "stages": {"s": mask | {"to": "m.out"}}, "views": views})
    produce(node, "m.in", [("bob@example.com", {"email": "bob@example.com", "n": "many"})])
    expect_stop(node, "would stay readable in the record's key")
    for topic in ("m.view", "m.out"):
        assert "bob" not in str(node.records(topic)), topic
    node.run("pipeline", "delete", "m")


@not_in_gate
def test_a_row_that_a_topic_refuses_is_deleted(node: Node) -> None:
    last = builtin("aggregate", by="g", values={"n": {"sum": "n"}, "text": {"last": "text"}})
    stages: Row = {"copy": {}, "results": last}
    stages = {name: stage | SKIPS | {"from": "f.in", "to": f"f.{name}"} for name, stage in stages.items()}
    stages["total"] = TOTAL | {"from": "f.copy", "to": "f.own.n"}
    topics = {"f.in": COMPACTED, "f.copy": SMALL, "f.results": SMALL, "f.own.n": {}}
    node.apply({"pipeline": "f", "topics": topics, "stages": stages})
    apply_totals(node, "ft", ["f.copy", "f.results"])
    produce(node, "f.in", [(2, {"g": "b", "n": 10, "text": ""})])
    for text, total in [("", 11), (LARGE, 10), ("", 11)]:
        produce(node, "f.in", [(1, {"g": "a", "n": 1, "text": text})])
        node.run("pipeline", "flush", "f")
        expect_totals(node, dict.fromkeys(["f.copy", "f.results", "f.own"], total))


@not_in_gate
def test_a_row_that_a_shuffle_refuses_leaves_its_totals(node: Node) -> None:
    last = builtin("aggregate", by=[], values={"n": {"sum": "n"}, "texts": {"count": "text"}})
    stage = last | SKIPS | {"from": "h.in", "to": "h.n"}
    file = {"pipeline": "h", "topics": {"h.in": COMPACTED, "h.n": {}}, "stages": {"s": stage}}
    node.apply(file | {"optimize": {"narrow": False}})
    produce(node, "h.in", [(1, {"n": 1, "text": ""}), (2, {"n": 10, "text": ""})])
    expect(node, "h.n", {"[]": {"n": 11, "texts": 2}})
    node.run("pipeline", "pause", "h")
    node.request("POST", "topics/__by.h.s/settings", {"settings": {"max.message.bytes": "2000"}})
    node.run("pipeline", "resume", "h")
    produce(node, "h.in", [(1, {"n": 5, "text": LARGE})])
    expect(node, "h.n", {"[]": {"n": 10, "texts": 1}})


def test_a_truncate_that_a_topic_refuses_stops_the_stage(node: Node) -> None:
    topics = {"r.in": kept(1) | {"kind": "table"}, "r.out": COMPACTED}
    node.apply({"pipeline": "r", "topics": topics, "stages": {"s": SKIPS | {"from": "r.in", "to": "r.out"}}})
    change(node, "r.in", 0, "a", 0)
    change(node, "r.in", 0, None, 1)
    expect_stop(node, "can't write a TRUNCATE")


@not_in_gate
def test_a_plugin_need_not_take_tombstones(node: Node) -> None:
    directory = node.directory / "fragile"
    os.chdir(node.directory)
    node.run("plugin", "new", "fragile", "--lang", "js")
    (directory / "plugin.ts").write_text(FRAGILE)
    plugins = {"fragile": {"file": build(node, directory), "limits": {"call_timeout_ms": 500}}}
    use = {"from": "p.in", "plugin": "fragile"} | SKIPS
    stages = {
        "one": use | {"to": "p.one"},
        "two": use | {"config": {"routes": "p."}, "to": ["p.a", "p.b"]},
        # This gets only the tombstones of rejected rows, and would stop at a crash.
        "next": {"from": "p.one", "plugin": "fragile", "to": "p.next"},
    }
    topics = dict.fromkeys(["p.in", "p.one", "p.a", "p.b", "p.next"], COMPACTED)
    views = {"p.view": use | {"budget_ms": 9000}}
    node.apply({"pipeline": "p", "topics": topics, "plugins": plugins, "stages": stages, "views": views})
    copies = ["p.one", "p.b", "p.next", "p.view"]
    apply_totals(node, "pt", copies)
    produce(node, "p.in", [(key, {"g": "b", "n": 10**key}) for key in range(4)])
    expect_totals(node, dict.fromkeys(copies, 1111))
    produce(node, "p.in", [(0, {"g": "b", "n": 2}), (1, {"g": "b", "n": -1}), (2, None)])
    expect_totals(node, dict.fromkeys(copies, 1000))
    # A view remembers the records that crash its plugin.
    expect(node, "p.view", {"3": {"g": "b", "n": 1000}})


@not_in_gate
def test_compaction_keeps_a_truncate(_: Node) -> None:
    settings = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
    with Node({"log.cleaner.backoff.ms": "100", "log.retention.ms": "-1"}) as node:
        node.run("topic", "create", "c", "-p", "2")
        node.run("produce", "-t", "c", stdin="no key\n")
        for at, (partition, key) in enumerate([(0, "old"), (1, "older"), (0, None), (1, "new")]):
            change(node, "c", partition, key, at)
        node.request("POST", "topics/c/settings", {"settings": settings})
        eventually(lambda: change(node, "c", 0, "next", 9) or ("", "no key") not in node.records("c"), "compaction")
        change(node, "c", 1, "new", 9)
        count = builtin("aggregate", by=[], values={"n": "count"}) | {"from": "c", "to": "c.n"}
        node.apply({"pipeline": "c", "topics": {"c.n": {}}, "stages": {"s": count}})
        node.run("pipeline", "flush", "c")
        expect_totals(node, {"c": 2})


def main() -> None:
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    with Node() as node:
        run_tests(tests, node)


if __name__ == "__main__":
    main()
