"""The pause of producers and of a stage when one of three brokers goes away."""

import time
from collections.abc import Callable
from functools import partial

from frame.broker import PARTITIONS
from frame.lab import Lab, until
from frame.model import Benchmark, Figures, Quantity, simple_side
from frame.node import Node, new_cluster
from frame.process import Process
from frame.traffic import Traffic

RATE = 1000
KEYS = 200_000
PAUSE = "seconds of pause"
REPLICAS = ("--replication-factor", 3, "--config", "min.insync.replicas=2")
PIPELINE = """
pipeline: count
stages:
  count: {from: in, plugin: builtin:aggregate, config: {values: {n: count}}, to: out, standby: 1}
"""


def start_stage(node: Node) -> None:
    """Returns when the state has all keys, all brokers work, and all standbys have caught up."""
    keys = node.lab.size(KEYS, 1000)
    node.create("out", *REPLICAS)
    node.apply(PIPELINE)
    node.fill("in", ((b"old-%d" % number, b"{}", 0) for number in range(keys)))

    def is_settled() -> bool:
        rows = node.control("state", "list")
        copies = [copy for row in rows for copy in (row, *row["standbys"]) if copy["restoring"] is None]
        is_spread = len(copies) == 2 * PARTITIONS and len({row["broker"] for row in rows}) == 3
        return is_spread and sum(node.ends("out")) >= keys

    until("the stage and its standbys have all keys", is_settled, 0.3)


def pause(end: Callable[[Process], None], is_controller: bool, has_stage: bool, lab: Lab) -> Figures:
    with new_cluster(lab) as nodes:
        nodes[0].create("in", *REPLICAS)
        if has_stage:
            start_stage(nodes[0])
        with Traffic(nodes[0], RATE, has_stage).running() as traffic:
            arrivals = traffic.outputs if has_stage else traffic.acknowledgements
            traffic.await_new(arrivals)
            time.sleep(1)
            controller = nodes[0].control("cluster", "status")["controller"]
            victim = nodes[controller - 1 if is_controller else controller % len(nodes)]
            since = time.monotonic()
            end(victim.process)
            traffic.await_new(arrivals)
            # A second pause may follow, when leaders or partitions of the stage move again.
            time.sleep(1)
            traffic.await_new(arrivals)
            return {PAUSE: arrivals.longest_gap(since)}


KILLED = "a producer; the controller is killed"
STAGE = "a stage with a standby; the controller is killed"

BENCHMARK = Benchmark(
    "failover",
    "Failover",
    f"""
Each run has a new cluster of three brokers. An idempotent producer sends {RATE:,} records a second to 6 partitions with
3 replicas and `min.insync.replicas=2`. Then a broker gets SIGKILL or SIGTERM. The pause is the longest time in which
some partition acknowledges nothing. For the stage, which counts by key and has {KEYS:,} keys, it is the longest time in
which a consumer gets no committed output of some partition. The clients ask for leaders each 50 ms: with librdkafka's
defaults, they can take a second longer. No partition gets a new leader before there is a new controller. A broker that
hangs is fenced only after `broker.session.timeout.ms`. **Check:** each record is stored once, and counted once.
""",
    (
        simple_side(KILLED, partial(pause, Process.kill, True, False)),
        simple_side("a producer; the controller is stopped", partial(pause, Process.stop, True, False)),
        simple_side("a producer; another broker is killed", partial(pause, Process.kill, False, False)),
        simple_side(STAGE, partial(pause, Process.kill, True, True)),
    ),
    (
        Quantity(
            "the controller is killed: all partitions acknowledge again",
            (KILLED, PAUSE),
            unit="s",
            at_most=0.5,
            in_every_round=True,
        ),
        Quantity(
            "the controller is killed: a stage with a standby continues",
            (STAGE, PAUSE),
            unit="s",
            at_most=1,
            in_every_round=True,
        ),
    ),
)
