"""Puts the host's calls in the place of the socket below http.client, and so below urllib, urllib3 and requests."""

import functools
import http.client
import io
import urllib.request
from typing import Any

from . import _calls
from ._errors import NotGranted

_FRAMING = {"connection", "content-length", "keep-alive", "transfer-encoding"}


class CallSocket:
    """Collects one request, and makes the call when the response is read."""

    def __init__(self, origin: str, timeout: object) -> None:
        self._origin = origin
        self._sent = io.BytesIO()
        self.settimeout(timeout)

    def settimeout(self, timeout: object) -> None:
        self._timeout = timeout if isinstance(timeout, int | float) else None

    def sendall(self, data: bytes) -> None:
        self._sent.write(data)

    def close(self) -> None:
        self._sent.close()

    def makefile(self, _mode: str) -> io.BufferedReader:
        head, _, body = self._sent.getvalue().partition(b"\r\n\r\n")
        first, *lines = head.decode("latin-1").split("\r\n")
        method, target, _version = first.split(" ")
        headers = [(name.lower(), value) for name, _, value in (line.partition(": ") for line in lines)]
        if ("transfer-encoding", "chunked") in headers:
            body = _unchunk(body)
        has_body = bool(body) or ("content-length", "0") in headers
        headers = [header for header in headers if header[0] not in _FRAMING and header[0] != "host"]
        url = self._origin + target if target.startswith("/") else target
        number = _calls.start(method, url, headers, body if has_body else None, self._timeout)
        return io.BufferedReader(_Answer(number, method))


class _Answer(io.RawIOBase):
    """The response of a call as HTTP/1.1. As with a socket, the first read waits and raises errors."""

    def __init__(self, number: int, method: str) -> None:
        self._number = number
        self._is_head = method == "HEAD"

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._message.readinto(buffer)

    @functools.cached_property
    def _message(self) -> io.BytesIO:
        response = _calls.wait(self._number)
        lines = [f"HTTP/1.1 {response.status} {http.client.responses.get(response.status, '')}", "connection: close"]
        lines += [f"{name}: {value}" for name, value in response.headers if name not in _FRAMING]
        length = dict(response.headers).get("content-length", 0) if self._is_head else len(response.body)
        lines += [f"content-length: {length}", "", ""]
        return io.BytesIO("\r\n".join(lines).encode() + response.body)


def _unchunk(body: bytes) -> bytes:
    stream = io.BytesIO(body)
    chunks = []
    while size := int(stream.readline(), 16):
        chunks.append(stream.read(size))
        stream.readline()
    return b"".join(chunks)


def connect(connection: Any) -> None:
    """Replaces the method of a connection of http.client or urllib3."""
    if connection._tunnel_host or getattr(connection, "proxy", None):
        raise NotGranted("a plugin can't choose a proxy: set one under calls: in the pipeline")
    scheme = "https" if connection.default_port == http.client.HTTPS_PORT else "http"
    name = f"[{connection.host}]" if ":" in connection.host else connection.host.encode("idna").decode()
    port = "" if connection.port == connection.default_port else f":{connection.port}"
    connection.sock = CallSocket(f"{scheme}://{name}{port}", connection.timeout)
    # The host verifies each certificate.
    connection.is_verified = True


def adapt(module: Any) -> None:
    """Adapts http.client or urllib3.connection. Without the module ssl, they have no HTTPSConnection."""

    def init(self: Any, host: str, port: int | None = None, *, timeout: object = None, **options: object) -> None:
        if options.get("cert_file") or options.get("assert_fingerprint"):
            raise NotGranted("the host speaks TLS for a plugin, without client certificates or pinned ones")
        module.HTTPConnection.__init__(self, host, port, timeout=timeout)

    module.HTTPConnection.connect = connect
    members = {"default_port": http.client.HTTPS_PORT, "__init__": init}
    module.HTTPSConnection = type("HTTPSConnection", (module.HTTPConnection,), members)


class HTTPSHandler(urllib.request.AbstractHTTPHandler):
    """The handler that urllib.request lacks without the module ssl."""

    https_request = urllib.request.AbstractHTTPHandler.do_request_

    def https_open(self, request: urllib.request.Request) -> http.client.HTTPResponse:
        return self.do_open(http.client.HTTPSConnection, request)
