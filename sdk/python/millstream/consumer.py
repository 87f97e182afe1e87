"""The consumer of a function with `@sink_loop`.

A function that returns a bool returns false if a rebalance has given the partition to another member of the group.
"""

import math
from collections.abc import Iterator, Mapping
from typing import Any, Literal

from ._errors import NotOwned, Stop
from ._host import call, host, natural, text
from ._packed import unpack
from ._record import Record
from ._scope import check_current, current

Partition = tuple[str, int]
"""A topic and the number of a partition."""


def batches(max_records: int = 500) -> Iterator[list[Record]]:
    """Yields the records of each poll, and commits them when the loop asks for more."""
    while True:
        if records := poll(max_records):
            yield records
            commit()


def poll(max_records: int = 500, timeout: float = 1.0) -> list[Record]:
    """Waits at most `timeout` seconds for records. Commit when it returns none: a rebalance may wait for that."""
    _require_loop()
    timeout_ms = natural("timeout", math.ceil(timeout * 1000), 32)
    polled = call(host.consumer.poll_batch, natural("max_records", max_records, 32), timeout_ms)
    return [record for batch in polled for record in unpack(batch, batch.records)]


def commit(offsets: Mapping[Partition, int] | None = None) -> bool:
    """Writes the sent records. Then commits all polled records, or these offsets: each is the next one to be read."""
    _require_loop()
    check_current()
    if offsets is None:
        return _if_owned(host.consumer.commit)
    places = [
        host.consumer.PartitionOffset(text(topic), natural("partition", number, 31), natural("offset", offset))
        for (topic, number), offset in offsets.items()
    ]
    return _if_owned(host.consumer.commit_offsets, places)


def reject(record: Record, reason: str) -> bool:
    """Leaves a polled record to the sink's `on_error`. The next commit covers it."""
    scope = current.get()
    if scope and scope.record:
        # The host has not polled the record of a function with `@sink`, and takes only its result.
        if _place(record) != _place(scope.record):
            raise Stop("a function with @sink can reject only its own record: use @sink_loop for batches")
        scope.mistake = text(reason) or "the plugin has rejected it"
        return True
    return _if_owned(host.consumer.reject, _raw((record.topic, record.partition)), record.offset, text(reason))


def committed(partition: Partition) -> int | None:
    offset: int | None = call(host.consumer.committed, [_raw(partition)])[0]
    return offset


def seek(partition: Partition, to: int | Literal["beginning", "end", "committed"]) -> bool:
    if to in ("beginning", "end", "committed"):
        target = getattr(host.consumer, f"SeekTo_{str(to).title()}")()
    else:
        target = host.consumer.SeekTo_Offset(natural("offset", int(to)))
    return _if_owned(host.consumer.seek, _raw(partition), target)


def pause(partition: Partition) -> bool:
    return _if_owned(host.consumer.pause, [_raw(partition)])


def resume(partition: Partition) -> bool:
    return _if_owned(host.consumer.resume, [_raw(partition)])


def attempt() -> int:
    """In a function with `@sink`: 1 at first, and one more after each failure that counts towards `attempts`."""
    scope = current.get()
    return scope.attempt if scope else 1


def assignment() -> list[Partition]:
    return [(owned.topic, owned.partition) for owned in host.consumer.assignment()]


def _require_loop() -> None:
    if (scope := current.get()) and scope.record:
        raise Stop("the SDK polls and commits for a function with @sink: use @sink_loop to do that yourself")


def _place(record: Record) -> tuple[str, int, int]:
    return record.topic, record.partition, record.offset


def _raw(partition: Partition) -> Any:
    topic, number = partition
    return host.consumer.TopicPartition(text(topic), natural("partition", number, 31))


def _if_owned(function: Any, *arguments: object) -> bool:
    try:
        call(function, *arguments)
    except NotOwned:
        return False
    return True
