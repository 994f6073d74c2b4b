"""What `millstream bench` puts into a topic: real payloads, compressed batches and prebuilt ones.
Arguments select tests, as for unittest."""

import json
import struct
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any, ClassVar

from tests.harness import Cluster, free_ports

SHORT = "--warmup 0 -d 200ms -r 500"
LINES = ["{}", '{"id": 1, "name": "größer", "tags": ["a", "b"]}', '{"id": 2, "name": "longer than a stamp"}', "[3]"]


class Payloads(unittest.TestCase):
    work: ClassVar[Path]
    cluster: ClassVar[Cluster]

    @classmethod
    def setUpClass(cls) -> None:
        cls.work = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.cluster = cls.enterClassContext(Cluster(
            cls.work, 0, ["millstream"], group_initial_rebalance_delay_ms="0", offsets_topic_replication_factor="1",
            millstream_metrics_listener="", millstream_schema_registry_listener=f"127.0.0.1:{free_ports(1)[0]}"))
        cls.cluster.start()
        cls.cluster.wait_until_whole()
        (cls.work / "lines").write_text("\n".join(LINES), encoding="utf-8")

    def attempt(self, flags: str) -> subprocess.CompletedProcess[str]:
        return self.cluster.run("bench", *flags.split(), "--json")

    def bench(self, flags: str) -> dict[str, Any]:
        """Also checks that each record was consumed once."""
        done = self.attempt(flags)
        self.assertEqual(done.returncode, 0, done.stderr)
        run: dict[str, Any] = json.loads(done.stdout)
        delivery = run["delivery"]
        self.assertGreater(delivery["acknowledged"], 0)
        counts = [delivery[it] for it in ("consumed", "missing", "duplicates")]
        self.assertEqual(counts, [delivery["acknowledged"], 0, 0])
        return run

    def assert_fails(self, flags: str, message: str, status: int = 1) -> None:
        done = self.attempt(flags)
        self.assertEqual(done.returncode, status, done.stderr)
        self.assertIn(message, done.stderr)

    def test_consumers_read_the_lines_of_the_file(self) -> None:
        for topic, flags in [("plain", ""), ("packed", "-z lz4"), ("prebuilt", "--prebuilt -z zstd --batch-size 300")]:
            with self.subTest(topic):
                self.cluster.millstream("topics", "create", topic, "-p", "1")
                run = self.bench(f"{SHORT} -t {topic} --payload-file {self.work}/lines --payload-lines {flags}")
                values = self.cluster.millstream("consume", topic, "--exit").splitlines()
                self.assertEqual(len(values), run["delivery"]["acknowledged"])
                self.assertEqual(set(values), set(LINES))
                self.assertEqual(values[:len(LINES)], LINES)

    def test_delimiter_separates_values_of_several_lines(self) -> None:
        values = ['{\n  "id": 1\n}', "-- two\r\nlines\0", "last"]
        (self.work / "documents").write_bytes("---\n".join([*values, ""]).encode())
        self.cluster.millstream("topics", "create", "documents", "-p", "1")
        self.bench(rf"{SHORT} -t documents --payload-file {self.work}/documents --payload-delimiter ---\n")
        lines = self.cluster.millstream("consume", "documents", "--exit", "--json").splitlines()
        self.assertEqual([json.loads(line)["value"] for line in lines[:6]], 2 * values)
        self.assert_fails("--payload-delimiter ,", "requires --payload-file", 2)
        self.assert_fails(f"--payload-file {self.work}/lines --payload-delimiter=", "at least one character", 2)

    def test_synced_records_are_not_said_to_be_in_the_page_cache(self) -> None:
        # Far less than the megabyte at which a segment's writeback begins.
        load = "--warmup 0 -d 2s -r 50 -s 100"
        self.cluster.millstream("topics", "create", "synced", "-c", "flush.messages=1")
        for flags, is_synced in [("--topic-config flush.messages=1", True), ("-t synced", True), ("", False)]:
            with self.subTest(flags):
                run = self.bench(f"{load} {flags}")
                self.assertEqual(run["writeback"]["is_synced"], is_synced)
                self.assertFalse(is_synced and "page cache" in run["verdict"], run["verdict"])

    def test_topic_that_requires_schema_ids_is_measured_end_to_end(self) -> None:
        (self.work / "text.avsc").write_text('"string"')
        registered = self.cluster.millstream("schemas", "register", "typed-value", str(self.work / "text.avsc"))
        # An Avro string begins with its length as a zigzag varint.
        (self.work / "value").write_bytes(struct.pack(">bib", 0, int(registered.split()[-1]), 2 * 30) + b"x" * 30)
        self.cluster.millstream("topics", "create", "typed", "-p", "2", "-c", "confluent.value.schema.validation=true")
        flags = f"{SHORT} -t typed --payload-file {self.work}/value"
        self.assertEqual(self.bench(flags)["latency_us"]["end_to_end"]["count"], 100)
        self.bench(f"{flags} --prebuilt --batch-size 1KiB")
        self.assert_fails(f"{flags} --stamp value", "INVALID_RECORD")

    def test_values_may_be_shorter_than_the_stamp(self) -> None:
        self.assertEqual(self.bench(f"{SHORT} -s 0..8")["latency_us"]["end_to_end"]["count"], 100)
        self.assert_fails(f"{SHORT} -s 8 --stamp value", "at least 24 bytes", 2)

    def test_generator_delay_counts_each_record_without_linger(self) -> None:
        latency = self.bench("--warmup 0 -d 1s -r 100 -s 100 --linger 400ms")["latency_us"]
        self.assertEqual(latency["generator_delay"]["count"], 100)
        self.assertLess(latency["generator_delay"]["p50"], latency["produce"]["p50"] / 2)

    def test_prebuilt_batches_are_counted_and_timed(self) -> None:
        # Ten records fit a batch.
        load = f"{SHORT} --prebuilt -p 3 -s 1000 --batch-size 10500"
        load += " --topic-config message.timestamp.before.max.ms=30000"
        for flags in ["", "--acks 0", "--acks 1 --producers 2", "-z lz4 --producers 2 --consumers 2 --groups 1",
                      "--topic-config message.timestamp.type=LogAppendTime"]:
            with self.subTest(flags):
                run = self.bench(f"{load} {flags}")
                self.assertEqual(run["delivery"]["acknowledged"], 100)
                self.assertEqual([run["latency_us"][it]["count"] for it in ("produce", "end_to_end")], [10, 10])
                self.assertTrue(0 < run["latency_us"]["end_to_end"]["p50"] < 5_000_000, run["latency_us"])

    def test_prebuilt_batches_fill_a_closed_loop_and_a_backlog(self) -> None:
        self.bench("--prebuilt --warmup 0 -d 100ms -r unlimited -s 100 --batch-size 0")
        self.bench("--prebuilt --mode consume --backlog 4MiB --batch-size 1000KiB")

    def test_prebuilt_refuses_what_it_cannot_measure(self) -> None:
        self.assert_fails("--prebuilt --transaction-records 5", "--transaction-records", 2)
        self.assert_fails("--prebuilt --share-records 5", "--share-records", 2)
        self.cluster.millstream("topics", "create", "existing")
        self.assert_fails("--prebuilt --mode consume -t existing", "cannot consume existing records")


if __name__ == "__main__":
    unittest.main()
