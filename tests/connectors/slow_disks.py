"""Three brokers whose syncs are slow: elections, and requests to a broker whose metadata is behind."""

import json
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from confluent_kafka import Producer

from checks import WAIT_MAX, not_in_gate, run_tests
from node import Node


class SlowNode(Node):
    def __init__(self, library: Path, flags: Sequence[str] = ()) -> None:
        super().__init__({"default.replication.factor": "3"}, flags)
        # Several nodes start at once, so they can't take their variables from this process.
        script = self.directory / "millstream"
        variables = f'LD_PRELOAD="{library}" SYNC_DELAY_FILE="{self.directory}/delay"'
        script.write_text(f'#!/bin/sh\nexec env {variables} "{self.program}" "$@"\n')
        script.chmod(0o700)
        self.program = str(script)

    def delay_syncs(self, milliseconds: int) -> None:
        (self.directory / "delay").write_bytes(bytes(milliseconds))


def start_together(nodes: Sequence[Node]) -> None:
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(Node.start, nodes))


@contextmanager
def three_brokers(milliseconds: int = 0, has_seeds: bool = False) -> Iterator[list[SlowNode]]:
    """Without seeds, the first one is the controller."""
    with ExitStack() as stack:
        library = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "slow_syncs.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_syncs.c")], check=True)
        first = SlowNode(library)
        nodes = [first, *(SlowNode(library, ["--node-id", number, "--join", first.inter_broker]) for number in "23")]
        for node in nodes:
            stack.push(node)
            node.delay_syncs(milliseconds)
            if has_seeds:
                node.flags = node.flags[:2]
                node.settings["cluster.seeds"] = ",".join(seed.inter_broker for seed in nodes)
        start_together(nodes)
        yield nodes


def acknowledged(nodes: Sequence[Node], count: int) -> int:
    """Sends records to all partitions of the topic `t`."""
    producer = Producer({"bootstrap.servers": ",".join(node.bootstrap for node in nodes), "log_level": 0})
    errors: list[object] = []
    for number in range(count):
        producer.produce("t", str(number), partition=number % 3, on_delivery=lambda error, _: errors.append(error))
    producer.flush(WAIT_MAX)
    return errors.count(None)


def a_broker_that_lags_knows_what_another_has_just_made() -> None:
    with three_brokers() as (first, _, lagging):
        lagging.delay_syncs(300)
        for name in ("a", "b"):
            first.request("POST", "topics", {"name": name, "partitions": 3})
            lagging.request("POST", f"topics/{name}/records", {"id": 1})
        first.request("POST", "topics", {"name": "c"})
        assert json.loads(lagging.request("GET", "topics/c"))["name"] == "c"
        text = "pipeline: p\nstages: {s: {from: a, to: c}}"
        first.request("POST", "pipelines", {"file": "p.yaml", "text": text, "plugins": {}})
        assert json.loads(lagging.request("GET", "pipelines")) == ["p"]


@not_in_gate
def a_broker_whose_sync_outlasts_a_session_stays_registered() -> None:
    with three_brokers() as (first, _, slow):
        slow.stop()
        slow.delay_syncs(3000)
        slow.start()
        assert "its session has ended" not in first.log()
        assert [broker["state"] for broker in json.loads(first.request("GET", "cluster"))["brokers"]] == ["alive"] * 3


def found_fail_over_and_restart(milliseconds: int, has_seeds: bool) -> None:
    times = [time.monotonic()]

    def report(step: str) -> None:
        times.append(time.monotonic())
        print(f"  syncs of {milliseconds} ms, {step}: {times[-1] - times[-2]:.1f} s", flush=True)

    with three_brokers(milliseconds, has_seeds) as nodes:
        report("founding")
        assert not any("fencing a broker" in node.log() for node in nodes)
        nodes[0].request("POST", "topics", {"name": "t", "partitions": 3})
        assert acknowledged(nodes, 30) == 30
        report("a topic and its first records")
        assert not any("shrinking ISRs" in node.log() for node in nodes)
        controller = nodes[json.loads(nodes[0].request("GET", "cluster"))["controller"] - 1]
        controller.kill()
        assert acknowledged([node for node in nodes if node is not controller], 30) == 30
        report("records after the controller is killed")
        for node in nodes:
            node.kill()
        start_together(nodes)
        report("restart of all brokers")
        assert acknowledged(nodes, 30) == 30
        report("records after the restart")
        # The producer is not idempotent, so it may add duplicates.
        stored = Counter(value for _, value in nodes[0].records("t"))
        assert all(stored[str(number)] >= 3 for number in range(30)), stored


@not_in_gate
def a_cluster_works_with_syncs_of_450_ms() -> None:
    found_fail_over_and_restart(450, has_seeds=False)


@not_in_gate
def a_cluster_works_with_syncs_of_3_s() -> None:
    found_fail_over_and_restart(3000, has_seeds=False)


@not_in_gate
def a_cluster_of_seeds_works_with_slow_syncs() -> None:
    found_fail_over_and_restart(3000, has_seeds=True)


if __name__ == "__main__":
    run_tests([test for name, test in globals().items() if name.startswith("a_")])
