"""The latency of one steady producer and consumer beside noisy neighbours, on Millstream and on a warmed Apache Kafka.

The producer sends records of 1 KiB to one partition at a fixed rate, with acks=all. `records` is the time from when a
record was due until the consumer has it, so a stall counts for every record that it delays. `logins` is the time that
these clients take to connect and log in, and `burst` that from when a large batch was due until its acknowledgement.
All include the clients' own time in Python, which narrows the ratios.

Each broker is one combined node that runs all scenes in turn, with its log on a pipe and a limit of 2,048 open files.
Millstream has one shard. The exit status is 1 if a scene cannot show its disturbance, if a request to Millstream fails,
or if one of its p99s is not below Kafka's. The goal of at most twice the p99 alone is only reported.

MILLSTREAM is the binary (default target/dist/millstream). `tests/clients/setup.sh java` installs Apache Kafka. Data
lies below TMPDIR, which needs 8 GB on a block device.

Scenes:
"""

import argparse
import resource
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from tests.harness import MILLSTREAM, Failed, run_main, say
from .neighbourhood.client import FAILURES
from .neighbourhood.scenes import LEAKS_MAX, SCENES, SECONDS_MIN, warm
from .neighbourhood.server import serving
from .neighbourhood.stage import RECORDS, Measurement, Stage
from .results import cell, print_table
from .yardsticks import KAFKA

OWN = "Millstream"
# By their names in --brokers.
BROKERS = {"millstream": OWN, "kafka": KAFKA}
# Millstream compiles nothing, and only has to start its threads and fill its buffer pools.
OWN_WARM_SECONDS = 2
GOAL_RATIO = 2


@dataclass
class Report:
    # By scene, operation and broker.
    measurements: dict[tuple[str, str, str], Measurement] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    # Why a scene proves nothing, or its broker has not survived it.
    errors: list[str] = field(default_factory=list)

    def p99(self, scene: str, operation: str, broker: str) -> float | None:
        measurement = self.measurements.get((scene, operation, broker))
        return measurement.histogram.percentile(99) if measurement else None

    def ratio_to_alone(self, scene: str, operation: str, broker: str) -> float | None:
        alone = self.p99(SCENES[scene].baseline, operation, broker)
        return self.p99(scene, operation, broker) / alone if alone else None

    def misses(self, scene: str, operation: str) -> list[str]:
        """The requirements that Millstream does not meet."""
        own, kafka = (self.p99(scene, operation, broker) for broker in (OWN, KAFKA))
        found = ["failed requests"] if self.measurements[scene, operation, OWN].failures else []
        if kafka is not None and own >= kafka:
            found.append(f"a p99 of {cell(own)} ms, where Kafka has {cell(kafka)}")
        return found

    def verdict(self, scene: str, operation: str) -> str:
        if self.misses(scene, operation):
            return "REQUIRED MISSED"
        verdicts = ["required met" if (scene, operation, KAFKA) in self.measurements else "not compared"]
        if SCENES[scene].baseline != scene and (ratio := self.ratio_to_alone(scene, operation, OWN)):
            verdicts.append("goal met" if ratio <= GOAL_RATIO else "goal missed")
        return ", ".join(verdicts)

    def show(self) -> bool:
        """Prints it, and returns whether the run has passed."""
        rows, problems = [], list(self.errors)
        for key in sorted(self.measurements, key=lambda it: (list(SCENES).index(it[0]), it[1] != RECORDS, it[1])):
            (scene, operation, broker), measurement = key, self.measurements[key]
            rows.append([*key, f"{len(measurement.failures):,}", *map(measurement.histogram.percentile, (50, 99, 100)),
                         self.ratio_to_alone(*key), self.verdict(scene, operation) if broker == OWN else ""])
            if broker == OWN:
                problems += [f"{scene}, {operation}: {OWN} has {it}" for it in self.misses(scene, operation)]
        print_table(["scene", "of", "broker", "failed requests", "p50 ms", "p99 ms", "max ms", "p99 / alone", "result"],
                    rows)
        print(*(f"- {it}" for it in self.notes), *(f"FAILED: {it}" for it in problems), sep="\n")
        return not problems


