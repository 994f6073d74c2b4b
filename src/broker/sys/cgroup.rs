//! The limits of this process's control groups, of either version.

use millstream_client::internal::procfs::cgroup_directories;
use std::fs::read_to_string;
use std::path::PathBuf;

/// The directories of the process's groups for `controller`, and of their ancestors.
pub(super) fn directories(controller: &str) -> Vec<PathBuf> {
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroup_directories(&groups, controller)
}

/// The lowest CPU quota, in CPUs.
pub(crate) fn cpu_quota() -> Option<f64> {
    let groups = directories("cpu").into_iter();
    groups
        .filter_map(|group| quota_of(&|name| read_to_string(group.join(name)).ok()))
        .min_by(f64::total_cmp)
}

fn quota_of(read: &dyn Fn(&str) -> Option<String>) -> Option<f64> {
    let text = read("cpu.max")
        .or_else(|| Some(read("cpu.cfs_quota_us")? + " " + &read("cpu.cfs_period_us")?))?;
    // No quota is written as `max` or -1.
    let mut numbers = text.split_whitespace().map(|it| it.parse::<u64>().ok());
    let (quota_us, period_us) = (numbers.next()??, numbers.next()??);
    Some(quota_us as f64 / period_us as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_of_both_versions_are_found() {
        assert_eq!(
            cgroup_directories("3:cpuset:/x\n2:cpu,cpuacct:/a\n0::/\n", "cpu"),
            [
                "/sys/fs/cgroup/cpu/a",
                "/sys/fs/cgroup/cpu",
                "/sys/fs/cgroup"
            ]
            .map(PathBuf::from)
        );
        let v2 = |max: &str| quota_of(&|name| (name == "cpu.max").then(|| max.to_owned()));
        assert_eq!(
            (v2("150000 100000\n"), v2("max 100000\n")),
            (Some(1.5), None)
        );
        let v1 = |quota: &str| {
            quota_of(&|name| match name {
                "cpu.cfs_quota_us" => Some(quota.to_owned()),
                "cpu.cfs_period_us" => Some("100000\n".to_owned()),
                _ => None,
            })
        };
        assert_eq!((v1("50000\n"), v1("-1\n")), (Some(0.5), None));
    }
}
