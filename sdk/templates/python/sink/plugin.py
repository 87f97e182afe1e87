"""my-plugin: polls records, writes a summary of each poll, and commits."""

from dataclasses import dataclass

from millstream import Record, consumer, metrics, producer, sink_loop


@dataclass
class Config:
    at_most: int
    """Most records of one poll."""

    def __post_init__(self) -> None:
        if self.at_most < 1:
            raise ValueError("`at_most` must be 1 or more")


@sink_loop
def summary(config: Config) -> None:
    """Each round of the loop is committed. For one record at a time, write a function of a record with `@sink`."""
    for records in consumer.batches(config.at_most):
        lengths = [len(record.value or b"") for record in records]
        metrics.counter("records", len(records))
        producer.send(Record(json={"records": len(records), "bytes": sum(lengths), "longest": max(lengths)}))
