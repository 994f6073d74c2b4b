"""The CPU time of three idle combined nodes, optionally beside that of a baseline's.

Each binary runs one cluster in plaintext and one with TLS and Kerberos, all at the same time. Every cluster has a
topic with three partitions. The default duration includes two rounds of restart trials. It needs
`tests/clients/setup.sh kerberos python`.
"""

import argparse
import os
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from tests.harness import MILLSTREAM, Cluster, run_main
from tests.harness.nodes import processor_seconds
from tests.kerberos.kdc import Kdc, running_kdc
from tests.kerberos.kerberized import KerberizedCluster
from tests.kerberos.session import SERVICE
from .results import print_table

NODES = ["millstream"] * 3
# The work of a start has ended by then.
SETTLE_SECONDS = 30
KINDS = {"Plaintext": False, "TLS and Kerberos": True}


def start(stack: ExitStack, directory: Path, binary: Path, kdc: Kdc | None) -> Cluster:
    directory.mkdir()
    cluster = KerberizedCluster(directory, kdc, NODES, voters=3) if kdc else Cluster(directory, 0, NODES, voters=3)
    for node in cluster.brokers:
        node.binary = binary
        node.properties["millstream.metrics.listener"] = ""
    stack.enter_context(cluster).start()
    cluster.eventually("topics", "create", "idle", "--partitions=3", "--replication-factor=3")
    return cluster


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("baseline", type=Path, nargs="?", help="the binary to compare MILLSTREAM with")
    parser.add_argument("--seconds", type=float, default=600)
    options = parser.parse_args()
    binaries = [MILLSTREAM, options.baseline.resolve()] if options.baseline else [MILLSTREAM]
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millstream-idle.")))
        kdc = stack.enter_context(running_kdc(work / "kdc", ()))
        kdc.add(SERVICE)
        # 0.1.5 keeps its replay cache in a file.
        os.environ["KRB5RCACHEDIR"] = str(work)
        clusters = {
            (kind, side): start(stack, work / f"{is_secured}-{side}", binary, kdc if is_secured else None)
            for kind, is_secured in KINDS.items()
            for side, binary in enumerate(binaries)
        }
        time.sleep(SETTLE_SECONDS)
        before = {key: processor_seconds(cluster.brokers) for key, cluster in clusters.items()}
        time.sleep(options.seconds)
        used = {key: processor_seconds(cluster.brokers) - before[key] for key, cluster in clusters.items()}
    rows = []
    for kind in KINDS:
        own, *baselines = (used[kind, side] / options.seconds * 1000 for side in range(len(binaries)))
        rows.append([kind, f"{own:.1f}", *(text for it in baselines for text in (f"{it:.1f}", f"{own / it:.2f}"))])
    head = ["CPU of three nodes, ms/s", "This version", *(["Baseline", "Ratio"] if options.baseline else [])]
    print_table(head, rows)
    return 0


if __name__ == "__main__":
    run_main(main)
