"""What the Python suites and measurements share.

The names below need only the standard library. Import the other modules by name:

- wire, protocol, records: the wire client, its requests by Kafka's schemas, and record batches.
- network, slow_links, long_links, tls_relay, slow_disk, seccomp: faults of links, disks and system calls.
- namespaces: a suite's own mounts, network and processes.
- history, workloads: clients that check what a cluster has acknowledged. They need confluent-kafka.
- secured, aiven: the settings of a secured cluster, and of tiered storage.
- servers, server_profile: the shards, TLS and limits of a large production machine.
- metrics, strace: what a running broker does.
"""

from .checks import Failed, Missing, expect, expect_equal, prove, require, run_main, say, wait, work_directory
from .nodes import START_SECONDS, Broker, Cluster, Node, java, processor_seconds, start_together, stop_together, tool
from .paths import CACHE, MILLSTREAM, RELEASES, ROOT
from .ports import free_ports

__all__ = [
    "CACHE", "MILLSTREAM", "RELEASES", "ROOT", "START_SECONDS", "Broker", "Cluster", "Failed", "Missing", "Node",
    "expect", "expect_equal", "free_ports", "java", "processor_seconds", "prove", "require", "run_main", "say",
    "start_together", "stop_together", "tool", "wait", "work_directory",
]
