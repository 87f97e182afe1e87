"""Starts and stops the nodes of the tests and benchmarks in Python. It works with the binary of every release."""

import os
import re
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from patience import WAIT_MAX

ANY_PORTS = ("--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--inter-broker", "127.0.0.1:0")


def configured(settings: Mapping[str, object]) -> dict[str, str]:
    """Returns the environment of a node with these configuration keys."""
    names = {f"MILLSTREAM_CONFIG_{key.upper().replace('.', '_')}": str(value) for key, value in settings.items()}
    return os.environ | names


class Process:
    """Starts a command, and appends its stdout and stderr to the log."""

    def __init__(self, command: Sequence[object], log: Path, env: Mapping[str, str], cwd: Path | None = None) -> None:
        words = [str(word) for word in command]
        self.log = log
        with log.open("ab") as file:
            self.log_start = file.tell()
            self.child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=env, cwd=cwd)
        self.pid = self.child.pid

    def output(self) -> str:
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def require_running(self) -> None:
        code = self.child.poll()
        assert code is None, f"the process of {self.log} has ended with the code {code}:\n{self.output()[-3000:]}"

    def wait_until_ready(self, mark: str = 'ready: .*Kafka clients|"ready":true', interval: float = 0.02) -> str:
        """Returns the first line that matches `mark`. With `--json`, it has the addresses `kafka` and `admin`."""
        deadline = time.monotonic() + WAIT_MAX
        while True:
            self.require_running()
            if line := re.search(f"^.*({mark}).*\n", self.output(), re.MULTILINE):
                return line[0]
            assert time.monotonic() < deadline, f"the node is not ready after {WAIT_MAX:g} s:\n{self.output()[-3000:]}"
            time.sleep(interval)

    def stop(self, seconds: float = WAIT_MAX) -> int:
        """Sends SIGTERM, and returns the exit code. After a timeout, it kills the process and fails."""
        self.child.terminate()
        try:
            return self.child.wait(seconds)
        finally:
            self.kill()

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()
