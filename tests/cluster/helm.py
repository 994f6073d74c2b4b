"""helm [values] [plain] [secured] [racks]: installs and upgrades the chart in src/package/helm with the real helm.

Kubernetes' API server, controllers and scheduler are real, and enforce the restricted Pod Security Standard. The pods
are real nodes, but machines.py stands in for the kubelet and the cluster's network, and containers.py for the engine.

It takes root; without it the status is 4. It needs `tests/clients/setup.sh python yaml busybox helm`.
"""

import json
import re
import socket
import ssl
import subprocess
import sys
import threading
import tomllib
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.harness import ROOT, expect
from tests.harness.network import Network, run
from .containers import PACKAGE, attempt, documents, http_status, millstream, produce, run_suite, supervised, verify
from .control_plane import ControlPlane, path_of
from .machines import ADDRESSES, HOST_NAME, ZONE, Machines
from .pods import UNVERIFIED, Pod

CHART = str(PACKAGE / "helm/millstream")
BASE = {"image": {"repository": "registry.example.org/millstream"}, "properties": {"num.shards": 1}}
TLS = {"tls": {"secretName": "certificate"}}
SASL = TLS | {"sasl": {"secretName": "users"}}
OPEN = {"enabled": True, "allowAnonymous": True}
BALANCED = OPEN | {"type": "LoadBalancer"}

# Values that the chart refuses, by what its message must contain.
REFUSED = {
    "image.repository is required": {"image": {"repository": ""}},
    "replicas": {"replicas": 4},
    "replicaCount": {"replicaCount": 3},
    "needs tls.secretName": {"sasl": {"secretName": "users"}},
    "console.secretName has no effect": SASL | {"console": {"secretName": "console"}},
    "set external.allowAnonymous": {"external": {"enabled": True}},
    "LoadBalancer needs external.hosts": {"external": BALANCED},
    "with TLS needs external.hosts": TLS | {"external": OPEN},
    "each of the 3 nodes, and has 2": {"external": OPEN | {"hosts": ["a", "b"]}},
    "must differ": {"external": BALANCED | {"hosts": ["a", "b", "a"]}},
    "sourceRanges needs": {"external": OPEN | {"sourceRanges": ["192.0.2.0/24"]}},
    "racks.enabled needs Kubernetes 1.35": {"racks": {"enabled": True}},
    "log.dirs is set by the chart": {"properties": {"log.dirs": "/tmp"}},
    "super.users is set by the chart": SASL | {"properties": {"super.users": "User:bob"}},
    "a secret in a ConfigMap": {"properties": {"delegation.token.secret.key": "literal"}},
    "access.key would put": {"properties": {"rsm.config.storage.aws.secret.access.key": "literal"}},
    "session.token would put": {"properties": {"rsm.config.storage.aws.session.token": "literal"}},
    "endpoint.url would put": {"properties": {"rsm.config.storage.s3.endpoint.url": "https://a:b@s3.example.org"}},
    "not ASCII": {"properties": {"broker.rack": "zürich"}},
    "only 3 nodes": {"properties": {"default.replication.factor": 5}},
    "every restart stops producers": {"properties": {"min.insync.replicas": 3}},
    "needs seccomp.localhostProfile": {"properties": {"millstream.io.backend": "io_uring"}},
}


def merged(base: Any, changes: Any) -> Any:
    if not isinstance(base, dict) or not isinstance(changes, dict):
        return changes
    return base | {key: merged(base.get(key), value) for key, value in changes.items()}


