"""Pairs of JSON Schemas of draft 7: a random one, and a copy after a named edit. Half of the pairs undo the edit."""

import copy
import json
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

Schema = dict[str, Any]

BOUNDS = {
    "string": ["minLength", "maxLength"],
    "integer": ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"],
    "number": ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"],
    "array": ["minItems", "maxItems"],
    "object": ["minProperties", "maxProperties"],
}


def generate(random: Random, depth: int, kind: str = "") -> Schema:
    leaves = ["string", "integer", "number", "boolean", "enum", "const", "$ref"]
    kind = kind or random.choice(leaves + ["object", "object", "array", "tuple", "anyOf", "oneOf"] * (depth > 0))
    if kind in ("enum", "const", "$ref"):
        return {kind: {"enum": ["a", "b"], "const": "a", "$ref": "#/definitions/shared"}[kind]}
    if kind in ("anyOf", "oneOf"):
        return {kind: [generate(random, depth - 1, it) for it in random.sample(["string", "number", "object"], 2)]}
    if kind == "tuple":
        others = random.choice([{}, {"additionalItems": False}])
        return {"type": "array", "items": [generate(random, depth - 1)]} | others
    schema = {"type": kind}
    schema |= {it: 2 if "in" in it else 20 for it in BOUNDS.get(kind, []) if random.random() < 0.3}
    if kind == "array":
        schema["items"] = generate(random, depth - 1)
    elif kind == "object":
        schema["properties"] = {name: generate(random, depth - 1) for name in "abc"[: random.randint(1, 3)]}
        schema["required"] = [name for name in schema["properties"] if random.random() < 0.4]
        schema |= random.choice([{}, {"additionalProperties": False}, {"additionalProperties": {"type": "string"}}])
    return schema


def parts(schema: Schema) -> Iterator[Schema]:
    yield schema
    inner = [*schema.get("properties", {}).values(), *schema.get("anyOf", []), *schema.get("oneOf", [])]
    items = schema.get("items", [])
    for it in inner + (items if isinstance(items, list) else [items]):
        yield from parts(it)


