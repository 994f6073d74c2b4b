"""run [FILE...]: starts the compose files in this folder, which are written for other images, with Millstream's.

Each service becomes a process with its own network and root directory, the user, entry point and file of Millstream's
image, and the service's variables and volumes. Bind mounts come from a folder of generated certificates and passwords.
A file's `x-test` says what to expect:

    bootstrap   where clients connect
    data        the directory that holds the partitions, which has to be on a volume
    client      the client that produces and consumes; see `client_properties`
    refused     other clients, each with a pattern of the `error` that it gets, and perhaps its own `bootstrap`
    mistakes    changes to the first service's variables, each with a pattern of the `error` with which it exits

It takes root; without it the status is 4. `tests/clients/setup.sh python yaml` installs what it needs.
"""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness import CACHE, MILLSTREAM, ROOT, Failed, expect, say, wait
from tests.harness.network import Network, inside, run

HERE = Path(__file__).resolve().parent

# On the suite's own tmpfs, which ends with it. Nothing here is ever deleted: the roots have the machine's /usr mounted.
WORK = Path("/run/environment")
BINDS = WORK / "binds"
USER = 900
ENTRY_POINT = ["/millstream", "serve", "--kafka-env", "/etc/millstream/server.properties"]
IMAGE_SETTINGS = "listeners=PLAINTEXT://:9092\nmillstream.metrics.listener=0.0.0.0:9644\n"
# What Kubernetes adds to every pod beside a service named kafka.
SERVICE_VARIABLES = {"KAFKA_PORT": "tcp://10.96.0.7:9092", "KAFKA_SERVICE_HOST": "10.96.0.7"}
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def make_binds():
    """One self-signed certificate, CN=kafka, serves as authority, as every node's and as the clients'."""
    key, certificate = BINDS / "pem/kafka.keystore.key", BINDS / "pem/kafka.keystore.pem"
    key.parent.mkdir(parents=True)
    names = ",".join(f"DNS:kafka{suffix}" for suffix in ["", "-1", "-2", "-3"])
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1",
        "-subj", "/CN=kafka", "-addext", f"subjectAltName={names}", "-keyout", key, "-out", certificate)
    shutil.copy(certificate, BINDS / "pem/kafka.truststore.pem")
    write(BINDS / "client.pem", key.read_text() + certificate.read_text())
    for store, password in [
        ("secrets/kafka.keystore.jks", "keystore-secret"),
        ("secrets/kafka.truststore.jks", "truststore-secret"),
        ("jks/kafka.keystore.jks", "certificate-secret"),
        ("jks/kafka.truststore.jks", "certificate-secret"),
    ]:
        (BINDS / store).parent.mkdir(exist_ok=True)
        run("openssl", "pkcs12", "-export", "-inkey", key, "-in", certificate, "-passout", f"pass:{password}",
            "-out", BINDS / store)
    for name in "keystore", "truststore", "alice":
        write(BINDS / f"secrets/{name}_password", f"{name}-secret\n")
    accounts = " ".join(f'user_{user}="{user}-secret"' for user in ["broker", "admin", "bob"])
    module = f'{PLAIN_MODULE} required username="broker" password="broker-secret" {accounts};'
    write(BINDS / "secrets/jaas.conf", f"KafkaServer {{ {module} }};\n")
    write(BINDS / "config/server.properties",
          "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n")
    run("chmod", "-R", "a+rX", BINDS)


def client_properties(client):
    """`protocol`; for SASL `mechanism`, `user` and perhaps a `password` other than USER-secret; `certificate: true`."""
    properties = {"security.protocol": client.get("protocol", "PLAINTEXT")}
    if "SSL" in properties["security.protocol"]:
        properties |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": BINDS / "pem/kafka.truststore.pem"}
    if client.get("certificate"):
        properties |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": BINDS / "client.pem"}
    if user := client.get("user"):
        module = PLAIN_MODULE if client["mechanism"] == "PLAIN" else SCRAM_MODULE
        password = client.get("password", f"{user}-secret")
        properties["sasl.mechanism"] = client["mechanism"]
        properties["sasl.jaas.config"] = f'{module} required username="{user}" password="{password}";'
    return "".join(f"{name}={value}\n" for name, value in properties.items())


