//! Metrics of the process, most of them from `/proc/self`.

use super::exposition::Text;
use super::{Scrape, Table};
use crate::metrics::table::metric_table;
use millstream_client::internal::procfs;
use std::fs;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// The version, and the [I/O back end](../../tuning.md#io-back-ends)
    Process {
        Gauge millstream_build_info {version}
            "The version that runs." => [(env!("CARGO_PKG_VERSION"), 1)];
        Gauge millstream_io_backend_info {backend}
            "The I/O back end that runs." => [(scrape.shard_reports()?.find_map(|it| it.io_backend)?, 1)];
    }
    /// Processor time, memory, and open files with their limit
    Process {
        Counter process_cpu_seconds_total "Processor time used." => cpu_seconds()?;
        Gauge process_virtual_memory_bytes "Address space." => stat_field(&read("stat")?, 23)?;
        Gauge process_resident_memory_bytes "Memory in use." => number("status", "VmRSS:")? * 1024;
        Gauge process_open_fds "Open files and sockets." => fs::read_dir("/proc/self/fd").ok()?.count();
        Gauge process_max_fds "How many may be open." => number("limits", "Max open files")?;
    }
    /// Bytes read from disks, bytes written to disks, and bytes that were deleted before they reached a disk
    Process {
        Gauge kafka_server_kafkaserver_linux_disk_read_bytes
            "Bytes read from disks." => number("io", "read_bytes:")?;
        Gauge kafka_server_kafkaserver_linux_disk_write_bytes
            "Bytes written to disks." => number("io", "write_bytes:")?;
        Gauge kafka_server_kafkaserver_linux_disk_cancelled_write_bytes
            "Bytes that were to be written, and deleted before." => number("io", "cancelled_write_bytes:")?;
    }
    /// The bytes that the process has read and written, and its numbers of read and write calls. They include calls
    /// that use only the page cache or a socket
    Process {
        Gauge kafka_server_kafkaserver_linux_disk_rchar
            "Bytes read, from the page cache and sockets too." => number("io", "rchar:")?;
        Gauge kafka_server_kafkaserver_linux_disk_wchar
            "Bytes written, to the page cache and sockets too." => number("io", "wchar:")?;
        Gauge kafka_server_kafkaserver_linux_disk_syscr "Calls that read." => number("io", "syscr:")?;
        Gauge kafka_server_kafkaserver_linux_disk_syscw "Calls that write." => number("io", "syscw:")?;
    }
};

fn read(file: &str) -> Option<String> {
    fs::read_to_string(format!("/proc/self/{file}")).ok()
}

/// The first number on the line that begins with `key`.
fn number(file: &str, key: &str) -> Option<u64> {
    procfs::number(&read(file)?, key)
}

/// A field of `stat`, numbered from 1 as in proc(5). The second is the name, which may contain anything.
fn stat_field(stat: &str, number: usize) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_whitespace().nth(number - 3)?.parse().ok()
}

fn cpu_seconds() -> Option<f64> {
    let stat = read("stat")?;
    // Ticks are hundredths of a second on every Linux that Prometheus' own libraries know.
    Some((stat_field(&stat, 14)? + stat_field(&stat, 15)?) as f64 / 100.0)
}
