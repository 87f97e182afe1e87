"""Runs a plugin under pytest, with a host in memory. It needs no build."""

import contextlib
import http.client
import importlib
import os
import warnings
from collections.abc import Callable, Iterator, Mapping
from types import SimpleNamespace
from typing import Any
from unittest import mock

from . import _http_client, _loop, _memory, _run, _scope
from ._errors import NotGranted, Stopping
from ._host import host
from ._json import dumps, loads
from ._memory import Outcome, Request
from ._plugin import Marked
from ._record import Data, Record
from ._transform import Batch
from ._types import Duration, milliseconds
from .http import Response

__all__ = ["Harness", "Outcome", "Request", "Response"]

# 2035-01-01T00:00:00Z, as in `millstream test`.
_START_MS = 2_051_222_400_000


class Harness:
    """An instance of a plugin, with the state of one partition. Its clock moves only when it sleeps or is advanced.

    `http` answers the requests of all clients. The values of `tables` are JSON, unless they are bytes.
    """

    def __init__(
        self,
        plugin: Callable[..., Any],
        config: object = None,
        *,
        http: Callable[[Request], Response] | None = None,
        secrets: Mapping[str, str] | None = None,
        tables: Mapping[str, Mapping[str, object]] | None = None,
        position: bytes | None = None,
    ) -> None:
        self.position = position
        """The position that a source has saved."""
        self.metrics: dict[str, float] = {}
        """The sums of counters and histograms, and the values of gauges."""
        self.outcome = Outcome()
        """The outcome of the last run, also if it has raised Retry or Stop."""
        self._slept = 0.0
        self._service = http
        self._secrets = secrets or {}
        self._stores = _memory.Stores(self._now)
        self._timers = _memory.Timers()
        for name, rows in (tables or {}).items():
            for key, row in rows.items():
                self._stores.write(name, [(key.encode(), row if isinstance(row, bytes) else dumps(row), None)])
        self.upgrade(plugin, config)

    def upgrade(self, plugin: Callable[..., Any], config: object = None) -> None:
        """Continues with another version or configuration, and the same state."""
        marked = Marked(plugin)
        with self._hosted():
            self._function = marked.start(loads(dumps(config)))
        self._plugin = marked

    def run(self, *inputs: Record | Data, stop_after: int | None = None, attempt: int = 1) -> Outcome:
        """Runs a transform for one batch, or a source or sink until it ends or has written `stop_after` records.

        The event time is the latest timestamp so far. Its timers fire after the batch, and the index of a rejected
        timer is negative. A function with `@sink` gets each record in this `attempt`, and its first Retry is raised.
        """
        records = _numbered([record if isinstance(record, Record) else Record(record) for record in inputs])
        self.outcome = Outcome()
        if self._plugin.role != "transform":
            with self._hosted(_memory.Topics(records, self.outcome, stop_after), attempt):
                _run.run(self._plugin, self._function)
        elif records:
            self.outcome.rejected.update(self._transform(records))
            self._move_event_time(max(record.timestamp for record in records))
        return self.outcome

    def advance_event_time(self, to: int) -> Outcome:
        """Fires timers of the event time, and so closes windows."""
        self.outcome = Outcome()
        self._move_event_time(to)
        return self.outcome

    def advance_clock(self, by: Duration) -> Outcome:
        """Fires timers of the wall clock, and ends lifetimes."""
        self.outcome = Outcome()
        self._slept += milliseconds(by) / 1000
        self._fire("wall", self._now())
        return self.outcome

    def state(self, store: str) -> dict[str, Any]:
        """Returns the entries of a store. A value that is not JSON stays bytes."""
        entries = {entry.key.decode(errors="backslashreplace"): entry.value.bytes for entry in self._stores.scan(store)}
        for key, data in entries.items():
            with contextlib.suppress(ValueError):
                entries[key] = loads(data)
        return entries

    def _now(self) -> int:
        return _START_MS + round(self._slept * 1000)

    def _move_event_time(self, to: int) -> None:
        self._timers.time = max(self._timers.time or 0, to)
        self._fire("event", self._timers.time)

    def _fire(self, clock: str, now: int) -> None:
        while due := self._timers.take_due(clock, now):
            for _, reason in self._transform(_numbered(due)):
                self.outcome.rejected[min([0, *self.outcome.rejected]) - 1] = reason

    def _transform(self, records: list[Record]) -> list[tuple[int, str]]:
        roll_back = self._stores.checkpoint()
        timers = self._timers.pending
        try:
            with self._hosted():
                batch = Batch(self._plugin, self._function, records)
        except BaseException:
            roll_back()
            self._timers.pending = timers
            raise
        self.outcome.outputs += _memory.unpack_outputs(b"".join(batch.outputs), records)
        return batch.rejected

    def _secret(self, name: str) -> Any:
        if name not in self._secrets:
            raise NotGranted(f"the test has no secret {name!r}: pass secrets= to Harness")
        secret = self._secrets[name]
        return contextlib.nullcontext(SimpleNamespace(reveal=secret.encode, reference=lambda: secret))

    def _add(self, name: str, value: float) -> None:
        self.metrics[name] = self.metrics.get(name, 0) + value

    @contextlib.contextmanager
    def _hosted(self, topics: _memory.Topics | None = None, attempt: int = 1) -> Iterator[None]:
        def sleep(seconds: float) -> None:
            if topics and topics.stopping():
                raise Stopping
            self._slept += seconds

        calls = _memory.Calls(self._service)
        queue = _memory.Queue(topics, calls, attempt) if topics else None
        interfaces: dict[str, object] = {
            "stores": self._stores,
            "timers": self._timers,
            "calls": calls,
            "secrets": SimpleNamespace(get=self._secret),
            "metrics": SimpleNamespace(counter=self._add, histogram=self._add, gauge=self.metrics.__setitem__),
            "positions": SimpleNamespace(load=lambda: self.position, save=lambda to: setattr(self, "position", to)),
        }
        if topics:
            interfaces |= dict.fromkeys(("consumer", "producer", "timers"), topics)
            interfaces["queue"] = queue
        patches: list[Any] = [
            warnings.catch_warnings(),
            mock.patch.dict(vars(host), interfaces),
            mock.patch.dict(os.environ, no_proxy="*"),
            mock.patch.multiple(
                "time", sleep=sleep, time=lambda: self._now() / 1000, time_ns=lambda: self._now() * 1_000_000
            ),
            mock.patch.object(_loop.Loop, "time", lambda _: self._slept),
            mock.patch("asyncio.events.new_event_loop", _loop.Loop),
        ]
        clients: list[Any] = [http.client]
        with contextlib.suppress(ImportError):
            clients.append(importlib.import_module("urllib3.connection"))
        for client in clients:
            for connection in (client.HTTPConnection, client.HTTPSConnection):
                patches.append(mock.patch.object(connection, "connect", _http_client.connect))
        with contextlib.ExitStack() as stack:
            for patch in patches:
                stack.enter_context(patch)
            _scope.catch_forgotten_awaits()
            yield
        if queue and queue.retried:
            raise queue.retried


def _numbered(records: list[Record]) -> list[Record]:
    return [
        record._replace(offset=index, topic=record.topic or "input", route=None) for index, record in enumerate(records)
    ]
