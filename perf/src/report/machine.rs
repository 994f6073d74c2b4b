//! The description of the machine in a report.

use crate::contest::Contest;
use crate::servers::{Server, list};
use millstream_client::internal::procfs;
use serde::Serialize;
use std::path::Path;
use std::process::Command;

/// The kernel settings that affect the figures.
const SETTINGS: [&str; 8] = [
    "/sys/kernel/mm/transparent_hugepage/enabled",
    "/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor",
    "/proc/sys/vm/dirty_background_ratio",
    "/proc/sys/vm/dirty_ratio",
    "/proc/sys/net/core/somaxconn",
    "/proc/sys/net/ipv4/tcp_rmem",
    "/proc/sys/net/ipv4/tcp_wmem",
    "/proc/sys/net/ipv4/tcp_congestion_control",
];

/// The contents of `machine.json`.
#[derive(Default, Serialize)]
pub struct Machine {
    date: String,
    processor: String,
    is_virtual: bool,
    memory: String,
    kernel: String,
    file_system: String,
    cores: String,
    settings: Vec<(&'static str, String)>,
    commit: String,
    kafka: Option<String>,
    command: String,
}

impl Machine {
    pub fn this(contest: &Contest) -> Machine {
        let (setup, cpuinfo) = (&contest.setup, read("/proc/cpuinfo"));
        let cpu = |key| procfs::value(&cpuinfo, key).unwrap_or_default();
        let settings = SETTINGS.map(|path| {
            (
                path,
                Vec::from_iter(read(path).split_whitespace()).join(" "),
            )
        });
        let memory_kib = procfs::number(&read("/proc/meminfo"), "MemTotal:").unwrap_or(0);
        Machine {
            date: output("date", &["+%F %H:%M"]),
            processor: format!("{} x {}", setup.cores.len(), cpu("model name")),
            is_virtual: cpu("flags").split(' ').any(|flag| flag == "hypervisor"),
            memory: format!("{:.0} GiB", memory_kib as f64 / f64::from(1 << 20)),
            kernel: output("uname", &["-sr"]),
            file_system: file_system(&setup.directory),
            cores: format!(
                "server {}, client {}",
                setup.server_core,
                list(&setup.client_cores, " ")
            ),
            settings: settings
                .into_iter()
                .filter(|(_, value)| !value.is_empty())
                .collect(),
            commit: output("git", &["describe", "--always", "--dirty", "--abbrev=12"]),
            kafka: contest
                .systems
                .iter()
                .find_map(|system| match &system.server {
                    Server::Kafka(kafka) => Some(kafka.describe(&system.cores)),
                    _ => None,
                }),
            command: Vec::from_iter(std::env::args().skip(1).map(without_directory)).join(" "),
        }
    }

    /// A directory name: the date, and `name` or else the processor.
    pub fn slug(&self, name: Option<&str>) -> String {
        let default = format!(
            "{} {}",
            self.processor,
            if self.is_virtual { "vm" } else { "" }
        );
        let name = name.unwrap_or(&default).to_lowercase();
        let words = name.split(|symbol: char| !symbol.is_alphanumeric());
        let words =
            words.filter(|word| !["", "r", "tm", "cpu", "processor", "core", "x"].contains(word));
        let date = self.date.split(' ').next().unwrap_or_default();
        format!("{date}-{}", Vec::from_iter(words).join("-"))
    }

    pub fn markdown(&self, contest: &Contest) -> String {
        let systems = Vec::from_iter(contest.systems.iter().map(|system| system.name.as_str()));
        let kind = if self.is_virtual { ", virtual" } else { "" };
        let mut lines = vec![
            format!("date: {}", self.date),
            format!("processor: {}{kind}", self.processor),
            format!("memory: {}", self.memory),
            format!("kernel: {}", self.kernel),
            format!("directory under test: {}", self.file_system),
            format!("cores: {}", self.cores),
            format!("commit: {}", self.commit),
            format!("systems: {}; {} rounds", systems.join(", "), contest.rounds),
            format!(
                "again: `cargo run --profile dist -p perf -- {}`",
                self.command
            ),
        ];
        lines.extend(
            self.kafka
                .iter()
                .map(|kafka| format!("Apache Kafka: {kafka}")),
        );
        lines.extend(
            self.settings
                .iter()
                .map(|(path, value)| format!("`{path}`: {value}")),
        );
        format!("- {}\n\n", lines.join("\n- "))
    }
}

/// Reduces an absolute path to its last component, since it means nothing on another machine.
fn without_directory(argument: String) -> String {
    match argument.rsplit_once('/') {
        Some((_, name)) if argument.starts_with('/') => name.to_owned(),
        _ => argument,
    }
}

fn file_system(directory: &Path) -> String {
    let directory = directory
        .canonicalize()
        .unwrap_or_else(|_| directory.to_owned());
    let mounts = read("/proc/self/mounts");
    let mounts = mounts
        .lines()
        .filter_map(|line| Vec::from_iter(line.split(' ')).first_chunk().copied());
    // The longest mount point above it, and of equal ones the last.
    mounts
        .filter(|[_, point, _, _]| directory.starts_with(point))
        .max_by_key(|[_, point, _, _]| point.len())
        .map_or_else(String::new, |[device, _, kind, options]| {
            format!("{kind} on {device} ({options})")
        })
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Empty if the program is missing.
fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program)
        .args(arguments)
        .current_dir(crate::root())
        .output();
    String::from_utf8_lossy(&output.map(|output| output.stdout).unwrap_or_default())
        .trim()
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slug_is_a_directory_name() {
        let machine = Machine {
            date: "2026-01-31 12:00".into(),
            processor: "2 x AMD EPYC(tm) 9R45".into(),
            is_virtual: true,
            ..Machine::default()
        };
        assert_eq!(machine.slug(None), "2026-01-31-2-amd-epyc-9r45-vm");
        assert_eq!(machine.slug(Some("Big Box")), "2026-01-31-big-box");
    }

    #[test]
    fn command_has_no_absolute_paths() {
        assert_eq!(
            without_directory("/home/me/millstream-before".into()),
            "millstream-before"
        );
        for kept in ["perf/runs", "--override=log.append.mode=uring"] {
            assert_eq!(without_directory(kept.into()), kept);
        }
    }

    #[test]
    fn file_system_of_the_root_is_known() {
        assert!(file_system(Path::new("/")).contains(" on "));
    }
}
