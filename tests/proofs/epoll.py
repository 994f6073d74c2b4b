"""A broker in a container: io_uring is forbidden, there is no cachestat(2), and a control group limits its memory."""

import json
import os
import subprocess
import unittest
from contextlib import contextmanager
from pathlib import Path

from tests.harness import MILLSTREAM, ROOT, Broker, Failed
from tests.harness.metrics import samples, scrape

FILTER = f"{ROOT}/tests/without-io-uring"
METRICS = "millstream.metrics.listener=127.0.0.1:0"


def run(*command, text=""):
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True, timeout=300).stdout


def client(broker, command, text=""):
    return run(MILLSTREAM, *command.split(), "-b", broker.address, text=text)


def tuned_backend(*prefix):
    checks = json.loads(run(*prefix, MILLSTREAM, "tune", "--json"))["checks"]
    return next(check["now"] for check in checks if check["check"] == "millstream.io.backend")


@contextmanager
def memory_group(limit):
    """A prefix that runs a command in a new control group with this limit."""
    for root, name in ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "memory.max"):
        group = Path(root) / f"millstream-test-{os.getpid()}"
        try:
            group.mkdir()
        except OSError:
            continue
        try:
            if (group / name).exists():
                (group / name).write_text(str(limit))
                yield ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh"]
                return
        finally:
            group.rmdir()
    raise unittest.SkipTest("no control group with a memory limit can be created here")


class Startup(unittest.TestCase):
    def check(self, broker, backend):
        self.assertIn(f"I/O back end: {backend}", broker.log)
        client(broker, "produce first", "hello\n")
        self.assertEqual(client(broker, "consume first --exit"), "hello\n")
        self.assertIn(f'millstream_io_backend_info{{backend="{backend}"}} 1', scrape(broker.metrics_address))

    def test_forbidden_io_uring_falls_back_to_epoll(self):
        for error in "EPERM", "ENOSYS":
            prefix = [FILTER, "--errno", error]
            with self.subTest(error), Broker([METRICS], prefix) as broker:
                self.check(broker, "epoll")
                self.assertIn("seccomp", broker.log)
                self.assertEqual(tuned_backend(*prefix), "epoll")

    def test_io_uring_is_the_default(self):
        with Broker([METRICS]) as broker:
            self.check(broker, "io_uring")
        self.assertEqual(tuned_backend(), "io_uring")

    def test_setting_chooses_epoll(self):
        with Broker([METRICS, "millstream.io.backend=epoll"]) as broker:
            self.check(broker, "epoll")
            descriptors = [os.readlink(path) for path in Path(f"/proc/{broker.pid}/fd").iterdir() if path.exists()]
            self.assertNotIn("anon_inode:[io_uring]", descriptors)
            report = json.loads(client(broker, "bench --json --duration 1s --warmup 0s -r 100"))
            self.assertEqual(report["machine"]["io_backend"], "epoll")

    def test_required_io_uring_does_not_fall_back(self):
        with self.assertRaisesRegex(Failed, "cannot make an io_uring.*millstream.io.backend=auto"), \
                Broker(["millstream.io.backend=io_uring"], [FILTER]):
            pass

    def test_backlog_larger_than_the_memory_limit_is_written_and_read(self):
        with memory_group(128 << 20) as limited, Broker([METRICS, "num.shards=2"], [*limited, FILTER]) as broker:
            flags = "--mode consume --backlog 400MiB -p 8 -s 10KiB --key-distribution none --duration 120s"
            report = json.loads(client(broker, f"bench --json {flags}"))
            self.assertGreater(report["consumed"]["records"], 40_000)
            self.assertGreater(sum(samples(broker.metrics_address, "millstream_read_bytes_total")), 0)
            broker.check_alive()


if __name__ == "__main__":
    unittest.main()
