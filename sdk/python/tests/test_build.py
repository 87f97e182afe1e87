"""The parts of the build that need no engine."""

import re
import sys
import zipfile
from pathlib import Path

import pytest
from millstream_build import leak, packages, tools, word_size, world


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


def test_a_sink_needs_no_output_topic_and_can_have_a_queue(tmp_path):
    assert interfaces(tmp_path, plugin="from millstream import sink") & {"producer", "progress", "queue"} == {"queue"}


@pytest.mark.parametrize(
    ("plugin", "package", "choice", "has_tcp"),
    [
        ("sink", "socket.create_connection(address)", None, True),
        ("sink", "socket.create_connection(address)", False, False),
        ("transform", "socket.create_connection(address)", True, False),
        ("sink", "class Own(_HTTPConnection): socket.socket()", None, False),
        ("sink; import socket; socket.gethostname()", "socket.inet_aton(text)", None, False),
        ("sink", "", True, True),
        ("source; from asyncio import open_connection", "", None, True),
    ],
)
def test_only_code_that_connects_gets_sockets(tmp_path, plugin, package, choice, has_tcp):
    (tmp_path / "plugin.py").write_text(f"from millstream import {plugin}")
    (tmp_path / "packages/driver").mkdir(parents=True)
    (tmp_path / "packages/driver/net.py").write_text(package)
    assert ("millstream:tcp" in world.derive(tmp_path, tmp_path / "packages", choice)) == has_tcp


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


def test_pip_resolves_for_the_python_of_the_plugin(tmp_path, monkeypatch):
    monkeypatch.setattr(tools, "PLUGIN_PYTHON", "3.99.0")
    needs = "Requires-Dist: new; python_version >= '3.99'\nRequires-Dist: old; python_full_version < '3.99'"
    for name, version, tag, more in [
        ("a", 1, "py3", ""),
        ("a", 2, "py3", f"Requires-Python: >=3.99\n{needs}"),
        ("a", 3, "py3", "Requires-Python: <3.99"),
        ("new", 1, f"cp3{sys.version_info.minor}", ""),
    ]:
        with zipfile.ZipFile(tmp_path / f"{name}-{version}-{tag}-none-any.whl", "w") as wheel:
            info = f"{name}-{version}.dist-info"
            wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{more}")
            wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true")
            wheel.writestr(f"{info}/RECORD", "")
    (tmp_path / "requirements.txt").write_text(f"--no-index\n-f {tmp_path}\na\nold; python_version < '3.99'")
    installed = packages.install(Path(sys.prefix), tmp_path / "requirements.txt", tmp_path / "packages")
    assert sorted(path.stem for path in installed.glob("*.dist-info")) == ["a-2", "new-1"]


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("import sys as s; low = -s.maxsize", 1),
        ("from sys import maxsize as top; min(top, 1)", 1),
        ("from sys import *; maxsize", 1),
        ("import sys; getattr(sys, 'maxsize')", 1),
        ("from struct import pack; pack('2L', 1, 2); hash(1) % 4", 2),
        ("from locale import setlocale; setlocale(0, 'en_US')", 1),
        ("a later syntax: sys.maxsize, hash(1), pack('2L', 1, 2)", 3),
        ("a later syntax: cache(maxsize=1), x.hash(), pack('<L', 1)", 0),
        pytest.param("sys.maxsize" + " + 1" * 1500, 1, id="deep"),
        ("import array; array.array('l')", 1),
        ("import struct; struct.pack('<L', queue.maxsize)", 0),
        ("def __hash__(self): return hash(self.id)", 0),
    ],
)
def test_code_that_depends_on_64_bits_is_named(source, count):
    assert [warning[:7] for warning in word_size.warnings("a.py", source.encode())] == ["a.py:1:"] * count


def test_a_package_may_import_maxsize_by_its_name(tmp_path):
    for source, is_used in [("from sys import (\n  argv,\n  maxsize)", True), ("from sys import argv\nmaxsize", False)]:
        (tmp_path / "a.py").write_text(source)
        assert packages.uses_maxsize(tmp_path / "a.py") == is_used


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
