"""Pairs of Protobuf schemas: a random file, and a copy after a named edit. Half of the pairs undo the edit."""

import copy
import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any

FAMILIES = [
    ["int32", "int64", "uint32", "uint64", "bool"],
    ["sint32", "sint64"],
    ["fixed32", "sfixed32"],
    ["fixed64", "sfixed64"],
    ["string", "bytes"],
    ["float"],
    ["double"],
]
SCALARS = [name for family in FAMILIES for name in family]
DEFAULTS = {"string": r'"a\"\n"', "bytes": r'"\001x"', "bool": "true", "double": "-1.5", "float": "inf", "int32": "-7"}


@dataclass
class Field:
    name: str
    number: int
    type: str
    label: str = ""
    oneof: str = ""
    options: str = ""


@dataclass
class Message:
    name: str
    fields: list[Field] = field(default_factory=list)
    nested: list[Message] = field(default_factory=list)
    reserved: list[Field] = field(default_factory=list)

    def text(self) -> str:
        def line(it: Field) -> str:
            label = "" if it.oneof or it.type.startswith("map<") else it.label
            return f"{label} {it.type} {it.name} = {it.number} {it.options};\n"

        body = "".join(f'reserved {it.number}; reserved "{it.name}";\n' for it in self.reserved)
        body += "".join(line(it) for it in self.fields if not it.oneof)
        for name in dict.fromkeys(it.oneof for it in self.fields if it.oneof):
            body += f"oneof {name} {{ {''.join(line(it) for it in self.fields if it.oneof == name)} }}\n"
        return f"// A comment.\nmessage {self.name} {{\n{body}{''.join(it.text() for it in self.nested)}}}\n"


class File:
    def __init__(self, random: Random) -> None:
        self.numbers = 0
        self.syntax = random.choice([2, 3, 3])
        self.package = random.choice(["shop", "shop.v1"])
        self.constants = {"NEW": 0, "PAID": 1}
        self.methods = ["Get"]
        self.header = random.choice(["", 'option java_package = "a.b"; option optimize_for = SPEED;'])
        self.messages = [self.message(random, name, 2) for name in ("A", "B", "C")]

    def message(self, random: Random, name: str, depth: int) -> Message:
        fields = [self.field(random) for _ in range(random.randint(0, 4))]
        fields += [self.field(random, f"choice{self.numbers}") for _ in range(random.choice([0, 1]))]
        fields += [self.field(random, it.oneof) for it in fields[-1:] if it.oneof]
        nested = [self.message(random, f"{name}{index}", depth - 1) for index in range(random.randint(0, depth))]
        return Message(name, fields, nested)

    def field(self, random: Random, oneof: str = "", type: str = "", label: str | None = None) -> Field:
        self.numbers += 1
        others = ["A", f".{self.package}.B", "State", "google.protobuf.Timestamp"]
        type = type or random.choice(SCALARS + others * 2 + ["map<string, A>", "map<int32, float>"] * (not oneof))
        if label is None:
            label = random.choice(["optional", "repeated", "" if self.syntax == 3 else "required"])
        options = random.choice(["", "", "", "[deprecated = true]", f'[json_name = "j{self.numbers}"]'])
        if self.syntax == 2 and label == "optional" and type in DEFAULTS and random.random() < 0.5:
            options = f"[default = {DEFAULTS[type]}]"
        return Field(f"my_field{self.numbers}", self.numbers, type, "" if oneof else label, oneof, options)

    def text(self) -> str:
        constants = " ".join(f"{name} = {number};" for name, number in self.constants.items())
        methods = " ".join(f"rpc {name}(A) returns (stream B);" for name in self.methods)
        return (
            f'syntax = "proto{self.syntax}";\npackage {self.package};\nimport "google/protobuf/timestamp.proto";\n'
            f"{self.header}\nenum State {{ {constants} }}\n{''.join(it.text() for it in self.messages)}"
            f"message Stamp {{ optional google.protobuf.Timestamp at = 1; }}\nservice Shop {{ {methods} }}\n"
        )


def everything(messages: list[Message]) -> list[Message]:
    return messages + [inner for it in messages for inner in everything(it.nested)]


