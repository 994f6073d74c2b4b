"""The rule that compares the brokers."""

import tempfile
import unittest
from pathlib import Path

from tests.cluster.differential.verdict import KAFKA, MILLSTREAM, Result, load, save, table, violations


def result(lost: int = 0, wait_seconds: float | None = 0.1) -> Result:
    return Result(1000, lost, wait_seconds)


class VerdictTest(unittest.TestCase):
    def test_one_lost_record_fails_unless_kafka_loses_some(self):
        self.assertEqual(violations(result(1), result(0)), ["loses records"])
        self.assertEqual(violations(result(1), None), ["loses records"])
        self.assertEqual(violations(result(150), result(100)), [])
        self.assertEqual(violations(result(151), result(100)), ["loses records"])

    def test_wait_is_limited_only_by_comparison(self):
        self.assertEqual(violations(result(0, 9), result(0, 4)), [])
        self.assertEqual(violations(result(0, 9.1), result(0, 4)), ["is unavailable for longer"])
        self.assertEqual(violations(result(0, 50), None), [])

    def test_producer_must_resume_unless_it_stops_on_kafka_too(self):
        self.assertEqual(violations(result(0, None), result()), ["stops a producer"])
        self.assertEqual(violations(result(0, None), None), ["stops a producer"])
        self.assertEqual(violations(result(0, None), result(0, None)), [])

    def test_unfinished_scene_fails_on_either_broker(self):
        self.assertEqual(violations(Result(error="no leader"), result()), ["millstream: no leader"])
        self.assertEqual(violations(None, Result(error="no leader")), ["kafka: no leader"])

    def test_saved_results_give_the_same_table(self):
        results = {KAFKA: {"cut": result()}, MILLSTREAM: {"cut": result(7, None)}}
        with tempfile.TemporaryDirectory() as directory:
            save(Path(directory, "results.json"), results)
            loaded = load(Path(directory, "results.json"))
        self.assertEqual(loaded, results)
        self.assertRegex(table(["cut"], loaded), "cut +0 of 1000 +0.1 s +7 of 1000 +forever +loses records; stops")
