"""The scenes. Each checks that its disturbance has happened, and returns the evidence."""

import fcntl
import mmap
import os
import random
import select
import signal
import socket
import ssl
import struct
import tempfile
import termios
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from perf.page_cache import touch_memory
from tests.harness import Failed, wait, wire
from tests.harness.records import batch_of
from .client import (
    FAILURES, OUT_OF_ORDER_SEQUENCE_NUMBER, SASL_AUTHENTICATION_FAILED, TIMEOUT_SECONDS, Client, Listener, batch,
    produce_request,
)
from .latency import Histogram, Span, sleep_until
from .server import EXPIRY_CHECK_SECONDS, OPEN_FILES_MAX
from .stage import STEADY_TOPIC, Crowd, Measurement, Stage

# For the neighbours to arrive before the measurement.
LEAD_SECONDS = 1
SEGMENT_BYTES_MIN = 1 << 20
LARGE_BATCH_BYTES = 900_000

SLOW_SENDERS, SLOW_BATCH_BYTES = 300, 1_000_000
# The links' speeds range from this to twice as much, so that requests complete one after another.
SLOW_BYTES_PER_SECOND = 80_000
SLOW_TICK_SECONDS = 0.25

READERS, READER_SECONDS, READER_FETCHES = 200, 2.5, 3
# More than the sockets' buffers take.
UNREAD_BATCHES = 10

# The storm has so many waves a second, each with so many failed logins and as many abandoned handshakes.
WAVES, WAVE_CONNECTIONS = 4, 25
TLS_HANDSHAKE_RECORD = b"\x16"
# The handshakes come from another loopback address than the steady clients, as those of another machine would.
STORM_SOURCE = "127.0.0.2", 0

PRODUCER_IDS, ID_CONNECTIONS, IDS_IN_FLIGHT = 400_000, 4, 500
SNAPSHOT_ENTRY_BYTES = 46
# No multiple of the interval of expiry checks, so that the two meet in every phase.
ROLL_SECONDS = 1.3
# One producer id is so much older than the others, and expires so long before the measurement ends.
EXPIRING_ID, EXPIRING_LEAD_SECONDS, EXPIRING_MARGIN_SECONDS = 1 << 40, 5, 2.5 * EXPIRY_CHECK_SECONDS
DEFAULT_EXPIRATION_MS = 86_400_000
SECONDS_MIN = EXPIRING_MARGIN_SECONDS + 0.5

LOGGED_CLIENTS, LOGGED_RETRY_SECONDS = 40, 0.2

# The other programs' files and the burst take at most 3.2 and 4.2 GB.
DISK_WRITERS, DISK_BLOCK_BYTES, DISK_FILE_BLOCKS = 4, 64 << 20, 12
BURST_PARTITIONS, BURST_BYTES_PER_SECOND, BURST_SECONDS_MAX = 4, 200_000_000, 20
BUSY_SHARE_MIN = 0.8
# Millstream takes 2 s to notice that others saturate its disk.
DISK_LEAD_SECONDS = 3
BURST = "burst"

LEAKS_PER_SECOND, LEAKS_MAX = 500, 3 * OPEN_FILES_MAX


def require(is_so: bool, evidence: str) -> str:
    if not is_so:
        raise Failed(f"the disturbance is not shown: {evidence}")
    return evidence


@cache
def large_batch(size: int = LARGE_BATCH_BYTES) -> bytes:
    return batch_of(size)


def unread_bytes(descriptor: int) -> int:
    return struct.unpack("i", fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))[0]


def is_login_rejected(listener: Listener) -> bool:
    """Logs in with an outdated password."""
    with suppress(*FAILURES), closing(Client(listener)) as client:
        return client.log_in("outdated") == SASL_AUTHENTICATION_FAILED
    return False


def alone(stage: Stage) -> str:
    """no neighbour"""
    with stage.steady(stage.server.plaintext):
        stage.measure()
    return "no neighbour"


def alone_tls(stage: Stage) -> str:
    """no neighbour; the steady clients use SASL_SSL, and log in again about three times a second"""
    with stage.steady(stage.server.sasl_ssl, reconnects=True):
        stage.measure()
    return "no neighbour"


