"""The parts of the build that need no engine."""

import re

import pytest
from millstream_build import leak, packages, tools, world


def interfaces(project, **modules):
    for name, text in modules.items():
        (project / f"{name}.py").write_text(text)
    return set(re.findall(r"/([a-z-]+)@", world.derive(project))) - world.ALWAYS


def test_a_world_has_what_the_plugin_reaches(tmp_path):
    found = interfaces(
        tmp_path,
        plugin="import secrets, helper\nimport millstream as ms\nms.transform",
        helper="import plugin\ndef f():\n from millstream import State as S\n from wit_world.imports import schemas",
        unused="from millstream import secrets",
    )
    assert found == {"transform-batch", "stores", "schemas"}


def test_a_sink_needs_no_output_topic(tmp_path):
    assert "producer" not in interfaces(tmp_path, plugin="from millstream import sink")


@pytest.mark.parametrize(
    ("names", "reason"), [("*", "by names"), ("Record", "one of"), ("sink, State", "only a transform"), ("(", "py:1")]
)
def test_mistakes_are_named(tmp_path, names, reason):
    with pytest.raises(tools.BuildError, match=reason):
        interfaces(tmp_path, plugin=f"from millstream import {names}")


def test_pip_runs_only_after_a_change(tmp_path, monkeypatch):
    runs = []
    monkeypatch.setattr(tools, "pip_install", lambda *arguments: runs.append(arguments))
    (tmp_path / "requirements.txt").write_text("-r more.txt")
    for text, expected in [("a", 1), ("a # why", 1), ("b", 2)]:
        (tmp_path / "more.txt").write_text(text)
        packages.install(tmp_path, tmp_path / "requirements.txt", tmp_path / "packages")
        assert len(runs) == expected


def test_a_native_package_is_named(tmp_path):
    info = tmp_path / "orjson-3.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Name: orjson\nVersion: 3.0")
    (info / "RECORD").write_text("orjson.abi3.so,,")
    (tmp_path / "orjson.abi3.so").touch()
    assert re.fullmatch(r"orjson 3\.0 needs native code.*use json", packages.advice(tmp_path, ["orjson"]))


def test_code_that_may_send_requests_is_told_from_other_code():
    for source in (
        b"from millstream import (\n http as h)",
        b"import millstream as ms; ms.http.get",
        b"from urllib import parse, request",
        b"from http.client import HTTPConnection",
        b"from wit_world.imports import calls",
    ):
        assert world.may_call(source)
    assert not world.may_call(b"import millstream, urllib.parse  # calls no http://service.invalid")


def test_the_leak_is_mended_in_place_or_named(capsys):
    export = b"\x17wit_dylib_dealloc_bytes\x00\x8a\x01"
    old = bytes.fromhex("2003 280234 2200 417f 4c 0d08 10eb82808000 2000 4101 10e782808000 2104")
    new = bytes.fromhex("2000 2003 280234 2200 4101 10e782808000 2204 2000 4101 4101 108a01 01 01")
    assert leak.mend(export + old + b"rest") == export + new + b"rest"
    assert leak.mend(old) == old
    assert capsys.readouterr().err.count("warning") == 1
