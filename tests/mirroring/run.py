"""Mirrors between real clusters, with real clients. tests/api/mirrors has the cases that need only two brokers.

MILLSTREAM is the binary. KEEP=1 keeps the directory of a run that fails.
"""

import argparse
import os

from tests.harness import run_main, work_directory
from . import move, secured_source, sites
from .clusters import SOURCES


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
    with work_directory("mirroring", keep_on_failure=os.environ.get("KEEP") == "1") as work:
        arguments.pop("run")(work, **arguments)


if __name__ == "__main__":
    run_main(main)
