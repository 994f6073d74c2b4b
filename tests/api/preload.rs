//! Replaces functions of the C library in a broker, to plant what a test cannot make the machine do.

use crate::broker::Directory;
use std::path::PathBuf;
use std::process::Command;

/// Compiles a library for `LD_PRELOAD`. The macro `HOME` is the directory's path.
pub fn library(directory: &Directory, code: &str) -> PathBuf {
    let [source, library] = ["preload.c", "preload.so"].map(|it| directory.path().join(it));
    std::fs::write(&source, code).unwrap();
    let home = format!("-DHOME={:?}", directory.path());
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-D_GNU_SOURCE", &home, "-o"])
        .args([&library, &source])
        .status();
    assert!(compiled.unwrap().success());
    library
}
