"""A release works as its users run it: outside the checkout, not as root, and with io_uring refused.

    tests/release                      packs $MILLSTREAM (default target/dist/millstream) and tests that release
    tests/release --release DIRECTORY  tests a complete release; its tarball also runs on glibc 2.28
    tests/release --cargo-install      tests `cargo install --git` of a clone of the last commit, which compiles
    tests/release --installed FILE     tests a binary that is already installed

Each broker serves, takes records with every codec, returns them, shows the console, and stops cleanly. The image runs
without a container engine: its entry point is process 1 of its unpacked, read-only root file system.

It takes root, for namespaces and other users; without it the status is 4. The status is 3 if a tool is missing: skopeo,
umoci, rpm and openssl, and micromamba for the old glibc.
"""

import argparse
import ctypes
import errno
import functools
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
import urllib.parse
import urllib.request
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.harness import CACHE, MILLSTREAM, ROOT, Failed, Missing, expect, prove, require
from tests.harness.seccomp import refuse_io_uring

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
MACHINE = os.uname().machine
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
HEALTH_CHECKS = [
    "kafka-topics --bootstrap-server localhost:9092 --list",
    "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092",
    "/opt/bitnami/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server localhost:9092",
    "kafka-metadata-quorum.sh --bootstrap-server localhost:9092 describe --status",
    "nc -z localhost 9092 && ! nc -z localhost 9091",
    "bash -c 'echo >/dev/tcp/localhost/9092'",
]
# What RHEL 8 and 9 both provide: packages, their glibc up to 2.28, and the features of rpm 4.14.
ON_RHEL = re.compile(
    r"/bin/sh|bash|coreutils|findutils|glibc-common|sed|shadow-utils|util-linux|config\(millstream\)|rtld\(GNU_HASH\)"
    r"|(lib(c|m|dl|rt|util|pthread|resolv)|ld-linux-[\w-]+)\.so\.\d\((GLIBC_2\.(1?\d|2[0-8])(\.\d)?)?\)\(64bit\)"
    r"|rpmlib\((CompressedFileNames|FileDigests|PayloadFilesHavePrefix|PayloadIsXz)\)"
)
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


def run(*command, **options):
    done = subprocess.run([*map(str, command)], capture_output=True, text=True, **options)
    expect(f"{' '.join(done.args)} succeeds\n{done.stdout[-2000:]}{done.stderr[-4000:]}", done.returncode == 0)
    return done.stdout


def only(directory, pattern):
    found = list(directory.glob(pattern))
    expect(f"{directory} has one {pattern}", len(found) == 1)
    return found[0]


def say(text):
    print(f"ok: {text}", flush=True)


# -- running a broker


