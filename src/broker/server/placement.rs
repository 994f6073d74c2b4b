//! Decides which CPU each shard is pinned to, if any.
//!
//! A pinned shard cannot leave a CPU that another process needs too, so `shard.cpus=auto` pins only to CPUs that are the
//! broker's own. Otherwise all shards are left to the kernel's scheduler.

use super::boot::StartError;
use crate::config::{BrokerConfig, ShardCpus};
use crate::sys::cgroup;
use crate::sys::cpu_claims::CpuClaims;
use crate::sys::topology::{Cpu, Topology};

/// Where the shards run. Other brokers avoid its CPUs until it is dropped.
pub(super) struct Placement {
    topology: Topology,
    /// Empty if the shards are not pinned. Shards beyond these start over at the first.
    pinned: Vec<Cpu>,
    _claims: CpuClaims,
}

/// What decides whether a CPU is this broker's.
struct Machine<'a> {
    topology: &'a Topology,
    /// In CPUs.
    quota: Option<f64>,
    /// The CPUs that other brokers are pinned to, if that can be known.
    taken: Option<&'a [usize]>,
}

struct Choice {
    cpus: Vec<Cpu>,
    reason: String,
}

impl Placement {
    /// Chooses and claims the CPUs, and logs why.
    pub(super) fn choose(config: &BrokerConfig) -> Result<Placement, StartError> {
        let topology = Topology::of_this_process();
        let quota = cgroup::cpu_quota();
        let claims = CpuClaims::begin();
        let taken = claims.taken(topology.cpus().iter().map(|cpu| cpu.id));
        let machine = Machine {
            topology: &topology,
            quota,
            taken: taken.as_deref(),
        };
        let Choice { cpus, reason } = machine.choose(config.shard_cpus(), config.shards.into())?;
        let mut pinned = ids(&cpus);
        claims.claim(&pinned);
        if pinned.is_empty() {
            info!("the shards are not pinned: {reason}");
        } else {
            info!("the shards are pinned to CPUs {}: {reason}", list(&pinned));
        }
        pinned.retain(|cpu| machine.is_taken(*cpu));
        if !pinned.is_empty() {
            warn!(
                "another broker is pinned to CPUs {} too: give each its own in shard.cpus, or set it to none",
                list(&pinned)
            );
        }
        Ok(Placement {
            topology,
            pinned: cpus,
            _claims: claims,
        })
    }

    /// Fails where [`Placement::choose`] would, but claims nothing.
    pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
        let machine = Machine {
            topology: &Topology::of_this_process(),
            quota: None,
            taken: None,
        };
        (machine.choose(config.shard_cpus(), config.shards.into())).map(drop)
    }

    /// The number of CPUs that the shards can use.
    pub(super) fn cpu_count(&self) -> usize {
        match self.pinned.len() {
            0 => self.topology.cpus().len(),
            pinned => pinned,
        }
    }

    pub(super) fn cpu_of_shard(&self, shard: usize) -> Option<usize> {
        self.pinned_cpu(shard).map(|cpu| cpu.id)
    }

    /// The NUMA node of a pinned shard.
    pub(super) fn node_of_shard(&self, shard: usize) -> Option<usize> {
        self.pinned_cpu(shard).map(|cpu| cpu.node)
    }

    /// The CPUs for the threads that work for this node's shards; empty means any.
    pub(super) fn affinity_of_node(&self, node: Option<usize>) -> Vec<usize> {
        node.map_or_else(Vec::new, |node| self.topology.affinity_of_node(node))
    }

    fn pinned_cpu(&self, shard: usize) -> Option<Cpu> {
        Some(self.pinned[shard.checked_rem(self.pinned.len())?])
    }
}

