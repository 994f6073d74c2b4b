//! The machine's NUMA nodes and hyperthreads, as sysfs describes them, and the CPU that each shard is pinned to.

use super::cpu::allowed_cores;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use std::fs;
use std::path::Path;

/// A logical CPU. The fields are in the order in which shards fill the machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cpu {
    /// Its rank among the allowed hyperthreads of its physical core.
    thread: usize,
    pub(crate) node: usize,
    pub(crate) id: usize,
}

/// The CPUs that this process may use.
pub(crate) struct Topology {
    cpus: Vec<Cpu>,
}

impl Topology {
    pub(crate) fn of_this_process() -> Topology {
        Topology::read(Path::new("/sys/devices/system/cpu"), &allowed_cores())
    }

    /// A CPU that sysfs does not describe counts as a physical core on node 0.
    fn read(root: &Path, allowed: &[usize]) -> Topology {
        let mut cores = Vec::new();
        let mut cpus = Vec::new();
        for &id in allowed {
            let directory = root.join(format!("cpu{id}"));
            let core = fs::read_to_string(directory.join("topology/thread_siblings_list"))
                .unwrap_or_else(|_| id.to_string());
            let thread = cores.iter().filter(|other| **other == core).count();
            cores.push(core);
            let node = fs::read_dir(&directory)
                .into_iter()
                .flatten()
                .flatten()
                .find_map(|entry| {
                    entry
                        .file_name()
                        .to_str()?
                        .strip_prefix("node")?
                        .parse()
                        .ok()
                });
            cpus.push(Cpu {
                thread,
                node: node.unwrap_or(0),
                id,
            });
        }
        cpus.sort_unstable();
        Topology { cpus }
    }

    pub(crate) fn cpu_count(&self) -> usize {
        self.cpus.len()
    }

    /// Shards take the physical cores node by node, and share a core only when all are taken.
    pub(crate) fn cpu_of_shard(&self, shard: usize) -> Cpu {
        self.cpus[shard % self.cpus.len()]
    }

    /// The CPUs for the helper threads of a node's shards; empty, which means any, if there is no other node.
    pub(crate) fn affinity_of_node(&self, node: usize) -> Vec<usize> {
        if self.cpus.iter().all(|cpu| cpu.node == node) {
            return Vec::new();
        }
        self.cpus
            .iter()
            .filter(|cpu| cpu.node == node)
            .map(|cpu| cpu.id)
            .collect()
    }
}

/// Restricts the calling thread to `cpus`, unless that is empty. If the kernel refuses, the thread is merely slower.
pub(super) fn restrict_to(cpus: &[usize]) {
    let mut set = CpuSet::new();
    if !cpus.is_empty() && cpus.iter().all(|cpu| set.set(*cpu).is_ok()) {
        let _ = sched_setaffinity(Pid::from_raw(0), &set);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_fill_physical_cores_node_by_node_before_hyperthreads() {
        let root = std::env::temp_dir().join(format!("millstream-topology-{}", std::process::id()));
        // Adjacent CPUs are siblings, and cores alternate between two nodes.
        for id in 0..8 {
            let cpu = root.join(format!("cpu{id}"));
            fs::create_dir_all(cpu.join(format!("node{}", id / 2 % 2))).unwrap();
            fs::create_dir_all(cpu.join("topology")).unwrap();
            fs::write(
                cpu.join("topology/thread_siblings_list"),
                format!("{}-{}\n", id & !1, id | 1),
            )
            .unwrap();
        }
        let order = |allowed: &[usize]| -> Vec<usize> {
            let topology = Topology::read(&root, allowed);
            (0..=allowed.len())
                .map(|shard| topology.cpu_of_shard(shard).id)
                .collect()
        };
        assert_eq!(
            order(&[0, 1, 2, 3, 4, 5, 6, 7]),
            [0, 4, 2, 6, 1, 5, 3, 7, 0]
        );
        assert_eq!(order(&[1, 2, 3, 5]), [1, 5, 2, 3, 1]);
        assert_eq!(
            Topology::read(&root, &[1, 2, 3]).affinity_of_node(1),
            [2, 3]
        );
        assert!(
            Topology::read(&root, &[2, 3])
                .affinity_of_node(1)
                .is_empty()
        );
        fs::remove_dir_all(&root).unwrap();
        assert_eq!(order(&[1, 2, 3]), [1, 2, 3, 1]);
    }

    #[test]
    fn thread_is_restricted_to_its_cpus() {
        let last = allowed_cores().pop().unwrap();
        let thread = std::thread::spawn(move || {
            restrict_to(&[last]);
            allowed_cores()
        });
        assert_eq!(thread.join().unwrap(), [last]);
    }
}
