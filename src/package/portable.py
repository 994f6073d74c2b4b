"""Builds the tarball's binary, which has OpenSSL compiled in and runs on an older glibc, and checks that it does."""

import os
import re
import shutil
import sys
from pathlib import Path

from commands import PACKAGE, TARGET, Refused, run, say, text

# The oldest glibc that the binary runs on: that of RHEL 8 and Debian 10.
GLIBC = "2.28"
# Rust's targets, by readelf's name for the machine.
TARGETS = {"Advanced Micro Devices X86-64": "x86_64-unknown-linux-gnu", "AArch64": "aarch64-unknown-linux-gnu"}
GLIBC_LIBRARY = re.compile(r"(lib(c|m|dl|rt|util|pthread|resolv)|ld-linux-[\w-]+)\.so\.\d+")
# Flags for the build machine, such as target-cpu=native, must not reach a binary for other machines.
BUILD_FLAGS = ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CFLAGS", "CPPFLAGS", "LDFLAGS"]
TOOLS = TARGET / "tools/zig"


def install_zig() -> Path:
    """Installs tools.txt for this checkout, unless it is there. Returns Zig's directory."""
    wanted, installed = PACKAGE / "tools.txt", TOOLS / "tools.txt"
    if not installed.exists() or installed.read_bytes() != wanted.read_bytes():
        say(f"installing Zig and cargo-zigbuild in {TOOLS}")
        run(sys.executable, "-m", "venv", "--clear", TOOLS)
        run(TOOLS / "bin/pip", "install", "--quiet", "--disable-pip-version-check", "--require-hashes", "-r", wanted)
        shutil.copy(wanted, installed)
    return next(TOOLS.glob("lib/python*/site-packages/ziglang"))


def require(target: str) -> None:
    """Refuses a target that `build` would fail on only after minutes."""
    if not any(Path(text("rustc", "--print", "target-libdir", "--target", target)).glob("libstd-*")):
        raise Refused(f"Rust's standard library for {target} is missing: run `rustup target add {target}`")
    for program in "make", "perl":
        if not shutil.which(program):
            raise Refused(f"compiling OpenSSL needs {program}")


def build(target: str) -> Path:
    """Zig's message that the target's version "is invalid" is harmless: it prints that when asked for its version."""
    variables = {
        "OPENSSL_NO_VENDOR": "0",
        # OpenSSL's functions for AVX-512, which are chosen at run time, need it. It enables no instruction elsewhere.
        "CFLAGS_x86_64_unknown_linux_gnu": "-mevex512",
        # The machine's `strip` cannot read binaries for other architectures.
        "CARGO_PROFILE_DIST_STRIP": "symbols",
        "CARGO_PROFILE_DIST_DEBUG": "0",
        # cargo-zigbuild prefers any Zig that Python can import, and would start Python for each C file.
        "CARGO_ZIGBUILD_PYTHON_PATH": os.devnull,
        "CARGO_ZIGBUILD_ZIG_PATH": str(install_zig() / "zig"),
        "CARGO_ZIGBUILD_CACHE_DIR": str(TOOLS / "wrappers"),
        "ZIG_GLOBAL_CACHE_DIR": str(TOOLS / "cache"),
        "ZIG_LOCAL_CACHE_DIR": str(TOOLS / "cache"),
        # Its own directory, because build scripts for the host would otherwise evict those of target/dist.
        "CARGO_TARGET_DIR": str(TARGET / "portable"),
    }
    zigbuild = ["env", *(f"--unset={name}" for name in BUILD_FLAGS), TOOLS / "bin/cargo-zigbuild", "zigbuild"]
    options = ["--profile", "dist", "--locked", "--package", "millstream", "--bin", "millstream"]
    run(*zigbuild, *options, "--target", f"{target}.{GLIBC}", env=variables)
    return TARGET / "portable" / target / "dist/millstream"


def target_of(binary: Path) -> str:
    [machine] = re.findall(r"Machine:\s*(.*)", text("readelf", "--file-header", binary))
    if machine not in TARGETS:
        raise Refused(f"{binary} is for {machine}, which is not supported")
    return TARGETS[machine]


def architecture_of(binary: Path) -> str:
    """As `uname -m` and RPM name it."""
    return target_of(binary).split("-")[0]


def needed_libraries(binary: Path) -> list[str]:
    return re.findall(r"\(NEEDED\).*\[(.*)\]", text("readelf", "--dynamic", "--wide", binary))


def stripped(binary: Path, work: Path) -> bytes:
    if ".symtab" not in text("readelf", "--section-headers", "--wide", binary):
        return binary.read_bytes()
    run("strip", "-o", work / "stripped", binary)
    return (work / "stripped").read_bytes()


def check(binary: Path) -> None:
    """Refuses a binary that needs anything but glibc up to GLIBC."""
    versions = set(re.findall(r"Name: (\S+)\s+Flags:", text("readelf", "--version-info", "--wide", binary)))
    extras = [library for library in needed_libraries(binary) if not GLIBC_LIBRARY.fullmatch(library)]
    extras += sorted(version for version in versions if not is_in_glibc(version))
    if extras:
        raise Refused(f"{binary} needs more than glibc {GLIBC}: {', '.join(extras)}")


def is_in_glibc(symbol_version: str) -> bool:
    found = re.fullmatch(r"GLIBC_([\d.]+)", symbol_version)
    return found is not None and [*map(int, found[1].split("."))] <= [*map(int, GLIBC.split("."))]
