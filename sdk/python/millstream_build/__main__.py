"""`python3 -m millstream_build`: builds the project in this directory into build/python/plugin.wasm."""

import argparse
import json
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

from . import engine, leak, packages, profiler, tools, word_size, world

SDK = engine.HERE.parent / "millstream"
NOT_SOURCES = {"build", "tests", "millstream-sdk", "conftest.py"}
# Packages have these files for compilers and editors.
UNUSED_SUFFIXES = {".pyc", ".pyi", ".pyx", ".pxd", ".c", ".h"}


def build(project: Path, sockets: bool | None) -> None:
    # This finds mistakes in the imports before the slow steps.
    certain_world = world.derive(project, sockets=bool(sockets))
    work = project / "build/python"
    venv = tools.install()
    installed = packages.install(venv, project / "requirements.txt", work / "packages")
    whole_world = world.derive(project, installed, sockets)
    engine_dir = engine.provide(venv, whole_world)
    write_tree(work / "bindings", read_tree(engine_dir / "bindings"))

    own = {str(file.relative_to(project)): file.read_bytes() for file in sources(project, NOT_SOURCES)}
    for path, content in own.items():
        for warning in word_size.warnings(path, content):
            tools.say(f"warning: {warning}")
    write_tree(work / "plugin", own)
    sdk = read_tree(SDK)
    write_tree(work / "sdk/millstream", profiler.add_to(sdk) if os.environ.get("MILLSTREAM_PROFILE") == "1" else sdk)
    (work / "bytecode").mkdir(exist_ok=True)
    mounts = {name: work / name for name in ("sdk", "plugin", "packages", "bytecode")}
    mounts["zoneinfo"] = tools.site_packages(venv) / "tzdata/zoneinfo"

    from . import trial  # It needs the tools.

    report = trial.run(engine_dir, project, mounts)
    if report.error:
        raise tools.BuildError(packages.advice(installed, report.missing or []) or report.error)
    write_tree(work / "bytecode", report.bytecode)

    trees = {name: read_tree(directory) for name, directory in mounts.items()}
    modules = [*own.values(), *(content for path, content in trees["packages"].items() if path.endswith(".py"))]
    with (work / "plugin.wasm").open("wb") as output:
        output.write(leak.mend((engine_dir / "engine.wasm").read_bytes()))
        output.write(section("millstream:file:.millstream/stdlib.zip", (engine_dir / "stdlib.zip").read_bytes()))
        if not any(map(world.may_call, modules)):
            # Each engine imports the interface for calls, so only this tells the host that a grant of HTTP is idle.
            output.write(section("millstream:file:.millstream/no-calls", b""))
        if whole_world != certain_world:
            # The host then runs the plugin without a tcp grant, as it did before the SDK had sockets.
            output.write(section("millstream:file:.millstream/guessed-tcp", b""))
        for name, tree in trees.items():
            for path, content in tree.items():
                output.write(section(f"millstream:file:.millstream/{name}/{path}", content))
        # Behind the first file, the schema is no part of the code that the host compiles.
        if report.schema:
            output.write(section("millstream:config-schema", json.dumps(report.schema).encode()))


def sources(directory: Path, left_out: set[str]) -> Iterator[Path]:
    """Yields the project's modules, without tests and virtual environments."""
    for path in sorted(directory.iterdir()):
        if path.name in left_out or path.name.startswith((".", "test_")):
            continue
        if path.is_dir() and path.name.isidentifier() and not (path / "pyvenv.cfg").exists():
            yield from sources(path, set())
        elif path.suffix == ".py":
            yield path


def read_tree(directory: Path) -> dict[str, bytes]:
    """Returns the files that a plugin can use."""
    return {
        str(path.relative_to(directory)): path.read_bytes()
        for path in sorted(directory.rglob("*"))
        if path.is_file() and path.suffix not in UNUSED_SUFFIXES and not packages.NATIVE.search(path.name)
    }


def write_tree(directory: Path, files: dict[str, bytes]) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


def section(name: str, content: bytes) -> bytes:
    """Returns a custom section of a component."""
    return b"\0" + with_length(with_length(name.encode()) + content)


def with_length(content: bytes) -> bytes:
    prefix = bytearray()
    length = len(content)
    while length > 0x7F:
        prefix.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes([*prefix, length]) + content


if __name__ == "__main__":
    parser = argparse.ArgumentParser("millstream_build")
    parser.add_argument(
        "--sockets",
        action=argparse.BooleanOptionalAction,
        help="whether the plugin opens any, if the build guesses wrong",
    )
    try:
        build(Path.cwd(), parser.parse_args().sockets)
    except tools.BuildError as error:
        sys.exit(f"error: {error}")
