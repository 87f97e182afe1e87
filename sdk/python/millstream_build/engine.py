"""Builds an engine: CPython as a component of one world, with its standard library."""

import base64
import re
import shutil
import tempfile
import zipfile
from pathlib import Path

from . import tools

HERE = Path(__file__).resolve().parent
# A wheel has the contract inside of this package.
CONTRACT = HERE / "wit" if (HERE / "wit").is_dir() else HERE.parent / "wit"
SPEEDUPS = HERE / "speedups.wasm.base64"


def provide(venv: Path, world: str) -> Path:
    """Returns a directory with `engine.wasm`, `stdlib.zip` and `bindings`. All projects with this world share it."""
    contract = sorted(file for file in CONTRACT.rglob("*.wit") if file.parent.name != "0.1")

    def fill(directory: Path) -> None:
        tools.say("building an engine for this set of imports: that takes about a minute, once")
        with tempfile.TemporaryDirectory() as name:
            work = Path(name)
            for package in {file.parent for file in contract}:
                shutil.copytree(package, work / "wit/deps" / package.name)
            (work / "wit/engine.wit").write_text(world)
            shutil.copy(HERE / "bootstrap.py", work)
            (work / "_millstream.cpython-314-wasm32-wasi.so").write_bytes(base64.b64decode(SPEEDUPS.read_bytes()))
            tool = (venv / "bin/componentize-py", "--quiet", f"--wit-path={work / 'wit'}", "--world=engine")
            output = f"--output={directory / 'engine.wasm'}"
            tools.run("build the engine", *tool, "componentize", f"--python-path={work}", output, "bootstrap")
            tools.run("write the bindings", *tool, "bindings", directory / "bindings")
            compress(work / "stdlib.zip", directory / "stdlib.zip")

    definitions = " ".join(re.sub("//.*", "", file.read_text("utf-8")) for file in contract).split()
    own = ((HERE / "bootstrap.py").read_text("utf-8"), SPEEDUPS.read_text("utf-8"))
    version = tools.digest(world, *own, *definitions, *tools.TOOLS)
    return tools.cached(tools.cache_dir() / f"engine-{version}", version, fill)


def compress(stored: Path, target: Path) -> None:
    with zipfile.ZipFile(stored) as source, zipfile.ZipFile(target, "w") as archive:
        for name in source.namelist():
            archive.writestr(zipfile.ZipInfo(name), source.read(name), zipfile.ZIP_DEFLATED)
