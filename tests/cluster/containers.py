"""Containers without a container engine, for the suites that run what src/package deploys.

A container is an unprivileged process with a network namespace and a read-only root of its own. The root holds what the
image promises: the program and busybox. The image itself and seccomp profiles are not tested.
"""

import argparse
import http.client
import json
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.harness import CACHE, MILLSTREAM, ROOT, Failed, Node, expect, say
from tests.harness.network import Network, inside, run

PACKAGE = ROOT / "src/package"
USER = 900
FROM_MACHINE = ["/usr/lib", "/usr/lib64", "/lib", "/lib64", "/proc", "/sys", "/dev", "/etc/hosts"]
APPLETS = ["sh", "cat", "mv", "sleep", "timeout"]
# Room for all names, so that the file is replaced by one write and no reader finds it empty.
HOSTS_BYTES = 4096

Address = tuple[str, int]


def documents(text: str) -> list[Any]:
    convert = "import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.stdin)), sys.stdout)"
    command = [str(CACHE / "venv-yaml/bin/python"), "-c", convert]
    return [it for it in json.loads(subprocess.check_output(command, input=text, text=True)) if it]


def entry_point() -> list[str]:
    return json.loads(re.findall(r"^ENTRYPOINT (.*)", (PACKAGE / "Containerfile").read_text(), re.M)[0])


def writable(directory: Path) -> Path:
    """A volume that containers may write to."""
    directory.mkdir(parents=True, exist_ok=True)
    os.chown(directory, USER, USER)
    return directory


class Container(Node):
    """`mounts` maps paths in the container to files and directories of the suite."""

    def __init__(
        self, directory: Path, network: Network, command: list[str], variables: dict[str, str], mounts: dict[str, Path]
    ):
        super().__init__("millstream", 0, directory, (network.host(), 0), {})
        self.arguments = command
        self.is_killed = False
        environment = [f"{name}={value}" for name, value in {"PATH": "/usr/bin", **variables}.items()]
        network.settle(self)
        # The mounts end with the process's mount namespace, so removing the directory never reaches what they show.
        self.before += ["setsid", "unshare", "--mount", "sh", "-ec", self.make_root(mounts), "sh"]
        self.before += ["env", "-i", *environment, "unshare", f"--root={directory}/root", f"-S{USER}", f"-G{USER}"]

    def __str__(self) -> str:
        return self.directory.name

    def make_root(self, mounts: dict[str, Path]) -> str:
        """Returns the script that mounts everything and runs its arguments."""
        root = self.directory / "root"
        image = {it: Path(it) for it in FROM_MACHINE if Path(it).exists()}
        image |= {"/usr/bin/millstream": MILLSTREAM, "/usr/bin/busybox": Path(shutil.which("busybox") or "busybox")}
        lines = []
        for path, source in (image | mounts).items():
            target = root / path.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir() if source.is_dir() else target.touch()
            lines.append(shlex.join(["mount", "--rbind", str(source), str(target)]))
        for applet in APPLETS:
            (root / "usr/bin" / applet).symlink_to("busybox")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        return "\n".join([*lines, 'exec "$@"'])

    def command(self) -> list[str]:
        return self.arguments

    def execute(self, command: list[str]) -> subprocess.Popen[bytes]:
        """Starts a command in the container."""
        with (self.directory / "commands").open("ab") as log:
            return subprocess.Popen(self.before + command, stdout=log, stderr=log)

    def wait_for_exit(self, seconds: float) -> None:
        with self.ending():
            super().wait_for_exit(seconds)

    def kill(self) -> None:
        self.is_killed = True
        with self.ending():
            super().kill()

    @contextmanager
    def ending(self) -> Iterator[None]:
        """A container's other processes end with its first."""
        process = self.process
        try:
            yield
        finally:
            if process:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


def resolve(names: dict[str, str]) -> None:
    """Replaces what host names resolve to. /etc/hosts is a mount of this suite's own."""
    text = "127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in names.items())
    expect("the host names fit", len(text) <= HOSTS_BYTES)
    with open("/etc/hosts", "r+") as hosts:
        hosts.write(text.ljust(HOSTS_BYTES, "\n"))


