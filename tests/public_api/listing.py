"""Reduces rustdoc's JSON to facts about a public API, which do not depend on where an item is defined.

An item is named by its first public path. One that has none, but that a public field or signature mentions, is named
`?Name`. The modules called `internal` are left out, and so is what `#[doc(hidden)]` marks, unless it was released.
"""

import json
import re
from collections import Counter, defaultdict, deque
from collections.abc import Container, Iterable, Iterator
from itertools import groupby
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# An item, and one statement about it.
Fact = tuple[str, str]
# A library, and an id in its index.
Key = tuple[str, int]

# The version of rustdoc's JSON that Rust 1.100 writes.
FORMAT_VERSION = 61
# The compiler implements these, and stable Rust cannot name them.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}
STANDARD_CRATES = {"std", "core", "alloc"}
MEMBER = re.compile(r"(?:(?:const|async|unsafe) )*(?:fn|const) (\w+)")
NAME_LIST = re.compile(r"(impl|also in) ([\w:]+(?:, [\w:]+)*)")


def kind_of(tagged: Json | str) -> tuple[str, Any]:
    """The variant and the contents of one of rustdoc's enums."""
    return (tagged, None) if isinstance(tagged, str) else next(iter(tagged.items()))


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def released_paths(released: set[Fact]) -> Iterator[str]:
    """Every path of the items, and of their inherent methods and constants."""
    for item, fact in released:
        yield item
        if fact.startswith("also at "):
            yield fact.removeprefix("also at ")
        elif fact.startswith("also in "):
            yield f"{fact.removeprefix('also in ')}::{item.partition('::')[2]}"
        elif member := MEMBER.match(fact):
            yield f"{item}::{member[1]}"


