"""Schemas and records of Confluent's registry and serializers: message indexes, imports and data rules."""

import json
import struct
import urllib.error
import urllib.request
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

from avro_records import apply, builtin, receive, send
from checks import equal, eventually, run_tests
from node import Node

EVENT = """name: "event.proto" syntax: "proto3" message_type {
  name: "Event"
  field { name: "labels" number: 1 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".Event.LabelsEntry" }
  nested_type { name: "LabelsEntry" options { map_entry: true }
    field { name: "key" number: 1 type: TYPE_STRING } field { name: "value" number: 2 type: TYPE_STRING } }
  nested_type { name: "Paid"
    field { name: "paid" number: 1 type: TYPE_INT64 } field { name: "card" number: 2 type: TYPE_STRING } }
  nested_type { name: "Refund"
    field { name: "refunded" number: 1 type: TYPE_INT64 } field { name: "days" number: 3 type: TYPE_INT32 } }
}"""


def call(node: Node, method: str, path: str, body: Any = None) -> tuple[int, Any]:
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://{node.admin}{path}", data, headers, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def stops(node: Node, name: str, text: str) -> None:
    """Checks that a stage stops for this reason, and has written nothing."""

    def reasons() -> list[str]:
        return [of["reason"] for of in node.status()["stages"] if (of["stage"], of["state"]) == (name, "failed")]

    eventually(lambda: bool(reasons()), f"{name} stops")
    assert text in reasons()[0], reasons()
    equal([], node.records(name))


def a_nested_message_is_never_taken_for_another(node: Node) -> None:
    pool = descriptor_pool.DescriptorPool()
    pool.Add(text_format.Parse(EVENT, descriptor_pb2.FileDescriptorProto()))
    paid = message_factory.GetMessageClass(pool.FindMessageTypeByName("Event.Paid"))
    refund = message_factory.GetMessageClass(pool.FindMessageTypeByName("Event.Refund"))
    registry = SchemaRegistryClient({"url": f"http://{node.admin}/registry"})
    context = SerializationContext("events", MessageField.VALUE)

    def python(message: Any) -> bytes:
        return bytes(ProtobufSerializer(type(message), registry)(message, context))

    def java(message: Any) -> bytes:
        """Counts as Java's serializer does with `normalize.schemas`."""
        index = [paid, refund].index(type(message))
        return python(message)[:5] + bytes([4, 0, 2 * index, *message.SerializeToString()])

    clear = [write(message) for write in (python, java) for message in (paid(card="x"), refund(days=2))]
    to_paid = {"subject": "events-value", "message": "Event.Paid"}
    stages = {
        "decoded": (["events"], [builtin("validate"), builtin("decode")]),
        "told": (["unclear"], [builtin("decode", count_map_entries=False)]),
        "for-python": (["plain"], [builtin("encode", **to_paid, count_map_entries=True)]),
        "for-java": (["plain"], [builtin("encode", **to_paid, count_map_entries=False)]),
    }
    apply(node, "indexes", stages)
    send(node, "events", [(None, record) for record in clear])
    send(node, "unclear", [(None, java(refund(refunded=5)))])
    send(node, "plain", [(None, b'{"paid":5}')])
    expected = 2 * ['{"paid":0,"card":"x"}', '{"refunded":0,"days":2}']
    equal(expected, [value.decode() for value in receive(node, "decoded", 4)])
    equal(expected, [value for _, value in node.records("events")])
    equal([b'{"refunded":5,"days":0}'], receive(node, "told", 1))
    equal([java(paid(paid=5))], receive(node, "for-java", 1))
    equal([python(paid(paid=5))], receive(node, "for-python", 1))
    # The first client has cached the text of the schema, and a deserializer needs its descriptor.
    deserializer = ProtobufDeserializer(paid, None, SchemaRegistryClient({"url": f"http://{node.admin}/registry"}))
    equal(paid(paid=5), deserializer(python(paid(paid=5)), context))

    both = "Event.Paid to clients that count map entries, and Event.Refund"
    assert both in str(call(node, "GET", "/v1/topics/unclear/records"))
    assert both in node.attempt("produce", "-t", "events", "--message", "Event.Paid", stdin="{}").stderr
    guesses = {"read": (["unclear"], [builtin("decode")]), "written": (["plain"], [builtin("encode", **to_paid)])}
    topics = {name: {"partitions": 1} for name in guesses}
    listed = {to: {"from": inputs, "to": to, "plugins": plugins} for to, (inputs, plugins) in guesses.items()}
    node.attempt("apply", node.write({"pipeline": "guesses", "topics": topics, "stages": listed}))
    for name in guesses:
        stops(node, name, both)
    node.run("pipeline", "delete", "guesses")