@dataclass
class Sandbox:
    """Runs each command as process 1 of a root file system, as `user` (uid:gid), with only these variables."""

    root: Path
    directory: str
    user: str
    variables: dict
    error: int = errno.EPERM
    # Arguments of `serve` and of the client commands.
    server: list = field(default_factory=list)
    client: list = field(default_factory=list)

    def command(self, *words):
        uid, gid = self.user.split(":")
        assert uid != "0"
        spaces = [shutil.which("unshare"), "--pid", "--fork", "--mount-proc"]
        return [*spaces, f"--root={self.root}", f"--wd={self.directory}", f"--setuid={uid}", f"--setgid={gid}", *words]

    def options(self):
        return {"env": self.variables, "preexec_fn": functools.partial(refuse_io_uring, self.error)}

    def run(self, *words, given=""):
        return run(*self.command(*words), input=given, timeout=60, **self.options())

    @contextmanager
    def serving(self, command):
        with tempfile.NamedTemporaryFile("r") as log, open(log.name, "ab") as output:
            words = self.command(*command, *self.server)
            parent = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **self.options())

            def said():
                return Path(log.name).read_text()

            def send(number):
                for child in Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text().split():
                    os.kill(int(child), number)

            try:
                deadline = time.monotonic() + 30
                while "the broker is ready" not in said():
                    expect("the broker starts", parent.poll() is None and time.monotonic() < deadline)
                    time.sleep(0.02)
                expect("the broker uses epoll", "I/O back end: epoll" in said())
                yield
                send(signal.SIGTERM)
                expect("SIGTERM stops the broker cleanly", parent.wait(30) == 0)
            except (Failed, OSError, subprocess.TimeoutExpired) as error:
                raise Failed(f"{error}\n--- the broker's log\n{said()[-4000:]}") from error
            finally:
                if parent.poll() is None:
                    send(signal.SIGKILL)
                parent.wait()

    def story(self, command, log_dir):
        """`log_dir` is where the records have to end up. Returns the number of partitions of their topic."""
        with self.serving(command):
            for codec in CODECS:
                self.run("millstream", "produce", "first", "-z", codec, *self.client, given=f"{codec * 100}\n")
            records = self.run("millstream", "consume", "first", "--exit", *self.client).split()
            expect(f"the records come back: {records}", sorted(records) == sorted(codec * 100 for codec in CODECS))
            browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with browser.open("http://127.0.0.1:9644/console/", timeout=10) as response:
                page = response.read().decode()
                expect("the console's page is served", "<title>Millstream</title>" in page)
                script = urllib.parse.urljoin(response.url, re.search(r'<script[^>]* src="([^"]+)"', page)[1])
            with browser.open(script, timeout=10) as response:
                expect("its script is served", "javascript" in response.headers["Content-Type"])
        segments = list(log_dir.glob("first-*/*.log"))
        expect(f"the records are in {log_dir}", any(segment.stat().st_size for segment in segments))
        owners = {f"{it.stat().st_uid}:{it.stat().st_gid}" for it in segments}
        expect(f"they belong to {self.user}", owners == {self.user})
        return len(segments)

    def use_tls(self, bundle):
        """The client has no trust store, so it must find the broker's certificate in the system's `bundle`."""
        key, certificate = self.root / "tls.pem", self.root / bundle
        certificate.parent.mkdir(parents=True, exist_ok=True)
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
        made = run("openssl", *request.split(), "-addext", "subjectAltName=DNS:localhost", "-keyout", key)
        key.write_text(key.read_text() + made)
        key.chmod(0o644)
        with certificate.open("a") as file:
            file.write(made)
        (self.root / "client.properties").write_text("security.protocol=SSL\nbootstrap.servers=localhost:9092\n")
        settings = ["listeners=SSL://:9092", "advertised.listeners=SSL://localhost:9092"]
        settings += ["inter.broker.listener.name=SSL", "ssl.keystore.location=/tls.pem"]
        self.server = [f"--override={setting}" for setting in settings]
        self.client = ["--command-config", "/client.properties"]


def isolate():
    """From here on this process has its own mounts and loopback interface, and cannot see the checkout."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
        print(f"SKIPPED release: no namespaces: {os.strerror(ctypes.get_errno())}")
        sys.exit(4)
    run("mount", "--make-rprivate", "/")
    run("ip", "link", "set", "lo", "up")
    os.chdir("/")
    run("mount", "-t", "tmpfs", "tmpfs", ROOT)


@contextmanager
def mounted(root, volume, work):
    """Makes `root` read-only but for a new volume, which takes its directory's owner and mode as Docker's do."""
    inside = root / volume.lstrip("/")
    outside, status = Path(tempfile.mkdtemp(dir=work)), inside.stat()
    os.chown(outside, status.st_uid, status.st_gid)
    outside.chmod(status.st_mode)
    run("mount", "--bind", "-o", "ro", root, root)
    try:
        run("mount", "--bind", outside, inside)
        run("mount", "-t", "proc", "proc", root / "proc")
        run("mount", "--bind", "-o", "ro", "/sys", root / "sys")
        run("mount", "-t", "tmpfs", "tmpfs", root / "dev")
        for device in "null", "urandom":
            (root / "dev" / device).touch()
            run("mount", "--bind", f"/dev/{device}", root / "dev" / device)
        yield outside
    finally:
        run("umount", "--lazy", root)


# -- the files of a release


def check_sums(release):
    listed = re.findall(r"^(.*): OK$", run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=release), re.M)
    expect("every file has a checksum", {*listed, "SHA256SUMS"} == {file.name for file in release.iterdir()})
    deb = only(release, f"millstream_{VERSION}-*.deb")
    expect("the Debian package uses the system's OpenSSL", "libssl" in run("dpkg-deb", "--field", deb, "Depends"))
    say(f"the checksums of {', '.join(listed)}")


def check_licences(release, notices, has_openssl):
    listed = (release / "DEPENDENCIES.md").read_text()
    expect(f"{notices} exists", notices.exists())
    texts = notices.read_text()
    for name in "Zstandard", "LZ4", "Rust standard library", "raft", "io-uring":
        expect(f"{name} is listed with its licence", f"| {name} |" in listed and f"\n{name} " in texts)
    for name in "kafka-protocol", "serde_derive", "cc":
        expect(f"{name}, which is not linked, is not listed", f"| {name} |" not in listed)
    openssl = re.search(r"^OpenSSL \d.*\)$", texts, re.M)
    expect("OpenSSL's licence is there only if it is compiled in", bool(openssl) == has_openssl)
    expect("the copyright notices are there", "Yann Collet" in texts)


def unpack_image(release, work):
    """Returns the root file system and the image's configuration. skopeo and umoci verify the digests."""
    archive, name = only(release, f"millstream-{VERSION}-image-*.tar"), f"millstream:{VERSION}"
    run("skopeo", "--insecure-policy", "copy", f"oci-archive:{archive}:{name}", f"oci:{work}/layout:image")
    run("umoci", "raw", "unpack", "--image", f"{work}/layout:image", work / "image")
    config = json.loads(run("skopeo", "inspect", "--config", f"oci-archive:{archive}"))
    for_docker = json.loads(run("skopeo", "inspect", "--config", f"docker-archive:{archive}:{name}"))
    expect("Docker's manifest describes the same image", for_docker == config)
    expect("compose.yaml names the image", f"image: {name}\n" in (ROOT / "src/package/compose.yaml").read_text())
    return work / "image", config["config"]


