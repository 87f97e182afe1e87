"""The CPU time and the memory of the servers at an address of this machine."""

import contextlib
import os
import sys
from collections.abc import Iterator

# The state of a socket in /proc/net/tcp that accepts connections.
LISTENING = "0A"


class Servers:
    """The processes that listen at `bootstrap`, which separates the addresses of several brokers with commas."""

    def __init__(self, bootstrap: str) -> None:
        self.processes = {listener(int(address.rpartition(":")[2])) for address in bootstrap.split(",")}

    def seconds(self) -> float:
        """The CPU time since they started, with that of their children that have ended."""
        return sum(map(processor_seconds, self.processes))


def listener(port: int) -> int:
    """The process that listens at `port`."""
    processes = listeners(port)
    if len(processes) != 1:
        sys.exit(f"{len(processes)} processes that this user may look at listen at port {port}: there must be one")
    return processes[0]


def listeners(port: int) -> list[int]:
    """The processes that listen at `port`, of those that this user may look at."""
    sockets = {f"socket:[{inode}]" for inode in listening_inodes(port)}
    return [int(name) for name in os.listdir("/proc") if name.isdigit() and not sockets.isdisjoint(files(name))]


def listening_inodes(port: int) -> Iterator[str]:
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        if not os.path.exists(table):
            continue
        with open(table, encoding="ascii") as rows:
            next(rows)
            for row in rows:
                _, local, _, state, _, _, _, _, _, inode, *_ = row.split()
                if state == LISTENING and int(local.rpartition(":")[2], 16) == port:
                    yield inode


def files(process: str) -> Iterator[str]:
    """What a process has open; nothing if it has ended, or belongs to somebody else."""
    directory = f"/proc/{process}/fd"
    names = []
    with contextlib.suppress(OSError):
        names = os.listdir(directory)
    for name in names:
        with contextlib.suppress(OSError):
            yield os.readlink(os.path.join(directory, name))


def processor_seconds(process: int) -> float:
    with open(f"/proc/{process}/stat", encoding="utf-8", errors="replace") as file:
        # The name, in parentheses, may contain anything. The state is the first field after it.
        fields = file.read().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def resident_kib(process: int) -> int:
    """The resident memory (RSS); 0 if the process has ended, and its parent has not waited for it yet."""
    with open(f"/proc/{process}/status", encoding="utf-8", errors="replace") as file:
        return next((int(line.split()[1]) for line in file if line.startswith("VmRSS")), 0)
