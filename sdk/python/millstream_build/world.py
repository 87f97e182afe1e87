"""Derives the plugin's world from the imports of its code, because the host derives grants and state from it."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from .tools import BuildError, say

INTERFACES = {
    name: f"millstream:{package}/{name}@{version}"
    for package, version, names in [
        ("plugin", "0.2.0", "log config metrics timers producer consumer positions secrets files http"),
        ("plugin", "0.2.0", "run transform-batch"),
        ("state", "0.3.0", "stores"),
        ("directories", "0.4.0", "directories"),
        ("connector", "0.5.0", "identity role progress status shutdown diagnostics"),
        ("schemas", "0.5.0", "schemas"),
        ("tcp", "0.5.0", "tcp"),
        ("calls", "0.6.0", "calls"),
        ("plan", "0.6.0", "description comparison"),
        ("copies", "0.6.0", "tables"),
        ("cleanup", "0.7.0", "cleanup"),
        ("queue", "0.8.0", "queue"),
    ]
    for name in names.split()
}
STATE_TIMERS = "millstream:state/timers@0.3.0"
EXPORTS = {"run", "transform-batch", "diagnostics", "description", "comparison", "tables", "cleanup"}
ALWAYS = {"log", "config", "metrics", "calls"}
# Interfaces that need no grant come with the role, so that more plugins share an engine.
SINK = "run timers consumer identity status shutdown"
NEEDS = {
    "transform": "transform-batch",
    "source": "run timers producer identity status shutdown",
    "sink": SINK + " queue",
    # The host refuses `queue:` for a sink that imports progress.
    "sink_loop": SINK + " progress",
    "producer": "producer",
    "positions": "positions",
    "secrets": "secrets",
    "State": "stores",
    "Table": "stores",
    "timers": "stores timers",
    "Windows": "stores timers",
    "describe": "description",
    "compare": "comparison",
    "check": "diagnostics",
    "stop_warning": "diagnostics",
    "captured": "tables",
    "columns": "tables",
    "refusal": "tables",
    "leftovers": "cleanup",
    "clean_up": "cleanup",
}
# Code that sends requests through the standard library has one of these texts.
CLIENTS = (
    b"http.client",
    b"from http ",
    b"urllib.request",
    b"from urllib ",
    b"urlopen",
    b"robotparser",
    b"xmlrpc",
    b"HTTPHandler",
)
DIALS = re.compile(rb"\b(socket\.socket|create_connection|open_connection)\(")


def may_call(source: bytes) -> bool:
    """Returns true if a module may send requests. A comment can mislead it, which costs only a warning of the host."""
    return bool(
        any(client in source for client in CLIENTS)
        or (b"millstream" in source and re.search(rb"\bhttp\b(?!://)", source))
        or (b"wit_world" in source and re.search(rb"\b(http|calls)\b", source))
    )


def find_dialer(packages: Path) -> str | None:
    """Returns an installed package that opens sockets. Those of an HTTPConnection are replaced by the host's calls."""
    for package in sorted(packages.glob("*")):
        files = [package] if package.suffix == ".py" else package.rglob("*.py")
        source = b"\n".join(file.read_bytes() for file in files)
        if DIALS.search(source) and not re.search(rb"(?m)^class \w+\(.*HTTPConnection\b", source):
            return package.stem
    return None


def has_sockets(names: set[str], packages: Path | None) -> bool:
    is_own = any(DIALS.search(f"{name}(".encode()) for name in names)
    dialer = "the plugin" if is_own else packages and find_dialer(packages)
    if dialer:
        say(
            f"note: {dialer} opens sockets, which need a tcp grant. If that code never runs, "
            'you can add "--no-sockets" to the command in plugin.toml'
        )
    return bool(dialer)


def derive(project: Path, packages: Path | None = None, sockets: bool | None = None) -> str:
    """Returns the WIT text of the project's world. `sockets` is the author's choice, if there is one."""
    needed = set(ALWAYS)
    names = reachable_names(project)
    for name in names:
        match name.split("."):
            case ["millstream", "*"] | ["wit_world", "imports", "*"]:
                raise BuildError(f"replace the import of {name} by names: they decide what the plugin may use")
            case ["millstream", item, *_]:
                needed.update(NEEDS.get(item, "").split())
            case ["wit_world", "imports", item, *_] if item in INTERFACES:
                needed.add(item)
    if ("run" in needed) == ("transform-batch" in needed):
        raise BuildError("plugin.py must import one of transform, sink, sink_loop and source from millstream")
    if {"run", "stores"} <= needed:
        raise BuildError("only a transform can use State, Table, Windows and timers")
    if "run" in needed and (has_sockets(names, packages) if sockets is None else sockets):
        needed.add("tcp")
    interfaces = INTERFACES if "run" in needed else INTERFACES | {"timers": STATE_TIMERS}
    lines = [f"    {'export' if name in EXPORTS else 'import'} {interfaces[name]};\n" for name in sorted(needed)]
    return "package millstream:python;\n\nworld engine {\n" + "".join(lines) + "}\n"


def reachable_names(project: Path) -> set[str]:
    """Returns the dotted names that plugin.py imports, directly or through other modules of the project."""
    if not (project / "plugin.py").is_file():
        raise BuildError("the project has no plugin.py")
    names: set[str] = set()
    files = [Path("plugin.py")]
    for file in files:
        for name in set(imported_names(project, file)) - names:
            names.add(name)
            path = Path(*name.split("."))
            for module in (path, *path.parents[:-1]):
                candidates = (module.with_suffix(".py"), module / "__init__.py")
                files += [found for found in candidates if found not in files and (project / found).is_file()]
    return names


def imported_names(project: Path, file: Path) -> Iterator[str]:
    """Yields the names that a file imports, and the attributes of those that it uses."""
    try:
        nodes = list(ast.walk(ast.parse((project / file).read_bytes(), str(file))))
    except SyntaxError as error:
        raise BuildError(f"{file}:{error.lineno}: {error.msg}") from None
    bound: dict[str, str] = {}
    for node in nodes:
        if isinstance(node, ast.Import):
            for alias in node.names:
                top = alias.name.partition(".")[0]
                bound[alias.asname or top] = alias.name if alias.asname else top
                yield alias.name
        elif isinstance(node, ast.ImportFrom):
            package = file.parts[: -node.level] if node.level else ()
            for alias in node.names:
                name = ".".join(filter(None, (*package, node.module, alias.name)))
                bound[alias.asname or alias.name] = name
                yield name
    for node in nodes:
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in bound:
            yield f"{bound[node.value.id]}.{node.attr}"