class Edits:
    """Each public method is an edit. It raises IndexError where it does not apply."""

    def __init__(self, random: Random, root: Schema) -> None:
        self._random, self._parts = random, list(parts(root))
        if any("$ref" in it for it in self._parts):
            self._parts += parts(root["definitions"]["shared"])

    def _pick(self, condition: Callable[[Schema], Any]) -> Schema:
        return self._random.choice([it for it in self._parts if condition(it)])

    def _typed(self, *types: str) -> Schema:
        return self._pick(lambda it: it.get("type") in types)

    def _object(self, others: Any) -> Schema:
        return self._pick(lambda it: it.get("type") == "object" and it.get("additionalProperties") == others)

    def _tuple(self, others: Any) -> Schema:
        return self._pick(lambda it: isinstance(it.get("items"), list) and it.get("additionalItems") == others)

    def _bound(self, is_set: bool) -> tuple[Schema, str]:
        it = self._typed(*BOUNDS)
        return it, self._random.choice([name for name in BOUNDS[it["type"]] if (name in it) == is_set])

    def _wrap(self, wrap: Callable[[Schema], Schema]) -> None:
        it = self._typed("string", "integer")
        wrapped = wrap(dict(it))
        it.clear()
        it.update(wrapped)

    def _alternatives(self) -> list[Schema]:
        it = self._pick(lambda it: "anyOf" in it or "oneOf" in it)
        return it.get("anyOf") or it["oneOf"]

    def add_annotations(self) -> None:
        self._typed(*BOUNDS).update(title="A title", description="Words.")

    def add_bound(self) -> None:
        it, name = self._bound(False)
        it[name] = 2 if "in" in name else 20

    def tighten_bound(self) -> None:
        it, name = self._bound(True)
        it[name] += 1 if "in" in name else -1

    def add_pattern(self) -> None:
        self._typed("string")["pattern"] = "^a"

    def add_format(self) -> None:
        self._typed("string")["format"] = "email"

    def add_multiple_of(self) -> None:
        self._typed("integer", "number")["multipleOf"] = self._random.choice([2, 3, 6])

    def widen_integer(self) -> None:
        self._typed("integer")["type"] = "number"

    def change_type(self) -> None:
        self._typed("boolean")["type"] = self._random.choice(["string", "null", "object"])

    def allow_null_in_type(self) -> None:
        it = self._typed("string", "integer", "boolean")
        it["type"] = [it["type"], "null"]

    def allow_null_by_one_of(self) -> None:
        self._wrap(lambda it: {"oneOf": [{"type": "null"}, it]})

    def allow_anything(self) -> None:
        self._wrap(lambda _: {})

    def add_enum_to_type(self) -> None:
        self._typed("string")["enum"] = ["aaa", "abc"]

    def add_enum_value(self) -> None:
        self._pick(lambda it: "enum" in it)["enum"].append("c")

    def change_const(self) -> None:
        self._pick(lambda it: "const" in it)["const"] = "b"

    def add_negation(self) -> None:
        self._typed("string")["not"] = {"const": "abc"}

    def require_unique_items(self) -> None:
        self._typed("array")["uniqueItems"] = True

    def add_item_to_open_tuple(self) -> None:
        self._tuple(None)["items"].append({"type": "string"})

    def add_item_to_closed_tuple(self) -> None:
        self._tuple(False)["items"].append({"type": "string"})

    def close_tuple(self) -> None:
        self._tuple(None)["additionalItems"] = False

    def add_property_to_open_object(self) -> None:
        self._object(None).setdefault("properties", {})["new"] = {"type": "string"}

    def add_property_to_closed_object(self) -> None:
        self._object(False).setdefault("properties", {})["new"] = {"type": "string"}

    def add_property_like_the_others(self) -> None:
        self._object({"type": "string"}).setdefault("properties", {})["new"] = {"type": "string"}

    def add_property_unlike_the_others(self) -> None:
        self._object({"type": "string"}).setdefault("properties", {})["new"] = {"type": "integer"}

    def add_required_property_with_default(self) -> None:
        it = self._object(False)
        it.setdefault("properties", {})["new"] = {"type": "string", "default": ""}
        it.setdefault("required", []).append("new")

    def require_property(self) -> None:
        it = self._pick(lambda it: "required" in it)
        it["required"].append(self._random.choice([name for name in it["properties"] if name not in it["required"]]))

    def close_object(self) -> None:
        self._object(None)["additionalProperties"] = False

    def restrict_other_properties(self) -> None:
        self._object(None)["additionalProperties"] = {"type": "string"}

    def add_dependency(self) -> None:
        self._typed("object")["dependencies"] = {"a": self._random.choice([["b"], {"required": ["b"]}])}

    def add_alternative(self) -> None:
        self._alternatives().insert(self._random.randint(0, 2), {"type": "boolean"})

    def reorder_alternatives(self) -> None:
        self._alternatives().reverse()

    def change_one_of_to_any_of(self) -> None:
        it = self._pick(lambda it: "oneOf" in it)
        it["anyOf"] = it.pop("oneOf")


EDITS = [name for name in vars(Edits) if not name.startswith("_")]


def pairs(random: Random, count: int, edits: int = 1) -> Iterator[dict[str, Any]]:
    while count:
        original, names = generate(random, 3, "object"), random.sample(EDITS, edits)
        shared = generate(random, 1, "object")
        original |= {"$schema": "http://json-schema.org/draft-07/schema#", "definitions": {"shared": shared}}
        edited = copy.deepcopy(original)
        try:
            for name in names:
                getattr(Edits(random, edited), name)()
        except IndexError:
            continue
        count -= 1
        name, (writer, reader) = " ".join(names), (json.dumps(original), json.dumps(edited))
        if random.random() < 0.5:
            name, writer, reader = f"undo {name}", reader, writer
        yield {"type": "json", "edit": name, "writer": writer, "reader": reader}
