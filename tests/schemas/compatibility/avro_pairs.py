"""Pairs of Avro schemas: a random one, and a copy after one to three random edits. Some have a fault."""

import copy
import json
from collections.abc import Iterator
from random import Random
from typing import Any

# A type is a dictionary with a `kind`. Every use of a named type is the same dictionary.
Type = dict[str, Any]

VALUES = {
    "null": [None],
    "boolean": [True],
    "int": [0, -7, 2**31 - 1],
    "long": [1, -(2**63)],
    "float": [0, 1.5, 1e-5],
    "double": [2, 0.001, 1e7, -123456.789],
    "bytes": ["", "\x00\x1f\xff"],
    "string": ["", 'a "b"\n\\ é €'],
}
NAMESPACES = ["", "a", "a", "a.b"]
PROPERTIES = [("logicalType", "date"), ("zone", {"b": [1.50, None], "a": 1e10}), ("connect.name", "x"), ("n", 3)]
REFERENCE = {"type": "record", "name": "lib.Shared", "fields": [{"name": "id", "type": "long"}]}
FAULTS = [
    {"name": "bad-name", "type": "int"},
    {"name": "1st", "type": "int"},
    {"name": "z"},
    {"name": "z", "type": "Unknown"},
    {"name": "z", "type": "int", "default": None},
    {"name": "z", "type": "int", "default": 2**31},
    {"name": "z", "type": "long", "default": 1.0},
    {"name": "z", "type": "string", "default": 1},
    {"name": "z", "type": "double", "default": "x"},
    {"name": "z", "type": ["null", "int"], "default": "x"},
    {"name": "z", "type": {"type": "array", "items": "int"}, "default": ["x"]},
    {"name": "z", "type": "int", "order": "up"},
    {"name": "z", "type": "int", "aliases": "y"},
    {"name": "z", "type": ["int", "int"]},
    {"name": "z", "type": ["int", ["null"]]},
    {"name": "z", "type": {"type": {"type": "int"}}},
    {"name": "z", "type": {"type": "fixed", "name": "Z", "size": -1}},
    {"name": "z", "type": {"type": "fixed", "name": "int", "namespace": "", "size": 1}},
    {"name": "z", "type": {"type": "enum", "name": "Z", "symbols": ["A", "A"]}},
    {"name": "z", "type": {"type": "enum", "name": "Z", "symbols": ["A"], "default": "B"}},
    {"name": "z", "type": [{"type": "fixed", "name": "Z", "size": 1}, {"type": "map", "values": "Y"}]},
]


