"""`millstream plugin profile` finds the hot function of a plugin in each language, and draws a flame graph."""

import os
import re
from xml.etree import ElementTree

from languages import project

from checks import equal, not_in_gate, run_tests
from node import Node


def profile(node, plugin, *options):
    records = node.directory / "records.jsonl"
    records.write_text("".join(f'{{"a": {number}}}\n' for number in range(100)))
    return node.run("plugin", "profile", str(plugin), "--input", str(records), "--seconds", "1", *options)


def check_hot_function(node, language, frame):
    """`frame` is a pattern for the whole name of the hot function."""
    folded = profile(node, project(node, language, "hot"), "--config", "{}", "--folded")
    stacks = [line.rsplit(" ", 1) for line in folded.splitlines()]
    total = sum(int(time) for _, time in stacks)
    hot = sum(int(time) for stack, time in stacks if any(re.fullmatch(frame, name) for name in stack.split(";")))
    assert hot > total / 2, folded


def test_the_graph_of_a_built_in_plugin_is_an_svg(node):
    graph = node.directory / "jq.svg"
    profile(node, "builtin:jq", "--config", '{"program": ".a"}', "--out", str(graph))
    root = ElementTree.parse(graph).getroot()
    equal("{http://www.w3.org/2000/svg}svg", root.tag)
    assert root.findall(".//{*}rect"), "the graph has no frames"


@not_in_gate
def test_rust(node):
    check_hot_function(node, "rust", r"(\w+::)*hot")


@not_in_gate
def test_js(node):
    check_hot_function(node, "js", r"hot \(plugin\.ts:5\)")


@not_in_gate
def test_python(node):
    check_hot_function(node, "python", r"hot \(plugin\.py:6\)")


@not_in_gate
def test_go(node):
    check_hot_function(node, "go", r"main\.hot")


if __name__ == "__main__":
    for variable in ("CARGO_TARGET_DIR", "RUSTC_WORKSPACE_WRAPPER", "RUSTFLAGS"):
        os.environ.pop(variable, None)
    with Node() as shared:
        run_tests([test for name, test in globals().items() if name.startswith("test_")], shared)
