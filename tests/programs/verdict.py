"""Compares the results of a step on Millstream and on Apache Kafka."""

from enum import Enum

from .drivers import Result
from .generator import MAX_TIMESTAMP, Step
from .model import FIRST_TIMESTAMP


class Verdict(Enum):
    SAME = "the same result"
    DIFFERENT = "a different result"
    # Equal results prove nothing if the step has not done what the program meant.
    UNEXPECTED = "the same result, but not the model's"
    UNEVEN = "leaders that are less even than Kafka's"
    # The differences in Millstream's favour. docs/kafka.md has each of them.
    MORE_EVEN = "leaders that are more even than Kafka's"
    PASSES_GAPS = "kafka-go reads a compacted topic that it cannot read from Kafka"
    SKIPS_DELETED = "the largest timestamp is not that of a deleted record, as it is in Kafka"

    @property
    def is_failure(self) -> bool:
        return self in (Verdict.DIFFERENT, Verdict.UNEXPECTED, Verdict.UNEVEN)


def judge(step: Step, ours: Result, kafka: Result) -> Verdict:
    if step.op == "leaders" and not ours.error and not kafka.error:
        return judge_leaders(step, ours.value, kafka.value)
    if comparable(step, ours) == comparable(step, kafka):
        return Verdict.SAME if is_expected(step, ours) else Verdict.UNEXPECTED
    if step.library == "kafka-go" and step.reads_gaps and is_expected(step, ours) and not is_expected(step, kafka):
        return Verdict.PASSES_GAPS
    if step.request.get("timestamp") == MAX_TIMESTAMP and not ours.error and not kafka.error:
        deleted = range(step.log_start)
        if kafka.value in deleted and ours.value not in deleted:
            return Verdict.SKIPS_DELETED
    return Verdict.DIFFERENT


def judge_leaders(step: Step, ours: list[int], kafka: list[int]) -> Verdict:
    """Kafka begins each topic at a random broker. Millstream keeps the brokers' totals within 1 of each other, so the
    counts of a request with several topics can differ by 2."""
    our_skew, kafka_skew = max(ours) - min(ours), max(kafka) - min(kafka)
    if our_skew > max(kafka_skew, min(len(step.request["topics"]), 2)):
        return Verdict.UNEVEN
    return Verdict.MORE_EVEN if our_skew < kafka_skew else Verdict.SAME


def comparable(step: Step, result: Result) -> Result:
    """The result without the timestamps that come from a broker's clock."""
    if step.op not in ("read", "consume"):
        return result
    records = [it if it["timestamp"] >= FIRST_TIMESTAMP else it | {"timestamp": None} for it in result.value or []]
    return Result(records, result.error)


def is_expected(step: Step, result: Result) -> bool:
    if step.fails:
        errors = result.value.values() if step.op in ("create", "grow") and not result.error else [result.error]
        return all(isinstance(it, int) and it > 0 for it in errors)
    value = result.value
    if step.op in ("read", "consume"):
        value = [{name: field for name, field in it.items() if name != "timestamp"} for it in value or []]
    return not result.error and step.expected in (None, value)
