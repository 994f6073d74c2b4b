"""Has the Java client, franz-go and kcat (librdkafka) log in from keytabs.

The Java and Go programs take the broker's certificate, and then one argument for each attempt, with its fields joined
by commas. They print one outcome a line.
"""

import os
import subprocess
import uuid
from pathlib import Path
from typing import NamedTuple

from tests.harness import CACHE, Failed, java
from tests.harness.nodes import QUICK
from .kdc import run_tool

# The outcomes. The login is refused, whereas the topic is denied.
OK, REFUSED, DENIED = "ok", "refused", "denied"
# The actions: write a record and read it back, or write until the session has been renewed.
ROUND_TRIP, REAUTHENTICATE = "round-trip", "reauthenticate"


class Attempt(NamedTuple):
    action: str
    broker: str
    protocol: str
    principal: str
    keytab: str
    topic: str


def with_java(certificate: Path, attempts: list[Attempt]) -> list[str]:
    options = [*QUICK, f"-Djava.security.krb5.conf={os.environ['KRB5_CONFIG']}"]
    return run_tool(*java("KerberosLogins", options=options), certificate, *map(",".join, attempts)).splitlines()


def with_franz_go(certificate: Path, attempts: list[Attempt]) -> list[str]:
    return run_tool(CACHE / "bin/kerberos", certificate, *map(",".join, attempts)).splitlines()


def with_kcat(certificate: Path, attempts: list[Attempt]) -> list[str]:
    """Only for round trips: Debian's librdkafka cannot re-authenticate."""
    return [kcat_round_trip(certificate, attempt) for attempt in attempts]


def kcat_round_trip(certificate: Path, attempt: Attempt) -> str:
    value = uuid.uuid4().hex
    properties = {
        "security.protocol": attempt.protocol,
        "ssl.ca.location": certificate,
        "broker.address.family": "v4",
        "sasl.mechanism": "GSSAPI",
        "sasl.kerberos.principal": attempt.principal,
        "sasl.kerberos.keytab": attempt.keytab,
        "fetch.wait.max.ms": 10,
    }
    command = ["kcat", "-b", attempt.broker, "-t", attempt.topic, "-p", "0"]
    command += [f"-X{name}={setting}" for name, setting in properties.items()]

    def kcat(*arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        # librdkafka runs kinit into the default cache, and would renew another principal's ticket that it finds there.
        environment = os.environ | {"KRB5CCNAME": f"FILE:{certificate.with_name(uuid.uuid4().hex)}"}
        return subprocess.run([*command, *arguments], input=given, env=environment, capture_output=True, text=True,
                              timeout=120)

    produced = kcat("-P", given=value)
    if produced.returncode == 0:
        consumed = kcat("-C", "-o", "-1", "-c", "1")
        return OK if consumed.stdout.strip() == value else f"wrote {value} and read {consumed}"
    for text, outcome in ("SASL authentication error", REFUSED), ("Topic authorization failed", DENIED):
        if text in produced.stderr:
            return outcome
    raise Failed(f"kcat: {attempt}: {produced.stderr}")
