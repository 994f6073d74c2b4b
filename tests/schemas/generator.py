"""Random Avro, Protobuf and JSON schemas, and values for them. The same `Random` gives the same results.

It needs only Python's own library. `fill_message` takes a message of Google's.
"""

import base64
import datetime
import decimal
import math
import struct
import uuid
from random import Random
from typing import Any, NamedTuple

TEXTS = ["", "a", "Rome", "NaN", "12", 'für "Zoë"\n', "\\u0041\0\x7f", "日本語 😀", "// no /* comment"]
EPOCH = datetime.datetime(1970, 1, 1)
# The years 1 to 9999.
SECONDS = (-62_135_596_800, 253_402_300_799)


class Float32(float):
    """A number that only a float's digits determine."""


def integer(dice: Random, low: int, high: int) -> int:
    """Often zero, a bound, or next to a power of two."""
    power = dice.choice([-1, 1]) * 2 ** dice.randrange(max(-low, high).bit_length() + 1) + dice.randint(-1, 1)
    return min(high, max(low, dice.choice([0, low, high, power, power, dice.randint(low, high)])))


def signed(dice: Random, bits: int) -> int:
    return integer(dice, -(2 ** (bits - 1)), 2 ** (bits - 1) - 1)


def real(dice: Random, code: str, finite: bool = False) -> float:
    """`code` is `f` or `d`, as in `struct`."""
    [any_bits] = struct.unpack(code, dice.randbytes(struct.calcsize(code)))
    usual = [0.0, -0.0, 0.1, float(signed(dice, 64)), round(dice.uniform(-180, 180), 6), math.inf, -math.inf, math.nan]
    number = dice.choice([any_bits, dice.choice(usual)])
    if finite and not math.isfinite(number):
        return 1.5
    [number] = struct.unpack(code, struct.pack(code, math.nan if math.isnan(number) else number))
    return Float32(number) if code == "f" else number


def octets(dice: Random, size: int | None = None) -> bytes:
    return dice.randbytes(dice.choice([0, 1, 2, 3, 70]) if size is None else size)


def base64_of(data: bytes) -> str:
    return base64.b64encode(data).decode()


class AvroValue(NamedTuple):
    # As `consume` prints it.
    shown: Any
    # For fastavro: without logical types, and with a union's value as (branch, value).
    datum: Any
    # As `produce` also takes it: without fields that have their default, and with some times as numbers.
    typed: Any


class Reference(str):
    """The name of an Avro type as it is spelled in the schema."""

    full_name: str

    def __new__(cls, full_name: str, spelling: str) -> Reference:
        reference = super().__new__(cls, spelling)
        reference.full_name = full_name
        return reference


class Definition(dict[str, Any]):
    """An Avro record, enum or fixed type."""

    full_name: str


class Field(dict[str, Any]):
    """A field of an Avro record."""

    default: AvroValue


AVRO_PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
AVRO_LOGICAL = [("int", "date"), ("int", "time-millis"), ("long", "time-micros"), ("string", "uuid")]
AVRO_LOGICAL += [("bytes", "decimal"), ("bytes", "big-decimal"), ("long", "unknown"), ("string", "date")]
AVRO_LOGICAL += [("long", f"{it}timestamp-{unit}") for it in ("", "local-") for unit in ("millis", "micros", "nanos")]
DIGITS = {"millis": 3, "micros": 6, "nanos": 9}


