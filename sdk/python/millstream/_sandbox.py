"""Fits the standard library to the sandbox: it works through the host, or raises an error that says why it can't."""

import asyncio
import http.client
import importlib.machinery
import locale
import logging
import math
import os
import random
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from types import ModuleType
from typing import Any, NoReturn

from . import _http_client, _loop, _scope, _strftime
from ._host import call, host, natural, text

PROJECT = "/.millstream/plugin"
_NO_SOCKETS = (
    'a plugin has no sockets, except for the TCP connections of a source or sink: if this is one, add "--sockets" to '
    "the command in plugin.toml. For HTTP, use requests, urllib or millstream.http"
)
# With a module ssl, these packages would do TLS by themselves. Their requests go to the host, which does it.
_HTTP_CLIENTS = ("urllib3", "requests", "botocore")
_MISSING = {
    "_ssl": "a plugin without sockets has no ssl: the host speaks TLS for requests, urllib and millstream.http",
    "_ctypes": "a plugin has no module ctypes: it can't load native code",
    "_multiprocessing": "a plugin has no processes: raise parallelism in the pipeline",
}


def install() -> None:
    random.seed()
    os.environ["PYTHONTZPATH"] = "/.millstream/zoneinfo"
    _scope.catch_forgotten_awaits()
    logging.basicConfig(level=logging.INFO, format="%(message)s", handlers=[_LogHandler()])
    _http_client.adapt(http.client)
    _watch_imports()

    replacements: list[tuple[object, str, object]] = [
        # Like built-in functions, they must not become methods in `logging.Formatter.converter = time.gmtime`.
        (time, "gmtime", staticmethod(_strftime.gmtime)),
        (time, "strftime", staticmethod(_strftime.strftime)),
        (locale, "_setlocale", _set_locale),
        (urllib.request, "HTTPSHandler", _http_client.HTTPSHandler),
        (asyncio, "new_event_loop", _loop.Loop),
        (asyncio.events, "new_event_loop", _loop.Loop),
        (socket.socket, "__init__", _refusal(OSError, _NO_SOCKETS)),
        (_loop.Loop, "getaddrinfo", _refusal(OSError, _NO_SOCKETS)),
        (
            threading.Thread,
            "start",
            _refusal(RuntimeError, "a plugin has no threads: use async def and millstream.http"),
        ),
        (subprocess.Popen, "__init__", _refusal(OSError, "a plugin can't start processes")),
    ]
    for name in ("getaddrinfo", "getnameinfo", "gethostbyname", "gethostbyname_ex", "gethostbyaddr"):
        replacements.append((socket, name, _refusal(OSError, _NO_SOCKETS)))
    if "wit_world.exports.run" in sys.modules:
        replacements.append((time, "sleep", _sleep))
    for owner, name, replacement in replacements:
        setattr(owner, name, replacement)
    if "tcp" in vars(host):
        _install_sockets()


def _install_sockets() -> None:
    from . import _sockets, _streams, _tls

    sys.modules["ssl"] = _tls
    vars(socket).update(socket=_sockets.Socket, getaddrinfo=_sockets.getaddrinfo, gethostbyname=str)
    _loop.Loop.create_connection = _streams.create_connection  # type: ignore[assignment]


_plain_sleep = time.sleep
_plain_set_locale = vars(locale)["_setlocale"]


def _set_locale(category: int, name: str | None = None) -> Any:
    """The engine's C library would accept any name, and go on with the rules of C.

    English has the same names of months and days, which is the usual reason to ask for it. The build names the rest.
    """
    others = set((name or "").split(";")) - {"", "C", "POSIX", "C.UTF-8", "C.utf8"}
    if any(other.partition("_")[0] != "en" for other in others):
        raise locale.Error(f"unsupported locale setting: a plugin has only the locale C, not {name}")
    return _plain_set_locale(category, name)


def _sleep(seconds: float) -> None:
    """Waits in a source or sink, so that the host writes its messages and can stop it."""
    if _scope.current.get() is None:
        _plain_sleep(seconds)
    else:
        call(host.timers.sleep, natural("the time to sleep", math.ceil(seconds * 1000)))


def _refusal(kind: type[Exception], reason: str) -> Callable[..., NoReturn]:
    def refuse(*_: object, **__: object) -> NoReturn:
        raise kind(reason)

    return refuse


class _LogHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        # The contract's levels are trace, debug, info, warn and error.
        host.log.log(host.log.Level(min(record.levelno // 10, 4)), text(self.format(record)))


class _MissingModules:
    def find_spec(self, name: str, *_: object, **__: object) -> None:
        if name in _MISSING:
            raise ModuleNotFoundError(_MISSING[name], name=name)


def _watch_imports() -> None:
    loader: Any = importlib.machinery.SourceFileLoader
    execute = loader.exec_module

    def exec_module(self: Any, module: ModuleType) -> None:
        # The project's data files are below /, and its code looks for them beside itself.
        module.__file__ = self.path.removeprefix(PROJECT)
        is_hidden = module.__name__.partition(".")[0] in _HTTP_CLIENTS
        ssl = sys.modules.pop("ssl", None) if is_hidden else None
        try:
            execute(self, module)
        finally:
            if ssl:
                sys.modules["ssl"] = ssl
        if module.__name__ == "urllib3.connection":
            _http_client.adapt(module)
        elif module.__name__ == "scramp.core" and "tcp" in vars(host):
            sys.modules["ssl"].adapt_scramp(module)

    loader.exec_module = exec_module
    sys.meta_path.append(_MissingModules())
