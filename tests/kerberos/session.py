"""A connection that logs in with GSSAPI (RFC 4752) one token at a time."""

from pathlib import Path

from tests.harness import Failed
from tests.harness.protocol import Connection, decode_response, encode_request, errors, record_batch
from .gss import Initiator
from .kdc import REALM

SERVICE = f"kafka/localhost@{REALM}"
NO_SECURITY_LAYER = b"\x01\0\0\0"
REQUEST_TIMED_OUT, TOPIC_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED = 7, 29, 58


class Refused(Exception):
    """A failed login. `code` is None if the broker closed the connection without a response."""

    def __init__(self, code: int | None, message: str):
        super().__init__(code, message)
        self.code = code


class Session(Connection):
    # From the latest SaslAuthenticate response.
    lifetime_ms = 0

    def login(self, cache: Path, target: str = SERVICE, mutual: bool = False, authorization_id: str = "") -> Session:
        """Also re-authenticates."""
        initiator = Initiator(cache, target, mutual)
        self.finish_login(initiator, self.begin_login(initiator.step()), authorization_id)
        return self

    def begin_login(self, token: bytes) -> bytes:
        if codes := errors(self.call("SaslHandshake", {"Mechanism": "GSSAPI"})):
            raise Failed(f"SaslHandshake: errors {codes}")
        return self.authenticate(token)

    def finish_login(self, initiator: Initiator, challenge: bytes, authorization_id: str = "") -> None:
        if not initiator.is_established:
            challenge = self.authenticate(initiator.step(challenge))
        offer = initiator.unwrap(challenge)
        if len(offer) != 4 or offer[0] != NO_SECURITY_LAYER[0]:
            raise Failed(f"the broker offers the security layers {offer.hex()}")
        if rest := self.authenticate(initiator.wrap(NO_SECURITY_LAYER + authorization_id.encode())):
            raise Failed(f"the last SaslAuthenticate response has the token {rest.hex()}")

    def authenticate(self, token: bytes) -> bytes:
        frame = self.exchange(encode_request("SaslAuthenticate", 2, {"AuthBytes": token}))
        if frame is None:
            raise Refused(None, "closed during the exchange")
        response = decode_response("SaslAuthenticate", 2, frame)
        if response["ErrorCode"]:
            raise Refused(response["ErrorCode"], response["ErrorMessage"])
        self.lifetime_ms = response["SessionLifetimeMs"]
        return response["AuthBytes"]

    def is_served(self) -> bool:
        frame = self.exchange(encode_request("Metadata", 12, {"Topics": []}))
        return frame is not None and bool(decode_response("Metadata", 12, frame)["Brokers"])

    def produce(self, topic: str, timeout_ms: int = 30_000) -> int:
        """Writes a record to partition 0 with acks=all, and returns the error code."""
        data = {"Name": topic, "PartitionData": [{"Records": record_batch()}]}
        response = self.call("Produce", {"Acks": -1, "TimeoutMs": timeout_ms, "TopicData": [data]}, 9)
        return max(errors(response), default=0)
