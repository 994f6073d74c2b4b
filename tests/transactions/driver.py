"""Drives a client library in a process of its own, so that all libraries run the same scenarios and can be killed.

The process reads one command per line, and responds with `ok [VALUE...]` or `error MESSAGE`:

    init NAME TRANSACTIONAL_ID TIMEOUT_MS    creates a producer
    begin|commit|abort NAME
    send NAME TOPIC PARTITION VALUE          waits for the acknowledgement
    offsets NAME GROUP TOPIC OFFSET          commits an offset of partition 0 in the transaction
    read TOPIC PARTITION                     the committed values before the value `end`
"""

import select
import subprocess
import sys

from tests.harness import CACHE, Cluster, Failed
from .fixtures import HERE, TIMEOUT_SECONDS, java_program

LIBRARIES = ["java", "librdkafka", "franz-go", "sarama", "kafka-go", "aiokafka", "kafkajs", "spring"]


class ClientError(Failed):
    """The library has reported an error."""


def command(library: str) -> list[str]:
    match library:
        case "java":
            return java_program("Transactor")
        case "spring":
            return java_program("SpringTransactor", jars="spring")
        case "librdkafka" | "aiokafka":
            return [sys.executable, str(HERE / "transactor.py"), library]
        case "kafkajs":
            return ["node", str(HERE / "transactor.js")]
    return [str(CACHE / "bin/transactor"), library]


class Driver:
    def __init__(self, library: str, cluster: Cluster):
        self.library = library
        with (cluster.brokers[0].directory.parent / f"{library}.log").open("a") as log:
            self.process = subprocess.Popen([*command(library), cluster.bootstrap], text=True,
                                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)

    def __call__(self, *commands: str) -> list[str]:
        """Runs commands in order, and returns the values of the last one."""
        for line in commands:
            print(line, file=self.process.stdin, flush=True)
            if not select.select([self.process.stdout], [], [], TIMEOUT_SECONDS)[0]:
                raise Failed(f"{self.library}: no response to `{line}`")
            status, *values = self.process.stdout.readline().split() or ["exited"]
            if status != "ok":
                kind = ClientError if status == "error" else Failed
                raise kind(f"{self.library}: `{line}`: {status} {' '.join(values)}")
        return values

    def error_of(self, *commands: str) -> str:
        """The error of commands that must fail."""
        try:
            self(*commands)
        except ClientError as error:
            return str(error).partition("`: ")[2]
        raise Failed(f"{self.library}: {commands} succeeded")

    def __enter__(self) -> Driver:
        return self

    def __exit__(self, *_: object) -> None:
        """Kills the process with SIGKILL."""
        self.process.kill()
        self.process.communicate()
