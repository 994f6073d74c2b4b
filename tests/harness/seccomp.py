"""Makes system calls fail, as the seccomp profiles of containers do."""

import ctypes
import struct
from collections.abc import Iterable

# From 424 on, all architectures number their calls alike.
IO_URING_SETUP, IO_URING_ENTER, IO_URING_REGISTER, CACHESTAT = 425, 426, 427, 451
# From linux/filter.h, linux/seccomp.h and linux/prctl.h.
LOAD, EQUAL, AT_LEAST, RETURN = 0x20, 0x15, 0x35, 0x06
ALLOW, ERROR = 0x7FFF0000, 0x00050000
NUMBER, FIRST_ARGUMENT = 0, 16
SET_NO_NEW_PRIVS, SET_SECCOMP, MODE_FILTER = 38, 22, 2

# A call, the lowest first argument with which it fails (None for any), and its errno.
Refusal = tuple[int, int | None, int]


def refuse(refusals: Iterable[Refusal]) -> None:
    """Installs a filter for this process and its descendants."""
    lines = []
    for call, first, error in refusals:
        rest = [(RETURN, 0, 0, ERROR | error)]
        if first is not None:
            rest = [(LOAD, 0, 0, FIRST_ARGUMENT), (AT_LEAST, 0, len(rest), first), *rest]
        # A failed comparison skips the rest of this refusal.
        lines += [(LOAD, 0, 0, NUMBER), (EQUAL, 0, len(rest), call), *rest]
    lines.append((RETURN, 0, 0, ALLOW))
    program = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *line) for line in lines))
    sock_fprog = struct.pack("@HP", len(lines), ctypes.addressof(program))
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(SET_NO_NEW_PRIVS, 1, 0, 0, 0) or libc.prctl(SET_SECCOMP, MODE_FILTER, sock_fprog):
        raise OSError(ctypes.get_errno(), "failed to install the seccomp filter")


def refuse_io_uring(error: int) -> None:
    """Also refuses cachestat(2). Docker's default profile fails these calls with EPERM, and Podman's with ENOSYS."""
    refuse((call, None, error) for call in (IO_URING_SETUP, IO_URING_ENTER, IO_URING_REGISTER, CACHESTAT))
