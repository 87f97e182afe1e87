"""The pause of a stage while its plugin is swapped under load."""

import re
import time
from collections import Counter

from frame.lab import Lab, require
from frame.model import OURS, Benchmark, Figures, simple_side
from frame.node import Node, new_node
from frame.traffic import Traffic

SWAPS = 100
RATE = 10_000
PIPELINE = """
pipeline: swaps
plugins:
  count: {file: builtin:aggregate, config: {values: {n: count}}}
stages:
  count: {from: in, plugin: count, to: out, parallelism: 2}
"""
# Another configuration is another version. Both write the same counts.
CONFIGS = ('{"values": {"n": "count"}, "emit": "change"}', '{"values": {"n": "count"}}')
BUCKET = re.compile(r'^millstream_stage_plugin_swap_seconds_bucket\{.*le="([^"]+)".*\} (\S+)$', re.MULTILINE)


def pauses(node: Node) -> Figures:
    """Returns the upper bounds of the histogram's buckets in which the median and the p99 lie."""
    found = BUCKET.findall(node.metrics())
    buckets: Counter[float] = Counter()
    for bound, count in found:
        buckets[float(bound)] += int(float(count))
    total = max(buckets.values(), default=0)
    require(total, "the node has counted no swap")
    shares = {"median pause, ms at most": 0.5, "p99, ms at most": 0.99}
    return {
        column: 1000 * min(bound for bound, count in buckets.items() if count >= share * total)
        for column, share in shares.items()
    }


def swap(lab: Lab) -> Figures:
    with new_node(lab) as node:
        node.create("in")
        node.create("out")
        node.apply(PIPELINE)
        with Traffic(node, lab.size(RATE, 500), is_counted=True).running() as traffic:
            for number in range(lab.size(SWAPS, 4)):
                traffic.await_new(traffic.outputs)
                deployed = node.control("plugin", "deploy", "swaps/count", "--config", CONFIGS[number % 2])
                require(deployed["swapped"] == ["count"], f"the plugin was not swapped: {deployed}")
                time.sleep(0.1)
        return pauses(node)


BENCHMARK = Benchmark(
    "swaps",
    "Swap of a plugin",
    f"""
A stage counts {RATE:,} records a second by key, while {SWAPS} versions of `builtin:aggregate` are deployed in turn. The
pause is that of a task between two batches, from the metric `millstream_stage_plugin_swap_seconds`. The versions differ
in their configuration. A new component is compiled before its swap, in a process with a low priority. **Check:** each
record is counted once.
""",
    (simple_side(OURS, swap),),
    group="more",
)