class Container:
    def __init__(self, name, service, directory, network):
        self.name, self.root, self.log_file = name, directory / name / "root", directory / name / "log"
        self.host = network.host()
        self.space = network.spaces[self.host]
        self.ports = [int(str(mapping).split(":")[-1]) for mapping in service.get("ports", [])]
        variables = service["environment"]
        if isinstance(variables, list):
            variables = dict(variable.split("=", 1) for variable in variables)
        self.variables = SERVICE_VARIABLES | variables
        self.process = None
        self.volumes = {}
        for path in "/usr", "/lib", "/lib64", "/proc", "/sys", "/dev", "/etc/hosts":
            if Path(path).exists():
                self.mount(Path(path), path, "--rbind")
        self.mount(MILLSTREAM, ENTRY_POINT[0])
        write(self.inner(ENTRY_POINT[-1]), (ROOT / "src/package/server.properties").read_text() + IMAGE_SETTINGS)
        write(self.inner("/etc/nsswitch.conf"), "hosts: files\n")
        self.inner("/tmp").mkdir()
        self.inner("/tmp").chmod(0o1777)
        for volume in ["anonymous:/var/lib/millstream", *service.get("volumes", [])]:
            source, target = volume.split(":")[:2]
            if source.startswith("./"):
                self.mount(BINDS / source, target)
            else:
                self.volumes[target] = directory / name / source
                self.volumes[target].mkdir()
                os.chown(self.volumes[target], USER, USER)
                self.mount(self.volumes[target], target)

    def inner(self, path):
        return self.root / path.lstrip("/")

    def mount(self, source, target, how="--bind"):
        point = self.inner(target)
        if source.is_dir():
            point.mkdir(parents=True, exist_ok=True)
        else:
            write(point, "")
        run("mount", how, source, point)

    def start(self, changes=None):
        variables = [f"{name}={json.dumps(value) if isinstance(value, bool) else value}"
                     for name, value in (self.variables | (changes or {})).items()]
        command = ["nsenter", f"--net=/run/netns/{self.space}", "unshare", "--uts",
                   "sh", "-c", 'echo "$0" >/proc/sys/kernel/hostname && exec "$@"', self.name,
                   "chroot", f"--userspec={USER}:{USER}", self.root, "/usr/bin/env", "-i", *variables, *ENTRY_POINT]
        with self.log_file.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    @property
    def log(self):
        return self.log_file.read_text() if self.log_file.exists() else ""

    def accepts(self, port):
        with socket.socket() as connection:
            return connection.connect_ex((self.host, port)) == 0

    def on_volume(self, path):
        """Where a path of the container is kept when the container is gone."""
        [found] = [source / Path(path).relative_to(target) for target, source in self.volumes.items()
                   if Path(path).is_relative_to(target)]
        return found