class Release:
    """A release in a namespace of its own. Its objects are named after it."""

    def __init__(self, machines: Machines, namespace: str, values: Any):
        self.machines, self.api, self.namespace = machines, machines.api, namespace
        self.name = f"{namespace}-millstream"
        self.values = merged(BASE, values)
        self.names = [f"{self.name}-{at}" for at in range(self.values.get("replicas", 3))]
        self.client = ["-b", f"{self.name}.{namespace}.svc:9092"]
        levels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.api.create("Namespace", "", namespace, levels)

    def pod(self, index: int) -> Pod:
        return self.machines.pods[self.names[index]]

    def secret(self, name: str, data: dict[str, str]) -> None:
        self.api.create("Secret", self.namespace, name, stringData=data)

    def apply(self, changes: Any = None) -> None:
        self.values = merged(self.values, changes or {})
        done = self.api.helm("upgrade", "--install", self.namespace, CHART, "-n", self.namespace, values=self.values)
        expect(f"helm succeeds without warnings: {done.stderr}", done.returncode == 0 and "Warning" not in done.stderr)

    def refuses(self, message: str, changes: Any) -> None:
        values = merged(self.values, changes)
        done = self.api.helm("upgrade", "--install", self.namespace, CHART, "-n", self.namespace, values=values)
        expect(f"{changes} is refused with '{message}': {done.stderr}", done.returncode != 0 and message in done.stderr)

    def wait_until_rolled_out(self) -> None:
        def is_rolled_out() -> bool:
            described = self.api.get("StatefulSet", self.namespace, self.name)
            status = described["status"]
            is_current = status.get("observedGeneration") == described["metadata"]["generation"]
            return is_current and status.get("updatedReplicas") == status.get("readyReplicas") == len(self.names)

        def are_reachable() -> bool:
            services = self.machines.services
            with services.lock:
                counts = {name: len(services.endpoints((space, name))) for space, name in services.services
                          if space == self.namespace}
            # The Service of a single node ends with its number.
            expected = {name: 1 if name[-1].isdigit() else len(self.names) for name in [self.name, *counts]}
            return counts == expected

        self.machines.wait("all pods are updated and ready", lambda: is_rolled_out() and are_reachable())

    def eviction_status(self, index: int) -> int:
        """What the API server would answer to a drain of the pod's machine."""
        path = path_of("Pod", self.namespace, self.names[index])
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": self.names[index]}}
        return self.api.request("POST", f"{path}/eviction?dryRun=All", eviction).status

    def expect_one_stop_at_a_time(self) -> None:
        expected = [(name, 0, set(self.names) - {name}) for name in reversed(self.names)]
        stops = [(name, status, ready & set(self.names)) for name, status, ready in self.machines.stops]
        expect(f"each pod stops after its hook has passed, while the others are ready: {stops}", stops == expected)

    def remove(self) -> None:
        """Kills the nodes and uninstalls the release."""
        for name in self.names:
            self.machines.pods[name].kill()
        done = self.api.helm("uninstall", self.namespace, "-n", self.namespace)
        expect(f"helm uninstalls: {done.stderr}", done.returncode == 0)
        pods = path_of("Pod", self.namespace)
        self.machines.wait("the pods are gone", lambda: not self.api.call("GET", pods)["items"])
        self.machines.stops.clear()


def brokers(*client: str) -> list[Any]:
    described = json.loads(millstream("cluster", "describe", "--json", *client))
    return sorted(described["brokers"], key=lambda it: it["id"])


@contextmanager
def producing(machines: Machines, client: list[str], settings: dict[str, str]) -> Iterator[None]:
    """Runs librdkafka's producer meanwhile. It must deliver every record, and each must be read once."""
    from confluent_kafka import Producer

    millstream("topics", "create", "load", "-p", "6", *client)
    producer = Producer({"bootstrap.servers": client[1], "enable.idempotence": True, "log_level": 0, **settings})
    delivered: list[str] = []
    sent: list[str] = []
    is_over = threading.Event()

    def send() -> None:
        while not is_over.wait(0.02):
            sent.append(str(len(sent)))
            producer.produce("load", sent[-1], partition=len(sent) % 6, on_delivery=note)
            producer.poll(0)

    def note(error: object, message: Any) -> None:
        delivered.append(str(error or message.value().decode()))

    thread = threading.Thread(target=send, daemon=True)
    thread.start()
    try:
        machines.wait("the producer delivers", lambda: len(delivered) > 6)
        yield
    finally:
        is_over.set()
        thread.join()
    producer.flush(60)
    expect(f"every record is delivered: {set(delivered) ^ set(sent)}", sorted(delivered) == sorted(sent))
    read = millstream("consume", "load", "--exit", *client).split()
    expect(f"{len(sent)} records are read once each, not {len(read)}", sorted(read) == sorted(sent))