def check_image_files(release, root, work):
    run("dpkg-deb", "--extract", only(release, "*.deb"), work / "deb")
    binary, properties = "usr/bin/millstream", "etc/millstream/server.properties"
    expect("it has the Debian package's binary", (root / binary).read_bytes() == (work / "deb" / binary).read_bytes())
    recipe = (ROOT / "src/package/Containerfile").read_text()
    appended = run("sh", "-c", re.search(r"printf .*(?= \\)", recipe)[0])
    expected = (work / "deb" / properties).read_text() + appended
    expect("its configuration is the Containerfile's", (root / properties).read_text() == expected)
    for directory in [*re.search(r"install -d .* 1777 (.*)", recipe.replace("\\\n", ""))[1].split(), "/tmp"]:
        inside = root / directory[1:]
        expect(f"{directory} has no files", all(path.is_dir() for path in inside.rglob("*")))
        expect(f"every user can write to {directory}", inside.stat().st_mode & 0o7777 == 0o1777)
    packages = run("dpkg-query", f"--admindir={root}/var/lib/dpkg", "--show", "-f", "${Package}\n").split()
    expect(f"dpkg knows the packages: {packages}", {"libc6", "busybox", "ca-certificates", "millstream"} < {*packages})
    for package in packages:
        expect(f"{package} has its copyright file", (root / "usr/share/doc" / package / "copyright").is_file())
    expect("it names its distribution", "\nID=" in (root / "etc/os-release").read_text())
    authorities = run("openssl", "storeutl", "-noout", "-certs", root / "etc/ssl/certs/ca-certificates.crt")
    expect("it has CA certificates", authorities.count("Certificate") > 50)
    check_licences(release, root / "usr/share/doc/millstream/third-party-licences.txt", has_openssl=False)
    say("the image's digests and files")


def run_image(root, config, work):
    expect("the image's user is 900:900", config["User"] == "900:900")
    [volume], entry_point = config["Volumes"], config["Entrypoint"]

    def container(user, error, **variables):
        own = dict(variable.split("=", 1) for variable in config["Env"])
        return Sandbox(root, config["WorkingDir"], user, own | variables, error)

    with mounted(root, volume, work) as data:
        sandbox = container(config["User"], errno.EPERM)
        sandbox.story(entry_point, data)
        script = "timeout 5 sleep 0.01 && id -un | grep -x millstream && ! touch /tmp/file"
        expect("it has a shell and its tools", sandbox.run("sh", "-c", script) == "millstream\n")
    say("the image as its own user")

    # As in a compose file that replaces the entry point.
    with mounted(root, volume, work), sandbox.serving(["sh", "-c", "exec /etc/confluent/docker/run"]):
        for check in HEALTH_CHECKS:
            sandbox.run("sh", "-c", check)
    say("the health checks of compose files")

    with mounted(root, "/var/lib/kafka/data", work) as data:
        variables = {"KAFKA_LOG_DIRS": "/var/lib/kafka/data", "KAFKA_NUM_PARTITIONS": "3"}
        partitions = container("1000:1000", errno.ENOSYS, **variables).story(entry_point, data)
        expect("Kafka's variables apply", partitions == 3)
    say("the image as 1000:1000, with Kafka's variables")

    # No variable names the volume, as in Bitnami's compose files.
    sandbox = container("1000680000:0", errno.EPERM, KAFKA_CFG_NUM_PARTITIONS="2")
    sandbox.use_tls("etc/ssl/certs/ca-certificates.crt")
    with mounted(root, "/bitnami/kafka", work) as data:
        expect("Bitnami's variables apply", sandbox.story(entry_point, data / "data") == 2)
    say("the image as a user of OpenShift, with Bitnami's volume and variables, and TLS")