class Edits:
    """Each public method is an edit. It raises IndexError where it does not apply."""

    def __init__(self, random: Random, file: File) -> None:
        self._random, self._file = random, file
        self._message = random.choice(everything(file.messages))

    def _pick(self, condition: Callable[[Field], Any] = bool) -> Field:
        return self._random.choice([it for it in self._message.fields if condition(it)])

    def _plain(self) -> Field:
        return self._pick(lambda it: not it.oneof and it.label in ("", "optional") and "<" not in it.type)

    def _retype(self, old: list[str], new: Callable[[str], list[str]]) -> None:
        it = self._pick(lambda it: it.type in old)
        it.type, it.options = self._random.choice([name for name in new(it.type) if name != it.type]), ""

    def _relabel(self, types: list[str], old: str, new: str) -> None:
        it = self._pick(lambda it: it.type in types and it.label == old and not it.oneof)
        it.label, it.options = new, ""

    def _add(self, oneof: str = "", label: str = "optional") -> None:
        self._message.fields.append(self._file.field(self._random, oneof, self._random.choice(SCALARS), label))

    def reorder(self) -> None:
        self._random.shuffle(self._message.fields)
        self._random.shuffle(self._file.messages)

    def add_field(self) -> None:
        self._add()

    def add_required_field(self) -> None:
        self._add(label=["required"][self._file.syntax - 2])

    def remove_and_reserve_field(self) -> None:
        self._message.reserved.append(self._plain())
        self._message.fields.remove(self._message.reserved[-1])

    def rename_field(self) -> None:
        self._pick().name += "x"

    def renumber_field(self) -> None:
        self._file.numbers += 1
        self._plain().number = self._file.numbers

    def change_scalar_within_family(self) -> None:
        self._retype(SCALARS, lambda old: next(it for it in FAMILIES if old in it))

    def change_scalar_family(self) -> None:
        self._retype(SCALARS, lambda old: [name for it in FAMILIES if old not in it for name in it])

    def change_enum_to_integer(self) -> None:
        self._retype(["State"], lambda _: ["int32"])

    def change_scalar_to_message(self) -> None:
        self._retype(SCALARS, lambda _: ["A"])

    def change_message_type(self) -> None:
        self._retype(["A"], lambda _: ["B", "google.protobuf.Timestamp"])

    def change_map_value(self) -> None:
        self._retype(["map<int32, float>"], lambda _: ["map<int32, double>", "map<int32, B>"])

    def qualify_type_name(self) -> None:
        self._retype(["A"], lambda _: [f".{self._file.package}.A"])

    def repeat_optional_number(self) -> None:
        self._relabel([it for it in SCALARS if it not in FAMILIES[4]], "optional", "repeated")

    def repeat_optional_string_or_message(self) -> None:
        self._relabel([*FAMILIES[4], "A"], "optional", "repeated")

    def label_implicit_field(self) -> None:
        self._relabel(SCALARS, "", self._random.choice(["optional", "repeated"]))

    def add_field_to_oneof(self) -> None:
        self._add(self._pick(lambda it: it.oneof).oneof)

    def add_oneof(self) -> None:
        self._add(f"added{self._file.numbers}")

    def move_field_to_new_oneof(self) -> None:
        self._pick(lambda it: not it.oneof and not it.label and "<" not in it.type).oneof = "single"

    def move_two_fields_to_new_oneof(self) -> None:
        for _ in range(2):
            self._pick(lambda it: not it.oneof and not it.label and "<" not in it.type).oneof = "double"

    def move_field_to_existing_oneof(self) -> None:
        name = self._pick(lambda it: it.oneof).oneof
        self._pick(lambda it: not it.oneof and not it.label and "<" not in it.type).oneof = name

    def add_empty_message(self) -> None:
        self._file.numbers += 1
        self._random.choice([self._file.messages, self._message.nested]).append(Message(f"N{self._file.numbers}"))

    def add_message(self) -> None:
        self._message.nested.append(Message(f"N{self._file.numbers + 1}"))
        self._message = self._message.nested[-1]
        self._add()

    def add_constant(self) -> None:
        self._file.constants[f"MORE{len(self._file.constants)}"] = len(self._file.constants)

    def add_method(self) -> None:
        self._file.methods.append(f"Put{len(self._file.methods)}")

    def change_package(self) -> None:
        old, self._file.package = self._file.package, "store"
        for it in itertools.chain.from_iterable(it.fields for it in everything(self._file.messages)):
            it.type = it.type.replace(f".{old}.", ".store.")


EDITS = [name for name in vars(Edits) if not name.startswith("_")]


def pairs(random: Random, count: int, edits: int = 1) -> Iterator[dict[str, Any]]:
    while count:
        original, names = File(random), random.sample(EDITS, edits)
        edited = copy.deepcopy(original)
        try:
            for name in names:
                getattr(Edits(random, edited), name)()
        except IndexError:
            continue
        count -= 1
        name, (writer, reader) = " ".join(names), (original.text(), edited.text())
        if random.random() < 0.5:
            name, writer, reader = f"undo {name}", reader, writer
        yield {"type": "protobuf", "edit": name, "writer": writer, "reader": reader}