def publish(address: Address, target: Callable[[], Address | None]) -> None:
    """Forwards each connection to the container that `target` names at that moment."""

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def forward(client: socket.socket) -> None:
        with client, suppress(OSError):
            if chosen := target():
                with socket.create_connection(chosen) as server:
                    threading.Thread(target=copy, args=[server, client], daemon=True).start()
                    copy(client, server)

    def accept(listener: socket.socket) -> None:
        while True:
            threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()

    threading.Thread(target=accept, args=[socket.create_server(address)], daemon=True).start()


def http_status(
    address: Address, path: str, tls: ssl.SSLContext | None = None, body: object = None, **headers: str
) -> int | None:
    """The status of a GET, or of a POST of `body` as JSON."""
    with suppress(OSError, http.client.HTTPException):
        if tls:
            connection = http.client.HTTPSConnection(*address, timeout=5, context=tls)
        else:
            connection = http.client.HTTPConnection(*address, timeout=5)
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
        return connection.getresponse().status
    return None


def attempt(*arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
    """Runs the command line outside the containers."""
    return subprocess.run([MILLSTREAM, *arguments], input=given, capture_output=True, text=True, timeout=120)


def millstream(*arguments: str, given: str = "") -> str:
    done = attempt(*arguments, given=given)
    expect(f"{' '.join(arguments)} succeeds ({done.stderr})", done.returncode == 0)
    return done.stdout


def produce(*client: str) -> None:
    """`client` are the options that lead to the cluster."""
    millstream("topics", "create", "kept", "-p", "3", *client)
    millstream("produce", "kept", "--partitioner", "round-robin", *client, given="a\nb\nc\n")


def verify(*client: str, voters: int = 3) -> None:
    read = sorted(millstream("consume", "kept", "--count", "3", *client).split())
    expect(f"all records are read: {read}", read == ["a", "b", "c"])
    [topic] = json.loads(millstream("topics", "describe", "kept", "--json", *client))["topics"]
    expect("topics have three replicas", all(len(it["replicas"]) == 3 for it in topic["partitions"]))
    quorum = json.loads(millstream("cluster", "quorum", "--json", *client))
    expect(f"there are {voters} voters", len(quorum["voters"]) == voters)


@contextmanager
def supervised(containers: Iterable[Container]) -> Iterator[None]:
    """Ends the containers, and shows their logs after a failure. `containers` may change meanwhile."""
    try:
        yield
    except Failed:
        for container in list(containers):
            for name in "log", "commands":
                if (path := container.directory / name).exists():
                    say(f"--- the end of the {name} of {container}\n{path.read_text(errors='replace')[-2000:]}")
        raise
    finally:
        for container in list(containers):
            container.kill()


def run_suite(
    description: str,
    scenarios: dict[str, Callable[[Path, Any], None]],
    platform: Callable[[Path, Network], AbstractContextManager[Any]],
) -> int:
    """Runs the scenarios that the command line names, each with a directory and with what `platform` yields."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", choices=scenarios)
    names = parser.parse_args().names or scenarios
    inside()
    os.umask(0o022)
    work = Path(tempfile.mkdtemp(prefix="containers-"))
    try:
        try:
            network = Network()
            (work / "hosts").touch()
            run("mount", "--bind", str(work / "hosts"), "/etc/hosts")
        except subprocess.CalledProcessError as error:
            say(f"no network of its own: {' '.join(error.cmd)}: {error.stderr.decode().strip()}")
            return 4
        resolve({})
        with platform(work, network) as provided:
            for name in names:
                began = time.monotonic()
                (work / name).mkdir()
                scenarios[name](work / name, provided)
                say(f"{name}: passed in {time.monotonic() - began:.0f} s")
    except Failed as error:
        say(f"FAILED: {error}")
        return 1
    finally:
        shutil.rmtree(work, ignore_errors=True)
    return 0