class Workspace:
    """Libraries by name, each after those it depends on. The paths of `internal` ones are not public."""

    def __init__(self, files: dict[str, Path], released: set[Fact], internal: Container[str] = ()):
        self.internal = internal
        self.released_paths = set(released_paths(released))
        self.crates: dict[str, Json] = {name: json.loads(path.read_bytes()) for name, path in files.items()}
        # By the path of the definition, which is how one crate's JSON refers to an item of another.
        self.definitions: dict[tuple[str, ...], Key] = {}
        for library, crate in self.crates.items():
            if crate["format_version"] != FORMAT_VERSION:
                print(f"warning: rustdoc wrote format {crate['format_version']}, and this reads {FORMAT_VERSION}")
            for number, summary in crate["paths"].items():
                if summary["crate_id"] == 0 and number in crate["index"]:
                    self.definitions.setdefault((summary["kind"], *summary["path"]), (library, int(number)))
        self.names: dict[Key, str] = {}
        self.unnamed: Counter[str] = Counter()
        self.undescribed: deque[Key] = deque()

    def item(self, key: Key) -> Json:
        return self.crates[key[0]]["index"][str(key[1])]

    def resolve(self, library: str, number: int) -> Key | str:
        """An item of the workspace, or the name of a foreign one without its modules, which are often private."""
        crate = self.crates[library]
        if crate["index"].get(str(number), {}).get("crate_id") == 0:
            return library, number
        summary = crate["paths"][str(number)]
        path = summary["path"]
        found = self.definitions.get((summary["kind"], *path))
        if found:
            return found
        if path[0] not in STANDARD_CRATES:
            return f"{path[0]}::{path[-1]}"
        is_ambiguous = path[1] in ("io", "fmt") and path[-1] in ("Error", "Result", "Write") or path[-1] == "Iter"
        return f"{path[1]}::{path[-1]}" if is_ambiguous else path[-1]

    def name(self, target: Key | str) -> str:
        """Naming an item makes it a part of the API."""
        if isinstance(target, str):
            return target
        if target not in self.names:
            name = f"?{self.item(target)['name']}"
            self.unnamed[name] += 1
            self.names[target] = name if self.unnamed[name] == 1 else f"{name}#{self.unnamed[name]}"
            self.undescribed.append(target)
        return self.names[target]

    def members(self, module: Key, prefix: str) -> dict[tuple[str, str], Key | str]:
        """What the module at `prefix` exports, by name and kind."""
        library, explicit, globbed = module[0], {}, {}
        kind, contents = kind_of(self.item(module)["inner"])
        for number in contents["variants" if kind == "enum" else "items"]:
            item = self.item((library, number))
            kind, inner = kind_of(item["inner"])
            if item["visibility"] != "public" and kind != "variant":
                continue
            target = self.resolve(library, inner["id"]) if kind == "use" else (library, number)
            if kind == "use" and inner["is_glob"]:
                globbed |= self.members(target, prefix)
            else:
                name = inner["name"] if kind == "use" else item["name"]
                is_unstable = is_hidden(item) or not isinstance(target, str) and is_hidden(self.item(target))
                if is_unstable and prefix + name not in self.released_paths:
                    continue
                kind = "foreign" if isinstance(target, str) else kind_of(self.item(target)["inner"])[0]
                explicit[name, kind] = target
        return globbed | explicit

    def exports(self, module: Key, prefix: str) -> Iterator[tuple[str, Key | str]]:
        for (name, kind), target in sorted(self.members(module, prefix).items()):
            if kind != "module":
                yield prefix + name, target
            elif prefix.count("::") > 1 or name != "internal":
                yield prefix + name, "module"
                yield from self.exports(target, f"{prefix}{name}::")

    def facts(self) -> set[Fact]:
        facts = set()
        for library, crate in self.crates.items():
            if library in self.internal:
                continue
            for path, target in self.exports((library, crate["root"]), f"{library}::"):
                if isinstance(target, str):
                    facts.add((path, target if target == "module" else f"re-export of {target}"))
                elif target not in self.names:
                    self.names[target] = path
                    self.undescribed.append(target)
                else:
                    name = self.names[target]
                    same_path = name.partition("::")[2] == path.partition("::")[2]
                    facts.add((name, f"also in {library}" if same_path else f"also at {path}"))
        impls = [
            (library, item["inner"]["impl"] | {"is_hidden": is_hidden(item)})
            for library, crate in self.crates.items()
            for item in crate["index"].values()
            if "impl" in item["inner"] and item["crate_id"] == 0 and not item["inner"]["impl"]["blanket_impl"]
        ]
        # Patterns and literals need a name for the type, which an alias or an associated type also gives.
        nameable = set(self.names)
        for library, crate in self.crates.items():
            for item in crate["index"].values():
                is_exported_alias = "type_alias" in item["inner"] and (library, item["id"]) in self.names
                if is_exported_alias or "assoc_type" in item["inner"]:
                    nameable.update(self.mentioned(library, item["inner"]))
        while self.undescribed:
            while self.undescribed:
                key = self.undescribed.popleft()
                described = Printer(self, key[0]).describe(self.item(key), key in nameable)
                facts.update((self.names[key], fact) for fact in described)
            # An impl belongs to the API once everything in its header does. Its items may mention further types.
            waiting, ready = [], []
            for library, impl in impls:
                mentioned = list(self.mentioned(library, [impl["for"], impl["trait"]]))
                if mentioned and all(key in self.names for key in mentioned):
                    ready.append((self.names[mentioned[0]], library, impl))
                else:
                    waiting.append((library, impl))
            impls = waiting
            for owner, library, impl in sorted(ready, key=lambda entry: entry[0]):
                facts.update((owner, fact) for fact in Printer(self, library).implementation(impl, owner))
        return facts

    def mentioned(self, library: str, node: Any) -> Iterator[Key]:
        if isinstance(node, dict):
            if "path" in node and "id" in node and not isinstance(target := self.resolve(library, node["id"]), str):
                alias = self.item(target)["inner"].get("type_alias")
                yield from self.mentioned(target[0], alias["type"]) if alias else [target]
            node = list(node.values())
        if isinstance(node, list):
            for child in node:
                yield from self.mentioned(library, child)


