"""Makes the container image from Debian packages, without a container engine and without root.

The archive is an OCI image layout that also has Docker's manifest.json, as `docker save` writes it. The first layer has
the libraries, CA certificates and tools of the build machine's distribution, and the second has Millstream. Packages
are unpacked, not installed, so this module does what their maintainer scripts would. The same packages and timestamp
give the same bytes.

How a container runs is read from the Containerfile, so that both images behave alike.
"""

import hashlib
import json
import re
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import licences
from archives import Entry, Tree, compress, directory, pack, symlink, unpack
from commands import PACKAGE, Refused, run, text

# Only their data is used, so their dependencies are not needed.
DATA_PACKAGES = ["base-files", "ca-certificates"]
# Health checks use bash's /dev/tcp and `nc -z`, which Debian's busybox lacks.
TOOL_PACKAGES = ["busybox", "bash", "netcat-openbsd"]
# Millstream loads it at first use, so its package does not depend on it.
KERBEROS_PACKAGE = "libgssapi-krb5-2"
# Documents except for licences, character set converters, and the scripts and templates of an installed system.
UNUSED = re.compile(
    rf"usr/share/doc/[^/]+/(?!(copyright|{licences.FILE_NAME})$)"
    r"|usr/share/(man|info|lintian|locale|base-files|initramfs-tools)/"
    r"|usr/lib/[^/]+/gconv/|usr/sbin/update-ca-certificates|etc/(update-motd|profile)\.d/"
)
MERGED_INTO_USR = ("bin", "sbin", "lib", "lib64")
# Compose files for Kafka's images mount their volumes at all but the first. A new volume inherits the mode.
DATA_DIRECTORIES = ["var/lib/millstream", "var/lib/kafka/data", "bitnami/kafka", "tmp/kraft-combined-logs",
                    "tmp/kafka-logs"]
PROPERTIES = "etc/millstream/server.properties"
CONTAINER_PROPERTIES = """
# In a container: all addresses.
listeners=PLAINTEXT://:9092
millstream.metrics.listener=0.0.0.0:9644
"""
UID = 900
SYSTEM_FILES = {
    "etc/passwd": "root:x:0:0:root:/root:/bin/sh\n"
    f"millstream:x:{UID}:{UID}::/var/lib/millstream:/bin/false\n"
    "nobody:x:65534:65534:nobody:/nonexistent:/bin/false\n",
    "etc/group": f"root:x:0:\nmillstream:x:{UID}:\nnogroup:x:65534:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
    # Runtimes mount their own over these, and cannot create them in a read-only root.
    "etc/hosts": "127.0.0.1 localhost\n::1 localhost\n",
    "etc/hostname": "",
    "etc/resolv.conf": "",
}
# Debian's names, which are OCI's too.
ARCHITECTURES = ("amd64", "arm64")
MEDIA_TYPE = "application/vnd.oci.image"


@dataclass(frozen=True)
class Package:
    """A Debian package, with the files that the image keeps."""

    control: str
    files: Tree

    @staticmethod
    def read(deb: Path) -> Package:
        files = unpack(run("dpkg-deb", "--fsys-tarfile", deb))
        merged = {f"usr/{path}" if path.split("/")[0] in MERGED_INTO_USR else path: it for path, it in files.items()}
        kept = {path: entry for path, entry in merged.items() if not UNUSED.match(path)}
        return Package(text("dpkg-deb", "--field", deb), kept)

    def field(self, name: str) -> str:
        found = re.search(rf"^{name}: (.*)", self.control, re.M)
        return found[1] if found else ""

    def libraries(self) -> list[str]:
        """The dependencies that are libraries, or hold a library's copyright file or modules."""
        fields = [self.field("Pre-Depends"), self.field("Depends")]
        names = [name for field in fields for name in re.findall(r"(?:^|, )([\w.+-]+)", field)]
        return [name for name in names if re.fullmatch(r"z?lib.*|gcc-.*-base|openssl-provider-.*", name)]


def download_base(millstream: Package) -> list[Package]:
    """The packages of the first layer, in the versions that apt would install."""
    packages: dict[str, Package] = {}
    wanted = {*DATA_PACKAGES, *TOOL_PACKAGES, KERBEROS_PACKAGE, *millstream.libraries()}
    while missing := sorted(wanted - packages.keys()):
        with tempfile.TemporaryDirectory() as folder:
            try:
                # The download is as unprivileged as this script, and apt's own user could not write here.
                run("apt-get", "download", "-qq", "-o", "APT::Sandbox::User=root", *missing, cwd=Path(folder))
            except Refused as error:
                raise Refused(f"{error}; if the package lists are old, run `apt-get update`") from error
            for name in missing:
                packages[name] = Package.read(next(Path(folder).glob(f"{name}_*.deb")))
                if name not in DATA_PACKAGES:
                    wanted.update(packages[name].libraries())
    return [packages[name] for name in sorted(packages)]


