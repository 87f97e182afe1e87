"""A Millstream node of a benchmark's own, on free ports."""

import contextlib
import json
import mmap
import urllib.request
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from frame.broker import Broker
from frame.lab import CACHE, Failure, Lab, require, until
from frame.process import Command, call_for_json, free_ports, running
from launcher import ANY_PORTS  # frame.process has added its directory to the path


@cache
def plugin_cache(binary: str) -> dict[str, str]:
    """Returns the environment in which a plugin is compiled only once, and not by each new node."""
    with open(binary, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        # An old binary refuses a setting that it doesn't know.
        if content.find(b"plugin.cache.dir") < 0:
            return {}
    (CACHE / "compiled").mkdir(mode=0o700, parents=True, exist_ok=True)
    return {"MILLSTREAM_CONFIG_PLUGIN_CACHE_DIR": str(CACHE / "compiled")}


@dataclass
class Node(Broker):
    admin: str
    directory: Path

    @property
    def data(self) -> Path:
        return self.directory / "data"

    def control(self, *arguments: object) -> Any:
        """Runs a command of `millstream` that takes `--admin`, and returns its JSON."""
        return call_for_json([self.lab.binary, *arguments, "--admin", self.admin])

    def get(self, path: str) -> str:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.admin}/{path}") as response:
            return response.read().decode()

    def metrics(self) -> str:
        return self.get("metrics")

    def counter(self, prefix: str) -> float:
        """Returns the sum of the series that begin with `millstream_` and the prefix."""
        lines = [line for line in self.metrics().splitlines() if line.startswith(f"millstream_{prefix}")]
        require(lines, f"the node has no metric millstream_{prefix}")
        return sum(float(line.split()[-1]) for line in lines)

    def apply(self, pipeline: str) -> None:
        file = self.directory / "pipeline.yaml"
        file.write_text(pipeline)
        self.control("apply", file)


@contextlib.contextmanager
def node_in(
    lab: Lab, directory: Path, flags: Command = ANY_PORTS, env: Mapping[str, str] | None = None
) -> Iterator[Node]:
    """Runs a node with the data that is in the directory."""
    command = [lab.binary, "up", "--json", "--data-dir", directory / "data", *flags]
    with running(command, directory / "node.log", plugin_cache(lab.binary) | dict(env or {})) as process:
        ready = json.loads(process.wait_until_ready(interval=0.002))
        yield Node(lab, ready["kafka"], process, ready["admin"], directory)


@contextlib.contextmanager
def new_node(lab: Lab, flags: Command = ANY_PORTS, env: Mapping[str, str] | None = None) -> Iterator[Node]:
    with lab.directory() as directory, node_in(lab, directory, flags, env) as node:
        yield node


@contextlib.contextmanager
def new_cluster(lab: Lab, env: Mapping[str, str] | None = None) -> Iterator[list[Node]]:
    """Runs three brokers, which all vote. Clients of each know the addresses of all."""
    with contextlib.ExitStack() as stack:
        nodes, ports = [], free_ports(3)
        for number, port in enumerate(ports, 1):
            flags = [*ANY_PORTS[:4], "--inter-broker", f"127.0.0.1:{port}", "--node-id", number]
            joining = ["--join", f"127.0.0.1:{ports[0]}"] if nodes else []
            nodes.append(stack.enter_context(new_node(lab, [*flags, *joining], env)))
        addresses = ",".join(node.address for node in nodes)
        for node in nodes:
            node.address = addresses
            node.others = [other.process for other in nodes if other is not node]

        def all_vote() -> bool:
            with contextlib.suppress(Failure):
                return sum(broker["is_voter"] for broker in nodes[0].control("cluster", "status")["brokers"]) == 3
            return False

        until("all brokers vote", all_vote)
        yield nodes


@contextlib.contextmanager
def replicated_node(lab: Lab) -> Iterator[Node]:
    """Returns one of three brokers. Topics get three replicas, of which two must be in sync."""
    with new_cluster(lab, {"MILLSTREAM_CONFIG_MIN_INSYNC_REPLICAS": "2"}) as nodes:
        yield nodes[0]
        nodes[0].require_replicated()