def values(work: Path, machines: Machines) -> None:
    """What needs no running node."""
    api = machines.api

    def render(changes: Any, chart: str = CHART) -> Any:
        options = ["--namespace=values", "--kube-version=1.33.0"]
        return api.helm("template", "millstream", chart, *options, values=merged(BASE, changes))

    for message, changes in REFUSED.items():
        done = render(changes)
        expect(f"{changes} is refused with '{message}': {done.stderr}", done.returncode != 0 and message in done.stderr)

    # The broker hides certificates too, but they are public.
    for name in re.findall(r"^  (\S+).*\n +password\b", millstream("serve", "--help"), re.M):
        done = render({"properties": {name: "literal"}})
        expect(f"{name} is kept out of the ConfigMap", done.returncode != 0 or "certificate" in name)

    everything = SASL | {
        "replicas": 5,
        "image": {"pullSecrets": ["registry"]},
        "storage": {"className": "fast"},
        "properties": {"log.retention.bytes": 10**12, "auto.create.topics.enable": False, "shard.cpus": None},
        "external": BALANCED | {
            "hosts": ["2001:db8::1", *"bcde"], "sourceRanges": ["192.0.2.0/24"], "annotations": {"a": "b"}
        },
        "metrics": {"secretName": "metrics"} | {it: {"enabled": True} for it in ("podMonitor", "alerts", "dashboard")},
        "schemaRegistry": {"enabled": True},
        "seccomp": {"localhostProfile": "millstream.json"},
        "nodeSelector": {"pool": "kafka"},
        "tolerations": [{"key": "kafka", "operator": "Exists"}],
        "priorityClassName": "high",
        "serviceAccountName": "archiver",
        "podLabels": {"team": "data"},
        "podAnnotations": {"a": "b"},
        "extraVolumes": [{"name": "keys", "configMap": {"name": "keys"}}],
        "extraVolumeMounts": [{"name": "keys", "mountPath": "/etc/keys"}],
    }
    done = api.helm("lint", "--strict", CHART, values=merged(BASE, everything))
    expect(f"helm lint passes: {done.stdout}", done.returncode == 0)
    # A packaged chart cannot rely on the links to docs/monitoring.
    api.helm("package", CHART, "--destination", str(work))
    [archive] = work.glob("*.tgz")
    done = render(everything, str(archive))
    expect(f"the packaged chart renders: {done.stderr}", done.returncode == 0)
    objects = {(it["kind"], it["metadata"]["name"]): it for it in documents(done.stdout)}

    [alerts] = documents((ROOT / "docs/monitoring/alerts.yaml").read_text())
    expect("the alerts are the manual's", objects.pop(("PrometheusRule", "millstream"))["spec"] == alerts)
    dashboard = json.loads(objects["ConfigMap", "millstream-dashboard"]["data"]["millstream.json"])
    expect("so is the dashboard", dashboard == json.loads((ROOT / "docs/monitoring/dashboard.json").read_text()))
    monitor = objects.pop(("PodMonitor", "millstream"))["spec"]
    template = objects["StatefulSet", "millstream"]["spec"]["template"]
    [container] = template["spec"]["containers"]
    expect("the nodes have the service account", template["spec"]["serviceAccountName"] == "archiver")
    [endpoint] = monitor["podMetricsEndpoints"]
    selector = monitor["selector"]["matchLabels"].items()
    expect("the nodes are scraped", selector <= template["metadata"]["labels"].items())
    expect("at their metrics port", {"name": endpoint["port"], "containerPort": 9644} in container["ports"])
    job_labels = objects["Job", "millstream-users"]["spec"]["template"]["metadata"]["labels"]
    expect("the Job's pod is no node", not selector <= job_labels.items())
    properties = objects["ConfigMap", "millstream"]["data"]["node-0.properties"]
    for line in "log.retention.bytes=1000000000000\n", "auto.create.topics.enable=false\n", "://[2001:db8::1]:9092\n":
        expect(f"the properties have {line}", line in properties)
    expect("the registry has the clients' security", "registry.security.listener.name=CLIENT\n" in properties)
    expect("and a port", {"name": "registry", "port": 8081} in objects["Service", "millstream"]["spec"]["ports"])
    expect("null removes a property", "shard.cpus" not in properties)

    probe = objects["ConfigMap", "millstream"]["data"]["in-sync.sh"]
    for roles, status in (["voter"], 0), (["leader"], 0), (["observer"], 1), (["voter", "observer"], 1):
        rows = " ".join(f"'   1  {role}  7'" for role in roles)
        script = f"NODE_ID=1; millstream() {{ printf '%s\\n' {rows}; }}\n{probe}"
        done = subprocess.run(["sh", "-c", script], capture_output=True)
        expect(f"the startup probe of a node listed as {roles} exits with {status}", done.returncode == status)

    manifest = documents((PACKAGE / "kubernetes.yaml").read_text())
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    images = re.findall(r"registry.example.org/millstream:([^\"]+)", json.dumps([manifest, container]))
    expect(f"the chart and the manifest name the image of {version}: {images}", images == [version, version])
    Release(machines, "values", {})
    for described in *objects.values(), *manifest:
        path = f"{path_of(described['kind'], 'values')}?dryRun=All&fieldValidation=Strict"
        response = api.request("POST", path, described)
        warning = response.getheader("Warning")
        expect(f"the API server accepts it: {warning or response.read()}", response.status == 201 and not warning)


