"""What Confluent's serializers write decodes to what was written, and their deserializers read what `produce` writes.

`run` starts the broker and the registry.
"""

import datetime
import decimal
import json
import os
import pathlib
import subprocess
import unittest
import urllib.request
import uuid

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import DoubleSerializer, IntegerSerializer, MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory
from grpc_tools import protoc

BROKER, REGISTRY, CONSOLE = (os.environ[name] for name in ("BROKER", "REGISTRY", "CONSOLE"))
WORK = pathlib.Path(os.environ["WORK"])
registry = SchemaRegistryClient({"url": REGISTRY})
# Apicurio does not know the default strategy's requests.
BY_TOPIC = {"subject.name.strategy.type": "TOPIC"}


def logical(base, name, /, **attributes):
    return {"type": base, "logicalType": name, **attributes}


def record(name, /, **fields):
    fields = [{"name": name, "type": kind} for name, kind in fields.items()]
    return {"type": "record", "name": name, "namespace": "shop", "fields": fields}


ORDER = record(
    "Order",
    id="long",
    weight="double",
    note=["null", "string"],
    extra=["null", "long", "string"],
    photo="bytes",
    state={"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
    items={"type": "array", "items": record("Item", name="string", count="int")},
    tags={"type": "map", "values": "boolean"},
    total=logical("bytes", "decimal", precision=30, scale=2),
    rate=logical("fixed", "decimal", name="Rate", size=8, precision=10, scale=4),
    day=logical("int", "date"),
    opens=logical("int", "time-millis"),
    placed=logical("long", "timestamp-micros"),
    token=logical("string", "uuid"),
)
TOKEN = "00112233-4455-6677-8899-aabbccddeeff"
SAME = {
    "id": 2**63 - 1,
    "weight": 0.9856906946328695,
    "note": 'für "Zoë"\n',
    "state": "PAID",
    "items": [{"name": "pear", "count": -2}],
    "tags": {"gift": True},
}
ORDER_WRITTEN = SAME | {
    "extra": "x",
    "photo": b"\x00\xff",
    "total": decimal.Decimal("-1234567890123456789012.90"),
    "rate": decimal.Decimal("-0.0128"),
    "day": datetime.date(1969, 7, 20),
    "opens": datetime.time(9, 30, 0, 5000),
    "placed": datetime.datetime(2026, 11, 22, 10, 0, 0, 123456, datetime.UTC),
    "token": uuid.UUID(TOKEN),
}
ORDER_SHOWN = SAME | {
    "extra": {"string": "x"},
    "photo": "AP8=",
    "total": "-1234567890123456789012.90",
    "rate": "-0.0128",
    "day": "1969-07-20",
    "opens": "09:30:00.005",
    "placed": "2026-11-22T10:00:00.123456Z",
    "token": TOKEN,
}

MONEY_PROTO = 'syntax = "proto3"; package shop; message Money { sint64 cents = 1; }'
INVOICE_PROTO = """syntax = "proto3"; package shop;
import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto"; import "money.proto";
message First { string name = 1; }
message Second {}
message Invoice {
  message Line { string item = 1; Money price = 2; }
  enum State { OPEN = 0; PAID = 1; }
  uint64 id = 1; repeated Line lines = 2; map<string, int32> counts = 3; State state = 4; optional bool urgent = 5;
  oneof payer { string person = 6; bytes company = 7; }
  google.protobuf.Timestamp issued = 8; google.protobuf.Struct details = 9; repeated double weights = 10;
}"""
LINE = {"item": "pear", "price": {"cents": "-9007199254740993"}}
INVOICE = {
    "id": "18446744073709551615",
    "lines": [LINE],
    "counts": {"a": 0, "b": -1},
    "state": "OPEN",
    "urgent": False,
    "company": "AP8=",
    "issued": "2026-11-22T10:00:00.500Z",
    "details": {"list": [1.5, None, "x"]},
    "weights": [0.9856906946328695],
}


def millstream(*arguments, stdin="", check=True):
    command = [os.environ["MILLSTREAM"], *arguments, "-b", BROKER]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120)
    assert (done.returncode == 0) == check, done.stderr
    return done