class Project:
    def __init__(self, file, network):
        convert = "import json, sys, yaml; json.dump(yaml.safe_load(sys.stdin), sys.stdout)"
        text = subprocess.check_output([CACHE / "venv-yaml/bin/python", "-c", convert], input=file.read_bytes())
        document = json.loads(text)
        self.directory, self.test = WORK / file.stem, document["x-test"]
        self.containers = [Container(name, it, self.directory, network) for name, it in document["services"].items()]
        hosts = "".join(f"{container.host} {container.name}\n" for container in self.containers)
        Path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{hosts}")

    def attempt(self, client, *arguments, given="", seconds=20):
        properties = client_properties(client)
        file = self.directory / f"client-{abs(hash(properties))}.properties"
        file.write_text(properties)
        bootstrap = client.get("bootstrap", self.test["bootstrap"])
        options = ["-b", bootstrap, "--command-config", file, "--timeout", str(seconds)]
        return subprocess.run([MILLSTREAM, *arguments, *options], input=given, capture_output=True, text=True)

    def millstream(self, *arguments, given=""):
        done = self.attempt(self.test.get("client", {}), *arguments, given=given)
        expect(f"{' '.join(arguments)} succeeds: {done.stderr}", done.returncode == 0)
        return done.stdout

    def up(self):
        """Returns the cluster's id once all brokers serve."""
        for container in self.containers:
            container.start()
        brokers = [container for container in self.containers if container.ports]
        cluster = {}

        def is_up():
            for container in self.containers:
                expect(f"{container.name} runs", container.process.poll() is None)
            if not all(container.accepts(port) for container in brokers for port in container.ports):
                return False
            done = self.attempt(self.test.get("client", {}), "cluster", "describe", "--json", seconds=2)
            cluster.update(json.loads(done.stdout) if done.returncode == 0 else {})
            return sum(not broker["fenced"] for broker in cluster.get("brokers", [])) == len(brokers)

        wait("all brokers serve, also at their published ports", is_up, 30, 0.1)
        return cluster["cluster_id"]

    def kill(self):
        for container in self.containers:
            if container.process:
                container.process.kill()
                container.process.wait()

    def check_records(self):
        read = sorted(self.millstream("consume", "kept", "--count", "3").split())
        expect(f"all records are read: {read}", read == ["a", "b", "c"])

    def check_refusal(self, client):
        done = self.attempt(client, "topics", "create", "forbidden", seconds=2)
        expect(f"{client} is refused: {done.stderr}", done.returncode == 1 and re.search(client["error"], done.stderr))

    def check_mistake(self, mistake):
        container = self.containers[0]
        container.start({name: value for name, value in mistake.items() if name != "error"})
        wait(f"the node exits with {mistake}", lambda: container.process.poll() is not None, 20, 0.02)
        is_named = re.search(mistake["error"], container.log.splitlines()[-1])
        expect(f"the error matches {mistake}", container.process.returncode == 1 and is_named)
        expect("the log has no password", "-secret" not in container.log)

    def check(self):
        cluster_id = self.up()
        brokers = [container for container in self.containers if container.ports]
        for name, value in self.containers[0].variables.items():
            expect(f"the cluster's id, {cluster_id}, is {name}", not name.endswith("CLUSTER_ID") or value == cluster_id)
        self.millstream("topics", "create", "kept", "-p", "3")
        self.millstream("produce", "kept", "--partitioner", "round-robin", given="a\nb\nc\n")
        self.check_records()
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.check_refusal, self.test.get("refused", [])))
        for container in brokers:
            segments = list(container.on_volume(self.test["data"]).glob("kept-*/*.log"))
            expect(f"the volume of {container.name} has a replica of each partition", len(segments) == 3)
        for container in self.containers:
            expect("the log has no password", "-secret" not in container.log)
            expect("the log has no service variable", not re.search("|".join(SERVICE_VARIABLES), container.log))
        if len(self.containers) == 1:
            [container] = self.containers
            container.process.terminate()
            expect("it stops cleanly", container.process.wait(20) == 0)
            for mistake in self.test.get("mistakes", []):
                self.check_mistake(mistake)
            expect("the cluster keeps its id", self.up() == cluster_id)
            self.check_records()


def main():
    files = [Path(name).resolve() for name in sys.argv[1:]] or sorted(HERE.glob("*.yaml"))
    try:
        inside()
        network = Network()
        write(WORK / "hosts", "")
        run("mount", "--bind", WORK / "hosts", "/etc/hosts")
    except subprocess.CalledProcessError as error:
        say(f"no namespaces of its own: {error.cmd}: {error.stderr.decode().strip()}")
        return 4
    os.umask(0o022)
    make_binds()
    failures = 0
    for file in files:
        began = time.monotonic()
        project = Project(file, network)
        try:
            project.check()
            say(f"{file.stem}: passed in {time.monotonic() - began:.1f} s")
        except Failed as error:
            failures += 1
            for container in project.containers:
                say(f"--- the end of the log of {container.name}\n{container.log[-3000:]}")
            say(f"{file.stem}: FAILED: {error}")
        finally:
            project.kill()
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
