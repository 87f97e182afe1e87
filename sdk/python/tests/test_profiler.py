"""Profiles functions with a clock that only their work, the host and its own readings advance."""

import sys
import time
from collections import Counter
from types import SimpleNamespace

import pytest
from millstream_build import profiler

READING_NS = 15_625
clock = [0]


class Monitoring:
    """Stands for sys.monitoring. It has no generators and disables nothing."""

    PROFILER_ID = 2
    DISABLE = object()
    events = SimpleNamespace(PY_START=1, PY_RESUME=2, PY_RETURN=4, PY_YIELD=8, CALL=16, C_RETURN=32, C_RAISE=64)

    def __init__(self):
        self.callbacks = {}

    def use_tool_id(self, *_):
        pass

    def register_callback(self, _, event, callback):
        self.callbacks[event] = callback

    def set_events(self, *_):
        sys.setprofile(self.dispatch)

    def dispatch(self, frame, event, argument):
        arguments = {"call": (), "return": (argument,)}.get(event, (argument, None))
        number = {"call": 1, "return": 4, "c_call": 16, "c_return": 32, "c_exception": 64}[event]
        self.callbacks[number](frame.f_code, frame.f_lasti, *arguments)


@pytest.fixture
def profile(monkeypatch):
    """Returns the milliseconds of each stack, by the names of its functions."""

    def read():
        clock[0] += READING_NS
        return clock[0]

    def run(function):
        lines = []
        exports = {"transform": function, "run": None}
        profiler.install(exports, lines.append)
        try:
            exports["transform"]()
        finally:
            sys.setprofile(None)
        stacks = Counter()
        for line in lines:
            prefix, microseconds, stack = line.split(" ", 2)
            assert prefix == "millstream-profile"
            assert len(line.encode()) <= 4000
            names = [frame.split(" (")[0].rpartition("<locals>.")[2] for frame in stack.split(";")]
            stacks[";".join(names)] += int(microseconds) / 1000
        return stacks

    def frame_at(depth=0):
        """The real events come without a frame of `dispatch`."""
        frame = sys._getframe(depth + 1)
        return frame.f_back if frame.f_code is Monitoring.dispatch.__code__ else frame

    monkeypatch.setattr(profiler, "sys", SimpleNamespace(monitoring=Monitoring(), _getframe=frame_at))
    monkeypatch.setattr(profiler, "perf_counter_ns", read)
    return run


class Order:
    def total(self):
        clock[0] += 30_000_000


def test_time_goes_to_the_function_that_spends_it(profile):
    def tiny():
        pass

    def cold():
        for _ in range(1000):
            tiny()
        clock[0] += 2_000_000

    def main():
        clock[0] += 5_000_000
        Order().total()
        cold()

    assert profile(main) == pytest.approx({"main": 5, "main;Order.total": 30, "main;cold": 2}, abs=0.3)


def test_a_short_function_soon_counts_as_its_caller_unless_some_calls_are_long(profile):
    def short():
        clock[0] += READING_NS

    def mixed(number):
        clock[0] += 0 if number % 100 else 10_000_000

    def main():
        for _ in range(6400):
            short()
        for number in range(1000):
            mixed(number)

    assert profile(main) == pytest.approx({"main": 95, "main;short": 5, "main;mixed": 100}, abs=1)


def test_built_in_functions_have_frames_and_waits_do_not_count(profile, monkeypatch):
    def main():
        time.sleep(0.05)
        sum(range(300_000))

    monkeypatch.setattr(profiler, "perf_counter_ns", time.perf_counter_ns)
    stacks = profile(main)
    assert stacks["main;sum"] > 0
    assert "main;time.sleep" not in stacks


def test_python_code_in_a_wait_does_not_end_it(profile, monkeypatch):
    def main():
        sorted([1], key=lambda _: Order().total())
        clock[0] += 1_000_000

    monkeypatch.setattr(profiler, "WAITS", {"sorted"})
    assert profile(main) == pytest.approx({"main": 1}, abs=0.3)


def test_a_deep_stack_keeps_its_inner_end(profile):
    def descend(depth=300):
        return descend(depth - 1) if depth else Order().total()

    ((stack, _),) = profile(descend).most_common(1)
    assert stack.startswith("(deeper stack);descend;")
    assert stack.endswith(";descend;Order.total")


def test_a_label_has_the_path_below_the_mount():
    code = compile("", "/.millstream/plugin/rules/tax.py", "exec")
    assert profiler.label(code) == "<module> (rules/tax.py:1)"
