"""A sink that appends the value of each record to a list in Redis, at least once."""

import json

from componentize_py_types import Err
from wit_world import exports
from wit_world.exports.diagnostics import Finding, Level
from wit_world.exports.run import RunError_Retry, RunError_Stop
from wit_world.imports import consumer, status, tcp

TIMEOUT_MS = 10_000
POLL_MS = 1000
POLL_RECORDS_MAX = 500
# The answers that this plugin gets are one short line.
LINE_BYTES_MAX = 4096


class RedisError(Exception):
    """Redis has refused a command, or has not answered."""


class Redis:
    """A connection. The host encrypts it if the grant begins with `tls://`."""

    def __init__(self) -> None:
        self.connection = tcp.connect(Run.host, Run.port, TIMEOUT_MS)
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
                raise RedisError("the server does not answer like Redis")
            line += more
        answer = line[1:-2].decode(errors="replace")
        if line.startswith(b"-"):
            raise RedisError(answer)
        return answer


class Run(exports.Run):
    host: str
    port: int
    key: bytes

    def init(self, config: str) -> None:
        settings = json.loads(config) or {}
        host, port, key = settings.get("host"), settings.get("port"), settings.get("list")
        if not (isinstance(host, str) and isinstance(port, int) and 0 < port < 65536 and isinstance(key, str)):
            raise Err("`host` and `list` must be texts, and `port` a number from 1 to 65535")
        # The instance of this class is not the one that `run` is called on.
        Run.host, Run.port, Run.key = host, port, key.encode()

    def run(self) -> None:
        try:
            redis = Redis()
            while True:
                push(redis)
        except RedisError as error:
            raise Err(RunError_Retry(str(error))) from error
        except Err as error:
            if isinstance(error.value, (consumer.Error_Stopping, tcp.Error_Stopping)):
                return
            if isinstance(error.value, (tcp.Error_NotGranted, tcp.Error_Invalid)):
                raise Err(RunError_Stop(error.value.value)) from error
            raise Err(RunError_Retry(error.value.value)) from error


def push(redis: Redis) -> None:
    """Appends the records of one poll, and commits them when Redis has answered."""
    messages = consumer.poll(POLL_RECORDS_MAX, POLL_MS)
    if messages:
        length = redis.call(b"RPUSH", Run.key, *(message.value or b"" for message in messages))
        status.set("connected", [status.Figure("length", float(length), status.Unit.COUNT)])
    consumer.commit()


class Diagnostics(exports.Diagnostics):
    def check(self) -> list[Finding] | None:
        """Runs for `millstream validate --connect`."""
        try:
            kind = Redis().call(b"TYPE", Run.key)
        except RedisError as error:
            return [Finding(Level.ERROR, str(error))]
        except Err as error:
            return [Finding(Level.ERROR, getattr(error.value, "value", "Redis did not answer in time"))]
        if kind not in ("list", "none"):
            return [Finding(Level.ERROR, f"the key is a {kind}: name another `list`")]
        return [Finding(Level.OK, "Redis answers")]

    def stop_warning(self) -> str | None:
        return None
