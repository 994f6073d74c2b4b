//! Tables across cases, with a column for each system.

use super::tables::{markdown, number, row, with_range};
use crate::results::Quantity::{self, *};
use crate::results::{CaseResult, Summary, find};
use millstream_bench::internal::count;

/// The case, the label, the quantity, and the factor that converts it to the label's unit.
type Row = (&'static str, &'static str, Quantity, f64);

#[rustfmt::skip]
const COMPARISON: &[Row] = &[
    ("compare-64x1k", "64 connections, 1 KiB: requests/s", RequestsPerS, 1.0),
    ("compare-64x1k", "CPU of a request, us", CpuUsPerRequest, 1.0),
    ("compare-16x16k", "16 connections, sets of 16 KiB: GB/s", GigabytesPerS, 1.0),
    ("compare-fetch-16x256k", "16 consumers, 256 KiB, in memory: GB/s", GigabytesPerS, 1.0),
    ("compare-100-bytes", "8 producers, 100-byte records, `acks=all`: million records/s", RecordsPerS, 1e-6),
    ("compare-open-5k", "5,000 requests/s, open loop: p50, us", P50Us, 1.0),
    ("compare-open-5k", "p99, us", P99Us, 1.0),
    ("compare-open-5k", "CPU of a request, us", CpuUsPerRequest, 1.0),
    ("compare-rest", "At rest: CPU, ms/s", RestingMsPerS, 1.0),
    ("compare-rest", "memory, MB", ResidentMb, 1.0),
    ("compare-rest", "memory without files, MB", AnonymousMb, 1.0),
];

#[rustfmt::skip]
const HIGHLIGHTS: &[Row] = &[
    ("one-spinning", "1 connection, one 1 KiB record at a time, both sides spin: p50, us", P50Us, 1.0),
    ("one-sleeping", "1 connection, one 1 KiB record at a time, both sides sleep: p50, us", P50Us, 1.0),
    ("64x1k", "64 connections x 1 KiB: thousand requests/s", RequestsPerS, 1e-3),
    ("64x1k", "CPU of a request, us", CpuUsPerRequest, 1.0),
    ("64x1k", "p99.9, us", P999Us, 1.0),
    ("64x1k-5", "64 connections x 1 KiB, 5 in flight each: thousand requests/s", RequestsPerS, 1e-3),
    ("16x16k", "16 connections x sets of 16 KiB: GB/s", GigabytesPerS, 1.0),
    ("16x16k", "CPU, s/GB", CpuSPerGigabyte, 1.0),
    ("16x64k", "16 connections x sets of 64 KiB: GB/s", GigabytesPerS, 1.0),
    ("16x64k", "CPU, s/GB", CpuSPerGigabyte, 1.0),
    ("4x0.9m", "4 connections x sets of 0.9 MiB: GB/s", GigabytesPerS, 1.0),
    ("4x0.9m", "CPU, s/GB", CpuSPerGigabyte, 1.0),
    ("d-acksall", "100-byte records, 140 to a set, acks=all: million records/s", RecordsPerS, 1e-6),
    ("fetch-16x256k", "hot fetch, 16 consumers x 256 KiB: GB/s", GigabytesPerS, 1.0),
    ("fetch-16x256k", "CPU, s/GB", CpuSPerGigabyte, 1.0),
    ("fetch-16x64k", "hot fetch, 16 consumers x 64 KiB: GB/s", GigabytesPerS, 1.0),
    ("k-cold-16x1024k", "cold fetch, 16 consumers x 1 MiB: GB/s", GigabytesPerS, 1.0),
    ("open-5k", "5,000 requests/s, open loop, 16 connections: p50, us", P50Us, 1.0),
    ("open-5k", "p99, us", P99Us, 1.0),
    ("open-5k", "p99.9, us", P999Us, 1.0),
    ("open-20k", "20,000 requests/s, open loop, 16 connections: p50, us", P50Us, 1.0),
    ("open-20k", "p99, us", P99Us, 1.0),
    ("open-20k", "p99.9, us", P999Us, 1.0),
    ("a-10k", "100 partitions, 10,000 records/s, 4 producers, 4 tail consumers, acks=all, producer to consumer: p50, us", EndToEndP50Us, 1.0),
    ("a-10k", "p99, us", EndToEndP99Us, 1.0),
    ("a-10k", "p99.9, us", EndToEndP999Us, 1.0),
    ("b-10k", "100 partitions, 10,000 records/s, flush.messages=1, producer to acknowledgement: p50, us", P50Us, 1.0),
    ("b-10k", "p99, us", P99Us, 1.0),
    ("start-4000", "4,000 partitions, start to the first acknowledgement: clean, s", CleanStartS, 1.0),
    ("start-4000", "after kill -9, s", KilledStartS, 1.0),
    ("start-4000", "memory, MB", ResidentMb, 1.0),
];

