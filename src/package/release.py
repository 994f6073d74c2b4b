#!/usr/bin/env python3
"""Makes a release on Debian or Ubuntu, without a container engine and without root.

    millstream-VERSION-linux-ARCH.tar.gz    for glibc 2.28 and later, with OpenSSL compiled in
    millstream-VERSION-1.ARCH.rpm           for RHEL 8 and later: the Debian package's files, and the tarball's binary
    millstream_VERSION-1_ARCH.deb           for this machine's distribution, with the system's OpenSSL
    millstream-VERSION-image-ARCH.tar       the container image, with the Debian package's binary
    millstream-VERSION.tgz                  the Helm chart, if helm is installed
    DEPENDENCIES.md, SHA256SUMS

By default it compiles for the Debian package, by perf/pgo, and with Zig for the tarball.
The Debian package's binary must pass `tests/run --shipped`. With --binary alone it compiles and tests nothing. The
tarball and the RPM then have that binary too, are not checked for portability, and have `unportable` in their names.

Files are dated by SOURCE_DATE_EPOCH, or else by the last commit.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

import image
import licences
import portable
import rpm
from archives import Entry, Tree, compress, pack, unpack
from commands import PACKAGE, ROOT, TARGET, Refused, run, rustc, say, text

CHART = PACKAGE / "helm/millstream"
# The files of a release, which the next one in the same directory replaces.
ARTIFACT = re.compile(r"millstream[-_]\d.*\.(tar\.gz|deb|rpm|tar|tgz)|DEPENDENCIES\.md|SHA256SUMS")


def main() -> None:
    options = parse_arguments()
    with tempfile.TemporaryDirectory(prefix="millstream-release-") as work:
        release = Release.of_checkout(Path(work), options.fast)
        files = release.make(options.binary, options.tarball_binary, options.target)
    publish(files, options.output)


def parse_arguments() -> argparse.Namespace:
    def path(argument: str) -> Path:
        return Path(argument).absolute()

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--output", type=path, default=TARGET / "release-artifacts", metavar="DIRECTORY",
                        help="where the files go (default: target/release-artifacts)")
    parser.add_argument("--binary", type=path, metavar="FILE",
                        help="pack this binary, which uses the system's OpenSSL, instead of building one")
    parser.add_argument("--target", action="append", default=[], choices=portable.TARGETS.values(),
                        help="build a tarball and an RPM for this target; repeatable (default: this machine's)")
    parser.add_argument("--tarball-binary", action="append", default=[], type=path, metavar="FILE",
                        help="check this portable binary and pack it as a tarball and an RPM; repeatable")
    parser.add_argument("--fast", action="store_true", help="compress less, for tests")
    options = parser.parse_args()
    if not (options.binary or options.tarball_binary or options.target):
        options.target = [rustc("host")]
    if options.output.exists() and not options.output.is_dir():
        parser.error(f"{options.output} is not a directory")
    for binary in filter(None, [options.binary, *options.tarball_binary]):
        if not binary.is_file():
            parser.error(f"{binary} is not a file")
    return options


def build_with_system_openssl() -> Path:
    """perf/pgo fails at once without llvm-tools, and says how to install them."""
    return Path(run(ROOT / "perf/pgo", env={"OPENSSL_NO_VENDOR": "1"}).decode().splitlines()[-1])


def require_shipped_tests(binary: Path) -> None:
    """CI does not build `dist`, so only these tests see faults of link-time optimization or `panic = "abort"`."""
    variables = os.environ | {"MILLSTREAM": str(binary)}
    if subprocess.run([ROOT / "tests/run", "--shipped"], env=variables, stdout=sys.stderr).returncode != 0:
        raise Refused(f"{binary} has failed `tests/run --shipped`")


@dataclass
class Release:
    version: str
    description: str
    licence: str
    # Seconds since 1970.
    created: int
    work: Path
    fast: bool

    @staticmethod
    def of_checkout(work: Path, fast: bool) -> Release:
        manifest = tomllib.loads((ROOT / "Cargo.toml").read_text())
        shared = manifest["workspace"]["package"]
        if not (PACKAGE / "changelog").read_text().startswith(f"millstream ({shared['version']}-"):
            raise Refused(f"src/package/changelog does not begin with {shared['version']}, the version in Cargo.toml")
        created = os.environ.get("SOURCE_DATE_EPOCH") or text("git", "log", "-1", "--format=%ct")
        if not created.isdigit():
            raise Refused(f"SOURCE_DATE_EPOCH is '{created}', not a number of seconds")
        description = manifest["package"]["description"]
        return Release(shared["version"], description, shared["license"], int(created), work, fast)

    def make(self, binary: Path | None, tarball_binaries: list[Path], targets: list[str]) -> dict[str, bytes]:
        """Returns the files by name. What can fail without a build comes before the builds."""
        host = rustc("host")
        rpm.require()
        for target in targets:
            portable.require(target)
        for given in tarball_binaries:
            portable.check(given)
        portable_targets = [*targets, *map(portable.target_of, tarball_binaries)]
        if len(set(portable_targets)) < len(portable_targets):
            raise Refused("two tarballs are for the same target")
        system_contents = licences.linked(host)
        portable_contents = {target: licences.linked(target, portable.install_zig()) for target in portable_targets}
        files = self.chart()

        if binary:
            say(f"tests: NOT RUN, run `MILLSTREAM={binary} tests/run --shipped` before you publish")
        else:
            binary = build_with_system_openssl()
            require_shipped_tests(binary)
        commit = self.check_version(binary)
        deb = self.debian_package(binary)
        files[deb.name] = deb.read_bytes()
        package = image.Package.read(deb)
        base = image.download_base(package)
        files |= self.image_archive(package, base, commit)

        for built in [*tarball_binaries, *map(portable.build, targets)]:
            portable.check(built)
            target = portable.target_of(built)
            if target == host:
                self.check_version(built)
            files |= self.tarball(built, "", portable_contents[target])
            files |= self.rpm_package(deb, built, "", portable_contents[target])
            say(f"portability check: passed, the binary for {target} needs only glibc {portable.GLIBC}")
        if not portable_targets:
            files |= self.tarball(binary, "-unportable", system_contents)
            files |= self.rpm_package(deb, binary, ".unportable", system_contents)
            say("portability check: NOT DONE, the tarball and the RPM have the Debian package's binary")

        files["DEPENDENCIES.md"] = self.dependency_list(system_contents, portable_contents, base)
        sums = "".join(f"{image.sha256(files[name])}  {name}\n" for name in sorted(files))
        return files | {"SHA256SUMS": sums.encode()}

    def check_version(self, binary: Path) -> str:
        """Returns the commit that the binary was built from, if it says so."""
        reported = text(binary, "--version")
        found = re.fullmatch(rf"millstream {re.escape(self.version)}(?: \((\w+)\))?", reported)
        if not found:
            raise Refused(f"{binary} is '{reported}', but this checkout is version {self.version}")
        return found[1] or ""

    def chart(self) -> dict[str, bytes]:
        if not CHART.exists() or not shutil.which("helm"):
            say(f"Helm chart: NOT PACKED, {'helm is not installed' if CHART.exists() else f'{CHART} is missing'}")
            return {}
        versions = ["--version", self.version, "--app-version", self.version]
        run("helm", "package", CHART, *versions, "--destination", self.work)
        name = f"millstream-{self.version}.tgz"
        # Helm dates the files by the clock.
        return {name: compress(pack(unpack((self.work / name).read_bytes()), self.created))}

    def debian_package(self, binary: Path) -> Path:
        """Also leaves the man pages and completion scripts in `dist/package` of the work directory."""
        if not any(library.startswith("libssl.") for library in portable.needed_libraries(binary)):
            raise Refused(f"{binary} does not use the system's OpenSSL: build it with OPENSSL_NO_VENDOR=1")
        (self.work / "dist").mkdir()
        shutil.copy(binary, self.work / "dist/millstream")
        variables = {"CARGO_TARGET_DIR": str(self.work), "SOURCE_DATE_EPOCH": str(self.created)}
        run(PACKAGE / "deb", "--no-build", *(["--fast"] if self.fast else []), env=variables)
        [deb] = self.work.glob("debian/millstream_*.deb")
        return deb

    def rpm_package(self, deb: Path, binary: Path, suffix: str, contents: list[licences.Component]) -> dict[str, bytes]:
        replacements = {
            rpm.BINARY: Entry(portable.stripped(binary, self.work), 0o755),
            f"usr/share/doc/millstream/{licences.FILE_NAME}": Entry(licences.notices(contents)),
        }
        name, content = rpm.build(deb, replacements, suffix, self.created, self.fast)
        return {name: content}

    def image_archive(self, package: image.Package, base: list[image.Package], commit: str) -> dict[str, bytes]:
        labels = {
            "title": "Millstream",
            "description": self.description,
            "version": self.version,
            "revision": commit,
            "licenses": self.licence,
            "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self.created)),
        }
        name = f"millstream-{self.version}-image-{package.field('Architecture')}.tar"
        return {name: image.archive(package, base, labels, self.created, self.fast)}

    def tarball(self, binary: Path, suffix: str, contents: list[licences.Component]) -> dict[str, bytes]:
        """`bin` and `share` are laid out for a prefix such as /usr/local."""
        generated, documents = self.work / "dist/package", "share/doc/millstream"
        manual = [ROOT / name for name in ("README.md", "CHANGELOG.md", "tuning.md")]
        manual += filter(Path.is_file, (ROOT / "docs").rglob("[!.]*"))
        sources = {
            "LICENSE": ROOT / "LICENSE",
            **{f"config/{name}": PACKAGE / name for name in ("server.properties", "millstream.service", "sysctl.conf")},
            "share/bash-completion/completions/millstream": generated / "millstream.bash",
            "share/fish/vendor_completions.d/millstream.fish": generated / "millstream.fish",
            "share/zsh/site-functions/_millstream": generated / "millstream.zsh",
            **{f"share/man/man1/{page.name}": page for page in (generated / "man").iterdir()},
            **{f"{documents}/{page.relative_to(ROOT)}": page for page in [*manual, ROOT / "LICENSE"]},
        }
        tree: Tree = {path: Entry(source.read_bytes()) for path, source in sources.items()}
        tree["bin/millstream"] = Entry(portable.stripped(binary, self.work), 0o755)
        tree[f"{documents}/{licences.FILE_NAME}"] = Entry(licences.notices(contents))
        name = f"millstream-{self.version}-linux-{portable.architecture_of(binary)}{suffix}"
        archive = pack({f"{name}/{path}": entry for path, entry in tree.items()}, self.created)
        return {f"{name}.tar.gz": compress(archive, self.fast)}

    def dependency_list(
        self,
        system: list[licences.Component],
        by_target: dict[str, list[licences.Component]],
        base: list[image.Package],
    ) -> bytes:
        def rows(components: list[licences.Component]) -> list[str]:
            return [f"| {it.name} | {it.version} | {it.licence} | {it.kind} |" for it in components]

        head = ["| Name | Version | Licence | Kind |", "|---|---|---|---|"]
        lines = [f"# Dependencies of Millstream {self.version}", ""]
        lines += [f"The licence texts are in `share/doc/millstream/{licences.FILE_NAME}` of each package.", ""]
        lines += ["## Linked into the binary", "", *head, *rows(system), ""]
        for target, components in by_target.items():
            extras = [component for component in components if component not in system]
            lines += [f"## Also linked into the tarball and the RPM for {target}", "", *head, *rows(extras), ""]
        lines += ["## Packages in the image", ""]
        lines += ["The Debian package depends on the same libraries. Each package's licence is in the image, in"]
        lines += ["`/usr/share/doc/PACKAGE/copyright`. `apt-get source PACKAGE` fetches its source.", ""]
        lines += ["| Package | Version |", "|---|---|"]
        lines += [f"| {package.field('Package')} | {package.field('Version')} |" for package in base]
        return "".join(f"{line}\n" for line in lines).encode()


def publish(files: dict[str, bytes], output: Path) -> None:
    output.mkdir(parents=True, exist_ok=True)
    for old in output.iterdir():
        if ARTIFACT.fullmatch(old.name):
            old.unlink()
    for name, content in sorted(files.items()):
        (output / name).write_bytes(content)
        print(output / name)


if __name__ == "__main__":
    try:
        main()
    except (Refused, OSError) as error:
        sys.exit(f"release: {error}")
