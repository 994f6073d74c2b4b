"""Extends the wire client to any version of any request, driven by the message schemas in Apache Kafka's client jar.

Messages are dicts with the field names of the schemas. A missing field has its default, and one that the version lacks
is ignored.
"""

import io
import json
import re
import struct
import zipfile
from collections.abc import Iterator
from functools import cache
from typing import Any

from .checks import Failed
from .paths import CACHE
from .records import NO_PRODUCER, TRANSACTIONAL, batch, record, unsigned_varint
from .wire import Wire, header, sized

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
NO_ID = bytes(16)


def load_schemas() -> dict[str, dict]:
    with zipfile.ZipFile(next((CACHE / "jars").glob("kafka-clients-*.jar"))) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/message/\w+\.json", name)]
    schemas = [json.loads(re.sub(r"^\s*//.*", "", text, flags=re.M)) for text in texts]
    return {schema["name"]: schema for schema in schemas}


SCHEMAS = load_schemas()
API_NAMES = {
    schema["apiKey"]: name.removesuffix("Request") for name, schema in SCHEMAS.items() if schema["type"] == "request"
}


@cache
def versions(text: str) -> range:
    if text == "none":
        return range(0)
    first, _, last = text.replace("+", "-32767").partition("-")
    return range(int(first), int(last or first) + 1)


def read_varint(stream: io.BytesIO) -> int:
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(stream) << 7


@cache
class Codec:
    """One version of one message."""

    def __init__(self, name: str, version: int):
        self.schema, self.version = SCHEMAS[name], version
        self.flexible = version in versions(self.schema["flexibleVersions"])
        self.structs: dict[str, list[dict]] = {}

    def fields(self, kind: str, field: dict) -> list[dict]:
        if kind not in self.structs:
            common = (each for each in self.schema.get("commonStructs", []) if each["name"] == kind)
            fields = next(common, field)["fields"]
            self.structs[kind] = [each for each in fields if self.version in versions(each["versions"])]
        return self.structs[kind]

    def is_nullable_struct(self, kind: str, field: dict) -> bool:
        return kind == field["type"] and self.version in versions(field.get("nullableVersions", "none"))

    def encode(self, message: dict) -> bytes:
        return self.write("", self.schema, message)

    def write(self, kind: str, field: dict, value: Any) -> bytes:
        if kind in NUMBERS:
            return struct.pack(">" + NUMBERS[kind], value)
        if kind == "uuid":
            return value
        if kind in ("string", "bytes", "records") or kind.startswith("[]"):
            value = value.encode() if isinstance(value, str) else value
            length = -1 if value is None else len(value)
            width = ">h" if kind == "string" else ">i"
            prefix = unsigned_varint(length + 1) if self.flexible else struct.pack(width, length)
            if kind.startswith("[]"):
                return prefix + b"".join(self.write(kind[2:], field, item) for item in value or [])
            return prefix + (value or b"")
        if value is None:
            return b"\xff"
        if "fields" in field and (unknown := value.keys() - {each["name"] for each in field["fields"]}):
            raise Failed(f"{self.schema['name']} has no field {unknown}")
        plain, tagged = [b"\x01"] if self.is_nullable_struct(kind, field) else [], []
        for each in self.fields(kind, field):
            if "tag" not in each:
                plain.append(self.write(each["type"], each, value.get(each["name"], default(each))))
            elif each["name"] in value:
                data = self.write(each["type"], each, value[each["name"]])
                tagged.append(unsigned_varint(int(each["tag"])) + unsigned_varint(len(data)) + data)
        return b"".join([*plain, unsigned_varint(len(tagged)), *tagged] if self.flexible else plain)

    def read(self, kind: str, field: dict, stream: io.BytesIO) -> Any:
        if kind in NUMBERS:
            return struct.unpack(">" + NUMBERS[kind], stream.read(struct.calcsize(NUMBERS[kind])))[0]
        if kind == "uuid":
            return stream.read(16)
        if kind in ("string", "bytes", "records") or kind.startswith("[]"):
            prefix = "int16" if kind == "string" else "int32"
            length = read_varint(stream) - 1 if self.flexible else self.read(prefix, field, stream)
            if length < 0:
                return None
            if kind.startswith("[]"):
                return [self.read(kind[2:], field, stream) for _ in range(length)]
            return stream.read(length).decode() if kind == "string" else stream.read(length)
        if self.is_nullable_struct(kind, field) and stream.read(1) == b"\xff":
            return None
        fields = self.fields(kind, field)
        value = {each["name"]: self.read(each["type"], each, stream) for each in fields if "tag" not in each}
        for _ in range(read_varint(stream) if self.flexible else 0):
            tag = read_varint(stream)
            each = next(each for each in fields if int(each.get("tag", -1)) == tag)
            value[each["name"]] = self.read(each["type"], each, io.BytesIO(stream.read(read_varint(stream))))
        return value


def default(field: dict) -> Any:
    kind, text = field["type"], str(field.get("default", ""))
    if text == "null":
        return None
    if kind in NUMBERS:
        return text.lower() == "true" if kind == "bool" else int(text or "0", 0)
    return {"string": text, "uuid": NO_ID, "bytes": b"", "records": None}.get(kind, {})


def encode_request(api: str, version: int, body: dict) -> bytes:
    codec = Codec(f"{api}Request", version)
    return header(codec.schema["apiKey"], version, 1, "acls") + bytes(codec.flexible) + codec.encode(body)


def decode_response(api: str, version: int, frame: bytes) -> dict:
    codec = Codec(f"{api}Response", version)
    return codec.read("", codec.schema, io.BytesIO(frame[4 + (codec.flexible and api != "ApiVersions") :]))


def record_batch(transactional: bool = False) -> bytes:
    """One record with the value `secret`."""
    producer, attributes = ((999_999, 0, 0), TRANSACTIONAL) if transactional else (NO_PRODUCER, 0)
    return batch([record(b"secret")], producer, attributes, timestamp_ms=-1)


class Connection(Wire):
    """Negotiates versions when it connects. A user logs in with PLAIN, and has the password `password`."""

    def __init__(self, port: int, user: str | None = None, host: str = "127.0.0.1"):
        super().__init__(port, 60, host)
        listed = self.call("ApiVersions", {}, 0)["ApiKeys"]
        self.versions = {API_NAMES[api["ApiKey"]]: range(api["MinVersion"], api["MaxVersion"] + 1) for api in listed}
        if user:
            self.call("SaslHandshake", {"Mechanism": "PLAIN"})
            if self.call("SaslAuthenticate", {"AuthBytes": f"\0{user}\0password"})["ErrorCode"]:
                raise Failed(f"{user} cannot log in")

    def exchange(self, frame: bytes) -> bytes | None:
        """The response, or None if the node closes the connection."""
        try:
            self.send(sized(frame))
            return bytes(self.receive())
        except ConnectionError:
            return None

    def call(self, api: str, body: dict, version: int | None = None) -> dict:
        version = self.versions[api][-1] if version is None else version
        response = self.exchange(encode_request(api, version, body))
        if response is None:
            raise Failed(f"the node closed the connection after {api} v{version}: {body}")
        return decode_response(api, version, response)


def leaves(value: Any, name: str = "") -> Iterator[tuple[str, Any]]:
    """Every scalar of a message, with the name of its field."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from leaves(item, key)
    elif isinstance(value, list):
        for item in value:
            yield from leaves(item, name)
    else:
        yield name, value


def errors(response: dict) -> set[int]:
    return {value for name, value in leaves(response) if name.endswith("ErrorCode") and value}
