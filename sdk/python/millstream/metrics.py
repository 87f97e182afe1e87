"""Numbers for the node's /metrics. A plugin can have 100 names."""

from ._host import call, host, natural, text


def counter(name: str, by: int = 1) -> None:
    call(host.metrics.counter, text(name), natural("by", by))


def gauge(name: str, value: float) -> None:
    call(host.metrics.gauge, text(name), float(value))


def histogram(name: str, value: float) -> None:
    call(host.metrics.histogram, text(name), float(value))
