"""The rules that compare the brokers, and what the programs cover."""

import unittest

from tests.programs.drivers import Result
from tests.programs.generator import CODECS, LIBRARIES, MAX_TIMESTAMP, Step, generate
from tests.programs.model import FIRST_TIMESTAMP
from tests.programs.verdict import Verdict, judge

RECORD = {"partition": 0, "offset": 7, "key": "k", "value": "v", "header": None}
STUCK = Result([], "stuck")


def read(library: str = "java", reads_gaps: bool = False) -> Step:
    return Step(library, {"op": "read"}, [RECORD], reads_gaps=reads_gaps)


def got(timestamp: int = FIRST_TIMESTAMP) -> Result:
    return Result([RECORD | {"timestamp": timestamp}])


class VerdictTest(unittest.TestCase):
    def test_only_timestamps_from_a_brokers_clock_may_differ(self):
        self.assertEqual(judge(read(), got(1), got(2)), Verdict.SAME)
        self.assertEqual(judge(read(), got(), got(FIRST_TIMESTAMP + 1)), Verdict.DIFFERENT)
        self.assertEqual(judge(read(), got(), got(2)), Verdict.DIFFERENT)

    def test_step_that_goes_wrong_on_both_brokers_fails(self):
        self.assertEqual(judge(read("kafka-go", True), STUCK, STUCK), Verdict.UNEXPECTED)
        mistake = Step("java", {"op": "configure"}, fails=True)
        for result in Result(), Result(error="timeout"):
            self.assertEqual(judge(mistake, result, result), Verdict.UNEXPECTED)
        self.assertEqual(judge(mistake, Result(error=40), Result(error=40)), Verdict.SAME)
        self.assertEqual(judge(mistake, Result(error=42), Result(error=40)), Verdict.DIFFERENT)

    def test_only_kafka_go_may_fail_on_kafka_and_only_at_gaps(self):
        self.assertEqual(judge(read("kafka-go", True), got(), STUCK), Verdict.PASSES_GAPS)
        self.assertEqual(judge(read("kafka-go", True), STUCK, got()), Verdict.DIFFERENT)
        self.assertEqual(judge(read("kafka-go", True), STUCK, Result([], "crashed")), Verdict.DIFFERENT)
        self.assertEqual(judge(read("kafka-go"), got(), STUCK), Verdict.DIFFERENT)
        self.assertEqual(judge(read("sarama", True), got(), STUCK), Verdict.DIFFERENT)

    def test_largest_timestamp_may_differ_only_if_kafka_names_a_deleted_record(self):
        step = Step("java", {"op": "offset", "timestamp": MAX_TIMESTAMP}, log_start=5)
        self.assertEqual(judge(step, Result(-1), Result(4)), Verdict.SKIPS_DELETED)
        self.assertEqual(judge(step, Result(-1), Result(5)), Verdict.DIFFERENT)
        self.assertEqual(judge(step, Result(3), Result(4)), Verdict.DIFFERENT)

    def test_leaders_are_nearly_even_or_as_even_as_kafkas(self):
        step = Step("observer", {"op": "leaders", "topics": list("abcdef")})
        self.assertEqual(judge(step, Result([0, 0, 6]), Result([0, 1, 5])), Verdict.UNEVEN)
        self.assertEqual(judge(step, Result([1, 2, 3]), Result([2, 2, 2])), Verdict.SAME)
        self.assertEqual(judge(step, Result([2, 2, 2]), Result([0, 1, 5])), Verdict.MORE_EVEN)


class GeneratorTest(unittest.TestCase):
    def test_seed_gives_the_same_program_every_time(self):
        self.assertEqual(generate(3), generate(3))

    def test_full_run_has_every_library_do_all_that_it_can(self):
        steps = [step for seed in range(1, 201) for step in generate(seed).steps]
        operations = "create grow configure describe offset open produce close read consume commit committed".split()
        for library in LIBRARIES:
            is_complete = library != "kafka-go"
            own = [it for it in steps if it.library == library]
            self.assertEqual({it.op for it in own}, {*operations, *["begin", "end", "delete_records"] * is_complete})
            guarantees = ["leader", "all", *["idempotent", "transactional"] * is_complete]
            opened = {(it.request["codec"], it.request["guarantee"]) for it in own if it.op == "open"}
            self.assertEqual(opened, {(codec, guarantee) for codec in CODECS for guarantee in guarantees})
