"""What a program's topics hold after each step. It tells consumers where to stop, and when a compaction has ended.

Segments roll only when the program wants them to, so compaction has a single possible result. A broker rolls a segment
when a record is more than `segment.ms` newer than the segment's first. All timestamps lie in the future, where the
wall clock rolls and deletes nothing.
"""

from dataclasses import dataclass, field

# 1 January 2100. An earlier timestamp comes from a broker's clock.
FIRST_TIMESTAMP = 4_102_444_800_000
# More than the default `segment.ms`.
ROLL_MS = 8 * 24 * 3600 * 1000


@dataclass
class Record:
    offset: int
    key: str | None
    value: str | None
    header: str | None
    timestamp: int
    # The producer whose open transaction has written it.
    pending: str | None = None
    is_aborted: bool = False
    has_survived_compaction: bool = False


@dataclass
class Partition:
    index: int
    records: list[Record] = field(default_factory=list)
    start: int = 0
    end: int = 0
    clock: int = FIRST_TIMESTAMP

    @property
    def stable(self) -> int:
        return next((it.offset for it in self.records if it.pending), self.end)

    def append(self, record: dict, pending: str | None) -> int:
        fields = (record[it] for it in ("key", "value", "header", "timestamp"))
        self.records.append(Record(self.end, *fields, pending))
        self.end += 1
        return self.end - 1

    def end_transaction(self, producer: str, commit: bool) -> None:
        written = [it for it in self.records if it.pending == producer]
        for it in written:
            it.pending, it.is_aborted = None, not commit
        # The marker takes an offset.
        self.end += bool(written)

    def delete_before(self, offset: int) -> None:
        self.start = max(self.start, offset)
        self.records = [it for it in self.records if it.offset >= offset]

    def compact(self, expires_tombstones: bool) -> bool:
        """Returns False, and changes nothing, if a compaction would remove no record."""
        newest = {it.key: it for it in self.records if it.key is not None and not it.is_aborted}
        kept = [it for it in self.records if newest.get(it.key) is it
                and not (expires_tombstones and it.value is None and it.has_survived_compaction)]
        if len(kept) == len(self.records):
            return False
        self.records = kept
        for it in kept:
            it.has_survived_compaction = True
        return True

    def visible(self, position: int, library: str, read_committed: bool) -> list[Record]:
        """What a consumer gets from that position on, if it resets an invalid position to the log's start."""
        # kafka-go waits at a position beyond the end, and does not skip aborted records.
        if position > self.end and library != "kafka-go":
            position = self.start
        end = self.stable if read_committed else self.end
        skips_aborted = read_committed and library != "kafka-go"
        return [it for it in self.records if position <= it.offset < end and not (skips_aborted and it.is_aborted)]


@dataclass
class Topic:
    name: str
    settings: dict[str, str]
    partitions: list[Partition]
    # Whether the program compacts it, if need be after changing its policy.
    is_table: bool
    has_gaps: bool = False
    # The offsets that its group has committed, by partition.
    committed: dict[int, int] = field(default_factory=dict)

    @property
    def policy(self) -> str:
        return self.settings.get("cleanup.policy", "delete")
