"""Runs the sides of a benchmark in turn."""

import contextlib
import dataclasses
import time
from collections.abc import Iterator

from frame.lab import Failure, Lab
from frame.model import Benchmark, Samples, Side
from frame.tables import number


def beside(side: str, label: str) -> str:
    """Returns the name of a side that another binary runs."""
    return f"{side} ({label})"


def lineup(benchmark: Benchmark, lab: Lab, has_peers: bool, other: tuple[str, str] | None) -> list[tuple[Side, Lab]]:
    """Returns the sides of a round. `other` is the label and the path of a binary that takes the place of the peers."""
    sides = []
    for side in benchmark.sides:
        if not side.needs_kafka or (has_peers and not other):
            sides.append((side, lab))
            if other and not side.is_reference:
                renamed = dataclasses.replace(side, name=beside(side.name, other[0]))
                sides.append((renamed, dataclasses.replace(lab, binary=other[1])))
    return sides


@contextlib.contextmanager
def failing_as(step: str) -> Iterator[None]:
    try:
        yield
    except Failure as failure:
        raise Failure(f"{step}: {failure}") from failure


def alternate(sides: list[tuple[Side, Lab]], rounds: int) -> Samples:
    """Every other round has the reverse order, so that a machine that gets faster or slower favours no side."""
    samples: Samples = {side.name: {} for side, _ in sides}
    with contextlib.ExitStack() as stack:
        runs = []
        for side, lab in sides:
            with failing_as(f"preparing {side.name}"):
                runs.append((side.name, stack.enter_context(side.prepare(lab))))
        for turn in range(1, rounds + 1):
            for name, run in runs if turn % 2 else reversed(runs):
                started = time.monotonic()
                with failing_as(f"round {turn}, {name}"):
                    figures = run()
                for column, value in figures.items():
                    samples[name].setdefault(column, []).append(float(f"{value:.5g}"))
                shown = "; ".join(f"{column}: {number(value)}" for column, value in figures.items())
                print(f"  round {turn}, {name} ({time.monotonic() - started:.0f} s): {shown}", flush=True)
    return samples