impl Machine<'_> {
    fn choose(&self, setting: &ShardCpus, shards: usize) -> Result<Choice, StartError> {
        match setting {
            ShardCpus::Auto => Ok(self.own_cpus(shards)),
            ShardCpus::Unpinned => Ok(Choice::unpinned("shard.cpus=none".into())),
            ShardCpus::Listed(listed) => {
                let cpus = listed.iter().map(|id| self.allowed_cpu(*id));
                let mut cpus = cpus.collect::<Result<Vec<Cpu>, StartError>>()?;
                cpus.truncate(shards);
                let reason = "shard.cpus lists them".into();
                Ok(Choice { cpus, reason })
            }
        }
    }

    fn allowed_cpu(&self, id: usize) -> Result<Cpu, StartError> {
        let allowed = self.topology.cpus();
        allowed.iter().find(|cpu| cpu.id == id).copied().ok_or_else(|| {
            StartError(format!(
                "shard.cpus lists CPU {id}, but this process may use only CPUs {}: list those, or widen its CPU set",
                list(&ids(allowed))
            ))
        })
    }

    fn own_cpus(&self, shards: usize) -> Choice {
        let allowed = self.topology.cpus();
        let needed = shards.min(allowed.len());
        let has_cpu_set = self.topology.has_cpu_set;
        // A CPU set that is larger than the quota is a pool for several containers.
        if let Some(quota) = self.quota
            && (!has_cpu_set || quota < allowed.len() as f64)
        {
            return Choice::unpinned(format!(
                "this process has a CPU quota ({quota:.2} CPUs) and no CPU set of its own; shard.cpus can list CPUs"
            ));
        }
        if self.taken.is_none() && !has_cpu_set && needed < allowed.len() {
            return Choice::unpinned(
                "this process cannot see which CPUs other brokers use, and has no CPU set; shard.cpus can list CPUs".into(),
            );
        }
        let (taken, mut cpus): (Vec<Cpu>, Vec<Cpu>) =
            allowed.iter().partition(|cpu| self.is_taken(cpu.id));
        let reason = match self.taken {
            None => "they are this process's CPUs".into(),
            Some([]) => "no other broker is pinned to a CPU of this process".into(),
            Some(_) => format!("other brokers are pinned to CPUs {}", list(&ids(&taken))),
        };
        if cpus.len() < needed {
            return Choice::unpinned(format!("{reason}, which leaves too few"));
        }
        cpus.truncate(needed);
        Choice { cpus, reason }
    }

    fn is_taken(&self, cpu: usize) -> bool {
        self.taken.is_some_and(|taken| taken.contains(&cpu))
    }
}

impl Choice {
    fn unpinned(reason: String) -> Choice {
        Choice {
            cpus: Vec::new(),
            reason,
        }
    }
}

fn ids(cpus: &[Cpu]) -> Vec<usize> {
    cpus.iter().map(|cpu| cpu.id).collect()
}

/// As `0-3,8`.
fn list(cpus: &[usize]) -> String {
    let runs = cpus.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &[usize] = &[0, 1, 2, 3];
    const ALONE: Option<&[usize]> = Some(&[]);

    /// The pinned CPUs on a machine with four.
    fn choose(
        setting: &ShardCpus,
        shards: usize,
        allowed: &[usize],
        quota: Option<f64>,
        taken: Option<&[usize]>,
    ) -> Result<String, String> {
        let read = |path: &str| (path == "online").then(|| "0-3\n".to_owned());
        let machine = Machine {
            topology: &Topology::parse(allowed, &read, &|_| Vec::new()),
            quota,
            taken,
        };
        let choice = machine.choose(setting, shards).map_err(|error| error.0)?;
        Ok(list(&ids(&choice.cpus)))
    }

    fn auto(
        shards: usize,
        allowed: &[usize],
        quota: Option<f64>,
        taken: Option<&[usize]>,
    ) -> String {
        choose(&ShardCpus::Auto, shards, allowed, quota, taken).unwrap()
    }

    #[test]
    fn a_broker_alone_takes_the_first_cpus() {
        assert_eq!(auto(2, ALL, None, ALONE), "0-1");
        assert_eq!(auto(6, ALL, None, ALONE), "0-3");
    }

    #[test]
    fn a_second_broker_takes_the_free_cpus_or_is_not_pinned() {
        assert_eq!(auto(2, ALL, None, Some(&[0, 2])), "1,3");
        assert_eq!(auto(3, ALL, None, Some(&[0, 2])), "");
    }

    #[test]
    fn a_quota_prevents_pinning_unless_it_covers_a_cpu_set() {
        assert_eq!(auto(2, ALL, Some(2.0), ALONE), "");
        assert_eq!(auto(2, ALL, Some(4.0), ALONE), "");
        assert_eq!(auto(2, &[1, 2, 3], Some(2.0), ALONE), "");
        assert_eq!(auto(2, &[2, 3], Some(2.0), ALONE), "2-3");
    }

    #[test]
    fn a_broker_that_cannot_see_others_does_not_pick_among_the_machines_cpus() {
        assert_eq!(auto(2, ALL, None, None), "");
        assert_eq!(auto(4, ALL, None, None), "0-3");
        assert_eq!(auto(1, &[2, 3], None, None), "2");
    }

    #[test]
    fn the_setting_overrides_quotas_and_other_brokers_but_not_the_cpu_set() {
        let listed = ShardCpus::Listed(vec![3, 0, 1]);
        assert_eq!(
            choose(&listed, 2, ALL, Some(1.0), Some(&[3])).unwrap(),
            "3,0"
        );
        let refusal = choose(&listed, 2, &[0, 1, 2], None, ALONE).unwrap_err();
        assert!(
            refusal.contains("CPU 3, but this process may use only CPUs 0-2"),
            "{refusal}"
        );
        assert_eq!(
            choose(&ShardCpus::Unpinned, 2, ALL, None, ALONE).unwrap(),
            ""
        );
    }
}