class Generator:
    def __init__(self, random: Random) -> None:
        self.random = random
        self.named: list[Type] = []
        self.names = 0
        self.has_reference = random.random() < 0.1

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def name(self, prefix: str) -> str:
        self.names += 1
        return f"{prefix}{self.names}"

    def extras(self) -> dict[str, Any]:
        extras = dict(self.random.sample(PROPERTIES, self.random.choice([0, 0, 0, 1, 2])))
        return extras | ({"doc": self.random.choice(["", "Words."])} if self.chance(0.1) else {})

    def type(self, depth: int, kind: str | None = None) -> Type:
        random = self.random
        containers = ["record", "union", "union", "array", "map"] * (depth > 0)
        kind = kind or random.choice(["primitive"] * 4 + ["enum", "fixed", "used"] + containers)
        if kind == "used" and self.has_reference and self.chance(0.5):
            return {"kind": "lib.Shared", "extras": {}}
        if kind == "used" and self.named:
            return random.choice(self.named)
        if kind in ("primitive", "used"):
            return {"kind": random.choice(list(VALUES)), "extras": self.extras()}
        if kind == "union":
            return {"kind": kind, "branches": [self.type(depth - 1) for _ in range(random.randint(1, 4))]}
        if kind in ("array", "map"):
            return {"kind": kind, "inner": self.type(depth - 1), "extras": self.extras()}
        made = {"kind": kind, "name": self.name("T"), "space": random.choice(NAMESPACES), "aliases": [], "size": 2}
        made |= {"extras": self.extras(), "symbols": random.sample("ABCD", 2), "has_default": self.chance(0.3)}
        # Avro cannot name a type without a namespace from within one.
        if made["space"]:
            self.named.append(made)
        made["fields"] = [self.field(depth - 1) for _ in range(random.randint(0, 4) * (kind == "record"))]
        return made

    def field(self, depth: int) -> Type:
        extras = self.extras() | ({"order": self.random.choice(["descending", "IGNORE"])} if self.chance(0.1) else {})
        field = {"name": self.name("f"), "type": self.type(depth), "aliases": [], "extras": extras}
        return field | {"has_default": self.chance(0.4)}

    def edit(self, root: Type) -> None:
        random = self.random
        types = list(reachable(root, set()))
        self.named = [it for it in types if it.get("space")]
        it = random.choice(types)
        if "name" in it and self.chance(0.3):
            old = full_name(it)
            it["name"] = self.name("T") if self.chance(0.7) else it["name"]
            it["space"] = random.choice(NAMESPACES[1:]) if self.chance(0.5) else it["space"]
            it["aliases"] += random.choice([[], [old], [old], [old.split(".")[-1]]])
        elif it["kind"] in VALUES:
            it["kind"] = random.choice(["int", "long", "float", "double", "bytes", "string"])
        elif it["kind"] == "fixed":
            it["size"] += 1
        elif it["kind"] == "enum":
            it["symbols"], it["has_default"] = random.sample("ABCD", random.randint(1, 4)), self.chance(0.3)
        elif it["kind"] == "union":
            it["branches"].insert(random.randint(0, len(it["branches"])), self.type(1))
            if self.chance(0.3):
                it["branches"].pop(random.randrange(len(it["branches"])))
        elif "inner" in it:
            it["inner"] = self.changed(it["inner"])
        elif it["kind"] == "record":
            self.edit_fields(it["fields"])
        # A second type with the same simple name gives a union two candidates.
        twins = [it for it in it.get("branches", []) if it.get("space")]
        if twins and all(it.get("space") != "" for it in reachable(twins[0], set())) and self.chance(0.8):
            twin = twins[0] | {"space": self.name("twin"), "aliases": [], "fields": list(twins[0]["fields"])}
            twin["fields"] += [self.field(0)] * self.chance(0.5)
            it["branches"].insert(random.randint(0, len(it["branches"])), twin)

    def edit_fields(self, fields: list[Type]) -> None:
        action = self.random.choice(["add", "add", "rename", "rename", "alias", "type", "type", "shuffle"])
        if action == "add" or not fields:
            fields.insert(self.random.randint(0, len(fields)), self.field(1))
            return
        field = self.random.choice(fields)
        if action == "rename":
            field["aliases"] += [field["name"]] * self.chance(0.7)
            field["name"] = self.name("f")
        elif action == "alias":
            field["aliases"].append(self.random.choice([self.random.choice(fields)["name"], "x", "y"]))
        elif action == "type":
            field["type"] = self.changed(field["type"])
        else:
            self.random.shuffle(fields)

    def changed(self, old: Type) -> Type:
        return self.type(1) if self.chance(0.3) else {"kind": "union", "branches": [self.type(0), old]}

    def text(self, root: Type, fault: Type | None = None) -> str:
        schema = self.schema(root, "", set())
        if fault:
            schema = {"type": "record", "name": "Faulty", "fields": [{"name": "ok", "type": schema}, fault]}
        return json.dumps(schema, indent=self.random.choice([None, 1]))

    def schema(self, it: Type, space: str, defined: set[int]) -> Any:
        kind = it["kind"]
        if kind == "union":
            return [self.schema(branch, space, defined) for branch in branches(it)]
        members = {"type": kind}
        if "name" in it:
            if id(it) in defined:
                return it["name"] if it["space"] == space and self.chance(0.5) else full_name(it)
            defined.add(id(it))
            if it["space"] and self.chance(0.5):
                members["name"] = full_name(it)
            else:
                members |= {"name": it["name"]} | ({"namespace": it["space"]} if it["space"] != space else {})
            members |= {"aliases": it["aliases"]} if it["aliases"] else {}
        if kind == "record":
            members["fields"] = [self.field_schema(field, it["space"], defined) for field in it["fields"]]
        elif kind == "enum":
            members |= {"symbols": it["symbols"]} | ({"default": it["symbols"][0]} if it["has_default"] else {})
        elif kind == "fixed":
            members["size"] = it["size"]
        elif "inner" in it:
            members["items" if kind == "array" else "values"] = self.schema(it["inner"], space, defined)
        elif not it["extras"] and (kind not in VALUES or self.chance(0.8)):
            return kind
        return self.shuffled(members | it["extras"])

    def field_schema(self, field: Type, space: str, defined: set[int]) -> Any:
        before = set(defined)
        members = {"name": field["name"], "type": self.schema(field["type"], space, defined)} | field["extras"]
        members |= {"aliases": field["aliases"]} if field["aliases"] else {}
        if field["has_default"]:
            try:
                members["default"] = self.value(field["type"], before)
            except LookupError:
                pass
        return self.shuffled(members)

    def value(self, it: Type, enclosing: set[int]) -> Any:
        """Raises LookupError at an earlier record, which may be incomplete where Java checks the default."""
        kind = it["kind"]
        if kind == "record":
            if id(it) in enclosing:
                raise LookupError
            return {field["name"]: self.value(field["type"], enclosing | {id(it)}) for field in it["fields"]}
        if kind == "union":
            return self.value(branches(it)[0], enclosing)
        if "inner" in it:
            values = [self.value(it["inner"], enclosing) for _ in range(self.random.randint(0, 1))]
            return values if kind == "array" else dict(zip("k", values, strict=False))
        others = {"enum": it.get("symbols"), "fixed": ["ab"], "lib.Shared": [{"id": 1}]}
        return self.random.choice((VALUES | others)[kind])

    def shuffled(self, members: dict[str, Any]) -> dict[str, Any]:
        return dict(self.random.sample(list(members.items()), len(members)))


def full_name(it: Type) -> str:
    return f"{it['space']}.{it['name']}".lstrip(".")


def branches(union: Type) -> list[Type]:
    """Without unions and duplicates."""
    flat = [it for branch in union["branches"] for it in (branches(branch) if "branches" in branch else [branch])]
    return list({full_name(it) if "name" in it else it["kind"]: it for it in flat}.values())


def reachable(it: Type, seen: set[int]) -> Iterator[Type]:
    if id(it) not in seen:
        seen.add(id(it))
        yield it
        inner = [it["inner"]] if "inner" in it else it.get("branches", [])
        for child in inner + [field["type"] for field in it.get("fields", [])]:
            yield from reachable(child, seen)


def pairs(random: Random, count: int) -> Iterator[dict[str, Any]]:
    """After the valid pairs, each fault once."""
    for fault in [None] * count + FAULTS:
        generator = Generator(random)
        versions = [generator.type(3, random.choice(["record"] * 8 + ["union", None]))]
        versions.append(copy.deepcopy(versions[0]))
        for _ in range(random.randint(1, 3)):
            generator.edit(random.choice(versions))
        yield {
            "type": "avro",
            "edit": "fault" if fault else "edits",
            "writer": generator.text(versions[0]),
            "reader": generator.text(versions[1], fault),
            "references": [json.dumps(REFERENCE)] * generator.has_reference,
        }
