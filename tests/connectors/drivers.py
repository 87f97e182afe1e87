"""The sockets of Go and Python, with unchanged drivers and real servers. The judge is the content of the server.

$LANGUAGES names some of the two.
"""

import contextlib
import functools
import json
import os
import socketserver
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import Producer
from languages import LANGUAGES, build, project
from service import Service

from certificates import Certificates
from checks import PATIENCE, equal, eventually, not_in_gate, run_tests, until_at_least, until_equal
from driver_servers import BAD_KEY, PASSWORD, MariaDb, PostgresTables, Redis
from node import Node

CHOSEN = [language for language in ("go", "python") if language in LANGUAGES]
DRIVERS = {
    Redis: {"go": ["go-redis"], "python": ["redis", "redis.asyncio"]},
    MariaDb: {"go": ["mysql"], "python": ["pymysql"]},
    PostgresTables: {"go": ["pgx", "postgres"], "python": ["pg8000"]},
}
# These send a line on a new connection for each record, and wait 5 s for an answer.
PLAIN = {"go": "net", "python": "asyncio"}
KEYS = 40


class Mock(socketserver.ThreadingTCPServer):
    """A server that calls `talk` with the files of each connection. Use it with `with`."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, talk):
        super().__init__(("127.0.0.1", 0), None)
        self.talk = talk
        self.port = self.server_address[1]
        self.connections = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, _):
        self.connections += 1
        with contextlib.suppress(OSError), request.makefile("rwb", buffering=0) as file:
            self.talk(file)

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


@functools.cache
def component(node, language, job="drivers"):
    return build(node, project(node, language, job))


def plugin(node, language, driver, port, grant=None, **config):
    config = {"driver": driver, "host": "localhost", "port": port, "password": PASSWORD} | config
    return {"file": component(node, language), "config": config, "grants": {"tcp": [grant or f"localhost:{port}"]}}


@contextlib.contextmanager
def running(node, name, plugins):
    """Runs a sink for each plugin, on the topic NAME. Yields the text that `apply` has printed."""
    topics = {name: {"partitions": 3}} | {f"{name}.{one}": {"partitions": 1} for one in plugins}
    usual = {"from": name, "queue": {"order": "key", "retry": "200ms"}}
    sinks = {one: usual | {"plugin": one, "on_error": {"dead_letter": f"{name}.{one}"}} for one in plugins}
    done = node.attempt("apply", node.write({"pipeline": name, "topics": topics, "plugins": plugins, "sinks": sinks}))
    assert done.returncode == 0 and '"tcp" of' not in done.stdout + done.stderr, done.stdout + done.stderr
    try:
        yield done.stdout + done.stderr
    except AssertionError:
        print(node.run("status"), node.log()[-3000:])
        raise
    finally:
        node.run("pipeline", "delete", name)


def send(node, topic, records):
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True})
    for key, value in records:
        producer.produce(topic, value, key)
    equal(0, producer.flush(PATIENCE))


def until_status(node, text):
    eventually(lambda: text in node.run("status"), f"the status has {text!r}")


def check_drivers(node, files, kind):
    """Each driver writes without and with TLS, while the server refuses one record, and is killed once."""
    name = kind.__name__.lower()
    records = [(str(n % KEYS), f"{n} größe" + "x" * (200_000 if n == 7 else 0)) for n in range(2000)]
    expected = {str(key): [value for _, value in records[key::KEYS]] for key in range(KEYS)}
    with kind(files) as server:
        plugins = {}
        for language in CHOSEN:
            for driver in DRIVERS[kind][language]:
                table = f"{language}_{driver.replace('.', '_')}"
                plugins[table] = plugin(node, language, driver, server.port, table=table)
                grant = f"tls://localhost:{server.tls_port}?sslrootcert=root"
                table += "_tls"
                plugins[table] = plugin(node, language, driver, server.tls_port, grant, table=table, tls=True)
        for table in plugins:
            server.create(table)

        def count():
            return sum(len(set(values)) for table in plugins for values in server.lists(table).values())

        with running(node, name, plugins):
            send(node, name, [(BAD_KEY, "refused"), *records[:1000]])
            until_at_least(count, 1000 * len(plugins), "the first values")
            for table in plugins:
                equal({key: values[:25] for key, values in expected.items()}, server.lists(table))
            server.kill()
            send(node, name, records[1000:])
            until_status(node, "all records fail")
            server.start()
            until_at_least(count, 2000 * len(plugins), "all values")
            for table in plugins:
                equal(expected, {key: list(dict.fromkeys(values)) for key, values in server.lists(table).items()})
                until_equal(lambda table=table: node.records(f"{name}.{table}"), [(BAD_KEY, "refused")], "the letters")


def test_only_a_source_or_sink_with_sockets_imports_tcp(node, _files):
    script = "import pathlib, millstream_build.world as world; print(world.derive(pathlib.Path()))"
    for job, has_tcp in [("lines", True), ("posts", False), ("faults", False)]:
        directory = project(node, "python", job)
        environment = os.environ | {"PYTHONPATH": "millstream-sdk"}
        world = subprocess.check_output([sys.executable, "-c", script], cwd=directory, env=environment, text=True)
        equal(has_tcp, "millstream:tcp" in world)
        directory.rename(f"{directory}.seen")


@not_in_gate
def test_redis(node, files):
    check_drivers(node, files, Redis)


@not_in_gate
def test_mysql(node, files):
    check_drivers(node, files, MariaDb)


@not_in_gate
def test_postgres(node, files):
    check_drivers(node, files, PostgresTables)


@not_in_gate
def test_tls_accepts_only_a_verified_server(node, files):
    authority = (files.directory / "root.crt").read_text()
    with Redis(files) as server:
        port = server.tls_port
        demand = f"tls://localhost:{port}?sslrootcert="
        # A case has a grant, settings, and the error if it fails. The node itself trusts `root`.
        usual = [
            (None, {}, None),
            (f"{demand}other", {}, "to trust its authority"),
            (f"127.0.0.1:{port}", {"host": "127.0.0.1"}, "to expect another name"),
            (f"{demand}root", {"tls": False}, "demands TLS"),
        ]
        own = [(None, {"authority": authority}, None), (f"{demand}root", {"authority": authority}, "remove them")]
        for language in CHOSEN:
            for number, (grant, config, error) in enumerate(usual + (own if language == "go" else [])):
                name = f"verify-{language}-{number}"
                settings = {"table": name, "tls": True} | config
                with running(
                    node, name, {"s": plugin(node, language, DRIVERS[Redis][language][0], port, grant, **settings)}
                ):
                    send(node, name, [("1", "a")])
                    if error:
                        until_status(node, error)
                    until_equal(lambda name=name: server.lists(name), {} if error else {"1": ["a"]}, "the list")
                    equal([], node.records(f"{name}.s"))


@not_in_gate
def test_no_socket_reaches_a_host_without_a_grant(node, _files):
    with Mock(lambda _: None) as granted, Mock(lambda _: None) as other:
        for language in CHOSEN:
            drivers = [PLAIN[language], *(driver for kind in DRIVERS.values() for driver in kind[language])]
            plugins = [plugin(node, language, driver, other.port, f"localhost:{granted.port}") for driver in drivers]
            for number, own in enumerate([*plugins, plugins[-1] | {"grants": {}}]):
                name = f"ungranted-{language}-{number}"
                with running(node, name, {"s": own}):
                    send(node, name, [("1", "a")])
                    until_status(node, f"grants no connection to localhost:{other.port}")
                    equal([], node.records(f"{name}.s"))
        equal(0, other.connections)


# Before the SDKs had sockets, such plugins ran without a grant.
UNUSED_SOCKETS = {
    "js": ("plugin.ts", 'import net from "node:net";\nif (process.env.NEVER) net.connect(1);\n'),
    "python": ("plugin.py", "import socket\nunused = socket.create_connection\n"),
    "go": ("unused.go", 'package main\nimport "net"\nvar Unused = net.Dial\n'),
}


@not_in_gate
def test_sockets_that_are_never_opened_need_no_grant(node, _files):
    async def answer(request):
        request.reply("ok")

    service = Service(answer)
    for language in UNUSED_SOCKETS.keys() & LANGUAGES:
        name = f"unused-{language}"
        directory = project(node, language, "posts", name)
        file, code = UNUSED_SOCKETS[language]
        with (directory / file).open("a") as source:
            source.write(code)
        own = {"file": build(node, directory), "config": {"url": service.url}, "grants": {"http": [service.url]}}
        with running(node, name, {"s": own}) as warnings:
            assert 'opens sockets, but no grant "tcp"' in warnings, warnings
            send(node, name, [("1", language)])
            body = language.encode()
            eventually(lambda body=body: any(request.body == body for request in service.requests), "it has posted")


@not_in_gate
def test_a_waiting_socket_blocks_no_other(node, _files):
    for language in CHOSEN:
        together = threading.Barrier(16)
        asked = []
        answered = []

        def talk(file, together=together, asked=asked, answered=answered):
            line = file.readline().decode().strip()
            asked.append(line)
            if len(asked) <= 16:
                together.wait(PATIENCE)
            # At first, one record gets no answer, and one a closed connection.
            if line == "20" and asked.count(line) == 1:
                file.read(1)
            elif line != "21" or asked.count(line) > 1:
                answered.append(int(line))
                file.write(b"ok\n")

        name = f"waits-{language}"
        with Mock(talk) as mock, running(node, name, {"s": plugin(node, language, PLAIN[language], mock.port)}):
            send(node, name, [(str(n), str(n)) for n in range(200)])
            until_equal(lambda answered=answered: sorted(answered), list(range(200)), "the answered records")
            equal(20, answered[-1])
            equal([], node.records(f"{name}.s"))


@not_in_gate
def test_a_source_connects_again_and_stops_while_it_reads(node, _files):
    for language in CHOSEN:
        lines = [b"a\nb\n", b"c\n"]

        def talk(file, lines=lines):
            file.write(lines.pop(0))
            if not lines:
                file.read(1)

        with Mock(talk) as mock:
            name = f"lines-{language}"
            own = {"file": component(node, language, "lines"), "config": {"port": mock.port}}
            own["grants"] = {"tcp": [f"127.0.0.1:{mock.port}"]}
            sources = {"s": {"plugin": "own", "to": name}}
            node.apply(
                {"pipeline": name, "topics": {name: {"partitions": 1}}, "plugins": {"own": own}, "sources": sources}
            )
            until_equal(lambda name=name: [value for _, value in node.records(name)], ["a", "b", "c"], "the lines")
            started = time.monotonic()
            node.run("pipeline", "pause", name)
            # The deadline is the assertion: after 5 s, the host discards an instance that does not stop.
            assert time.monotonic() - started < 4.5
            node.run("pipeline", "delete", name)


@not_in_gate
def test_http_needs_no_tcp_grant_and_works_beside_sockets(node, files):
    async def answer(request):
        request.reply("ok")

    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.directory / "server.crt", files.directory / "server.key")
    service = Service(answer, context)
    port = int(service.url.rpartition(":")[2])
    url = f"https://localhost:{port}"
    plugins = {one: {"file": component(node, one, "posts"), "config": {"url": url}, "grants": {}} for one in CHOSEN}
    if "python" in CHOSEN:
        plugins["requests"] = plugin(node, "python", "requests", port, "localhost:1")
    for one in plugins.values():
        one["grants"]["http"] = [url]
    with running(node, "http", plugins):
        send(node, "http", [("1", json.dumps("a"))])
        until_equal(lambda: [request.body for request in service.requests], [b'"a"'] * len(plugins), "the requests")


def main():
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    with tempfile.TemporaryDirectory() as directory:
        files = Certificates(Path(directory))
        files.make("server", "localhost", extensions="subjectAltName=DNS:localhost")
        files.make("other", "other", issuer=None)
        with Node({"plugin.http.ca.file": f"{directory}/root.crt"}) as node:
            for name in ("root", "other"):
                node.secret(name, (files.directory / f"{name}.crt").read_text())
            run_tests(tests, node, files)


if __name__ == "__main__":
    main()
