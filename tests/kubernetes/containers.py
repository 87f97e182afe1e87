"""Runs $MILLSTREAM as an engine would run the image: with its own network, names, files and user.

The script that uses this needs namespaces of its own, as run.sh makes them. It plays the machine of the containers.
"""

import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from checks import WAIT_MAX
from programs import attempt, run

# As in the image.
ENTRYPOINT = "/usr/bin/millstream"
IMAGE_USER = 10001
# The machine's addresses in the network of the containers, and in the network outside. No route leads from there in.
INSIDE, OUTSIDE = "10.244.0.1", "192.0.2.1"

_numbers = itertools.count(20)


class Machine:
    """Has both networks, their names, and a directory for files. Use it with `with`."""

    def __enter__(self) -> Machine:
        self.directory = Path(tempfile.mkdtemp(prefix="containers-"))
        self.make_directory("names", 0o755)
        self.set_names([], "none")
        self.set_names([])
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        run("ip", "link", "set", "lo", "up")
        for number, (bridge, address) in enumerate([("inside", INSIDE), ("outside", OUTSIDE)]):
            # Without an address of its own, a bridge takes that of a container, and loses it with the container.
            run("ip", "link", "add", bridge, "up", "address", f"02:00:00:00:00:0{number + 1}", "type", "bridge")
            run("ip", "address", "add", f"{address}/24", "dev", bridge)
        for setting in ["ip_forward", "conf/inside/route_localnet"]:
            Path("/proc/sys/net/ipv4", setting).write_text("1")
        return self

    def __exit__(self, *_: object) -> None:
        shutil.rmtree(self.directory, ignore_errors=True)

    def make_directory(self, name: str, mode: int, group: int = 0) -> Path:
        path = self.directory / name
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(mode)
        return path

    def set_names(self, names: list[tuple[str, str]], file: str = "hosts") -> None:
        """Replaces the names that containers can look up, each with its address."""
        new = self.directory / "names/new"
        new.write_text("".join(f"{address} {name}\n" for name, address in [("localhost", "127.0.0.1"), *names]))
        new.chmod(0o644)
        new.rename(new.with_name(file))

    def forward(self, ports: dict[tuple[str, int], tuple[str, int]]) -> None:
        """Replaces the ports of the machine that lead to ports of containers."""
        rules = "".join(f"ip daddr {a} tcp dport {p} dnat to {to}:{port}; " for (a, p), (to, port) in ports.items())
        table = f"""flush ruleset
            table ip ports {{
                chain arriving {{ type nat hook prerouting priority -100; {rules} }}
                chain local {{ type nat hook output priority -100; {rules} }}
                chain leaving {{ type nat hook postrouting priority 100; ip saddr 127.0.0.1 oif inside masquerade; }}
            }}
        """
        run("nft", "-f", "-", stdin=table)


class Host:
    """A network namespace in the network `inside` or `outside`. No address is used twice."""

    def __init__(self, network: str) -> None:
        number = next(_numbers)
        self.name = f"host{number}"
        self.address = f"{(INSIDE if network == 'inside' else OUTSIDE)[:-1]}{number}"
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "up", "master", network, "type", "veth", "peer", "eth0", "netns", self.name)
        commands = ["link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0"]
        commands += [f"route add default via {INSIDE}"] if network == "inside" else []
        run("ip", "-n", self.name, "-batch", "-", stdin="\n".join(commands) + "\n")
        self.prefix = ["nsenter", f"--net=/run/netns/{self.name}"]

    def remove(self) -> None:
        run("ip", "link", "delete", self.name)
        run("ip", "netns", "delete", self.name)


@dataclass
class Container:
    """Without a host, it is in the machine's network. A mount is a directory, its path inside, and `is_read_only`."""

    machine: Machine
    name: str
    host: Host | None
    environment: dict[str, str] = field(default_factory=dict)
    mounts: list[tuple[Path, str, bool]] = field(default_factory=list)
    user: int = IMAGE_USER
    # The first one is the primary group.
    groups: tuple[int, ...] = (IMAGE_USER,)
    # If false, it can only look up localhost.
    knows_names: bool = True

    def command(self) -> list[str]:
        """Returns the words before a command that runs in the container, with a read-only root and no capabilities."""
        words = ["bwrap", "--unshare-uts", "--hostname", self.name, "--clearenv", "--chdir", "/"]
        for path in filter(Path.exists, map(Path, ["/lib", "/lib64", "/usr/lib", "/usr/bin/setpriv"])):
            words += ["--dir", str(path.parent), "--ro-bind", str(path), str(path)]
        words += ["--ro-bind", os.environ["MILLSTREAM"], ENTRYPOINT, "--proc", "/proc", "--dev", "/dev"]
        words += ["--ro-bind", str(self.machine.directory / "names"), "/names"]
        words += ["--dir", "/etc", "--symlink", "/names/hosts" if self.knows_names else "/names/none", "/etc/hosts"]
        for source, target, is_read_only in self.mounts:
            words += ["--dir", target, "--ro-bind" if is_read_only else "--bind", str(source), target]
        for name, value in ({"PATH": "/usr/bin"} | self.environment).items():
            words += ["--setenv", name, value]
        user = [f"--reuid={self.user}", f"--regid={self.groups[0]}", f"--groups={','.join(map(str, self.groups))}"]
        words += ["--remount-ro", "/", "/usr/bin/setpriv", *user, "--no-new-privs", "--bounding-set=-all", "--"]
        return [*(self.host.prefix if self.host else []), *words]

    def attempt(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command of `millstream` in the container. It may fail."""
        return attempt(*self.command(), ENTRYPOINT, *arguments, stdin=stdin)

    def run(self, *arguments: str, stdin: str = "") -> str:
        return run(*self.command(), ENTRYPOINT, *arguments, stdin=stdin)

    def start(self, command: list[str]) -> None:
        """Starts the main process, as process 1."""
        reader, writer = os.pipe()
        words = self.command()
        after = words.index("bwrap") + 1
        words[after:after] = ["--unshare-pid", "--as-pid-1", "--info-fd", str(writer)]
        with (self.machine.directory / f"{self.name}.log").open("a") as log:
            self.process = subprocess.Popen([*words, *command], stdout=log, stderr=log, pass_fds=[writer])
        os.close(writer)
        with open(reader) as info:
            self.pid = int(json.load(info)["child-pid"])

    def log(self) -> str:
        return (self.machine.directory / f"{self.name}.log").read_text(errors="replace")[-4000:]

    def assert_running(self) -> None:
        assert self.process.poll() is None, f"{self.name} has ended:\n{self.log()}"

    def stop(self) -> None:
        self.assert_running()
        os.kill(self.pid, signal.SIGTERM)
        assert self.process.wait(WAIT_MAX) == 0, self.log()

    def kill(self) -> None:
        if self.process.poll() is None:
            os.kill(self.pid, signal.SIGKILL)
            self.process.wait()

    def records(self, topic: str, *flags: str) -> list[str]:
        return self.run("consume", "-t", topic, "--from", "beginning", "--until-end", *flags).splitlines()
