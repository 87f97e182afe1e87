"""`builtin:decode` and `builtin:encode` against fastavro, and with other plugins between them."""

import io
import json
import struct
import urllib.request
from decimal import Decimal
from typing import Any

import fastavro
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from avro_values import MONEY, Generator
from checks import IS_GATE, PATIENCE, equal, run_tests, until_at_least
from node import Node

ROUNDS, FIELDS, RECORDS = (1, 40, 20) if IS_GATE else (8, 80, 60)


def register(node: Node, subject: str, schema: Any, **more: Any) -> bytes:
    """Returns the prefix of the schema's records."""
    body = json.dumps({"schema": json.dumps(schema), **more}).encode()
    url = f"http://{node.admin}/registry/subjects/{subject}/versions"
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return struct.pack(">bI", 0, json.load(response)["id"])


def parsed(schema: Any) -> Any:
    """Puts the definition of the referenced type in place of its first use."""
    return fastavro.parse_schema(json.loads(json.dumps(schema).replace('"lib.Money"', json.dumps(MONEY), 1)))


def written(schema: Any, value: Any) -> bytes:
    payload = io.BytesIO()
    fastavro.schemaless_writer(payload, schema, value)
    return payload.getvalue()


def read(record: bytes, writer: Any, reader: Any = None) -> Any:
    return fastavro.schemaless_reader(io.BytesIO(record[5:]), writer, reader)


def as_json(value: Any) -> str:
    """Writes decimals with all their digits."""
    if isinstance(value, dict):
        return "{" + ",".join(f"{json.dumps(key)}:{as_json(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(as_json, value)) + "]"
    return str(value) if isinstance(value, Decimal) else json.dumps(value)


def send(node: Node, topic: str, records: list[tuple[bytes | None, bytes]]) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True})
    for key, value in records:
        producer.produce(topic, value, key, timestamp=1_700_000_000_000)
    equal(0, producer.flush(PATIENCE))


def receive(node: Node, topic: str, count: int) -> list[bytes]:
    consumer = Consumer({"bootstrap.servers": node.bootstrap, "group.id": "test", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    values: list[bytes] = []

    def received() -> int:
        values.extend(record.value() or b"" for record in consumer.consume(count, 0.1) if not record.error())
        stages = [] if len(values) >= count else node.status()["stages"]
        assert not any(stage["state"] == "failed" or stage["records_rejected"] for stage in stages), stages
        return len(values)

    try:
        until_at_least(received, count, f"{topic} has {count} records")
    finally:
        consumer.close()
    return values


def apply(node: Node, name: str, stages: dict[str, tuple[list[str], list[Any]]]) -> None:
    """Each stage has its inputs and its plugins, and writes the topic of its name."""
    topics = [topic for output, (inputs, _) in stages.items() for topic in (output, *inputs)]
    listed = {to: {"from": inputs, "to": to, "plugins": plugins} for to, (inputs, plugins) in stages.items()}
    node.apply({"pipeline": name, "topics": {topic: {"partitions": 1} for topic in topics}, "stages": listed})


def builtin(name: str, **config: Any) -> dict[str, Any]:
    return {"plugin": f"builtin:{name}", "config": config}


def random_values_agree_with_fastavro(node: Node) -> None:
    register(node, "money", MONEY)
    references = [{"name": "lib.Money", "subject": "money", "version": 1}]
    for seed in range(ROUNDS):
        generator, topic = Generator(seed), f"random{seed}"
        sample = generator.record(FIELDS, 4)
        schemas = [sample.schema, generator.evolved(sample.schema)]
        prefixes = [register(node, f"{topic}-value", schema, references=references) for schema in schemas]
        old, new = map(parsed, schemas)
        values, forms = zip(*(sample.value() for _ in range(RECORDS)), strict=True)
        records = [prefixes[0] + written(old, value) for value in values]
        encode = [builtin("encode", subject=f"{topic}-value", version=version) for version in (1, 2)]
        stages = {
            f"{topic}-decoded": ([topic], [builtin("decode", version="writer")]),
            f"{topic}-encoded": ([f"{topic}-json"], [encode[0]]),
            f"{topic}-resolved": ([topic], [builtin("decode", version=2), encode[1]]),
        }
        apply(node, topic, stages)
        send(node, topic, [(None, record) for record in records])
        send(node, f"{topic}-json", [(None, as_json(form).encode()) for form in forms])
        outputs = [receive(node, output, RECORDS) for output in stages]
        for record, form, decoded, encoded, resolved in zip(records, forms, *outputs, strict=True):
            equal(prefixes, [encoded[:5], resolved[:5]])
            for expected, found in [
                (form, json.loads(decoded, parse_float=Decimal)),
                (read(record, old), read(encoded, old)),
                (read(record, old, new), read(resolved, new)),
            ]:
                equal(sorted(expected), sorted(found))
                for field in expected:
                    equal((seed, field, expected[field]), (seed, field, found[field]))


def record_type(**fields: Any) -> Any:
    return {"type": "record", "name": "R", "fields": [{"name": name, "type": kind} for name, kind in fields.items()]}


def other_plugins_keep_all_digits(node: Node) -> None:
    amount = {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 10}
    schema = record_type(id="long", amount=amount, card="string")
    ids = [2**53 + 1, 2**53 + 2, 2**63 - 1, -(2**63)]
    amounts = [Decimal(text) for text in ("123456789012345678.0123456789", "0.0000000001", "-0.1", "19.99")]
    rows = [{"id": number, "amount": money, "card": "1234"} for number, money in zip(ids, amounts, strict=True)]
    prefix, key_prefix = register(node, "sales-value", schema), register(node, "sales-key", "string")
    decode, encode = builtin("decode"), builtin("encode", subject="sales-value")
    totals = builtin("aggregate", by=["id"], window="1h", values={"amount": {"sum": "amount"}})
    whole = builtin("jq", program='{id, amount, card: "1234"}')
    joined = builtin("join", topics=["sales", "names"], within="1h")
    stages = {
        "copied": (["sales"], [decode, whole, encode]),
        "masked": (["sales"], [decode, builtin("mask", hide=["card"]), encode]),
        "summed": (["sales"], [decode, totals, whole, encode]),
        "joined": (["sales", "names"], [decode, joined, builtin("jq", program=".sales"), encode]),
    }
    apply(node, "digits", stages)
    keys = [f"key {index}" for index in range(len(rows))]
    records = [
        (key_prefix + written("string", key), prefix + written(schema, row))
        for key, row in zip(keys, rows, strict=True)
    ]
    send(node, "sales", [*records, *records])
    send(node, "names", [(key.encode(), b"{}") for key in keys])
    node.run("pipeline", "flush", "digits")

    def found(topic: str, count: int) -> list[Any]:
        return sorted(
            (row["id"], row["amount"]) for row in (read(record, schema) for record in receive(node, topic, count))
        )

    pairs = sorted(zip(ids, amounts, strict=True))
    for topic in ("copied", "masked", "joined"):
        equal((topic, sorted(2 * pairs)), (topic, found(topic, 2 * len(rows))))
    equal([(number, 2 * money) for number, money in pairs], found("summed", len(rows)))


if __name__ == "__main__":
    # The records are older than the default retention.
    with Node({"log.retention.ms": "-1"}) as shared:
        run_tests([random_values_agree_with_fastavro, other_plugins_keep_all_digits], shared)