/// The table of `perf compare`. A column is a system and its heading.
pub fn comparison(results: &[CaseResult], columns: &[(String, String)]) -> String {
    table(COMPARISON, results, columns, as_in_manual).unwrap_or_default()
}

/// The main figures of `perf run`, if any of their cases has run.
pub fn highlights(results: &[CaseResult]) -> Option<String> {
    let columns = [
        ("limit", "bare server"),
        ("millstream", "Millstream"),
        ("kafka", "Apache Kafka"),
    ];
    table(
        HIGHLIGHTS,
        results,
        &columns.map(|(system, heading)| (system.into(), heading.into())),
        with_range,
    )
}

fn table(
    rows: &[Row],
    results: &[CaseResult],
    columns: &[(String, String)],
    format: fn(Summary) -> String,
) -> Option<String> {
    let rows = Vec::from_iter(rows.iter().filter_map(|(case, label, quantity, factor)| {
        let result = find(results, case)?;
        let cells = columns.iter().map(|(system, _)| {
            let values = result.by_round(system, *quantity).into_values();
            Summary::of(values.map(|value| value * factor)).map_or("-".into(), format)
        });
        Some(row(label.to_string(), cells))
    }));
    let headings = columns.iter().map(|(_, heading)| heading.as_str());
    (!rows.is_empty()).then(|| markdown(row("", headings), rows))
}

/// Three significant digits with thousands separators, such as `68,600 (53,700-71,000)`.
fn as_in_manual(summary: Summary) -> String {
    let [median, min, max] = [summary.median, summary.min, summary.max].map(|value| {
        let unit = 10f64.powf(value.log10().floor() - 2.0);
        if value.round() < 1000.0 {
            number(value)
        } else {
            count((value / unit).round() * unit)
        }
    });
    if summary.min == summary.max {
        median
    } else {
        format!("{median} ({min}-{max})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios;

    #[test]
    fn figures_look_like_those_of_the_manual() {
        let of = |values: [f64; 3]| as_in_manual(Summary::of(values).unwrap());
        assert_eq!(of([68_612.0, 53_749.0, 71_000.4]), "68,600 (53,700-71,000)");
        assert_eq!(of([1_234_567.0, 999.9, 1000.0]), "1,000 (1,000-1,230,000)");
        assert_eq!(of([4.172; 3]), "4.17");
        assert_eq!(of([0.0; 3]), "0");
    }

    #[test]
    fn every_row_has_a_case_and_every_compared_case_a_row() {
        let mut compared = Vec::from_iter(COMPARISON.iter().map(|row| row.0));
        compared.dedup();
        assert!(
            scenarios::compare()
                .cases
                .iter()
                .map(|case| &case.name)
                .eq(compared)
        );
        let cases = Vec::from_iter(
            scenarios::all()
                .into_iter()
                .flat_map(|scenario| scenario.cases),
        );
        for (name, ..) in HIGHLIGHTS {
            assert!(cases.iter().any(|case| case.name == *name), "{name}");
        }
    }
}