class Printer:
    """Writes the items and types of one library much as Rust does, with aliases expanded."""

    def __init__(self, workspace: Workspace, library: str):
        self.workspace, self.library = workspace, library
        # The arguments of the alias that is being expanded.
        self.substitutions: dict[str, str] = {}
        # Within an impl, this is written `Self` however the source spells it.
        self.self_type: str | None = None

    def items(self, numbers: Iterable[int]) -> list[Json]:
        return [self.workspace.item((self.library, number)) for number in numbers]

    def describe(self, item: Json, can_be_named: bool) -> Iterator[str]:
        kind, inner = kind_of(item["inner"])
        for attribute, value in map(kind_of, item["attrs"]):
            if attribute == "repr":
                yield f"repr({', '.join(str(part) for part in value.values() if part)})"
        is_open = "non_exhaustive" in item["attrs"]
        if kind == "struct":
            shape, fields, has_private = self.fields(inner["kind"])
            is_open |= has_private or not can_be_named
            literal = "cannot be built by a literal" if is_open else f"built by a {shape} literal"
            yield f"struct{self.generics(inner['generics'])}, {literal}"
            yield from (f"field {field}" for field in fields)
        elif kind == "enum" and not can_be_named:
            yield f"enum{self.generics(inner['generics'])}, cannot be matched"
        elif kind == "enum":
            yield f"enum{self.generics(inner['generics'])}, {'non-exhaustive' if is_open else 'exhaustive'}"
            yield from self.variants(self.items(inner["variants"]))
        elif kind == "trait":
            qualifiers = "unsafe " * inner["is_unsafe"] + "dyn-compatible " * inner["is_dyn_compatible"]
            yield f"{qualifiers}trait{self.generics(inner['generics'])}{self.bounds(inner['bounds'], ': ')}"
            for member in self.items(inner["items"]):
                contents = kind_of(member["inner"])[1]
                default = contents.get("has_body", contents.get("value", contents.get("type")))
                yield f"{'provided' if default else 'required'} {self.member(member)}"
        elif kind == "function":
            yield self.function("", inner)
        elif kind in ("constant", "static"):
            yield f"{kind}{' mut' * inner.get('is_mutable', False)}: {self.type(inner['type'])}"
        elif kind == "type_alias":
            yield f"type{self.generics(inner['generics'])} = {self.type(inner['type'])}"
        elif kind in ("macro", "variant"):
            yield kind
        else:
            raise NotImplementedError(f"{item['name']} is of the kind {kind}")

    def fields(self, tagged: Json | str, are_public: bool = False) -> tuple[str, list[str], bool]:
        """The shape of a struct or variant, its public fields, and whether it has others."""
        shape, inner = kind_of(tagged)
        if inner is None:
            return "unit", [], False
        fields = self.items(inner if shape == "tuple" else inner["fields"])
        if shape != "tuple":
            shape = "struct"
            fields.sort(key=lambda field: field["name"])
        public = [field for field in fields if are_public or field["visibility"] == "public"]
        texts = [f"{field['name']}: {self.type(field['inner']['struct_field'])}" for field in public]
        return shape, texts, len(public) < len(fields)

    def variants(self, variants: list[Json]) -> Iterator[str]:
        # Only an enum without fields can be cast to a number.
        can_be_cast = all(variant["inner"]["variant"]["kind"] == "plain" for variant in variants)
        value = -1
        for variant in variants:
            inner = variant["inner"]["variant"]
            value = int(inner["discriminant"]["value"]) if inner["discriminant"] else value + 1
            shape, fields, _ = self.fields(inner["kind"], are_public=True)
            text = ", ".join(fields + [".."] * ("non_exhaustive" in variant["attrs"]))
            body = {"unit": text and f" {text}", "tuple": f"({text})", "struct": f" {{ {text} }}"}[shape]
            yield f"variant {variant['name']}{body}" + f" = {value}" * can_be_cast

    def implementation(self, impl: Json, owner: str) -> Iterator[str]:
        if impl["is_negative"] or (impl["trait"] and impl["trait"]["path"].split("::")[-1] in UNSTABLE_TRAITS):
            return
        target = self.type(impl["for"])
        generics = self.generics(impl["generics"], plain_lifetimes=False)
        arguments = target.removeprefix(owner)
        is_for_all = not generics and all(part.startswith("'") for part in arguments[1:-1].split(", ") if part)
        is_for_all &= "'static" not in arguments and target.startswith(owner)
        self.self_type = target
        members = sorted(self.items(impl["items"]), key=lambda member: member["name"])
        if impl["trait"]:
            header = f"impl {self.path(impl['trait'])}" if is_for_all else (
                f"impl{generics} {self.path(impl['trait'])} for {target}")
            types = [self.member(member) for member in members if "assoc_type" in member["inner"]]
            yield "; ".join([header, *types])
        else:
            suffix = "" if is_for_all else f" in impl{generics} {target}"
            for member in members:
                is_released = f"{owner}::{member['name']}" in self.workspace.released_paths
                if member["visibility"] == "public" and (is_released or not (impl["is_hidden"] or is_hidden(member))):
                    yield self.member(member) + suffix

    def member(self, item: Json) -> str:
        kind, inner = kind_of(item["inner"])
        if kind == "function":
            return self.function(f" {item['name']}", inner)
        if kind == "assoc_const":
            return f"const {item['name']}: {self.type(inner['type'])}"
        value = f" = {self.type(inner['type'])}" if inner["type"] else ""
        return f"type {item['name']}{self.generics(inner['generics'])}{self.bounds(inner['bounds'], ': ')}{value}"

    def function(self, name: str, function: Json) -> str:
        header, signature = function["header"], function["sig"]
        qualifiers = "".join(f"{word} " for word in ("const", "async", "unsafe") if header[f"is_{word}"])
        abi = "" if header["abi"] == "Rust" else f"extern {kind_of(header['abi'])[0]} "
        generics = self.generics(function["generics"]) if "generics" in function else ""
        inputs = ", ".join(self.type(type_).replace("Self", "self" if label == "self" else "Self")
                           for label, type_ in signature["inputs"])
        return f"{qualifiers}{abi}fn{name}{generics}({inputs}){self.output(signature['output'])}"

    def output(self, type_: Json | None) -> str:
        return f" -> {self.type(type_)}" if type_ else ""

    def generics(self, generics: Json, plain_lifetimes: bool = True) -> str:
        parts = []
        for parameter in generics["params"]:
            name, (kind, inner) = parameter["name"], kind_of(parameter["kind"])
            if kind == "const":
                parts.append(f"const {name}: {self.type(inner['type'])}")
            elif kind == "lifetime":
                if plain_lifetimes or inner["outlives"]:
                    parts.append(": ".join([name, *inner["outlives"]]))
            elif not inner["is_synthetic"]:
                default = f" = {self.type(inner['default'])}" if inner["default"] else ""
                parts.append(f"{name}{self.bounds(inner['bounds'], ': ')}{default}")
        conditions = []
        for kind, inner in map(kind_of, generics["where_predicates"]):
            if kind == "bound_predicate":
                conditions.append(f"where {self.type(inner['type'])}{self.bounds(inner['bounds'], ': ')}")
            else:
                conditions.append(f"where {': '.join([inner['lifetime'], *inner['outlives']])}")
        return angled(parts + sorted(conditions))

    def bounds(self, bounds: list[Json], prefix: str) -> str:
        parts = []
        for kind, inner in map(kind_of, bounds):
            if kind == "trait_bound":
                parts.append("?" * (inner["modifier"] == "maybe") + self.path(inner["trait"]))
            elif kind == "use":
                parts.append(f"use<{', '.join(kind_of(captured)[1] for captured in inner)}>")
            else:
                parts.append(inner)
        return prefix + " + ".join(sorted(parts)) if parts else ""

    def path(self, path: Json) -> str:
        target = self.workspace.resolve(self.library, path["id"])
        alias = None if isinstance(target, str) else self.workspace.item(target)["inner"].get("type_alias")
        if not alias:
            return self.workspace.name(target) + self.arguments(path["args"])
        given = [self.argument(part) for part in path["args"]["angle_bracketed"]["args"]] if path["args"] else []
        printer = Printer(self.workspace, target[0])
        for parameter in alias["generics"]["params"]:
            kind, inner = kind_of(parameter["kind"])
            if kind == "lifetime":
                value = given.pop(0) if given and given[0].startswith("'") else "'_"
            else:
                value = given.pop(0) if given else printer.type(inner["default"])
            printer.substitutions[parameter["name"]] = value
        return printer.type(alias["type"])

    def argument(self, argument: Json) -> str:
        kind, inner = kind_of(argument)
        if kind == "lifetime":
            return self.substitutions.get(inner, inner)
        return self.type(inner) if kind == "type" else inner["value"] or inner["expr"]

    def arguments(self, arguments: Json | None) -> str:
        if not arguments:
            return ""
        kind, inner = kind_of(arguments)
        if kind == "parenthesized":
            return f"({', '.join(map(self.type, inner['inputs']))}){self.output(inner['output'])}"
        parts = [self.argument(argument) for argument in inner["args"]]
        for constraint in inner["constraints"]:
            kind, value = kind_of(constraint["binding"])
            bound = f" = {self.argument(value)}" if kind == "equality" else self.bounds(value, ": ")
            parts.append(constraint["name"] + bound)
        return angled(parts)

    def type(self, type_: Json) -> str:
        match kind_of(type_):
            case "resolved_path", path:
                text = self.path(path)
                return "Self" if text == self.self_type else text
            case "generic" | "primitive", name:
                return self.substitutions.get(name, name)
            case "tuple", types:
                return f"({', '.join(map(self.type, types))}{',' * (len(types) == 1)})"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", reference:
                lifetime = self.substitutions.get(reference["lifetime"], reference["lifetime"])
                lifetime = "" if lifetime in (None, "'_") else f"{lifetime} "
                return f"&{lifetime}{'mut ' * reference['is_mutable']}{self.type(reference['type'])}"
            case "raw_pointer", pointer:
                return f"*{'mut' if pointer['is_mutable'] else 'const'} {self.type(pointer['type'])}"
            case "impl_trait", bounds:
                return self.bounds(bounds, "impl ")
            case "dyn_trait", dynamic:
                traits = sorted(self.path(bound["trait"]) for bound in dynamic["traits"])
                return "dyn " + " + ".join(filter(None, [*traits, dynamic["lifetime"]]))
            case "function_pointer", function:
                return self.function("", function)
            case "qualified_path", path:
                return f"{self.type(path['self_type'])}::{path['name']}{self.arguments(path['args'])}"
        raise NotImplementedError(f"the type {type_}")