def slow_senders(stage: Stage) -> str:
    """300 producers trickle requests of 1 MB, at 80 to 160 kB/s each"""
    server, crowd, count = stage.server, Crowd(), stage.scaled(SLOW_SENDERS)
    request = memoryview(produce_request("slow", large_batch(SLOW_BATCH_BYTES)))
    begun: list[float] = []
    acknowledged: list[float] = []

    def trickle(index: int) -> None:
        chunk = int(SLOW_BYTES_PER_SECOND * (1 + index / count) * SLOW_TICK_SECONDS)
        with closing(server.plaintext.connect()) as client:
            # A large buffer would stand in for a fast link once the broker reads again.
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, chunk)
            crowd.is_over.wait(SLOW_TICK_SECONDS * index / count)
            while not crowd.is_over.is_set():
                begun.append(time.monotonic())
                for at in range(0, len(request), chunk):
                    # After the measurement, the rest follows at once.
                    crowd.is_over.wait(SLOW_TICK_SECONDS * bool(at))
                    client.send(request[at:at + chunk])
                client.acknowledgement("slow")
                acknowledged.append(time.monotonic())

    with server.topic("slow"), stage.steady(server.plaintext), crowd.running(count, trickle):
        wait("every slow request has begun", lambda: len(begun) + len(crowd.errors) >= count)
        time.sleep(LEAD_SECONDS)
        window = stage.measure()
    crowd.check()
    incomplete = sum(it < window.end for it in begun) - sum(it < window.end for it in acknowledged)
    return require(incomplete >= 0.9 * count,
                   f"{incomplete} requests were incomplete at the end, and {window.count(acknowledged)} had completed; "
                   f"all {len(acknowledged)} were acknowledged")


def idle_readers(stage: Stage) -> str:
    """200 consumers fetch 9 MB three times, never read the responses, and start over every 2.5 s"""
    server, crowd, count = stage.server, Crowd(), stage.scaled(READERS)
    response_bytes = UNREAD_BATCHES * LARGE_BATCH_BYTES
    requests = wire.frame(wire.FETCH, 4, 0, wire.fetch_body("unread", {0: 0}, response_bytes)) * READER_FETCHES
    is_stuck: list[bool] = []

    def fetch(index: int) -> None:
        for _ in crowd.ticks(READER_SECONDS, index / count):
            with closing(server.plaintext.connect()) as client:
                client.send(requests)
                crowd.is_over.wait(READER_SECONDS)
                arrived = unread_bytes(client.socket.fileno())
                is_stuck.append(arrived > 4 and arrived < response_bytes
                                <= int.from_bytes(client.socket.recv(4, socket.MSG_PEEK), "big"))

    with server.topic("unread"):
        with closing(server.plaintext.connect()) as client:
            for _ in range(UNREAD_BATCHES):
                client.produce("unread", {0: large_batch()})
        with stage.steady(server.plaintext), crowd.running(count, fetch):
            time.sleep(READER_SECONDS)
            stage.measure()
    crowd.check()
    return require(sum(is_stuck) >= max(count, len(is_stuck) / 2),
                   f"{sum(is_stuck)} of {len(is_stuck)} connections were stuck in a response of 9 MB")


