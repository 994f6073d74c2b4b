"""on-servers COMMAND [ARGUMENT...]: runs a cluster suite whose nodes resemble production servers.

They have TLS between them, 16 shards whose active number changes, two log directories on XFS, a limit of connections
per address, links of limited bandwidth, and a memory limit. The suite's clients keep their own listener, and a suite
that has its own disks or listeners keeps those. It needs root.
"""

import os
import subprocess
import sys

from tests.harness import Missing, namespaces, run_main, say, servers, work_directory
from tests.harness.network import Disk, limit_link, run

# Loopback carries the traffic of all nodes and clients.
LOOPBACK_BYTES_PER_SECOND = 4 * servers.LINK_BYTES_PER_SECOND
VOLUME_MEGABYTES = 32 << 10
# Loopback, and the first hosts of a `Network`.
HOSTS = ["127.0.0.1", *(f"10.77.0.{number}" for number in range(1, 20))]


def main() -> int:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if os.geteuid() != 0 or not namespaces.unshare("--net", "--mount"):
        say("only root can have a network and disks of its own")
        return 4
    # The suite may want namespaces of its own within these.
    del os.environ[namespaces.MARK]
    run("ip", "link", "set", "lo", "up")
    # Without another IPv4 address, getaddrinfo finds no IPv4 address for localhost either.
    run("ip", "address", "add", "10.76.0.1/32", "dev", "lo")
    limit_link("lo", LOOPBACK_BYTES_PER_SECOND)
    try:
        with work_directory("servers") as files, servers.memory_cgroup() as cgroup:
            servers.make_certificate(files, HOSTS)
            volume = Disk(files / "xfs", VOLUME_MEGABYTES, "xfs")
            profile = {"SERVER_FILES": str(files), "SERVER_CGROUP": str(cgroup), "TMPDIR": str(volume.path)}
            try:
                return subprocess.run(sys.argv[1:], env=os.environ | profile, check=False).returncode
            finally:
                volume.unmount()
    except Missing as error:
        say(str(error))
        return 4


if __name__ == "__main__":
    run_main(main)
