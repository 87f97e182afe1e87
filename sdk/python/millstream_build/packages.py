"""Installs the packages of requirements.txt, and explains why a native one can't be imported."""

import re
from importlib import metadata
from pathlib import Path

from . import tools

NATIVE = re.compile(r"\.(so(\.\d+)*|dylib|pyd|dll)$")
INSTEAD = {
    "pydantic_core": '"pydantic<2", or dataclasses with record.json(TYPE)',
    "rpds": '"jsonschema<4.18" or fastjsonschema',
    "orjson": "json",
    "ujson": "json",
    "msgspec": "dataclasses with record.json(TYPE)",
    "numpy": "math, statistics and array",
    "pandas": "csv, statistics and Windows",
    "lxml": "xml.etree or beautifulsoup4",
    "regex": "re",
    "cryptography": "hashlib and hmac",
}


def install(venv: Path, requirements: Path, target: Path) -> Path:
    """Runs pip if the requirements have changed."""
    wanted = requirement_lines(requirements, set())

    def fill(directory: Path) -> None:
        if wanted:
            tools.say(f"installing {requirements.name}")
            options = ("--no-compile", "--no-warn-conflicts", f"--target={directory}", f"--requirement={requirements}")
            tools.pip_install(venv, f"install {requirements.name}", *options)
            if native := sorted(set(native_modules(directory).values())):
                tools.say(f"note: the native code of {', '.join(native)} is left out: only their Python code can run")
            modules = (file for file in directory.rglob("*.py") if uses_maxsize(file))
            if users := sorted({file.relative_to(directory).parts[0] for file in modules}):
                tools.say(f"note: sys.maxsize is only 2**31 - 1 in a plugin, and is used by {', '.join(users)}")

    return tools.cached(target, tools.digest(tools.PLUGIN_PYTHON, *wanted), fill)


def uses_maxsize(file: Path) -> bool:
    return bool(re.search(rb"sys\.maxsize|from sys import (\([^)]*|.*)\bmaxsize", file.read_bytes()))


def requirement_lines(file: Path, seen: set[Path]) -> list[str]:
    """Returns the lines of a file and of the files that it includes, without comments."""
    if file in seen or not file.is_file():
        return []
    lines = []
    for line in re.sub(r"(?m)(^|\s)#.*", "", file.read_text("utf-8")).splitlines():
        lines += line.split()
        if included := re.match(r"\s*(?:-[rc]|--requirement|--constraint)[ =]*(\S+)", line):
            lines += requirement_lines((file.parent / included[1]).resolve(), seen | {file})
    return lines


def native_modules(directory: Path) -> dict[str, str]:
    """Returns the name and version of the package of each native module."""
    return {
        str(file).partition(".")[0].replace("/", "."): f"{package.name} {package.version}"
        for package in metadata.distributions(path=[str(directory)])
        for file in package.files or []
        if NATIVE.search(file.name)
    }


def advice(directory: Path, missing: list[str]) -> str | None:
    """Returns the remedy if one of the modules that were not found is native."""
    native = native_modules(directory)
    for module in missing:
        if module in native:
            instead = INSTEAD.get(module.partition(".")[0], "a package in pure Python")
            return f"{native[module]} needs native code, which a plugin can't load: use {instead}"
    return None