def run_scenes(broker: str, options: argparse.Namespace, report: Report) -> None:
    say(f"starting {broker}")
    with serving(broker, dict(options.set)) as server:
        seconds = options.warm if broker == KAFKA else min(options.warm, OWN_WARM_SECONDS)
        say(f"warming {broker} for {seconds:g} s")
        warm(Stage(server, seconds, options.rate, options.scale))
        for scene in options.scenes:
            stage, began = Stage(server, options.seconds, options.rate, options.scale), time.monotonic()
            title = f"{scene}, {broker}"
            try:
                evidence = SCENES[scene].run(stage)
                if SCENES[scene].baseline != scene:
                    report.notes.append(f"{title}: {evidence}; the neighbours took {stage.neighbour_cores:.2f} cores")
            except FAILURES as error:
                report.errors.append(f"{title}: {error}")
            for operation, measurement in stage.measurements.items():
                report.measurements[scene, operation, broker] = measurement
                failures = Counter(measurement.failures).most_common()
                report.notes += [f"{title}, {operation}: {count} x {failure}" for failure, count in failures]
            say(f"{title} took {time.monotonic() - began:.0f} s")
            if server.is_running():
                continue
            # Kafka's exit is a result, unless it leaves further scenes without a comparison.
            if broker == OWN or scene != options.scenes[-1]:
                raise Failed(f"the broker has exited in {scene}")
            report.notes.append(f"{title}: the broker has exited")


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(known):
            raise argparse.ArgumentTypeError(f"unknown: {', '.join(sorted(unknown))}")
        return [name for name in known if name in text.split(",")]

    return names


def key_value(text: str) -> tuple[str, str]:
    key, value = text.split("=", 1)
    return key, value


def parse_options() -> argparse.Namespace:
    scenes = "".join(f"  {name:<17}{scene.run.__doc__}\n" for name, scene in SCENES.items())
    parser = argparse.ArgumentParser(description=__doc__ + scenes, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scenes", type=some_of(SCENES), default=list(SCENES), metavar="NAME,...",
                        help="each brings the scene without neighbours that it is compared with (all)")
    parser.add_argument("--brokers", type=some_of(BROKERS), default=",".join(BROKERS), metavar="NAME,...",
                        help="(%(default)s)")
    parser.add_argument("--seconds", type=float, default=8, help="length of each measurement (%(default)s)")
    parser.add_argument("--warm", type=float, default=60, help="seconds of load on a new Kafka (%(default)s)")
    parser.add_argument("--rate", type=float, default=1000, help="the steady producer's records/s (%(default)s)")
    parser.add_argument("--scale", type=float, default=1,
                        help="shrinks the neighbours, except for blocked-log and connection-leak (%(default)s)")
    parser.add_argument("--set", type=key_value, action="append", default=[], metavar="KEY=VALUE",
                        help="a property of Millstream")
    options = parser.parse_args()
    wanted = {*options.scenes, *(SCENES[name].baseline for name in options.scenes)}
    options.scenes = [name for name in SCENES if name in wanted]
    if options.seconds < SECONDS_MIN:
        parser.error(f"--seconds must be at least {SECONDS_MIN:g}")
    if min(options.warm, options.rate) <= 0 or not 0 < options.scale <= 1:
        parser.error("--warm, --rate and --scale must be above 0, and --scale at most 1")
    if not MILLSTREAM.exists():
        parser.error(f"{MILLSTREAM} does not exist; run `cargo build --profile dist` or set MILLSTREAM")
    return options


def main() -> int:
    options, report = parse_options(), Report()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    if "connection-leak" in options.scenes and open_files <= LEAKS_MAX + 100:
        sys.exit(f"connection-leak needs a hard limit of more than {LEAKS_MAX + 100} open files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))
    for broker in map(BROKERS.get, options.brokers):
        try:
            run_scenes(broker, options, report)
        except FAILURES as error:
            report.errors.append(f"{broker}: {error}")
    scale = f", with neighbours at a scale of {options.scale:g}" * (options.scale != 1)
    print(f"Scenes of {options.seconds:g} s at {options.rate:,g} records/s{scale}.\n")
    return int(not report.show())


if __name__ == "__main__":
    run_main(main)
