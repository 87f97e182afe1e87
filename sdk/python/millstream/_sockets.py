"""Puts the host's TCP connections below the module socket."""

import errno
import math
import socket
import weakref
from collections.abc import Callable
from typing import Any

from ._errors import NotGranted, Stopping, Unavailable, translate
from ._host import host, natural, text
from ._scope import Scope, current

CONNECTIONS_MAX = 16
# These calls block the whole instance, so they end even without a timeout.
CONNECT_SECONDS_MAX = 10
_WRITE_SECONDS_MAX = 60
_READ_BYTES_MAX = 1 << 20
_WAIT_MS_MAX = 2**32 - 1

_open: weakref.WeakSet[Socket] = weakref.WeakSet()
# It brings makefile, and a close that waits for those files.
_Base: Any = socket.socket


class TimedOut(Unavailable, TimeoutError):
    """The server has not answered in time."""


class ConnectionFailed(Unavailable, ConnectionError):
    """There is no connection to the server."""


class Closed(ConnectionFailed):
    """The server has closed the connection."""


class SSLError(OSError):
    """TLS has failed."""


class HandshakeFailed(SSLError, NotGranted):
    """The host has refused the server, or the server the host. That needs an operator."""


_CASES = {
    "Error_TimedOut": TimedOut,
    "Error_Unavailable": ConnectionFailed,
    "Error_Closed": Closed,
    "Error_Tls": HandshakeFailed,
}


class Socket(_Base):  # type: ignore[misc]
    """A client's TCP socket. It has no file descriptor, so the module select can't wait for it."""

    family = socket.AF_INET
    type = socket.SOCK_STREAM

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:
        self._io_refs = 0
        self._closed = False
        self._connection: Any = None
        self._address: tuple[str, int] = ("", 0)
        self._timeout = socket.getdefaulttimeout()
        # The record that has asked the server last, and so waits for its answer.
        self._asker = current.get()
        if family not in (-1, socket.AF_INET, socket.AF_INET6) or type not in (-1, self.type) or fileno is not None:
            raise OSError(errno.EPROTONOSUPPORT, "a plugin has only TCP sockets")

    def connect(self, address: tuple[Any, ...]) -> None:
        if len(_open) >= CONNECTIONS_MAX:
            # The host's error would reject the record.
            raise ConnectionFailed(f"{CONNECTIONS_MAX} connections are open already: make the driver's pool smaller")
        self._address = (text(address[0]), natural("the port", address[1], 16))
        self._connection = self._call(host.tcp.connect, *self._address, self._timeout_ms(CONNECT_SECONDS_MAX))
        _open.add(self)
        Scope.last_socket_failure = None

    def start_tls(self) -> None:
        self._call(self._connected().start_tls, self._timeout_ms(CONNECT_SECONDS_MAX))

    def certificate_hash(self) -> bytes | None:
        """Returns the data of SCRAM's channel binding tls-server-end-point."""
        found = self._connected().channel_binding()
        return None if found is None else bytes(found)

    def read_within(self, size: int, timeout_ms: int) -> bytes | None:
        """Returns None if nothing has arrived, and no bytes if the server has closed the connection."""
        try:
            data = bytes(self._call(self._connected().read, min(size, _READ_BYTES_MAX), timeout_ms))
        except Closed:
            return b""
        if data:
            Scope.last_socket_failure = None
        return data or None

    def recv(self, size: int, flags: int = 0) -> bytes:
        if flags:
            raise OSError(errno.EOPNOTSUPP, "the sockets of a plugin take no flags")
        timeout_ms = _WAIT_MS_MAX if self._timeout is None else self._timeout_ms(0)
        data = self.read_within(size, timeout_ms) if size else b""
        if data is not None:
            return data
        if self._timeout == 0:
            raise BlockingIOError(errno.EAGAIN, "no bytes have arrived")
        Scope.last_socket_failure = f"{self._address[0]}:{self._address[1]} did not answer within {timeout_ms} ms"
        raise TimedOut(Scope.last_socket_failure)

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        view = memoryview(buffer).cast("B")
        data = self.recv(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def send(self, data: Any, flags: int = 0) -> int:
        self._asker = current.get()
        whole = bytes(memoryview(data))
        self._call(self._connected().write, whole, self._timeout_ms(_WRITE_SECONDS_MAX))
        return len(whole)

    def sendall(self, data: Any, flags: int = 0) -> None:
        self.send(data)

    def settimeout(self, seconds: float | None) -> None:
        if seconds is not None and seconds < 0:
            raise ValueError("a timeout can't be negative")
        self._timeout = seconds

    def gettimeout(self) -> float | None:
        return self._timeout

    def setblocking(self, is_blocking: bool) -> None:
        self._timeout = None if is_blocking else 0

    def getblocking(self) -> bool:
        return self._timeout != 0

    def setsockopt(self, *_: object) -> None:
        """The host chooses the options."""

    def getpeername(self) -> tuple[str, int]:
        return self._address

    def getsockname(self) -> tuple[str, int]:
        return ("0.0.0.0", 0)

    def shutdown(self, how: int) -> None:
        if how != socket.SHUT_RDWR:
            raise OSError(errno.EOPNOTSUPP, "a plugin can't close half of a connection")
        self._real_close()

    def _real_close(self) -> None:
        connection, self._connection = self._connection, None
        _open.discard(self)
        if connection is not None:
            connection.__exit__(None, None, None)

    def move_to(self, other: Socket) -> None:
        """Hands the connection over, as `wrap_socket` does."""
        other.__dict__.update(self.__dict__)
        if self._connection is not None:
            _open.add(other)
        self._connection = None
        self.close()

    def _connected(self) -> Any:
        if self._connection is None:
            raise ConnectionFailed("the socket is not connected")
        return self._connection

    def _timeout_ms(self, usual_seconds: float) -> int:
        return min(math.ceil((self._timeout or usual_seconds) * 1000), _WAIT_MS_MAX)

    def _call(self, function: Callable[..., Any], *arguments: object) -> Any:
        try:
            return function(*arguments)
        except Exception as raw:
            error = translate(raw)
            if kind := _CASES.get(type(getattr(raw, "value", None)).__name__):
                error = kind(str(error))
        if isinstance(error, Stopping) and (scope := current.get()):
            scope.is_cut_off = True
        if isinstance(error, Unavailable):
            Scope.last_socket_failure = str(error)
        if isinstance(error, Unavailable | NotGranted) and self._asker:
            self._asker.socket_failure = type(error)(str(error))
        raise error


def getaddrinfo(host: str | bytes, port: str | int | None, *_: object, **__: object) -> list[Any]:
    """Returns the name itself. Grants have names, so the host resolves it when the plugin connects."""
    name = host.decode() if isinstance(host, bytes) else host
    return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (name, int(port or 0)))]
