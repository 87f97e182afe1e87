"""Unit tests of my-plugin, for pytest."""

from millstream.testing import Harness
from plugin import summary


def test_sums_up_each_record_and_rejects_one_that_is_too_long() -> None:
    outcome = Harness(summary, {"at_most": 3}).run("too long", "bcd")
    assert [output.json() for output in outcome.outputs] == [{"bytes": 3, "attempt": 1}]
    assert "has 8 bytes" in outcome.rejected[0]
    assert outcome.committed == 2
