"""Kubernetes' own API server, controllers and scheduler, on the loopback address of the suite's network namespace.

`tests/clients/setup.sh helm` installs them. Nothing here reads the user's kubeconfig or Helm settings.
"""

import http.client
import json
import os
import secrets
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.harness import CACHE, Failed, wait
from tests.harness.network import run
from .pods import UNVERIFIED

PROGRAMS = CACHE / "helm/bin"
SERVER = ("127.0.0.1", 6443)
# Within the suite's network, above the addresses of pods.
SERVICE_NETWORK = "10.77.0.128/26"
CONTROLLERS = "statefulset,job,disruption,endpointslice,persistentvolume-binder,garbagecollector"
GROUPS = {
    "StatefulSet": "apis/apps/v1",
    "Job": "apis/batch/v1",
    "PodDisruptionBudget": "apis/policy/v1",
    "EndpointSlice": "apis/discovery.k8s.io/v1",
}


def path_of(kind: str, namespace: str = "", name: str = "") -> str:
    parts = [GROUPS.get(kind, "api/v1"), namespace and f"namespaces/{namespace}", f"{kind.lower()}s", name]
    return "/" + "/".join(filter(None, parts))


class ControlPlane:
    def __init__(self, directory: Path):
        self.directory = directory
        self.token = secrets.token_hex()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.kubeconfig = directory / "kubeconfig"

    def start(self) -> None:
        self.directory.mkdir()
        key, tokens = self.directory / "accounts.key", self.directory / "tokens.csv"
        run("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", str(key))
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        server = f"https://{SERVER[0]}:{SERVER[1]}"
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "clusters": [{"name": "test", "cluster": {"server": server, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
        }))
        # /run is the suite's own tmpfs.
        self.spawn("etcd", "--data-dir=/run/etcd")
        self.spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={SERVER[0]}",
            f"--secure-port={SERVER[1]}",
            f"--advertise-address={SERVER[0]}",
            "--endpoint-reconciler-type=none",
            # The cache needs progress notifications, which this etcd lacks.
            "--watch-cache=false",
            f"--cert-dir={self.directory}",
            f"--token-auth-file={tokens}",
            f"--service-account-issuer={server}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-cluster-ip-range={SERVICE_NETWORK}",
            # The controllers that these two wait for do not run.
            "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
            # On by default from 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        wait("the API server is ready", self.is_ready, 180, 0.2)
        common = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.spawn("kube-controller-manager", *common, f"--controllers={CONTROLLERS}")
        self.spawn("kube-scheduler", *common)

    def spawn(self, program: str, *arguments: str) -> None:
        with (self.directory / program).open("wb") as log:
            command = [PROGRAMS / program, *arguments]
            self.processes[program] = subprocess.Popen(command, env={"GOGC": "400"}, stdout=log, stderr=log)

    def check(self) -> None:
        for program, process in self.processes.items():
            if process.poll() is not None:
                raise Failed(f"{program} has ended:\n{(self.directory / program).read_text()[-2000:]}")

    def is_ready(self) -> bool:
        self.check()
        with suppress(OSError):
            return self.request("GET", "/readyz").status == 200
        return False

    def stop(self) -> None:
        for process in reversed(self.processes.values()):
            process.kill()
            process.wait()

    def request(self, method: str, path: str, body: Any = None) -> http.client.HTTPResponse:
        connection = http.client.HTTPSConnection(*SERVER, context=UNVERIFIED)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Connection": "close"}
        connection.request(method, path, body and json.dumps(body), headers)
        return connection.getresponse()

    def call(self, method: str, path: str, body: Any = None) -> Any:
        response = self.request(method, path, body)
        text = response.read().decode()
        if response.status >= 300:
            raise Failed(f"{method} {path}: {text}")
        return json.loads(text)

    def get(self, kind: str, namespace: str, name: str) -> Any:
        return self.call("GET", path_of(kind, namespace, name))

    def create(self, kind: str, namespace: str, name: str, labels: dict[str, str] | None = None, **fields: Any) -> None:
        self.call("POST", path_of(kind, namespace), {"metadata": {"name": name, "labels": labels}, **fields})

    def watch(self, kind: str, changed: Callable[[str, Any], None]) -> None:
        """Calls `changed` on another thread with the type and the object of each event."""

        def follow() -> None:
            with suppress(OSError, http.client.HTTPException):
                for line in self.request("GET", f"{path_of(kind)}?watch=true"):
                    event = json.loads(line)
                    changed(event["type"], event["object"])

        threading.Thread(target=follow, daemon=True).start()

    def helm(self, *arguments: str, values: Any = None) -> subprocess.CompletedProcess[str]:
        command = [PROGRAMS / "helm", *arguments, *(["--values=-"] if values is not None else [])]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "KUBECONFIG": str(self.kubeconfig)}
        return subprocess.run(command, input=json.dumps(values), env=environment, capture_output=True, text=True)
