"""Builds an engine: CPython as a component of one world, with its standard library and the time zones."""

import re
import shutil
import tempfile
import zipfile
from pathlib import Path

from . import tools

HERE = Path(__file__).resolve().parent
# A wheel has the contract inside of this package.
CONTRACT = HERE / "wit" if (HERE / "wit").is_dir() else HERE.parent / "wit"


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
            tool = (venv / "bin/componentize-py", "--quiet", f"--wit-path={work / 'wit'}", "--world=engine")
            output = f"--output={directory / 'engine.wasm'}"
            tools.run("build the engine", *map(str, tool), "componentize", f"--python-path={work}", output, "bootstrap")
            tools.run("write the bindings", *map(str, tool), "bindings", directory / "bindings")
            pack_library(work / "stdlib.zip", tools.site_packages(venv), directory / "stdlib.zip")

    definitions = " ".join(re.sub("//.*", "", file.read_text("utf-8")) for file in contract).split()
    version = tools.digest(world, (HERE / "bootstrap.py").read_text("utf-8"), *definitions, *tools.TOOLS)
    return tools.cached(tools.cache_dir() / f"engine-{version}", version, fill)


def pack_library(stdlib: Path, site_packages: Path, target: Path) -> None:
    """Compresses the standard library, and adds the package in which `zoneinfo` looks for time zones."""
    with zipfile.ZipFile(stdlib) as source, zipfile.ZipFile(target, "w") as archive:
        files = {name: source.read(name) for name in source.namelist()}
        for path in sorted((site_packages / "tzdata").rglob("*")):
            if path.is_file() and path.suffix != ".pyc":
                files[str(path.relative_to(site_packages))] = path.read_bytes()
        for name, content in files.items():
            archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