@contextmanager
def storming(stage: Stage) -> Iterator[tuple[list[Span], list[Span]]]:
    """Yields the logins that were rejected, and the handshakes whose ClientHello was answered."""
    listener, crowd = stage.server.sasl_ssl, Crowd()
    rejected: list[Span] = []
    answered: list[Span] = []
    # A whole handshake would cost a neighbour as much CPU time as the broker. So the logins go without TLS, and one
    # ClientHello is replayed, which still takes the broker a key exchange and a signature.
    output = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        listener.tls.wrap_bio(ssl.MemoryBIO(), output, server_hostname="127.0.0.1").do_handshake()
    hello, address = output.read(), ("127.0.0.1", listener.port)

    def attempt(index: int) -> None:
        for _ in crowd.ticks(1, index // 2 % WAVES / WAVES):
            began = time.monotonic()
            if index % 2 == 0:
                if is_login_rejected(stage.server.sasl_plaintext):
                    rejected.append((began, time.monotonic()))
                continue
            with suppress(OSError), socket.create_connection(address, TIMEOUT_SECONDS, STORM_SOURCE) as link:
                link.sendall(hello)
                if link.recv(1) == TLS_HANDSHAKE_RECORD:
                    answered.append((began, time.monotonic()))

    with crowd.running(2 * WAVES * stage.scaled(WAVE_CONNECTIONS), attempt):
        yield rejected, answered
    crowd.check()


def login_storm(stage: Stage) -> str:
    """each second, 100 failed logins and 100 abandoned TLS handshakes from another address; clients as in alone-tls"""
    with stage.steady(stage.server.sasl_ssl, reconnects=True), storming(stage) as (rejected, answered):
        time.sleep(LEAD_SECONDS)
        window = stage.measure()
    planned = WAVES * stage.scaled(WAVE_CONNECTIONS) * window.seconds
    logins, handshakes = (window.count(done for _, done in spans) for spans in (rejected, answered))
    # Each neighbour makes one attempt a second. If the broker cannot keep up, they spend that second waiting for it.
    login_seconds, handshake_seconds = (sum(map(window.overlap, spans)) for spans in (rejected, answered))
    return require(min(max(logins, login_seconds), max(handshakes, handshake_seconds)) >= planned / 2,
                   f"{logins:,} logins were rejected and {handshakes:,} handshakes abandoned, of {planned:,.0f} each")


def register_producers(listener: Listener, topic: str, count: int) -> None:
    """Writes one record from each producer id below `count`."""
    crowd = Crowd()

    def write(index: int) -> None:
        ids = range(index, count, ID_CONNECTIONS)
        with closing(listener.connect()) as client:
            for at in range(0, len(ids), IDS_IN_FLIGHT):
                client.produce_pipelined(topic, [batch(1, 0, it, 0) for it in ids[at:at + IDS_IN_FLIGHT]])

    with crowd.running(ID_CONNECTIONS, write, nice=0):
        pass
    crowd.check()


def producer_ids(stage: Stage) -> str:
    """another partition has 400,000 producer ids, rolls every 1.3 s, and is checked for expired ids every second"""
    server, crowd, count = stage.server, Crowd(), stage.scaled(PRODUCER_IDS)
    held = 0

    def is_remembered() -> bool:
        """Only a known producer can have a gap in its sequence numbers."""
        error = client.produce_error("ids", batch(1, 0, EXPIRING_ID, 100))
        if error not in (0, OUT_OF_ORDER_SEQUENCE_NUMBER):
            raise Failed(f"producing to ids-0: error {error}")
        return error != 0

    def roll(_: int) -> None:
        with closing(server.plaintext.connect()) as writer:
            for _ in crowd.ticks(ROLL_SECONDS):
                writer.produce("ids", {0: large_batch()})

    with server.topic("ids"), closing(server.plaintext.connect()) as client, ExitStack() as stack:
        client.produce("ids", {0: batch(1, 0, EXPIRING_ID, 0)})
        written = time.monotonic()
        time.sleep(EXPIRING_LEAD_SECONDS)
        register_producers(server.plaintext, "ids", count)
        server.alter("topic", "ids", "segment.bytes", SEGMENT_BYTES_MIN)
        with stage.steady(server.plaintext), crowd.running(1, roll):
            begin = time.monotonic() + LEAD_SECONDS
            expiration_ms = int(1000 * (begin + stage.seconds - EXPIRING_MARGIN_SECONDS - written))
            server.alter("broker", "default", "producer.id.expiration.ms", expiration_ms)
            stack.callback(server.alter, "broker", "default", "producer.id.expiration.ms", DEFAULT_EXPIRATION_MS)
            sleep_until(begin)
            was_remembered, earlier = is_remembered(), server.files("ids", ".log")
            stage.measure()
            has_expired, rolls = was_remembered and not is_remembered(), len(server.files("ids", ".log")) - len(earlier)
            for path in server.files("ids", ".snapshot"):
                with suppress(FileNotFoundError):
                    if path.stem > earlier[-1].stem:
                        held = max(held, path.stat().st_size // SNAPSHOT_ENTRY_BYTES)
    crowd.check()
    return require(has_expired and held >= count and rolls >= stage.seconds / ROLL_SECONDS / 2,
                   f"{rolls} rolls, with snapshots of {held:,} producer ids; "
                   f"the oldest id {'expired' if has_expired else 'did not expire'} meanwhile")


def blocked_log(stage: Stage) -> str:
    """nobody reads the log's pipe, while 200 logins a second fail on the steady clients' SASL_PLAINTEXT listener"""
    server, crowd = stage.server, Crowd()
    log = server.node.directory / "log"

    def is_full() -> bool:
        poll = select.poll()
        poll.register(server.log_pipe, select.POLLOUT)
        return not poll.poll(0)

    def fail_logins(index: int) -> None:
        for _ in crowd.ticks(LOGGED_RETRY_SECONDS, index / LOGGED_CLIENTS):
            is_login_rejected(server.sasl_plaintext)

    with stage.steady(server.sasl_plaintext), crowd.running(LOGGED_CLIENTS, fail_logins):
        server.log_reader.send_signal(signal.SIGSTOP)
        try:
            wait("the log's pipe is full", is_full)
            stage.measure()
            crowd.is_over.set()
            stayed_full, passed_bytes = is_full(), log.stat().st_size + unread_bytes(server.log_pipe)
        finally:
            server.log_reader.send_signal(signal.SIGCONT)
    crowd.check()
    late_bytes = log.stat().st_size - passed_bytes
    return require(stayed_full and late_bytes > 0,
                   f"the pipe {'stayed' if stayed_full else 'did not stay'} full; {late_bytes:,} bytes followed later")


def disk_counters(directory: Path) -> tuple[int, float]:
    """The bytes that the directory's disk has written, and the seconds for which it was busy."""
    device = directory.stat().st_dev
    try:
        fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    except FileNotFoundError:
        raise Failed("TMPDIR must be on a block device") from None
    return int(fields[6]) * 512, int(fields[9]) / 1000


def busy_disk(stage: Stage) -> str:
    """200 MB/s in batches of 0.9 MB to 4 partitions, for at most 20 s, while four direct writers saturate the disk"""
    server, writers, producers, directory = stage.server, Crowd(), Crowd(), stage.server.node.directory
    bytes_per_second = stage.scaled(BURST_BYTES_PER_SECOND)
    period = BURST_PARTITIONS * LARGE_BATCH_BYTES / bytes_per_second
    # Direct writes need aligned memory, and a virtual disk may skip zeros.
    block = mmap.mmap(-1, mmap.PAGESIZE * stage.scaled(DISK_BLOCK_BYTES // mmap.PAGESIZE))
    block.write(random.randbytes(len(block)))
    requests = [produce_request(BURST, large_batch(), partition) for partition in range(BURST_PARTITIONS)]
    blocks: list[float] = []
    batches: list[Span] = []

    def saturate(_: int) -> None:
        """As `dd bs=64M oflag=direct,dsync` would, into one new file after another."""
        while not writers.is_over.is_set():
            with tempfile.NamedTemporaryFile(dir=directory) as file, ExitStack() as stack:
                descriptor = os.open(file.name, os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)
                stack.callback(os.close, descriptor)
                for _ in range(DISK_FILE_BLOCKS):
                    if not writers.is_over.is_set():
                        os.write(descriptor, block)
                        blocks.append(time.monotonic())

    def produce(partition: int) -> None:
        with closing(server.plaintext.connect()) as client:
            due = time.monotonic() + period * partition / BURST_PARTITIONS
            # A broker that has fallen behind still gets every batch that was due in the measurement.
            while not stage.window or due < stage.window.end:
                sleep_until(due)
                client.send(requests[partition])
                client.acknowledgement(BURST)
                batches.append((due, time.monotonic()))
                due += period

    # Fails before anything is written, if the disk cannot be watched.
    disk_counters(directory)
    touch_memory(directory, int(bytes_per_second * min(stage.seconds, BURST_SECONDS_MAX)))
    with server.topic(BURST, BURST_PARTITIONS), stage.steady(server.plaintext), ExitStack() as saturation:
        # Either broker syncs a new partition's topic id before its first append, which is not part of this scene.
        with closing(server.plaintext.connect()) as first:
            first.produce(BURST, dict.fromkeys(range(BURST_PARTITIONS), large_batch(1000)))
        saturation.enter_context(writers.running(DISK_WRITERS, saturate, nice=0))
        wait("the other writers write", lambda: len(blocks) + len(writers.errors) >= DISK_WRITERS)
        time.sleep(DISK_LEAD_SECONDS)
        # The burst is measured too, so it keeps its priority.
        with producers.running(BURST_PARTITIONS, produce, nice=0):
            before = disk_counters(directory)
            window = stage.measure(BURST_SECONDS_MAX)
            written, busy = (now - then for now, then in zip(disk_counters(directory), before, strict=True))
    stage.measurements[BURST] = Measurement(Histogram(window.due(batches)), [str(it) for it in producers.errors])
    writers.check()
    busy_share, others = busy / window.seconds, window.count(blocks) * len(block)
    burst = window.count(done for _, done in batches) * LARGE_BATCH_BYTES
    disk_rate, others_rate, burst_rate = (it / window.seconds / 1e6 for it in (written, others, burst))
    return require(busy_share >= BUSY_SHARE_MIN and others > 0 and burst > 0,
                   f"the disk was busy for {busy_share:.0%} of the time, at {disk_rate:.0f} MB/s; "
                   f"the others wrote {others_rate:.0f} MB/s, and the burst {burst_rate:.0f}")


def connection_leak(stage: Stage) -> str:
    """500 connections leak each second, beyond the limit of 2,048 open files; the steady topic rolls every 1 MiB"""
    server, crowd = stage.server, Crowd()
    leaked: list[socket.socket] = []
    # Both brokers come at least this close to the limit before they refuse connections.
    crowded, peak = OPEN_FILES_MAX * 2 // 3, 0

    def leak(_: int) -> None:
        for _ in crowd.ticks(1 / LEAKS_PER_SECOND):
            if len(leaked) == LEAKS_MAX:
                return
            leaked.append(link := socket.socket())
            link.setblocking(False)
            link.connect_ex(("127.0.0.1", server.plaintext.port))

    def is_exhausted() -> bool:
        nonlocal peak
        peak = max(peak, server.open_files())
        return len(leaked) > OPEN_FILES_MAX and peak >= crowded

    with stage.steady(server.plaintext, segment_bytes=SEGMENT_BYTES_MIN):
        try:
            with crowd.running(1, leak):
                wait(f"more than {OPEN_FILES_MAX} connections have leaked, and the broker holds most", is_exhausted)
                earlier = len(server.files(STEADY_TOPIC, ".log"))
                stage.measure()
                is_exhausted()
                rolls = len(server.files(STEADY_TOPIC, ".log")) - earlier
        finally:
            for link in leaked:
                link.close()
    crowd.check()
    # A roll that fails for want of a descriptor shows as a failed request.
    has_failed = any(it.failures for it in stage.measurements.values())
    return require(rolls > 0 or has_failed,
                   f"{len(leaked):,} connections leaked; the broker had up to {peak:,} open files, and {rolls} rolls")


def warm(stage: Stage) -> None:
    """The load of both scenes without neighbours and the storm, so that a JVM compiles its handshakes too."""
    server = stage.server
    with stage.steady(server.plaintext), stage.steady(server.sasl_ssl, reconnects=True, topic="warm"), storming(stage):
        stage.measure()


@dataclass(frozen=True)
class Scene:
    run: Callable[[Stage], str]
    # The scene that has the same steady clients without neighbours.
    baseline: str = "alone"


# The leak comes last, because a broker may not survive it.
SCENES = {
    "alone": Scene(alone),
    "slow-senders": Scene(slow_senders),
    "idle-readers": Scene(idle_readers),
    "alone-tls": Scene(alone_tls, "alone-tls"),
    "login-storm": Scene(login_storm, "alone-tls"),
    "producer-ids": Scene(producer_ids),
    "blocked-log": Scene(blocked_log),
    "busy-disk": Scene(busy_disk),
    "connection-leak": Scene(connection_leak),
}
