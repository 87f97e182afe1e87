"""SQL stages on Nexmark's events: beside Flink SQL, beside the same jobs in YAML, and at ten times the input."""

import contextlib
import statistics
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from frame.auctions import EVENTS, EVENTS_A_SECOND, QUERIES, RATE, Query, compile_plugins, node_runner, shared_backlog
from frame.flink_sql import HEAP_GB, flink_runner
from frame.job import CPU, MEMORY
from frame.kafka import topics_removed, warm_kafka
from frame.lab import Lab
from frame.model import OURS, Benchmark, Figures, Quantity, Run, Side
from frame.rounds import failing_as

GROUP = "sql"
FLINK_SQL = "Flink SQL"
MEAN = f"{RATE}, geometric mean"
BUDGET_BYTES = 128 << 20
BUDGET = "MB of budget"
ADDED = "most MB above q0"

Queries = Mapping[str, Query]
# The figures of each query.
Runs = dict[str, Figures]


def run_each(queries: Queries, run: Callable[[Query], Figures]) -> Runs:
    runs = {}
    for name, query in queries.items():
        with failing_as(name):
            runs[name] = run(query)
    return runs


def column(runs: Runs, heading: str) -> Figures:
    return {f"{name}, {heading}": figures[heading] for name, figures in runs.items()}


def on_node(
    name: str, queries: Queries, summary: Callable[[Runs], Figures], events: int = EVENTS, has_budget: bool = False
) -> Side:
    @contextlib.contextmanager
    def prepare(lab: Lab) -> Iterator[Run]:
        for query in {query.stage.get("plugin"): query for query in queries.values()}.values():
            compile_plugins(lab, query)
        env = {"MILLSTREAM_CONFIG_STATE_MEMORY_BYTES_MAX": str(BUDGET_BYTES)} if has_budget else {}
        with node_runner(lab, shared_backlog(lab, queries.values(), events), env) as run:
            yield lambda: summary(run_each(queries, run))

    return Side(name, prepare)


def speeds(runs: Runs) -> Figures:
    rates = column(runs, RATE)
    return {MEAN: statistics.geometric_mean(rates.values()), MEMORY: max(column(runs, MEMORY).values())} | rates


@contextlib.contextmanager
def on_flink(lab: Lab) -> Iterator[Run]:
    backlog = shared_backlog(lab, QUERIES.values())
    kafka = warm_kafka(lab)

    def run_all() -> Figures:
        with flink_runner(lab, backlog, kafka) as run:
            return speeds(run_each(QUERIES, run))

    with topics_removed(kafka):
        backlog.fill(kafka)
        yield run_all


BESIDE_FLINK = Benchmark(
    "nexmark",
    "Nexmark",
    f"""
Each query of [examples/nexmark](../../examples/nexmark) runs alone over {EVENTS:,} events in JSON, with
{EVENTS_A_SECOND:,} in each second of event time. It runs from topics to a topic, exactly once, until its last output
is committed. The rate counts all events, even if the query does not read the bids. The memory is the peak of all
queries. A round takes half an hour, so there is only one, and the ratio of a single query can be off by a third.

- **{OURS}** has a new node for each query. Its time begins before `apply`. `pipeline flush` closes the last windows.
- **{FLINK_SQL}** runs all queries in one JVM, each after a full run of the same query as a warm-up. Its time begins
  when it fetches its first record, and the end of the input closes its last windows. It has object reuse,
  mini-batches, two-phase and split distinct aggregation, buffered upserts, and a checkpoint every 30 s and at the end.
  Its state is on a heap of up to {HEAP_GB} GB, which largely decides its memory. Kafka's memory is not counted.
- **Check:** the number and a checksum of the live rows equal PostgreSQL's. Averages are compared without their
  fractions, which Flink does not compute.
""",
    (on_node(OURS, QUERIES, speeds), Side(FLINK_SQL, on_flink, needs_kafka=True)),
    (
        Quantity(
            "throughput vs Flink SQL, geometric mean", (OURS, MEAN), (FLINK_SQL, MEAN), at_least=3, is_headline=True
        ),
        Quantity("peak memory vs Flink SQL", (OURS, MEMORY), (FLINK_SQL, MEMORY), at_most=1 / 3),
        *(Quantity(name, (OURS, f"{name}, {RATE}"), (FLINK_SQL, f"{name}, {RATE}"), at_least=1) for name in QUERIES),
    ),
    GROUP,
    rounds=1,
)