def render(facts: set[Fact]) -> str:
    """Each item, with its facts indented below it. Facts such as `impl Clone` and `impl Send` share a line."""
    lines = []
    for item, group in groupby(sorted(facts), key=lambda fact: fact[0]):
        lines.append(item)
        lists = defaultdict(list)
        for _, fact in group:
            if match := NAME_LIST.fullmatch(fact):
                lists[match[1]].append(match[2])
            else:
                lines.append(f"\t{fact}")
        lines.extend(f"\t{prefix} {', '.join(names)}" for prefix, names in lists.items())
    return "".join(f"{line}\n" for line in lines)


def parse(text: str) -> set[Fact]:
    """The inverse of `render`."""
    facts, item = set(), ""
    for line in text.splitlines():
        if not line.startswith("\t"):
            item = line
        elif match := NAME_LIST.fullmatch(line[1:]):
            facts.update((item, f"{match[1]} {name}") for name in match[2].split(", "))
        else:
            facts.add((item, line[1:]))
    return facts


def differences(released: set[Fact], current: set[Fact]) -> list[str]:
    """A line for each fact that is lost (-) or new (+), or just one for an item that is lost or new as a whole."""
    lines = set()
    for sign, facts, others in ("-", released, current), ("+", current, released):
        other_items = {item for item, _ in others}
        lines.update((item, fact if item in other_items else "the whole item", sign) for item, fact in facts - others)
    return [f"{sign} {item}: {fact}" for item, fact, sign in sorted(lines)]
