"""Unit tests of my-plugin, for pytest."""

from millstream.testing import Harness
from plugin import ticks


def test_continues_at_its_position() -> None:
    harness = Harness(ticks, {"text": "tick", "every_ms": 1000}, position=b"3")
    assert [output.text() for output in harness.run(stop_after=2).outputs] == ["tick 4", "tick 5"]
    assert harness.position == b"5"
