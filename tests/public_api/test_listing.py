"""Each kind of change to an API is reported, across a re-export from another crate, and a move is not."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from listing import Workspace, differences, parse, render

INNER = """
mod private {
    #[derive(Clone, Debug)]
    pub enum Mail { Stop, Ask { ticket: u64 }, Opaque(Payload) }
    #[derive(Clone, Debug)]
    pub struct Payload(u8);
    pub struct Context { pub now: u64, }
    pub struct Worker { state: u32 }
    pub type Count = u16;
    impl Worker { pub fn handle(&mut self, mail: Mail) -> Count { 0 } }
    pub trait Disk { fn sync(&self); fn limit(&self) {} }
}
pub use private::{Context, Count, Disk, Mail, Worker};
#[doc(hidden)]
pub const LIMIT: usize = 1;
pub mod internal { }
"""
OUTER = "pub mod shard { pub use inner::{Context, Disk, LIMIT, Mail, Worker}; }"


def facts(inner, outer):
    with tempfile.TemporaryDirectory() as directory:
        def run(*command, **variables):
            options = "--edition=2024", "--crate-type=lib", "--cap-lints=allow"
            subprocess.run([*command, *options], cwd=directory, env=os.environ | variables, check=True)

        files = {}
        for name, source, externs in ("inner", inner, []), ("outer", outer, ["--extern=inner=libinner.rmeta"]):
            Path(directory, f"{name}.rs").write_text(source)
            run("rustc", f"{name}.rs", "--emit=metadata", *externs)
            run(Path(__file__).resolve().with_name("rustdoc"), f"{name}.rs", "-o", "doc", *externs, CARGO_PKG_NAME=name)
            files[name] = Path(directory, "public-api", name, f"{name}.json")
        return Workspace(files, {("inner::LIMIT", "also at outer::shard::LIMIT")}).facts()


class ListingTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.released = parse(render(facts(INNER, OUTER)))

    def changes(self, *replacements):
        sources = f"{INNER}\0{OUTER}"
        for old, new in replacements:
            self.assertIn(old, sources)
            sources = sources.replace(old, new)
        return differences(self.released, facts(*sources.split("\0")))

    def test_moves_and_private_additions_change_nothing(self):
        method = "impl Worker { pub fn handle(&mut self, mail: Mail) -> Count { 0 } }"
        moved = "mod compat { impl crate::Worker { pub fn handle(&mut self, _: crate::Mail) -> u16 { 0 } } }"
        successor = "pub struct Next; impl From<Next> for crate::Mail { fn from(_: Next) -> Self { Self::Stop } }"
        found = self.changes((method, moved), ("private", "elsewhere"), ("state: u32", "state: u32, more: u8"),
                             ("internal { }", f"internal {{ {successor} }}"))
        self.assertEqual(found, [])

    def test_hidden_additions_change_nothing(self):
        added = """#[doc(hidden)] impl Worker { pub fn unnamed(&self) -> Unnamed { Unnamed } } pub struct Unnamed;
            impl Worker { #[doc(hidden)] pub fn other(&self) {} } pub type Count"""
        function = "#[doc(hidden)] pub fn unstable() {} pub mod internal"
        self.assertEqual(self.changes(("pub type Count", added), ("pub mod internal", function)), [])

    def test_new_variant(self):
        self.assertEqual(self.changes(("Stop,", "Stop, Start,")), ["+ inner::Mail: variant Start"])

    def test_new_field(self):
        found = self.changes(("pub now: u64,", "pub now: u64, pub shards: u16"))
        self.assertEqual(found, ["+ inner::Context: field shards: u16"])
        found = self.changes(("ticket", "from: u8, ticket"))
        self.assertIn("+ inner::Mail: variant Ask { from: u8, ticket: u64 }", found)

    def test_private_field_forbids_literals(self):
        found = self.changes(("pub now: u64,", "pub now: u64, shards: u16"))
        self.assertIn("- inner::Context: struct, built by a struct literal", found)

    def test_non_exhaustive_forbids_matches(self):
        self.assertIn("- inner::Mail: enum, exhaustive", self.changes(("pub enum", "#[non_exhaustive] pub enum")))

    def test_lost_auto_trait_of_a_type_without_a_path(self):
        found = self.changes(("Payload(u8)", "Payload(std::cell::Cell<u8>)"))
        lost = [f"- {item}: impl {name}" for item in ("?Payload", "inner::Mail") for name in ("RefUnwindSafe", "Sync")]
        self.assertEqual(found, lost)

    def test_lost_derived_trait(self):
        self.assertIn("- inner::Mail: impl Clone", self.changes(("Clone, Debug", "Debug")))

    def test_changed_signature(self):
        self.assertEqual(self.changes(("mail: Mail", "mail: &Mail")), [
            "+ inner::Worker: fn handle(&mut self, &inner::Mail) -> u16",
            "- inner::Worker: fn handle(&mut self, inner::Mail) -> u16",
        ])

    def test_changed_type_of_a_hidden_constant(self):
        self.assertIn("- inner::LIMIT: constant: usize", self.changes(("LIMIT: usize", "LIMIT: u64")))

    def test_method_becomes_required(self):
        self.assertIn("+ inner::Disk: required fn limit(&self)", self.changes(("limit(&self) {}", "limit(&self);")))

    def test_lost_and_new_paths(self):
        self.assertEqual(self.changes(("LIMIT, ", "")), ["- inner::LIMIT: also at outer::shard::LIMIT"])
        found = self.changes(("pub mod shard", "pub fn new() {} pub mod shard"))
        self.assertEqual(found, ["+ outer::new: the whole item"])
