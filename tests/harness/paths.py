"""MILLSTREAM is the binary under test (default target/dist/millstream), and tests/clients/setup.sh fills CACHE."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MILLSTREAM = Path(os.environ.get("MILLSTREAM", ROOT / "target/dist/millstream")).resolve()
CACHE = Path(os.environ.get("CACHE") or Path.home() / ".cache/millstream").resolve()
# The binary of each version, the newest last.
RELEASES = {
    version: CACHE / "releases" / commit / "millstream"
    for version, commit in map(str.split, (ROOT / "tests/cluster/releases.txt").read_text().splitlines())
}
