"""Runs Millstream's tests. The last line of the output is the tally.

Toolchains are installed in pinned versions into CACHE (default ~/.cache/millstream). Steps whose toolchain cannot be
installed are skipped; with CI=true they fail. MILLSTREAM names a binary for the suites, which then build none.
"""

import argparse
import contextlib
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from crates import CrateCache
from rust_tests import TARGET
from scheduler import Level, Outcome, Result, Scheduler, Step, log_of
from steps import KAFKA_SECTIONS, Provider, all_steps, plan, select, select_shipped

CACHE = Path(os.environ.get("CACHE") or Path.home() / ".cache/millstream").resolve()
# Every process of a run inherits this variable, by which leftovers are found.
RUN_VARIABLE = "MILLSTREAM_TEST_RUN"
# Go's clients are not debugged, and setup.sh vets them.
GO_VARIABLES = {"GOFLAGS": "-buildvcs=false -gcflags=all=-dwarf=false -ldflags=-w -vet=off", "CGO_CFLAGS": "-O0"}
STEP_TIMEOUT_SECONDS = 30 * 60
LOG_RETENTION_SECONDS = 7 * 24 * 3600
SLOWEST_SHOWN = 12
# How Rust, Python, Go and the shell suites name a failed test or its exception, also in the indented output of a nested
# suite, and how many such lines a step gets in the summary.
FAILURE_LINE = re.compile(r"panicked at|^error|^\s*(FAILED|--- FAIL|(FAIL|ERROR|[\w.]+(Error|Exception|_test\.go)):)")
FAILURE_LINES_SHOWN = 8
RUST_TALLY = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored", re.MULTILINE)


def argument_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("tests/run", description=__doc__)
    option = parser.add_argument
    option("--ci", dest="level", action="store_const", const=Level.CI, help="add the slow steps")
    option("--full", dest="level", action="store_const", const=Level.FULL, help="run every step in its long form")
    option("--shipped", action="store_true", help="test the dist build: clients, load, costs, hostile input, packages")
    option("--only", metavar="NAME,...", help="run these sections or steps, such as clients,cluster/faults")
    option("--against", choices=["millstream", "kafka"], help="kafka: check the suites themselves on Apache Kafka")
    option("--list", action="store_true", help="list the steps, each with the first run that includes it")
    parser.set_defaults(level=Level.DEFAULT, against="millstream")
    return parser


def create_log_directory() -> Path:
    parent = TARGET / "test-logs"
    logs = parent / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    logs.mkdir(parents=True)
    (logs / "latest").symlink_to(logs.name)
    (logs / "latest").replace(parent / "latest")
    for old in parent.iterdir():
        with contextlib.suppress(OSError):  # another run may be removing it
            if old.stat().st_mtime < time.time() - LOG_RETENTION_SECONDS:
                shutil.rmtree(old)
    return logs


def leftovers(scratch: Path) -> Iterator[str]:
    """Processes and work directories of this run."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended, or belongs to another user
            if f"{RUN_VARIABLE}={scratch}".encode() in (process / "environ").read_bytes().split(b"\0"):
                command = (process / "cmdline").read_text(errors="replace").replace("\0", " ")
                yield f"{process.name} {command[:200]}"
    yield from map(str, scratch.glob("millstream-*"))


def check_leftovers(scratch: Path) -> Result:
    # A broker that tests share is stopped after the last of them, and removing its data takes a while on a busy disk.
    deadline = time.monotonic() + 60
    while (found := list(leftovers(scratch))) and time.monotonic() < deadline:
        time.sleep(0.2)
    detail = "".join(f"\n    {line}" for line in found)
    return Result("nothing-left-behind", Outcome.FAILED if found else Outcome.PASSED, detail)


def timing(result: Result) -> str:
    return f"{result.name:30} {result.wall_seconds:5.0f} s wall {result.cpu_seconds:5.0f} s CPU"


def idle_seconds() -> float:
    """How long the processors of this run have had nothing to do since the machine started, in sum."""
    names = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = map(str.split, Path("/proc/stat").read_text().splitlines())
    return sum(int(row[4]) + int(row[5]) for row in rows if row[0] in names) / os.sysconf("SC_CLK_TCK")


def provider(on_dist: bool, against_kafka: bool = False) -> Provider:
    """Where the suites get their broker."""
    given, directory = os.environ.get("MILLSTREAM"), "dist" if on_dist or against_kafka else "debug"
    step = "setup/java" if against_kafka else None if given else f"build/{directory}"
    return Provider(step, os.path.abspath(given or TARGET / directory / "millstream"))


def execute(steps: list[Step], logs: Path, timeout_seconds: int) -> list[Result]:
    results = []

    def report(result: Result) -> None:
        results.append(result)
        print(f"{result.outcome.value:8} {timing(result)}  {result.detail}".rstrip(), flush=True)

    scheduler = Scheduler(logs, os.environ.get("CI") == "true", timeout_seconds)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        os.environ.update({"TMPDIR": scratch, RUN_VARIABLE: scratch})
        try:
            for result in scheduler.run(steps):
                report(result)
        finally:
            scheduler.stop()
        report(check_leftovers(Path(scratch)))
    return results


def read_log(log: Path) -> str:
    """A step that never started has no log."""
    return log.read_text(errors="replace") if log.exists() else ""


def failure_lines(log: Path) -> list[str]:
    """The first lines of a step's log that name a failure."""
    return [line[:200] for line in read_log(log).splitlines() if FAILURE_LINE.search(line)][:FAILURE_LINES_SHOWN]


