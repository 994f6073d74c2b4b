"""Keeps compiled third-party crates in the cache, so that a fresh clone compiles only the workspace.

Checkouts cannot simply share a target directory: cargo judges the workspace's own crates by modification time, and
would take another checkout's build for up to date.
"""

import fcntl
import hashlib
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


class CrateCache:
    def __init__(self, cache: Path, lock_file: Path):
        text = lock_file.read_text()
        compiler = subprocess.getoutput("rustc --version")
        self.root = cache / "crates"
        self.directory = self.root / hashlib.sha256((compiler + text).encode()).hexdigest()[:16]
        self.packages = {package["name"] for package in tomllib.loads(text)["package"] if "source" in package}

    def restore(self, profile: Path) -> None:
        """Fills a profile's directory, such as target/debug, unless it exists."""
        with self.locked():
            if not profile.exists():
                self.copy(self.directory / profile.name, profile)

    def save(self, profile: Path) -> None:
        """Adds the crates that the cache lacks, and evicts those of other lock files and compilers."""
        with self.locked():
            for directory in self.root.iterdir():
                if directory != self.directory:
                    shutil.rmtree(directory)
            self.copy(profile, self.directory / profile.name)

    def copy(self, source: Path, destination: Path) -> None:
        for fingerprint in source.glob(".fingerprint/*"):
            package, _, unit_hash = fingerprint.name.rpartition("-")
            is_built = any(fingerprint.glob("*.json"))
            if package not in self.packages or not is_built or (destination / fingerprint.relative_to(source)).exists():
                continue
            # The fingerprint goes last: without it cargo ignores the files of an interrupted copy.
            for path in *source.glob(f"deps/*-{unit_hash}.*"), *source.glob(f"build/*-{unit_hash}"), fingerprint:
                copy = destination / path.relative_to(source)
                copy.parent.mkdir(parents=True, exist_ok=True)
                if path.is_dir():
                    shutil.copytree(path, copy, dirs_exist_ok=True)
                else:
                    shutil.copy2(path, copy)

    @contextmanager
    def locked(self) -> Iterator[None]:
        self.root.mkdir(parents=True, exist_ok=True)
        with self.root.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield
