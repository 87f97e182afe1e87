"""Child processes, and their CPU time, memory and files."""

import contextlib
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from frame.lab import ROOT, Failure, require

sys.path.append(str(ROOT / "tests/support"))
import launcher

Command = Sequence[object]


def environment(more: Mapping[str, str] | None) -> dict[str, str]:
    """Leaves out the user's settings of Millstream, which could change a default or name another cluster."""
    return {name: value for name, value in os.environ.items() if not name.startswith("MILLSTREAM_")} | dict(more or {})


def call(command: Command, env: Mapping[str, str] | None = None, stdin: str = "") -> str:
    """Runs a command to its end, and returns its stdout."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(words, input=stdin, capture_output=True, text=True, env=environment(env))
    except FileNotFoundError:
        raise Failure(f"{words[0]} is not installed") from None
    require(done.returncode == 0, f"{' '.join(words)} has failed: {(done.stderr or done.stdout).strip()[-2000:]}")
    return done.stdout


def call_for_json(command: Command) -> Any:
    """Runs a command of `millstream`, and returns the last line of its JSON."""
    return json.loads((call([*command, "--json"]).splitlines() or ["null"])[-1])


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def disk_bytes(directory: Path) -> int:
    """Returns the space that the files below a directory take. Holes don't count."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.lstat(os.path.join(parent, name)).st_blocks * 512
    return total


class Process(launcher.Process):
    def cpu_seconds(self) -> float:
        """Returns the CPU time so far, with that of the children that have ended."""
        # The name, in parentheses, may contain anything. The state is the first field after it.
        fields = Path(f"/proc/{self.pid}/stat").read_text(errors="replace").rpartition(")")[2].split()
        return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")

    def status(self, name: str) -> int:
        self.require_running()
        lines = Path(f"/proc/{self.pid}/status").read_text(errors="replace").splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))

    def megabytes(self, name: str = "VmRSS") -> float:
        return self.status(name) * 1024 / 1e6

    def peak_megabytes(self) -> float:
        return self.megabytes("VmHWM")

    def written_bytes(self) -> int:
        """Returns the bytes of the pages of files that the process has made dirty so far."""
        counters = dict(line.split(": ") for line in Path(f"/proc/{self.pid}/io").read_text().splitlines())
        return int(counters["write_bytes"])

    def settle(self) -> None:
        """Waits until the process has done its work in the background, such as deleting topics, for 30 s at most."""
        for _ in range(100):
            before = self.cpu_seconds()
            time.sleep(0.3)
            if self.cpu_seconds() - before < 0.04:
                return

    def stop(self, seconds: float = 60) -> int:
        with contextlib.suppress(subprocess.TimeoutExpired):
            super().stop(seconds)
        return self.child.returncode


@contextlib.contextmanager
def running(command: Command, log: Path, env: Mapping[str, str] | None = None) -> Iterator[Process]:
    """Starts a program. It is killed at the end, unless it has ended by then."""
    log.unlink(missing_ok=True)
    process = Process(command, log, environment(env))
    try:
        yield process
    finally:
        process.kill()
