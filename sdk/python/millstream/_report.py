"""Runs in the engine at build time: imports the plugin, and writes its bytecode, its schema or its error."""

import importlib
import logging
import marshal
import sys
from collections.abc import Callable
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

from ._errors import causes
from ._host import host
from ._json import dumps
from ._plugin import Marked
from ._schema import schema

_DIRECTORY = Path("/.millstream/report")
# Python, requests and the SDK import these modules when they first need them.
_LATE_MODULES = ("_strptime", "importlib.resources.readers", "netrc", "zoneinfo")


class NeedsHost(BaseException):
    """The plugin calls the host while it is imported. The rest of it is checked when a host starts it."""


def write(load: Callable[[], Marked], explain: Callable[[BaseException], str], compiled: dict[str, CodeType]) -> None:
    def refuse(*_: object) -> None:
        raise NeedsHost

    logging.disable()
    for interface in vars(host).values():
        for name, item in vars(interface).items():
            if isinstance(item, FunctionType) and item.__module__ == interface.__name__:
                setattr(interface, name, refuse)

    report: dict[str, Any] = {}
    try:
        report["schema"] = schema(load().config_type or Any)
    except NeedsHost:
        print("note: plugin.py calls the host while it is imported, so it was checked only in part", file=sys.stderr)
    except BaseException as error:
        report["error"] = explain(error)
        report["missing"] = missing = []
        for cause in causes(error):
            if isinstance(cause, ImportError):
                missing += [cause.name, f"{cause.name}.{getattr(cause, 'name_from', '')}"]
        if isinstance(error, ModuleNotFoundError) and str(error.name).split(".")[0] not in sys.stdlib_module_names:
            report["error"] += ": is its package in requirements.txt?"
    for name in _LATE_MODULES:
        importlib.import_module(name)
    for name, code in compiled.items():
        (_DIRECTORY / name).write_bytes(marshal.dumps(code))
    (_DIRECTORY / "report.json").write_bytes(dumps(report))
