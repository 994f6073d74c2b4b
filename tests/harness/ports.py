"""ports.py COUNT: prints that many free ports. Every shell, Python and JavaScript suite takes its ports from here.

A port is unbound until its server has started, and again while the server restarts, so a successful bind does not show
that nobody has it. All processes therefore advance one locked counter, and a port is handed out again only after all
the others.
"""

import errno
import fcntl
import os
import random
import socket
import sys
from pathlib import Path

# Ports belong to the machine, so the path depends on neither TMPDIR nor CACHE, which differ between runs.
COUNTER = Path(f"/tmp/millstream-ports.{os.getuid()}")

# Above 10080, which browsers refuse, and below both the ports of tests/api/broker.rs and the kernel's ephemeral range.
PORTS = range(10_100, 15_000)


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return False
    return True


def free_ports(count: int) -> list[int]:
    with COUNTER.open("a+") as counter:
        fcntl.flock(counter, fcntl.LOCK_EX)
        counter.seek(0)
        # A random start keeps the counters of different users from advancing in step.
        start = int(counter.read() or random.randrange(len(PORTS)))
        ports: list[int] = []
        for position in range(start, start + len(PORTS)):
            if len(ports) == count:
                counter.truncate(0)
                counter.write(str(position))
                return ports
            if is_free(port := PORTS[position % len(PORTS)]):
                ports.append(port)
    raise OSError(f"there are not {count} free ports from {PORTS[0]} to {PORTS[-1]}")


if __name__ == "__main__":
    print(*free_ports(int(sys.argv[1])))