def unpack_tarball(release, work, portable):
    name = f"millstream-{VERSION}-linux-{MACHINE}{'' if portable else '-unportable'}"
    run("tar", "--extract", "--file", only(release, f"{name}.tar.gz"), "--directory", work)
    prefix = work / name
    for pattern in [
        "LICENSE",
        "config/server.properties",
        "config/millstream.service",
        "share/man/man1/millstream-topics-create.1.gz",
        "share/bash-completion/completions/millstream",
        "share/zsh/*/_millstream",
        "share/fish/*/millstream.fish",
        "share/doc/millstream/README.md",
        "share/doc/millstream/docs/install.md",
        "share/doc/millstream/docs/monitoring/alerts.yaml",
    ]:
        expect(f"{pattern} is not empty", only(prefix, pattern).stat().st_size)
    expect("the binary is stripped", ".symtab" not in run("readelf", "--sections", "--wide", prefix / "bin/millstream"))
    check_licences(release, prefix / "share/doc/millstream/third-party-licences.txt", has_openssl=portable)
    say("the tarball's files")
    return prefix


def check_rpm(release, deb_root, prefix, portable):
    """tests/package-rpm.sh installs one."""
    package = only(release, f"millstream-{VERSION}-1{'' if portable else '.unportable'}.{MACHINE}.rpm")

    def query(*options):
        return run("rpm", "--dbpath", deb_root.parent / "rpmdb", "--query", "--package", package, *options).splitlines()

    def described(file):
        return f"{file.stat().st_mode:o} {hashlib.sha256(file.read_bytes()).hexdigest()}"

    expected = {f"/{it.relative_to(deb_root)}": described(it) for it in deb_root.rglob("*") if it.is_file()}
    for path in "bin/millstream", "share/doc/millstream/third-party-licences.txt":
        expected[f"/usr/{path}"] = described(prefix / path)
    expected["/usr/share/licenses/millstream/LICENSE"] = described(prefix / "LICENSE")
    zsh_completion = expected.pop("/usr/share/zsh/vendor-completions/_millstream")
    expected["/usr/share/zsh/site-functions/_millstream"] = zsh_completion
    expected["/usr/lib/sysctl.d/60-millstream.conf"] = expected.pop("/etc/sysctl.d/60-millstream.conf")
    del expected["/usr/share/doc/millstream/copyright"], expected["/usr/share/doc/millstream/changelog.Debian.gz"]
    lines = query("--queryformat", "[%{FILENAMES} %{FILEMODES:octal} %{FILEDIGESTS}\n]")
    # Directories have no digest.
    files = dict(line.split(" ", 1) for line in lines if not line.endswith(" "))
    differences = sorted(files.items() ^ expected.items())
    expect(f"the RPM has the Debian package's files and the tarball's binary: {differences}", not differences)

    required = [line.split()[0] for line in query("--requires")]
    expect("the RPM requires the C library", "libc.so.6()(64bit)" in required)
    extras = [name for name in required if not ON_RHEL.fullmatch(name)]
    if not portable:
        extras = [name for name in extras if ".so." not in name]
    expect(f"RHEL 8 and 9 have what the RPM requires: {extras}", not extras)
    expect("the RPM recommends the Kerberos library", query("--recommends") == ["krb5-libs"])
    recommended = run("dpkg-deb", "--field", only(release, "*.deb"), "Recommends")
    expect("the Debian package recommends the Kerberos library", "libgssapi-krb5-2" in recommended)
    say("the RPM's files and dependencies")


def run_installed(prefix):
    """As README's first record: no configuration, in an empty directory."""
    (prefix / "home").mkdir()
    os.chown(prefix / "home", 1000, 1000)
    sandbox = Sandbox(Path("/"), "/mnt/home", "1000:1000", {"PATH": "/mnt/bin", "HOME": "/mnt/home"})
    # Other users may be unable to reach the temporary directory.
    run("mount", "--bind", prefix, "/mnt")
    try:
        expect(f"it is version {VERSION}", sandbox.run("millstream", "--version").split()[1] == VERSION)
        sandbox.story(["millstream", "serve"], Path("/mnt/home/data"))
    finally:
        run("umount", "--lazy", "/mnt")


