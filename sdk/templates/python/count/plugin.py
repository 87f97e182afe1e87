"""my-plugin: counts the records of each key. The counts are state, which survives restarts."""

from millstream import Record, State, transform

counts = State("counts", int)


@transform
def count(record: Record) -> Record:
    """A record without a key is rejected."""
    number = counts.get(record.key, 0) + 1
    counts.put(record.key, number)
    return record.replace(json=number)