def write(topic, serializer, value, key=None):
    context = SerializationContext(topic, MessageField.VALUE, [])
    payload = serializer(value, context)
    producer = Producer({"bootstrap.servers": BROKER})
    producer.produce(topic, payload, key, headers=context.headers)
    assert producer.flush(60) == 0
    return payload


def read_last(topic, deserializer):
    consumer = Consumer({"bootstrap.servers": BROKER, "group.id": "unused", "enable.auto.commit": False})
    _, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), 60)
    consumer.assign([TopicPartition(topic, 0, end - 1)])
    message = consumer.poll(60)
    consumer.close()
    return deserializer(message.value(), SerializationContext(topic, MessageField.VALUE, message.headers()))


def console(topic, **decode):
    body = json.dumps({"topic": topic, "from": "oldest", "limit": 100, "decode": decode}).encode()
    log = pathlib.Path(os.environ["WORK"], "broker/broker.log").read_text()
    headers = {"X-Millstream-Session": log.rpartition("/console/#token=")[2].split()[0]}
    request = urllib.request.Request(f"{CONSOLE}/console/api/records", body, headers)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
        return json.load(response)["records"]


def compile_protos():
    for name, text in [("money", MONEY_PROTO), ("invoice", INVOICE_PROTO)]:
        (WORK / f"{name}.proto").write_text(text)
    well_known = pathlib.Path(protoc.__file__).parent / "_proto"
    descriptors = WORK / "descriptors"
    arguments = [f"-I{WORK}", f"-I{well_known}", "--include_imports", f"--descriptor_set_out={descriptors}"]
    assert protoc.main(["protoc", *arguments, "invoice.proto"]) == 0
    return message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(descriptors.read_bytes()).file)