def old_root(work):
    """A root file system with nothing but the glibc of Enterprise Linux 8."""
    platform, installed = {"x86_64": "64"}.get(MACHINE, MACHINE), CACHE / "glibc-2.28"
    sysroot = installed / f"{MACHINE}-conda-linux-gnu/sysroot"
    if not sysroot.exists():
        require("micromamba")
        run("micromamba", "create", "-q", "-y", "-p", installed, "-c", "conda-forge", f"sysroot_linux-{platform}=2.28")
    root = work / "old"
    (root / "lib64").mkdir(parents=True)
    for library in sysroot.glob("lib64/*.so*"):
        if library.exists():
            shutil.copy(library, root / "lib64")
    expect("the old glibc is 2.28", (root / "lib64/libc-2.28.so").exists())
    (root / "lib").symlink_to("lib64")
    for directory in "bin", "data", "dev", "etc", "proc", "sys":
        (root / directory).mkdir()
    os.chown(root / "data", 1000, 1000)
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    (root / "etc/nsswitch.conf").write_text("hosts: files\n")
    return root


def run_on_old_glibc(root, prefix, work):
    shutil.copy(prefix / "bin/millstream", root / "bin")
    sandbox = Sandbox(root, "/data", "1000:1000", {"PATH": "/bin"}, errno.ENOSYS)
    sandbox.use_tls("etc/pki/tls/certs/ca-bundle.crt")
    with mounted(root, "/data", work) as data:
        sandbox.story(["millstream", "serve"], data / "data")
    say("the tarball on glibc 2.28, with TLS and Red Hat's CA bundle")


def pack(work):
    script = [ROOT / "src/package/release", "--binary", MILLSTREAM, "--fast"]
    tools = {**os.environ, "PATH": os.pathsep.join([f"{CACHE}/cargo-deb/bin", f"{CACHE}/helm/bin", os.environ["PATH"]])}
    done = subprocess.run([*script, "--output", work / "release"], env=tools, capture_output=True, text=True)
    expect(f"the release is made\n{done.stderr}", done.returncode == 0)
    expect("it says that portability is unchecked", "portability check: NOT DONE" in done.stderr)
    refused = [*script, "--tarball-binary", MILLSTREAM, "--output", work / "refused"]
    done = subprocess.run(refused, env=tools, capture_output=True, text=True)
    reasons = re.search(r"needs more than glibc 2\.28: .*libssl.*GLIBC_2\.3", done.stderr)
    expect(f"an unportable binary is refused as portable\n{done.stderr}", done.returncode == 1 and reasons)
    expect("a refused release leaves no files", not (work / "refused").exists())
    return work / "release"


def test_release(given, work):
    for program in "skopeo", "umoci", "openssl", "rpm":
        require(program)
    old = old_root(work) if given else None
    release = given or pack(work)
    check_sums(release)
    root, config = unpack_image(release, work)
    check_image_files(release, root, work)
    prefix = unpack_tarball(release, work, portable=bool(given))
    check_rpm(release, work / "deb", prefix, portable=bool(given))
    isolate()
    run_image(root, config, work)
    run_installed(prefix)
    say("the tarball on this machine")
    if not old:
        return "the image and the tarball; the tarball's portability is not tested without --release"
    run_on_old_glibc(old, prefix, work)
    return "the image, and the tarball here and on glibc 2.28"


def test_installed(given, work):
    if given:
        (work / "installed/bin").mkdir(parents=True)
        shutil.copy(given, work / "installed/bin/millstream")
    else:
        require("cargo")
        run("git", "clone", "--quiet", ROOT, work / "clone")
        source = ["--git", (work / "clone").as_uri(), "--locked", "millstream"]
        done = subprocess.run(["cargo", "install", "--root", work / "installed", *source], cwd=work)
        expect("cargo installs it", done.returncode == 0)
        shutil.rmtree(work / "clone")
    isolate()
    run_installed(work / "installed")
    return str(given or "cargo install --git")


def proof():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    subject = parser.add_mutually_exclusive_group()
    subject.add_argument("--release", type=lambda it: Path(it).absolute(), metavar="DIRECTORY")
    subject.add_argument("--cargo-install", action="store_true")
    subject.add_argument("--installed", type=lambda it: Path(it).absolute(), metavar="FILE")
    options = parser.parse_args()
    for given in filter(None, [options.release, options.installed]):
        expect(f"{given} exists", given.exists())
    if os.geteuid() != 0:
        print("SKIPPED release: only root can run commands as other users")
        sys.exit(4)
    if MACHINE not in ("x86_64", "aarch64"):
        raise Missing(f"there is no release for {MACHINE}")
    require("ip")
    # The other users have to read what is unpacked.
    os.umask(0o022)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="millstream-release-") as work:
        if options.cargo_install or options.installed:
            return test_installed(options.installed, Path(work))
        return test_release(options.release, Path(work))


if __name__ == "__main__":
    prove("release", proof)
