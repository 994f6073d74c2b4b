"""Keeps compiled crates in the cache, so that a fresh clone compiles only what differs from the last run's sources.

Checkouts cannot simply share a target directory: cargo judges the workspace's own crates by modification time, and
would take another checkout's build for up to date. Here they are restored only if their sources have the same contents.
Cargo then rebuilds the others, and everything that depends on them.
"""

import fcntl
import hashlib
import json
import os
import shutil
import sys
import time
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

# The digest of each source file, by its path in the checkout.
Sources = dict[str, str]
# In a cached profile: the sources of each of the workspace's units.
SOURCES = "sources.json"


class CrateCache:
    """A unit is the directory of one build, PACKAGE/HASH. The hash covers version, target, features and compiler."""

    def __init__(self, cache: Path, lock_file: Path):
        self.root = cache / "crates"
        self.checkout = lock_file.resolve().parent
        packages = tomllib.loads(lock_file.read_text())["package"]
        self.third_party = {package["name"] for package in packages if "source" in package}

    def restore(self, profile: Path) -> None:
        """Fills a profile's directory, such as target/debug, unless it exists."""
        cached = self.root / profile.name
        with self.locked():
            if profile.exists():
                return
            own = {unit for unit, sources in cached_sources(cached).items() if self.digests(sources) == sources}
            copy(self.third_party_units(cached) | own, cached, profile)
            if own:
                touch_in_order(profile)

    def save(self, profile: Path, with_workspace: bool = False) -> None:
        """Replaces all cached crates if one is missing: a crate links only with the builds it was compiled against."""
        cached = self.root / profile.name
        third_party = self.third_party_units(profile)
        others = units(profile) - third_party if with_workspace else set()
        own = {unit: sources for unit in others if (sources := self.sources(profile, unit))}
        with self.locked():
            if third_party - self.third_party_units(cached) or not own.items() <= cached_sources(cached).items():
                shutil.rmtree(cached, ignore_errors=True)
                copy(third_party | own.keys(), profile, cached)
                (cached / SOURCES).write_text(json.dumps(own))

    def third_party_units(self, profile: Path) -> set[str]:
        return {unit for unit in units(profile) if unit.partition("/")[0] in self.third_party}

    def sources(self, profile: Path, unit: str) -> Sources | None:
        """What a unit was compiled from, unless that has changed since or the result is valid only in this checkout."""
        rules = next(profile.glob(f"build/{unit}/out/*.d"), None)
        # Cargo dates this file to the start of the last compilation that succeeded.
        started = next(profile.glob(f"build/{unit}/fingerprint/dep-*"), None)
        if not rules or not started:
            return None
        lines = rules.read_text().splitlines()
        paths = [line.removesuffix(":") for line in lines if line.endswith(":") and not line.startswith("#")]
        variables = [line for line in lines if line.startswith("# env-dep:")]
        if any(map(os.path.isabs, paths)) or any("=/" in variable for variable in variables):
            return None
        sources = self.digests(paths)
        if sources and all((self.checkout / path).stat().st_mtime_ns < started.stat().st_mtime_ns for path in paths):
            return sources
        return None

    def digests(self, paths: Iterable[str]) -> Sources | None:
        try:
            return {path: hashlib.sha256((self.checkout / path).read_bytes()).hexdigest() for path in paths}
        except OSError:
            return None

    @contextmanager
    def locked(self) -> Iterator[None]:
        self.root.mkdir(parents=True, exist_ok=True)
        with self.root.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield


def units(profile: Path) -> set[str]:
    """The finished builds."""
    return {"/".join(path.parts[-4:-2]) for path in profile.glob("build/*/*/fingerprint/*.json")}


def cached_sources(cached: Path) -> dict[str, Sources]:
    try:
        return json.loads((cached / SOURCES).read_text())
    except (OSError, ValueError):
        return {}


def copy(names: set[str], source: Path, destination: Path) -> None:
    destination.mkdir(parents=True, exist_ok=True)
    for unit in names:
        target = destination / "build" / unit
        target.mkdir(parents=True, exist_ok=True)
        # The fingerprint goes last: without it cargo ignores the files of an interrupted copy.
        for path in sorted((source / "build" / unit).iterdir(), key=lambda it: it.name == "fingerprint"):
            if path.is_dir():
                shutil.copytree(path, target / path.name, dirs_exist_ok=True)
            else:
                shutil.copy2(path, target / path.name)


def touch_in_order(profile: Path) -> None:
    """Makes all files newer than the sources. A unit that was older than one of its dependencies stays outdated."""
    times = {path: path.stat().st_mtime_ns for path in profile.rglob("*") if path.is_file()}
    now = time.time_ns()
    touched = {before: now + rank for rank, before in enumerate(sorted(set(times.values())))}
    # Newest first, so that the order also holds if this is interrupted.
    for path in sorted(times, key=times.__getitem__, reverse=True):
        os.utime(path, ns=(touched[times[path]], touched[times[path]]))


if __name__ == "__main__":
    # crates.py LOCK_FILE SOURCE DESTINATION copies third-party crates between profiles' directories, without the cache.
    lock_file, source, destination = map(Path, sys.argv[1:])
    copy(CrateCache(destination, lock_file).third_party_units(source), source, destination)
