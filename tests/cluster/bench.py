"""`millstream bench` as a user runs it. Arguments select tests, as for unittest: Inputs, Loads, Faults, Sweeps,
Workers, Machines, ApacheKafka. Machines runs only if it is named, and needs root."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.harness import MILLSTREAM, Cluster, Node, free_ports, tool, wait
from tests.harness.namespaces import MARK
from tests.harness.network import OWN_HOST, Network, inside
from tests.harness.slow_links import slow_links

SHORT = "--warmup 0 -d 200ms -r 500"
SIDES = "produced", "consumed"
TOKEN = "c0ffee-the-token-of-the-workers"
WORKLOAD = """\
# A comment.
name: 2 topics / größer
topics: &two 2
partitionsPerTopic: 3
keyDistributor: "KEY_ROUND_ROBIN"
messageSize: 100
payloadFile: "payload/100b.data"
subscriptionsPerTopic: 1
consumerPerSubscription: 1
producersPerTopic: *two
producerRate: 400
consumerBacklogSizeGB: 0
warmupDurationMinutes: 0
testDurationMinutes: 0.005
forkOnly: {a: [1]}
"""
DRIVER = """\
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver
replicationFactor: 1
topicConfig: |
  retention.ms=3600000
commonConfig: |
  bootstrap.servers={}
  ssl.key.password=hunter2
producerConfig: |
  acks=1
  linger.ms=2
  made.up=1
