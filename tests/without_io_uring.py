"""Runs a command under a seccomp filter that refuses io_uring, as the default profiles of containers do.

    tests/without-io-uring [--errno ENOSYS] COMMAND...

Every broker that the command starts then falls back to epoll. Like older profiles, it also refuses cachestat(2).
"""

import argparse
import ctypes
import errno
import os

from tests.harness.seccomp import IO_URING_SETUP, refuse_io_uring


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--errno", choices=["EPERM", "ENOSYS"], default="EPERM")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    error = getattr(errno, options.errno)
    refuse_io_uring(error)
    libc = ctypes.CDLL(None, use_errno=True)
    # Without the filter, this call fails with EFAULT.
    if libc.syscall(IO_URING_SETUP, 1, None) != -1 or ctypes.get_errno() != error:
        raise SystemExit("failed to install the seccomp filter")
    os.execvp(options.command[0], options.command)


if __name__ == "__main__":
    main()
