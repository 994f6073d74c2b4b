//! How the brokers of one machine tell each other which CPUs their shards are pinned to.
//!
//! A claim on CPU `n` is a lock on byte `n` of the files of the kernel's initial user and time namespaces. Containers
//! share no directory, network or process list, but usually one of these. The kernel releases the locks when the process
//! ends, however it ends. The files open only for reading, so the locks are shared ones, and brokers take turns
//! through `flock` to make looking and claiming one step.

use nix::fcntl::{FcntlArg, fcntl};
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// With the fixed inode number of the initial namespace (`linux/proc_ns.h`).
const NAMESPACES: [(&str, u64); 2] = [
    ("/proc/self/ns/user", 0xEFFF_FFFD),
    ("/proc/self/ns/time", 0xEFFF_FFFA),
];

/// A broker that was stopped during its turn delays the start of another by no more than these pauses.
const TURN_ATTEMPTS: u32 = 400;
const TURN_PAUSE: Duration = Duration::from_millis(5);

/// This process's claims, which last until it is dropped.
pub(crate) struct CpuClaims {
    files: Vec<File>,
}

impl CpuClaims {
    /// Waits until no other broker is choosing. Call [`CpuClaims::claim`] promptly.
    pub(crate) fn begin() -> CpuClaims {
        let files = NAMESPACES.iter().filter_map(|(path, initial)| {
            let file = File::open(path).ok()?;
            (file.metadata().ok()?.ino() == *initial).then_some(file)
        });
        CpuClaims::begin_in(files.collect(), TURN_ATTEMPTS)
    }

    fn begin_in(files: Vec<File>, attempts: u32) -> CpuClaims {
        for file in &files {
            for _ in 0..attempts {
                match file.try_lock() {
                    Err(TryLockError::WouldBlock) => std::thread::sleep(TURN_PAUSE),
                    Ok(()) | Err(TryLockError::Error(_)) => break,
                }
            }
        }
        CpuClaims { files }
    }

    /// Those of `cpus` that other brokers have claimed, or `None` if their claims are not visible from here.
    pub(crate) fn taken(&self, cpus: impl Iterator<Item = usize>) -> Option<Vec<usize>> {
        let mut taken = Vec::new();
        for cpu in cpus {
            for file in &self.files {
                let mut lock = byte_lock(libc::F_WRLCK, cpu);
                fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)).ok()?;
                if i32::from(lock.l_type) != libc::F_UNLCK {
                    taken.push(cpu);
                    break;
                }
            }
        }
        (!self.files.is_empty()).then_some(taken)
    }

    /// Claims `cpus` and lets the next broker choose. After a failure another broker may pin there too, which is only slower.
    pub(crate) fn claim(&self, cpus: &[usize]) {
        for file in &self.files {
            for cpu in cpus {
                let _ = fcntl(file, FcntlArg::F_OFD_SETLK(&byte_lock(libc::F_RDLCK, *cpu)));
            }
            let _ = file.unlock();
        }
    }
}

fn byte_lock(kind: i32, cpu: usize) -> libc::flock {
    libc::flock {
        l_type: kind as i16,
        l_whence: libc::SEEK_SET as i16,
        l_start: cpu as libc::off_t,
        l_len: 1,
        l_pid: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_that_start_together_claim_different_cpus_until_they_end() {
        let path = std::env::temp_dir().join(format!("millstream-claims-{}", std::process::id()));
        File::create(&path).unwrap();
        let begin = || CpuClaims::begin_in(vec![File::open(&path).unwrap()], u32::MAX);
        let start = || {
            let claims = begin();
            let taken = claims.taken(0..8).unwrap();
            let cpu = (0..8).find(|cpu| !taken.contains(cpu)).unwrap();
            claims.claim(&[cpu]);
            (cpu, claims)
        };
        let mut brokers: Vec<(usize, CpuClaims)> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4).map(|_| scope.spawn(start)).collect();
            threads.into_iter().map(|it| it.join().unwrap()).collect()
        });
        brokers.sort_by_key(|(cpu, _)| *cpu);
        assert_eq!(Vec::from_iter(brokers.iter().map(|it| it.0)), [0, 1, 2, 3]);
        brokers.remove(1);
        // A process that another test has forked holds the file until it executes.
        while begin().taken(1..2) != Some(Vec::new()) {
            std::thread::sleep(TURN_PAUSE);
        }
        assert_eq!(begin().taken(0..8), Some(vec![0, 2, 3]));
        assert_eq!(CpuClaims::begin_in(Vec::new(), 1).taken(0..8), None);
        std::fs::remove_file(&path).unwrap();
    }
}
