"""The time in which `builtin:decode` converts a record of Avro to JSON."""

import itertools
import json
import random
import re
import struct
import urllib.request
import uuid
from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import Any

from frame.checks import canonical, require_records
from frame.lab import Lab, until
from frame.model import OURS, Benchmark, Figures, Quantity, simple_side
from frame.node import new_node

RECORDS = 500_000
DIFFERENT = 1000
PAYLOAD_BYTES = 200
PLUGIN_CPU = "CPU µs a record in the plugin"
PIPELINE = "pipeline: avro\nstages:\n  decode: {from: in, plugin: builtin:decode, to: out}\n"
CPU_SECONDS = re.compile(r"^millstream_stage_plugin_cpu_seconds_total\{.*\} (\S+)$", re.MULTILINE)


def record_type(name: str, fields: dict[str, Any]) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


STATES = ["NEW", "PAID", "SENT"]
LINE = record_type("Line", {"article": "string", "count": "int"})
ORDER = record_type(
    "Order",
    {
        "id": "long",
        "customer": {"type": "string", "logicalType": "uuid"},
        "created": {"type": "long", "logicalType": "timestamp-millis"},
        "state": {"type": "enum", "name": "State", "symbols": STATES},
        "total": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
        "weight": "double",
        "is_gift": "boolean",
        "email": ["null", "string"],
        "coupon": ["null", "string"],
        "lines": {"type": "array", "items": LINE},
        "note": "string",
    },
)


def long(number: int) -> bytes:
    """Encodes a number that is not negative."""
    rest, encoded = 2 * number, bytearray()
    while rest >= 0x80:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def text(value: str) -> bytes:
    return long(len(value.encode())) + value.encode()


def order(seed: int) -> tuple[bytes, dict[str, Any]]:
    """Returns the payload of an order, and its JSON."""
    chance = random.Random(seed)
    number, cents = chance.getrandbits(62), chance.randrange(1 << 16, 1 << 23)
    millis, state, weight = 1_700_000_000_000 + chance.getrandbits(32), seed % 3, chance.randrange(10**5) / 1000
    # Some orders take the slower ways for a double of 17 digits, and for a text that is not ASCII.
    weight += chance.random() if seed % 4 == 0 else 0
    words = "Bitte läuten, oder beim Nachbarn abgeben. " if seed % 4 == 1 else "Please ring, or leave it next door. "
    customer, email = str(uuid.UUID(int=chance.getrandbits(128))), f"customer{seed}@example.com"
    lines = [(f"article-{chance.getrandbits(20)}", chance.randrange(1, 10)) for _ in range(3)]
    payload = long(number) + text(customer) + long(millis) + long(state) + long(3) + cents.to_bytes(3)
    payload += struct.pack("<d?", weight, seed % 2) + long(1) + text(email) + long(0)
    payload += long(len(lines)) + b"".join(text(article) + long(count) for article, count in lines) + long(0)
    note = (3 * words).encode()[: PAYLOAD_BYTES - len(payload) - 1].decode(errors="ignore")
    created = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=millis)
    return payload + text(note), {
        "id": number,
        "customer": customer,
        "created": created.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "state": STATES[state],
        "total": cents / 100,
        "weight": weight,
        "is_gift": bool(seed % 2),
        "email": email,
        "coupon": None,
        "lines": [{"article": article, "count": count} for article, count in lines],
        "note": note,
    }


def call(url: str, body: object = None) -> str:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return str(response.read().decode())


def measure(lab: Lab) -> Figures:
    count = lab.size(RECORDS, 10 * DIFFERENT)
    orders = {str(seed).encode(): order(seed) for seed in range(DIFFERENT)}
    with new_node(lab) as node:
        answer = call(f"http://{node.admin}/registry/subjects/in-value/versions", {"schema": json.dumps(ORDER)})
        prefix = struct.pack(">bI", 0, json.loads(answer)["id"])
        node.create("in")
        node.create("out")
        records = [(key, prefix + payload, 0) for key, (payload, _) in orders.items()]
        node.fill("in", itertools.islice(itertools.cycle(records), count))
        node.apply(PIPELINE)
        until("all records are decoded", lambda: node.control("status")["stages"][0]["records_out"] >= count, 0.3)
        until("all outputs are committed", lambda: node.ends("out") == node.ends("out", committed=False))
        seconds = sum(map(float, CPU_SECONDS.findall(call(f"http://{node.admin}/metrics"))))
        expected = Counter({(key, canonical(value)): count // DIFFERENT for key, (_, value) in orders.items()})
        require_records("the decoded records", node.read("out"), expected)
        return {PLUGIN_CPU: seconds * 1e6 / count}


BENCHMARK = Benchmark(
    "avro",
    "Decoding Avro",
    f"""
One stage converts {RECORDS:,} orders of {PAYLOAD_BYTES} bytes to JSON with `builtin:decode`. An order has 16 values,
among them a timestamp, a decimal, two unions and an array of records. A quarter of the orders have a text that is not
ASCII, and another quarter a double with all its digits. The time is that of the metric
`millstream_stage_plugin_cpu_seconds_total`: it includes reading the batch and packing the outputs in the sandbox.
**Check:** each output is the order that Python has encoded.
""",
    (simple_side(OURS, measure),),
    (Quantity("CPU time to decode Avro, for a record of 200 bytes", (OURS, PLUGIN_CPU), unit="µs", at_most=2),),
)
