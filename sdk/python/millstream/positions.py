"""The position of a source, which outlives its instances and versions."""

from ._host import call, host
from ._record import to_bytes
from ._scope import check_current


def load() -> bytes | None:
    """Returns the position that was saved last."""
    position: bytes | None = call(host.positions.load)
    return position


def save(position: bytes | str) -> None:
    """Writes the sent records and the position in one transaction."""
    check_current()
    call(host.positions.save, to_bytes("position", position) or b"")
