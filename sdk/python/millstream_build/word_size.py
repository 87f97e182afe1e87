"""Finds code whose result differs in a plugin, because its CPython has 32 bits and no locales.

`sys.maxsize` can't be raised: correct code passes it to functions in C, such as `islice`, which would then fail.
"""

import ast
import re
from collections.abc import Iterator

_NAMES = {
    "sys.maxsize": "sys.maxsize is 2**31 - 1 in a plugin, below a timestamp in milliseconds: use math.inf or 2**63 - 1",
    "sys.hash_info": "sys.hash_info describes hashes of 32 bits in a plugin",
    "locale.setlocale": "numbers, sorting, %c, %x and %X keep the rules of the locale C in a plugin, even in English",
}
_HASH = "hash() has 32 bits in a plugin, and may change with the next build: use zlib.crc32 or hashlib"
_LONG = "a native long or pointer has 4 bytes in a plugin: use the format q or Q for 8 bytes"
_WORDS = {
    **{rf"\b{name.partition('.')[2]}\b(?!=)": text for name, text in _NAMES.items()},
    r"(?<![.\w])hash\(": _HASH,
    r"""(pack\w*|Struct|calcsize|array)\(["'][@\w ?]*[lLnNP]""": _LONG,
}


def warnings(file: str, source: bytes) -> list[str]:
    try:
        tree = ast.parse(source)
        found = set(_find(tree, _imports(tree)))
    except SyntaxError, ValueError, RecursionError:
        # The plugin's Python may know syntax that this one lacks.
        lines = enumerate(source.decode(errors="replace").splitlines(), 1)
        found = {(number, text) for number, line in lines for words, text in _WORDS.items() if re.search(words, line)}
    return [f"{file}:{line}: {text}" for line, text in sorted(found)]


def _imports(tree: ast.AST) -> dict[str, str]:
    """Returns the dotted name for each imported one."""
    bound = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            bound.update({alias.asname or alias.name: prefix + alias.name for alias in node.names})
            if prefix == "sys." and node.names[0].name == "*":
                bound["maxsize"] = "sys.maxsize"
    return bound


def _dotted(node: ast.AST, bound: dict[str, str]) -> str:
    match node:
        case ast.Name(name):
            return bound.get(name, name)
        case ast.Attribute(owner, name) | ast.Call(ast.Name("getattr"), [owner, ast.Constant(str(name)), *_]):
            return f"{_dotted(owner, bound)}.{name}"
    return ""


def _find(node: ast.AST, bound: dict[str, str]) -> Iterator[tuple[int, str]]:
    match node:
        case ast.FunctionDef(name="__hash__"):
            # Only dicts and sets see its result.
            return
        case ast.expr() if _dotted(node, bound) in _NAMES:
            yield node.lineno, _NAMES[_dotted(node, bound)]
        case ast.Call(function) if _dotted(function, bound) == "hash":
            yield node.lineno, _HASH
        case ast.Call(function, [ast.Constant(str(layout)), *_]):
            if _dotted(function, bound).startswith(("struct.", "array.")) and re.match("[^<>=!]*[lLnNP]", layout):
                yield node.lineno, _LONG
    for child in ast.iter_child_nodes(node):
        yield from _find(child, bound)
