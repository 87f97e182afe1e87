"""The job of the profiler's test: `hot` does twenty times the work of `cold`."""

from millstream import Record, transform


def hot(state: int) -> int:
    for step in range(20_000):
        state = (state * 31 + step) % 65_521
    return state


def cold(state: int) -> int:
    for step in range(1000):
        state = (state * 37 + step) % 65_521
    return state


@transform
def mix(record: Record) -> Record:
    return record.replace(json=cold(hot(len(record.text()))))
