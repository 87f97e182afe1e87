"""Replaces each value by a service's answer about it. The records of a batch wait at the same time."""

from dataclasses import dataclass

from millstream import Record, http, transform


@dataclass
class Config:
    url: str


@transform
async def look_up(record: Record, config: Config) -> Record:
    response = await http.get(config.url + record.text())
    return record.replace(value=response.content)
