"""The inputs of random queries, which change in PostgreSQL and in topics alike. All have the same columns.

- `shop.orders` and `shop.lines` are captured. The key of `lines` has two columns.
- `users` and `notes` get upserts and tombstones. The key of `notes` is not among its columns, so rows can be equal.
- `clicks` and `views` get events, out of order. The times of `views` are unique.
- `rates` is a table for joins as of a time. PostgreSQL has all of its versions.
"""

import json
import zlib
from datetime import UTC, datetime
from random import Random
from typing import NamedTuple

from captured import Captured, Row
from checks import eventually
from node import Node
from servers import Postgres

TABLES = ["shop.orders", "shop.lines", "users", "notes"]
EVENTS = ["clicks", "views"]
PAST = 1_700_000_000_000
KEYS = 20
GRACE_MS = 3000
# A round of changes has the events of this time.
ROUND_MS = 8000


class Column(NamedTuple):
    declared: str
    type: str
    # As JSON.
    values: list[str]


def quoted(*texts: str) -> list[str]:
    return [json.dumps(text) for text in texts]


DOCUMENTS = ['{"a":1}', '{"s":"a","a":2}', '{"a":2,"s":"a"}', '{"a":null,"o":{"s":"b","a":3}}', '[1,"a"]', "{}", "7"]
MOMENTS = quoted("2024-01-31T00:00:00", "2024-03-31T02:30:00", "2024-10-27T02:30:00.25", "1969-12-31T23:59:59.999999")
COLUMNS = {
    "k": Column("int", "int", ["0", "1", "1", "2", "3", "4", "5"]),
    "id": Column("bigint", "int", []),
    "g": Column("smallint", "int", ["-3", "0", "1", "2", "7"]),
    "n": Column("numeric", "numeric", ["1", "1.0", "1.00", "0.0", "2.5", "2.500", "-0.0625", "3", "12345678901.23456"]),
    "m": Column("numeric(8,2)", "numeric", ["1", "2.5", "19.99", "-4.10", "0.005"]),
    "x": Column("double precision", "float", ["0", "1", "2.5", "-0.25", "1024.75"]),
    "s": Column("text", "text", quoted("a", "a", "", "ab", "Ab", "b ", "1", "日本", 'it\'s "a"\\\n')),
    "b": Column("boolean", "bool", ["true", "true", "false"]),
    "d": Column("date", "date", quoted("2024-01-31", "2024-02-29", "2024-03-31", "1999-12-31")),
    "ts": Column("timestamp", "timestamp", MOMENTS),
    "at": Column("timestamptz", "timestamptz", []),
    "j": Column("jsonb", "jsonb", DOCUMENTS),
    "u": Column("uuid", "uuid", quoted(*(f"{digit}0000000-0000-0000-0000-000000000001" for digit in "07af"))),
}
DECLARED = ", ".join(f"{name} {column.declared}" for name, column in COLUMNS.items())
SCHEMA = f"""CREATE TABLE orders ({DECLARED}, PRIMARY KEY (id));
    CREATE TABLE lines ({DECLARED}, PRIMARY KEY (id, g)); ALTER TABLE lines REPLICA IDENTITY FULL;
    CREATE SCHEMA shop; CREATE VIEW shop.orders AS TABLE orders; CREATE VIEW shop.lines AS TABLE lines;
    CREATE TABLE users ({DECLARED}); CREATE TABLE notes ({DECLARED}); CREATE TABLE clicks ({DECLARED});
    CREATE TABLE views ({DECLARED}); CREATE TABLE rates ({DECLARED}, is_deleted boolean);"""


def as_json(row: dict[str, str]) -> str:
    return "{" + ",".join(f'"{name}":{value}' for name, value in row.items()) + "}"


def as_sql(table: str, row: dict[str, str]) -> str:
    return f"jsonb_populate_record(NULL::{table}, $${as_json(row)}$$)"


def insert(table: str, row: dict[str, str]) -> str:
    return f"INSERT INTO {table} SELECT * FROM {as_sql(table, row)} ON CONFLICT DO NOTHING"


