"""Installs and starts the servers of tests, each on a free loopback port and in a temporary directory."""

import contextlib
import fcntl
import json
import os
import pwd
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

from checks import PATIENCE, eventually


def free_port() -> int:
    """Returns a port that the system assigns to nobody else, even while its server is down."""
    holder = socket.socket()
    # A server with the same option can listen on the port.
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port = int(holder.getsockname()[1])
    # The socket stays open until the script ends.
    holder.detach()
    return port


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    """Keeps the scripts that run at the same time from installing at the same time. Any file serves as the lock."""
    with path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@locked(Path(__file__).with_name("run.sh"))
def apt_install(*packages: str) -> None:
    sudo = [] if os.getuid() == 0 else ["sudo"]
    subprocess.run([*sudo, "apt-get", "update", "-qq"], check=True)
    install = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-y", "-qq", "--no-install-recommends"]
    subprocess.run([*sudo, *install, *packages], check=True, stdout=subprocess.DEVNULL)


def conda_postgres(version: str) -> Path:
    """Installs a major version from conda-forge, and returns the directory of its programs."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    clients = Path(os.environ.get("CLIENTS_CACHE") or cache / "millstream-clients")
    if os.getuid() == 0:
        # The server runs as `nobody`, who can't enter root's home.
        clients = Path("/var/cache/millstream-clients")
    home = clients / f"postgres-{version}"
    if not (home / "bin/initdb").exists():
        create = ["micromamba", "create", "-y", "-q", "-p", str(home), "-c", "conda-forge", f"postgresql={version}"]
        subprocess.run(create, check=True, umask=0o022)
    return home / "bin"


@locked(Path(__file__))
def postgres_programs() -> Path:
    """Returns the programs of $POSTGRES_VERSION, or $POSTGRES_BIN, or those of Debian's newest PostgreSQL."""
    if version := os.environ.get("POSTGRES_VERSION"):
        return conda_postgres(version)
    if named := os.environ.get("POSTGRES_BIN"):
        return Path(named).resolve()
    root = Path("/usr/lib/postgresql")
    if not any(root.glob("*/bin/initdb")):
        apt_install("postgresql")
    return max(root.glob("*/bin/initdb"), key=lambda path: float(path.parts[-3])).parent


class Postgres:
    """A server with wal_level=logical. Over TCP, the superuser `postgres` needs PASSWORD. Use it with `with`."""

    PASSWORD = "the 'password' of tests"

    def __init__(self, **settings: str) -> None:
        self.programs = postgres_programs()
        self.port = free_port()
        self.settings = {"wal_level": "logical", "max_replication_slots": "40", "max_wal_senders": "40"} | settings
        self.directory = Path(tempfile.mkdtemp(prefix="postgres-"))
        self.data = self.directory / "data"
        self.process: subprocess.Popen[bytes] | None = None
        # PostgreSQL refuses to run as root.
        self.owner: dict[str, Any] = {"cwd": self.directory}
        if os.getuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(self.directory, nobody.pw_uid, nobody.pw_gid)
            self.owner |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}

    def __enter__(self) -> Postgres:
        options = ["-U", "postgres", "-E", "UTF8", "--locale=C", "--auth-local=trust", "--auth-host=scram-sha-256"]
        try:
            if self.data.exists():
                self.start()
                return self
            initdb = [self.programs / "initdb", "--no-sync", "-D", self.data, *options]
            subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL, **self.owner)
            self.start()
            self.sql(f"ALTER USER postgres PASSWORD $${self.PASSWORD}$$")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    @property
    def version(self) -> int:
        return int((self.data / "PG_VERSION").read_text())

    def copy(self, is_standby: bool = False, has_slots: bool = True) -> Postgres:
        """Restarts the server, and returns one with a copy of its files. A standby uses the slot `standby`."""
        copy = Postgres(**self.settings)
        self.stop()
        subprocess.run(["cp", "-a", self.data, copy.data], check=True)
        self.start()
        if is_standby:
            (copy.data / "standby.signal").touch()
            primary = f"host={self.directory} port={self.port} user=postgres dbname=postgres"
            copy.settings |= {"primary_conninfo": primary, "primary_slot_name": "standby", "hot_standby_feedback": "on"}
        if not has_slots:
            for slot in (copy.data / "pg_replslot").iterdir():
                shutil.rmtree(slot)
            copy.settings["sync_replication_slots"] = "on"
        return copy

    def promote(self) -> None:
        assert self.sql("SELECT pg_promote(wait_seconds => 120)") == "t"

    def start(self) -> None:
        """Starts the server, on the same port each time, and waits until it takes queries."""
        place = {"listen_addresses": "127.0.0.1", "port": self.port, "unix_socket_directories": self.directory}
        options = [f"--{name}={value}" for name, value in (place | self.settings).items()]

        def is_ready() -> bool:
            # A start fails while processes of a killed server are still ending.
            if self.process is None or self.process.poll() is not None:
                with (self.directory / "log").open("ab") as log:
                    command = [self.programs / "postgres", "-D", self.data, *options]
                    self.process = subprocess.Popen(command, stdout=log, stderr=log, **self.owner)
            return subprocess.run([*self.client("pg_isready"), "-q"]).returncode == 0

        eventually(is_ready, "PostgreSQL starts")

    def stop(self) -> None:
        """Shuts the server down, as `pg_ctl stop` does."""
        assert self.process
        self.process.send_signal(signal.SIGINT)
        self.process.wait(PATIENCE)

    def signal_all(self, number: int) -> None:
        """Sends a signal to the server and to each of its processes. SIGSTOP makes it hang, until SIGCONT."""
        if self.process is None or self.process.poll() is not None:
            return
        # The server starts no further process meanwhile.
        self.process.send_signal(signal.SIGSTOP)
        children = subprocess.run(["pgrep", "-P", str(self.process.pid)], capture_output=True).stdout.split()
        for pid in [*map(int, children), self.process.pid]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self) -> None:
        self.signal_all(signal.SIGKILL)
        if self.process:
            self.process.wait()

    def client(self, program: str) -> list[str]:
        """Returns the start of a command for psql, pgbench or the like."""
        return [str(self.programs / program), "-h", str(self.directory), "-p", str(self.port), "-U", "postgres"]

    def sql(self, statements: str, database: str = "postgres") -> str:
        """Runs statements, each in its own transaction. Returns a line for each row, with `|` between values."""
        command = [*self.client("psql"), "-XqAt", "-v", "ON_ERROR_STOP=1", "-d", database]
        environment = os.environ | {"PGCLIENTENCODING": "UTF8"}
        done = subprocess.run(command, input=statements.encode(), capture_output=True, env=environment)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode().removesuffix("\n")

    def rows(self, query: str, database: str = "postgres") -> list[dict[str, Any]]:
        """Returns the rows of a query as `to_jsonb` writes them. Fractions are Decimal."""
        lines = self.sql(f"SELECT to_jsonb(found) FROM ({query}) found", database)
        return [json.loads(line, parse_float=Decimal) for line in lines.split("\n") if line]

    def connection(self, database: str = "postgres") -> dict[str, Any]:
        """Returns a plugin's `connection`. The node needs the secret `postgres` with PASSWORD."""
        address = {"host": "127.0.0.1", "port": self.port}
        return address | {"database": database, "user": "postgres", "password": {"secret": "postgres"}}

    def grants(self) -> dict[str, Any]:
        return {"tcp": [f"127.0.0.1:{self.port}"], "secrets": ["postgres"]}
