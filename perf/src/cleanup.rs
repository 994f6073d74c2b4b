//! Kills the servers and removes the temporary directories on SIGINT and SIGTERM.

use crate::Result;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub struct Registry {
    pub processes: Vec<Pid>,
    directories: Vec<PathBuf>,
}

pub fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: Mutex<Registry> = Mutex::new(Registry {
        processes: Vec::new(),
        directories: Vec::new(),
    });
    REGISTRY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Call it before any thread starts, so that all of them inherit the signal mask.
pub fn install() -> Result<()> {
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM]);
    signals.thread_block()?;
    std::thread::spawn(move || {
        if let Ok(signal) = signals.wait() {
            let registry = registry();
            for pid in &registry.processes {
                let _ = kill(*pid, Signal::SIGKILL);
            }
            for directory in &registry.directories {
                let _ = std::fs::remove_dir_all(directory);
            }
            std::process::exit(128 + signal as i32);
        }
    });
    Ok(())
}

/// A temporary directory, which is removed when it is dropped.
pub struct Directory(pub PathBuf);

impl Directory {
    pub fn new(parent: &Path) -> Result<Directory> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let count = COUNT.fetch_add(1, Relaxed);
        let path = parent.join(format!("millstream-perf-{}-{count}", std::process::id()));
        std::fs::create_dir_all(&path)?;
        registry().directories.push(path.clone());
        Ok(Directory(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
        registry().directories.retain(|path| *path != self.0);
    }
}
