"""A source splits a one-line array unless a jq program needs the whole of it."""

import json
from typing import Any

from checks import equal, eventually, run_tests
from joins import builtin
from node import Node

ROWS = [{"n": 1}, {"n": 2, "m": 0}]
# It is longer than the beginning by which a file is recognised, and its elements fill several batches.
LARGE = json.dumps([{"n": n} for n in range(60_000)])
TOTALS = builtin("jq", program="[length, (map(.n) | add)]")
LENGTH = builtin("jq", program="length")
EACH = {"file": "builtin:jq", "config": {"program": ".[] | .n"}}
SOURCES = {
    "stdin": {},
    "file-lines": {"config": {"file": "f"}, "grants": {"files": {"f": "in/all.json"}}},
    "files": {"config": {"pattern": "*"}, "grants": {"read": {"d": "in"}}},
}


def outputs(node: Node, source: str, text: str, *readers: dict[str, Any]) -> list[Any]:
    (node.directory / "in").mkdir(exist_ok=True)
    (node.directory / "in/all.json").write_text(text)
    pipeline = {
        "pipeline": "arrays",
        "plugins": {"read": {"file": f"builtin:{source}", **SOURCES[source]}, "each": EACH},
        "sources": {"in": {"plugin": "read", "to": "a"}},
        "stages": {f"s{at}": {"from": "a", "to": "b", **reader} for at, reader in enumerate(readers)},
        "sinks": {"out": {"plugin": "builtin:stdout", "from": "b"}},
    }
    lines = node.run("run", node.write(pipeline), "--until-end", stdin=text).splitlines()
    return [json.loads(line) for line in sorted(lines)]


def test_a_program_gets_a_large_array_and_an_empty_one(node: Node) -> None:
    for source in SOURCES:
        equal([[60_000, sum(range(60_000))]], outputs(node, source, LARGE + "\n", TOTALS))
        equal([[0, None]], outputs(node, source, "[]", TOTALS))
    equal(["1,2"], outputs(node, "files", "[1, 2]", builtin("jq", program="@csv")))


def test_other_readers_still_get_elements(node: Node) -> None:
    equal([1, 2], outputs(node, "files", json.dumps(ROWS), builtin("jq", program=".n")))
    equal([1, 2], outputs(node, "files", json.dumps(ROWS, indent=1), LENGTH))
    equal([2, ROWS[0]], outputs(node, "files", json.dumps(ROWS), LENGTH, builtin("filter", field="n", equals=1)))
    equal([2, ROWS[1]], outputs(node, "files", json.dumps(ROWS), LENGTH, builtin("jq", program="select(.n? > 1)")))
    equal([0], outputs(node, "files", "[]", LENGTH, builtin("jq", program=".[] | .n")))
    equal([0], outputs(node, "files", "[]", LENGTH, {"plugin": "each"}))


def test_the_elements_from_produce_are_joined(node: Node) -> None:
    topics = {name: {"partitions": 1} for name in "ab"}
    node.apply({"pipeline": "joined", "topics": topics, "stages": {"sum": {"from": "a", "to": "b", **TOTALS}}})
    (node.directory / "one.json").write_text('[{"n": 3, "m": 0}]')
    node.run("produce", "-t", "a", "--file", str(node.directory / "one.json"))
    equal([("", "[1,3]")], eventually(lambda: node.records("b"), "the totals"))


def main() -> None:
    tests = [
        test_a_program_gets_a_large_array_and_an_empty_one,
        test_other_readers_still_get_elements,
        test_the_elements_from_produce_are_joined,
    ]
    with Node() as node:
        node.variables["MILLSTREAM_CONFIG_PLUGIN_CACHE_DIR"] = node.settings["plugin.cache.dir"]
        run_tests(tests, node)


if __name__ == "__main__":
    main()