"""


@contextmanager
def started(*kinds: str, host: str = "127.0.0.1", **overrides: str) -> Iterator[Cluster]:
    properties = {
        "group_initial_rebalance_delay_ms": "0",
        "offsets_topic_replication_factor": str(len(kinds)),
        "transaction_state_log_replication_factor": str(len(kinds)),
        "transaction_state_log_num_partitions": "3",
        "transaction_state_log_min_isr": "1",
        "broker_heartbeat_interval_ms": "300",
        "broker_session_timeout_ms": "4000",
        **overrides,
    }
    hosts = [host] * len(kinds)
    with tempfile.TemporaryDirectory() as work, Cluster(Path(work), 0, list(kinds), hosts, **properties) as cluster:
        for node in cluster.brokers:
            if node.kind == "millstream":
                node.properties["millstream.metrics.listener"] = f"127.0.0.1:{free_ports(1)[0]}"
        cluster.start()
        cluster.wait_until_whole()
        yield cluster


def freeze(process: subprocess.Popen) -> None:
    """Returns when all threads have stopped. They run on until the one that gets the signal is scheduled."""
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


class Case(unittest.TestCase):
    """Each test has an empty working directory, which is also TMPDIR."""

    cluster: Cluster | None = None

    def setUp(self):
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def spawn(self, flags: str, until: str = "") -> subprocess.Popen:
        environment = {"TMPDIR": str(self.work)}
        if self.cluster:
            environment["MILLSTREAM_BOOTSTRAP_SERVER"] = self.cluster.bootstrap
        process = self.enterContext(subprocess.Popen(
            [MILLSTREAM, "bench", *flags.split()], cwd=self.work, env=environment, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE))
        self.addCleanup(process.kill)
        seen = ""
        while until not in seen:
            seen += process.stderr.readline() or self.fail(f"no '{until}' in:\n{seen}")
        return process

    def finish(self, process: subprocess.Popen, status: int = 0) -> str:
        output, self.stderr = process.communicate(timeout=90)
        self.assertEqual(process.returncode, status, self.stderr)
        return output

    def result(self, process: subprocess.Popen, status: int = 0) -> dict:
        return json.loads(self.finish(process, status) or self.fail(self.stderr))

    def bench(self, flags: str) -> dict:
        return self.result(self.spawn(f"{flags} --json"))

    def assert_fails(self, flags: str, message: str, status: int = 1):
        self.finish(self.spawn(flags), status)
        self.assertIn(message, self.stderr)

    def assert_delivered(self, run: dict, records: int, groups: int = 1):
        counts = [run["delivery"][name] for name in ("acknowledged", "consumed", "missing", "duplicates")]
        self.assertEqual(counts, [records, records * groups, 0, 0])

    def assert_cluster_is_clean(self):
        for kind in "topics", "groups":
            wait(f"the {kind} are deleted",
                 lambda kind=kind: "millstream-bench" not in self.cluster.millstream(kind, "list"), 10)


class Inputs(Case):
    def test_bad_flags_leave_nothing_behind(self):
        for flags, status, message in [
            ("--rate 0", 2, "records per second"),
            ("--duration 5", 2, "with a unit"),
            ("--record-size 9..3", 2, "range is empty"),
            ("--record-size 8 --stamp value", 2, "at least 24 bytes"),
            ("--acks 1 --transaction-records 5", 2, "--acks all"),
            ("--p99 5ms", 2, "requires --max-rate"),
            ("--page-cache 4", 2, "at least 512MiB"),
            ("--command-config absent", 2, "No such file"),
            ("-o absent/run", 1, "cannot write absent/run.html"),
            ("-o run --broker-config num.shards=many", 1, "num.shards"),
            ("-o run --replicas 3", 1, "INVALID_REPLICATION_FACTOR"),
            ("--workers 127.0.0.1:1", 2, "--token-file"),
            (f"--workers 127.0.0.1:1 --token-file {Path(__file__).resolve()}", 2, "requires --bootstrap-server"),
            ("worker --token-file /dev/null", 1, "at least 16 characters"),
            ("--vary speed=1,2", 2, "--speed is not a flag"),
            ("--vary rate=1k", 2, "different values"),
            ("--vary topic-config=a,b", 2, "topic-config:KEY"),
            ("--vary rate=1k,0 -o run", 2, "rate=0: expected records per second"),
            ("--vary rate=1k,2k -r 5", 2, "also set otherwise"),
            ("--vary consumers=1,2 --mode produce", 2, "--consumers has no effect"),
            ("--cluster a=127.0.0.1:1 -b 127.0.0.1:1", 2, "cannot be combined with --bootstrap-server"),
            ("--cluster a=127.0.0.1:1 --cluster-pid a=0", 2, "NAME=PID"),
            ("--cluster-pid a=1", 2, "needs a --cluster of the same name"),
            ("--vary acks=1,all --transaction-records 5", 2, "acks=1: --transaction-records requires"),
            ("compare a b", 1, "a.json: No such file"),
        ]:
            with self.subTest(flags):
                self.assert_fails(flags, message, status)
                self.assertEqual(os.listdir(self.work), [])

    def test_bad_workload_names_the_file_and_the_field(self):
        for text, message in [
            ("", "not a workload file"),
            (DRIVER, "not a workload file"),
            ("- 1", "expected lines"),
            ("topics: [1", "invalid YAML"),
            ("topics: -1", "topics: invalid value '-1'"),
            ("topics: 1\nkeyDistributor: ZIPF", "keyDistributor: 'ZIPF'"),
            (WORKLOAD, "payloadFile: payload/100b.data"),
        ]:
            (self.work / "w.yaml").write_text(text)
            self.assert_fails("--workload w.yaml", f"w.yaml: {message}")

    def test_workload_in_other_encodings_and_overridden_by_flags(self):
        for encoding in "utf-8-sig", "utf-16":
            (self.work / "w.yaml").write_text(WORKLOAD.replace("Rate: 400", "Rate: 0"), encoding, newline="\r\n")
            shown = self.bench("--workload w.yaml -s 50 -p 7 --dry-run")
            self.assertEqual([shown[name] for name in ("topics", "partitions", "max-rate")], ["2", "7", "true"])

    def test_unreachable_and_silent_broker(self):
        with socket.socket() as server:
            server.bind(("127.0.0.1", 0))
            flags = f"-b 127.0.0.1:{server.getsockname()[1]} -o run"
            self.assert_fails(flags, "nobody listens there")
            server.listen()
            self.assert_fails(f"{flags} --timeout 100ms", "has not answered")
        self.assertEqual(os.listdir(self.work), [])

    def test_temporary_broker_ends_with_the_run(self):
        for number, status in (signal.SIGINT, 1), (signal.SIGKILL, -signal.SIGKILL):
            process = self.spawn("-r 100 -o run", until="started a temporary broker")
            self.assertEqual(len(self.brokers_in_work()), 1)
            process.send_signal(number)
            self.finish(process, status)
            wait("the broker has ended", lambda: not self.brokers_in_work())
            if number == signal.SIGINT:
                self.assertIn("interrupted", self.stderr)
                self.assertEqual(os.listdir(self.work), [])

    def brokers_in_work(self) -> list[str]:
        def is_broker(pid: str) -> bool:
            try:
                return Path(f"/proc/{pid}/cwd").readlink().parent == self.work.resolve()
            except OSError:
                return False

        return list(filter(is_broker, os.listdir("/proc")))

    def test_worst_second_and_a_page_cache_beyond_the_memory(self) -> None:
        run = self.bench("--mode backlog --backlog 100KiB --warmup 0 -d 200ms -r 500 --page-cache 1000000GiB")
        self.assertIn("holding 0 B", self.stderr)
        intervals = filter(None, [*run["intervals"], run["overtime"]])
        seconds = [it["latency_us"]["produce"]["p99"] for it in intervals if "produce" in it["latency_us"]]
        self.assertEqual(run["worst_second"]["produce"]["p99_us"], max(seconds))
        # Results of older releases lack these fields.
        del run["worst_second"], run["disk"], run["limited_by"], run["throttling"], run["broker_settings"]
        del run["causes"], run["bottleneck"], run["overtime"], run["partial"], run["growing"]
        del run["verdict"], run["writeback"], run["latency_us"]["produce"]["histogram"]
        del run["produced"]["batch_bytes_per_second"], run["latency_us"]["produce"]["supported"]
        (self.work / "old.json").write_text(json.dumps(run))
        self.finish(self.spawn("compare old old"))

    def test_flush_in_memory_is_warned_of(self) -> None:
        self.work = Path(self.enterContext(tempfile.TemporaryDirectory(dir="/dev/shm")))
        run = self.bench(f"{SHORT} -p 1 --topic-config flush.messages=1")
        self.assertEqual(run["machine"]["data_file_system"], "tmpfs")
        self.assertIn("a flush costs nothing", " ".join(run["warnings"]))

    def test_reports_and_their_comparison(self):
        run = self.bench(f"{SHORT} -o a --name <script>'& --broker-config log.flush.interval.messages=7")
        self.assertEqual([it["node"] for it in run["writeback"]["log_dirs"]], [run["brokers"][0]["node"]])
        printed = self.finish(self.spawn(f"{SHORT} -o b.html --linger 7ms"))
        version = subprocess.check_output([MILLSTREAM, "--version"], text=True).split()[1]
        self.assertRegex(printed, rf"^Millstream {version} .* 500 records/s.*\.\n\n")
        self.assertIn("0 missing", printed)
        self.assertRegex(printed, r"brokers on Linux .*, data on \w+")
        self.assertRegex(printed, r"Worst second .* end-to-end (p99|max) at")
        # 100 samples support neither p99.9 nor p99.99.
        self.assertRegex(printed, r"\nproduce( +[\d.]+ [µm]?s){3} +- +- +[\d.]+ [µm]?s +100\n")
        self.assertRegex(printed, r"Generator CPU +[\d.]+ cores +its thread ran \d+ % of the time and waited")
        self.assertNotIn("<b>produce</b>", (self.work / "b.html").read_text())
        compared = self.finish(self.spawn("compare a.json b -o both"))
        self.assertRegex(compared, r"linger +1ms +7ms")
        self.assertRegex(compared, r"broker log.flush.interval.messages +7 +\d{19}")
        self.assertNotIn("listeners", compared)
        self.assertEqual(sorted(os.listdir(self.work)), "a.hlog a.html a.json b.hlog b.html b.json both.html".split())
        for name in "a.html", "both.html":
            page = (self.work / name).read_text()
            for part in "&lt;script&gt;&#39;&amp;", "<polyline", "latency histogram", "Broker time by stage":
                self.assertIn(part, page)
            self.assertNotRegex(page, r"<script|src=|href=|\bNaN\b")
        # This run ends by count, so its measurement has records however slow the machine is.
        self.assertGreater(self.bench("--mode consume --backlog 100KiB")["broker_cpu"]["us_per_record"], 0)


class Loads(Case):
    kind = "millstream"

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(started(cls.kind))

    def tearDown(self):
        self.assert_cluster_is_clean()

    def test_every_due_record_is_delivered_and_timed_once(self):
        for flags in [
            "--topics 2 --producers 2 --consumers 3 --threads 3 -p 4 -z gzip",
            "--acks 0 --key-distribution none -z snappy --linger 0",
            "--acks 1 --fetch-sessions false -s 24..9000 -z lz4 --fetch-max-bytes 1",
            "--active-partitions 2 --idle-partitions 5 -z zstd --compressibility 0.9 --batch-size 0",
        ]:
            with self.subTest(flags):
                run = self.bench(f"{SHORT} {flags}")
                self.assert_delivered(run, 100)
                self.assertEqual([run["latency_us"][name]["count"] for name in ("produce", "end_to_end")], [100, 100])

    def test_each_group_reads_every_record(self):
        self.assert_delivered(self.bench(f"{SHORT} -p 2 --groups 2 --consumers 3 --commit-interval 50ms"), 100, 2)

    def test_transactions(self):
        run = self.bench(f"{SHORT} -p 3 --transaction-records 40")
        self.assert_delivered(run, 100)
        self.assertEqual(run["latency_us"]["commit"]["count"], 3)

    def test_existing_topic_is_kept_and_can_be_consumed(self):
        self.bench(f"{SHORT} -t kept -p 2 --keep-topics --mode produce -s 0")
        self.assert_delivered(self.bench(f"{SHORT} -t kept"), 100)
        self.assertEqual(self.bench("-t kept --mode consume")["consumed"]["records"], 200)
        self.assertIn("kept", self.cluster.millstream("topics", "list"))

    def test_clean_up_spares_a_topic_that_has_replaced_its_own(self):
        process = self.spawn("--mode produce --warmup 100ms -d 1h -r 10 -t replaced -p 1", until="warm-up")
        freeze(process)
        self.cluster.millstream("topics", "delete", "replaced")
        self.cluster.millstream("topics", "create", "replaced")
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGCONT)
        self.finish(process, 1)
        self.assertNotIn("deleted 1 topic", self.stderr)
        self.assertIn("replaced", self.cluster.millstream("topics", "list"))

    def test_consume_and_backlog_modes(self):
        self.assert_delivered(self.bench("--mode consume --backlog 1MiB"), 1024)
        run = self.bench(f"{SHORT} --mode backlog --backlog 100KiB")
        self.assertGreaterEqual(run["drain"]["backlog_records"], 50)
        self.assertGreaterEqual(run["latency_us"]["end_to_end"]["max"], 100_000)

    def test_openmessaging_files(self):
        for name, text in [("omb/workloads/w.yaml", WORKLOAD), ("omb/payload/100b.data", "x" * 100),
                           ("d.yaml", DRIVER.format(self.cluster.bootstrap))]:
            (self.work / name).parent.mkdir(parents=True, exist_ok=True)
            (self.work / name).write_text(text)
        self.cluster = None
        run = self.bench("--workload omb/workloads/w.yaml --driver d.yaml")
        del self.cluster
        self.assert_delivered(run, 120)
        self.assertIn(self.cluster.bootstrap, run["machine"]["cluster"])
        self.assertEqual([run["settings"][name] for name in ("acks", "linger", "producers")], ["1", "2ms", "2"])
        self.assertRegex(self.stderr, r"ignored: forkOnly\n.*no effect: made.up\n")
        self.assertNotIn("hunter2", json.dumps(run))

    def test_interrupt_and_fatal_error_clean_up(self):
        process = self.spawn("-r 100 --groups 1 --warmup 100ms -d 1h -o run", until="measure")
        process.send_signal(signal.SIGINT)
        self.assertIn("This result is partial: interrupted", self.finish(process, 1))
        self.assertIn("interrupted", self.stderr)
        run = json.loads((self.work / "run.json").read_text())
        self.assertEqual([run["partial"], run["delivery"]["missing"]], ["interrupted", None])
        self.assertRegex((self.work / "run.hlog").read_text(), r"(?s)^#Partial: interrupted\n.*Tag=produce,")
        self.assertIn("This result is partial", (self.work / "run.html").read_text())
        self.assert_fails(f"{SHORT} --groups 1 --topic-config max.message.bytes=100", "MESSAGE_TOO_LARGE")


class ApacheKafka(Loads):
    kind = "kafka"

    def test_report_explains_a_pause_without_the_brokers_history(self) -> None:
        broker = self.cluster.brokers[0].process
        process = self.spawn(f"--json --warmup 0 -d 3s -r 100 -p 1 --broker-pid {broker.pid} -o run", until="measure")
        freeze(broker)
        time.sleep(0.5)
        broker.send_signal(signal.SIGCONT)
        run = self.result(process)
        self.assertGreaterEqual(run["latency_us"]["produce"]["max"], 400_000)
        self.assertEqual(run["causes"]["brokers"], [])
        self.assertNotIn("broker", [it["source"] for it in run["causes"]["tail"]["produce"]])
        self.assertIn("unknown", (self.work / "run.html").read_text())
        self.assertNotRegex(self.cluster.brokers[0].log, "InvalidRequestException|UnsupportedVersionException")

    def test_java_reads_the_histogram_log(self):
        self.bench(f"{SHORT} -o run")
        printed = tool("org.HdrHistogram.HistogramLogProcessor", "-i", f"{self.work}/run.hlog", "-tag", "end-to-end")
        self.assertRegex(printed, r"Total count += +100\]")


class Faults(Case):
    def test_sasl_sessions_expire_without_a_retry(self):
        module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
        port, metrics = free_ports(2)
        node = Node("millstream", 1, self.work, ("127.0.0.1", port), {
            "listeners": f"SASL_PLAINTEXT://127.0.0.1:{port}",
            "millstream.metrics.listener": f"127.0.0.1:{metrics}",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{module} user_ann="right";',
            # Clients renew at 85 %, so a stall of the remaining 15 % ends a connection.
            "connections.max.reauth.ms": "10000",
        })
        self.addCleanup(node.kill)
        node.start()
        for password in "right", "wrong":
            (self.work / password).write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
                                              f'sasl.jaas.config={module} username="ann" password="{password}";')
        run = self.bench(f"-b {node.address} --command-config right --warmup 0 -d 11s -r 50 -p 1")
        self.assert_delivered(run, 550)
        self.assertEqual(run["delivery"]["retries"], 0, run["delivery"])
        self.assert_fails(f"-b {node.address} --command-config wrong", "uthentication")
        self.assert_fails(f"-b {node.address}", "security.protocol")

    def test_pause_of_200_ms_shows_in_every_record_that_was_due(self):
        self.cluster = self.enterContext(started("millstream"))
        # With room for one record, a closed loop would time a single slow record.
        flags = "--json --warmup 0 -d 4s -r 100 -p 1 --buffer-memory 1"
        process = self.spawn(f"{flags} --broker-pid {self.cluster.brokers[0].process.pid}", until="measure")
        freeze(self.cluster.brokers[0].process)
        time.sleep(0.2)
        self.cluster.brokers[0].signal(signal.SIGCONT)
        run = self.result(process)
        for name in "produce", "end_to_end":
            self.assertGreaterEqual(run["latency_us"][name]["max"], 180_000)
            self.assertGreaterEqual(run["latency_us"][name]["p99"], 140_000)
        self.assertEqual("was idle for only" in " ".join(run["warnings"]), run["idle_share"] < 0.15)

    def test_interrupted_run_writes_its_result_before_a_clean_up_that_hangs(self):
        self.cluster = self.enterContext(started("millstream"))
        broker = self.cluster.brokers[0]
        process = self.spawn("--warmup 100ms -d 1h -r 100 -p 1 --timeout 10s -o run", until="measure")
        freeze(broker.process)
        process.send_signal(signal.SIGINT)
        wait("the result is written", (self.work / "run.json").exists)
        broker.signal(signal.SIGCONT)
        self.assertIn("it had not responded when the run was interrupted", self.finish(process, 1))
        self.assertIn("deleted 1 topic", self.stderr)

    def test_second_interrupt_skips_the_clean_up_but_keeps_the_result(self):
        self.cluster = self.enterContext(started("millstream"))
        broker = self.cluster.brokers[0]
        process = self.spawn("--warmup 100ms -d 1h -r 100 -p 1 --timeout 5s -o run", until="measure")
        freeze(broker.process)
        self.addCleanup(broker.signal, signal.SIGCONT)
        process.send_signal(signal.SIGINT)
        while "interrupt again" not in (process.stderr.readline() or self.fail("no interruption")):
            pass
        time.sleep(1.2)  # Signals within a second count as one.
        process.send_signal(signal.SIGINT)
        self.finish(process, 1)
        self.assertIn("what this run created may remain", self.stderr)
        self.assertEqual(json.loads((self.work / "run.json").read_text())["partial"], "interrupted")

    def test_leaders_and_coordinators_fail_over(self):
        self.cluster = self.enterContext(started(*["millstream"] * 3))
        process = self.spawn("--json --warmup 0 -d 6s -r 100 -p 6 --groups 3", until="measure")
        self.cluster.brokers[2].kill()
        run = self.result(process)
        self.assert_delivered(run, 600, 3)
        self.assertGreater(run["delivery"]["retries"], 0)
        self.assertEqual(run["out_of_sync_brokers"], [3])
        self.assertNotIn(" sustained ", run["verdict"])
        self.assertIn("The history of broker 3 lacks", " ".join(run["causes"]["notes"]))

    def test_isrs_are_read_after_the_brokers_have_closed_idle_connections(self):
        self.cluster = self.enterContext(started(*["millstream"] * 3, connections_max_idle_ms="2000"))
        process = self.spawn("--json --mode produce --warmup 0 -d 7s -r 100 -p 3", until="measure")
        self.cluster.brokers[2].kill()
        self.assertEqual(self.result(process)["out_of_sync_brokers"], [3])

    def test_followers_count_as_watched_only_if_a_client_waits_for_them(self):
        self.cluster = self.enterContext(started(*["millstream"] * 2))
        for flags, is_unwatched in [
            ("--mode produce --acks 1", True),
            ("--mode produce --acks 1 --replication-factor 1", False),
            ("--mode produce", False),
            ("--acks 1", False),
        ]:
            with self.subTest(flags):
                self.assertEqual(self.bench(f"{SHORT} -p 1 {flags}")["unwatched_followers"], is_unwatched)

    def test_lost_records_are_counted_and_fail_the_run(self):
        self.cluster = self.enterContext(started("millstream"))
        flags = "--json --warmup 0 -d 100ms -r 100 -t lossy -p 1 --acks 1 --mode backlog --backlog 300KiB"
        process = self.spawn(flags, until="backlog")
        broker = self.cluster.brokers[0]
        segment = broker.files("lossy-0/*.log")[0]
        wait("there are records to lose", lambda: segment.stat().st_size > 80 * 1024)
        broker.kill()
        os.truncate(segment, 50 * 1024)
        broker.start()
        delivery = self.result(process, 1)["delivery"]
        self.assertGreater(delivery["missing"], 0)
        self.assertEqual(delivery["missing"], delivery["acknowledged"] - delivery["consumed"] + delivery["duplicates"])

    def test_copied_record_is_a_duplicate(self):
        self.cluster = self.enterContext(started("millstream"))
        process = self.spawn("--json --warmup 100ms -d 2s -r 100 -t copied -p 1", until="warm-up")
        segment = self.cluster.brokers[0].files("copied-0/*.log")[0]
        wait("there is a record to copy", lambda: segment.stat().st_size > 0)
        freeze(process)
        record = self.cluster.millstream("consume", "copied", "--count", "1", "--json")
        self.cluster.millstream("produce", "copied", "--input", "json", given=record)
        process.send_signal(signal.SIGCONT)
        self.assertEqual(self.result(process)["delivery"]["duplicates"], 1)

    def test_dead_broker_ends_the_run_and_names_the_topic(self):
        self.cluster = self.enterContext(started("millstream"))
        process = self.spawn("--warmup 100ms -d 1h -r 100 -t orphan --timeout 4", until="warm-up")
        self.cluster.brokers[0].kill()
        self.finish(process, 1)
        self.assertRegex(self.stderr, r"millstream topics delete orphan`\n.*no record was acknowledged")

    def test_search_ends_just_below_a_known_capacity(self) -> None:
        port, relay, metrics = free_ports(3)
        self.enterContext(slow_links({relay: port}, 0.1))
        node = Node("millstream", 1, self.work, ("127.0.0.1", port), {
            "listeners": f"PLAINTEXT://127.0.0.1:{port}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{relay}",
            "millstream.metrics.listener": f"127.0.0.1:{metrics}",
        })
        self.addCleanup(node.kill)
        node.start()
        # Ten requests of one record in each round trip of 100 ms make at most 100 records/s.
        flags = (f"-b {node.address} --mode produce -p 1 -s 1000 --batch-size 1 --max-request-size 1500 --acks 1 "
                 "--max-in-flight 10 --max-rate --p99 1s -r 55 --warmup 0 --trial 1s -d 2s")

        def is_near() -> bool:
            # A busy machine lowers the capacity, and never raises it.
            run = self.bench(flags)
            self.assertLessEqual(run["max_rate"], 100, run["trials"])
            self.assertEqual({it["growing"] for it in run["trials"] if not it["kept_up"]}, {"producers"})
            return run["max_rate"] >= 90

        wait("the search ends within a tenth of the capacity", is_near, 120)

    def test_search_names_a_quota(self) -> None:
        self.cluster = self.enterContext(started("millstream", quota_window_num="2"))
        self.cluster.millstream("quotas", "set", "--default", "client-id", "producer_byte_rate=100k")
        flags = "--mode produce --max-rate --p99 300ms -r 1000 -p 1 --warmup 0 --trial 150ms -d 150ms"

        def is_named() -> bool:
            # On a busy machine, a trial below the quota may fail and end the search.
            process = self.spawn(f"{flags} -o run")
            self.printed, self.stderr = process.communicate(timeout=90)
            return process.returncode == 0 and "quota" in self.printed

        wait("the search ends at the quota", is_named, 180)
        self.assertRegex(self.printed, r"Highest rate +unknown +a quota ended the search at")
        self.assertRegex(self.printed, r"because a quota throttled [\d,]+ produce request")
        self.assertRegex(self.printed, r"Bottleneck +quota")
        self.assertIn("throttled by a quota", self.stderr)
        self.assertEqual(json.loads((self.work / "run.json").read_text())["limited_by"], "quota")

    def test_overload_and_an_impossible_limit_are_reported(self):
        run = self.bench("--warmup 0 -d 200ms -r 1000M --mode produce -z gzip -p 1 --acks 0")
        self.assertTrue(run["generator"]["is_bottleneck"], run["generator"])
        self.assertFalse(run["kept_up"])
        self.assertGreater(run["delivery"]["unsent"], 100_000_000)
        self.assert_fails("--warmup 0 -r 80 --max-rate --p99 1ms --linger 5ms --trial 100ms", "no rate down to")


class Sweeps(Case):
    def test_clusters_alternate_and_are_compared_at_each_value(self) -> None:
        old = self.enterContext(started("millstream", num_shards="1"))
        new = self.enterContext(started("millstream", num_shards="2"))
        printed = self.finish(self.spawn(f"--cluster old={old.bootstrap} --cluster new={new.bootstrap} -o sweep "
                                         "--vary rate=100,400 --warmup 0 -d 100ms -p 1 -t prefix --output-runs . "
                                         "--rounds 3"))
        names = ["old rate=100", "new rate=100", "old rate=400", "new rate=400"]
        swapped = [names[index] for index in (1, 0, 3, 2)]
        self.assertEqual(re.findall(r"round \d of 3: (.*)", self.stderr), names + names[::-1] + swapped)
        self.assertRegex(printed, r"broker num.shards +1 +2")
        points = json.loads((self.work / "sweep.json").read_text())["points"]
        self.assertEqual([(it["name"], it["baseline"]) for it in points],
                         list(zip(names, [None, names[0], None, names[2]], strict=True)))
        for point, records in zip(points, [10, 10, 40, 40], strict=True):
            for run in point["runs"]:
                self.assert_delivered(run, records)
            figures = {it["name"]: it for it in point["figures"]}
            self.assertEqual([figures["end-to-end p99"][name] for name in ("min", "median", "max")],
                             sorted(run["latency_us"]["end_to_end"]["p99"] for run in point["runs"]))
            self.assertEqual(figures["missing records"]["difference"], point["baseline"] and "within_noise")
        self.assertEqual(json.loads((self.work / "4-2.json").read_text()), points[3]["runs"][1])
        self.assertEqual(len([it for it in self.work.glob("?-?.hlog") if "StartTime" in it.read_text()]), 12)
        page = (self.work / "sweep.html").read_text()
        # On a busy machine, no record may complete within so short a measurement.
        drawn = [it for it in points if any(run[side]["records"] for run in it["runs"] for side in SIDES)]
        # So few records have a p50 of each latency, but no p99. Each chart comes in two sizes.
        if "Latency against throughput" in page:
            self.assertEqual(page.count("class='whisker'"), 4 * len(drawn))
        for part in "end-to-end latency by percentile", "<h2>Causes</h2>", "95 % confidence":
            self.assertIn(part, page)
        self.assertIn("Tag=4.end-to-end,", (self.work / "sweep.hlog").read_text())
        compared = self.bench("compare sweep sweep.json")["points"]
        self.assertEqual([it["baseline"] for it in compared], [None] * 4 + [f"sweep {name}" for name in names])
        self.assertEqual({it["ratio"] for point in compared[4:] for it in point["figures"]} - {None}, {1})
        self.assert_fails("compare sweep 1-1", "have no point with the same")
        self.assertNotRegex(page, r"<script|src=|href=|\bNaN\b")
        self.assertNotIn("prefix", old.millstream("topics", "list"))
        old.millstream("topics", "create", "existing")
        wait("the topic is listed", lambda: "existing" in old.millstream("topics", "list"))
        self.assert_fails(f"-b {old.bootstrap} -t existing --vary partitions=1,2", "--vary would have no effect")

    def test_sweep_chooses_enough_rounds_for_a_decision(self) -> None:
        address = self.enterContext(started("millstream")).bootstrap
        sweep = self.bench(f"-b {address} --mode produce --warmup 0 -d 100ms -r 100 -p 1 --vary linger=1ms,400ms")
        rounds = len(sweep["points"][0]["runs"])
        self.assertTrue(sweep["is_sequential"] and 5 <= rounds <= 12, rounds)
        self.assertRegex(self.stderr, r"round 2 of \d+ to \d+: ")
        self.assertNotIn("too early", sweep["verdict"])

    def test_each_cluster_has_its_own_processes(self) -> None:
        address = self.enterContext(started("millstream")).bootstrap
        asleep = self.enterContext(subprocess.Popen(["sleep", "1h"]))
        self.addCleanup(asleep.kill)
        freeze(asleep)
        # These runs end by count, so their measurements have records however slow the machine is.
        flags = f"--cluster a={address} --cluster b={address} --rounds 1 -p 1 --mode consume --backlog 10KiB"
        a, b = (it["runs"][0] for it in self.bench(f"{flags} --cluster-pid a={asleep.pid}")["points"])
        self.assertEqual([a["broker_cpu"]["cores"], b["broker_cpu"]], [0, None])

    def test_failed_run_ends_a_sweep_and_keeps_the_finished_ones(self) -> None:
        process = self.spawn(f"{SHORT} --json -p 1 --vary topic-config:max.message.bytes=1000000,100")
        sweep = self.result(process, 1)
        self.assertIn("MESSAGE_TOO_LARGE", sweep["partial"])
        [point] = sweep["points"]
        self.assert_delivered(point["runs"][0], 100)
        self.assertRegex(self.stderr, r"max.message.bytes=100, round 1: .*MESSAGE_TOO_LARGE")

    def test_interrupted_run_is_kept_out_of_the_medians(self) -> None:
        process = self.spawn("-r 100 -p 1 --warmup 100ms -d 1h --rounds 2 -o sweep", until="measure")
        process.terminate()
        self.assertRegex(self.finish(process, 1), r"(?s)^Partial sweep.*Produced")
        [point] = json.loads((self.work / "sweep.json").read_text())["points"]
        self.assertEqual([point["figures"], point["runs"][0]["partial"]], [[], "interrupted"])
        self.assertIn("Tag=1-partial.produce,", (self.work / "sweep.hlog").read_text())


class WorkerCase(Case):
    host = "127.0.0.1"

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(started("millstream", host=cls.host))

    def setUp(self) -> None:
        super().setUp()
        (self.work / "token").write_text(f"{TOKEN}\n")
        self.workers: dict[str, subprocess.Popen] = {}

    def start_worker(self, flags: str = "--listen 127.0.0.1:0", before: tuple[str, ...] = ()) -> str:
        """Returns its address."""
        command = [*before, MILLSTREAM, "bench", "worker", "--json", "--token-file", self.work / "token"]
        with (self.work / f"worker-{len(self.workers)}.log").open("w") as log:
            # Its directory has none of the coordinator's files.
            process = self.enterContext(subprocess.Popen(
                [*command, *flags.split()], cwd="/", env={"PATH": os.environ["PATH"]},
                stdout=subprocess.PIPE, stderr=log))
        self.addCleanup(process.kill)
        address = json.loads(process.stdout.readline() or self.fail(self.log(len(self.workers))))["listening"]
        self.workers[address] = process
        return address

    def log(self, worker: int) -> str:
        return (self.work / f"worker-{worker}.log").read_text()

    @property
    def on_workers(self) -> str:
        return f"--workers {','.join(self.workers)} --token-file token"


class Workers(WorkerCase):
    def test_loads_are_divided_and_merged(self) -> None:
        self.start_worker()
        self.start_worker()
        (self.work / "lines").write_text("a" * 30 + "\n" + "b" * 50)
        run = self.bench(f"{SHORT} {self.on_workers} --payload-file lines --payload-lines -o run")
        self.assert_delivered(run, 100)
        self.assertEqual([(it["produced_records"], it["consumed_records"]) for it in run["workers"]],
                         [(100, 0), (0, 100)])
        self.assertEqual([run["latency_us"][name]["count"] for name in ("produce", "end_to_end")], [100, 100])
        self.assertIn("Clock uncertainty", (self.work / "run.html").read_text())
        written = [(self.work / name).read_text() for name in ("run.html", "run.json", "worker-0.log")]
        self.assertNotIn(TOKEN, "".join(written) + self.stderr)
        flags = f"{SHORT} {self.on_workers} -p 2 --producers 2 --consumers 2"
        self.assert_delivered(self.bench(f"{flags} --groups 2 --transaction-records 20"), 100, 2)
        self.assert_delivered(self.bench(f"{flags} --mode consume --backlog 100KiB"), 100)
        self.assert_fails(f"{flags} --topic-config max.message.bytes=100", "MESSAGE_TOO_LARGE")
        self.assertRegex(self.stderr, r"millstream: worker 127.0.0.1:\d+: ")
        self.assert_fails(f"{SHORT} {self.on_workers} --mode produce", "1 client for 2 workers")
        self.assert_cluster_is_clean()

    def test_workers_log_in_with_their_own_credentials_over_tls(self) -> None:
        self.cluster = None
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=broker"
        request += " -addext subjectAltName=IP:127.0.0.1 -keyout broker.pem -out broker.pem"
        for arguments in request, "x509 -in broker.pem -out trust.pem":
            subprocess.run(["openssl", *arguments.split()], cwd=self.work, check=True, capture_output=True)
        module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
        port, metrics = free_ports(2)
        node = Node("millstream", 1, self.work / "broker", ("127.0.0.1", port), {
            "listeners": f"SASL_SSL://127.0.0.1:{port}",
            "millstream.metrics.listener": f"127.0.0.1:{metrics}",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": f"{self.work}/broker.pem",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": f'{module} user_ann="ann-secret" user_bob="bob-secret";',
        })
        self.addCleanup(node.kill)
        node.start()
        for user in "ann", "bob", "eve":
            (self.work / user).write_text(
                f"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={self.work}/trust.pem\n"
                f'sasl.mechanism=PLAIN\nsasl.jaas.config={module} username="{user}" password="{user}-secret";')
        flags = f"{SHORT} -b {node.address} -p 2 --command-config ann --token-file token --workers"
        self.assert_fails("worker --token-file token --command-config bob", "needs its own --bootstrap-server")
        own = f"--listen 127.0.0.1:0 -b {node.address} --command-config {self.work}"
        bob, eve = self.start_worker(f"{own}/bob"), self.start_worker(f"{own}/eve")
        run = self.bench(f"{flags} {bob}")
        self.assert_delivered(run, 100)
        self.assertNotIn("-secret", json.dumps(run) + self.log(0))
        self.assert_fails(f"{flags} {bob},{eve}", "uthentication")
        self.assertIn(f"worker {eve}: ", self.stderr)
        self.assert_fails(f"{flags} {self.start_worker()}", "start it with its own --command-config")

    def test_worker_obeys_only_its_token_and_one_run(self) -> None:
        address = self.start_worker()
        (self.work / "other").write_text(TOKEN.upper())
        self.assert_fails(f"{SHORT} --workers {address} --token-file other", f"worker {address}: the handshake failed")
        host, port = address.split(":")
        with socket.create_connection((host, int(port))) as stranger:
            stranger.sendall(b"\xff" * 1000)
        with socket.create_connection((host, int(port))):
            self.assert_delivered(self.bench(f"{SHORT} {self.on_workers}"), 100)
        self.assert_fails(f"{SHORT} --workers {address},{address} --token-file token", "listed twice")
        self.workers[address].terminate()
        self.assertEqual(self.workers[address].wait(60), 0)

    def test_lost_worker_fails_the_run_with_its_name(self) -> None:
        self.start_worker()
        lost = self.start_worker()
        process = self.spawn(f"{self.on_workers} --warmup 100ms -d 1h -r 100 --json", until="measure")
        self.workers[lost].kill()
        run = self.result(process, 1)
        self.assertIn(f"worker {lost} was lost", run["partial"])
        self.assertIsNone(run["delivery"]["missing"])
        self.assertIn(f"worker {lost} was lost", self.stderr)
        self.assertIn("finished the run", self.log(0))
        self.assert_cluster_is_clean()

    def test_worker_stops_when_its_coordinator_is_killed_or_silent(self) -> None:
        self.start_worker()
        for runs, (timeout, end) in enumerate([(30, subprocess.Popen.kill), (4, freeze)], 1):
            flags = f"{self.on_workers} --warmup 100ms -d 1h -r 100 -t left --timeout {timeout}"
            end(self.spawn(flags, until="warm-up"))
            wait("the worker gives up", lambda runs=runs: self.log(0).count("dropped the connection") == runs)
            threads = Path(f"/proc/{next(iter(self.workers.values())).pid}/task")
            wait("only its listener and signal threads remain", lambda threads=threads: len(os.listdir(threads)) == 2)
        self.assertIn("no message within 4 s", self.log(0))


@unittest.skipUnless(MARK in os.environ, "it needs namespaces of its own")
class Machines(WorkerCase):
    host = OWN_HOST

    @classmethod
    def setUpClass(cls) -> None:
        cls.network = Network()
        super().setUpClass()

    def test_worker_listens_on_loopback_by_default(self) -> None:
        self.assertEqual(self.start_worker(""), "127.0.0.1:9099")

    def test_three_workers_with_a_skewed_clock_match_a_single_generator(self) -> None:
        offsets_s = [0, 60, 0]
        for offset_s in offsets_s:
            host = self.network.host()
            self.start_worker(f"--listen {host}:9099", (
                "ip", "netns", "exec", self.network.spaces[host],
                "unshare", "--time", f"--monotonic={offset_s}", "--fork", "--kill-child"))
        # Lingering spreads the latencies evenly over 100 ms, so that the percentiles are a property of the load.
        linger_us = 100_000
        flags = f"--warmup 0 -d 1500ms -r 600 -s 100 -p 3 --producers 3 --consumers 3 --linger {linger_us}us"

        def percentiles_agree() -> bool:
            single, merged = runs = self.bench(flags), self.bench(f"{flags} {self.on_workers}")
            for run in runs:
                self.assert_delivered(run, 900)
                self.assertEqual([run["latency_us"][name]["count"] for name in ("produce", "end_to_end")], [900, 900])
            self.assertEqual([it["produced_records"] for it in merged["workers"]], [300] * 3)
            self.assertEqual(sum(it["consumed_records"] for it in merged["workers"]), 900)
            for worker, offset_s in zip(merged["workers"], offsets_s, strict=True):
                self.assertLessEqual(abs(worker["clock_offset_us"] - offset_s * 10**6), worker["clock_error_us"] + 1)
            # Any two runs differ by the machine's delays, which produce latencies show on a single clock.
            noise_us = sum(run["latency_us"]["produce"]["max"] - linger_us for run in runs)
            differences_us = [abs(merged["latency_us"]["end_to_end"][name] - single["latency_us"]["end_to_end"][name])
                              for name in ("p50", "p90", "p99")]
            print(f"differences {differences_us}, clocks {merged['clock_uncertainty_us']}, noise {noise_us} us")
            return max(differences_us) <= merged["clock_uncertainty_us"] + noise_us

        wait("the percentiles agree", percentiles_agree, 120)


if __name__ == "__main__":
    if any(name.startswith("Machines") for name in sys.argv[1:]):
        inside()
    unittest.main()