class Avro:
    """One schema, as JSON in `schema`. With `odd_names` it has names that registries hold against the specification."""

    def __init__(self, dice: Random, odd_names: bool = False) -> None:
        self.dice = dice
        self.spaces = ["shop", "shop.orders", *(["shop-prod.2024", "a.Outer$"] if odd_names else [])]
        self.words = ["id", "URL", "url", "_x41", "type", "default", *(["größe", "a-b", "1st"] if odd_names else [])]
        self.named: dict[str, dict[str, Any]] = {}
        self.count = 0
        self.unfinished: set[str] = set()
        self.schema = self._record("", 0) if dice.random() < 0.8 else self._type("", 0, False)

    def _type(self, space: str, depth: int, may_recur: bool, in_union: bool = False) -> Any:
        dice = self.dice
        kinds = ["primitive"] * 3 + ["logical"] * 3 + ["enum", "fixed", "reference"]
        kinds += ["record", "array", "map", *["union"] * 3 * (not in_union)] * (depth < 4)
        known = [it for it in self.named if (may_recur or it not in self.unfinished) and ("." in it or not space)]
        match dice.choice(kinds):
            case "logical":
                base, name = dice.choice(AVRO_LOGICAL)
                return {"type": base, "logicalType": name} | (self._decimal(60) if name == "decimal" else {})
            case "enum":
                return self._enum(space)
            case "fixed":
                return self._fixed(space)
            case "reference" if known:
                name = dice.choice(known)
                return Reference(name, name.removeprefix(f"{space}.") if name.rpartition(".")[0] == space else name)
            case "record":
                return self._record(space, depth + 1)
            case "array":
                return {"type": "array", "items": self._type(space, depth + 1, True)}
            case "map":
                return {"type": "map", "values": self._type(space, depth + 1, True)}
            case "union":
                return self._union(space, depth + 1)
        name = dice.choice(AVRO_PRIMITIVES)
        return dice.choice([name, name, {"type": name}])

    def _union(self, space: str, depth: int) -> list[Any]:
        has_null = self.dice.random() < 0.7
        branches = {"null": "null"} if has_null else {}
        for _ in range(self.dice.choice([1, 1, 2, 4])):
            before = dict(self.named)
            branch = self._type(space, depth, has_null, in_union=True)
            if branches.setdefault(self.branch_name(branch), branch) is not branch:
                self.named = before
        ordered = list(branches.values())
        return ordered[1:] + ordered[:1] if has_null and self.dice.random() < 0.3 else ordered

    def _define(self, kind: str, space: str) -> Definition:
        self.count += 1
        name, own = f"T{self.count}", self.dice.choice([space, *self.spaces])
        full = f"{own}.{name}" if own else name
        spellings = [{"name": full}, {"name": name, "namespace": own}] + [{"name": name}] * 4 * (own == space)
        schema = Definition({"type": kind} | self.dice.choice(spellings))
        schema.full_name = full
        self.named[full] = schema
        return schema

    def _enum(self, space: str) -> dict[str, Any]:
        schema = self._define("enum", space)
        schema["symbols"] = self.dice.sample(["A", "a", "NEW", "_x41", "Rome"], self.dice.randint(1, 4))
        return schema

    def _fixed(self, space: str) -> dict[str, Any]:
        schema, size = self._define("fixed", space), self.dice.randint(1, 20)
        schema |= self.dice.choice(
            [
                {"size": size},  # fastavro rejects a size of 0.
                {"size": size, "logicalType": "decimal"} | self._decimal(len(str(2 ** (8 * size - 1))) - 1),
                {"size": 16, "logicalType": "uuid"},
                {"size": 12, "logicalType": "duration"},
            ]
        )
        return schema

    def _decimal(self, precision_max: int) -> dict[str, int]:
        precision = self.dice.randint(1, precision_max)
        return {"precision": precision} | self.dice.choice([{}, *[{"scale": self.dice.randint(0, precision)}] * 3])

    def _record(self, space: str, depth: int) -> dict[str, Any]:
        schema = self._define("record", space)
        full = schema.full_name
        self.unfinished.add(full)
        schema["fields"] = []
        for name in self.dice.sample(self.words, self.dice.randint(0 if depth else 1, 6)):
            field = Field(name=name, type=self._type(full.rpartition(".")[0], depth, False))
            first = field["type"][0] if isinstance(field["type"], list) else field["type"]
            if first in AVRO_PRIMITIVES and self.dice.random() < 0.5:
                self._add_default(field, first)
            schema["fields"].append(field)
        self.unfinished.remove(full)
        return schema

    def _add_default(self, field: Field, first: str) -> None:
        value = self._value(first, 0)
        if isinstance(value.datum, float) and not math.isfinite(value.datum):
            return
        field["default"] = value.datum.decode("latin-1") if first == "bytes" else value.datum
        is_union = isinstance(field["type"], list)
        field.default = self._in_union(field["type"], first, value) if is_union else value

    def branch_name(self, schema: Any) -> str:
        if isinstance(schema, Reference | Definition):
            return schema.full_name
        if isinstance(schema, list):
            return "union"
        return schema if isinstance(schema, str) else schema["type"]

    def value(self) -> AvroValue:
        return self._value(self.schema, 0)

    def _value(self, schema: Any, depth: int) -> AvroValue:
        dice = self.dice
        if isinstance(schema, Reference):
            schema = self.named[schema.full_name]
        if isinstance(schema, list):
            branch = "null" if depth > 5 and "null" in schema else dice.choice(schema)
            return self._in_union(schema, branch, self._value(branch, depth))
        schema = {"type": schema} if isinstance(schema, str) else schema
        count = 0 if depth > 5 else dice.choice([0, 1, 2, 3])
        match schema["type"]:
            case "record":
                members, omitted = {}, set()
                for field in schema["fields"]:
                    if "default" in field and dice.random() < 0.5:
                        members[field["name"]] = field.default
                        omitted.add(field["name"])
                    else:
                        members[field["name"]] = self._value(field["type"], depth + 1)
                shown, datum, typed = ({name: it[form] for name, it in members.items()} for form in range(3))
                return AvroValue(shown, datum, {name: it for name, it in typed.items() if name not in omitted})
            case "array":
                items = [self._value(schema["items"], depth + 1) for _ in range(count)]
                return AvroValue(*([it[form] for it in items] for form in range(3)))
            case "map":
                members = {key: self._value(schema["values"], depth + 1) for key in dice.sample(TEXTS, count)}
                return AvroValue(*({key: it[form] for key, it in members.items()} for form in range(3)))
        shown, datum = self._logical(schema) or self._leaf(schema)
        return AvroValue(shown, datum, dice.choice([shown, datum]) if isinstance(datum, int) else shown)

    def _in_union(self, union: list[Any], branch: Any, value: AvroValue) -> AvroValue:
        name = self.branch_name(branch)
        if name == "null" or sum(self.branch_name(it) != "null" for it in union) < 2:
            return AvroValue(value.shown, (name, value.datum), value.typed)
        return AvroValue({name: value.shown}, (name, value.datum), {name: value.typed})

    def _leaf(self, schema: dict[str, Any]) -> tuple[Any, Any]:
        dice, kind = self.dice, schema["type"]
        match kind:
            case "bytes" | "fixed":
                data = octets(dice, schema.get("size"))
                return base64_of(data), data
            case "float" | "double":
                number = real(dice, kind[0])
                return {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}.get(str(number), number), number
            case "int" | "long":
                value = signed(dice, 32 if kind == "int" else 64)
            case "null":
                value = None
            case _:
                value = dice.choice([False, True] if kind == "boolean" else schema.get("symbols", TEXTS))
        return value, value

    def _logical(self, schema: dict[str, Any]) -> tuple[Any, Any] | None:
        dice = self.dice
        match [schema["type"], *schema.get("logicalType", "").split("-")]:
            case ["int", "date"]:
                days = integer(dice, *(it // 86_400 for it in SECONDS))
                return (EPOCH + datetime.timedelta(days)).date().isoformat(), days
            case [_, "time", unit]:
                count = integer(dice, 0, 86_400 * 10 ** DIGITS[unit] - 1)
                return iso_8601(count, DIGITS[unit]).partition("T")[2], count
            case [_, *local, "timestamp", unit]:
                low, high = (max(-(2**63), min(2**63 - 1, it * 10 ** DIGITS[unit])) for it in SECONDS)
                count = integer(dice, low, high)
                return iso_8601(count, DIGITS[unit]) + ("" if local else "Z"), count
            case [base, "uuid"]:
                value = uuid.UUID(bytes=dice.randbytes(16))
                return str(value), value.bytes if base == "fixed" else str(value)
            case [_, "duration"]:
                parts = {name: integer(dice, 0, 2**32 - 1) for name in ("months", "days", "milliseconds")}
                return parts, struct.pack("<3I", *parts.values())
            case [_, *big, "decimal"]:
                limit = 10 ** schema.get("precision", 40) - 1
                unscaled, scale = integer(dice, -limit, limit), dice.randint(0, 50) if big else schema.get("scale", 0)
                size = schema.get("size", max(unscaled, ~unscaled).bit_length() // 8 + 1)
                data = unscaled.to_bytes(size, signed=True)
                text = format(decimal.Decimal(f"{unscaled}e-{scale}"), "f")
                return text, bytes([2 * size, *data, 2 * scale]) if big else data
        return None


def iso_8601(count: int, digits: int) -> str:
    seconds, fraction = divmod(count, 10**digits)
    return f"{(EPOCH + datetime.timedelta(seconds=seconds)).isoformat()}.{fraction:0{digits}}"


PROTOBUF_KEYS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split()
PROTOBUF_SCALARS = [*PROTOBUF_KEYS, "float", "double", "bytes"]
# By file, without `.proto`.
PROTOBUF_IMPORTS = {
    "google/protobuf/any": "Any",
    "google/protobuf/duration": "Duration",
    "google/protobuf/empty": "Empty",
    "google/protobuf/field_mask": "FieldMask",
    "google/protobuf/struct": "Struct Value ListValue NullValue",
    "google/protobuf/timestamp": "Timestamp",
    "google/protobuf/wrappers": "DoubleValue FloatValue Int64Value UInt64Value Int32Value BoolValue BytesValue",
}
GOOGLE_TYPES = {
    f"google/type/{file}": name
    for file, name in zip(
        """calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money
        month phone_number postal_address quaternion timeofday""".split(),
        """CalendarPeriod Color Date DateTime DayOfWeek Decimal Expr Fraction Interval LatLng LocalizedText Money
        Month PhoneNumber PostalAddress Quaternion TimeOfDay""".split(),
        strict=True,
    )
}


class Protobuf:
    """One `.proto` file in `text`. `messages` has the full names of its messages, with Confluent's indexes."""

    def __init__(self, dice: Random, package: str) -> None:
        self.dice, self.is_proto3 = dice, dice.random() < 0.7
        self.messages: dict[str, list[int]] = {}
        self.enums: list[str] = []
        self.imports: set[str] = set()
        self.count = 0
        body = [self._enum(package)] + [self._message(package, [index]) for index in range(dice.randint(1, 3))]
        head = [f'syntax = "proto{2 + self.is_proto3}";', f"package {package}; // größe"]
        self.text = "\n".join(head + [f'import "{it}.proto";' for it in sorted(self.imports)] + body)

    def _name(self, stem: str) -> str:
        self.count += 1
        return f"{stem}{self.count}"

    def _enum(self, scope: str) -> str:
        name = self._name("E")
        self.enums.append(f".{scope}.{name}")
        numbers = [0, *self.dice.sample([1, 2, -1, 300, 2**31 - 1, -(2**31)], self.dice.randint(0, 3))]
        return f"enum {name} {{ {' '.join(f'{name}_{index} = {it};' for index, it in enumerate(numbers))} }}"

    def _message(self, scope: str, path: list[int]) -> str:
        dice, name = self.dice, self._name("M")
        self.messages[f"{scope}.{name}"] = path
        nested = range(dice.randint(0, 2) if len(path) < 3 else 0)
        parts = [self._message(f"{scope}.{name}", [*path, index]) for index in nested]
        if dice.random() < 0.3:
            parts.insert(0, self._enum(f"{scope}.{name}"))
        numbers = dice.sample([*range(1, 20), 2047, 2048, 2**29 - 1], 22)
        fields = [self._field(numbers) for _ in range(dice.randint(0, 7))]
        if dice.random() < 0.1:
            label = "" if self.is_proto3 else "optional "
            fields += [f"{label}int32 {it} = {numbers.pop()};" for it in ("url", "URL")]
        parts = dice.choice([parts + fields, fields + parts])
        return f"message {name} {{\n" + "\n".join(parts) + "\n}"

    def _field(self, numbers: list[int]) -> str:
        dice = self.dice

        def declare(kind: str, *options: str) -> str:
            name = self._name(dice.choice(["f", "order_id_", "someName", "a_b_c"]))
            options += (f'json_name = "@{name}]"',) * (dice.random() < 0.15) + ("deprecated = true",) * dice.randint(
                0, 1
            )
            return f"{kind} {name} = {numbers.pop()}" + (f" [{', '.join(options)}];" if options else ";")

        match dice.choice(["single", "single", "single", "optional", "repeated", "packed", "map", "oneof"]):
            case "repeated":
                return declare(f"repeated {self._element_type()}")
            case "packed":
                kind = dice.choice([*PROTOBUF_KEYS[:-1], "float", "double", *self.enums])
                return declare(f"repeated {kind}", f"packed = {dice.choice(['true', 'false'])}")
            case "map":
                return declare(f"map<{dice.choice(PROTOBUF_KEYS)}, {self._element_type()}>")
            case "oneof":
                return f"oneof {self._name('choice')} {{ {declare(self._type())} {declare(self._type())} }}"
            case "single" if self.is_proto3:
                return declare(self._type())
            case "single" if dice.random() < 0.3:
                return declare(f"required {dice.choice(PROTOBUF_SCALARS)}")
        return declare(f"optional {self._type()}")

    def _element_type(self) -> str:
        """Python cannot parse the JSON of a list or a map of NullValue."""
        return self._type().replace("NullValue", "Value")

    def _type(self) -> str:
        choices = self.dice.choice([*[PROTOBUF_SCALARS] * 3, self.enums, self.messages, PROTOBUF_IMPORTS, GOOGLE_TYPES])
        name = self.dice.choice(list(choices))
        if choices is PROTOBUF_IMPORTS or choices is GOOGLE_TYPES:
            self.imports.add(name)
            return f".{name.rpartition('/')[0].replace('/', '.')}.{self.dice.choice(choices[name].split())}"
        return f".{name}" if choices is self.messages else name


def fill_message(dice: Random, message: Any, depth: int = 0) -> Any:
    """Sets random fields of a message, and returns it."""
    message.SetInParent()
    match message.DESCRIPTOR.full_name.removeprefix("google.protobuf."):
        case "Timestamp":
            message.seconds, message.nanos = integer(dice, *SECONDS), dice.choice([0, 5_000_000, 1000, 999_999_999])
        case "Duration":
            message.FromNanoseconds(signed(dice, 64))
        case "FieldMask":
            message.paths.extend(dice.sample(["a", "order_id", "a.b_c"], dice.randint(0, 2)))
        case "Any":
            from google.protobuf import duration_pb2, wrappers_pb2

            message.Pack(fill_message(dice, dice.choice([duration_pb2.Duration, wrappers_pb2.StringValue])()))
        case "Value":
            field = dice.choice(message.DESCRIPTOR.fields[: 4 if depth > 3 else 6])
            if field.message_type:
                fill_message(dice, getattr(message, field.name), depth + 1)
            else:
                is_number = field.name == "number_value"
                setattr(message, field.name, real(dice, "d", finite=True) if is_number else _scalar(dice, field))
        case _:
            for field in message.DESCRIPTOR.fields:
                if field.is_required or dice.random() < 0.75 and depth < 4:
                    _fill_field(dice, message, field, depth + 1)
    return message


def _fill_field(dice: Random, message: Any, field: Any, depth: int) -> None:
    target, nested = getattr(message, field.name), field.message_type
    for _ in range(dice.randint(0, 3) if field.is_repeated else 1):
        if nested and nested.GetOptions().map_entry:
            key, value = _scalar(dice, nested.fields[0]), nested.fields[1]
            if not value.message_type:
                target[key] = _scalar(dice, value)
            elif key not in target:
                fill_message(dice, target[key], depth)
        elif nested:
            fill_message(dice, target.add() if field.is_repeated else target, depth)
        elif field.is_repeated:
            target.append(_scalar(dice, field))
        else:
            setattr(message, field.name, _scalar(dice, field))


def _scalar(dice: Random, field: Any) -> Any:
    match field.cpp_type:
        case field.CPPTYPE_INT32 | field.CPPTYPE_INT64:
            return signed(dice, 32 if field.cpp_type == field.CPPTYPE_INT32 else 64)
        case field.CPPTYPE_UINT32 | field.CPPTYPE_UINT64:
            return integer(dice, 0, 2**32 - 1 if field.cpp_type == field.CPPTYPE_UINT32 else 2**64 - 1)
        case field.CPPTYPE_FLOAT | field.CPPTYPE_DOUBLE:
            return real(dice, "f" if field.cpp_type == field.CPPTYPE_FLOAT else "d")
        case field.CPPTYPE_BOOL:
            return dice.random() < 0.5
        case field.CPPTYPE_ENUM:
            is_open = not field.enum_type.is_closed and field.enum_type.name != "NullValue"
            return dice.choice([it.number for it in field.enum_type.values] + [77] * is_open)
    return octets(dice) if field.type == field.TYPE_BYTES else dice.choice(TEXTS)


JSON_DIALECTS = ["http://json-schema.org/draft-07/schema#", "https://json-schema.org/draft/2020-12/schema"]
# These mean the same in ECMA 262 and in Python, for the texts of `json_value`.
JSON_PATTERNS = ["^[A-Za-z]{1,256}$", r"^(?!\s*$).+", r"\d{2}", "^(a|Rome)$", r"[^\u0000-\u007f]"]
JSON_NAMES = ["a", "b", "id", "Rome"]


def json_schema(dice: Random) -> dict[str, Any]:
    dialect = dice.choice(JSON_DIALECTS)
    shared = _json_part(dice, dialect, 2, False)
    return {"$schema": dialect, "title": "T", "definitions": {"shared": shared}} | _json_part(dice, dialect, 0, True)


def _json_part(dice: Random, dialect: str, depth: int, may_refer: bool) -> dict[str, Any]:
    def part() -> dict[str, Any]:
        return _json_part(dice, dialect, depth + 1, may_refer)

    def parts() -> list[dict[str, Any]]:
        return [part() for _ in range(dice.randint(1, 3))]

    def names() -> list[str]:
        return dice.sample(JSON_NAMES, dice.randint(1, 2))

    is_old = dialect == JSON_DIALECTS[0]
    types = ["null", "boolean", "integer", "number", "string", "array", "object"]
    keywords = {
        "type": lambda: dice.choice([dice.choice(types), dice.sample(types, 3)]),
        "enum": lambda: [json_value(dice, 1) for _ in range(5)],
        "pattern": lambda: dice.choice(JSON_PATTERNS),
        "multipleOf": lambda: dice.choice([2, 3]),
        "uniqueItems": lambda: True,
        "required": names,
    }
    bounds = "minimum maximum exclusiveMinimum exclusiveMaximum minLength maxLength minItems maxItems maxProperties"
    keywords |= dict.fromkeys(bounds.split(), lambda: dice.randint(0, 3))
    if may_refer and depth:
        keywords["$ref"] = lambda: "#/definitions/shared"
    if depth < 3:
        keywords |= dict.fromkeys(["items", "contains", "not", "if", "then", "else", "additionalProperties"], part)
        keywords |= dict.fromkeys(["allOf", "anyOf", "oneOf", "items" if is_old else "prefixItems"], parts)
        keywords["properties"] = lambda: {name: part() for name in names()}
        keywords["patternProperties"] = lambda: {dice.choice(JSON_PATTERNS): part()}
        keywords["dependencies" if is_old else "dependentRequired"] = lambda: {dice.choice(JSON_NAMES): names()}
    return {name: keywords[name]() for name in dice.sample(sorted(keywords), dice.randint(1, 4))}


def json_value(dice: Random, depth: int = 0) -> Any:
    match dice.choice(["leaf", "array", "object"]) if depth < 2 else "leaf":
        case "array":
            return [json_value(dice, depth + 1) for _ in range(dice.randint(0, 3))]
        case "object":
            return {name: json_value(dice, depth + 1) for name in dice.sample(JSON_NAMES, dice.randint(0, 3))}
    return dice.choice([None, True, 0, 2, 2.0, 3, 2.5, -1, 2**63 + 1, "", " ", "a", "Rome", "12", "für", "😀"])
