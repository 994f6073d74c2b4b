#!/usr/bin/env python3
"""Mirrors between real clusters, with real clients. tests/api/mirrors has the cases that need only two brokers.

MILLSTREAM is the binary. KEEP=1 keeps the directory of a run that fails.
"""

import argparse
import os
import shutil
import sys
import tempfile
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
sys.path += [str(TESTS / "cluster"), str(TESTS / "transactions")]

import python  # noqa: E402
from nodes import Failed, say  # noqa: E402

python.enter()

import move  # noqa: E402
import secured_source  # noqa: E402
import sites  # noqa: E402
from clusters import SOURCES  # noqa: E402


def parse_arguments() -> dict:
    parser = argparse.ArgumentParser(description=__doc__)
    suites = parser.add_subparsers(required=True)

    def add(name: str, module) -> argparse.ArgumentParser:
        suite = suites.add_parser(name, help=module.__doc__.splitlines()[0], description=module.__doc__)
        suite.set_defaults(run=module.run)
        return suite

    suite = add("move", move)
    suite.add_argument("release", choices=SOURCES)
    suite.add_argument("--source-brokers", type=int, choices=(1, 3), default=3)
    suite.add_argument("--kills", type=int, default=10)
    suite.add_argument("--open-in-kafka", action="store_true")
    add("secured", secured_source).add_argument("release", choices=SOURCES)
    add("sites", sites)
    return vars(parser.parse_args())


def main() -> None:
    arguments = parse_arguments()
    work = Path(tempfile.mkdtemp(prefix="millstream-mirroring-"))
    keep = False
    try:
        arguments.pop("run")(work, **arguments)
    except Failed as failure:
        keep = os.environ.get("KEEP") == "1"
        sys.exit(f"FAILED: {failure}")
    finally:
        if keep:
            say(f"kept: {work}")
        else:
            shutil.rmtree(work)


main()