def an_import_keeps_all_and_nothing_skips_its_rules(node: Node) -> None:
    rule = {"name": "hide", "kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD", "tags": ["PII"]}
    rules = {"domainRules": [rule]}
    user = json.dumps({"type": "record", "name": "User", "fields": [{"name": "ssn", "type": "string"}]})
    to_user = [{"name": "User", "subject": "own-value", "version": 1}]
    versions: dict[str, dict[str, Any]] = {
        "own": {"schema": user, "ruleSet": rules, "metadata": {"tags": {"User.ssn": ["PII"]}}},
        "referring": {"schema": '["null", "User"]', "references": to_user},
        "configured": {"schema": user},
        "options": {"schemaType": "PROTOBUF", "schema": "message M { optional string ssn = 1 [(acme.x) = 1]; }"},
        "edition": {"schemaType": "PROTOBUF", "schema": 'edition = "2023"; message M { string ssn = 1; }'},
    }
    with Node() as old:
        call(old, "PUT", "/registry/mode", {"mode": "IMPORT"})
        for number, (topic, version) in enumerate(versions.items(), 100):
            equal(200, call(old, "POST", f"/registry/subjects/{topic}-value/versions", version | {"id": number})[0])
        call(old, "PUT", "/registry/config/configured-value", {"overrideRuleSet": rules})
        command = ["schema", "import", "--json", "--from", f"http://{old.admin}/registry"]
        counts = [json.loads(node.run(*command)) for _ in range(2)]
        equal([(5, 1), (0, 0)], [(count["imported"], count["settings"]) for count in counts])
    for topic, version in versions.items():
        stored = call(node, "GET", f"/registry/subjects/{topic}-value/versions/1")[1]
        equal(version, {name: stored[name] for name in version})

    ruled = ["own", "referring", "configured"]
    stages = {topic: (["users"], [builtin("encode")]) for topic in ruled}
    stages["shown"] = (["hidden"], [builtin("decode", subject="own-value")])
    stages["options"] = (["shown"], [builtin("encode")])
    apply(node, "rules", stages)
    send(node, "hidden", [(None, struct.pack(">bI", 0, 100) + b"\x02?")])
    equal([struct.pack(">bI", 0, 103) + b"\0\x0a\x01?"], receive(node, "options", 1))
    send(node, "users", [(None, b'{"ssn":"123"}')])
    for topic in ruled:
        for flags in ([], ["--registry", f"http://{node.admin}/registry"]):
            assert "ENCRYPT rule" in node.attempt("produce", "-t", topic, *flags, stdin='{"ssn":"123"}').stderr
        status, answer = call(node, "POST", f"/v1/topics/{topic}/records", {"ssn": "123"})
        equal((422, True), (status, "ENCRYPT rule" in str(answer)))
        stops(node, topic, "ENCRYPT rule")


if __name__ == "__main__":
    # The records are older than the default retention.
    with Node({"log.retention.ms": "-1"}) as shared:
        tests = [a_nested_message_is_never_taken_for_another, an_import_keeps_all_and_nothing_skips_its_rules]
        run_tests(tests, shared)
