"""run [SCENE...]: plays the same disturbances and mistakes on Apache Kafka and on Millstream, and compares the damage.

A scene has its own topic on three combined nodes, and a producer that writes throughout. It yields the acknowledged
records that a consumer does not get afterwards, and the longest wait for an acknowledgement. Millstream passes if

  - it loses no record where Kafka loses none, and otherwise at most 1.5 times as many;
  - its longest wait is at most 1.5 times Kafka's plus 3 s.

Without Kafka's results it must lose nothing, and every producer must resume. Scene names may have wildcards.

    tests/cluster/differential/run --broker kafka --save kafka.json
    tests/cluster/differential/run --compare kafka.json 'outage/*' undo/retention-ms

It needs root and what tests/clients/setup.sh java python nftables installs.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path

from tests.harness import Failed, network, say
from . import disturbances, mistakes, verdict
from .play import Scene, play_scene
from .stage import Stage
from .verdict import KAFKA, MILLSTREAM, Result

SCENES = [*disturbances.scenes(), *mistakes.scenes()]
# Scenes that cost little CPU time, and whose faults end many seconds before any timeout.
SHORT = """outage/leader-2.5s-acks-1 outage/at-first-acks-1 outage/follower-then-leader slow/large-batch-acks-1
    undo/retention-ms undo/reassignment-reversed client/topic-recreated client/wrong-offsets""".split()


def play_all(net: network.Network, broker: str, scenes: list[Scene], jobs: int, work: Path) -> dict[str, Result]:
    """Each job has a cluster, which it replaces only after a scene that could not be finished."""
    results: dict[str, Result] = {}
    remaining: Iterator[Scene] = iter(scenes)

    def job() -> None:
        scene = next(remaining, None)
        while scene:
            try:
                stage = Stage(net, broker, Path(tempfile.mkdtemp(prefix=f"{broker}-", dir=work)))
                with stage.cluster:
                    stage.start()
                    while scene:
                        began = time.strftime("%T", time.gmtime())
                        results[scene.name] = result = play_scene(stage, scene)
                        lost, waited = verdict.cells(result)
                        say(f"{began} {stage.directory.name} {scene.name}: lost {lost}, waited {waited}")
                        scene = next(remaining, None)
            except Exception as error:
                say(f"{broker} {scene.name}: {error if isinstance(error, Failed) else traceback.format_exc()}")
                results[scene.name] = Result(error=(str(error) or repr(error)).splitlines()[0])
                scene = next(remaining, None)

    threads = [threading.Thread(target=job, daemon=True) for _ in range(jobs)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return results


def argument_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("scenes", nargs="*", metavar="SCENE")
    option("--short", action="store_true", help="add the scenes that CI plays")
    option("--list", action="store_true", help="print the names of the scenes")
    option("--broker", choices=[KAFKA, MILLSTREAM], help="play on this one only")
    option("--save", type=Path, metavar="FILE", help="write the results as JSON")
    option("--compare", type=Path, metavar="FILE", action="append", default=[],
           help="take a broker's results from a saved file instead of playing it, unless --broker names it")
    option("--jobs", type=int, default=3, help="clusters that run side by side (default 3)")
    option("--keep", action="store_true", help="keep the nodes' logs and data")
    return parser


def main() -> int:
    parser = argument_parser()
    options = parser.parse_args()
    patterns = [*options.scenes, *(SHORT if options.short else [])] or ["*"]
    if unknown := [pattern for pattern in patterns if not any(fnmatch(it.name, pattern) for it in SCENES)]:
        parser.error(f"no scene matches {', '.join(unknown)}; see --list")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    scenes = [it for it in SCENES if any(fnmatch(it.name, pattern) for pattern in patterns)]
    names = [it.name for it in scenes]
    if options.list:
        print(*names, sep="\n")
        return 0
    results: verdict.Results = {}
    for path in options.compare:
        try:
            for broker, saved in verdict.load(path).items():
                results.setdefault(broker, {}).update(saved)
        except (OSError, ValueError, TypeError, AttributeError) as error:
            parser.error(f"cannot read results from {path}: {error}")
    brokers = [options.broker] if options.broker else [it for it in (KAFKA, MILLSTREAM) if it not in results]
    for broker in results.keys() - brokers:
        if missing := [it for it in names if it not in results[broker]]:
            parser.error(f"the saved results of {broker} lack {', '.join(missing)}")

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    net, work = network.Network(), Path(tempfile.mkdtemp(prefix="millstream-differential-"))
    try:
        for broker in brokers:
            results.setdefault(broker, {}).update(play_all(net, broker, scenes, options.jobs, work))
            if options.save:
                verdict.save(options.save, results)
    finally:
        if options.keep:
            say(f"The logs and data are in {work}")
        else:
            shutil.rmtree(work, ignore_errors=True)
    print(verdict.table(names, results))
    failed = [name for name, found in verdict.violations_by_scene(names, results).items() if found]
    if failed:
        print(f"FAILED: {' '.join(failed)}")
    print(f"{len(names) - len(failed)} of {len(names)} scenes passed in {sum(os.times()[:4]):.0f} CPU seconds")
    return int(bool(failed))


if __name__ == "__main__":
    network.inside()
    sys.exit(main())
