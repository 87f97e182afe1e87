"""An HTTP service on a free loopback port. It keeps connections, and is a proxy to loopback, too."""

import asyncio
import contextlib
import json
import threading
import time
from dataclasses import dataclass


@dataclass
class Request:
    method: str
    target: str
    headers: dict[str, str]
    body: bytes
    at: float
    writer: asyncio.StreamWriter

    def reply(self, value, status=200, head=""):
        body = json.dumps(value).encode()
        head = f"HTTP/1.1 {status} X\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n{head}\r\n"
        self.writer.write(head.encode() + body)


class Service:
    """`answer` is a coroutine function that gets each request."""

    def __init__(self, answer, tls=None):
        self.answer = answer
        self.requests = []
        self.connections = self.busy = self.busy_max = 0
        self.tasks = set()
        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", 0, backlog=2048, ssl=tls))
        self.url = f"http{'s' if tls else ''}://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def serve(self, reader, writer):
        self.connections += 1
        self.tasks.add(asyncio.current_task())
        with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
                body = await reader.readexactly(int(headers.get("content-length", 0)))
                request = Request(*first.split()[:2], headers, body, time.monotonic(), writer)
                self.requests.append(request)
                if request.method == "CONNECT":
                    behind = await asyncio.open_connection("127.0.0.1", request.target.rpartition(":")[2])
                    writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
                    await asyncio.gather(copy(reader, behind[1]), copy(behind[0], writer))
                    return
                self.busy += 1
                self.busy_max = max(self.busy_max, self.busy)
                try:
                    await self.answer(request)
                finally:
                    self.busy -= 1


async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()