def rust_tally(steps: Iterable[Step], logs: Path) -> str | None:
    """The sums of the tests that plain `cargo test` has too, if any have run."""
    texts = (read_log(log_of(logs, step.name)) for step in steps if step.in_cargo_test)
    tallies = [map(int, tally) for text in texts for tally in RUST_TALLY.findall(text)]
    if not tallies:
        return None
    passed, failed, ignored = map(sum, zip(*tallies, strict=True))
    return f"Rust tests: {passed} passed, {failed} failed, {ignored} ignored"


def summarize(
    results: list[Result], logs: Path, wall_seconds: float, idle: float = 0, steps: Iterable[Step] = ()
) -> int:
    """Prints the slowest steps, the failed tests and the tally, and returns the exit status."""
    total = Result("whole run", Outcome.PASSED, "", wall_seconds, sum(result.cpu_seconds for result in results))
    whole = f"{timing(total)} {idle:5.0f} s of idle processors"
    timed = sorted((result for result in results if result.started), key=lambda result: -result.wall_seconds)
    first = min((result.started for result in timed), default=0)
    lines = [f"{timing(result)}  from {result.started - first:4.0f} s" for result in timed]
    (logs / "times.txt").write_text("\n".join([*lines, whole, ""]))
    print("\nslowest steps:", *lines[:SLOWEST_SHOWN], whole, sep="\n         ")
    passed, failed, skipped = ([result.name for result in results if result.outcome is kind] for kind in Outcome)
    for name in failed:
        for line in failure_lines(log_of(logs, name)):
            print(f"{name}: {line}")
    if failed:
        print(f"failed: {','.join(failed)}")
    if tally := rust_tally(steps, logs):
        print(tally)
    print(f"{len(passed)} passed, {len(failed)} failed, {len(skipped)} skipped")
    return 1 if failed else 0


def main() -> int:
    started, idle_before = time.monotonic(), idle_seconds()
    parser = argument_parser()
    options = parser.parse_args()
    against_kafka = options.against == "kafka"
    level = max(options.level, Level.CI) if against_kafka or options.shipped else options.level
    steps = all_steps(level, against_kafka)
    if options.list:
        for step in sorted(steps, key=lambda step: step.name):
            first = ["default", "--ci", "--full", "when needed"][step.level]
            print(f"{step.name:36}{first}{', --shipped' if step.shipped else ''}")
        return 0
    names = options.only.split(",") if options.only else []
    try:
        selected = select_shipped(steps, names) if options.shipped else select(steps, level, names)
    except LookupError as error:
        parser.error(str(error))
    if against_kafka and not options.only:
        selected = {step for step in selected if step.section in KAFKA_SECTIONS}
    highest = max([level, *(step.level for step in selected if step.level != Level.ON_DEMAND)])
    is_full = (level if options.shipped else highest) == Level.FULL

    steps = plan(steps, selected, provider(is_full or options.shipped, against_kafka))
    os.environ.update(GO_VARIABLES, KIND=options.against, CACHE=str(CACHE), CARGO_TERM_COLOR="never")
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda received, _: sys.exit(128 + received))

    logs = create_log_directory()
    print(f"logs: {logs}", flush=True)
    crates = CrateCache(CACHE, Path("Cargo.lock"))
    profiles = {TARGET / step.writes for step in steps if step.writes in ("debug", "dist")}
    for directory in profiles:
        crates.restore(directory)
    results = execute(steps, logs, 0 if is_full else STEP_TIMEOUT_SECONDS)
    try:
        for directory in profiles:
            # Only CI starts from fresh clones, and it builds without incremental state.
            crates.save(directory, with_workspace=os.environ.get("CARGO_INCREMENTAL") == "0")
    except OSError as error:
        print(f"failed to cache the compiled crates: {error}")
    return summarize(results, logs, time.monotonic() - started, idle_seconds() - idle_before, steps)


if __name__ == "__main__":
    sys.exit(main())