def archive(millstream: Package, base: list[Package], labels: dict[str, str], created: int, fast: bool) -> bytes:
    """`labels` are OCI's annotations without their prefix, and include `version` and `created`."""
    architecture = millstream.field("Architecture")
    if architecture not in ARCHITECTURES:
        raise Refused(f"an image for {architecture} is not supported")
    platform = {"architecture": architecture, "os": "linux"}
    name = f"millstream:{labels['version']}"
    tree: Tree = {}

    def blob(kind: str, content: bytes) -> dict[str, Any]:
        tree[f"blobs/sha256/{sha256(content)}"] = Entry(content)
        return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": f"sha256:{sha256(content)}", "size": len(content)}

    def path(descriptor: dict[str, Any]) -> str:
        return "blobs/" + descriptor["digest"].replace(":", "/")

    contents = {
        " ".join(package.field("Package") for package in base): pack(base_layer(base), created),
        "millstream": pack(millstream_layer(millstream, base), created),
    }
    layers = [blob("layer.v1.tar+gzip", compress(content, fast)) for content in contents.values()]
    config = blob("config.v1+json", to_json({
        **platform,
        "created": labels["created"],
        "config": {**runtime_config(), "Labels": {f"org.opencontainers.image.{key}": it for key, it in labels.items()}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{sha256(content)}" for content in contents.values()]},
        "history": [{"created": labels["created"], "created_by": f"unpack {names}"} for names in contents],
    }))
    manifest = blob("manifest.v1+json", to_json({
        "schemaVersion": 2, "mediaType": f"{MEDIA_TYPE}.manifest.v1+json", "config": config, "layers": layers,
    }))
    # containerd and Podman name the image by the first annotation, which has to be in Docker's normalized form.
    names = {"io.containerd.image.name": f"docker.io/library/{name}", "org.opencontainers.image.ref.name": name}
    tree["index.json"] = Entry(to_json({
        "schemaVersion": 2,
        "mediaType": f"{MEDIA_TYPE}.index.v1+json",
        "manifests": [{**manifest, "platform": platform, "annotations": names}],
    }))
    tree["oci-layout"] = Entry(to_json({"imageLayoutVersion": "1.0.0"}))
    docker = {"Config": path(config), "RepoTags": [name], "Layers": [*map(path, layers)]}
    tree["manifest.json"] = Entry(to_json([docker]))
    return pack(tree, created)


def runtime_config() -> dict[str, Any]:
    instructions = dict(re.findall(r"^([A-Z]+) (.*)", (PACKAGE / "Containerfile").read_text(), re.M))
    return {
        "User": instructions["USER"],
        "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
        "Entrypoint": json.loads(instructions["ENTRYPOINT"]),
        "WorkingDir": instructions["WORKDIR"],
        "Volumes": {volume: {} for volume in instructions["VOLUME"].split()},
        "ExposedPorts": {f"{port}/tcp": {} for port in instructions["EXPOSE"].split()},
        "StopSignal": instructions["STOPSIGNAL"],
    }


def script_links() -> list[str]:
    """The paths of other images' scripts that the program stands in for."""
    lists = dict(re.findall(r'^ARG (\w+)="(.*)"', (PACKAGE / "Containerfile").read_text(), re.M))
    names = [script + suffix for script in lists["SCRIPTS"].split() for suffix in ("", ".sh")]
    checks = [f"{folder}/{name}" for folder in lists["SCRIPT_DIRECTORIES"].split() for name in names]
    return checks + lists["START_SCRIPTS"].split()


def base_layer(base: list[Package]) -> Tree:
    tree = {path: entry for package in base for path, entry in package.files.items()}
    tree |= {name: symlink(f"usr/{name}") for name in MERGED_INTO_USR}
    tree |= {path: directory() for path in ["dev", "proc", "run", "sys", *(f"usr/{it}" for it in MERGED_INTO_USR)]}
    tree |= {"root": directory(0o700), "tmp": directory(0o1777)}
    tree |= {path: Entry(content.encode()) for path, content in SYSTEM_FILES.items()}
    certificates = [tree.pop(path).content for path in sorted(tree) if path.startswith("usr/share/ca-certificates/")]
    tree["etc/ssl/certs/ca-certificates.crt"] = Entry(b"".join(pem.rstrip() + b"\n" for pem in certificates))
    tree["usr/bin/nc"] = symlink("nc.openbsd")
    for applet in applets(tree["usr/bin/busybox"]):
        tree.setdefault(f"usr/bin/{applet}", symlink("busybox"))
    return tree


def applets(busybox: Entry) -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder) / "busybox"
        program.write_bytes(busybox.content)
        program.chmod(0o755)
        return text(program, "--list").split()


def millstream_layer(millstream: Package, base: list[Package]) -> Tree:
    tree = {path: entry for path, entry in millstream.files.items() if path.startswith(("usr/bin/", "usr/share/doc/"))}
    if f"usr/share/doc/millstream/{licences.FILE_NAME}" not in tree:
        raise Refused(f"the Debian package lacks {licences.FILE_NAME}: see its assets in Cargo.toml")
    # The configuration has no secret, and a container may run as any user.
    properties = millstream.files[PROPERTIES]
    tree[PROPERTIES] = replace(properties, content=properties.content + CONTAINER_PROPERTIES.encode(), mode=0o644)
    tree |= {path: directory(0o1777, UID, UID) for path in DATA_DIRECTORIES}
    tree |= {path.lstrip("/"): symlink("/usr/bin/millstream") for path in script_links()}
    # A layer's parent directories replace the modes of those below.
    tree["tmp"] = directory(0o1777)
    # Vulnerability scanners find the packages here.
    installed = [it.control.replace("\n", "\nStatus: install ok installed\n", 1) for it in [*base, millstream]]
    tree["var/lib/dpkg/status"] = Entry("".join(f"{paragraph}\n\n" for paragraph in installed).encode())
    return tree


def sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def to_json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":"), sort_keys=True).encode()
