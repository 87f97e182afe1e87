"""The job of the benchmark: parses JSON, adds a field, and writes it."""

from millstream import Record, transform


@transform
def mark(record: Record) -> Record:
    fields = record.json()
    fields["seen"] = True
    return record.replace(json=fields)
