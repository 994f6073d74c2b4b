"""Latency histograms, and the periods that they cover."""

import math
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import accumulate

# When an operation began or was due, and when it completed.
Span = tuple[float, float]


@dataclass(frozen=True)
class Window:
    """A period of the monotonic clock, which all processes share."""

    begin: float
    end: float

    def __contains__(self, moment: float) -> bool:
        return self.begin <= moment < self.end

    @property
    def seconds(self) -> float:
        return self.end - self.begin

    def count(self, moments: Iterable[float]) -> int:
        return sum(moment in self for moment in moments)

    def due(self, spans: Iterable[Span]) -> list[Span]:
        return [span for span in spans if span[0] in self]

    def overlap(self, span: Span) -> float:
        return max(0.0, min(span[1], self.end) - max(span[0], self.begin))


class Histogram:
    """Milliseconds, to three significant digits. An operation that never completed counts as infinite."""

    def __init__(self, spans: Iterable[Span]) -> None:
        self.counts = Counter(float(f"{1000 * (done - due):.3g}") for due, done in spans)

    def percentile(self, percent: float) -> float:
        """By nearest rank, and infinite without any operation."""
        values, rank = sorted(self.counts), math.ceil(self.counts.total() * percent / 100)
        totals = accumulate(self.counts[value] for value in values)
        return next((value for value, total in zip(values, totals, strict=True) if total >= rank), math.inf)


def sleep_until(moment: float) -> None:
    if (seconds := moment - time.monotonic()) > 0:
        time.sleep(seconds)
