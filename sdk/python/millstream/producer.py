"""Writes records of a source or sink to the topics of its `to:`."""

from ._host import call, host
from ._packed import pack
from ._record import Record
from ._scope import current


def send(*records: Record) -> None:
    """Queues records. They are written with the next commit, saved position, flush or sleep.

    In a function with `@sink`, they are queued when the function has succeeded.
    """
    for record in records:
        if not isinstance(record, Record):
            raise TypeError(f"send takes records, not {type(record).__name__}: use Record(value) or Record(json=...)")
    packed = b"".join(map(pack, records))
    scope = current.get()
    if scope and scope.record:
        scope.sent.append(packed)
        scope.sent_values += [record.value for record in records]
    else:
        call(host.producer.send_packed, packed)


def flush() -> None:
    """Writes the queued records, and returns when they are stored."""
    call(host.producer.flush)
