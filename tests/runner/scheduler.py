"""Runs steps concurrently, as far as their dependencies and their shares of the machine allow."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, IntEnum
from pathlib import Path

# Exit statuses with which a step says that it could not run.
MISSING_TOOLCHAIN = 3
UNSUPPORTED_MACHINE = 4

# The shares of all running steps add up to at most this.
CAPACITY = 12
# Below every nice value: the step runs under SCHED_IDLE, and yields to any other at once.
IDLE = 20


class Level(IntEnum):
    DEFAULT = 0
    CI = 1
    FULL = 2
    # Builds and installations, which run only if a selected step needs them.
    ON_DEMAND = 3


@dataclass(frozen=True)
class Step:
    name: str
    command: str
    level: Level = Level.DEFAULT
    # Steps that must have passed.
    needs: tuple[str, ...] = ()
    # A step with timeouts of its own reserves a share of CAPACITY. One that only computes reserves none and runs
    # with `nice`, so it takes the processor time that the others leave.
    share: int = 0
    nice: int = 0
    # It measures latency, so not even a build may run beside it.
    exclusive: bool = False
    # A resource such as one of cargo's output directories has one writer or any number of readers.
    writes: str | None = None
    reads: str | None = None
    # The binary under test, which the command finds in MILLSTREAM.
    binary: str | None = None
    # `tests/run --shipped` repeats it on the `dist` build.
    shipped: bool = False
    # Together, these steps run each test of plain `cargo test` once.
    in_cargo_test: bool = False

    @property
    def section(self) -> str:
        return self.name.partition("/")[0]

    def conflicts_with(self, other: Step) -> bool:
        return (
            self.exclusive
            or other.exclusive
            or (self.writes is not None and self.writes in (other.writes, other.reads))
            or (self.reads is not None and self.reads == other.writes)
        )


class Outcome(Enum):
    PASSED = "ok"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"


@dataclass(frozen=True)
class Result:
    name: str
    outcome: Outcome
    detail: str = ""
    wall_seconds: float = 0
    cpu_seconds: float = 0
    # By time.monotonic().
    started: float = 0


@dataclass(frozen=True)
class Job:
    step: Step
    process: subprocess.Popen
    log: Path
    started: float


def log_of(logs: Path, step_name: str) -> Path:
    return logs / f"{step_name.replace('/', '-')}.log"


def startable(ready: list[Step], running: list[Step]) -> list[Step]:
    """The steps to start now. Shares are granted in order: a step passes a larger one only in the room it leaves."""
    chosen: list[Step] = []
    free = CAPACITY - sum(step.share for step in running)
    for step in ready:
        if any(step.conflicts_with(other) for other in running + chosen):
            continue
        if step.share <= free:
            chosen.append(step)
            free -= step.share
        else:
            smaller = sum(other.share for other in running + chosen if other.share < step.share)
            free = max(0, min(free, CAPACITY - step.share - smaller))
    return chosen


class Scheduler:
    def __init__(self, logs: Path, toolchains_required: bool, timeout_seconds: float = 0):
        """`timeout_seconds` limits each step that holds a share; 0 means no limit."""
        self.logs = logs
        self.skip_statuses = {UNSUPPORTED_MACHINE} if toolchains_required else {UNSUPPORTED_MACHINE, MISSING_TOOLCHAIN}
        self.timeout_seconds = timeout_seconds
        self.jobs: dict[int, Job] = {}
        self.outcomes: dict[str, Outcome] = {}

    def run(self, steps: list[Step]) -> Iterator[Result]:
        """Yields one result for each step, as the steps end."""
        pending = list(steps)
        while pending or self.jobs:
            result = self.drop_blocked(pending)
            if result is None:
                ready = [step for step in pending if all(name in self.outcomes for name in step.needs)]
                for step in startable(ready, [job.step for job in self.jobs.values()]):
                    pending.remove(step)
                    self.start(step)
                result = self.wait()
            self.outcomes[result.name] = result.outcome
            yield result

    def drop_blocked(self, pending: list[Step]) -> Result | None:
        """Removes one step whose dependency failed or was skipped. The step inherits that outcome."""
        for step in pending:
            for name in step.needs:
                if self.outcomes.get(name) in (Outcome.FAILED, Outcome.SKIPPED):
                    pending.remove(step)
                    return Result(step.name, self.outcomes[name], f"needs {name}")
        return None

    def start(self, step: Step) -> None:
        log = log_of(self.logs, step.name)
        limit = self.timeout_seconds if step.share else 0
        # `timeout` gives the step a process group and forwards signals to all of it. The step stays in this
        # session, because Linux compares nice values only within one.
        priority = ["chrt", "--idle", "0"] if step.nice == IDLE else ["nice", "-n", str(step.nice)]
        wrapper = ["timeout", "--verbose", "--kill-after=10", str(limit), *priority]
        variables = os.environ | ({"MILLSTREAM": step.binary} if step.binary else {})
        with log.open("wb") as output:
            command = [*wrapper, "bash", "-c", step.command]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=variables)
        self.jobs[process.pid] = Job(step, process, log, time.monotonic())

    def wait(self) -> Result:
        pid = None
        while pid not in self.jobs:
            pid, wait_status, usage = os.wait4(-1, 0)
        job = self.jobs.pop(pid)
        status = job.process.returncode = os.waitstatus_to_exitcode(wait_status)
        times = time.monotonic() - job.started, usage.ru_utime + usage.ru_stime, job.started
        if status == 0:
            return Result(job.step.name, Outcome.PASSED, "", *times)
        lines = job.log.read_text(errors="replace").splitlines()
        if status in self.skip_statuses:
            return Result(job.step.name, Outcome.SKIPPED, "".join(lines[-1:]), *times)
        tail = "".join(f"\n    {line[:400]}" for line in lines[-40:])
        return Result(job.step.name, Outcome.FAILED, f"status {status}, the end of {job.log}:{tail}", *times)

    def stop(self) -> None:
        """Ends the steps that are still running, and their children."""
        for job in self.jobs.values():
            job.process.terminate()
        for pid, job in self.jobs.items():
            job.process.wait()
            with contextlib.suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)
