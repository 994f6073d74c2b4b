"""The runner neither hides a failure nor drops a step."""

import contextlib
import io
import json
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import rust_tests
from main import provider, summarize
from scheduler import CAPACITY, Level, Outcome, Result, Scheduler, Step, startable
from steps import all_steps, plan, select, select_shipped

PASSED, FAILED, SKIPPED = Outcome


class RunnerTest(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.dict(os.environ, MILLSTREAM=""))

    def outcomes(self, *steps, required=False, timeout=0):
        results = Scheduler(self.directory, required, timeout).run(list(steps))
        outcomes = {result.name: result.outcome for result in results}
        return [outcomes[step.name] for step in steps]

    def test_exit_status_decides_the_outcome(self):
        steps = [Step(str(status), f"exit {status}") for status in (0, 1, 3, 4)] + [Step("killed", "kill -9 $$")]
        self.assertEqual(self.outcomes(*steps), [PASSED, FAILED, SKIPPED, SKIPPED, FAILED])
        self.assertEqual(self.outcomes(*steps, required=True), [PASSED, FAILED, FAILED, SKIPPED, FAILED])

    def test_step_inherits_the_outcome_of_its_dependency(self):
        for status, outcome in (0, PASSED), (1, FAILED), (3, SKIPPED):
            steps = Step("test", "true", needs=("build",)), Step("build", f"exit {status}")
            self.assertEqual(self.outcomes(*steps), [outcome, outcome])

    def test_hanging_step_fails(self):
        self.assertEqual(self.outcomes(Step("hangs", "sleep 60", share=1), timeout=0.1), [FAILED])

    def test_one_failure_fails_the_run(self):
        with contextlib.redirect_stdout(io.StringIO()) as output:
            self.assertEqual(summarize([Result("a", PASSED), Result("b", FAILED)], self.directory, 1), 1)
        self.assertEqual(output.getvalue().splitlines()[-1], "1 passed, 1 failed, 0 skipped")

    def test_summary_names_the_failed_test(self):
        step = Step("a/b", "echo \"thread 'fetch::waits' panicked at fetch.rs:7\"; seq 100; exit 1")
        results = list(Scheduler(self.directory, False).run([step]))
        with contextlib.redirect_stdout(io.StringIO()) as output:
            summarize(results, self.directory, 1)
        self.assertEqual(output.getvalue().splitlines()[-3], "a/b: thread 'fetch::waits' panicked at fetch.rs:7")

    def test_summary_adds_up_the_tests_that_cargo_test_has_too(self):
        tally = "echo 'test result: ok. 5 passed; 0 failed; 2 ignored; 0 measured; 9 filtered out'"
        steps = [Step("a", f"{tally}; {tally}", in_cargo_test=True), Step("b", tally, in_cargo_test=True)]
        steps.append(Step("again", tally))
        results = list(Scheduler(self.directory, False).run(steps))
        with contextlib.redirect_stdout(io.StringIO()) as output:
            summarize(results, self.directory, 1, steps=steps)
        self.assertEqual(output.getvalue().splitlines()[-2], "Rust tests: 15 passed, 0 failed, 6 ignored")

    def test_shares_are_granted_in_order(self):
        half, whole, build = Step("half", "", share=CAPACITY // 2), Step("whole", "", share=CAPACITY), Step("build", "")
        self.assertEqual(startable([half, half, half], []), [half, half])
        self.assertEqual(startable([whole, half, build], [half]), [build])

    def test_small_steps_pass_a_large_one_without_delaying_it(self):
        large, small = Step("large", "", share=CAPACITY * 2 // 3), Step("small", "", share=CAPACITY // 6)
        self.assertEqual(startable([large, small, small, small], [large]), [small, small])
        self.assertEqual(startable([large, small], [small, small, small]), [])

    def test_conflicting_steps_do_not_overlap(self):
        writer, reader, alone = Step("w", "", writes="x"), Step("r", "", reads="x"), Step("a", "", exclusive=True)
        self.assertEqual(startable([writer, alone, reader], [reader]), [reader])
        self.assertEqual(startable([writer, alone, reader], [writer]), [])
        self.assertEqual(startable([alone, reader], []), [alone])

    def test_selection_by_section_and_step(self):
        def names(name):
            return {step.name for step in select(all_steps(Level.DEFAULT), Level.DEFAULT, [name])}

        self.assertIn("cluster/faults", names("cluster"))
        self.assertNotIn("cluster/upgrade", names("cluster"))
        self.assertEqual(names("cluster/upgrade"), {"cluster/upgrade"})
        self.assertRaises(LookupError, names, "clusters")

    def test_plans_are_complete_and_only_the_full_run_needs_the_dist_build(self):
        for level in Level.DEFAULT, Level.CI, Level.FULL:
            steps = all_steps(level)
            planned = plan(steps, select(steps, level, []), provider(level == Level.FULL))
            names = {step.name for step in planned}
            self.assertEqual(len(names), len(planned))
            self.assertLessEqual({name for step in planned for name in step.needs}, names)
            self.assertEqual(any(step.writes == "dist" for step in planned), level == Level.FULL)

    def test_each_suite_gets_the_binary_of_the_build_that_it_waits_for(self):
        steps = all_steps(Level.CI)
        for profile in "debug", "dist":
            planned = {step.name: step for step in plan(steps, set(steps), provider(profile == "dist"))}
            for name in "cluster/faults", "load", "package", "request-costs":
                self.assertIn(f"build/{profile}", planned[name].needs)
                self.assertEqual(Path(planned[name].binary).parent.name, profile)
        self.assertEqual(self.outcomes(Step("a", '[ "$MILLSTREAM" = /b ]', binary="/b")), [PASSED])

    def test_ci_runs_the_shipped_steps_on_the_test_build(self):
        steps = all_steps(Level.CI)
        shipped = {step.name for step in select_shipped(steps, [])}
        self.assertLessEqual({"clients/kcat", "hostile", "load", "package", "release", "request-costs"}, shipped)
        in_ci = {step.name for step in select(steps, Level.CI, [])}
        self.assertEqual(shipped - in_ci, {"instructions/dist"})
        self.assertIn("instructions/test", in_ci)
        self.assertEqual([step.name for step in select_shipped(steps, ["instructions"])], ["instructions/dist"])
        self.assertRaises(LookupError, select_shipped, steps, ["sim"])

    def test_rust_target_fails_if_one_executable_fails_or_none_was_built(self):
        def status(name, *artifacts):
            messages = (
                json.dumps({"executable": program, "target": {"kind": [kind], "name": "a"}, "manifest_path": "/x"})
                for kind, program in artifacts
            )
            with contextlib.redirect_stdout(io.StringIO()):
                return rust_tests.run("\n".join(messages), name, [])

        self.assertEqual(status("lib", ("lib", "true"), ("lib", None), ("test", "false")), 0)
        self.assertEqual(status("lib", ("lib", "false"), ("lib", "true")), 1)
        self.assertEqual(status("a", ("lib", "false"), ("test", "true")), 0)
        self.assertEqual(status("b", ("test", "true")), 1)
