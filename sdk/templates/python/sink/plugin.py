"""my-plugin: writes a summary of each record."""

from dataclasses import dataclass

from millstream import Record, consumer, metrics, producer, sink


@dataclass
class Config:
    at_most: int
    """Most bytes of one value."""

    def __post_init__(self) -> None:
        if self.at_most < 1:
            raise ValueError("`at_most` must be 1 or more")


@sink
def summary(record: Record, config: Config) -> None:
    """Returning acknowledges the record. A failed call, or `raise Retry("why", after="1m")`, repeats only this record.

    With `async def`, records with different keys run at the same time, and those of one key in their order.
    """
    length = len(record.value or b"")
    if length > config.at_most:
        # Any other exception rejects the record, and the pipeline's `on_error` applies.
        raise ValueError(f"the value has {length} bytes, and the limit is {config.at_most}")
    metrics.counter("records")
    producer.send(Record(key=record.key, json={"bytes": length, "attempt": consumer.attempt()}))
