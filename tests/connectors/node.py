"""A node of $MILLSTREAM for tests, on free loopback ports and in a temporary directory."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path
from typing import Any

from checks import PATIENCE, WAIT_MAX
from servers import free_port

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from launcher import Process, configured


class RequestError(Exception):
    def __init__(self, status: int, body: str) -> None:
        super().__init__(f"{status}: {body}")
        self.status = status
        self.body = body


class Node:
    """Use it with `with`. `settings` are keys of the node's configuration, and `flags` those of `up`."""

    def __init__(self, settings: dict[str, str] | None = None, flags: Sequence[str] = ()) -> None:
        self.flags = flags
        self.program = os.environ["MILLSTREAM"]
        self.directory = Path(tempfile.mkdtemp(prefix="node-"))
        (self.directory / "secrets").mkdir(mode=0o700)
        # All nodes share the machine code of plugins, which a debug build takes long to compile.
        compiled = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "millstream/compiled"
        compiled.mkdir(mode=0o700, parents=True, exist_ok=True)
        usual = {"plugin.secrets.dir": str(self.directory / "secrets"), "plugin.cache.dir": str(compiled)}
        self.settings = usual | (settings or {})
        self.bootstrap = f"127.0.0.1:{free_port()}"
        self.admin = f"127.0.0.1:{free_port()}"
        self.inter_broker = f"127.0.0.1:{free_port()}"
        self.variables: dict[str, str] = {}
        self.process: Process | None = None

    def __enter__(self) -> Node:
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        logs = "".join(log.read_text(errors="replace") for log in self.directory.glob("log*") if log.is_file())
        shutil.rmtree(self.directory)
        # The panic of a plugin is part of a log line.
        _before, mark, panic = logs.partition("\nthread '")
        assert not mark, f"the node has panicked:{mark}{panic[:3000]}"

    def start(self) -> None:
        """Starts the node, on the same ports each time, and waits until it is ready."""
        listeners = ["--listen", self.bootstrap, "--admin", self.admin, "--inter-broker", self.inter_broker]
        command = [self.program, "up", "--data-dir", str(self.directory / "data"), *listeners, *self.flags]
        self.process = Process(command, self.directory / "log", configured(self.settings))
        self.process.wait_until_ready()

    def stop(self) -> None:
        assert self.process
        assert self.process.stop(PATIENCE) == 0

    def kill(self) -> None:
        if self.process:
            self.process.kill()

    def log(self) -> str:
        return (self.directory / "log").read_text(errors="replace")

    def secret(self, name: str, value: str) -> None:
        path = self.directory / "secrets" / name
        path.touch(mode=0o600)
        path.write_text(value)

    def attempt(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command of `millstream` against this node. It may fail."""
        environment = (
            os.environ | self.variables | {"MILLSTREAM_ADMIN": self.admin, "MILLSTREAM_BOOTSTRAP": self.bootstrap}
        )
        command = [self.program, *arguments]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, env=environment, timeout=WAIT_MAX)

    def run(self, *arguments: str, stdin: str = "") -> str:
        """Runs a command that must succeed, and returns its output."""
        done = self.attempt(*arguments, stdin=stdin)
        assert done.returncode == 0, f"millstream {' '.join(arguments)}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def request(self, method: str, route: str, body: object = None) -> str:
        """Calls a route below /v1, which is much cheaper than a command. Returns the answer's text."""
        with closing(HTTPConnection(self.admin, timeout=WAIT_MAX)) as connection:
            content = None if body is None else json.dumps(body)
            connection.request(method, f"/v1/{route}", content, {"Content-Type": "application/json"})
            answer = connection.getresponse()
            try:
                text = answer.read().decode()
            except IncompleteRead as error:
                raise RequestError(answer.status, f"it broke off after {error.partial[-300:]!r}") from error
        if answer.status >= 300:
            raise RequestError(answer.status, text)
        return text

    def metrics(self) -> str:
        with closing(HTTPConnection(self.admin, timeout=PATIENCE)) as connection:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()

    def write(self, pipeline: dict[str, Any]) -> str:
        """Writes a pipeline file, and returns its path. JSON is YAML."""
        path = self.directory / f"{pipeline['pipeline']}.yaml"
        path.write_text(json.dumps(pipeline, ensure_ascii=False, indent=1))
        return str(path)

    def apply(self, pipeline: dict[str, Any]) -> None:
        self.run("apply", "--update-topics", self.write(pipeline))

    def apply_beside(self, pipeline: dict[str, Any]) -> None:
        """Applies a further pipeline. On workers, the commands still go to the one that `apply` has started."""
        self.apply(pipeline)

    def delete_beside(self, name: str) -> None:
        self.run("pipeline", "delete", name)

    def status(self) -> dict[str, Any]:
        return dict(json.loads(self.run("status", "--json")))

    def records(self, topic: str) -> list[tuple[str, str]]:
        """Returns the committed keys and values of a topic of JSON, in order within each partition. Null is empty."""
        lines = self.run("consume", "-t", topic, "--from", "beginning", "--until-end", "-f", r"%k\t%v\n")
        return [(key, value) for key, _, value in (line.partition("\t") for line in lines.split("\n")[:-1])]
