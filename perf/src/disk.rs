//! The file system under test: its preparation before a run, and the speed of its appends and syncs.

use crate::Result;
use crate::cleanup::Directory;
use crate::report::tables::{markdown, number};
use millstream_bench::internal::{Latencies, Metric};
use millstream_client::clock::now_ns;
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use std::fs::{File, read_dir};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

const MIB: usize = 1 << 20;
const APPENDED_BYTES: usize = 512 * MIB;
const SYNCS: usize = 50;

/// Writes this many bytes and deletes them. A virtual machine returns idle memory to its host, and the faults that
/// bring it back make appends many times slower.
pub fn warm_memory(directory: &Path, bytes: u64) -> Result<()> {
    write_temporary(directory, bytes).map(drop)
}

/// Reads this many bytes from the disk, which is several times slower for the first reads after a pause.
pub fn warm_disk(directory: &Path, bytes: u64) -> Result<()> {
    let temporary = write_temporary(directory, bytes)?;
    drop_page_cache(&temporary.0)?;
    let (mut file, mut buffer) = (File::open(temporary.0.join("warm"))?, vec![0; MIB]);
    while file.read(&mut buffer)? > 0 {}
    Ok(())
}

fn write_temporary(parent: &Path, bytes: u64) -> Result<Directory> {
    let directory = Directory::new(parent)?;
    let (mut file, block) = (File::create(directory.0.join("warm"))?, vec![1; MIB]);
    (0..bytes.div_ceil(MIB as u64)).try_for_each(|_| file.write_all(&block))?;
    Ok(directory)
}

/// Evicts a file, or all files below a directory. A running broker may delete some meanwhile.
pub fn drop_page_cache(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        let file = File::open(path)?;
        // Dirty pages are not evicted.
        file.sync_all()?;
        return Ok(fadvise(&file, 0, None, Advice::DontNeed)?);
    }
    read_dir(path)?.try_for_each(|entry| match drop_page_cache(&entry?.path()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    })
}

/// Times appends and syncs by size, in a file that is preallocated like a broker's. Returns a table.
pub fn measure(parent: &Path) -> Result<String> {
    let appends =
        [1, 4, 16, 64, 256, 1024].map(|kib| (false, kib << 10, APPENDED_BYTES / (kib << 10)));
    let syncs = [4, 64, 1024, 16_384].map(|kib| (true, kib << 10, SYNCS));
    let (directory, mut rows) = (Directory::new(parent)?, Vec::new());
    for (is_sync, size, count) in appends.into_iter().chain(syncs) {
        let (block, total) = (vec![1; size], (size * count) as u64);
        warm_memory(parent, total)?;
        let file = File::create(directory.0.join("log"))?;
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, total)?;
        let (mut latencies, start_ns) = (Latencies::<1>::default(), now_ns());
        for position in (0..total).step_by(size) {
            let mut call_ns = now_ns();
            file.write_all_at(&block, position)?;
            if is_sync {
                call_ns = now_ns();
                file.sync_data()?;
            }
            latencies.record(Metric::Produce, now_ns() - call_ns);
        }
        let gigabytes_per_s = total as f64 / (now_ns() - start_ns) as f64;
        let times = latencies.get(Metric::Produce).expect("a call was timed");
        let call = if is_sync { "fdatasync" } else { "append" };
        let mut row = vec![call.into(), size.to_string(), number(gigabytes_per_s)];
        row.extend(
            [0.5, 0.99, 1.0].map(|quantile| number(times.value_at_quantile(quantile) as f64 / 1e3)),
        );
        rows.push(row);
    }
    Ok(markdown(
        ["call", "bytes", "GB/s", "p50 us", "p99 us", "max us"],
        rows,
    ))
}
