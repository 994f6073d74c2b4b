#!/usr/bin/env python3
"""The third-party code that is linked into the binary, and its licences.

As a command, prints the licence texts for a binary that uses the system's OpenSSL.

`cargo tree` says what is linked: unlike `cargo metadata`, it resolves features for the binary alone. Procedural macros
and the dependencies of build scripts and tests are not linked.
"""

import functools
import html
import json
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from commands import ROOT, Refused, run, rustc, text

# The C libraries that crates compile, by the crate that has the source: name, licence and licence file. Such a crate's
# version ends with the library's.
C_LIBRARIES = {
    "lz4-sys": ("LZ4", "BSD-2-Clause", "liblz4/lib/LICENSE"),
    "openssl-src": ("OpenSSL", "Apache-2.0", "openssl/LICENSE.txt"),
    "zstd-sys": ("Zstandard", "BSD-3-Clause OR GPL-2.0-only", "zstd/LICENSE"),
}
# Crates whose C is only a probe, or is covered by their own licence, with their licence files below the top level.
COVERED = {
    "aws-lc-sys": [],
    "openssl-sys": [],
    "ring": ["src/polyfill/once_cell/LICENSE-MIT", "third_party/fiat/LICENSE"],
}
# What the packages call the output of `notices`.
FILE_NAME = "third-party-licences.txt"
LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.I)

# An element of `packages` in the output of `cargo metadata`.
Crate = dict[str, Any]


class Component(NamedTuple):
    name: str
    version: str
    licence: str
    kind: str
    texts: list[str]


def linked(target: str, zig: Path | None = None) -> list[Component]:
    """What a binary for `target` contains. With `zig`, Zig's directory, that is the portable one, with OpenSSL."""
    crates = linked_crates(target)
    with_c = [crate for crate in crates if compiles_c(crate) and crate["name"] not in COVERED]
    if zig:
        with_c += [crate for crate in all_crates() if crate["name"] == "openssl-src"]
    return [*map(c_library, with_c), *runtimes(zig), *map(rust_crate, crates)]


def notices(components: list[Component]) -> bytes:
    """Each distinct licence text once, below the components that it applies to."""
    users: dict[str, list[str]] = defaultdict(list)
    for component in components:
        for licence in dict.fromkeys(component.texts):
            users[licence].append(f"{component.name} {component.version} ({component.licence})")
    sections = ["\n".join(["=" * 80, *names, "-" * 80, licence]) for licence, names in users.items()]
    return "\n\n".join(["Millstream's binary contains the following third-party software.", *sections]).encode() + b"\n"


@functools.cache
def all_crates() -> list[Crate]:
    packages = json.loads(run("cargo", "metadata", "--locked", "--format-version", "1"))["packages"]
    return sorted((crate for crate in packages if crate["source"]), key=lambda crate: (crate["name"], crate["version"]))


@functools.cache
def linked_crates(target: str) -> list[Crate]:
    options = ["--package", "millstream", "--target", target, "--edges", "normal,no-proc-macro", "--prefix", "none"]
    found = set(re.findall(r"^(\S+) v(\S+)", text("cargo", "tree", "--locked", "--color", "never", *options), re.M))
    return [crate for crate in all_crates() if (crate["name"], crate["version"]) in found]


def compiles_c(crate: Crate) -> bool:
    builders = (it for it in crate["dependencies"] if it["kind"] == "build" and it["name"] in ("cc", "cmake"))
    return any(not builder["optional"] and not builder["target"] for builder in builders)


def c_library(crate: Crate) -> Component:
    if crate["name"] not in C_LIBRARIES:
        raise Refused(f"the crate {crate['name']} compiles C code: add it to C_LIBRARIES in src/package/licences.py")
    name, licence, file = C_LIBRARIES[crate["name"]]
    version = re.findall(r"\d+\.\d+\.\d+", crate["version"])[-1]
    return Component(name, version, licence, "C library", [read(Path(crate["manifest_path"]).parent / file)])


def rust_crate(crate: Crate) -> Component:
    name, licence = crate["name"], crate["license"]
    if not licence:
        raise Refused(f"the crate {name} does not name its licence")
    directory = Path(crate["manifest_path"]).parent
    found = [path for path in sorted(directory.iterdir()) if LICENCE_FILE.match(path.name)]
    found += [directory / file for file in COVERED.get(name, [])]
    texts = [read(file) for path in found for file in (path, *sorted(path.rglob("*"))) if file.is_file()]
    return Component(name, crate["version"], licence, "Rust crate", texts or [standard_text(crate)])


def standard_text(crate: Crate) -> str:
    """For a crate that is published without a licence file."""
    if "Apache-2.0" in re.split(r" OR |/", crate["license"]):
        return read(ROOT / "LICENSE")
    standard = rust_documents() / "licenses" / f"{crate['license']}.txt"
    if not standard.exists():
        raise Refused(f"the crate {crate['name']} has no licence file, and {standard} is missing")
    holders = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
    return re.sub(r"<year> <\w+( holders)?>", holders, read(standard))


def runtimes(zig: Path | None) -> Iterator[Component]:
    # Only rustup's toolchains have the page, which also covers the crates that the standard library uses.
    page = rust_documents() / "COPYRIGHT-library.html"
    licence = plain_text(read(page)) if page.exists() else read(ROOT / "LICENSE")
    yield Component("Rust standard library", rustc("release"), "MIT OR Apache-2.0", "runtime", [licence])
    if zig:
        version = text(zig / "zig", "version")
        yield Component("Zig compiler-rt", version, "MIT", "runtime", [read(zig / "LICENSE")])
        unwind = read(zig / "lib/libunwind/LICENSE.TXT")
        yield Component("LLVM libunwind of Zig", version, "Apache-2.0 WITH LLVM-exception", "runtime", [unwind])


def rust_documents() -> Path:
    return Path(text("rustc", "--print", "sysroot")) / "share/doc/rust"


def plain_text(page: str) -> str:
    lines = html.unescape(re.sub(r"<[^>]*>", "", page.partition("</head>")[2])).splitlines()
    return re.sub(r"\n{3,}", "\n\n", "\n".join(line.strip() for line in lines)).strip()


def read(file: Path) -> str:
    return file.read_text(encoding="utf-8", errors="replace").strip("\n")


if __name__ == "__main__":
    try:
        sys.stdout.buffer.write(notices(linked(rustc("host"))))
    except Refused as error:
        sys.exit(f"licences: {error}")
