"""Redis, MariaDB and PostgreSQL with passwords and TLS. Each keeps lists of values by key, in named tables."""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from certificates import Certificates
from checks import PATIENCE, eventually
from postgres_tls import serve
from servers import Postgres, apt_install, free_port

PASSWORD = "password-of-tests"
# The servers refuse the records with this key.
BAD_KEY = "bad"
Lists = dict[str, list[str]]


def by_key(rows: str) -> Lists:
    """Groups lines that have a key, a `|` and a value."""
    lists: Lists = {}
    for row in rows.splitlines():
        key, _, value = row.partition("|")
        lists.setdefault(key, []).append(value)
    return lists


class Server:
    """A program with a directory. Use it with `with`."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="server-"))
        self.port = self.tls_port = free_port()
        self.command: list[str] = []
        self.client: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Server:
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    def start(self) -> None:
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        eventually(self.is_ready, f"{self.command[0]} starts")

    def is_ready(self) -> bool:
        raise NotImplementedError

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait(PATIENCE)

    def ask(self, *words: str) -> str:
        return subprocess.run([*self.client, *words], capture_output=True, text=True).stdout


class Redis(Server):
    def __init__(self, files: Certificates) -> None:
        if not shutil.which("redis-server"):
            apt_install("redis-server")
        super().__init__()
        self.tls_port = free_port()
        options = {"bind": "127.0.0.1", "port": self.port, "dir": self.directory, "requirepass": PASSWORD}
        options |= {"appendonly": "yes", "tls-port": self.tls_port, "tls-auth-clients": "no"}
        options |= {"tls-cert-file": files.directory / "server.crt", "tls-key-file": files.directory / "server.key"}
        self.command = ["redis-server", *(str(word) for name in options for word in (f"--{name}", options[name]))]
        self.client = ["redis-cli", "-p", str(self.port), "-a", PASSWORD, "--no-auth-warning"]

    def is_ready(self) -> bool:
        return "PONG" in self.ask("PING")

    def create(self, table: str) -> None:
        self.ask("SET", f"{table}:{BAD_KEY}", "not a list")

    def lists(self, table: str) -> Lists:
        script = """local lists = {}
            for _, key in ipairs(redis.call('KEYS', ARGV[1] .. ':[0-9]*')) do
                lists[key:sub(#ARGV[1] + 2)] = redis.call('LRANGE', key, 0, -1)
            end
            return cjson.encode(lists)"""
        return dict(json.loads(self.ask("EVAL", script, "0", table)))


class MariaDb(Server):
    def __init__(self, files: Certificates) -> None:
        program = "/usr/sbin/mariadbd"
        if not (Path(program).exists() and shutil.which("mariadb")):
            apt_install("mariadb-server-core", "mariadb-client-core")
        super().__init__()
        usual = ["--no-defaults", f"--datadir={self.directory}/data", *(["--user=root"] if os.getuid() == 0 else [])]
        install = ["mariadb-install-db", *usual, "--auth-root-authentication-method=normal", "--skip-test-db"]
        subprocess.run(install, check=True, capture_output=True)
        (self.directory / "init").write_text(
            f"CREATE DATABASE IF NOT EXISTS test;\nGRANT ALL ON test.* TO plugin IDENTIFIED BY '{PASSWORD}';\n"
        )
        socket = f"--socket={self.directory}/socket"
        self.command = [program, *usual, socket, "--bind-address=127.0.0.1", f"--port={self.port}"]
        self.command += [f"--init-file={self.directory}/init", "--innodb-flush-log-at-trx-commit=2"]
        self.command += [f"--ssl-cert={files.directory}/server.crt", f"--ssl-key={files.directory}/server.key"]
        self.client = ["mariadb", "--no-defaults", socket, "--default-character-set=utf8mb4", "-uroot", "-N", "test"]

    def is_ready(self) -> bool:
        return "1" in self.ask("-e", "SELECT 1")

    def create(self, table: str) -> None:
        columns = f"id SERIAL, k TEXT CHECK (k <> '{BAD_KEY}'), v MEDIUMTEXT"
        self.ask("-e", f"CREATE TABLE {table} ({columns}) CHARSET utf8mb4")

    def lists(self, table: str) -> Lists:
        return by_key(self.ask("-e", f"SELECT CONCAT(k, '|', v) FROM {table} ORDER BY id"))


class PostgresTables(Postgres):
    def __init__(self, files: Certificates) -> None:
        super().__init__(fsync="off")
        self.files = files
        self.tls_port = self.port

    def __enter__(self) -> PostgresTables:
        super().__enter__()
        self.sql(f"CREATE USER plugin SUPERUSER PASSWORD '{PASSWORD}'")
        serve(self, self.files, "server")
        return self

    def create(self, table: str) -> None:
        self.sql(f"CREATE TABLE {table} (id serial, k text CHECK (k <> '{BAD_KEY}'), v text)")

    def lists(self, table: str) -> Lists:
        return by_key(self.sql(f"SELECT k, v FROM {table} ORDER BY id"))
