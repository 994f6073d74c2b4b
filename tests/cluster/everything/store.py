"""MinIO on loopback with static credentials, and an S3 client that lists and reads its bucket."""

import hashlib
import hmac
import http.client
import subprocess
import time
from contextlib import closing
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from tests.harness import CACHE, START_SECONDS, Failed, free_ports, wait
from tests.harness.nodes import wait_until_released

BUCKET, REGION = "segments", "us-east-1"
ACCESS_KEY, SECRET = "THE-ACCESS-KEY", "THE-SECRET-KEY"


class Store:
    def __init__(self, directory: Path):
        self.directory = directory
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self.process: subprocess.Popen[bytes] | None = None
        (directory / "data" / BUCKET).mkdir(parents=True)

    @property
    def properties(self) -> dict[str, str]:
        settings = {
            "backend.class": "io.aiven.kafka.tieredstorage.storage.s3.S3Storage",
            "s3.endpoint.url": f"http://{self.address}",
            "s3.path.style.access.enabled": "true",
            "s3.bucket.name": BUCKET,
            "s3.region": REGION,
            "aws.access.key.id": ACCESS_KEY,
            "aws.secret.access.key": SECRET,
        }
        return {f"rsm.config.storage.{name}": value for name, value in settings.items()}

    def start(self) -> None:
        wait_until_released(self.address)
        command = [CACHE / "minio/bin/minio", "server", "--quiet", "--address", self.address, self.directory / "data"]
        environment = {
            "HOME": str(self.directory),
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET,
        }
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        wait("MinIO serves its bucket", self.is_serving, START_SECONDS, 0.1)

    def is_serving(self) -> bool:
        try:
            return self.get("", {"list-type": "2", "max-keys": "1"}) is not None
        except (OSError, Failed):
            return False

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def keys(self, prefix: str) -> set[str]:
        keys: set[str] = set()
        query = {"list-type": "2", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self.get("", query) or b"")
            keys.update(it.text or "" for it in page.iterfind("{*}Contents/{*}Key"))
            if not (token := page.findtext("{*}NextContinuationToken")):
                return keys
            query["continuation-token"] = token

    def get(self, key: str, query: dict[str, str] | None = None) -> bytes | None:
        """An object, or without a key the bucket's listing. None if it does not exist."""
        path = quote(f"/{BUCKET}/{key}")
        parameters = urlencode(sorted((query or {}).items()), quote_via=quote)
        with closing(http.client.HTTPConnection(self.address, timeout=60)) as connection:
            connection.request("GET", f"{path}?{parameters}", headers=self.signed_headers(path, parameters))
            response = connection.getresponse()
            body = response.read()
        if response.status not in (200, 404):
            raise Failed(f"GET {path}: {response.status} {body!r}")
        return body if response.status == 200 else None

    def signed_headers(self, path: str, parameters: str) -> dict[str, str]:
        """AWS Signature Version 4 for a GET."""
        now, payload = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256().hexdigest()
        headers = {"host": self.address, "x-amz-content-sha256": payload, "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        lines = [f"{name}:{value}" for name, value in headers.items()]
        request = hashlib.sha256("\n".join(["GET", path, parameters, *lines, "", names, payload]).encode())
        signature = f"AWS4{SECRET}".encode()
        for part in *scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{request.hexdigest()}":
            signature = hmac.digest(signature, part.encode(), "sha256")
        fields = f"Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return {**headers, "authorization": f"AWS4-HMAC-SHA256 {fields}"}