def plain(_: Path, machines: Machines) -> None:
    """Three nodes behind node ports: a rolling upgrade that has to wait, and the changes that are refused."""
    external = OPEN | {"trafficPolicy": "Local"}
    release = Release(machines, "plain", {"external": external, "console": {"secretName": "console"}})
    release.secret("console", {"password": "console-secret"})
    release.apply()
    release.wait_until_rolled_out()

    hosts = [ADDRESSES[release.pod(at).manifest["spec"]["nodeName"]] for at in range(3)]
    expect(f"each node has its own machine: {hosts}", len(set(hosts)) == 3)
    outside = ["-b", f"{hosts[0]}:31090"]
    advertised = [(it["host"], it["port"]) for it in brokers(*outside)]
    expected = [(host, 31091 + at) for at, host in enumerate(hosts)]
    expect(f"nodes advertise their machines and node ports: {advertised}", advertised == expected)
    produce(*outside)
    for password, status in ("console-secret", 200), ("wrong", 401):
        expect(f"the console answers {status}", log_in(release.pod(0), None, "", password) == status)

    release.refuses("replicas cannot change from 3 to 5", {"replicas": 5})
    release.refuses("cannot turn TLS on or off", TLS | {"external": {"hosts": hosts}})
    release.refuses("storage cannot change", {"storage": {"size": "1Ti"}})
    machines.wait("a pod may be evicted", lambda: release.eviction_status(0) == 201)

    throttle = ["configs", "alter", "broker", "default", *release.client]
    throttled = ["-c", "follower.replication.throttled.replicas=*"]
    millstream("topics", "create", "backlog", "--replica-assignment", "0:1:2", *throttled, *release.client)
    millstream(*throttle, "--set", "follower.replication.throttled.rate=1")
    with producing(machines, outside, {}):
        # The last pod is replaced first, and returns to a backlog that it cannot fetch.
        machines.may_start.clear()
        release.apply({"properties": {"num.partitions": 7}})
        machines.wait("the last pod is gone", lambda: release.names[2] not in machines.pods)
        millstream("produce", "backlog", *release.client, given=("x" * 100_000 + "\n") * 50)
        hook = release.pod(0).execute(release.pod(0).pre_stop)
        machines.may_start.set()
        machines.wait("it is back", lambda: release.names[2] in machines.pods)
        machines.wait("it serves", lambda: release.pod(2).passes("readinessProbe"))
        said = release.pod(2).directory / "commands"
        machines.wait("its startup probe names a partition", lambda: said.exists() and "ISR of" in said.read_text())
        release.refuses("only 2 of 3 pods are ready", {"properties": {"num.partitions": 8}})
        expect("no other pod may be evicted", release.eviction_status(0) == 429)
        expect("another pod's preStop hook waits", hook.poll() is None)
        expect("the rollout waits", len(machines.stops) == 1 and not release.pod(2).passes("startupProbe"))
        millstream(*throttle, "--delete", "follower.replication.throttled.rate")
        release.wait_until_rolled_out()
    expect("that hook has passed", hook.wait() == 0)
    release.expect_one_stop_at_a_time()
    shown = millstream("configs", "describe", "broker", "0", "-p", "num.partitions", "--all", *release.client)
    expect(f"the change applies: {shown}", re.search(r"num.partitions +7 ", shown))

    release.remove()
    release.refuses("replicas cannot change from 3 to 5", {"replicas": 5})
    release.apply()
    release.wait_until_rolled_out()
    verify(*release.client)
    release.remove()


