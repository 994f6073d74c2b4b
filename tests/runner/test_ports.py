"""Steps that run at the same time get different ports."""

import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

CHOOSER = Path(__file__).resolve().parent.parent / "harness/ports.py"


def choose(count: int) -> list[str]:
    return subprocess.check_output([sys.executable, CHOOSER, str(count)], text=True).split()


class PortsTest(unittest.TestCase):
    def test_concurrent_processes_get_different_ports(self) -> None:
        counts = [50] * 8
        with ThreadPoolExecutor(len(counts)) as pool:
            ports = {port for chosen in pool.map(choose, counts) for port in chosen}
        self.assertEqual(len(ports), sum(counts))
