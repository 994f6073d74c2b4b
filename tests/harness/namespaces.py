"""Restarts a suite in namespaces of its own, so that its mounts, links and processes end with it."""

import os
import subprocess
import sys

MARK = "MILLSTREAM_SUITE_INSIDE"


def unshare(*options: str) -> bool:
    """Replaces this process by the same command under unshare(1), in which the call returns True. Returns False if
    namespaces are not permitted."""
    if MARK in os.environ:
        return True
    if subprocess.run(["unshare", *options, "true"], capture_output=True).returncode:
        return False
    os.execvpe("unshare", ["unshare", *options, sys.executable, *sys.orig_argv[1:]], os.environ | {MARK: "1"})
