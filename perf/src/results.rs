//! The numbers of runs, and their medians and ratios over the rounds.

use crate::case::Case;
use crate::usage::Usage;
use millstream_bench::internal::Latencies;
use millstream_bench::internal::requests::Outcome;
use serde::Serialize;
use std::collections::BTreeMap;

/// The keys of `numbers` in the raw data. Requests are those that [`Case::requests`] counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Quantity {
    RequestsPerS,
    RecordsPerS,
    GigabytesPerS,
    // The server's CPU time.
    CpuUsPerRequest,
    CpuSPerGigabyte,
    ServerCores,
    // Latency from the due time.
    P50Us,
    P90Us,
    P99Us,
    P999Us,
    P9999Us,
    MaxUs,
    // Latency from the time at which a request was sent.
    ServiceP50Us,
    ServiceP99Us,
    ServiceP999Us,
    // From a record's due time until a tail consumer has it.
    EndToEndP50Us,
    EndToEndP99Us,
    EndToEndP999Us,
    SwitchesPerRequest,
    ResidentMb,
    AnonymousMb,
    /// The server's CPU time without clients.
    RestingMsPerS,
    /// The share of the time in which the generator's busiest thread had work.
    ClientBusy,
    /// The steal time of all cores.
    StolenMsPerS,
    /// The cost of a trivial system call on the server's core, just before the run.
    SystemCallNs,
    /// Read from a backlog beside the producers.
    DrainedGigabytes,
    /// Records that tail consumers did not receive in time.
    NotTailed,
    // From the start of the process to the first acknowledgement.
    CleanStartS,
    KilledStartS,
    Unanswered,
}

pub type Numbers = BTreeMap<Quantity, f64>;

/// One system under one case, once.
#[derive(Default)]
pub struct Run {
    /// From 0.
    pub round: usize,
    pub numbers: Numbers,
    /// `None` if the case has no load.
    pub outcome: Option<Outcome>,
    /// The server's, at the start of the measurement, after each second and at the end.
    pub usage: Vec<Usage>,
}

impl Run {
    /// A run without a load: these numbers, and the server's memory.
    pub fn with_memory(usage: Usage, numbers: impl IntoIterator<Item = (Quantity, f64)>) -> Run {
        let mut run = Run::default();
        run.numbers.extend(numbers);
        run.numbers
            .insert(Quantity::ResidentMb, usage.resident_bytes as f64 / 1e6);
        run.numbers
            .insert(Quantity::AnonymousMb, usage.anonymous_bytes as f64 / 1e6);
        run
    }
}

/// The runs of one system.
pub struct Runs {
    pub system: String,
    pub runs: Vec<Run>,
}

impl Runs {
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.runs.iter().filter_map(|run| run.outcome.as_ref())
    }

    /// Of all rounds together.
    pub fn latencies(&self) -> Latencies<1> {
        let mut all = Latencies::default();
        self.outcomes()
            .for_each(|outcome| all.add(&outcome.total.latencies));
        all
    }
}

pub struct CaseResult {
    pub case: Case,
    /// The systems with at least one successful run.
    pub systems: Vec<Runs>,
    pub failures: Vec<String>,
}

impl CaseResult {
    pub fn by_round(&self, system: &str, quantity: Quantity) -> BTreeMap<usize, f64> {
        let runs = self.systems.iter().find(|runs| runs.system == system);
        let runs = runs.into_iter().flat_map(|runs| &runs.runs);
        runs.filter_map(|run| Some((run.round, *run.numbers.get(&quantity)?)))
            .collect()
    }

    pub fn summary(&self, system: &str, quantity: Quantity) -> Option<Summary> {
        Summary::of(self.by_round(system, quantity).into_values())
    }

    /// `system` divided by `base`, for each round in which both ran.
    pub fn ratios(&self, system: &str, base: &str, quantity: Quantity) -> Vec<f64> {
        let base = self.by_round(base, quantity);
        let values = self.by_round(system, quantity).into_iter();
        let ratios = values.filter_map(|(round, value)| Some(value / base.get(&round)?));
        ratios.filter(|ratio| ratio.is_finite()).collect()
    }
}

/// Finds the result of the case with this name.
pub fn find<'a>(results: &'a [CaseResult], name: &str) -> Option<&'a CaseResult> {
    results.iter().find(|result| result.case.name == name)
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Summary {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Summary {
    pub fn of(values: impl IntoIterator<Item = f64>) -> Option<Summary> {
        let mut values = Vec::from_iter(values);
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        let median = values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]);
        Some(Summary { median, min, max })
    }
}

/// A result with these values by system, quantity and round.
#[cfg(test)]
pub fn sample(case: &str, values: &[(&str, Quantity, &[f64])]) -> CaseResult {
    let mut systems: Vec<Runs> = Vec::new();
    for group in values.chunk_by(|a, b| a.0 == b.0) {
        let run = |round| Run {
            round,
            numbers: group
                .iter()
                .map(|(_, quantity, values)| (*quantity, values[round]))
                .collect(),
            ..Run::default()
        };
        let runs = (0..group[0].2.len()).map(run).collect();
        systems.push(Runs {
            system: group[0].0.into(),
            runs,
        });
    }
    let case = Case::new(case, "", crate::case::Work::Rest { seconds: 0.0 });
    CaseResult {
        case,
        systems,
        failures: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_odd_and_even_counts() {
        assert_eq!(Summary::of([]), None);
        assert_eq!(Summary::of([3.0, 1.0, 2.0]).unwrap().median, 2.0);
        assert_eq!(Summary::of([4.0, 1.0, 2.0, 3.0]).unwrap().median, 2.5);
        let one = Summary::of([5.0]).unwrap();
        assert_eq!((one.median, one.min, one.max), (5.0, 5.0, 5.0));
    }
}
