"""Derives the JSON Schema of a configuration from its type, so that editors complete it."""

import ast
import inspect
import sys
from decimal import Decimal
from itertools import pairwise
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin

from ._types import PARSERS, choices, fields

_TYPES = {
    **dict.fromkeys((str, *PARSERS), "string"),
    Decimal: ["string", "number"],
    int: "integer",
    float: "number",
    bool: "boolean",
    NoneType: "null",
    tuple: "array",
}


def schema(kind: Any, outer: tuple[Any, ...] = ()) -> dict[str, Any]:
    if kind in outer:
        return {}
    if (known := fields(kind)) is not None:
        properties = {name: schema(hint, (*outer, kind)) for name, (hint, _) in known.items()}
        for name, text in _docstrings(kind).items():
            properties.get(name, {})["description"] = text
        required = [name for name, (_, is_required) in known.items() if is_required]
        return {"type": "object", "properties": properties, "required": required, "additionalProperties": False}
    if allowed := choices(kind):
        return {"enum": list(allowed)}
    origin = get_origin(kind) or kind
    inner = [schema(argument, outer) for argument in get_args(kind)] or [{}]
    if origin in (Union, UnionType):
        return {"anyOf": inner}
    if origin in (list, set, frozenset):
        return {"type": "array", "items": inner[0]}
    if origin is dict:
        return {"type": "object", "additionalProperties": inner[-1]}
    return {"type": _TYPES[origin]} if origin in _TYPES else {}


def _docstrings(kind: type) -> dict[str, str]:
    """Returns the texts that stand below the fields of a class."""
    spec = sys.modules[kind.__module__].__spec__
    try:
        with open(str(spec and spec.origin), "rb") as file:
            module = ast.parse(file.read())
    except OSError:
        return {}
    texts = {}
    for node in ast.walk(module):
        if isinstance(node, ast.ClassDef) and node.name == kind.__name__:
            for pair in pairwise(node.body):
                match pair:
                    case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                        texts[name] = inspect.cleandoc(text)
    return texts
