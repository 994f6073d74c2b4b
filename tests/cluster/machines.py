"""Stand-ins for the kubelet, kube-proxy, DNS and a volume provisioner, which a control plane needs to run pods.

They act only on what the API server holds. Probes run more often than their periods say, and a container that ends is
not restarted: it fails the test, unless it is a Job's and succeeds.
"""

import random
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from tests.harness import Failed, expect, wait
from tests.harness.network import Network, run
from .containers import Address, publish, resolve
from .control_plane import ControlPlane, path_of
from .pods import Pod

ZONE = "topology.kubernetes.io/zone"
# Zone a is the largest and two machines have none, so that an even spread over the zones is no accident.
ZONES = ["a", "a", "a", "a", "b", "b", "c", None, None]
ADDRESSES = {f"machine-{at}": f"10.77.0.{201 + at}" for at in range(len(ZONES))}
# The annotation by which a load balancer gets a DNS record.
HOST_NAME = "external-dns.alpha.kubernetes.io/hostname"


class Machines:
    def __init__(self, api: ControlPlane, directory: Path, network: Network):
        self.api, self.directory, self.network = api, directory, network
        # The running pods by name, and the pods' manifests by uid.
        self.pods: dict[str, Pod] = {}
        self.manifests: dict[str, Any] = {}
        self.ready: set[str] = set()
        # New pods wait while this is cleared, as they do for an image.
        self.may_start = threading.Event()
        self.may_start.set()
        # Each pod that was stopped, with the status of its preStop hook and the pods that were ready before that.
        self.stops: list[tuple[str, int, set[str]]] = []
        self.errors: list[str] = []
        self.services = Services(api)

        capacity = {"cpu": "64", "memory": "256Gi", "pods": "100"}
        for (name, address), zone in zip(ADDRESSES.items(), ZONES, strict=True):
            run("ip", "address", "add", f"{address}/24", "dev", "bridge")
            labels = {"kubernetes.io/hostname": name} | ({ZONE: zone} if zone else {})
            api.create("Node", "", name, labels, status={"capacity": capacity, "allocatable": capacity})
        api.watch("PersistentVolumeClaim", self.provision)
        api.watch("Pod", self.pod_changed)

    def wait(self, what: str, is_so: Callable[[], object], seconds: float = 120) -> None:
        def check() -> bool:
            self.api.check()
            if self.errors:
                raise Failed("\n".join(self.errors))
            return bool(is_so())

        wait(what, check, seconds, 0.1)

    def provision(self, event: str, claim: Any) -> None:
        if event == "ADDED":
            metadata = claim["metadata"]
            spec = {
                "accessModes": claim["spec"]["accessModes"],
                "capacity": claim["spec"]["resources"]["requests"],
                "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
                "hostPath": {"path": str(self.directory / "claims" / metadata["name"])},
            }
            self.api.create("PersistentVolume", "", metadata["uid"], spec=spec)

    def pod_changed(self, _event: str, manifest: Any) -> None:
        if "nodeName" in manifest["spec"]:
            uid = manifest["metadata"]["uid"]
            is_new = uid not in self.manifests
            self.manifests[uid] = manifest
            if is_new:
                threading.Thread(target=self.supervise, args=[uid], daemon=True).start()

    def make_pod(self, manifest: Any) -> Pod:
        metadata = manifest["metadata"]
        manifest = manifest | {"status": {"hostIP": ADDRESSES[manifest["spec"]["nodeName"]]}}
        directory = self.directory / metadata["uid"] / metadata["name"]

        def find(kind: str, name: str) -> Any:
            return self.api.get(kind, metadata["namespace"], name)

        return Pod(manifest, directory, self.network, self.directory / "claims", find)

    def supervise(self, uid: str) -> None:
        """The life of one pod."""
        metadata = self.manifests[uid]["metadata"]
        name, path = metadata["name"], path_of("Pod", metadata["namespace"], metadata["name"])
        try:
            self.may_start.wait()
            pod = self.make_pod(self.manifests[uid])
            pod.start(wait_for_port=False)
            self.pods[name] = pod
            self.run_until_deleted(pod, uid, path)
            self.ready.discard(name)
            if pod.process:
                others = set(self.ready)
                self.stops.append((name, pod.execute(pod.pre_stop).wait(), others))
                pod.stop()
            del self.pods[name]
            self.api.request("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}).read()
        except Exception as error:
            self.errors.append(f"{name}: {error!r}")

    def run_until_deleted(self, pod: Pod, uid: str, path: str) -> None:
        def report(phase: str, is_ready: bool) -> None:
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
            status = {"phase": phase, "podIP": pod.host, "podIPs": [{"ip": pod.host}], "conditions": [condition]}
            (self.ready.add if is_ready else self.ready.discard)(pod.name)
            self.api.request("PATCH", f"{path}/status", {"metadata": {"uid": uid}, "status": status}).read()

        report("Running", False)
        has_started, next_probe = False, 0.0
        while "deletionTimestamp" not in self.manifests[uid]["metadata"]:
            if not (process := pod.process):
                # It has done its job, or the test has killed it.
                pass
            elif (status := process.poll()) is not None and not pod.is_killed:
                is_job = pod.manifest["spec"]["restartPolicy"] == "Never"
                expect(f"{pod} runs or has done its job, but its status is {status}", is_job and status == 0)
                pod.kill()
                report("Succeeded", False)
            elif time.monotonic() > next_probe:
                has_started = has_started or pod.passes("startupProbe")
                is_ready = has_started and pod.passes("readinessProbe")
                if is_ready != (pod.name in self.ready):
                    expect(f"{pod} is live when it is ready", not is_ready or pod.passes("livenessProbe"))
                    report("Running", is_ready)
                next_probe = time.monotonic() + (2 if is_ready else 0.3)
            time.sleep(0.05)


class Services:
    """Forwards cluster IPs and node ports to ready endpoints, and names Services and the pods of headless ones.

    A load balancer shares its Service's cluster IP.
    """

    def __init__(self, api: ControlPlane):
        self.lock = threading.Lock()
        self.services: dict[tuple[str, str], Any] = {}
        self.slices: dict[tuple[str, str], Any] = {}
        # The Service, the name of its port, and the machine that receives the connections to an address.
        self.routes: dict[Address, tuple[tuple[str, str], str, str | None]] = {}
        api.watch("Service", partial(self.changed, self.services))
        api.watch("EndpointSlice", partial(self.changed, self.slices))

    def changed(self, table: dict[tuple[str, str], Any], event: str, described: Any) -> None:
        key = described["metadata"]["namespace"], described["metadata"]["name"]
        with self.lock:
            table[key] = described
            if event == "DELETED":
                del table[key]
            elif table is self.services and key[0] != "default":
                self.listen(key, described["spec"])
            resolve(self.names())

    def listen(self, key: tuple[str, str], spec: Any) -> None:
        if spec["clusterIP"] == "None":
            return
        run("ip", "address", "replace", f"{spec['clusterIP']}/24", "dev", "bridge")
        for port in spec["ports"]:
            addresses: dict[Address, str | None] = {(spec["clusterIP"], port["port"]): None}
            if spec["type"] == "NodePort":
                addresses |= {(address, port["nodePort"]): machine for machine, address in ADDRESSES.items()}
            for address, machine in addresses.items():
                is_new = address not in self.routes
                self.routes[address] = key, port["name"], machine
                if is_new:
                    publish(address, partial(self.choose, address))

    def endpoints(self, key: tuple[str, str]) -> list[tuple[Any, dict[str, int]]]:
        """A Service's ready endpoints, with their ports by name."""
        return [
            (endpoint, {port["name"]: port["port"] for port in it["ports"]})
            for (namespace, _), it in self.slices.items()
            if (namespace, it["metadata"]["labels"]["kubernetes.io/service-name"]) == key
            for endpoint in it["endpoints"] or []
            if endpoint["conditions"]["ready"]
        ]

    def choose(self, address: Address) -> Address | None:
        with self.lock, suppress(IndexError, KeyError):
            key, port, machine = self.routes[address]
            is_local = machine and self.services[key]["spec"]["externalTrafficPolicy"] == "Local"
            usable = [it for it in self.endpoints(key) if not is_local or it[0]["nodeName"] == machine]
            endpoint, ports = random.choice(usable)
            return endpoint["addresses"][0], ports[port]
        return None

    def names(self) -> dict[str, str]:
        names = {}
        for (namespace, name), service in self.services.items():
            domain, address = f"{name}.{namespace}.svc", service["spec"]["clusterIP"]
            if address == "None":
                for endpoint, _ in self.endpoints((namespace, name)):
                    names[f"{endpoint['hostname']}.{domain}"] = endpoint["addresses"][0]
                continue
            names[domain] = address
            if service["spec"]["type"] == "LoadBalancer":
                names[service["metadata"]["annotations"][HOST_NAME]] = address
        return names
