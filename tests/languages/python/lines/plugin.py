"""A source that writes the lines of a server."""

import socket
from dataclasses import dataclass

from millstream import Record, Retry, producer, source


@dataclass
class Config:
    port: int


@source
def lines(config: Config) -> None:
    with socket.create_connection(("127.0.0.1", config.port)) as connection, connection.makefile("rb") as file:
        for line in file:
            producer.send(Record(line[:-1]))
            producer.flush()
    raise Retry("the server has closed the connection")
