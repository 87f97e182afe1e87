"""Reaches the interfaces of the contract: the engine's bindings, or those of a test."""

import sys
from collections.abc import Callable
from typing import Any

from ._errors import Stop, translate


class Host:
    """Has an attribute for each interface that the plugin imports."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        if sys.platform != "wasi":
            raise Stop(f"there is no host with {name} here: run the plugin with millstream.testing")
        raise Stop(f"the plugin was built without {name}: import what it uses from millstream in plugin.py")


host = Host()


def call(function: Callable[..., Any], *arguments: object) -> Any:
    """Calls a function of the host, and raises its error as an exception of the SDK."""
    try:
        return function(*arguments)
    except Exception as error:
        raise translate(error) from None


def natural(name: str, number: int, bits: int = 63) -> int:
    """Checks a number for the host: the bindings crash at one that does not fit."""
    if not isinstance(number, int) or not 0 <= number < 1 << bits:
        raise ValueError(f"{name} must be an int from 0 to 2**{bits} - 1, not {number!r}")
    return number


def text(value: object) -> str:
    """Returns a text that the bindings can encode."""
    return str(value).encode(errors="replace").decode()
