"""The figures in the JSON of runs, their targets, and the tables that show them."""

import math
from dataclasses import dataclass
from statistics import median

from .yardsticks import BASELINE

# As in `bench`.
IDLE_SHARE_MIN = 0.15
STEADY_RATE_MAX = 1.05
CPU, P50, P99, RATE = "CPU µs/record", "end-to-end p50 µs", "end-to-end p99 µs", "records/s"
COMMITS, COMMIT_P99, CONSUMED = "commits/s", "commit p99 µs", "consumed/s"
PRODUCE_P99, FIRST_P99 = "produce p99 µs", "p99 of the first seconds µs"
TYPICAL_P99 = "p99 of a typical second µs"
DRAINED, HIGHEST = "drained MB/s", "highest records/s"
WRITES, CALLS = "writes/record", "system calls/record"
IDLE = "idle share"
# The columns of the tables, as paths in the JSON of a run.
FIGURES = {
    RATE: "produced.records_per_second",
    "values MB/s": "produced.bytes_per_second",
    "batches MB/s": "produced.batch_bytes_per_second",
    HIGHEST: "max_rate",
    CONSUMED: "consumed.records_per_second",
    "produce p50 µs": "latency_us.produce.p50",
    PRODUCE_P99: "latency_us.produce.p99",
    P50: "latency_us.end_to_end.p50",
    P99: "latency_us.end_to_end.p99",
    FIRST_P99: "first_seconds_p99_us",
    TYPICAL_P99: "typical_second_p99_us",
    "p99 of the worst second µs": "worst_second.end_to_end.p99_us",
    DRAINED: "drained_bytes_per_second",
    "disk writes MB/s": "disk.written_bytes_per_second",
    "disk reads MB/s": "disk.read_bytes_per_second",
    COMMITS: "transactions_per_second",
    COMMIT_P99: "latency_us.commit.p99",
    CPU: "broker_cpu.us_per_record",
    WRITES: "per_record.writes",
    "write(2) and writev(2)/record": "per_record.stream_writes",
    CALLS: "per_record.system_calls",
    "ring operations/record": "per_record.ring_operations",
    "broker cores": "broker_cpu.cores",
    "generator cores": "generator.cores",
    IDLE: "idle_share",
}
# The runs of one row, by case and system.
Results = dict[tuple[str, str], list[dict]]


def values(runs: list[dict], column: str) -> list[float]:
    """Of the runs that have this figure."""
    for key in FIGURES[column].split("."):
        runs = [run[key] for run in runs if run.get(key) is not None]
    return [value / (1e6 if column.endswith("MB/s") else 1) for value in runs]


def figure(runs: list[dict], column: str) -> float | None:
    return median(found) if (found := values(runs, column)) else None


def cell(value: str | float | None) -> str:
    if value is None or isinstance(value, str):
        return value or ""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def summary(found: list[float]) -> str:
    """The median and the range."""
    if not found:
        return ""
    return cell(median(found)) + (f" ({cell(min(found))}-{cell(max(found))})" if len(found) > 1 else "")


def saturated(runs: list[dict]) -> int:
    """The number of runs that left the machine no idle time."""
    return sum(share < IDLE_SHARE_MIN for share in values(runs, IDLE))


def is_steady(run: dict) -> bool:
    """Whether a run neither fell behind nor caught up with its warm-up. Either makes larger batches."""
    return run["kept_up"] and figure([run], RATE) <= STEADY_RATE_MAX * (run.get("target_rate") or math.inf)


def print_table(header: list[str], rows: list[list]) -> None:
    for row in header, ["---"] * len(header), *rows:
        print(f"| {' | '.join(map(cell, row))} |")
    print(flush=True)


@dataclass(frozen=True)
class Target:
    """Upper limits for a figure of a row, or for its ratio to another. `of` and `to` are a case and a system, in which
    {} stands for the system of the table's column."""

    title: str
    row: str
    column: str
    of: tuple[str, str]
    to: tuple[str, str] | None
    required: float | None
    goal: float

    def runs(self, results: Results, system: str) -> list[list[dict]]:
        return [results.get((case, name.format(system)), []) for case, name in filter(None, (self.of, self.to))]

    def value(self, results: Results, system: str) -> float | None:
        figures = [figure(runs, self.column) for runs in self.runs(results, system)]
        if None in figures:
            return None
        return figures[0] / figures[1] if self.to else figures[0]

    def p50(self, results: Results, system: str) -> float | None:
        return figure(self.runs(results, system)[0], P50)

    def verdict(self, results: Results) -> str:
        value = self.value(results, "Millstream")
        if value is None:
            return "not measured"
        if not all(is_steady(run) for runs in self.runs(results, "Millstream") for run in runs):
            return "NOT COMPARABLE: a run did not hold the rate"
        if value <= self.goal:
            verdict = "goal met"
        elif self.required is None:
            verdict = "goal missed"
        else:
            verdict = "required met" if value <= self.required else "REQUIRED MISSED"
        if (baseline := self.p50(results, BASELINE)) and (ratio := self.p50(results, "Millstream") / baseline) > 1:
            verdict += f"; p50 {ratio - 1:.1%} above {BASELINE}'s"
        return verdict
