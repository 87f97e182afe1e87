"""TLS of both PostgreSQL plugins. They must accept and refuse the same certificates as psql."""

import os
import re
import shutil
import subprocess
from typing import Any

from captured import Captured
from certificates import AUTHORITY, Certificates
from checks import IS_GATE, equal, run_tests, until_equal
from node import Node
from servers import Postgres


def serve(server: Postgres, files: Certificates, name: str, protocol: str = "TLSv1.3") -> None:
    server.stop()
    for source, target in [(f"{name}.crt", "server.crt"), (f"{name}.key", "server.key"), ("root.crt", "root.crt")]:
        shutil.copy(files.directory / source, server.data / target)
        os.chown(server.data / target, server.data.stat().st_uid, -1)
    server.settings |= {"ssl": "on", "ssl_ca_file": "root.crt", "ssl_max_protocol_version": protocol}
    server.start()


def sink(server: Postgres, options: str, host: str = "localhost", **connection: Any) -> dict[str, Any]:
    config = {"connection": server.connection() | {"host": host} | connection, "table": "copied"}
    grants = {"tcp": [f"tls://{host}:{server.port}?{options}".rstrip("?")], "secrets": ["postgres"]}
    return {"file": "builtin:postgres", "config": config, "grants": grants}


def validate(node: Node, *plugins: dict[str, Any]) -> str:
    named = {f"s{at}": plugin for at, plugin in enumerate(plugins)}
    sinks = {name: {"plugin": name, "from": "rows", "on_error": "stop"} for name in named}
    pipeline = {"pipeline": "tried", "topics": {"rows": {"partitions": 1}}, "plugins": named, "sinks": sinks}
    done = node.attempt("validate", "--connect", node.write(pipeline))
    return done.stdout + done.stderr


def psql_connects(server: Postgres, files: Certificates, host: str, options: str) -> bool:
    url = f"postgresql://postgres@{host}:{server.port}/postgres?{options}"
    environment = {"PGPASSWORD": server.PASSWORD, "HOME": str(files.directory)}
    command = [str(server.programs / "psql"), "-Xc", "SELECT", url]
    return subprocess.run(command, cwd=files.directory, env=environment, capture_output=True).returncode == 0


def test_servers_are_verified_as_by_psql(node: Node, server: Postgres, files: Certificates) -> None:
    files.make("limited", "limited", extensions=f"{AUTHORITY}\nnameConstraints=permitted;DNS:example.org")
    kinds: dict[str, dict[str, Any]] = {
        "version-1": {"key": "rsa:2048"},
        "address": {"common_name": "127.0.0.1", "issuer": "middle"},
        "self-signed": {"issuer": None, "extensions": AUTHORITY},
        "other-name": {"extensions": "subjectAltName=DNS:db.example.org"},
    }
    if not IS_GATE:
        kinds |= {
            "self-signed-version-1": {"issuer": None},
            "marked-as-authority": {"extensions": AUTHORITY},
            "only-an-address": {"extensions": "subjectAltName=IP:127.0.0.1"},
            "only-a-name": {"common_name": "127.0.0.1", "extensions": "subjectAltName=DNS:localhost"},
            "address-as-name": {"extensions": "subjectAltName=DNS:127.0.0.1"},
            "other-address": {"common_name": "127.0.0.1", "extensions": "subjectAltName=IP:127.0.0.2"},
            "for-clients": {"extensions": "extendedKeyUsage=clientAuth"},
            "signed-by-no-authority": {"issuer": "address"},
            "beyond-its-authority": {"issuer": "limited", "extensions": "subjectAltName=DNS:localhost"},
            "p-521": {"key": "ec -pkeyopt ec_paramgen_curve:P-521"},
        }
    for name, kind in kinds.items():
        files.make(name, **{"common_name": "localhost"} | kind)
        serve(server, files, name)
        root = name if name.startswith("self-signed") else "root"
        cases = [(host, f"sslmode=verify-full&sslrootcert={root}.crt") for host in ["localhost", "127.0.0.1"]]
        modes = [f"verify-ca&sslrootcert={root}.crt", "require&sslrootcert=stranger.crt", "require"]
        cases += [("127.0.0.1", f"sslmode={mode}") for mode in modes]
        said = validate(node, *(sink(server, options, host) for host, options in cases))
        for at, case in enumerate(cases):
            expected = "ok" if psql_connects(server, files, *case) else "error: .*invalid peer certificate"
            assert re.search(f"sink s{at}: {expected}", said), f"{name}, {case}:\n{said}"
    files.make("beyond", "db.example.com", issuer="limited", extensions="basicConstraints=CA:FALSE")
    serve(server, files, "beyond")
    assert "invalid peer certificate" in validate(node, sink(server, "sslrootcert=root.crt&servername=db.example.com"))


