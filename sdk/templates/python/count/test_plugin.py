"""Unit tests of my-plugin, for pytest."""

from millstream import Record
from millstream.testing import Harness
from plugin import count


def test_counts_the_records_of_each_key() -> None:
    harness = Harness(count)
    outcome = harness.run(Record(key="a"), Record(key="b"), Record(key="a"))
    assert [output.json() for output in outcome.outputs] == [1, 1, 2]
    assert harness.state("counts") == {"a": 2, "b": 1}
