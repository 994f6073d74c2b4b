"""With the real cargo: a fresh clone compiles exactly what differs from the cached build."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from crates import CrateCache

FILES = {
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["base", "middle", "top"]\n',
    "base/Cargo.toml": '[package]\nname = "base"\nedition = "2024"\n',
    "base/src/lib.rs": 'pub const TEXT: &str = include_str!("../text");\n',
    "base/text": "one",
    "middle/Cargo.toml": '[package]\nname = "middle"\nedition = "2024"\n[dependencies]\nbase.path = "../base"\n',
    "middle/src/lib.rs": "pub const TEXT: &str = base::TEXT;\n",
    "top/Cargo.toml": '[package]\nname = "top"\nedition = "2024"\n[dependencies]\nmiddle.path = "../middle"\n',
    "top/src/lib.rs": "pub const TEXT: &str = middle::TEXT;\n",
}


class CratesTest(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def clone(self, changes=None):
        checkout = Path(tempfile.mkdtemp(dir=self.directory))
        for name, text in (FILES | (changes or {})).items():
            (checkout / name).parent.mkdir(parents=True, exist_ok=True)
            (checkout / name).write_text(text)
        self.cargo(checkout, "generate-lockfile")
        self.cache(checkout).restore(checkout / "target/debug")
        return checkout

    def cache(self, checkout):
        return CrateCache(self.directory / "cache", checkout / "Cargo.lock")

    def cargo(self, checkout, *arguments):
        environment = os.environ | {"CARGO_TARGET_DIR": str(checkout / "target"), "CARGO_INCREMENTAL": "0"}
        command = ["cargo", "--offline", "--quiet", *arguments]
        return subprocess.check_output(command, cwd=checkout, env=environment, text=True)

    def compiled(self, checkout, *arguments):
        messages = map(json.loads, self.cargo(checkout, "build", "--message-format=json", *arguments).splitlines())
        return {message["target"]["name"] for message in messages if message.get("fresh") is False}

    def save(self, checkout):
        self.cache(checkout).save(checkout / "target/debug", with_workspace=True)

    def built(self, changes=None):
        checkout = self.clone(changes)
        self.assertEqual(self.compiled(checkout), {"base", "middle", "top"})
        return checkout

    def test_changed_crates_and_their_dependents_are_compiled(self):
        self.save(self.built())
        self.assertEqual(self.compiled(self.clone()), set())
        self.assertEqual(self.compiled(self.clone({"middle/src/lib.rs": "pub use base::TEXT;"})), {"middle", "top"})
        self.assertEqual(self.compiled(self.clone({"base/text": "two"})), {"base", "middle", "top"})

    def test_source_edited_after_the_build_is_compiled(self):
        checkout = self.built()
        edit = "pub use middle::TEXT;"
        (checkout / "top/src/lib.rs").write_text(edit)
        self.save(checkout)
        self.assertEqual(self.compiled(self.clone({"top/src/lib.rs": edit})), {"top"})

    def test_crate_built_against_an_older_dependency_is_compiled(self):
        checkout = self.built()
        (checkout / "base/text").write_text("two")
        self.assertEqual(self.compiled(checkout, "--package=base"), {"base"})
        self.save(checkout)
        self.assertEqual(self.compiled(self.clone({"base/text": "two"})), {"middle", "top"})

    def test_crate_that_contains_the_checkouts_path_is_compiled(self):
        changes = {"top/src/lib.rs": 'pub const PATH: &str = env!("CARGO_MANIFEST_DIR");'}
        self.save(self.built(changes))
        self.assertEqual(self.compiled(self.clone(changes)), {"top"})

    def test_only_third_party_crates_are_cached_by_default(self):
        (self.directory / "Cargo.lock").write_text(
            '[[package]]\nname = "own"\n[[package]]\nname = "crc-fast"\nsource = "registry"\n'
        )
        first, second = self.directory / "first/debug", self.directory / "second/debug"
        cached = {"build/crc-fast/1a/fingerprint/lib.json", "build/crc-fast/1a/out/libcrc_fast-1a.rlib"}
        for name in *cached, "build/own/2b/fingerprint/lib.json", "build/own/2b/out/libown-2b.rlib":
            (first / name).parent.mkdir(parents=True, exist_ok=True)
            (first / name).touch()
        self.cache(self.directory).save(first)
        self.cache(self.directory).restore(second)
        self.assertEqual({str(path.relative_to(second)) for path in second.rglob("*") if path.is_file()}, cached)
