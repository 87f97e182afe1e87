"""The benchmarks of pipelines at ten times their size."""

from collections.abc import Callable
from functools import partial

from frame.job import MEMORY, SECONDS, Job
from frame.model import Benchmark, Quantity, Side, simple_side
from frame.runners import on_node
from subjects import access_log, delay, idle, jq, state


def growth(of: Benchmark, sides: tuple[Side, Side], columns: dict[str, str], sizes: str) -> Benchmark:
    """`columns` has the columns whose figures may grow tenfold at most, by the names of the figures."""
    small, large = (side.name for side in sides)
    quantities = tuple(Quantity(what, (large, column), (small, column), at_most=10) for what, column in columns.items())
    return Benchmark(f"{of.name}-x10", of.title, sizes, sides, quantities, "tenfold", of.reads_access_log)


def of_job(of: Benchmark, job: Callable[..., Job], sizes: str) -> Benchmark:
    sides = on_node(job, "1 ×"), on_node(partial(job, times=10), "10 ×")
    return growth(of, sides, {"time": SECONDS, "memory": MEMORY}, sizes)


BENCHMARKS = (
    of_job(access_log.BENCHMARK, access_log.job, "ten times the lines"),
    of_job(state.WINDOWS, state.window_job, "ten times the records and windows"),
    of_job(state.JOINS, state.join_job, "ten times the orders and payments"),
    of_job(state.LOOKUPS, state.lookup_job, "ten times the records and rows"),
    of_job(state.COUNTS, state.count_job, "10,000,000 keys in `builtin:aggregate`, each with one record"),
    of_job(jq.BENCHMARK, partial(jq.job, jq.JQ), "ten times the records"),
    growth(
        delay.STAGES,
        (delay.stages("1 ×", 1), delay.stages("10 ×", 1, 10 * delay.RATE)),
        {"median delay": delay.MEDIAN, "memory": MEMORY},
        "ten times the records a second, through one stage",
    ),
    growth(
        idle.BENCHMARK,
        (
            simple_side("20 stages", partial(idle.idle_stages, idle.PIPELINES // 10)),
            simple_side(idle.FULL, partial(idle.idle_stages, idle.PIPELINES)),
        ),
        {"time of `apply`": idle.LATE_APPLY, "memory": idle.MEMORY},
        "200 stages in place of 20",
    ),
)
