"""Assertions, waiting for conditions, and reporting a suite's outcome."""

import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn


class Failed(Exception):
    """The system under test does not do what is expected of it."""


class Missing(Exception):
    """The machine lacks something that the suite needs."""


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def expect(what: str, is_so: object) -> None:
    if not is_so:
        raise Failed(f"not so: {what}")


def expect_equal(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise Failed(f"{what}: expected {expected!r:.2000}, got {actual!r:.2000}")


def require(program: str) -> None:
    if shutil.which(program) is None:
        raise Missing(f"{program} is not installed")


def wait(what: str, is_so: Callable[[], object], seconds: float = 60, pause: float = 0.05) -> float:
    """Polls until the condition holds, and returns the seconds that this took."""
    began = time.monotonic()
    while not is_so():
        if time.monotonic() - began > seconds:
            raise Failed(f"{what}: not within {seconds} s")
        time.sleep(pause)
    return time.monotonic() - began


@contextmanager
def work_directory(name: str, keep: bool = False, keep_on_failure: bool = False) -> Iterator[Path]:
    work = Path(tempfile.mkdtemp(prefix=f"millstream-{name}-"))
    try:
        yield work
    except BaseException:
        keep = keep or keep_on_failure
        raise
    finally:
        if keep:
            say(f"kept: {work}")
        else:
            shutil.rmtree(work)


def run_main(main: Callable[[], int | None]) -> NoReturn:
    """Exits with the status that `main` returns. A failed check is reported without a traceback."""
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
    except Failed as failure:
        sys.exit(f"FAILED: {failure}")


def prove(name: str, proof: Callable[[], str]) -> None:
    """Prints PASS with what the proof returns, or exits with FAIL and status 1, or with SKIPPED and status 3."""
    try:
        print(f"PASS {name}: {proof()}", flush=True)
    except Failed as why:
        print(f"FAIL {name}: {why}", flush=True)
        sys.exit(1)
    except Missing as why:
        print(f"SKIPPED {name}: {why}", flush=True)
        sys.exit(3)
