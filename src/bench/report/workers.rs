//! The workers' parts of a run, and the accuracy of their clocks.

use super::Report;
use super::tables::{Table, row};
use crate::Properties;
use crate::units::{count, join_distinct, micros, percent};
use serde::{Deserialize, Serialize};

/// One worker in the measurement, including the records that completed after its end.
#[derive(Serialize, Deserialize)]
pub(crate) struct WorkerLoad {
    pub(crate) name: String,
    pub(crate) produced_records: u64,
    pub(crate) consumed_records: u64,
    pub(crate) cores: f64,
    pub(crate) busiest_thread: f64,
    /// The last estimate of how far its monotonic clock is ahead of the coordinator's.
    pub(crate) clock_offset_us: i64,
    /// The bound on the error of all estimates.
    pub(crate) clock_error_us: u64,
    pub(crate) machine: Properties,
}

/// A latency is converted twice: by its producer and by its consumer.
pub(super) fn clock_uncertainty_us(workers: &[WorkerLoad]) -> Option<u64> {
    workers.iter().map(|worker| 2 * worker.clock_error_us).max()
}

/// The distinct values of each fact, and the number of workers. `None` without workers.
pub(super) fn machines(workers: &[WorkerLoad]) -> Option<Properties> {
    let facts = workers.iter().flat_map(|worker| &worker.machine);
    let mut facts = join_distinct(facts.map(|(name, value)| (name.as_str(), value.as_str())));
    facts.insert("workers".into(), workers.len().to_string());
    (!workers.is_empty()).then_some(facts)
}

pub(super) fn table(run: &Report) -> Table {
    let mut table = vec![row(
        "Worker",
        [
            "produced",
            "consumed",
            "cores",
            "busiest thread",
            "clock error",
        ],
    )];
    for worker in &run.workers {
        let cells = [
            count(worker.produced_records as f64),
            count(worker.consumed_records as f64),
            format!("{:.2}", worker.cores),
            percent(worker.busiest_thread),
            format!("±{}", micros(worker.clock_error_us as f64)),
        ];
        table.push(row(&worker.name, cells));
    }
    table
}
