#!/usr/bin/env python3
"""Runs a command under a seccomp filter that refuses io_uring, as the default profiles of containers do.

    tests/without-io-uring [--errno ENOSYS] COMMAND...

Every broker that the command starts then falls back to epoll. Like older profiles, it also refuses cachestat(2).
"""

import argparse
import ctypes
import errno
import os
import struct

from proofs.broker import filter_calls

# These numbers are the same on x86-64 and aarch64.
IO_URING_SETUP, IO_URING_ENTER, IO_URING_REGISTER, CACHESTAT = 425, 426, 427, 451
LOAD_NUMBER, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, FAIL = 0x7FFF0000, 0x00050000


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--errno", choices=["EPERM", "ENOSYS"], default="EPERM")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    error = getattr(errno, options.errno)

    lines = [(LOAD_NUMBER, 0, 0, 0)]
    for call in IO_URING_SETUP, IO_URING_ENTER, IO_URING_REGISTER, CACHESTAT:
        lines += [(JUMP_IF_EQUAL, 0, 1, call), (RETURN, 0, 0, FAIL | error)]
    lines.append((RETURN, 0, 0, ALLOW))
    filter_calls(b"".join(struct.pack("=HBBI", *line) for line in lines))
    libc = ctypes.CDLL(None, use_errno=True)
    # Without the filter, this call fails with EFAULT.
    if libc.syscall(IO_URING_SETUP, 1, None) != -1 or ctypes.get_errno() != error:
        raise SystemExit("failed to install the seccomp filter")
    os.execvp(options.command[0], options.command)


main()