def log_in(pod: Pod, tls: ssl.SSLContext | None, user: str, password: str) -> int | None:
    login = {"user": user, "password": password}
    return http_status((pod.host, pod.ports["http"]), "/console/api/login", tls, login, X_Millstream_Session="-")


def issue(work: Path, name: str, subject: str, *hosts: str) -> dict[str, str]:
    """A certificate of the authority in `work`, as cert-manager stores it."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1"]
    if not (work / "ca.crt").exists():
        run(*new, "-subj", "/CN=authority", "-keyout", f"{work}/ca.key", "-out", f"{work}/ca.crt")
    new += ["-CA", f"{work}/ca.crt", "-CAkey", f"{work}/ca.key", "-addext", "basicConstraints=CA:FALSE"]
    new += ["-addext", "subjectAltName=" + ",".join(f"DNS:{it}" for it in hosts)]
    run(*new, "-subj", subject, "-keyout", f"{work}/{name}.key", "-out", f"{work}/{name}.crt")
    files = {"tls.key": f"{name}.key", "tls.crt": f"{name}.crt", "ca.crt": "ca.crt"}
    return {key: (work / file).read_text() for key, file in files.items()}


def presented(pod: Pod, port: str) -> bytes | None:
    with UNVERIFIED.wrap_socket(socket.create_connection((pod.host, pod.ports[port]))) as connection:
        return connection.getpeercert(binary_form=True)


def secured(work: Path, machines: Machines) -> None:
    """Three nodes behind load balancers, with TLS, SCRAM and ACLs: a renewed certificate and a rolling upgrade."""
    hosts = [f"kafka-{at}.example.org" for at in range(3)]
    passwords = {"admin": "admin-secret", "alice": 'a "quoted" \\ $secret;', "bob": "bob-secret"}
    release = Release(machines, "secured", SASL | {
        "tls": TLS["tls"] | {"subject": "CN=kafka.example.org,O=Example Ltd"},
        "external": {
            "enabled": True,
            "type": "LoadBalancer",
            "port": 19092,
            "hosts": hosts,
            "bootstrapAnnotations": {HOST_NAME: "kafka.example.org"},
            "nodeAnnotations": [{HOST_NAME: it} for it in hosts],
        },
        "metrics": {"secretName": "metrics"},
        "properties": {"delegation.token.secret.key": "${env:TOKEN_KEY}"},
        "extraEnv": [{"name": "TOKEN_KEY", "valueFrom": {"secretKeyRef": {"name": "metrics", "key": "password"}}}],
    })
    service = f"{release.name}.secured.svc"
    names = [service, f"*.{release.name}-nodes.secured.svc", "kafka.example.org", *hosts]
    subject = "/O=Example Ltd/CN=kafka.example.org"
    release.secret("certificate", issue(work, "first", subject, *names))
    release.secret("users", {user: passwords[user] for user in ("admin", "alice")})
    release.secret("metrics", {"username": "prometheus", "password": "metrics-secret"})
    release.apply()
    release.wait_until_rolled_out()

    def settings(user: str) -> dict[str, str]:
        login = {"sasl.mechanisms": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": passwords[user]}
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": f"{work}/ca.crt", **login}

    def client(name: str, properties: dict[str, str], address: str = "kafka.example.org:19092") -> list[str]:
        text = "".join(f"{key}={value}\n" for key, value in properties.items())
        (work / name).write_text(text.replace("\\", "\\\\"))
        return ["-b", address, "--command-config", str(work / name)]

    admin, alice, bob = (client(user, settings(user)) for user in passwords)
    advertised = [(it["host"], it["port"]) for it in brokers(*admin)]
    expect(f"nodes advertise their load balancers: {advertised}", advertised == [(it, 19092) for it in hosts])
    produce(*admin)
    denied = attempt("produce", "kept", *alice, given="d\n").stderr
    expect(f"alice needs an ACL: {denied}", "AUTHORIZATION_FAILED" in denied)
    allow = ["millstream", "acls", "add", "--allow", "alice", "--producer", "--topic", "load"]
    expect("the command line in a pod administers the cluster", release.pod(0).execute(allow).wait() == 0)
    expect("bob has no account yet", attempt("topics", "list", *bob).returncode == 1)

    issue(work, "other", "/CN=other", "other.example.org")
    for name, status in ("first", 0), ("other", 1):
        stores = {"ssl.certificate.location": f"{work}/{name}.crt", "ssl.key.location": f"{work}/{name}.key"}
        mutual = {"security.protocol": "SSL", "ssl.ca.location": f"{work}/ca.crt", **stores}
        for port in 9093, 9094:
            address = f"{release.names[0]}.{release.name}-nodes.secured.svc:{port}"
            done = attempt("cluster", "api-versions", "--timeout", "5", *client(name, mutual, address))
            expect(f"port {port} admits only the nodes' certificate: {name}: {done.stderr}", done.returncode == status)

    trust = ssl.create_default_context(cafile=work / "ca.crt")
    # The test's authority has no key usage, which Python demands from 3.13 on.
    trust.verify_flags &= ~ssl.VERIFY_X509_STRICT
    node = (f"{release.names[0]}.{release.name}-nodes.secured.svc", 9644)
    basic = "Basic " + b64encode(b"prometheus:metrics-secret").decode()
    expect("metrics need the password", http_status(node, "/metrics", trust) == 401)
    expect("metrics accept the password", http_status(node, "/metrics", trust, Authorization=basic) == 200)
    for password, status in (passwords["alice"], 200), ("wrong", 401):
        expect(f"the console answers {status}", log_in(release.pod(0), UNVERIFIED, "alice", password) == status)

    release.refuses("cannot turn ACLs off", {"sasl": {"acls": False}})
    release.refuses("or change tls.subject", {"tls": {"subject": "CN=another"}})
    with producing(machines, admin, settings("alice")):
        renewed = issue(work, "second", subject, *names)
        machines.api.call("PATCH", path_of("Secret", "secured", "certificate"), {"stringData": renewed})
        release.pod(0).update_volumes()
        certificate = ssl.PEM_cert_to_DER_cert(renewed["tls.crt"])
        for port in "kafka", "external", "http":
            machines.wait(f"{port} is renewed", lambda it=port: presented(release.pod(0), it) == certificate, 30)

        machines.api.call("PATCH", path_of("Secret", "secured", "users"), {"stringData": {"bob": passwords["bob"]}})
        release.apply({"image": {"tag": "next"}})
        release.wait_until_rolled_out()
    release.expect_one_stop_at_a_time()
    millstream("topics", "list", *bob)
    verify(*client("inside", settings("admin"), f"{service}:9092"))
    release.remove()


def racks(_: Path, machines: Machines) -> None:
    """Five nodes in three zones."""
    release = Release(machines, "racks", {"replicas": 5, "racks": {"enabled": True}})
    release.apply()
    release.wait_until_rolled_out()
    placed = [machines.api.get("Node", "", release.pod(at).manifest["spec"]["nodeName"]) for at in range(5)]
    zones = [it["metadata"]["labels"].get(ZONE) for it in placed]
    expect(f"the pods are spread evenly: {zones}", sorted(map(str, zones)) == [*"aabbc"])
    expect("a node's rack is its machine's zone", [it["rack"] for it in brokers(*release.client)] == zones)
    produce(*release.client)
    verify(*release.client, voters=5)
    [topic] = json.loads(millstream("topics", "describe", "kept", "--json", *release.client))["topics"]
    for partition in topic["partitions"]:
        expect(f"each zone has a replica: {partition}", {zones[it] for it in partition["replicas"]} == {*"abc"})

    # As on a Kubernetes without PodTopologyLabelsAdmission.
    manifest = merged(release.pod(0).manifest, {"metadata": {"uid": "unlabelled", "labels": {ZONE: ""}}})
    pod = machines.make_pod(manifest)
    pod.start(wait_for_port=False)
    machines.wait("a node without a zone ends", lambda: pod.process.poll() is not None, 30)
    expect(f"it says why: {pod.log}", pod.process.returncode == 1 and f"no label {ZONE}" in pod.log)
    release.remove()


@contextmanager
def cluster(work: Path, network: Network) -> Iterator[Machines]:
    api = ControlPlane(work / "control-plane")
    try:
        api.start()
        machines = Machines(api, work / "machines", network)
        with supervised(machines.pods.values()):
            yield machines
    finally:
        api.stop()


if __name__ == "__main__":
    sys.exit(run_suite(__doc__, {it.__name__: it for it in (values, plain, secured, racks)}, cluster))
