"""deployments [compose] [kubernetes]: runs src/package/compose.yaml and kubernetes.yaml without a container engine.

Each container is a process of containers.py, with the image's entry point and the file's arguments, environment,
configuration, host names and published ports. Its probes and hooks are run as they are written. Images, seccomp
profiles and scheduling are not tested.

It takes root; without it the status is 4. It needs `tests/clients/setup.sh python yaml busybox`.
"""

import json
import sys
import time
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from tests.harness import expect, stop_together, wait
from tests.harness.network import Network
from .containers import (
    PACKAGE, Container, documents, entry_point, http_status, millstream, produce, publish, resolve, run_suite,
    supervised, verify, writable,
)
from .pods import Pod

NAMESPACE = "streaming"


def compose(work: Path, network: Network) -> None:
    [project] = documents((PACKAGE / "compose.yaml").read_text())
    services: dict[str, Any] = project["services"]
    volumes = {it["volumes"][0].split(":")[0] for it in services.values()}
    expect("each service has its own volume", volumes == project["volumes"].keys() and len(volumes) == len(services))
    for name, config in project["configs"].items():
        (work / name).write_text(config["content"])
    containers, names, published = [], {}, []
    for name, service in services.items():
        mounts = {it["target"]: work / it["source"] for it in service["configs"]}
        volume, path = service["volumes"][0].split(":")
        mounts[path] = writable(work / volume)
        container = Container(work / name, network, entry_point() + service["command"], {}, mounts)
        containers.append(container)
        names[name] = container.host
        for mapping in service["ports"]:
            address, outer, inner = mapping.split(":")
            publish((address, int(outer)), lambda target=(container.host, int(inner)): target)
            published.append((int(outer), int(inner)))

    def up() -> None:
        for container in containers:
            container.start(wait_for_port=False)
        for container, service in zip(containers, services.values(), strict=True):
            _, *test = service["healthcheck"]["test"]
            wait(f"{container} is healthy", lambda it=container, test=test: it.execute(test).wait() == 0, pause=0.2)

    with supervised(containers):
        resolve(names)
        up()
        # A real host cannot resolve the names of services.
        brokers = json.loads(millstream("cluster", "describe", "--json", "-b", "localhost:9092"))["brokers"]
        expect(f"the host is sent to localhost: {brokers}", all(it["host"] == "localhost" for it in brokers))
        produce("-b", "localhost:9092")
        for outer, inner in published:
            if inner == 9644:
                expect(f"port {outer} has metrics", http_status(("localhost", outer), "/metrics") == 200)
        stop_together(containers, 20)
        up()
        verify("-b", "localhost:9094")
        verify("-b", "millstream-1:9092")


def kubernetes(work: Path, network: Network) -> None:
    manifest = (PACKAGE / "kubernetes.yaml").read_text()
    objects = {(it["kind"], it["metadata"]["name"]): it for it in documents(manifest)}
    [(name, stateful_set)] = [(name, it["spec"]) for (kind, name), it in objects.items() if kind == "StatefulSet"]
    labels, pod = stateful_set["template"]["metadata"]["labels"], stateful_set["template"]["spec"]
    [spec] = pod["containers"]
    ports = {it["name"]: it["containerPort"] for it in spec["ports"]}
    for (kind, _), described in objects.items():
        if selector := described.get("spec", {}).get("selector"):
            expect(f"a {kind} selects the pods", selector.get("matchLabels", selector).items() <= labels.items())
        if kind == "Service":
            expect("the pods have its ports", all(ports[it["name"]] == it["port"] for it in described["spec"]["ports"]))
    service = stateful_set["serviceName"]
    headless = objects["Service", service]["spec"]
    expect("pods have names before they are ready", headless["clusterIP"] == "None")
    expect("pods have names before they are ready", headless["publishNotReadyAddresses"])
    expect("pods start together", stateful_set["podManagementPolicy"] == "Parallel")
    expect("one pod may be evicted", objects["PodDisruptionBudget", name]["spec"]["maxUnavailable"] == 1)

    def create(index: int, revision: str) -> Pod:
        """What the StatefulSet's controller does."""
        metadata = {
            "name": f"{name}-{index}",
            "namespace": NAMESPACE,
            "labels": {"apps.kubernetes.io/pod-index": str(index)},
        }
        claims = [
            {"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}-{index}"}}
            for claim in (it["metadata"]["name"] for it in stateful_set["volumeClaimTemplates"])
        ]
        described = {"metadata": metadata, "spec": pod | {"volumes": pod["volumes"] + claims}}
        return Pod(described, work / revision / metadata["name"], network, work, lambda *key: objects[key])

    pods = [create(index, "old") for index in range(stateful_set["replicas"])]

    def update_dns() -> None:
        resolve({f"{it.name}.{service}{suffix}": it.host for it in pods for suffix in ("", f".{NAMESPACE}.svc")})

    def wait_for(container: Pod, probe: str) -> None:
        wait(f"{container} passes its {probe}", lambda: container.passes(probe))

    client = ["-b", f"{name}-0.{service}.{NAMESPACE}.svc:{ports['kafka']}"]
    with supervised(pods):
        # DNS learns of a pod only after it has started.
        resolve({})
        for container in pods:
            container.start(wait_for_port=False)
        time.sleep(1)
        for container in pods:
            expect("a pod without a quorum is not ready", not container.passes("readinessProbe"))
        update_dns()
        for container in pods:
            for probe in "startupProbe", "readinessProbe", "livenessProbe":
                expect(f"the pod has a {probe}", probe in spec)
                wait_for(container, probe)
        produce(*client)

        # A rolling update, in which each pod gets a new address.
        for index in reversed(range(len(pods))):
            old, other = pods[index], pods[index - 1]
            expect("the preStop hook succeeds", old.execute(old.pre_stop).wait() == 0)
            old.stop()
            other_hook = other.execute(other.pre_stop)
            time.sleep(1)
            expect("another pod's preStop hook waits", other_hook.poll() is None)
            pods[index] = create(index, "new")
            pods[index].start(wait_for_port=False)
            update_dns()
            wait_for(pods[index], "readinessProbe")
            expect("that hook succeeds once the pod is back", other_hook.wait() == 0)
        verify(*client)


if __name__ == "__main__":
    sys.exit(run_suite(__doc__, {"compose": compose, "kubernetes": kubernetes}, lambda _, it: nullcontext(it)))
