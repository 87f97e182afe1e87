"""The connections of asyncio, such as those of `open_connection`."""

import asyncio
from collections.abc import Callable
from typing import Any

from ._loop import Loop
from ._sockets import Socket
from ._tls import SSLSocket

_READ_BYTES = 1 << 16


class Transport(asyncio.Transport):
    """Writes at once, and reads when the loop gives it a turn."""

    def __init__(self, loop: Loop, socket: Socket, protocol: Any) -> None:
        super().__init__({"socket": socket, "peername": socket.getpeername(), "sockname": socket.getsockname()})
        self._loop = loop
        self._socket = socket
        self._protocol = protocol
        self._is_reading = True
        loop.streams.append(self)

    def is_awaited(self) -> bool:
        # Each empty read takes a turn, so the idle connections of a pool get none.
        reader = getattr(self._protocol, "_stream_reader", None)
        return self._is_reading and (reader is None or reader._waiter is not None)

    def read_within(self, timeout_ms: int) -> bool:
        """Returns true if the protocol has news."""
        try:
            data = self._socket.read_within(_READ_BYTES, timeout_ms)
        except OSError as error:
            self._end(error)
            return True
        if data:
            self._loop.call_soon(self._protocol.data_received, data)
        elif data is not None:
            self._loop.call_soon(self._protocol.eof_received)
            self.close()
        return data is not None

    def write(self, data: Any) -> None:
        try:
            self._socket.send(data)
        except OSError as error:
            self._end(error)

    def get_write_buffer_size(self) -> int:
        return 0

    def can_write_eof(self) -> bool:
        return False

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True

    def is_closing(self) -> bool:
        return self not in self._loop.streams

    def close(self) -> None:
        self._end(None)

    abort = close

    def _end(self, error: OSError | None) -> None:
        if not self.is_closing():
            self._loop.streams.remove(self)
            self._socket.close()
            self._loop.call_soon(self._protocol.connection_lost, error)


async def create_connection(
    loop: Loop, protocol_factory: Callable[[], Any], host: str, port: int | str, *, ssl: object = None, **_: object
) -> tuple[Transport, Any]:
    socket = SSLSocket() if ssl else Socket()
    try:
        socket.connect((host, int(port)))
    except BaseException:
        socket.close()
        raise
    protocol = protocol_factory()
    transport = Transport(loop, socket, protocol)
    protocol.connection_made(transport)
    return transport, protocol
