"""Writes each record through the driver that its configuration names."""

import asyncio
import contextlib
import ssl
from dataclasses import dataclass
from typing import Any

import pg8000.dbapi
import pymysql
import redis
import redis.asyncio
import requests
from millstream import Record, Retry, sink


@dataclass
class Config:
    driver: str
    host: str
    port: int
    table: str = ""
    password: str = ""
    tls: bool = False


@sink
class Write:
    def __init__(self, config: Config) -> None:
        self.config = config
        self.server = {"host": config.host, "port": config.port, "password": config.password}
        self.redis = redis.Redis(**self.server, ssl=config.tls)
        self.async_redis = redis.asyncio.Redis(**self.server, ssl=config.tls)
        self.database: Any = None
        self.slots = asyncio.Semaphore(16)

    async def __call__(self, record: Record) -> None:
        try:
            await self.write(record)
        except Exception as error:
            if isinstance(error, redis.BusyLoadingError) or "the database system is" in str(error):
                raise Retry("the server is starting") from None
            raise

    async def write(self, record: Record) -> None:
        config = self.config
        key = (record.key or b"").decode()
        if config.driver == "redis":
            self.redis.rpush(f"{config.table}:{key}", record.text())
        elif config.driver == "redis.asyncio":
            async with self.slots:
                await self.async_redis.rpush(f"{config.table}:{key}", record.text())
        elif config.driver == "asyncio":
            async with self.slots:
                await asyncio.wait_for(self.ask(record.text()), 5)
        elif config.driver == "requests":
            requests.post(f"https://{config.host}:{config.port}", data=record.value).raise_for_status()
        else:
            self.insert(key, record.text())

    async def ask(self, line: str) -> None:
        """Sends a line on a new connection, and waits for a line."""
        reader, writer = await asyncio.open_connection(self.config.host, self.config.port)
        with contextlib.closing(writer):
            writer.write(f"{line}\n".encode())
            await reader.readuntil()

    def insert(self, key: str, value: str) -> None:
        # Only a connection that has worked is used again.
        database, self.database = self.database or self.connect(), None
        database.cursor().execute(f"INSERT INTO {self.config.table} (k, v) VALUES (%s, %s)", (key, value))
        database.commit()
        self.database = database

    def connect(self) -> Any:
        context = self.config.tls and ssl.create_default_context()
        if self.config.driver == "pymysql":
            return pymysql.connect(**self.server, user="plugin", database="test", ssl=context, ssl_disabled=not context)
        return pg8000.dbapi.connect(**self.server, user="plugin", database="postgres", ssl_context=context)
