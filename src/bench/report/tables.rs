//! The tables that the text and the HTML report share. Cells are plain text.

use super::percentile::{self, MAX, P50, P99, P99_9, Percentile};
use super::{Limit, Report, Throughput};
use crate::broker_settings::BrokerSettings;
use crate::disks::Doubt;
use crate::sample::Metric;
use crate::units::{bytes, bytes_per_second, count, frequency, micros, percent, plural, seconds};
use crate::{Properties, release, storage};
use millstream_formats::internal::ColdCollect;
use serde::Serialize;
use std::collections::BTreeSet;

/// Rows of cells. The first row is the header.
pub(super) type Table = Vec<Vec<String>>;

pub(super) fn row(label: &str, cells: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    [label.to_owned()]
        .into_iter()
        .chain(cells.into_iter().map(Into::into))
        .collect()
}

/// One line on the load.
pub(super) fn description(run: &Report) -> String {
    let setting = |name: &str| run.settings.get(name).map(String::as_str);
    let counted = |name, noun| {
        Some(plural(
            setting(name)?.parse().ok().filter(|number| *number > 0)?,
            noun,
        ))
    };
    let has_producers = run.delivery.acknowledged > 0;
    let producing = |name| setting(name).filter(|_| has_producers);
    let parts = [
        run.partial.as_ref().map(|_| "partial".to_owned()),
        setting("mode").map(|mode| format!("{mode} for {}", seconds(run.seconds))),
        counted("topics", "topic").filter(|_| setting("topics") != Some("1")),
        counted("partitions", "partition"),
        counted("replication-factor", "replica"),
        counted("producers", "producer").filter(|_| has_producers),
        counted("groups", "group"),
        counted("consumers", "consumer"),
        producing("record-size").map(|size| format!("record size {size}")),
        producing("acks").map(|acks| format!("acks={acks}")),
        producing("linger").map(|linger| format!("linger {linger}")),
        setting("prebuilt").map(|_| "prebuilt batches".to_owned()),
        producing("compression")
            .filter(|it| *it != "none")
            .map(str::to_owned),
        producing("transaction-records").map(|records| format!("transactions of {records}")),
        setting("share-records").map(|_| "share groups".to_owned()),
        setting("security.protocol")
            .filter(|it| *it != "PLAINTEXT")
            .map(str::to_owned),
        setting("topic-config").map(str::to_owned),
        run.machine
            .get("io_backend")
            .map(|backend| format!("brokers on {backend}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// The brokers' product and version, as far as they are known.
pub(super) fn release(run: &Report) -> Option<String> {
    let known = |name: &str| run.machine.get(name).filter(|it| *it != release::UNKNOWN);
    let product = known(release::PRODUCT)?;
    Some(known(release::VERSION).map_or(product.clone(), |version| format!("{product} {version}")))
}

/// One line on the kernel and the storage, as far as they are known.
pub(super) fn platform(run: &Report) -> Option<String> {
    let fact = |name: &str| run.machine.get(name);
    let Some(kernel) = fact(storage::KERNEL) else {
        return fact("kernel").map(|kernel| format!("generator on {kernel}"));
    };
    let data = match fact(storage::FILE_SYSTEM).zip(fact(storage::DEVICE)) {
        Some((file_system, device)) if file_system == device => format!(", data on {file_system}"),
        Some((file_system, device)) => format!(", data on {file_system} ({device})"),
        None => String::new(),
    };
    Some(format!("brokers on {kernel}{data}"))
}

/// The latency by which a run's seconds are ranked. A backlog's end-to-end latency is long by design.
pub(super) fn main_metric(run: &Report) -> Metric {
    match run.settings.get("mode").map(String::as_str) {
        Some("end-to-end") => Metric::EndToEnd,
        Some("consume") => Metric::Fetch,
        _ => Metric::Produce,
    }
}

/// The main results: a label, a value and a detail each.
pub(super) fn headlines(run: &Report) -> Vec<[String; 3]> {
    let mut lines = Vec::new();
    let mut add = |label: &str, value, detail| lines.push([label.to_owned(), value, detail]);
    let rate = |records| format!("{} records/s", frequency(records));
    if let Some(highest) = run.max_rate {
        let sustained = match run.writeback.doubt() {
            _ if !run.out_of_sync_brokers.is_empty() => "with replicas out of sync",
            None if run.unwatched_followers => "without watching the followers",
            None => "sustained",
            Some(Doubt::Unwatched | Doubt::PartlyWatched) => "without watching the disks",
            Some(Doubt::Behind | Doubt::Backlog | Doubt::HardlyUsed | Doubt::Unused) => {
                "into the page cache"
            }
        };
        let condition = run
            .settings
            .get("p99")
            .map_or(sustained.into(), |limit| format!("with p99 within {limit}"));
        let (value, detail) = match run.limited_by {
            None => (rate(highest), condition),
            Some(Limit::Quota) => (
                "unknown".into(),
                format!("a quota ended the search at {}", rate(highest)),
            ),
            Some(Limit::Generator) => (
                rate(highest),
                format!("or more, {condition}: the generator was the limit"),
            ),
        };
        add("Highest rate", value, detail);
    }
    if let Some(bottleneck) = &run.bottleneck {
        add(
            "Bottleneck",
            bottleneck.name().into(),
            bottleneck.evidence.clone(),
        );
    }
    for (label, volume) in [("Produced", &run.produced), ("Consumed", &run.consumed)] {
        if volume.records > 0 {
            let mut detail = bytes_per_second(volume.bytes_per_second);
            if volume.batch_bytes_per_second > 0.0 {
                let batches = bytes_per_second(volume.batch_bytes_per_second);
                detail += &format!(" of values, {batches} of batches");
            }
            add(label, rate(volume.records_per_second), detail);
        }
    }
    if let Some(transactions) = run.transactions_per_second {
        add(
            "Committed",
            format!("{} transactions/s", frequency(transactions)),
            format!(
                "of size {}",
                run.settings
                    .get("transaction-records")
                    .map_or("?", String::as_str)
            ),
        );
    }
    if let Some(records) = run.records_per_acknowledgement {
        add(
            "Accepted",
            format!("{records:.1} records"),
            "per acknowledgement".into(),
        );
    }
    if let Some(drain) = &run.drain {
        add(
            "Backlog drained in",
            seconds(drain.seconds),
            format!(
                "{}, {}",
                rate(drain.records_per_second),
                bytes_per_second(drain.bytes_per_second)
            ),
        );
    }
    if let (Some(missing), Some(duplicates)) = (run.delivery.missing, run.delivery.duplicates) {
        let deleted = match missing - run.lost_records() {
            0 => String::new(),
            records => format!(
                "; {} were deleted before they were read",
                count(records as f64)
            ),
        };
        add(
            "Delivery",
            format!("{} missing", count(run.lost_records() as f64)),
            format!(
                "{} in {}{deleted}",
                plural(duplicates as usize, "duplicate"),
                plural(run.delivery.acknowledged as usize, "record")
            ),
        );
    }
    let worst = [main_metric(run), Metric::Produce]
        .iter()
        .find_map(|metric| run.worst_second.get_key_value(metric));
    if let Some((metric, worst)) = worst {
        add(
            "Worst second",
            micros(worst.p99_us as f64),
            format!(
                "{} {} at {}; {} in the median second",
                metric.name(),
                P99.name_for(worst.samples),
                seconds(worst.end_seconds),
                micros(worst.median_p99_us as f64)
            ),
        );
    }
    if let Some(uncertainty_us) = run.clock_uncertainty_us {
        add(
            "Clock uncertainty",
            format!("±{}", micros(uncertainty_us as f64)),
            format!(
                "of end-to-end latencies, on {}",
                plural(run.workers.len(), "worker")
            ),
        );
    }
    let writeback = &run.writeback;
    if !writeback.log_dirs.is_empty() && run.produced.records > 0 {
        let speed = writeback.tightest().and_then(|(disk, _)| {
            let speed = bytes_per_second(disk.speed_bytes_per_second?);
            Some(format!(
                "; the disk of broker {} can write {speed}",
                disk.node
            ))
        });
        add(
            "Writeback",
            bytes_per_second(writeback.sum(|it| it.written_bytes_per_second)),
            format!(
                "of {} appended, {} unwritten at the end{}",
                bytes_per_second(writeback.sum(|it| it.appended_bytes_per_second)),
                bytes(writeback.sum(|it| it.unwritten_bytes)),
                speed.unwrap_or_default()
            ),
        );
    }
    if let Some(disk) = &run.disk {
        add(
            "Disks",
            format!(
                "{} written",
                bytes_per_second(disk.written_bytes_per_second)
            ),
            format!("{} read", bytes_per_second(disk.read_bytes_per_second)),
        );
    }
    if let Some(cpu) = &run.broker_cpu {
        add(
            "Broker CPU",
            format!("{} per record", micros(cpu.us_per_record)),
            format!("{:.2} cores", cpu.cores),
        );
    }
    if let Some(idle) = run.idle_share {
        add(
            "Machine idle",
            percent(idle),
            "of the time of all CPUs".into(),
        );
    }
    let generator = &run.generator;
    add(
        "Generator CPU",
        format!("{:.2} cores", generator.cores),
        format!(
            "{} ran {} of the time and waited for a core {}",
            match generator.threads {
                1 => "its thread".to_owned(),
                threads => format!("the busiest of {threads} threads"),
            },
            percent(generator.busiest_thread_cpu),
            percent(generator.busiest_thread - generator.busiest_thread_cpu)
        ),
    );
    lines
}

pub(super) fn latencies(run: &Report) -> Table {
    let columns = percentile::ALL;
    let mut table = vec![row(
        "Latency",
        columns.iter().map(|it| it.name).chain(["samples"]),
    )];
    for (metric, latency) in &run.latency_us {
        let cells = columns.iter().map(|it| it.text(latency));
        table.push(row(
            metric.name(),
            cells.chain([count(latency.count as f64)]),
        ));
    }
    table
}

pub(super) fn trials(run: &Report) -> Table {
    let mut table = vec![row(
        "Target records/s",
        ["produced", "for", "p99", "generator busy", "result"],
    )];
    for trial in &run.trials {
        let cells = [
            count(trial.produced_per_second),
            seconds(trial.seconds),
            if P99.is_supported_by(trial.samples) {
                micros(trial.p99_us as f64)
            } else {
                format!("max {}", micros(trial.p99_us as f64))
            },
            percent(trial.generator_busy),
            trial.outcome(),
        ];
        table.push(row(&count(trial.rate), cells));
    }
    table
}

/// One number of each run.
#[derive(Serialize)]
pub(super) struct Figure {
    pub(super) name: String,
    pub(super) unit: &'static str,
    pub(super) values: Vec<Option<f64>>,
    /// For each value, false if it is a percentile of too few samples.
    pub(super) supported: Vec<bool>,
    /// A sweep has it only in JSON.
    #[serde(skip)]
    pub(super) is_detail: bool,
}

/// Formats a value of a [`Figure`].
pub(super) fn quantity(value: f64, unit: &str) -> String {
    match unit {
        "us" => micros(value),
        "B/s" => bytes_per_second(value),
        _ => frequency(value) + unit,
    }
}

pub(super) fn figures(runs: &[Report]) -> Vec<Figure> {
    let figure = |name: &str, unit, value: &dyn Fn(&Report) -> Option<f64>| Figure {
        name: name.to_owned(),
        unit,
        values: runs.iter().map(value).collect(),
        supported: vec![true; runs.len()],
        is_detail: false,
    };
    let detail = |figure| Figure {
        is_detail: true,
        ..figure
    };
    let rate = |volume: &Throughput| (volume.records > 0).then_some(volume.records_per_second);
    let mut figures = vec![
        figure("highest rate", "/s", &|run| {
            run.max_rate
                .filter(|_| run.limited_by != Some(Limit::Quota))
        }),
        figure("produced records", "/s", &|run| rate(&run.produced)),
        figure("consumed records", "/s", &|run| rate(&run.consumed)),
        figure("transactions", "/s", &|run| run.transactions_per_second),
        figure("records in the drain", "/s", &|run| {
            Some(run.drain.as_ref()?.records_per_second)
        }),
    ];
    for metric in cluster_metrics(runs) {
        let percentile = |percentile: Percentile| {
            let is_supported = |run: &Report| {
                let latency = run.latency_us.get(&metric);
                latency.is_none_or(|latency| percentile.is_supported_by(latency.count))
            };
            let name = format!("{} {}", metric.name(), percentile.name);
            Figure {
                supported: runs.iter().map(is_supported).collect(),
                ..figure(&name, "us", &|run| {
                    Some((percentile.value)(run.latency_us.get(&metric)?) as f64)
                })
            }
        };
        // Releases that did not count the samples have 0.
        let is_supported = |run: &Report| {
            let worst = run.worst_second.get(&metric);
            worst.is_none_or(|it| it.samples == 0 || P99.is_supported_by(it.samples))
        };
        let worst_second = Figure {
            supported: runs.iter().map(is_supported).collect(),
            ..figure(
                &format!("{} p99 of the worst second", metric.name()),
                "us",
                &|run| Some(run.worst_second.get(&metric)?.p99_us as f64),
            )
        };
        figures.extend([P50, P99, P99_9].map(percentile));
        figures.extend([percentile(MAX), worst_second].map(detail));
    }
    figures.extend([
        figure("broker CPU per record", "us", &|run| {
            Some(run.broker_cpu.as_ref()?.us_per_record)
        }),
        detail(figure("missing records", "", &|run| {
            Some(run.delivery.missing? as f64)
        })),
        detail(figure("duplicate records", "", &|run| {
            Some(run.delivery.duplicates? as f64)
        })),
    ]);
    // Those that were produced, or those that were consumed if there are none.
    let bytes = |run: &Report, of: fn(&Throughput) -> f64| {
        let sides = [of(&run.produced), of(&run.consumed)];
        sides.into_iter().find(|bytes| *bytes > 0.0)
    };
    figures.extend([
        figure("bytes of values", "B/s", &|run| {
            bytes(run, |it| it.bytes_per_second)
        }),
        figure("bytes of batches", "B/s", &|run| {
            bytes(run, |it| it.batch_bytes_per_second)
        }),
    ]);
    figures.retain(|figure| figure.values.iter().any(Option::is_some));
    figures
}

/// The metrics that any of the runs has, without the generator's own.
pub(super) fn cluster_metrics(runs: &[Report]) -> BTreeSet<Metric> {
    runs.iter()
        .flat_map(|run| run.latency_us.keys().copied())
        .filter(|metric| *metric != Metric::GeneratorDelay)
        .cold_collect()
}

/// The names of the figures by which a run is judged, the most telling first.
pub(super) fn main_figures(run: &Report) -> Vec<String> {
    let metric = main_metric(run).name();
    match (run.trials.is_empty(), run.target_rate, run.produced.records) {
        (false, ..) => vec!["highest rate".into()],
        (true, Some(_), _) => vec![format!("{metric} p50"), format!("{metric} p99")],
        (true, None, 0) => vec!["consumed records".into()],
        (true, None, _) => vec!["produced records".into()],
    }
}

/// What a comparison of single runs cannot tell.
pub(super) const SINGLE_RUNS: &str = "One run of each cannot tell a difference from noise. Repeat them with --rounds, and compare those results.";

/// Each run after the first has a column with its ratio to the first.
pub(super) fn comparison(runs: &[Report]) -> Table {
    let mut table = vec![row(
        "Result",
        runs.iter().flat_map(|run| [run.name.as_str(), "ratio"]),
    )];
    for Figure {
        name,
        unit,
        values,
        supported,
        ..
    } in figures(runs)
    {
        let values = values.into_iter().zip(supported);
        let values =
            Vec::from_iter(values.map(|(value, is_supported)| value.filter(|_| is_supported)));
        if values.iter().all(Option::is_none) {
            continue;
        }
        let cells = values.iter().flat_map(|value| {
            let shown = value.map(|value| quantity(value, unit));
            let ratio = value
                .zip(values[0].filter(|base| *base > 0.0))
                .map(|(value, base)| format!("{:.2}×", value / base));
            [
                shown.unwrap_or_else(|| "-".into()),
                ratio.unwrap_or_default(),
            ]
        });
        table.push(row(&name, cells));
    }
    for cells in &mut table {
        cells.remove(2);
    }
    table
}

/// The flags, machine facts and broker settings in which the runs differ.
pub(super) fn differences<'a>(runs: impl IntoIterator<Item = &'a Report>) -> Table {
    let runs = Vec::from_iter(runs);
    let facts: Vec<Properties> = runs
        .iter()
        .map(|run| {
            run.settings
                .clone()
                .into_iter()
                .chain(run.machine.clone())
                .collect()
        })
        .collect();
    let mut table = vec![row("Difference", runs.iter().map(|run| &run.name))];
    for name in facts
        .iter()
        .flat_map(Properties::keys)
        .cold_collect::<BTreeSet<_>>()
    {
        if name != "cluster_id" && facts.iter().any(|run| run.get(name) != facts[0].get(name)) {
            table.push(row(
                name,
                facts
                    .iter()
                    .map(|run| run.get(name).map_or("-", String::as_str)),
            ));
        }
    }
    let clusters = Vec::from_iter(runs.iter().map(|run| &run.broker_settings));
    for name in BrokerSettings::differing(&clusters) {
        let values = clusters
            .iter()
            .map(|cluster| cluster.get(name).unwrap_or("-"));
        table.push(row(&format!("broker {name}"), values));
    }
    if clusters.len() > 1 && !clusters.iter().all(|cluster| cluster.is_known()) {
        let states = clusters.iter().map(|cluster| {
            if cluster.is_known() {
                "known"
            } else {
                "unknown"
            }
        });
        table.push(row("broker settings", states));
    }
    table
}

/// The warnings of all runs, with the run's name if there are several.
pub(super) fn warnings(runs: &[Report]) -> impl Iterator<Item = String> {
    runs.iter().flat_map(move |run| {
        run.warnings.iter().map(move |warning| {
            if runs.len() > 1 {
                format!("{}: {}", run.name, warning.text)
            } else {
                warning.text.clone()
            }
        })
    })
}
