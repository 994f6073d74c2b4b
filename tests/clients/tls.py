"""tls [LIBRARY...]: Java, librdkafka and franz-go with client certificates, under TLS 1.2 and 1.3, through a relay.

The scenes are key updates, split and damaged TLS records, a renewed key store, and ACLs. One broker has a listener and
a relay for each client. All listeners accept both versions, so TLS 1.2 takes the fallback from rustls to OpenSSL.

A client is a program (java/TlsClient.java, python/tls_client.py, go/cmd/tlsclient) with the arguments BROKER VERSION,
which finds Alice's certificate in its working directory. It logs warnings to stderr, and answers each line of input:

    open TOPIC AUTHORITY    replaces its idempotent producer and its consumer, which starts at offset 0: `ok`
    write TOPIC VALUE...    waits for the acknowledgements: `ok`, or `denied` by an ACL
    read COUNT              the next values
"""

import random
import select
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager

from tests.harness import CACHE, ROOT, Failed, expect, expect_equal, free_ports, java, run_main, say, wait
from tests.harness.nodes import QUICK
from tests.harness.records import split_batches
from tests.harness.tls_relay import Relay, is_alert, is_key_update
from tests.proofs.tls import (
    AUTHORIZER,
    DIRECTORY,
    KEYS,
    connect,
    context,
    make_certificates,
    openssl,
    run_cli,
    tls_broker,
)

LIBRARIES = {
    "java": java("TlsClient", options=[*QUICK, f"-Djava.security.properties={KEYS}/java.security"]),
    "librdkafka": [sys.executable, str(ROOT / "tests/clients/python/tls_client.py")],
    "franz-go": [str(CACHE / "bin/tlsclient")],
}
# Only Java can be made to start key updates: here after each MiB in either direction.
JAVA_SECURITY = "jdk.tls.keyLimits=AES/GCM/NoPadding KeyUpdate 2^20\n"
VERSIONS = "TLSv1.2", "TLSv1.3"
PATIENCE_SECONDS = 60
# A request with this value has several TLS records, and no other request or response is as large.
LARGE_BYTES = 60_000
# The sizes of the values of each write: small batches, values around the size of a TLS record, and pipelined batches.
WRITES = [*([size] for size in range(2, 400, 20)), [16_200], [16_384], [100] * 2000, [900_000], [150_000] * 12]
FORBIDDEN_TOPIC = "forbidden"


def flip(record, at):
    return record[:at] + bytes([record[at] ^ 1]) + record[at:][1:]


