"""Runs generated everyday programs on three brokers of Millstream and three of Apache Kafka, and compares each result.

A program creates and grows topics, changes settings, produces, compacts, deletes records, consumes and makes mistakes.
generator.py says which of kafka-go, librdkafka, Java, franz-go and sarama runs each step. verdict.py has the rules.
"""

import argparse
import itertools
import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from tests.harness import MILLSTREAM, RELEASES, Cluster, Failed, expect, run_main, say, work_directory
from .drivers import Drivers, Result
from .generator import OBSERVER, Program, Step, generate
from .observer import Observer
from .verdict import Verdict, comparable, is_expected, judge

# In this release, kafka-go stops in compacted topics, and all topics of a request get the same leader.
FAULTY_RELEASE = "0.1.6"
# So many programs run before their topics are deleted.
ROUND = 20
SETTINGS = {
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.heartbeat.interval.ms": "1000",
    "group.consumer.min.heartbeat.interval.ms": "1000",
    "group.consumer.assignment.interval.ms": "0",
    "log.cleaner.backoff.ms": "500",
    "log.cleaner.dedupe.buffer.size": str(4 << 20),
    "log.initial.task.delay.ms": "0",
    "log.retention.ms": "-1",
    "log.segment.delete.delay.ms": "100",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.num.partitions": "3",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    # No leader may move, however busy the machine is.
    "broker.session.timeout.ms": "120000",
    "replica.lag.time.max.ms": "120000",
    "millstream.metrics.listener": "",
    "num.shards": "2",
}


@dataclass(frozen=True)
class Comparison:
    seed: int
    number: int
    step: Step
    ours: Result
    kafka: Result
    verdict: Verdict

    def __str__(self) -> str:
        lines = [f"seed {self.seed}, step {self.number}: {self.verdict.value}",
                 f"{self.step.library}: {self.step.request}"]
        values = {"Millstream": self.ours.value, "Kafka": self.kafka.value, "model": self.step.expected}
        if self.step.op in ("read", "consume"):
            pairs = zip(*(comparable(self.step, it).value for it in (self.ours, self.kafka)), strict=False)
            lines += [f"the first difference: {ours} != {kafka}" for ours, kafka in pairs if ours != kafka][:1]
            values = {name: " ".join(f"{it['partition']}:{it['offset']}" for it in records or [])
                      for name, records in values.items()}
        lines += [f"{name}: {value}" for name, value in values.items()]
        return "\n    ".join([*lines, f"errors: Millstream {self.ours.error!r}, Kafka {self.kafka.error!r}"])


def execute(program: Program, cluster: Cluster, drivers: Drivers) -> list[Result]:
    """The result of each step, up to the first failure on which later steps depend."""
    results, brokers = [], [it.address for it in cluster.brokers]
    with closing(Observer(cluster, drivers)) as observer:
        for step in program.steps:
            try:
                if step.library == OBSERVER:
                    arguments = dict(step.request)
                    results.append(Result(getattr(observer, arguments.pop("op"))(**arguments)))
                else:
                    results.append(drivers.run(step.library, brokers, step.request))
            except (Failed, OSError) as error:
                results.append(Result(error=str(error)))
            if step.op not in ("read", "consume", "offset", "committed") and not is_expected(step, results[-1]):
                break
    return results


def compare(programs: list[Program], ours: list[list[Result]], kafka: list[list[Result]]) -> Iterator[Comparison]:
    for program, *runs in zip(programs, ours, kafka, strict=True):
        for number, results in enumerate(zip(program.steps, *runs, strict=False)):
            yield Comparison(program.seed, number, *results, judge(*results))


def make_cluster(directory: Path, binary: Path | None) -> Cluster:
    """Without a binary, the brokers are Kafka's."""
    cluster = Cluster(directory, 0, ["millstream" if binary else "kafka"] * 3, **SETTINGS)
    for node in cluster.brokers:
        if binary:
            node.binary = binary
        else:
            # On a busy machine, Kafka's many threads would leave almost no CPU time to Millstream's two shards.
            node.before = ["nice", "-n", "5"]
    return cluster


def start(cluster: Cluster) -> None:
    cluster.start()
    cluster.wait_until_whole()


def run_round(programs: list[Program], cluster: Cluster, drivers: Drivers, jobs: int) -> list[list[Result]]:
    """Runs the programs concurrently. Deleting topics unbalances the leaders, so that waits until all have ended."""
    with ThreadPoolExecutor(jobs) as pool:
        results = list(pool.map(lambda it: execute(it, cluster, drivers), programs))
    for node in cluster.brokers:
        node.check_alive()
    with closing(Observer(cluster, drivers)) as observer:
        observer.delete([topic for it in programs for topic in it.topics])
    return results


def report(comparisons: list[Comparison]) -> None:
    for verdict, count in Counter(it.verdict for it in comparisons).most_common():
        say(f"{count:6} steps: {verdict.value}")
    expect("all results agree, or differ as the manual says", not any(it.verdict.is_failure for it in comparisons))


def expect_planted_faults(comparisons: list[Comparison]) -> None:
    failures = [it for it in comparisons if it.verdict.is_failure]
    stuck = [it for it in failures if it.step.library == "kafka-go" and it.step.reads_gaps and it.ours.error == "stuck"]
    piled = [it for it in failures if it.verdict == Verdict.UNEVEN and max(it.ours.value) == sum(it.ours.value)]
    for fault, found in ("kafka-go stops in a compacted topic", stuck), ("one broker leads all new topics", piled):
        expect(f"the programs find that {fault} in {FAULTY_RELEASE}", found)
        say(f"found in {FAULTY_RELEASE} by the seeds {sorted({it.seed for it in found})}: {fault}")


def run(programs: list[Program], jobs: int, planted: bool, work: Path) -> None:
    binaries = {"kafka": None, "millstream": MILLSTREAM} | ({"faulty": RELEASES[FAULTY_RELEASE]} if planted else {})
    ours: list[Comparison] = []
    faulty: list[Comparison] = []
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        clusters = {name: stack.enter_context(make_cluster(work / name, it)) for name, it in binaries.items()}
        started = pool.map(start, clusters.values())
        drivers = stack.enter_context(Drivers(work))
        list(started)
        for batch in map(list, itertools.batched(programs, ROUND, strict=False)):
            rounds = {name: pool.submit(run_round, batch, it, drivers, jobs) for name, it in clusters.items()}
            kafka = rounds["kafka"].result()
            if planted:
                faulty += compare(batch, rounds["faulty"].result(), kafka)
            for it in compare(batch, rounds["millstream"].result(), kafka):
                ours.append(it)
                if it.verdict.is_failure:
                    say(str(it))
            say(f"seeds {batch[0].seed} to {batch[-1].seed} have run")
    report(ours)
    if planted:
        expect_planted_faults(faulty)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=4, help="how many programs to run")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--jobs", type=int, default=6, help="how many programs run at once on each cluster")
    parser.add_argument("--planted", action="store_true",
                        help=f"also run the programs on {FAULTY_RELEASE}, where they must find two known faults")
    parser.add_argument("--show", action="store_true", help="print the programs instead of running them")
    parser.add_argument("--keep", action="store_true", help="keep the logs of the brokers and the drivers")
    options = parser.parse_args()
    programs = [generate(seed) for seed in range(options.first, options.first + options.seeds)]
    if options.show:
        for program in programs:
            for number, step in enumerate(program.steps):
                print(program.seed, number, step.library, json.dumps(step.request))
    else:
        with work_directory("programs", options.keep) as work:
            run(programs, options.jobs, options.planted, work)


if __name__ == "__main__":
    run_main(main)
