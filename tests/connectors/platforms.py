"""Three brokers, and workers on Apache Kafka. A test that is written for a `Node` runs on both."""

import json
import os
import secrets
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from checks import PATIENCE, eventually
from node import Node, Process
from servers import free_port


class Cluster(Node):
    """Commands go to the first broker, and `kill` kills only that one."""

    def __init__(self) -> None:
        super().__init__({"default.replication.factor": "3"})
        self.others = ExitStack()

    def __enter__(self) -> Cluster:
        with ExitStack() as started:
            started.push(super().__enter__())
            for number in ("2", "3"):
                self.others.enter_context(Node(self.settings, ["--node-id", number, "--join", self.inter_broker]))
            started.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.others.close()
        super().__exit__()


class Workers(Node):
    """Two workers run the pipeline that was applied last. Commands and `flags` go to the first; `kill` kills both."""

    def __init__(self) -> None:
        super().__init__()
        # A worker validates files only for commands with its token.
        self.variables["MILLSTREAM_TOKEN"] = secrets.token_hex()
        self.file = ""
        self.workers: list[Process] = []
        # The only worker of each further pipeline, and its admin address.
        self.beside: dict[str, tuple[Process, str]] = {}

    def __enter__(self) -> Workers:
        script = Path(__file__).parents[1] / "clients/workers/kafka.sh"
        # Kafka runs until the shell's input ends.
        command = ["bash", "-c", '. "$0" >&2 && start_kafka >&2 && echo "$base" && cat', script]
        self.kafka = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.kafka.stdout
        self.bootstrap = f"127.0.0.1:{int(self.kafka.stdout.readline())}"
        return self

    def __exit__(self, *_: object) -> None:
        for worker, _admin in self.beside.values():
            worker.kill()
        super().__exit__()
        self.kafka.communicate()

    def start(self) -> None:
        self.start_worker(self.admin)
        self.start_worker(f"127.0.0.1:{free_port()}")

    def launch(self, file: str, admin: str, log_name: str, flags: Sequence[str] = ()) -> Process:
        command = [self.program, "run", file, "--bootstrap", self.bootstrap, "--admin", admin, "--replace", *flags]
        log = self.directory / f"log-{log_name}"
        log.unlink(missing_ok=True)
        # A killed worker leaves its temporary files.
        return Process(command, log, os.environ | self.variables | {"TMPDIR": str(self.directory)})

    def start_worker(self, admin: str) -> None:
        worker = self.launch(self.file, admin, str(len(self.workers)), () if self.workers else self.flags)
        self.workers.append(worker)
        worker.wait_until_ready("admin on http")
        eventually(lambda: worker.require_running() or self.status()["stages"], "the worker runs its file")

    def stop(self) -> None:
        for worker in self.workers:
            worker.child.terminate()
        while self.workers:
            self.workers[-1].child.wait(PATIENCE)
            self.workers.pop()

    def kill(self) -> None:
        for worker in self.workers:
            worker.child.kill()
        self.stop()

    def apply(self, pipeline: dict[str, Any]) -> None:
        self.stop()
        self.file = self.write(pipeline)
        self.start()

    def apply_beside(self, pipeline: dict[str, Any]) -> None:
        name, admin = pipeline["pipeline"], f"127.0.0.1:{free_port()}"
        if name in self.beside:
            self.beside[name][0].stop(PATIENCE)
        worker = self.launch(self.write(pipeline), admin, name)
        self.beside[name] = worker, admin
        worker.wait_until_ready("admin on http")

        def stages() -> Any:
            return worker.require_running() or json.loads(self.run("status", "--json", "--admin", admin))["stages"]

        eventually(stages, "the worker runs its file")

    def delete_beside(self, name: str) -> None:
        worker, admin = self.beside.pop(name)
        self.run("pipeline", "delete", name, "--admin", admin)
        worker.stop(PATIENCE)
