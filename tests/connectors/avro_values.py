"""Random Avro schemas, each value as fastavro takes it and as JSON, and later versions of these schemas."""

import base64
import copy
import random
import struct
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

# A type of another subject, which the schemas refer to.
MONEY = {"type": "record", "name": "lib.Money", "fields": [{"name": "cents", "type": "long"}]}
TEXTS = ["", "a", "NaN", "12", 'q"\\\n\0', "Grüße 😀", "long" * 20]


@dataclass(frozen=True)
class Sample:
    schema: Any
    # The name in a union, and the kinds of JSON by which its values are told from those of other branches.
    name: str
    kinds: set[str]
    value: Callable[[], tuple[Any, Any]]


def twice(value: Any) -> tuple[Any, Any]:
    return value, value


class Generator:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.names = 0

    def name(self) -> str:
        self.names += 1
        return f"n{self.names}"

    def integer(self, bits: int) -> int:
        end = 1 << self.chance.choice([bits - 1, self.chance.randrange(bits)])
        return self.chance.choice([-end, end - 1, self.chance.randrange(-end, end)])

    def fraction(self, code: str) -> tuple[float, Any]:
        short = self.chance.randrange(-(10**6), 10**6) / 8
        bits = struct.unpack("<d", (self.chance.getrandbits(64) & ~(1 << 52)).to_bytes(8, "little"))[0]
        number = short if code == "float" else self.chance.choice([bits, short / 125, self.chance.random()])
        # Floats are multiples of 0.5, whose shortest digits are the same as those of the double.
        number = round(number * 2) / 2 if code == "float" else number
        return number, Decimal(repr(number))

    def binary(self, size: int) -> tuple[bytes, str]:
        value = self.chance.randbytes(size)
        return value, base64.b64encode(value).decode()

    def decimal(self, base: dict[str, Any]) -> Sample:
        precision = self.chance.randrange(1, 39 if "size" in base else 80)
        scale = self.chance.randrange(precision + 1)

        def value() -> tuple[Any, Any]:
            end = 10 ** self.chance.randrange(1, precision + 1)
            return twice(Decimal(f"{self.chance.choice([end - 1, self.chance.randrange(1 - end, end)])}e-{scale}"))

        schema = base | {"logicalType": "decimal", "precision": precision, "scale": scale}
        return Sample(schema, base.get("name", "bytes"), {"integer", "fraction"}, value)

    def time(self) -> Sample:
        stamps = [f"{local}timestamp-{unit}" for local in ("", "local-") for unit in ("millis", "micros")]
        logical = self.chance.choice(["date", "time-millis", "time-micros", *stamps])
        base, digits = "int" if logical in ("date", "time-millis") else "long", logical[-6:].rstrip("s") + "seconds"

        def value() -> tuple[Any, Any]:
            micros = self.chance.randrange(9000 * 365 * 86400 * 10**6)
            moment = datetime(1, 1, 1, tzinfo=UTC) + timedelta(microseconds=micros)
            if logical == "date":
                return moment.date(), moment.date().isoformat()
            moment -= timedelta(microseconds=micros % 1000 if "millis" in logical else 0)
            text = moment.isoformat(timespec=digits).removesuffix("+00:00")
            if logical.startswith("time-"):
                return moment.time(), text.partition("T")[2]
            return (moment.replace(tzinfo=None), text) if "local" in logical else (moment, text + "Z")

        return Sample({"type": base, "logicalType": logical}, base, {"string"}, value)

    def scalar(self) -> Sample:
        chance, name, size = self.chance, self.name(), self.chance.randrange(1, 5)
        plain: list[tuple[str, str, Callable[[], tuple[Any, Any]]]] = [
            ("null", "null", lambda: twice(None)),
            ("boolean", "boolean", lambda: twice(chance.random() < 0.5)),
            ("int", "integer", lambda: twice(self.integer(32))),
            ("long", "integer", lambda: twice(self.integer(64))),
            ("float", "fraction", lambda: self.fraction("float")),
            ("double", "fraction", lambda: self.fraction("double")),
            ("string", "string", lambda: twice(chance.choice(TEXTS))),
            ("bytes", "string", lambda: self.binary(chance.randrange(9))),
        ]

        def identifier() -> tuple[uuid.UUID, str]:
            value = uuid.UUID(int=chance.getrandbits(128))
            return value, str(value)

        def money() -> tuple[Any, Any]:
            return twice({"cents": self.integer(64)})

        enum = {"type": "enum", "name": name, "symbols": ["A", "B", "C"]}
        others = [
            Sample(enum, name, {"string"}, lambda: twice(chance.choice("ABC"))),
            Sample({"type": "fixed", "name": name, "size": size}, name, {"string"}, lambda: self.binary(size)),
            Sample({"type": "string", "logicalType": "uuid"}, "string", {"string"}, identifier),
            Sample("lib.Money", "lib.Money", {"object"}, money),
            self.decimal({"type": "bytes"}),
            self.decimal({"type": "fixed", "name": name, "size": 16}),
            *(self.time() for _ in range(3)),
        ]
        return chance.choice([Sample(kind, kind, {form}, value) for kind, form, value in plain] + others)

    def union(self, depth: int) -> Sample:
        found = [self.scalar(), *(self.any(depth) for _ in range(self.chance.randrange(4)))]
        # fastavro reads a value as the first branch to which it can be promoted. We prefer the same type.
        branches = list({b.name.replace("bytes", "string"): b for b in found if b.name != "union"}.values())
        branches.sort(key=lambda branch: {"long": 1, "float": 2, "double": 3}.get(branch.name, 0))
        kinds = [kind for branch in branches for kind in branch.kinds]
        # "NaN" and a time beyond a day get a wrapper, which would look like an object.
        rare = {"string" for branch in branches if branch.name in ("float", "double")}
        rare |= {"integer" for branch in branches if "'logicalType': 'time-" in str(branch.schema)[:40]}
        is_wrapped = len(set(kinds)) < len(kinds) or ("object" in kinds and bool(rare & set(kinds)))

        def value() -> tuple[Any, Any]:
            branch = self.chance.choice(branches)
            given, form = branch.value()
            return (branch.name, given), {branch.name: form} if is_wrapped and branch.name != "null" else form

        return Sample([branch.schema for branch in branches], "union", set(), value)

    def record(self, count: int, depth: int) -> Sample:
        name, fields = self.name(), {self.name(): self.any(depth) for _ in range(count)}
        is_recursive = count < 4 and self.chance.random() < 0.3

        def value() -> tuple[Any, Any]:
            pairs = {key: field.value() for key, field in fields.items()}
            if is_recursive:
                given, form = value() if self.chance.random() < 0.5 else (None, None)
                pairs["next"] = ((name, given) if given else None, form)
            return {key: pair[0] for key, pair in pairs.items()}, {key: pair[1] for key, pair in pairs.items()}

        listed = [{"name": key, "type": field.schema} for key, field in fields.items()]
        listed += [{"name": "next", "type": ["null", name]}] if is_recursive else []
        return Sample({"type": "record", "name": name, "fields": listed}, name, {"object"}, value)

    def any(self, depth: int) -> Sample:
        kind = self.chance.choice(["scalar", "scalar", "union", "record", "array", "map"]) if depth else "scalar"
        if kind == "scalar":
            return self.scalar()
        if kind == "union":
            return self.union(depth - 1)
        if kind == "record":
            return self.record(self.chance.randrange(4), depth - 1)
        item = self.any(depth - 1)

        def value() -> tuple[Any, Any]:
            pairs = {key: item.value() for key in self.chance.sample(TEXTS, self.chance.randrange(3))}
            given, form = ({key: pair[side] for key, pair in pairs.items()} for side in (0, 1))
            return (given, form) if kind == "map" else (list(given.values()), list(form.values()))

        schema = {"type": kind, "items" if kind == "array" else "values": item.schema}
        return Sample(schema, kind, {"array" if kind == "array" else "object"}, value)

    def evolved(self, schema: Any, *, may_promote: bool = True) -> Any:
        """Returns a schema that reads this one: with fields added, removed, renamed and moved, and types promoted."""
        chance = self.chance
        if isinstance(schema, list):
            return [self.evolved(branch, may_promote=False) for branch in schema]
        if isinstance(schema, str):
            promoted = {"int": ["long", "double"], "long": ["double"], "float": ["double"], "string": ["bytes"]}
            return (
                chance.choice([schema, ["null", schema], *promoted[schema]])
                if may_promote and schema in promoted
                else schema
            )
        schema = copy.copy(schema)
        for key in sorted(schema.keys() & {"items", "values"}):
            schema[key] = self.evolved(schema[key])
        if schema["type"] == "enum":
            schema |= {"symbols": ["D", "C", "A"], "default": "D"}
        if schema["type"] == "record":
            fields = [field | {"type": self.evolved(field["type"])} for field in schema["fields"]]
            fields = [field for field in fields if chance.random() < 0.8]
            for field in chance.sample(fields, len(fields) // 2):
                field |= {"name": self.name(), "aliases": [field["name"]]}
            added = {"name": self.name(), "type": "long", "default": self.integer(64)}
            fields.insert(chance.randrange(len(fields) + 1), added)
            schema["fields"] = chance.choice([fields, chance.sample(fields, len(fields))])
        return schema
