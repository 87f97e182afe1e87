"""Sends each record on with its partition and offset."""

from dataclasses import dataclass

from millstream import Record, producer, sink


@dataclass
class Config:
    version: int = 0


@sink
def number(record: Record, _: Config) -> None:
    producer.send(Record(f"{record.partition}:{record.offset}:{record.text()}", key=record.key))
