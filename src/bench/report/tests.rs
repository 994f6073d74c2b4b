//! Reports as files have them, including those of earlier releases and hostile ones.

use super::{Report, html, tables};
use serde_json::{Value, json};

pub(super) fn latency(count: u64) -> Value {
    json!({"count": count, "mean": 900.0, "p50": 800, "p90": 1000, "p99": 9000, "p99_9": 9000, "p99_99": 9000, "max": 9000})
}

/// A run with only the members that the first release wrote, and then these.
pub(super) fn report(changes: Value) -> Report {
    let side = |records: u64| json!({"records": records, "records_per_second": 5000.0, "bytes_per_second": 5e6});
    let mut run = json!({
        "format": 1, "name": "run", "started_at_ms": 0, "seconds": 10.0, "target_rate": 5000.0, "kept_up": true,
        "produced": side(50_000), "consumed": side(0), "latency_us": {"produce": latency(50_000)},
        "delivery": {"acknowledged": 50_000, "consumed": 0, "deleted_unread": 0, "unsent": 0, "retries": 0},
        "generator": {"threads": 1, "cores": 0.1, "busiest_thread": 0.1, "is_bottleneck": false},
        "warnings": [], "settings": {"mode": "produce"},
        "machine": {"broker_product": "Millstream", "broker_version": "0.1.6"},
        "brokers": [], "trials": [], "intervals": [], "percentiles_us": {},
    });
    for (name, value) in changes.as_object().unwrap() {
        run[name] = value.clone();
    }
    serde_json::from_value(run).unwrap()
}

pub(super) fn second(end_seconds: f64, latency: &Value) -> Value {
    json!({
        "phase": "measure", "end_seconds": end_seconds, "seconds": 1.0, "produced_per_second": 1.0, "consumed_per_second": 0.0,
        "backlog_records": 0, "retries": 0, "generator_busy": 0.0, "latency_us": latency,
    })
}

fn with_bins(first_bin: u8, counts: Vec<u64>) -> Value {
    let mut latency = latency(1000);
    latency["histogram"] = json!({"first_bin": first_bin, "counts": counts});
    json!({"produce": latency})
}

#[test]
fn page_begins_with_the_verdict_the_histogram_and_the_heat_map() {
    let latency = with_bins(58, vec![900, 0, 100]);
    let run = report(json!({"latency_us": latency, "intervals": [second(1.0, &latency)]}));
    let page = html::render(&[run]);
    let parts = [
        "kept up with 5,000",
        "latency histogram",
        "latency over time",
        "class='tiles'",
    ];
    assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
}

#[test]
fn heat_maps_of_a_comparison_share_their_axes() {
    let run = |name: &str, first_bin: u8, end_seconds: f64| {
        let latency = with_bins(first_bin, vec![900, 0, 100]);
        report(
            json!({"name": name, "latency_us": latency, "intervals": [second(end_seconds, &latency)]}),
        )
    };
    let page = html::render(&[run("quick", 58, 1.0), run("paused", 112, 4.0)]);
    let [quick, paused] = ["quick", "paused"].map(|name| {
        let (_, rest) = page
            .split_once(&format!("aria-label='Latency over time: {name}'"))
            .unwrap();
        let texts = rest.split("</svg>").next().unwrap().split("</text>");
        let labels = texts.filter_map(|it| Some(it.rsplit_once("<text")?.1));
        Vec::from_iter(labels.filter(|it| it.contains("text-anchor")))
    });
    assert!(quick.iter().any(|it| it.ends_with(">1 s")), "{quick:?}");
    assert_eq!(quick, paused);
}

#[test]
fn comparison_lists_a_different_release() {
    let old =
        report(json!({"machine": {"broker_product": "Millstream", "broker_version": "0.1.4"}}));
    let table = tables::differences(&[old, report(json!({}))]);
    assert_eq!(table[1], ["broker_version", "0.1.4", "0.1.6"]);
}

#[test]
fn comparison_leaves_out_the_p99_of_a_second_with_few_samples() {
    let has_row = |samples: u64| {
        let worst = json!({"produce": {"end_seconds": 1.0, "p99_us": 5, "median_p99_us": 5, "samples": samples}});
        let runs = [(); 2].map(|()| report(json!({"worst_second": worst})));
        tables::comparison(&runs)
            .iter()
            .any(|row| row[0].ends_with("worst second"))
    };
    assert_eq!([16, 100].map(has_row), [false, true]);
}

#[test]
fn records_that_retention_deleted_are_not_shown_as_missing() {
    let run = report(json!({"delivery": {
        "acknowledged": 900, "consumed": 513, "missing": 387, "duplicates": 0, "deleted_unread": 387, "unsent": 0, "retries": 0,
    }}));
    assert!(run.verdict().is_ok());
    let lines = tables::headlines(&run);
    let [_, value, detail] = lines.iter().find(|it| it[0] == "Delivery").unwrap();
    assert_eq!(value, "0 missing");
    assert!(
        detail.ends_with("387 were deleted before they were read"),
        "{detail}"
    );
}

#[test]
fn heading_names_what_changes_the_meaning_of_the_figures() {
    let settings = json!({"mode": "produce", "prebuilt": "true", "compression": "zstd", "security.protocol": "SSL"});
    let heading = tables::description(&report(json!({"settings": settings})));
    assert!(
        heading.ends_with("prebuilt batches, zstd, SSL"),
        "{heading}"
    );
}

#[test]
fn line_has_a_gap_where_no_record_completed() {
    let seconds = [1.0, 2.0, 3.0, 4.0, 5.0].map(|end| match end {
        3.0 => second(end, &json!({})),
        _ => second(end, &json!({"produce": latency(1000)})),
    });
    let runs = [report(json!({"intervals": seconds})), report(json!({}))];
    let page = html::render(&runs);
    let chart = page.split("aria-label='produce p99'").nth(1).unwrap();
    assert_eq!(chart.matches("<polyline").count(), 2);
}

#[test]
fn hostile_file_is_rendered_as_bounded_text() {
    const MARKUP: &str = "<script>'\"";
    let latency = with_bins(200, vec![u64::MAX; 100_000]);
    let hostile = || {
        report(json!({
            "name": MARKUP, "latency_us": latency, "verdict": MARKUP,
            "machine": {"broker_product": MARKUP, "broker_version": MARKUP},
            "intervals": [second(-1e308, &latency), second(1e308, &with_bins(255, vec![1])), second(0.0, &with_bins(0, vec![]))],
            "writeback": {"log_dirs": [{"path": MARKUP, "appended_bytes_per_second": 2.0, "speed_bytes_per_second": 0.0}]},
            "causes": {"outages": [{"node": 1, "start_seconds": 0.0, "end_seconds": 1.0, "events": [
                {"at_seconds": 0.0, "kind": "fencing", "cause": MARKUP, "text": MARKUP},
            ]}]},
        }))
    };
    for page in [
        html::render(&[hostile()]),
        html::render(&[hostile(), hostile()]),
    ] {
        assert!(!page.contains("<script") && !page.contains("NaN"));
        assert!(page.len() < 300_000, "{}", page.len());
    }
}