class Inputs(Captured):
    def __init__(self, node: Node, server: Postgres, seed: int, partitions: int) -> None:
        super().__init__(node, server, SCHEMA)
        self.chance = Random(seed)
        self.time = PAST
        self.topic = {"partitions": partitions}
        keyed = {"kind": "table", "columns": f"{DECLARED}, primary key (id)"}
        self.topics = {
            "users": self.topic | keyed,
            "rates": self.topic | keyed,
            "notes": {"partitions": min(partitions, 2), "kind": "table", "columns": DECLARED},
            "clicks": self.topic | {"columns": DECLARED},
            "views": {"partitions": min(partitions, 3), "columns": DECLARED},
        }
        self.rows: dict[str, dict[int, dict[str, str]]] = {"users": {}, "notes": {}}
        self.statements: list[str] = []
        self.unsent: dict[str, list[Row]] = {}

    def topic_of(self, table: str) -> str:
        return f"shop.{table}"

    def capture(self) -> None:
        pipeline = self.pipeline("orders", "lines", topic="shop.{table}")
        pipeline["topics"] |= self.topics | {"shop.marks": {"partitions": 1}}
        self.node.secret("postgres", self.server.PASSWORD)
        self.node.apply(pipeline)

    def row(self, key: int, time: int | None = None) -> dict[str, str]:
        moment = datetime.fromtimestamp((time or PAST + 500 * self.chance.randrange(40)) / 1000, UTC)
        row = {"id": str(key), "at": json.dumps(moment.isoformat())}
        for name, column in COLUMNS.items():
            roll = self.chance.random()
            if column.values and roll > 0.04:
                row[name] = self.chance.choice(column.values) if roll > 0.14 else "null"
        return row

    def queue(self, topic: str, key: int, row: dict[str, str] | None, time: int) -> None:
        # This is librdkafka's partitioner, not that of shuffles.
        partition = zlib.crc32(str(key).encode()) % self.topics[topic]["partitions"]
        record = {"key": str(key), "value": row and as_json(row), "timestamp": time, "partition": partition}
        self.unsent.setdefault(topic, []).append(record)

    def change_captured(self, table: str) -> None:
        keys = KEYS if table == "orders" else KEYS // 2
        key = self.chance.randrange(keys)
        other = self.chance.randrange(keys)
        row = self.row(key) | ({"g": self.chance.choice("012")} if table == "lines" else {})
        names = ", ".join(self.chance.sample([name for name in COLUMNS if name not in ("id", "g")], 3))
        document = self.chance.choice(["null", '"a"', '"7"'])
        changes = {
            insert(table, row): 14,
            f"UPDATE {table} SET ({names}) = (SELECT {names} FROM {as_sql(table, row)}) WHERE id = {key}": 7,
            f"UPDATE {table} SET k = (k + 1) % 6 WHERE id % 4 = {key % 4}": 1,
            f"UPDATE {table} SET n = round(n, {other % 5}) WHERE id % 4 = {key % 4}": 1,
            f"UPDATE {table} SET j = '{document}' WHERE id = {key}": 1,
            f"UPDATE {table} SET id = {other} WHERE id = {key} AND {other} NOT IN (SELECT id FROM {table})": 4,
            f"DELETE FROM {table} WHERE id = {key}": 3,
        }
        self.statements += self.chance.choices(list(changes), list(changes.values()))

    def change_plain(self, table: str) -> None:
        rows = self.rows[table]
        key = self.chance.randrange(KEYS)
        row = self.row(key)
        roll = self.chance.random()
        if roll < 0.2:
            rows.pop(key, None)
        elif roll < 0.5 and key in rows:
            rows[key] = rows[key] | dict(self.chance.sample(list(row.items()), 2))
        elif roll > 0.75 and rows and table == "notes":
            rows[key] = self.chance.choice(list(rows.values()))
        else:
            rows[key] = row
        self.queue(table, key, rows.get(key), self.time)

    def add_events(self) -> None:
        ticks = range(self.time, self.time + ROUND_MS, 500)
        for topic, times in [("clicks", self.chance.choices(ticks, k=10)), ("views", self.chance.sample(ticks, 8))]:
            for time in sorted(times, key=lambda time: time + self.chance.randrange(GRACE_MS)):
                row = self.row(self.chance.randrange(KEYS), time)
                for _ in range(2 if topic == "clicks" and self.chance.random() < 0.15 else 1):
                    self.queue(topic, self.chance.randrange(KEYS), row, self.time)
                    self.statements.append(insert(topic, row))
        for time in sorted(self.chance.sample(ticks, 6)):
            key = self.chance.randrange(5)
            row = self.row(key, time)
            is_deleted = self.chance.random() < 0.2
            self.queue("rates", key, None if is_deleted else row, time)
            self.statements.append(insert("rates", row | ({"is_deleted": "true"} if is_deleted else {})))
        self.time += ROUND_MS

    def change(self) -> None:
        """Makes a round of changes in PostgreSQL. `send` writes them to the topics that are not captured."""
        for table in ("orders", "lines"):
            truncated_at = self.chance.randrange(60)
            for at in range(25):
                self.change_captured(table)
                if at == truncated_at < 8:
                    self.statements.append(f"TRUNCATE {table}")
        for table in list(self.rows) * 16:
            self.change_plain(table)
        self.add_events()
        self.commit()

    def skip_closed_windows(self) -> None:
        self.time += 90_000

    def delete_all(self) -> None:
        self.statements += ["DELETE FROM orders", self.chance.choice(["DELETE FROM lines", "TRUNCATE lines"])]
        for table, rows in self.rows.items():
            for key in rows:
                self.queue(table, key, None, self.time)
            rows.clear()
        self.commit()

    def commit(self) -> None:
        for table, rows in self.rows.items():
            self.statements += [f"DELETE FROM {table}", *(insert(table, row) for row in rows.values())]
        self.sql(";\n".join(["BEGIN", *self.statements, "COMMIT"]))
        self.statements.clear()

    def send(self) -> None:
        for topic, records in self.unsent.items():
            self.node.request("POST", f"topics/{topic}/records?format=records", records)
        self.unsent.clear()

    def drop(self) -> None:
        """Frees the replication slot, after the node has ended."""
        eventually(lambda: self.slot("active") != "t", "the slot is released")
        self.server.sql(f"DROP DATABASE {self.name} (FORCE)")
