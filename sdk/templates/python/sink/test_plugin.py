"""Unit tests of my-plugin, for pytest."""

from millstream.testing import Harness
from plugin import summary


def test_sums_up_what_it_polls() -> None:
    outcome = Harness(summary, {"at_most": 10}).run("a", "bcd")
    assert [output.json() for output in outcome.outputs] == [{"records": 2, "bytes": 4, "longest": 3}]
    assert outcome.committed == 2
