"""The sockets of TypeScript, with unchanged drivers and real servers. The judge is the content of the server."""

import functools
import shutil
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from drivers import Mock, running, send, until_status
from languages import build, project
from service import Service

from certificates import Certificates
from checks import PATIENCE, equal, eventually, not_in_gate, run_tests, until_at_least, until_equal
from driver_servers import BAD_KEY, PASSWORD, MariaDb, PostgresTables, Redis
from node import Node

DRIVERS = {Redis: ["ioredis", "redis"], MariaDb: ["mysql2"], PostgresTables: ["pg", "postgres"]}
KEYS = 40


@functools.cache
def sources(node):
    return project(node, "js", "drivers")


@functools.cache
def component(node, driver):
    (sources(node) / "plugin.ts").write_text(f'export {{ default }} from "./{driver}.ts";')
    return str(shutil.copy(build(node, sources(node)), node.directory / f"{driver}.wasm"))


def plugin(node, driver, port, grant=None, **config):
    config = {"host": "localhost", "port": port, "password": PASSWORD, "table": driver} | config
    return {"file": component(node, driver), "config": config, "grants": {"tcp": [grant or f"localhost:{port}"]}}


def cpu_seconds(node):
    return sum(stage["plugins"][0]["usage"]["cpu_us"] for stage in node.status()["stages"]) / 1e6


def check_drivers(node, files, kind):
    """Each driver writes without and with TLS, while the server refuses one record, and is killed once."""
    name = kind.__name__.lower()
    records = [(str(n % KEYS), f"{n} größe" + "x" * (600_000 if n == 7 else 0)) for n in range(2000)]
    expected = {str(key): [value for _, value in records[key::KEYS]] for key in range(KEYS)}
    with kind(files) as server:
        plugins = {}
        for driver in DRIVERS[kind]:
            plugins[driver] = plugin(node, driver, server.port)
            grant = f"tls://localhost:{server.tls_port}?sslrootcert=root"
            plugins[f"{driver}_tls"] = plugin(node, driver, server.tls_port, grant, table=f"{driver}_tls", tls=True)
        for table in plugins:
            server.create(table)

        def count():
            return sum(len(set(values)) for table in plugins for values in server.lists(table).values())

        with running(node, name, plugins):
            send(node, name, [(BAD_KEY, "refused"), *records[:1000]])
            until_at_least(count, 1000 * len(plugins), "the first values")
            for table in plugins:
                equal({key: values[:25] for key, values in expected.items()}, server.lists(table))
                until_equal(lambda table=table: node.records(f"{name}.{table}"), [(BAD_KEY, "refused")], "the letters")
            before = cpu_seconds(node)
            time.sleep(3)
            assert cpu_seconds(node) - before < 0.3 * len(plugins), "idle connections use CPU time"
            send(node, name, records[1000:1500])
            server.kill()
            send(node, name, records[1500:])
            time.sleep(3)
            server.start()
            until_at_least(count, 2000 * len(plugins), "all values")
            for table in plugins:
                equal(expected, {key: list(dict.fromkeys(values)) for key, values in server.lists(table).items()})
                equal([(BAD_KEY, "refused")], node.records(f"{name}.{table}"))


def test_a_plugin_imports_tcp_if_it_connects(node, _files):
    """The gate has no time for a build, so this gives the build's own function the scripts of plugins."""
    tool = (sources(node) / "millstream-sdk/tool/world.js").as_uri()
    program = f'import("{tool}").then(({{ worldOf }}) => console.log(worldOf(process.argv[1]).imports))'
    for role, module, has_tcp in [
        ("run", "net?connects", True),
        ("run", "net", False),
        ("transform-batch", "net?connects", False),
    ]:
        script = f'require("node:{module}"); "millstream:plugin/{role}@0.2.0"'
        equal(has_tcp, "millstream:tcp" in subprocess.check_output(["node", "-e", program, script], text=True))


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
    with Redis(files) as server:
        port = server.tls_port
        demand = f"tls://localhost:{port}?sslrootcert="
        # A case has a grant, settings, and the error if it fails. The node itself trusts `root`.
        cases = [
            (None, {}, None),
            (f"{demand}other", {}, "to trust its authority"),
            (f"127.0.0.1:{port}", {"host": "127.0.0.1"}, "to expect another name"),
            (f"{demand}root", {"tls": False}, "demands TLS"),
        ]
        for number, (grant, config, error) in enumerate(cases):
            name = f"verify-{number}"
            with running(
                node, name, {"s": plugin(node, "ioredis", port, grant, **{"table": name, "tls": True} | config)}
            ):
                send(node, name, [("1", "a")])
                if error:
                    eventually(lambda error=error: error in node.log(), f"the log has {error!r}")
                until_equal(lambda name=name: server.lists(name), {} if error else {"1": ["a"]}, "the list")
                equal([], node.records(f"{name}.s"))


@not_in_gate
def test_no_socket_reaches_a_host_without_a_grant(node, _files):
    with Mock(lambda _: None) as granted, Mock(lambda _: None) as other:
        for driver in ["net", *(driver for drivers in DRIVERS.values() for driver in drivers)]:
            name = f"ungranted-{driver}"
            with running(node, name, {"s": plugin(node, driver, other.port, f"localhost:{granted.port}")}):
                send(node, name, [("1", "a")])
                until_status(node, f"grants no connection to localhost:{other.port}")
                equal([], node.records(f"{name}.s"))
        equal(0, other.connections)


@not_in_gate
def test_a_waiting_socket_blocks_no_socket_timer_or_call(node, _files):
    together = threading.Barrier(16)
    called = threading.Event()
    asked = []
    answered = []

    def talk(file):
        line = int(file.readline())
        asked.append(line)
        if len(asked) <= 16:
            together.wait(PATIENCE)
        if line == 20:
            called.wait(PATIENCE)
        # The first connection of this record is closed without an answer.
        if line != 21 or asked.count(line) > 1:
            answered.append(line)
            file.write(b"ok\n")

    async def answer(request):
        called.set()
        request.reply("ok")

    service = Service(answer)
    with Mock(talk) as mock:
        own = plugin(node, "net", mock.port)
        own["grants"]["http"] = [service.url]
        with running(node, "waits", {"s": own}):
            send(node, "waits", [(str(n), str(n)) for n in range(200)])
            until_equal(lambda: sorted(answered), [n for n in range(200) if n != 20], "the answered records")
            send(node, "waits", [("call", service.url)])
            until_equal(lambda: answered[199:], [20], "the last record")
            equal([], node.records("waits.s"))


@not_in_gate
def test_a_source_connects_again_and_stops_while_it_reads(node, files):
    with Redis(files) as server:
        plugins = {"own": plugin(node, "subscriber", server.port, table="news")}
        topics = {"news": {"partitions": 1}}
        node.apply(
            {
                "pipeline": "news",
                "topics": topics,
                "plugins": plugins,
                "sources": {"s": {"plugin": "own", "to": "news"}},
            }
        )
        for text in "ab":
            server.kill()
            server.start()
            until_equal(lambda text=text: server.ask("PUBLISH", "news", text), "1\n", "the subscribers")
            eventually(lambda text=text: ("news", text) in node.records("news"), "the message is in the topic")
        started = time.monotonic()
        node.run("pipeline", "pause", "news")
        # The deadline is the assertion: after 5 s, the host discards an instance that does not stop.
        assert time.monotonic() - started < 4.5
        equal([("news", "a"), ("news", "b")], node.records("news"))
        node.run("pipeline", "delete", "news")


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
