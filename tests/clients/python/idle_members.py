"""What settled consumer groups (KIP-848) cost a broker: many members that do nothing but send heartbeats.

    tests/launch tests.clients.python.idle_members HOST:PORT PID GROUPS MEMBERS SECONDS

Each member has a connection of its own, and sends its next heartbeat when the last answer says. Once nothing has changed
for a while, the broker's processor time over SECONDS is taken. Prints, separated by tabs: GROUPS, MEMBERS of each,
heartbeats in a second, processor time in ms of a second.
"""

import asyncio
import os
import random
import struct
import sys
import time
import uuid

from tests.harness import Failed
from tests.harness.wire import Wire, frame, string

FIND_COORDINATOR, CONSUMER_GROUP_HEARTBEAT = 10, 68
# The epoch of a member that leaves.
LEAVES = -1
# The coordinator is not there yet, or loads the group.
LATER = {14, 15, 16}
# Two of the longest intervals that a broker asks for by default.
QUIET_SECONDS = 10


def compact(text):
    """A string of fewer than 127 bytes."""
    return bytes([len(text) + 1]) + text.encode()


class Members:
    """All members of all groups, and what they have seen."""

    def __init__(self, port, topic):
        self.port = port
        self.topic = topic
        self.beats = 0
        self.changed = time.monotonic()
        self.leave = False

    async def live(self, group):
        """One member: joins, takes what it is given, and stays until all leave."""
        # Members that began together would send their heartbeats together, which costs a broker less.
        await asyncio.sleep(random.random() * QUIET_SECONDS / 2)
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        id_, epoch, owned = str(uuid.uuid4()), 0, b"\x01"
        # What has changed since the last heartbeat: at first everything.
        news = struct.pack(">i", 300_000) + b"\x02" + compact(self.topic) + b"\0\0" + owned
        while epoch != LEAVES:
            if self.leave:
                epoch = LEAVES
            body = compact(group) + compact(id_) + struct.pack(">i", epoch) + b"\0\0" + news + b"\0"
            # The header ends with its tagged fields.
            request = frame(CONSUMER_GROUP_HEARTBEAT, 1, 0, b"\0" + body, "idle")
            due = time.monotonic()
            writer.write(request)
            answer = await reader.readexactly(struct.unpack(">i", await reader.readexactly(4))[0])
            self.beats += 1
            # Behind the correlation id and its tags: throttle time, error, message, member.
            error, at = struct.unpack_from(">h", answer, 9)[0], 11
            if error in LATER:
                await asyncio.sleep(0.1)
                continue
            if error:
                raise Failed(f"a heartbeat to {group}: error {error}, {answer[at:]}")
            for _ in range(2):
                at += max(answer[at], 1)
            before, (epoch, interval_ms) = epoch, struct.unpack_from(">ii", answer, at)
            news = struct.pack(">i", -1) + b"\0\0\0\0"
            # An assignment is written as a request writes what a member owns, and tags follow.
            given = answer[at + 9 : -2] if answer[at + 8] == 1 else owned
            if epoch != before or given != owned:
                self.changed = time.monotonic()
            if given != owned:
                owned = given
                news = struct.pack(">i", -1) + b"\0\0\0" + owned
            elif epoch != LEAVES:
                await asyncio.sleep(due + interval_ms / 1000 - time.monotonic())
        writer.close()


def processor_seconds(pid):
    with open(f"/proc/{pid}/stat") as stat:
        fields = stat.read().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def measure(members, pid, seconds):
    """Heartbeats and ms of processor time in a second, once the groups have settled."""
    began = time.monotonic()
    while time.monotonic() < members.changed + QUIET_SECONDS:
        if time.monotonic() > began + 300:
            raise Failed("the groups do not settle within 300 s")
        await asyncio.sleep(0.1)
    print(f"settled after {members.changed - began:.1f} s", file=sys.stderr)
    beats, took, began = members.beats, processor_seconds(pid), time.monotonic()
    await asyncio.sleep(seconds)
    passed = time.monotonic() - began
    return round((members.beats - beats) / passed), round((processor_seconds(pid) - took) * 1000 / passed)


async def main(port, pid, groups, count, seconds):
    topic = f"idle-{groups}-{count}"
    wire = Wire(port)
    wire.create_topic(topic, count)
    # Apache Kafka makes the log of groups when somebody asks for a coordinator.
    wire.ask(FIND_COORDINATOR, 0, string(topic))
    wire.close()
    members = Members(port, topic)
    measured = asyncio.create_task(measure(members, pid, seconds))
    lives = [asyncio.create_task(members.live(f"{topic}-{number % groups}")) for number in range(groups * count)]
    # Until they are to leave, members end by errors alone.
    ended, _ = await asyncio.wait([measured, *lives], return_when=asyncio.FIRST_COMPLETED)
    for task in ended - {measured}:
        await task
    members.leave = True
    await asyncio.gather(*lives)
    print(groups, count, *measured.result(), sep="\t", flush=True)


if __name__ == "__main__":
    address, *numbers = sys.argv[1:]
    asyncio.run(main(int(address.rpartition(":")[2]), *map(int, numbers)))
