"""PgBouncer in transaction mode, before a server of the tests."""

import os
import shutil
import socket
import subprocess
from typing import Any

from checks import eventually
from servers import Postgres, apt_install, free_port


class PgBouncer:
    """All clients of a database share one session of the server. Use it with `with`."""

    def __init__(self, server: Postgres, **settings: str) -> None:
        self.server = server
        self.port = free_port()
        self.settings = {
            "listen_addr": "127.0.0.1",
            "listen_port": str(self.port),
            "unix_socket_dir": "",
            "auth_type": "scram-sha-256",
            "auth_file": "pgbouncer.users",
            "pool_mode": "transaction",
            "default_pool_size": "1",
        } | settings

    def __enter__(self) -> PgBouncer:
        os.environ["PATH"] += ":/usr/sbin"
        if not shutil.which("pgbouncer"):
            apt_install("pgbouncer")
        lines = ["[databases]", f"* = host=127.0.0.1 port={self.server.port}", "[pgbouncer]"]
        lines += [f"{name} = {value}" for name, value in self.settings.items()]
        (self.server.directory / "pgbouncer.ini").write_text("\n".join(lines) + "\n")
        (self.server.directory / "pgbouncer.users").write_text(f'"postgres" "{Postgres.PASSWORD}"\n')
        self.process = subprocess.Popen(["pgbouncer", "-q", "pgbouncer.ini"], **self.server.owner)

        def listens() -> bool:
            assert self.process.poll() is None, "PgBouncer has ended"
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        eventually(listens, "PgBouncer starts")
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def sql(self, statement: str, database: str) -> str:
        address = ["-h", "127.0.0.1", "-p", str(self.port), "-U", "postgres", "-d", database]
        command = [str(self.server.programs / "psql"), *address, "-XqAt", "-c", statement]
        return subprocess.check_output(command, text=True, env=os.environ | {"PGPASSWORD": Postgres.PASSWORD})

    def redirect(self, plugin: dict[str, Any]) -> None:
        """Makes a plugin of a pipeline connect through the pooler."""
        plugin["config"]["connection"]["port"] = self.port
        plugin["grants"]["tcp"] = [f"127.0.0.1:{self.port}"]
