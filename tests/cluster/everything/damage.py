"""Damages one file of one node. Files are picked from the disk's listing, so a new kind is hit without being named."""

import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

from tests.harness import Failed, Node, say
from . import copies
from .deployment import Ended
from .rounds import Run, metadata_directories
from .scenario import CLUSTER_METADATA, REMOTE_METADATA, SOLE, TOPICS

# The first pattern that matches a path within its log directory decides the kind.
FILE_KINDS = {
    "cluster-metadata": rf"{CLUSTER_METADATA}/.*",
    "remote-metadata": rf"{REMOTE_METADATA}-\d+/\d+\.log",
    "internal-segment": r"__\w+-\d+/\d+\.log",
    "sole-segment": rf"{SOLE}-0/\d+\.log",
    "segment": r"\w+-0/\d+\.log",
    "index": r"\w+-\d+/\d+\.index",
    "time-index": r"\w+-\d+/\d+\.timeindex",
    "txn-index": r"\w+-\d+/\d+\.txnindex",
    "snapshot": r"\w+-\d+/\d+\.snapshot",
    "epochs": r"\w+-\d+/leader-epoch-checkpoint",
    "partition-file": r"\w+-\d+/[^\d/][^/]*",
    "checkpoint": r"[\w-]+-checkpoint(\.tmp)?",
    "journal": r"millstream\.journal\..+",
    "other-file": r".*",
}


def files(node: Node, kind: str) -> list[Path]:
    found = []
    for log_dir in node.log_dirs:
        for directory, _, names in os.walk(log_dir):
            for path in (Path(directory, it) for it in names):
                name = str(path.relative_to(log_dir))
                if kind == next(it for it, pattern in FILE_KINDS.items() if re.fullmatch(pattern, name)):
                    found.append(path)
    return sorted(found)


def pick(paths: list[Path], random: Random) -> Path:
    """Picks a name without its numbers first, so that a rare file is as likely as a common one."""
    classes: dict[str, list[Path]] = {}
    for path in paths:
        classes.setdefault(re.sub(r"\d+|\..*(?=\.deleted)", "", path.name), []).append(path)
    members = classes[random.choice(sorted(classes))]
    return random.choice([it for it in members if it.stat().st_size] or members)


def harm(path: Path, how: str, random: Random) -> str:
    """Returns what it has done."""
    # Space that is allocated ahead holds nothing.
    content = path.read_bytes().rstrip(b"\0")
    if how == "remove" or not content:
        path.unlink()
        return "is removed"
    starts = [position for position, _ in copies.batches(content)] if path.suffix == ".log" else []
    is_aimed = random.random() < 0.5 and starts
    position = random.randrange(len(content))
    if how == "truncate":
        size = random.choice(starts if is_aimed else [0, position, position])
        os.truncate(path, size)
        return f"is truncated from {len(content)} to {size} bytes"
    bit = random.randrange(8)
    if is_aimed:
        position = random.choice(starts) + random.randrange(copies.HEADER_BYTES)
    elif content.isascii() and (digits := [it.start() for it in re.finditer(rb"\d", content)]):
        # A text stays well-formed if one of its digits changes.
        position, bit = random.choice(digits), 0
    with path.open("r+b") as file:
        file.seek(position)
        file.write(bytes([content[position] ^ 1 << bit]))
    return f"has bit {bit} of byte {position} of {len(content)} flipped"


def harm_a_file(run: Run, node: Node, kind: str, how: str, random: Random) -> Path:
    """The node has ended or is paused."""
    if not (paths := files(node, kind)):
        raise Failed(f"{node} has no file of the kind {kind}")
    path = pick(paths, random)
    with run.oracle.destroying([node]):
        say(f"  {path.relative_to(run.deployment.directory)} {harm(path, how, random)}")
    return path


@contextmanager
def paused(node: Node) -> Iterator[None]:
    """So that its files stay in place while one is picked."""
    assert node.process is not None
    node.signal(signal.SIGSTOP)
    os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    yield
    node.signal(signal.SIGCONT)


def damage(run: Run, kind: str, random: Random) -> None:
    """Damages a file under a running node, or between its end and its start."""
    deployment = run.deployment
    how, when = random.choice(["flip", "flip", "truncate", "remove"]), random.choice(["running", "killed", "stopped"])
    candidates = random.sample(deployment.nodes, len(deployment.nodes))
    deployment.await_none(f"a node has a {kind} file", lambda: not any(files(it, kind) for it in candidates))
    node = next((it for it in candidates if files(it, kind)), candidates[0])
    is_segment = FILE_KINDS[kind].endswith(r"\.log")
    may_be_corrupt = is_segment and how == "flip"
    if when == "running":
        since = len(run.load.acknowledged)
        with paused(node):
            path = harm_a_file(run, node, kind, how, random)
        if is_segment and how != "flip":
            # Reads of a segment that is removed or truncated under a broker fail until its restart.
            run.await_records(5, TOPICS.keys() - {SOLE})
        elif kind == "sole-segment":
            run.check(may_be_corrupt)
        else:
            run.verify(node, may_be_corrupt)
        deployment.end(node, random.random() < 0.5)
        if kind == "sole-segment" and how == "remove":
            # The broker may have appended to the file after its removal.
            run.oracle.give_up({it for it in run.load.acknowledged[since:] if it.topic == SOLE})
    else:
        # A clean shutdown removes the journal.
        deployment.end(node, when == "killed" or kind == "journal")
        path = harm_a_file(run, node, kind, how, random)
    deployment.start(node)
    if kind == "sole-segment":
        resume_uploads(run, node, path, may_be_corrupt)
    try:
        deployment.await_health()
    except Ended as ended:
        if ended.node is not node:
            raise
        follow_remedy(run, ended, path)
    run.verify(node, may_be_corrupt)


def resume_uploads(run: Run, node: Node, segment: Path, may_be_corrupt: bool) -> None:
    """The damaged segment of an only replica is uploaded, or the broker names a `truncate` command that lets it be."""
    command = re.compile(rf"`truncate -s (\d+) '{re.escape(str(segment))}'`")
    run.check(may_be_corrupt)
    run.deployment.await_none("it is uploaded", lambda: segment.exists() and not command.search(node.log))
    if segment.exists() and (found := command.search(node.log)):
        run.deployment.end(node, is_killed=False)
        say(f"  the operator runs {found[0]}")
        with run.oracle.destroying([node]):
            os.truncate(segment, int(found[1]))
        run.deployment.start(node)
        run.deployment.await_none("it is uploaded", segment.exists)


def follow_remedy(run: Run, refusal: Ended, path: Path) -> None:
    """A node refuses to start because that file is damaged. Does what its message asks for."""
    node = refusal.node
    say(f"  node {node.number} refuses to start: {refusal.message.splitlines()[-1]}")
    node.kill()
    if re.search(rf"{CLUSTER_METADATA}.*remove this directory|remove its {CLUSTER_METADATA}", refusal.message):
        run.remove(node, metadata_directories(node))
    elif re.search("replace the disk|use another directory|take those of one cluster", refusal.message):
        run.remove(node, [it for it in node.log_dirs if path.is_relative_to(it)])
    elif re.search("start with (an )?empty director", refusal.message):
        run.remove(node, node.log_dirs)
    else:
        raise Failed(f"{node} names no remedy: {refusal.message}")
    run.deployment.start(node)
