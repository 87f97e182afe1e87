"""An awaitable HTTP client. The host keeps the connections, and applies the pipeline's `calls:` settings."""

import asyncio
import codecs
import contextlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypedDict
from urllib.parse import quote, urlencode

from . import _calls
from ._errors import Reject
from ._json import dumps, loads
from ._record import UNSET, Data, to_bytes

if TYPE_CHECKING:
    from typing import Unpack


class StatusError(Reject):
    """A response has a status other than 2xx."""


class _Headers(dict[str, str]):
    def __getitem__(self, name: str) -> str:
        return super().__getitem__(name.lower())

    def __contains__(self, name: object) -> bool:
        return super().__contains__(str(name).lower())

    def get(self, name: str, default: Any = None) -> Any:
        return super().get(name.lower(), default)


@dataclass
class Response:
    """A response. The names of its headers are in lower case, and are found in any case."""

    status_code: int
    content: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def ok(self) -> bool:
        return 200 <= self.status_code < 300

    @property
    def text(self) -> str:
        """The content, decoded by the charset of Content-Type, or else as UTF-8."""
        for encoding in self._encodings():
            with contextlib.suppress(UnicodeError, LookupError):
                return self.content.decode(encoding)
        return self.content.decode()

    def _encodings(self) -> list[str]:
        declared = re.search(r'(?i);\s*charset\s*=\s*"?([\w.:-]+)', self.headers.get("content-type", ""))
        try:
            name = codecs.lookup(declared[1]).name if declared else "utf-8"
        except LookupError:
            name = "utf-8"
        # Many servers declare these whatever they send, and real text in them is hardly ever valid UTF-8.
        return ["utf-8", "cp1252", "latin-1"] if name in ("iso8859-1", "ascii", "cp1252") else [name]

    def json(self) -> Any:
        return loads(self.content if self._encodings() == ["utf-8"] else self.text.encode())

    def raise_for_status(self) -> Response:
        if not self.ok:
            raise StatusError(f"the service has answered with the status {self.status_code}")
        return self


class Options(TypedDict, total=False):
    """The keyword arguments of `request`."""

    params: Mapping[str, object]
    headers: Mapping[str, str]
    content: Data
    json: object
    timeout: float


async def request(
    method: str,
    url: str,
    *,
    params: Mapping[str, object] | None = None,
    headers: Mapping[str, str] | None = None,
    content: Data = None,
    json: object = UNSET,
    timeout: float | None = None,
) -> Response:
    """Sends a request, and follows no redirect. `timeout` is in seconds, for each attempt. `params` leaves None out.

    Raises `Unavailable` when the host's attempts are used up, and `NotGranted` or `Invalid`.
    """
    url = quote(url.partition("#")[0], safe="!$%&'()*+,/:;=?@[]~")
    if params and (query := urlencode({name: item for name, item in params.items() if item is not None}, doseq=True)):
        url += ("&" if "?" in url else "?") + query
    lines = {name.lower(): value for name, value in headers.items()} if headers else {}
    for name, value in lines.items():
        if not isinstance(value, str):
            raise TypeError(f"header {name} must be str, not {type(value).__name__}")
    if json is not UNSET:
        if content is not None:
            raise TypeError("pass either content or json")
        content = dumps(json)
        lines.setdefault("content-type", "application/json")

    outcome = asyncio.get_running_loop().create_future()
    number = _calls.start(method.upper(), url, list(lines.items()), to_bytes("content", content), timeout)
    _calls.waiting[number] = lambda answer: None if outcome.cancelled() else outcome.set_result(answer)
    try:
        response = _calls.response(await outcome)
    finally:
        _calls.waiting.pop(number, None)
    joined: dict[str, str] = {}
    for name, value in response.headers:
        joined[name] = f"{joined[name]}, {value}" if name in joined else value
    return Response(response.status, response.body, _Headers(joined))


async def get(url: str, **options: Unpack[Options]) -> Response:
    return await request("GET", url, **options)


async def post(url: str, **options: Unpack[Options]) -> Response:
    return await request("POST", url, **options)


async def put(url: str, **options: Unpack[Options]) -> Response:
    return await request("PUT", url, **options)


async def patch(url: str, **options: Unpack[Options]) -> Response:
    return await request("PATCH", url, **options)


async def delete(url: str, **options: Unpack[Options]) -> Response:
    return await request("DELETE", url, **options)