TOTALS = "SELECT auction, count(*) AS bids, sum(price) AS total, max(price) AS highest FROM bid GROUP BY auction"
WINDOWS = """
SELECT bidder, (extract(epoch FROM window_start) * 1000)::bigint AS start,
    (extract(epoch FROM window_end) * 1000)::bigint AS "end", count(*) AS bids
FROM tumble(bid, _timestamp, interval '10 s') b GROUP BY window_start, window_end, bidder
"""
DIRECTORIES = """(.url | split("/")) as $parts
| {auction, bidder, price, channel, outer_dir: $parts[3], middle_dir: $parts[4], inner_dir: $parts[5]}"""
AS_SQL = {
    "filter": QUERIES["q2"],
    "map": QUERIES["q22"],
    "totals": Query(TOTALS, {"sql": TOTALS}, "auction"),
    "windows": Query(WINDOWS, {"sql": WINDOWS}),
}


def with_plugin(job: str, plugin: str, **config: object) -> tuple[str, Query]:
    return job, replace(AS_SQL[job], stage={"from": "bid", "plugin": f"builtin:{plugin}", "config": config})


TOTAL_VALUES = {"bids": "count", "total": {"sum": "price"}, "highest": {"max": "price"}}
AS_YAML = dict(
    [
        with_plugin("filter", "jq", program="select(.auction % 123 == 0) | {auction, price}"),
        with_plugin("map", "jq", program=DIRECTORIES),
        with_plugin("totals", "aggregate", by="auction", emit="batch", values=TOTAL_VALUES),
        with_plugin("windows", "aggregate", by="bidder", window="10s", values={"bids": "count"}),
    ]
)


def costs(runs: Runs) -> Figures:
    return column(runs, CPU)


BESIDE_YAML = Benchmark(
    "sql-cost",
    "SQL beside YAML",
    f"""
Four jobs read the bids among {EVENTS:,} events of Nexmark, as SQL and as built-in plugins. `builtin:jq` does the filter
of q2 and the map of q22. `builtin:aggregate` does totals by auction, with `emit: batch`, and the windows of q12. CPU
time is that of the whole node. **Check:** the number and a checksum of the live rows equal PostgreSQL's.
""",
    (on_node("SQL", AS_SQL, costs), on_node("YAML", AS_YAML, costs)),
    tuple(
        Quantity(f"{job}: CPU time of SQL vs YAML", ("SQL", f"{job}, {CPU}"), ("YAML", f"{job}, {CPU}"), at_most=1.2)
        for job in AS_SQL
    ),
    GROUP,
)

FEWER_EVENTS = 300_000
GROWING = {name: QUERIES[name] for name in ("q0", "q9", "q16", "q18", "q19", "q20")}


def memory(runs: Runs) -> Figures:
    peaks = column(runs, MEMORY)
    return {ADDED: max(peaks.values()) - runs["q0"][MEMORY], BUDGET: BUDGET_BYTES / 1e6} | peaks


TENFOLD = Benchmark(
    "sql-memory",
    "Memory of SQL at ten times the input",
    f"""
Five queries of Nexmark whose state grows with the input run over {FEWER_EVENTS:,} events, and over ten times as many.
`state.memory.bytes.max` is {BUDGET_BYTES >> 20} MiB. q0 has no state, so it shows the memory that a node needs outside
that budget. A query with several pieces needs more there: each has its own plugin instances and buffers.
**Check:** the number and a checksum of the live rows equal PostgreSQL's.
""",
    tuple(on_node(f"{times} ×", GROWING, memory, times * FEWER_EVENTS, has_budget=True) for times in (1, 10)),
    (Quantity("memory above q0 vs the budget, at ten times the input", ("10 ×", ADDED), ("10 ×", BUDGET), at_most=1),),
    GROUP,
    rounds=1,
)

BENCHMARKS = (BESIDE_FLINK, BESIDE_YAML, TENFOLD)
