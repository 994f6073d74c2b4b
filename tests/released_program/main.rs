//! A program written against release 702e7daf, which must keep compiling and working as it is.
//!
//! It uses only `millstream` and the standard library. `tests/released_program/against-release` runs it on that release.

#![allow(deprecated)]

mod handlers;
mod messages;
mod node;
mod shapes;
mod store;
mod system;
mod workers;

use std::path::PathBuf;

/// A temporary directory, removed on drop.
struct Directory(PathBuf);

impl Directory {
    fn new(name: &str) -> Directory {
        let name = format!("millstream-released-{name}-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir(&path).unwrap();
        Directory(path)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
