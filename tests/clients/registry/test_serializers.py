"""The serializers of confluent-kafka-python. Each reader has a client of its own, so it must ask the registry."""

import json
import os
import uuid
from decimal import Decimal
from typing import Any

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

Field = descriptor_pb2.FieldDescriptorProto
ID_PLACES = pytest.mark.parametrize("config", [{}, {"schema.id.serializer": header_schema_id_serializer}])

# A row as Debezium describes it: attributes on primitive types, and a named type that is used twice.
PRICE = {
    "type": "bytes",
    "scale": 2,
    "precision": 10,
    "connect.version": 1,
    "connect.parameters": {"scale": "2", "connect.decimal.precision": "10"},
    "connect.name": "org.apache.kafka.connect.data.Decimal",
    "logicalType": "decimal",
}
ROW = {
    "type": "record",
    "name": "Value",
    "fields": [
        {"name": "id", "type": {"type": "long", "connect.default": 0}, "default": 0},
        {"name": "price", "type": PRICE},
        {"name": "at", "type": {"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"}},
    ],
    "connect.name": "shop.public.orders.Value",
}
ENVELOPE = {
    "type": "record",
    "name": "Envelope",
    "namespace": "shop.public.orders",
    "fields": [
        {"name": "before", "type": ["null", ROW], "default": None},
        {"name": "after", "type": ["null", "Value"], "default": None},
        {"name": "op", "type": "string"},
    ],
    "connect.version": 2,
}


def client() -> SchemaRegistryClient:
    return SchemaRegistryClient({"url": os.environ["REGISTRY_URL"]})


@pytest.fixture
def context() -> SerializationContext:
    return SerializationContext(f"compat-registry-{uuid.uuid4().hex}", MessageField.VALUE, [])


def avro_record(*fields: dict[str, Any]) -> str:
    return json.dumps({"type": "record", "name": "Python", "fields": fields})


@ID_PLACES
def test_avro_keeps_the_attributes_of_debezium(context: SerializationContext, config: dict[str, Any]) -> None:
    change = {"before": None, "after": {"id": 2**53 + 1, "price": Decimal("12.50"), "at": 1}, "op": "c"}
    data = AvroSerializer(client(), json.dumps(ENVELOPE), conf=config)(change, context)
    assert AvroDeserializer(client())(data, context) == change
    assert json.loads(client().get_latest_version(f"{context.topic}-value").schema.schema_str) == ENVELOPE


def test_avro_evolves_and_refuses_an_incompatible_schema(context: SerializationContext) -> None:
    a, b = {"name": "a", "type": "int"}, {"name": "b", "type": "string"}
    old = AvroSerializer(client(), avro_record(a))({"a": 1}, context)
    with pytest.raises(SchemaRegistryError) as refused:
        AvroSerializer(client(), avro_record(a, b))({"a": 1, "b": ""}, context)
    assert refused.value.http_status_code == 409
    newer = avro_record(a, b | {"default": "none"})
    new = AvroSerializer(client(), newer)({"a": 2, "b": "x"}, context)
    assert AvroDeserializer(client(), newer)(old, context) == {"a": 1, "b": "none"}
    for config in [{}, {"use.latest.version": True}]:
        serializer = AvroSerializer(client(), newer, conf=config | {"auto.register.schemas": False})
        assert serializer({"a": 2, "b": "x"}, context) == new


@ID_PLACES
def test_json_schema_with_a_reference(context: SerializationContext, config: dict[str, Any]) -> None:
    client().register_schema(f"{context.topic}-count", Schema('{"type": "integer"}', "JSON"))
    text = json.dumps({"title": "Order", "type": "object", "properties": {"count": {"$ref": "count.json"}}})
    schema = Schema(text, "JSON", [SchemaReference("count.json", f"{context.topic}-count", 1)])
    data = JSONSerializer(schema, client(), conf=config)({"count": 3}, context)
    assert JSONDeserializer(None, schema_registry_client=client())(data, context) == {"count": 3}


def order_class(money_file: str) -> Any:
    """Returns the second message of a file that imports one of ours and one of Google's."""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    money = descriptor_pb2.FileDescriptorProto(name=money_file, package="shop", syntax="proto3")
    money.message_type.add(name="Money").field.add(name="cents", number=1, type=Field.TYPE_INT64)
    pool.Add(money)
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", package="shop", syntax="proto3")
    file.dependency.extend([money_file, "google/protobuf/timestamp.proto"])
    file.message_type.add(name="Zone")
    order = file.message_type.add(name="Order")
    order.field.add(name="total", number=1, type=Field.TYPE_MESSAGE, type_name=".shop.Money")
    order.field.add(name="at", number=2, type=Field.TYPE_MESSAGE, type_name=".google.protobuf.Timestamp")
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


@ID_PLACES
def test_protobuf_has_one_id_as_a_descriptor_and_as_text(context: SerializationContext, config: dict[str, Any]) -> None:
    money_file, subject = f"{context.topic}/money.proto", f"{context.topic}-value"
    order_type = order_class(money_file)
    order = order_type(total={"cents": 2**53 + 1}, at={"seconds": 5})
    data = ProtobufSerializer(order_type, client(), config)(order, context)
    assert ProtobufDeserializer(order_type, schema_registry_client=client())(data, context) == order
    text = f"""syntax = "proto3"; package shop;
        import "{money_file}"; import "google/protobuf/timestamp.proto";
        message Zone {{}}
        message Order {{ Money total = 1; google.protobuf.Timestamp at = 2; }}"""
    latest = client().get_latest_version(subject)
    assert "message Order" in latest.schema.schema_str
    assert client().register_schema(subject, Schema(text, "PROTOBUF", latest.schema.references)) == latest.schema_id
