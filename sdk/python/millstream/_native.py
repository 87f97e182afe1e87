"""Puts the fast paths of native/speedups.c in front of functions. Only an engine has them."""

import sys
from collections.abc import Callable
from typing import Any


def with_fast_path[F: Callable[..., Any]](helper: object = None) -> Callable[[F], F]:
    """The fast path has the function's name and results, and calls it for all errors and rare cases."""
    module = sys.modules.get("_millstream")
    return lambda function: module.bind(function.__name__, (function, helper)) if module else function
