"""Transactions with real clients, applications and Apache Kafka.

MILLSTREAM is the binary. KIND=kafka runs `libraries`, `application` and `bank one` against Apache Kafka, to check the
tests themselves. KEEP=1 keeps the directory of a run that fails.
"""

import argparse
import os

from tests.harness import Failed, run_main, say, work_directory
from . import applications, bank, directory, libraries
from .driver import LIBRARIES


def parse_arguments() -> dict:
    parser = argparse.ArgumentParser(description=__doc__)
    suites = parser.add_subparsers(required=True)

    def add(name: str, module) -> argparse.ArgumentParser:
        suite = suites.add_parser(name, help=module.__doc__.splitlines()[0], description=module.__doc__)
        suite.set_defaults(run=module.run)
        return suite

    suite = add("libraries", libraries)
    suite.add_argument("libraries", nargs="+", choices=LIBRARIES)
    suite.add_argument("--transaction-version", type=int, choices=range(3), default=2)
    suite = add("bank", bank)
    suite.add_argument("topology", choices=bank.TOPOLOGIES)
    suite.add_argument("--kills", type=int, default=50)
    add("application", applications).add_argument("name", choices=applications.APPLICATIONS)
    add("directory", directory)
    return vars(parser.parse_args())


def main() -> None:
    arguments = parse_arguments()
    with work_directory("transactions", keep_on_failure=os.environ.get("KEEP") == "1") as work:
        try:
            arguments.pop("run")(work, **arguments)
        except Failed:
            for log in work.glob("*.log"):
                say(f"--- the end of {log}\n{log.read_text(errors='replace')[-2000:]}")
            raise


if __name__ == "__main__":
    run_main(main)
