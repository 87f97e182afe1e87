"""A sink that appends the value of each record to a list in Redis, at least once."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from millstream import Retry, check, consumer, sink_loop
from wit_world.imports import status, tcp

TIMEOUT_MS = 10_000
# The answers that this plugin gets are one short line.
LINE_BYTES_MAX = 4096


@dataclass
class Config:
    host: str
    port: int
    list: str
    """The key of the list."""

    def __post_init__(self) -> None:
        if not 0 < self.port < 65536:
            raise ValueError("`port` must be a number from 1 to 65535")


class Redis:
    """A connection. The host encrypts it if the grant begins with `tls://`."""

    def __init__(self, config: Config) -> None:
        self.connection = tcp.connect(config.host, config.port, TIMEOUT_MS)
        if self.connection.requires_tls():
            self.connection.start_tls(TIMEOUT_MS)

    def call(self, *words: bytes) -> str:
        """Sends a command, and returns its answer."""
        command = b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
        self.connection.write(command, TIMEOUT_MS)
        line = b""
        while not line.endswith(b"\r\n"):
            more = self.connection.read(LINE_BYTES_MAX, TIMEOUT_MS)
            if not more or len(line) > LINE_BYTES_MAX:
                raise Retry("the server does not answer like Redis")
            line += more
        answer = line[1:-2].decode(errors="replace")
        if line.startswith(b"-"):
            raise Retry(answer)
        return answer


@sink_loop
def push(config: Config) -> None:
    """A poll is committed when Redis has answered. After an error of the network, the host runs this again."""
    redis = Redis(config)
    for records in consumer.batches():
        length = redis.call(b"RPUSH", config.list.encode(), *(record.value or b"" for record in records))
        status.set("connected", [status.Figure("length", float(length), status.Unit.COUNT)])


@check
def has_list(config: Config) -> Iterator[tuple[Literal["ok", "error"], str]]:
    """Runs for `millstream validate --connect`, which also shows an exception."""
    kind = Redis(config).call(b"TYPE", config.list.encode())
    if kind in ("list", "none"):
        yield "ok", "Redis answers"
    else:
        yield "error", f"the key is a {kind}: name another `list`"
