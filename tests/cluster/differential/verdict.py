"""The results of the scenes, the rule that compares them, and their table and file."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

KAFKA, MILLSTREAM = "kafka", "millstream"
# Timing decides how many records a failover costs and which TCP retransmission ends an outage, so Millstream's figures
# may exceed Kafka's by this factor. Where Kafka loses nothing, it allows no loss.
FACTOR = 1.5
# For an election, a client's metadata refresh and a busy machine.
MARGIN_SECONDS = 3.0


@dataclass(frozen=True)
class Result:
    acknowledged: int = 0
    # Acknowledged records that a consumer does not get afterwards.
    lost: int = 0
    # The longest time for which a producer waited without an acknowledgement. None if it never resumed.
    wait_seconds: float | None = None
    # Why the scene could not be played to its end.
    error: str | None = None


# By broker, then by scene.
Results = dict[str, dict[str, Result]]


def violations(ours: Result | None, kafka: Result | None) -> list[str]:
    """Without Kafka's result, Millstream must lose nothing and resume, however late."""
    if errors := [f"{name}: {it.error}" for name, it in ((KAFKA, kafka), (MILLSTREAM, ours)) if it and it.error]:
        return errors
    if ours is None:
        return []
    found = []
    if ours.lost > (FACTOR * kafka.lost if kafka else 0):
        found.append("loses records")
    if kafka and kafka.wait_seconds is None:
        return found
    if ours.wait_seconds is None:
        found.append("stops a producer")
    elif kafka and ours.wait_seconds > FACTOR * kafka.wait_seconds + MARGIN_SECONDS:
        found.append("is unavailable for longer")
    return found


def violations_by_scene(names: list[str], results: Results) -> dict[str, list[str]]:
    ours, kafka = results.get(MILLSTREAM, {}), results.get(KAFKA, {})
    return {name: violations(ours.get(name), kafka.get(name)) for name in names}


def cells(result: Result) -> list[str]:
    if result.error:
        return ["-", "-"]
    wait = "forever" if result.wait_seconds is None else f"{result.wait_seconds:.1f} s"
    return [f"{result.lost} of {result.acknowledged}", wait]


def table(names: list[str], results: Results) -> str:
    brokers = sorted(results)
    rows = [["Scene", *(title for it in brokers for title in (f"{it.title()}: lost", "wait")), "Verdict"]]
    for name, found in violations_by_scene(names, results).items():
        rows.append([name, *(cell for it in brokers for cell in cells(results[it][name])), "; ".join(found) or "ok"])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join(
        "  ".join([name.ljust(widths[0]), *map(str.rjust, figures, widths[1:-1], strict=True), verdict])
        for name, *figures, verdict in rows
    )


def save(path: Path, results: Results) -> None:
    path.write_text(json.dumps(results, default=asdict, indent=1, sort_keys=True) + "\n")


def load(path: Path) -> Results:
    saved = json.loads(path.read_text())
    return {broker: {name: Result(**it) for name, it in scenes.items()} for broker, scenes in saved.items()}
