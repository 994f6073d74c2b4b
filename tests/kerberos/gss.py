"""The initiator of a GSS-API context (RFC 2744), through MIT's library."""

from ctypes import CDLL, Structure, byref, c_char_p, c_size_t, c_uint32, c_void_p, cast, string_at
from pathlib import Path

from tests.harness import Failed

LIBRARY = CDLL("libgssapi_krb5.so.2")
CONTINUE_NEEDED = 1
MUTUAL_FLAG, INTEGRITY_FLAG = 2, 32
MECHANISM_CODE = 2


class Buffer(Structure):
    _fields_ = [("length", c_size_t), ("value", c_void_p)]

    @classmethod
    def of(cls, data: bytes) -> Buffer:
        return cls(len(data), cast(c_char_p(data), c_void_p))

    def __bytes__(self) -> bytes:
        return string_at(self.value, self.length)


def call(function: str, *arguments) -> int:
    """Returns the major status, unless it is an error."""
    minor = c_uint32()
    major = getattr(LIBRARY, function)(byref(minor), *arguments)
    if major not in (0, CONTINUE_NEEDED):
        text = Buffer()
        LIBRARY.gss_display_status(byref(c_uint32()), minor, MECHANISM_CODE, None, byref(c_uint32()), byref(text))
        raise Failed(f"{function}: status {major:#x}: {bytes(text).decode()}")
    return major


class Initiator:
    """One context with the principal `target`. A test makes few, so the library's memory is not released."""

    def __init__(self, cache: Path, target: str, mutual: bool = False):
        self.cache, self.flags = cache, INTEGRITY_FLAG | (MUTUAL_FLAG if mutual else 0)
        self.context, self.target = c_void_p(), c_void_p()
        self.is_established = False
        name_type = c_void_p.in_dll(LIBRARY, "GSS_KRB5_NT_PRINCIPAL_NAME")
        call("gss_import_name", byref(Buffer.of(target.encode())), name_type, byref(self.target))

    def step(self, token: bytes = b"") -> bytes:
        """Takes the acceptor's token, if there is one yet, and returns the next for it."""
        output = Buffer()
        call("gss_krb5_ccache_name", f"FILE:{self.cache}".encode(), None)
        major = call("gss_init_sec_context", None, byref(self.context), self.target, None, self.flags, 0, None,
                     byref(Buffer.of(token)), None, byref(output), None, None)
        self.is_established = major != CONTINUE_NEEDED
        return bytes(output)

    def wrap(self, message: bytes) -> bytes:
        output = Buffer()
        call("gss_wrap", self.context, 0, 0, byref(Buffer.of(message)), None, byref(output))
        return bytes(output)

    def unwrap(self, token: bytes) -> bytes:
        output = Buffer()
        call("gss_unwrap", self.context, byref(Buffer.of(token)), byref(output), None, None)
        return bytes(output)
