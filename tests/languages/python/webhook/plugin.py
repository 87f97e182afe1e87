"""Posts each poll with requests, a line for each record, and commits when the server has taken it."""

from dataclasses import dataclass

import requests
from millstream import consumer, sink_loop


@dataclass
class Config:
    url: str


@sink_loop
def post(config: Config) -> None:
    for records in consumer.batches():
        body = b"".join((record.value or b"") + b"\n" for record in records)
        requests.post(config.url, body, headers={"content-type": "text/plain"}, timeout=10).raise_for_status()
