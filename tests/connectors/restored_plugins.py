"""Signed plugins in a restored cluster that requires signatures."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from checks import equal, eventually, run_tests, until_at_least
from node import Node
from plugin_files import PluginFiles
from restored_pipelines import back_up, send


def back_up_signed_plugin(old: Node) -> None:
    """The key `release` signs a filter, which has processed 0 and 1. The key `other` signs nothing."""
    file = PluginFiles(old, "builtin:filter").paths["builtin:filter"]
    # A built-in plugin needs no signature. With a custom section, it is another component.
    Path(file).write_bytes(Path(file).read_bytes() + b"\0\4\3one")
    for key in ("release", "other"):
        old.run("plugin", "keygen", str(old.directory / key))
    old.run("plugin", "sign", file, "--key", str(old.directory / "release"))
    stage = {"from": "in", "plugin": "f", "config": {"field": "n", "gte": 1}, "to": "out"}
    topics = {"in": {"partitions": 1}, "out": {"partitions": 1}}
    old.apply({"pipeline": "p", "topics": topics, "plugins": {"f": file}, "stages": {"keep": stage}})
    send(old, [0, 1])
    has_kept(old, 1)
    back_up(old)
    old.kill()


def has_kept(node: Node, *numbers: int) -> None:
    until_at_least(lambda: len(node.records("out")), len(numbers), f"the filter keeps {numbers}")
    equal([("", f'{{"n":{n}}}') for n in numbers], node.records("out"))


def trust(old: Node, key: str) -> str:
    return str(shutil.copy(old.directory / f"{key}.pub", old.directory / "trusted.keys"))


@contextmanager
def restored(old: Node, key: str) -> Iterator[Node]:
    with Node({"plugin.signature.policy": "required", "plugin.signature.keys": trust(old, key)}) as node:
        node.run("backup", "restore", "--from", str(old.directory / "backups"))
        send(node, [0, 2])
        yield node


def test_a_plugin_keeps_its_signature(old: Node) -> None:
    with restored(old, "release") as node:
        has_kept(node, 1, 2)


def test_a_plugin_waits_until_its_key_is_trusted(old: Node) -> None:
    with restored(old, "other") as node:
        eventually(lambda: "which is not a trusted one" in node.run("status"), "status names the key")
        equal(["p"], [found["pipeline"] for found in node.status()["not_running"]])
        has_kept(node, 1)
        trust(old, "release")
        has_kept(node, 1, 2)


if __name__ == "__main__":
    with Node() as original:
        back_up_signed_plugin(original)
        run_tests([test for name, test in list(globals().items()) if name.startswith("test_")], original)
