"""Compares the answers to generated pairs of schemas. `run` calls it.

Avro must agree with Java in validity, verdict, kinds of incompatibility and canonical text. For the other formats
Apicurio has rules of its own: `differences.py` explains each edit on which it disagrees, and any other one fails.
"""

import argparse
import base64
import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import avro_pairs
import grpc_tools
import json_pairs
import protobuf_pairs
from differences import DIFFERENCES
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet
from grpc_tools import protoc

Line = dict[str, Any]

CACHE, ROOT, WORK = (Path(os.environ[name]) for name in ("CACHE", "ROOT", "WORK"))
FAILURES_SHOWN = 5
failures: list[str] = []


def unit_tests() -> str:
    messages = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target", "test-artifacts.json").read_text()
    built = (it for it in map(json.loads, messages.splitlines()) if it.get("executable"))
    return next(it["executable"] for it in built if it["target"]["name"] == "millstream_schemas")


def ask(pairs: list[Line], command: list[str]) -> list[Line]:
    files = {"PAIRS": WORK / "pairs", "ANSWERS": WORK / "answers"}
    files["PAIRS"].write_text("".join(json.dumps(pair) + "\n" for pair in pairs))
    files["ANSWERS"].unlink(missing_ok=True)
    done = subprocess.run(command, env=os.environ | files, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{command[0]} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return [json.loads(line) for line in files["ANSWERS"].read_bytes().splitlines()]


def ours(pairs: list[Line], program: str) -> list[Line]:
    return ask(pairs, [program, "--ignored", "answer_generated_pairs"])


def theirs(pairs: list[Line], avro_jars: Path | None) -> list[Line]:
    path = ":".join(f"{folder}/*" for folder in (avro_jars, CACHE / "apicurio/lib") if folder)
    source = str(Path(__file__).with_name("Oracle.java"))
    return ask(pairs, ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", path, source])


def expect(holds: bool, what: str, *context: Any) -> None:
    if not holds:
        failures.append("\n  ".join([what, *map(str, context)]))


def compare_avro(pair: Line, our: Line, their: Line) -> str:
    if "invalid" in our or "invalid" in their or pair["edit"] == "fault":
        is_expected = "invalid" in our and "invalid" in their and pair["edit"] == "fault"
        expect(is_expected, "validity", pair, our, their)
        return "both find a fault"
    expect(our["canonical"] == their["canonical"], "canonical text", our["canonical"], their["canonical"])
    expect(bool(our["codes"]) == bool(their["codes"]), "verdict", pair, our["codes"], their["codes"])
    # Java does not report the unions through which a recursive type reaches a fault again.
    kinds = {*their["codes"], "MISSING_UNION_BRANCH"}
    # TYPE_MISMATCH is also its name for a missing field that is an enum with a default.
    if "TYPE_MISMATCH" in kinds:
        kinds.add("READER_FIELD_MISSING_DEFAULT_VALUE")
    # Java stops at an ambiguous alias.
    expect("AMBIGUOUS_ALIAS" in kinds or set(our["codes"]) <= kinds, "kinds", pair, our["codes"], their["codes"])
    return "both refuse" if our["codes"] else "both accept"


def compare_verdicts(pair: Line, our: Line, their: Line) -> str:
    if "invalid" in our or "invalid" in their:
        expect(False, "validity", pair, our, their)
        return "invalid"
    known = {who: why for who, why, edits in DIFFERENCES[pair["type"]] if pair["edit"] in edits}
    expect(not known or bool(our["codes"]) == ("Millstream" in known), "verdict", pair, our["codes"])
    if bool(our["codes"]) == bool(their["codes"]):
        return "both refuse" if our["codes"] else "both accept"
    refuser = "Millstream" if our["codes"] else "Apicurio"
    expect(refuser in known, f"only {refuser} refuses", pair, our["codes"], their["codes"])
    return f"only {refuser} refuses: {known.get(refuser, pair['edit'])}"


def compiled(text: str) -> FileDescriptorProto:
    source, output = WORK / "default", WORK / "descriptors"
    source.write_text(text)
    well_known = Path(grpc_tools.__file__).with_name("_proto")
    if protoc.main(["protoc", f"-I{WORK}", f"-I{well_known}", f"-o{output}", str(source)]):
        sys.exit(f"protoc refuses\n{text}")
    return FileDescriptorSet.FromString(output.read_bytes()).file[0]


def comparable(file: FileDescriptorProto) -> FileDescriptorProto:
    """With the JSON names that protoc adds, and with the entries of maps last, as Confluent's registry has them."""

    def visit(message: DescriptorProto) -> None:
        for field in message.field:
            field.json_name = field.json_name or field.name.replace("_f", "F")
        message.nested_type.sort(key=lambda it: it.options.map_entry)
        for nested in message.nested_type:
            visit(nested)

    for message in file.message_type:
        visit(message)
    return file


def compare_descriptors(answered: list[tuple[Line, Line]], program: str) -> None:
    """Ours equal what protoc makes of our canonical text, and protoc's of the input normalize to the input's text."""
    registered = []
    for pair, our in answered:
        written = FileDescriptorProto.FromString(base64.b64decode(our["serialized"]))
        expect(comparable(written) == comparable(compiled(our["canonical"])), "descriptor", pair["reader"])
        # Generated code has only the JSON names that the text states.
        file = compiled(pair["reader"])
        messages = list(file.message_type)
        for message in messages:
            messages += message.nested_type
            for field in message.field:
                if not field.json_name.startswith("j"):
                    field.ClearField("json_name")
        registered.append(pair | {"reader": base64.b64encode(file.SerializeToString()).decode()})
    for (pair, our), again in zip(answered, ours(registered, program), strict=True):
        expect(again.get("normalized") == our["normalized"], "normalized descriptor", our["normalized"], again)
        expect(again.get("codes") == our["codes"], "verdict on a descriptor", pair, again)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--count", type=int, default=10_000, help="pairs of each format")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--program", help="the executable with the unit tests of millstream-schemas")
    parser.add_argument("--avro-jars", type=Path, help="a folder with another Avro than Apicurio's 1.11.1")
    options = parser.parse_args()
    program = options.program or unit_tests()
    modules = avro_pairs, protobuf_pairs, json_pairs
    pairs = [pair for module in modules for pair in module.pairs(Random(options.seed), options.count)]
    for pair in [it for it in pairs if it["type"] == "protobuf"][::10]:
        pair["all_forms"] = True
    answers = list(zip(pairs, ours(pairs, program), theirs(pairs, options.avro_jars), strict=True))
    outcomes = Counter(
        (it[0]["type"], (compare_avro if it[0]["type"] == "avro" else compare_verdicts)(*it)) for it in answers
    )
    descriptors = [(pair, our) for pair, our, _ in answers if our.get("serialized")]
    compare_descriptors(descriptors, program)
    outcomes["protobuf", "descriptors compared with protoc's"] = len(descriptors)
    for (kind, outcome), count in sorted(outcomes.items()):
        print(f"{kind:8} {count:6}  {outcome}")
    for kind in "avro", "protobuf", "json":
        expect(outcomes[kind, "both accept"] and outcomes[kind, "both refuse"], f"{kind} lacks a verdict")
    if failures:
        sys.exit("\n".join([*failures[:FAILURES_SHOWN], f"{len(failures)} failures with --seed {options.seed}"]))


if __name__ == "__main__":
    main()
