"""rust_tests.py TARGET [ARGUMENT...]: runs test executables that the step build/tests has made.

TARGET is `lib` for all unit tests, `bench` for all benchmarks, or the name of an integration test. Unlike `cargo test`,
this needs no lock on the target directory, so the linters can run beside it.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or "target").resolve()
# Cargo's JSON messages of the build.
ARTIFACTS = TARGET / "test-artifacts.json"


def executables(messages: str, name: str) -> Iterator[tuple[str, Path]]:
    """Each executable of that target, with its package's directory, in which cargo would run it."""
    for message in map(json.loads, messages.splitlines()):
        if message.get("executable"):
            [kind, *_] = message["target"]["kind"]
            if name == (message["target"]["name"] if kind == "test" else kind):
                yield message["executable"], Path(message["manifest_path"]).parent


def run(messages: str, name: str, arguments: list[str]) -> int:
    statuses = []
    for executable, directory in sorted(executables(messages, name)):
        print(f"Running {executable}", flush=True)
        statuses.append(subprocess.run([executable, *arguments], cwd=directory, check=False).returncode)
    if not statuses:
        print(f"error: no executable of the target '{name}' was built")
    return 0 if statuses and not any(statuses) else 1


if __name__ == "__main__":
    sys.exit(run(ARTIFACTS.read_text(), sys.argv[1], sys.argv[2:]))
