"""Keeps compiled third-party crates in the cache, so that a fresh clone compiles only the workspace.

Checkouts cannot simply share a target directory: cargo judges the workspace's own crates by modification time, and
would take another checkout's build for up to date.
"""

import fcntl
import shutil
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


class CrateCache:
    def __init__(self, cache: Path, lock_file: Path):
        self.root = cache / "crates"
        packages = tomllib.loads(lock_file.read_text())["package"]
        self.third_party = {package["name"] for package in packages if "source" in package}

    def restore(self, profile: Path) -> None:
        """Fills a profile's directory, such as target/debug, unless it exists."""
        with self.locked():
            if not profile.exists():
                self.copy(self.root / profile.name, profile)

    def save(self, profile: Path) -> None:
        """Replaces all cached crates if one is missing: a crate links only with the builds it was compiled against."""
        cached = self.root / profile.name
        with self.locked():
            if self.units(profile) - self.units(cached):
                shutil.rmtree(cached, ignore_errors=True)
                self.copy(profile, cached)

    def units(self, profile: Path) -> set[str]:
        """Cargo's names of the finished builds: the package, and a hash of version, features and compiler."""
        names = {path.parent.name for path in profile.glob(".fingerprint/*/*.json")}
        return {name for name in names if name.rpartition("-")[0] in self.third_party}

    def copy(self, source: Path, destination: Path) -> None:
        hashes = {unit.rpartition("-")[2] for unit in self.units(source)}
        # Fingerprints go last: without them cargo ignores the files of an interrupted copy.
        for folder in "deps", "build", ".fingerprint":
            for path in source.glob(f"{folder}/*"):
                if path.stem.rpartition("-")[2] in hashes:
                    (destination / folder).mkdir(parents=True, exist_ok=True)
                    copy = shutil.copytree if path.is_dir() else shutil.copy2
                    copy(path, destination / folder / path.name)

    @contextmanager
    def locked(self) -> Iterator[None]:
        self.root.mkdir(parents=True, exist_ok=True)
        with self.root.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield


if __name__ == "__main__":
    # crates.py LOCK_FILE SOURCE DESTINATION copies from one profile's directory to another, without the cache.
    lock_file, source, destination = map(Path, sys.argv[1:])
    CrateCache(destination, lock_file).copy(source, destination)
