"""Unit tests of my-plugin, for pytest."""

from millstream.testing import Harness
from plugin import keep_and_mask


def test_keeps_and_masks() -> None:
    harness = Harness(keep_and_mask, {"contains": "error", "mask": "hunter2"})
    outcome = harness.run("error: hunter2", "all is well", None)
    assert [output.text() for output in outcome.outputs] == ["error: ***"]
    assert "the value is null" in outcome.rejected[2]