# The damage is at the end of a value. A bad or incomplete tag leaves the plaintext intact, so a broker that used it
# before the check would append the batch.
DAMAGES = {
    "an altered body": lambda record, _: flip(record, len(record) // 2),
    "an altered tag": lambda record, _: flip(record, -1),
    "a replayed record": lambda record, previous: previous + record,
    "a record cut in its body": lambda record, _: record[: len(record) // 2],
    "a record cut in its tag": lambda record, _: record[:-1],
}


class Client:
    """A process of one library under one version, with its topic, and the relay in front of its listener."""

    def __init__(self, library, version):
        self.library, self.version, self.name = library, version, f"{library}-{version}"
        self.listener = self.name.upper().replace("-", "_").replace(".", "_")
        self.relay, self.random = Relay(*free_ports(1)), random.Random(self.name)
        self.written, self.position, self.first_connection = [], 0, 0
        self.log = KEYS / f"{self.name}.log"
        with self.log.open("w") as log:
            command, pipe = [*LIBRARIES[library], self.relay.address, version], subprocess.PIPE
            self.process = subprocess.Popen(command, cwd=KEYS, stdin=pipe, stdout=pipe, stderr=log, text=True)

    def close(self):
        self.process.kill()
        self.process.communicate()
        self.relay.close()

    def tell(self, *words):
        print(*words, file=self.process.stdin, flush=True)

    def answer(self):
        expect("the client answers in time", select.select([self.process.stdout], [], [], PATIENCE_SECONDS)[0])
        expect("the client is running", line := self.process.stdout.readline())
        return line.strip()

    def open(self, authority):
        # The broker may still answer the last fetch of the closed consumer, so its connections no longer count.
        self.first_connection = len(self.relay.connections)
        self.tell("open", self.name, authority)
        expect_equal("opening", self.answer(), "ok")
        self.position = 0

    def begin_write(self, sizes):
        values = [self.random.randbytes(size // 2).hex() for size in sizes]
        self.written += values
        self.tell("write", self.name, *values)

    def end_write(self):
        expect_equal("writing", self.answer(), "ok")

    def write(self, sizes):
        self.begin_write(sizes)
        self.end_write()

    def read(self):
        expected, self.position = self.written[self.position :], len(self.written)
        self.tell("read", len(expected))
        expect("the consumer reads each value once, in order and unchanged", self.answer().split() == expected)

    def round_trip(self, writes):
        """Returns the producer's connection and the consumer's. Neither may be replaced, and nothing may be logged."""
        logged = len(self.log.read_text())
        before = {it: (it.from_client.bytes, it.from_broker.bytes) for it in self.relay.connections}
        for sizes in writes:
            self.write(sizes)
        self.read()
        producers, consumers = [], []
        for it in self.relay.connections[self.first_connection :]:
            sent, received = before.get(it, (0, 0))
            producers += [it] * (it.from_client.bytes - sent >= LARGE_BYTES)
            consumers += [it] * (it.from_broker.bytes - received >= LARGE_BYTES)
        expect_equal("the connections that produced and that fetched", (len(producers), len(consumers)), (1, 1))
        for it in producers + consumers:
            expect_equal("the version", it.version, self.version)
            expect("the connection is still open", not it.has_broker_closed)
        expect_equal("the client's warnings", self.log.read_text()[logged:], "")
        return producers[0], consumers[0]


def stored_batches(broker, topic, offset=0):
    with closing(connect(broker, context("broker"))) as wire:
        return [batch for _, batch in split_batches(wire.fetch(topic, {0: offset}, 64 << 20, wait_ms=0)[0])]


def key_updates(_broker, client):
    client.open("both-cas.crt")
    producer, consumer = client.round_trip(WRITES)
    expect("no client reconnects", client.round_trip([[LARGE_BYTES]]) == (producer, consumer))
    if client.version != "TLSv1.3":
        return
    # The broker has sent more than 25 TLS records to the producer, and more than 180 to the consumer.
    for connection, least in (producer, 3), (consumer, 25):
        count = connection.from_broker.key_updates
        expect(f"the broker updates its key at least {least} times, not {count}", count >= least)
    if client.library == "java":
        expect("the producer updates its key repeatedly", producer.from_client.key_updates >= 2)
    else:
        # Java clients before 3.1.1 disconnect if the broker asks them for an update (KAFKA-13418).
        expect_equal("the updates that the broker has asked for", consumer.from_client.key_updates, 0)


def split_records(_broker, client):
    """New connections, so that the handshakes are split, too."""
    client.relay.is_splitting = True
    client.open("both-cas.crt")
    client.round_trip([[2], [100] * 500, [200_000] * 3])
    client.relay.is_splitting = False


def damaged_records(broker, client):
    for name, damage in DAMAGES.items():
        # The connection has nothing else in flight, so any response would be to the damaged request.
        client.write([2])
        end, earlier = len(client.written), {it for it in client.relay.connections if it.is_damaged}
        client.relay.damage_once(damage, LARGE_BYTES)
        client.begin_write([LARGE_BYTES])

        def closed(earlier=earlier):
            return {it for it in client.relay.connections if it.is_damaged and it.has_broker_closed} - earlier

        # The client's own timeout does not reach the broker.
        wait(f"the broker closes the connection after {name}", closed, PATIENCE_SECONDS, 0.005)
        (connection,) = closed()
        answered = [len(it) for it in connection.after_damage if not is_alert(it) and not is_key_update(it)]
        expect_equal(f"the sizes of the TLS records that answer {name}", answered, [])
        expect_equal(f"the batches appended after {name}", len(stored_batches(broker, client.name, end)), 0)
        connection.close()
        client.end_write()
    client.read()


def renewal(broker, clients):
    """The new certificate is from another authority, so a client that trusts only that one must have seen it."""
    before = {}
    for client in clients:
        with scene(client, "before the renewal"):
            before[client] = client.round_trip([[LARGE_BYTES]])
    openssl("req -new -key renewed.key -out request -subj /O=Example/CN=broker")
    openssl("x509 -req -in request -CA other-ca.crt -CAkey other-ca.key -extfile names -out reissued.crt")
    (KEYS / "next.pem").write_text((KEYS / "renewed.key").read_text() + (KEYS / "reissued.crt").read_text())
    (KEYS / "next.pem").replace(KEYS / "current.pem")
    wait("all listeners reload", lambda: broker.log.count("reloaded the TLS stores") >= len(clients))
    for client in clients:
        with scene(client, "renewal"):
            expect("open connections go on", client.round_trip([[LARGE_BYTES]] * 3) == before[client])
            client.open("other-ca.crt")
            client.round_trip([[LARGE_BYTES]])


def principal(_broker, client):
    """Only Alice may use the client's topic, as the other scenes did. A super user could also write to this one."""
    client.tell("write", FORBIDDEN_TOPIC, "value")
    expect_equal("writing without an ACL", client.answer(), "denied")


def stored_once(broker, client):
    batches = stored_batches(broker, client.name)
    expect_equal("the stored records", sum(int.from_bytes(it[57:61]) for it in batches), len(client.written))
    expect("every batch has a producer id", all(int.from_bytes(it[43:51], signed=True) >= 0 for it in batches))
    expect("batches are small and large", min(map(len, batches)) < 100 and max(map(len, batches)) > 900_000)


@contextmanager
def scene(client, name):
    try:
        yield
    except Failed as failure:
        raise Failed(f"{client.name}, {name}: {failure}\n{client.log.read_text()[-3000:]}") from None
    say(f"ok {client.name}: {name}")


def play(broker, clients, *scenes):
    for client in clients:
        for function in scenes:
            with scene(client, function.__name__.replace("_", " ")):
                function(broker, client)


def broker_for(clients):
    """The suite's own listener keeps its key store, and its certificate is the super user's."""
    (port,) = free_ports(1)
    own = f"ADMIN://127.0.0.1:{port}"
    return tls_broker(
        f"listeners={own}," + ",".join(f"{it.listener}://127.0.0.1:{it.relay.target}" for it in clients),
        f"advertised.listeners={own}," + ",".join(f"{it.listener}://{it.relay.address}" for it in clients),
        "listener.security.protocol.map=ADMIN:SSL," + ",".join(f"{it.listener}:SSL" for it in clients),
        "inter.broker.listener.name=ADMIN",
        f"listener.name.admin.ssl.keystore.location={KEYS}/broker.pem",
        f"ssl.keystore.location={shutil.copy(KEYS / 'broker.pem', KEYS / 'current.pem')}",
        "ssl.client.auth=required",
        "millstream.ssl.key.update.records=5",
        f"authorizer.class.name={AUTHORIZER}",
        "super.users=User:CN=broker,O=Example",
    )


def create_topics(broker, topics):
    with closing(connect(broker, context("broker"))) as wire:
        for topic in *topics, FORBIDDEN_TOPIC:
            wire.create_topic(topic, 1)
    for grant in (
        f"--operation Read --operation Write --topic {' --topic '.join(topics)}",
        f"--operation Describe --topic {FORBIDDEN_TOPIC} --group *",
    ):
        command = f"acls add --allow User:CN=Alice,O=Example {grant}"
        done = run_cli(broker.port, [f"ssl.keystore.location={KEYS}/broker.pem"], *command.split())
        expect(f"{command}: {done.stderr}", done.returncode == 0)


def main():
    libraries = sys.argv[1:] or LIBRARIES
    if not set(libraries) <= set(LIBRARIES):
        sys.exit(__doc__)
    with DIRECTORY, ExitStack() as stack:
        make_certificates()
        (KEYS / "both-cas.crt").write_text((KEYS / "ca.crt").read_text() + (KEYS / "other-ca.crt").read_text())
        (KEYS / "java.security").write_text(JAVA_SECURITY)
        clients = [stack.enter_context(closing(Client(it, version))) for it in libraries for version in VERSIONS]
        broker = stack.enter_context(broker_for(clients))
        try:
            create_topics(broker, [it.name for it in clients])
            play(broker, clients, key_updates, split_records, damaged_records)
            renewal(broker, clients)
            play(broker, clients, principal, stored_once)
            broker.stop()
        except Exception:
            say(f"--- the end of the broker's log\n{broker.log[-3000:]}")
            raise


if __name__ == "__main__":
    run_main(main)
