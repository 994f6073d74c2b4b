"""MIT's KDC on loopback, with its databases, keytabs and ticket caches in one directory."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from unittest.mock import patch

from tests.harness import Failed, free_ports, wait

REALM = "EXAMPLE.TEST"
ENCRYPTION_TYPE = "aes256-cts-hmac-sha1-96"


def qualified(principal: str) -> str:
    return principal if "@" in principal else f"{principal}@{REALM}"


def run_tool(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=180)
    if done.returncode != 0:
        raise Failed(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout


class Kdc:
    """Serves REALM and `other_realms`. A principal without a realm is in REALM."""

    def __init__(self, directory: Path, other_realms: tuple[str, ...]):
        self.directory, self.realms = directory, (REALM, *other_realms)
        [self.port] = free_ports(1)
        self.process: subprocess.Popen[bytes] | None = None
        self.config = directory / "krb5.conf"
        address = f"127.0.0.1:{self.port}"
        directory.mkdir()
        self.config.write_text(f"""\
[libdefaults]
    default_realm = {REALM}
    dns_lookup_kdc = false
    dns_lookup_realm = false
    dns_uri_lookup = false
    dns_canonicalize_hostname = false
    rdns = false
    qualify_shortname = ""
    udp_preference_limit = 1
[realms]
""" + "".join(f"    {realm} = {{\n        kdc = {address}\n    }}\n" for realm in self.realms))
        (directory / "kdc.conf").write_text(f"""\
[kdcdefaults]
    kdc_listen = {address}
    kdc_tcp_listen = {address}
[logging]
    default = FILE:{directory}/log
[realms]
""" + "".join(f"""\
    {realm} = {{
        database_name = {directory}/{realm}.db
        key_stash_file = {directory}/{realm}.stash
        supported_enctypes = {ENCRYPTION_TYPE}:normal
    }}
""" for realm in self.realms))

    @property
    def environment(self) -> dict[str, str]:
        """Keeps the Kerberos library away from the machine's configuration, keytabs and caches."""
        return {
            "KRB5_CONFIG": str(self.config),
            "KRB5_KDC_PROFILE": f"{self.directory}/kdc.conf",
            "KRB5CCNAME": f"FILE:{self.directory}/absent.cache",
            "KRB5_KTNAME": f"FILE:{self.directory}/absent.keytab",
            "KRB5_CLIENT_KTNAME": f"FILE:{self.directory}/absent.keytab",
            # No login may depend on a file for replays.
            "KRB5RCACHEDIR": f"{self.directory}/absent",
            "KAFKA_OPTS": "",
            "PATH": f"{os.environ['PATH']}:/usr/sbin",
        }

    def admin(self, *command: str | Path, realm: str = REALM) -> None:
        run_tool("kadmin.local", "-r", realm, *command)

    def keytab(self, principal: str) -> Path:
        return self.directory / f"{qualified(principal).replace('/', '_')}.keytab"

    def add(self, *principals: str) -> None:
        """Creates each with a keytab of its own. They need pre-authentication, as most sites' principals do."""
        for principal in map(qualified, principals):
            self.admin("addprinc", "-randkey", "+requires_preauth", principal, realm=principal.partition("@")[2])
            self.export_key(principal)

    def export_key(self, principal: str) -> None:
        """Appends the current key to the principal's keytab."""
        realm = qualified(principal).partition("@")[2]
        self.admin("ktadd", "-norandkey", "-k", self.keytab(principal), qualified(principal), realm=realm)

    def change_key(self, principal: str) -> None:
        """Gives the principal the next key version, which its keytab lacks until `export_key`."""
        self.admin("cpw", "-randkey", principal)

    def limit_lifetime(self, principal: str, seconds: int) -> None:
        """Applies to new tickets, both of the principal and for it."""
        self.admin("modprinc", "-maxlife", f"{seconds}s", principal)

    def trust(self, realm: str, by: str = REALM) -> None:
        """Lets the principals of that realm get tickets for services in the other."""
        for database in by, realm:
            self.admin("addprinc", "-pw", "cross-realm", f"krbtgt/{by}@{realm}", realm=database)

    def kinit(self, principal: str, *options: str) -> Path:
        """Returns a new ticket cache."""
        cache = Path(mkdtemp(dir=self.directory)) / "cache"
        run_tool("kinit", "-k", "-t", self.keytab(principal), "-c", cache, *options, qualified(principal))
        return cache

    @contextmanager
    def realm_at(self, realm: str, port: int) -> Iterator[None]:
        """Clients look for that realm's KDC at another port."""
        original, entry = self.config.read_text(), f"{realm} = {{\n        kdc = 127.0.0.1:"
        self.configure(original.replace(f"{entry}{self.port}", f"{entry}{port}"))
        try:
            yield
        finally:
            self.configure(original)

    def configure(self, text: str) -> None:
        """Replaces krb5.conf at once."""
        staged = self.config.with_suffix(".new")
        staged.write_text(text)
        staged.replace(self.config)

    def count_logged(self, *texts: str) -> int:
        """How many lines of the KDC's log have all texts."""
        return sum(all(it in line for it in texts) for line in (self.directory / "log").read_text().splitlines())

    def start(self) -> None:
        command = ["krb5kdc", "-n", *(word for realm in self.realms for word in ("-r", realm))]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait("the KDC listens", self.is_listening, pause=0.01)

    def is_listening(self) -> bool:
        if self.process.poll() is not None:
            raise Failed(f"the KDC exited:\n{(self.directory / 'log').read_text()}")
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    @contextmanager
    def dead(self) -> Iterator[None]:
        """Connections to the KDC are refused."""
        self.kill()
        try:
            yield
        finally:
            self.start()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """The kernel accepts connections to the KDC, and no request is answered."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WNOWAIT)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def has_waiting_client(self) -> bool:
        """Whether a connection to the KDC is established."""
        sockets = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        return any(local.endswith(f":{self.port:04X}") and state == "01" for _, local, _, state, *_ in sockets)


@contextmanager
def running_kdc(directory: Path, other_realms: tuple[str, ...]) -> Iterator[Kdc]:
    """Meanwhile this process and its children have the KDC's environment."""
    kdc = Kdc(directory, other_realms)
    with patch.dict(os.environ, kdc.environment):
        for realm in kdc.realms:
            run_tool("kdb5_util", "-r", realm, "-P", "master-key", "create", "-s")
        try:
            kdc.start()
            yield kdc
        finally:
            kdc.kill()