def test_client_keys_in_each_format(node: Node, server: Postgres, files: Certificates) -> None:
    files.make("rsa", "ada", key="rsa:2048")
    files.make("ec", "ada", issuer="middle")
    files.openssl("rsa -in rsa.key -traditional -out pkcs1.key")
    files.openssl("ec -in ec.key -out sec1.key")
    files.openssl("pkey -in ec.key -aes256 -passout file:postgres -out locked.key")
    files.join("both.pem", "ec.key", "ec.crt")
    logins = ["rsa.crt&sslkey=rsa.key", "rsa.crt&sslkey=pkcs1.key", "ec.crt&sslkey=sec1.key", "both.pem"]
    logins.append("ec.crt&sslkey=locked.key&sslpassword=postgres")
    plugins = [sink(server, f"sslmode=require&sslcert={login}", user="ada", password=None) for login in logins]
    for protocol in ["TLSv1.2", "TLSv1.3"]:
        serve(server, files, "db", protocol)
        said = validate(node, *plugins)
        assert all(f"sink s{at}: ok" in said for at in range(len(logins))), said


def test_errors_say_what_to_write(node: Node, server: Postgres, files: Certificates) -> None:
    serve(server, files, "db")
    grant = f"tls://localhost:{server.port}"
    as_url = {"config": {"connection": "postgres://localhost/shop?sslmode=require", "table": "copied"}}
    for plugin, words in [
        (sink(server, ""), f"{grant}?sslrootcert=SECRET"),
        (sink(server, "sslrootcert=root.crt"), f"{grant}?servername=NAME"),
        (sink(server, "sslrootcert=root.crt&servername=a.b.example.org"), 'only valid for "*.example.org"'),
        (sink(server, "sslmode=require", user="ada"), f"{grant}?sslcert=SECRET"),
        (sink(server, "sslmode=verify-ca"), "add sslrootcert=SECRET"),
        (sink(server, "sslrootcert=absent"), "put a file of that name into plugin.secrets.dir"),
        (sink(server, "sslcert=db.crt"), "sslkey=SECRET"),
        (sink(server, "sslcert=db.crt&sslkey=root.key"), "does not belong to"),
        (sink(server, "", sslmode="verify-ca"), "tls://HOST:PORT?sslmode=verify-ca"),
        (sink(server, "", tls="verify-ca"), "tls://HOST:PORT?sslmode=verify-ca"),
        (sink(server, "") | as_url, "tls://HOST:PORT?sslmode=verify-ca"),
        # The plugin itself can't read the secrets of options.
        (sink(server, "sslmode=require&sslcert=db.crt&sslkey=db.key", password={"secret": "db.key"}), "no secret"),
    ]:
        said = validate(node, plugin)
        assert words in said and ": ok" not in said, f"{words}:\n{said}"


def test_a_copy_begins_when_its_certificate_is_replaced(node: Node, server: Postgres, files: Certificates) -> None:
    serve(server, files, "db", "TLSv1.2")
    files.make("ada", "ada", issuer="stranger")
    options = "servername=db.example.org&sslrootcert=root.crt&sslcert=ada.crt&sslkey=ada.key"
    out = sink(server, options, "127.0.0.1", user="ada", password=None)
    with Captured(node, server, "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)") as shop:
        pipeline = shop.pipeline("items", connection=out["config"]["connection"] | {"database": shop.name})
        pipeline["plugins"]["changes"]["grants"] = out["grants"]
        pipeline["plugins"]["out"] = out
        node.apply(pipeline | {"sinks": {"out": {"plugin": "out", "from": shop.topic_of("items"), "on_error": "stop"}}})
        shop.shows("a client certificate that the server trusts")
        files.make("ada", "ada")
        shop.shows("streaming")
        shop.sql("INSERT INTO items VALUES (2)")
        until_equal(lambda: server.sql("SELECT id FROM copied ORDER BY id"), "1\n2", "both rows are copied")
        equal("/CN=ada", server.sql("SELECT DISTINCT client_dn FROM pg_stat_ssl WHERE ssl"))


def main() -> None:
    with Postgres() as server, Node() as node:
        node.secret("postgres", server.PASSWORD)
        files = Certificates(node.directory / "secrets")
        files.make("middle", "middle", extensions=AUTHORITY)
        files.make("stranger", "stranger", issuer=None, extensions=AUTHORITY)
        files.make("db", "*.example.org")
        server.sql("CREATE USER ada SUPERUSER; CREATE TABLE copied (id int PRIMARY KEY)")
        rules = server.data / "pg_hba.conf"
        rules.write_text(f"hostssl all ada 127.0.0.1/32 cert\n{rules.read_text()}")
        tests = [
            test_servers_are_verified_as_by_psql,
            test_client_keys_in_each_format,
            test_errors_say_what_to_write,
            test_a_copy_begins_when_its_certificate_is_replaced,
        ]
        run_tests(tests, node, server, files)


if __name__ == "__main__":
    main()