class Confluent(unittest.TestCase):
    maxDiff = None

    def round_trip(self, topic, serializer, deserializer, written, shown, *message):
        write(topic, serializer, written)
        schema_id = registry.get_latest_version(f"{topic}-value").schema_id
        by_url = ("--schema-registry", REGISTRY)

        text = millstream("consume", topic, "--exit", *by_url)
        self.assertEqual(text.stderr, "")
        self.assertEqual(json.loads(text.stdout), shown)
        line = millstream("consume", topic, "--exit", "--json", *by_url).stdout
        self.assertEqual((json.loads(line)["value"], json.loads(line)["value_schema_id"]), (shown, schema_id))
        decoded = console(topic)[0]["value"]["decoded"]
        self.assertEqual((json.loads(decoded["text"]), decoded["schema_id"]), (shown, str(schema_id)))

        for arguments, stdin in [
            (["--value-schema", "subject", *message], text.stdout),
            (["--value-schema", str(schema_id), "--framing", "header", *message], text.stdout),
            (["--input", "json", "--encode"], line),
        ]:
            millstream("produce", topic, *arguments, *by_url, stdin=stdin)
            self.assertEqual(read_last(topic, deserializer), written, arguments)

    def test_avro(self):
        serializer = AvroSerializer(registry, json.dumps(ORDER), conf=BY_TOPIC)
        self.round_trip("avro", serializer, AvroDeserializer(registry, conf=BY_TOPIC), ORDER_WRITTEN, ORDER_SHOWN)

    def test_avro_with_a_reference(self):
        registry.register_schema("address", Schema(json.dumps(record("Address", city="string")), "AVRO"))
        customer = json.dumps(record("Customer", home="shop.Address", work=["null", "Address"]))
        schema = Schema(customer, "AVRO", [SchemaReference("shop.Address", "address", 1)])
        value = {"home": {"city": "Oslo"}, "work": {"city": "Bergen"}}
        serializer = AvroSerializer(registry, schema, conf=BY_TOPIC)
        self.round_trip("customers", serializer, AvroDeserializer(registry, conf=BY_TOPIC), value, value)

    def test_protobuf_with_references_and_message_indexes(self):
        protos = compile_protos()
        for topic, kind, shown in [
            ("first", protos["shop.First"], {"name": ""}),
            ("invoices", protos["shop.Invoice"], INVOICE),
            ("lines", protos["shop.Invoice"].Line, LINE),
        ]:
            written = json_format.ParseDict(shown, kind())
            serializer = ProtobufSerializer(kind, registry, BY_TOPIC)
            deserializer = ProtobufDeserializer(kind, BY_TOPIC)
            self.round_trip(topic, serializer, deserializer, written, shown, "--value-message", kind.DESCRIPTOR.name)
        by_file = millstream("consume", "lines", "--count", "1", "--value-schema", str(WORK / "invoice.proto"))
        self.assertEqual(json.loads(by_file.stdout), LINE)

    def test_json_schema(self):
        schema = json.dumps({"title": "Click", "type": "object", "properties": {"at": {"type": "integer"}}})
        value = {"at": 2**63 + 1, "page": "/für"}
        serializer = JSONSerializer(schema, registry, conf=BY_TOPIC)
        self.round_trip("clicks", serializer, JSONDeserializer(schema, conf=BY_TOPIC), value, value)
        by_subject = ["--value-schema", "subject", "--schema-registry", REGISTRY]
        refused = millstream("produce", "clicks", *by_subject, stdin='{}\n{"at":"noon"}\n', check=False)
        self.assertIn('line 2: value: field at: expected "integer", found "noon"', refused.stderr)

    def test_guid_in_a_header(self):
        """Apicurio has no GUIDs, so the client's own mock assigns one, and the schema is read from a topic."""
        mock = SchemaRegistryClient.new_client({"url": "mock://"})
        conf = BY_TOPIC | {"schema.id.serializer": header_schema_id_serializer}
        write("guids", AvroSerializer(mock, json.dumps(ORDER), conf=conf), ORDER_WRITTEN)
        version = mock.get_latest_version("guids-value")
        key = {"keytype": "SCHEMA", "subject": "guids-value", "version": 1, "magic": 1}
        value = {"id": version.schema_id, "guid": version.guid, "schema": version.schema.schema_str}
        millstream("produce", "_schemas", "--input", "json", stdin=json.dumps({"key": key, "value": value}))

        line = millstream("consume", "guids", "--exit", "--json", "--decode").stdout
        self.assertEqual((json.loads(line)["value"], json.loads(line)["value_schema_id"]), (ORDER_SHOWN, version.guid))
        millstream("produce", "guids", "--input", "json", "--encode", stdin=line)
        self.assertEqual(read_last("guids", AvroDeserializer(mock, conf=BY_TOPIC)), ORDER_WRITTEN)

    def test_numbers(self):
        write("numbers", DoubleSerializer(), -0.1, key=IntegerSerializer()(-7))
        formats = ["--key-format", "int32", "--value-format", "double"]
        self.assertEqual(millstream("consume", "numbers", "--exit", "--show", "key", *formats).stdout, "-7\t-0.1\n")
        [shown] = console("numbers", key={"format": "int32"}, value={"format": "double"})
        self.assertEqual([shown[side]["decoded"]["text"] for side in ("key", "value")], ["-7", "-0.1"])

    def test_unknown_id(self):
        write("unknown", lambda value, _: value, b"\0\0\0\x10\0\x02")
        printed = millstream("consume", "unknown", "--exit", "--schema-registry", REGISTRY, check=False)
        self.assertEqual(printed.stdout, "000000100002\n")
        self.assertIn("has no schema 4096", printed.stderr)


if __name__ == "__main__":
    unittest.main()
