"""The stand-ins for socket, ssl and the connections of asyncio, with a host that echoes."""

import asyncio
import importlib.machinery
import importlib.util
import socket
import sys

import pytest
from millstream import NotGranted, Record, Reject, Retry, _loop, _sandbox, _sockets, _streams, _tls, producer, sink
from millstream._errors import Restart
from millstream._host import host
from millstream._scope import Scope
from millstream.testing import Harness


class Echo:
    """Returns what was written. The text `bye` closes the connection."""

    def __init__(self, *_):
        self.arrived = b""
        self.is_open = True
        self.has_tls = False

    connect = classmethod(lambda cls, *_: cls())

    def write(self, data, _timeout_ms):
        self.arrived += data

    def read(self, size, _timeout_ms):
        if self.arrived == b"bye":
            raise _sockets.Closed("the server has closed the connection")
        data, self.arrived = self.arrived[:size], self.arrived[size:]
        return data

    def start_tls(self, _timeout_ms):
        self.has_tls = True

    def __exit__(self, *_):
        self.is_open = False


@pytest.fixture(autouse=True)
def sockets(monkeypatch):
    monkeypatch.setitem(vars(host), "tcp", Echo)
    monkeypatch.setattr(Scope, "last_socket_failure", None)
    monkeypatch.setattr(socket, "socket", _sockets.Socket)
    monkeypatch.setattr(socket, "getaddrinfo", _sockets.getaddrinfo)
    monkeypatch.setattr(_loop.Loop, "create_connection", _streams.create_connection)


def connect():
    return socket.create_connection(("db.invalid", 1))


def test_a_file_keeps_its_connection_open():
    with connect() as client:
        raw = client._connection
        client.sendall(b"a\nb\n")
        file = client.makefile("rb")
    assert (file.readline(), raw.is_open) == (b"a\n", True)
    file.close()
    assert not raw.is_open


@pytest.mark.parametrize(("timeout", "error"), [(0, BlockingIOError), (0.1, socket.timeout)])
def test_a_read_ends_with_its_timeout(timeout, error):
    with connect() as client, pytest.raises(error):
        client.settimeout(timeout)
        client.recv(1)


def test_tls_takes_the_connection_over_and_ignores_no_authority():
    with connect() as plain:
        wrapped = _tls.create_default_context().wrap_socket(plain, server_hostname="db.invalid")
    with wrapped:
        assert wrapped._connection.has_tls and wrapped._connection.is_open
    with pytest.raises(NotGranted, match="sslrootcert"):
        _tls.create_default_context(cafile="own.crt")


@sink
def ask(record):
    with connect() as client:
        client.sendall(record.value)
        client.recv(9)
    raise (Reject if record.key else ValueError)("the driver's own error")


def test_only_a_failed_connection_turns_a_rejection_into_a_retry():
    assert list(Harness(ask).run(Record("bye", key="on purpose"), "no").rejected) == [0, 1]
    with pytest.raises(Retry, match="has closed the connection: ValueError"):
        Harness(ask).run("bye")


def test_a_connection_that_stays_broken_rejects_no_record():
    @sink
    def use_closed(record):
        raise (Reject if record.key else ValueError)("the driver is closed")

    with pytest.raises(Retry):
        Harness(ask).run("bye")
    harness = Harness(use_closed)
    with pytest.raises(Restart, match="has closed the connection: ValueError: the driver is closed"):
        harness.run(Record("a", key="on purpose"), "b")
    assert list(harness.outcome.rejected) == [0]
    connect().close()
    assert list(Harness(use_closed).run("b").rejected) == [0]


def test_too_many_connections_are_a_retry():
    clients = [connect() for _ in range(_sockets.CONNECTIONS_MAX)]
    with pytest.raises(Retry, match="16 connections"):
        Harness(ask).run("a")
    for client in clients:
        client.close()


def test_a_stream_waits_beside_other_tasks():
    @sink
    async def talk(record):
        reader, writer = await asyncio.open_connection("db.invalid", 1)
        asyncio.get_running_loop().call_soon(writer.write, record.value)
        producer.send(Record(await reader.readexactly(2)))
        writer.close()

    harness = Harness(talk)
    with pytest.raises(Retry, match="has closed the connection"):
        harness.run("ok", "bye")
    assert [output.text() for output in harness.outcome.outputs] == ["ok"]


def test_a_plugin_without_sockets_can_import_scramp(monkeypatch, tmp_path):
    loader = importlib.machinery.SourceFileLoader
    monkeypatch.setattr(loader, "exec_module", loader.exec_module)
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    monkeypatch.delitem(vars(host), "tcp")
    (tmp_path / "core.py").write_text("")
    spec = importlib.util.spec_from_file_location("scramp.core", tmp_path / "core.py")
    _sandbox._watch_imports()
    spec.loader.exec_module(importlib.util.module_from_spec(spec))
