"""A database with a pipeline that captures it, and a strict replay of its records."""

import itertools
import json
import re
from decimal import Decimal
from typing import Any

from checks import WAIT_MAX, equal, eventually
from node import Node
from servers import Postgres

Row = dict[str, Any]

UNAVAILABLE = "__debezium_unavailable_value"
NUMBERS = itertools.count()


def parse(text: str) -> Any:
    return json.loads(text, parse_float=Decimal) if text else None


def replay(records: list[tuple[str, str]]) -> dict[str, Row]:
    """Returns the rows by key. Fails at a record that is duplicated, missing or out of order: each UPDATE of a column
    `version` must add 1 to it."""
    rows: dict[str, Row] = {}
    places: dict[str, tuple[int, int]] = {}
    deleted = set()
    for key, text in records:
        if not text:
            deleted.remove(key)
            continue
        value = parse(text)
        op, after, place = value["op"], value["after"], (value["source"]["lsn"], value["source"]["index"])
        if op == "t":
            rows.clear()
            continue
        assert place > places.get(key, (0, 0)), f"out of order: {text:.500}"
        places[key] = place
        assert (key in rows) == (op in "ud"), f"duplicated or missing: {text:.500}"
        if op == "u" and "version" in after:
            equal(rows[key]["version"] + 1, after["version"])
        if op == "d":
            del rows[key]
            deleted.add(key)
        else:
            rows[key] = {name: rows[key][name] if new == UNAVAILABLE else new for name, new in after.items()}
    equal(set(), deleted)
    return rows


class Captured:
    """Each table has the topic NAME.TABLE. The table `marks` tells when the source has caught up. Use `with`."""

    def __init__(self, node: Node, server: Postgres, schema: str, database_options: str = "") -> None:
        self.node, self.server = node, server
        self.name = f"shop{next(NUMBERS)}"
        server.sql(f"CREATE DATABASE {self.name} {database_options}")
        self.sql(f"CREATE TABLE marks (id serial PRIMARY KEY); {schema}")
        self.topic: dict[str, Any] = {"partitions": 1}

    def __enter__(self) -> Captured:
        return self

    def __exit__(self, *_: object) -> None:
        self.node.attempt("pipeline", "delete", self.name)

    def sql(self, statements: str) -> str:
        return self.server.sql(statements, self.name)

    def topic_of(self, table: str) -> str:
        name = table[1:-1].replace('""', '"') if table.startswith('"') else table
        return f"{self.name}.{re.sub('[^A-Za-z0-9.-]', '_', name)}"

    def pipeline(self, *tables: str | Row, **config: Any) -> Row:
        names = [table if isinstance(table, str) else table["name"] for table in tables]
        topics = [self.topic_of(name) for name in [*names, "marks"]]
        usual = {"connection": self.server.connection(self.name), "topic": f"{self.name}.{{table}}"}
        config = usual | {"tables": [*tables, "marks"]} | config
        plugin = {"file": "builtin:postgres-changes", "config": config, "grants": self.server.grants()}
        return {
            "pipeline": self.name,
            "topics": dict.fromkeys(topics, self.topic),
            "plugins": {"changes": plugin},
            "sources": {"capture": {"plugin": "changes", "to": topics}},
        }

    def apply(self, *tables: str | Row, **config: Any) -> None:
        self.node.apply(self.pipeline(*tables, **config))

    def start(self, *tables: str | Row, **config: Any) -> None:
        self.apply(*tables, **config)
        self.shows("streaming")

    def status(self) -> Row:
        stages = self.node.status()["stages"]
        return next((stage for stage in stages if (stage["pipeline"], stage["stage"]) == (self.name, "capture")), {})

    def shows(self, text: str) -> None:
        """Waits until the status has a text. Fails if the source stops without it."""

        def has_text() -> bool:
            status = self.status()
            is_there = text in json.dumps(status)
            assert is_there or status.get("state") != "failed", status["reason"]
            return is_there

        eventually(has_text, f"the status shows {text!r}")

    def stops(self, text: str) -> None:
        eventually(lambda: self.status().get("state") == "failed", f"the source stops with {text!r}")
        assert text in self.status()["reason"], self.status()["reason"]

    def command(self, verb: str, *more: str) -> str:
        done = self.node.attempt("pipeline", verb, self.name, *more)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    def slot(self, column: str) -> str:
        return self.sql(f"SELECT {column} FROM pg_replication_slots WHERE database = '{self.name}' AND NOT temporary")

    def pause(self) -> str:
        output = self.command("pause")
        eventually(lambda: self.slot("active") != "t", "the slot is released")
        return output

    def reset(self) -> None:
        self.pause()
        self.command("reset", "--to", "beginning")
        self.command("resume")

    def records(self, table: str) -> list[tuple[str, str]]:
        return self.node.records(self.topic_of(table))

    def catch_up(self) -> None:
        """Waits for two marks: a snapshot may follow the first."""
        for _ in range(2):
            key = '{"id":' + self.sql("INSERT INTO marks DEFAULT VALUES RETURNING id") + "}"

            def has_arrived(key: str = key) -> bool:
                if key in dict(self.records("marks")):
                    return True
                assert self.status().get("state") != "failed", self.status()["reason"]
                return False

            eventually(has_arrived, "the source catches up", WAIT_MAX)

    def values(self, table: str) -> list[Any]:
        self.catch_up()
        return [parse(value) for _, value in self.records(table)]

    def compare(self, table: str) -> None:
        """Checks that the records add up to the table."""
        self.catch_up()
        replayed = {json.dumps(row, sort_keys=True, default=str) for row in replay(self.records(table)).values()}
        stored = {json.dumps(row, sort_keys=True, default=str) for row in self.server.rows(f"TABLE {table}", self.name)}
        equal([], sorted(stored ^ replayed))
