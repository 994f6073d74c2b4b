"""run [--rounds N] [--seed N] [--first N] [--kinds KIND,...] [--keep]: incidents in a cluster with every feature on.

Three combined nodes with the journal, the balancer, two log directories and two shards tier to MinIO, under a light
load of transactions, compaction, a share group and a consumer group. In each round a file of one node is damaged
(damage.py), or the operator runs a procedure of the manual (procedures.py). Then that node leads, and the rule of
oracle.py must hold. No node may end or panic, except that a damaged one may refuse to start with a remedy that works,
and `cluster health` must become clean again.

The kinds take turns in a random order. A seed repeats the incidents, but not their timing, nor therefore the files.
A failed run keeps its directory. MILLSTREAM is the binary (default target/dist/millstream); CACHE has MinIO and the
Python client.
"""

import argparse
import faulthandler
import os
import shutil
import signal
import tempfile
import time
import traceback
from contextlib import closing
from pathlib import Path
from random import Random

from tests.harness import Failed, say
from .damage import FILE_KINDS, damage
from .deployment import Deployment
from .load import Load
from .procedures import PROCEDURES
from .rounds import Run

KINDS = [*FILE_KINDS, *PROCEDURES]
# Every round reads all records again, so a new cluster bounds the cost.
ROUNDS_PER_CLUSTER = 10


def parse_kinds(text: str) -> list[str]:
    names = text.split(",")
    if unknown := {it.removeprefix("-") for it in names} - set(KINDS):
        raise argparse.ArgumentTypeError(f"unknown kinds: {', '.join(unknown)}")
    return [it for it in names if it in KINDS] or [it for it in KINDS if f"-{it}" not in names]


def kind_of(seed: int, kinds: list[str], number: int) -> str:
    cycle, position = divmod(number - 1, len(kinds))
    return Random(f"{seed}/cycle {cycle}").sample(kinds, len(kinds))[position]


def play(directory: Path, seed: int, kinds: list[str], numbers: range) -> None:
    with closing(Deployment(directory)) as deployment:
        deployment.set_up()
        with closing(Load(deployment.cluster, directory)) as load:
            run = Run(deployment, load)
            run.warm_up()
            for number in numbers:
                kind, random, began = kind_of(seed, kinds, number), Random(f"{seed}/{number}"), time.monotonic()
                say(f"round {number} at {time.strftime('%T', time.gmtime())}: {kind}")
                run.oracle.commit_idle_group()
                if kind in PROCEDURES:
                    run.verify(PROCEDURES[kind](run, random.choice(deployment.nodes), random))
                else:
                    damage(run, kind, random)
                say(f"  {len(run.oracle.owed())} records are served after {time.monotonic() - began:.1f} s")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=len(KINDS))
    parser.add_argument("--seed", type=int, default=Random().randrange(1 << 31))
    parser.add_argument("--first", type=int, default=1, help="the number of the first round")
    parser.add_argument("--kinds", type=parse_kinds, default=KINDS, help=f"KIND or -KIND of {', '.join(KINDS)}")
    parser.add_argument("--keep", action="store_true", help="keep the directory of a run that passes")
    options = parser.parse_args()
    faulthandler.enable()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    work = Path(tempfile.mkdtemp(prefix="millstream-everything-"))
    say(f"seed {options.seed}, in {work}")
    end = options.first + options.rounds
    for first in range(options.first, end, ROUNDS_PER_CLUSTER):
        directory = work / f"from-{first}"
        try:
            play(directory, options.seed, options.kinds, range(first, min(first + ROUNDS_PER_CLUSTER, end)))
        except (Exception, KeyboardInterrupt) as error:
            say(f"FAILED: {error if isinstance(error, Failed) else traceback.format_exc()}")
            say(f"The logs and disks are in {directory}. To replay, add --seed {options.seed} --first {first}")
            return 1
        if not options.keep:
            shutil.rmtree(directory)
    if not options.keep:
        work.rmdir()
    say(f"{options.rounds} rounds passed in {sum(os.times()[:4]):.0f} CPU seconds")
    return 0


if __name__ == "__main__":
    # The clients' destructors would wait for brokers that have ended.
    os._exit(main())
