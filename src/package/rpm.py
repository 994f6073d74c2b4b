#!/usr/bin/env python3
"""Makes an RPM from the Debian package's files and metadata, so that Cargo.toml has the only list of them.

    src/package/rpm.py DEB DIRECTORY

As a command, it keeps the Debian package's binary, compresses little, and prints the RPM's path. The RPM for RHEL 8 and
9 has the portable binary, and comes from src/package/release.
"""

import hashlib
import os
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path, PurePosixPath

import portable
from archives import Entry, Tree, unpack
from commands import PACKAGE, ROOT, Refused, run, text

BINARY = "usr/bin/millstream"
CONFIGURATION = "etc/millstream/server.properties"
LICENCE = "usr/share/licenses/millstream/LICENSE"
DEBIAN_ONLY = {"usr/share/doc/millstream/copyright", "usr/share/doc/millstream/changelog.Debian.gz"}
RED_HAT_PATHS = {
    "etc/sysctl.d/60-millstream.conf": "usr/lib/sysctl.d/60-millstream.conf",
    "usr/share/zsh/vendor-completions/_millstream": "usr/share/zsh/site-functions/_millstream",
}


def require() -> None:
    if not shutil.which("rpmbuild"):
        raise Refused("making the RPM needs rpmbuild: run `apt install rpm`")


def build(deb: Path, replacements: Tree, release_suffix: str, created: int, fast: bool) -> tuple[str, bytes]:
    """Returns the RPM's file name and content. Its architecture is that of the binary, after `replacements`."""
    files = unpack(run("dpkg-deb", "--fsys-tarfile", deb))
    tree = {RED_HAT_PATHS.get(path, path): entry for path, entry in files.items() if path not in DEBIAN_ONLY}
    tree |= {LICENCE: Entry((ROOT / "LICENSE").read_bytes())} | replacements
    with tempfile.TemporaryDirectory(prefix="millstream-rpm-") as directory:
        work = Path(directory)
        write_tree(tree, work / "tree", created)
        (work / "files").write_text(file_list(tree))
        macros = metadata(deb, release_suffix) | {
            "millstream_tree": work / "tree",
            "millstream_files": work / "files",
            "millstream_configuration_sha256": hashlib.sha256(tree[CONFIGURATION].content).hexdigest(),
            "_topdir": work,
            "_tmppath": work,
            "_dbpath": work / "database",
            "_binary_payload": "w1.gzdio" if fast else "w6.xzdio",
            # The same input gives the same bytes on any machine.
            "_buildhost": "localhost",
            "use_source_date_epoch_as_buildtime": "1",
            "clamp_mtime_to_source_date_epoch": "1",
        }
        options = [word for name, value in macros.items() for word in ("--define", f"{name} {value}")]
        target = f"{portable.architecture_of(work / 'tree' / BINARY)}-linux"
        run("rpmbuild", "-bb", "--quiet", "--nodeps", "--target", target, *options, PACKAGE / "millstream.spec",
            env={"SOURCE_DATE_EPOCH": str(created)})
        [package] = work.glob("RPMS/*/*.rpm")
        return package.name, package.read_bytes()


def metadata(deb: Path, release_suffix: str) -> dict[str, str]:
    """The macros for the head of millstream.spec."""
    version, _, release = text("dpkg-deb", "--field", deb, "Version").rpartition("-")
    summary, *description = text("dpkg-deb", "--field", deb, "Description").splitlines()
    return {
        "millstream_version": version,
        "millstream_release": release + release_suffix,
        "millstream_summary": summary,
        "millstream_description": " ".join(map(str.strip, description)),
        "millstream_licence": tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["license"],
        "millstream_packager": text("dpkg-deb", "--field", deb, "Maintainer"),
    }


def write_tree(tree: Tree, root: Path, mtime: int) -> None:
    for path, entry in tree.items():
        if entry.link:
            raise Refused(f"{path} is a symbolic link, which the RPM does not support")
        file = root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(entry.content)
        # rpmbuild looks for dependencies only in executable files.
        file.chmod(entry.mode)
        os.utime(file, (mtime, mtime))


def file_list(tree: Tree) -> str:
    """The spec's %files section. In /usr, the package owns the directories that have its name, and those below."""
    parents = {parent for path in tree for parent in PurePosixPath(path).parents}
    directories = {parent for parent in parents if "millstream" in parent.parts and parent.is_relative_to("usr")}
    lines = [f'%dir %attr(755, root, root) "/{directory}"' for directory in sorted(directories)]
    for path, entry in sorted(tree.items()):
        kind = "%config(noreplace) " if path.startswith("etc/") else "%license " if path == LICENCE else ""
        group = "millstream" if path == CONFIGURATION else "root"
        lines.append(f'{kind}%attr({entry.mode:o}, root, {group}) "/{path}"')
    return "".join(f"{line}\n" for line in lines)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    deb, output = (Path(argument).absolute() for argument in sys.argv[1:])
    require()
    name, content = build(deb, {}, ".unportable", int(deb.stat().st_mtime), fast=True)
    (output / name).write_bytes(content)
    print(output / name)


if __name__ == "__main__":
    try:
        main()
    except (Refused, OSError) as error:
        sys.exit(f"rpm.py: {error}")
