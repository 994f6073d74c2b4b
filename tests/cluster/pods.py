"""A Kubernetes pod of one container, run from its manifest: environment, volumes, probes and the preStop hook."""

import os
import re
import ssl
from base64 import b64decode
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.harness import expect
from tests.harness.network import Network
from .containers import USER, Container, entry_point, http_status, writable

# Like the kubelet's probes, it accepts any certificate.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


class Pod(Container):
    """`find` returns an object of the pod's namespace by kind and name. Each claim is a directory in `claims`."""

    def __init__(self, manifest: Any, directory: Path, network: Network, claims: Path, find: Callable[[str, str], Any]):
        self.manifest, self.directory, self.find = manifest, directory, find
        self.name: str = manifest["metadata"]["name"]
        [self.spec] = manifest["spec"]["containers"]
        self.ports = {it["name"]: it["containerPort"] for it in self.spec.get("ports", [])}
        security = manifest["spec"]["securityContext"]
        expect("the pod and its volumes have the image's user", security["runAsUser"] == security["fsGroup"] == USER)

        self.variables: dict[str, str] = {}
        for variable in self.spec.get("env", []):
            self.variables[variable["name"]] = self.value(variable)
        volumes = {}
        for volume in manifest["spec"]["volumes"]:
            claim = volume.get("persistentVolumeClaim")
            volumes[volume["name"]] = claims / claim["claimName"] if claim else directory / volume["name"]
            if claim or "emptyDir" in volume:
                writable(volumes[volume["name"]])
        self.update_volumes()
        mounts = {it["mountPath"]: volumes[it["name"]] for it in self.spec["volumeMounts"]}
        command = [self.expand(it) for it in (self.spec.get("command") or entry_point()) + self.spec.get("args", [])]
        super().__init__(directory, network, command, self.variables, mounts)

    def expand(self, text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda found: self.variables.get(found[1], found[0]), text)

    def value(self, variable: Any) -> str:
        if "value" in variable:
            return self.expand(variable["value"])
        if secret := variable["valueFrom"].get("secretKeyRef"):
            return b64decode(self.find("Secret", secret["name"])["data"][secret["key"]]).decode()
        path = variable["valueFrom"]["fieldRef"]["fieldPath"]
        if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", path):
            return self.manifest["metadata"]["labels"].get(label[1], "")
        section, field = path.split(".")
        return self.manifest[section][field]

    def update_volumes(self) -> None:
        """Writes the current contents of ConfigMaps and Secrets."""
        for volume in self.manifest["spec"]["volumes"]:
            if source := volume.get("configMap"):
                files = {key: it.encode() for key, it in self.find("ConfigMap", source["name"])["data"].items()}
            elif source := volume.get("secret"):
                files = {key: b64decode(it) for key, it in self.find("Secret", source["secretName"])["data"].items()}
            else:
                continue
            directory = self.directory / volume["name"]
            directory.mkdir(parents=True, exist_ok=True)
            for item in source.get("items") or [{"key": key, "path": key} for key in files]:
                new = directory / ".new"
                new.write_bytes(files[item["key"]])
                new.chmod(source.get("defaultMode", 0o644))
                # The group is the pod's fsGroup.
                os.chown(new, 0, USER)
                new.rename(directory / item["path"])

    def passes(self, name: str) -> bool:
        """Runs a probe once. One that the pod does not have passes."""
        if not (probe := self.spec.get(name)):
            return True
        if "exec" in probe:
            return self.execute(probe["exec"]["command"]).wait() == 0
        request = probe["httpGet"]
        tls = UNVERIFIED if request.get("scheme") == "HTTPS" else None
        return http_status((self.host, self.ports[request["port"]]), request["path"], tls) == 200

    @property
    def pre_stop(self) -> list[str]:
        return self.spec["lifecycle"]["preStop"]["exec"]["command"]
