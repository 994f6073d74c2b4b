//! The dashboard and the alerts of the manual name only what `/metrics` serves: metrics, their labels, and
//! the values that they ask for.

use crate::broker::{Broker, Directory};
use crate::certificates::{self, DAY};
use crate::client::{PRODUCE, produce_request};
use crate::command_line::run_at;
use crate::members::until;
use crate::metrics::ask;
use crate::records::{batch, batch_at, large, now_ms};
use crate::tiers_command::{Bucket, archived};
use crate::voters::Voters;
use millstream::batch::Codec;
use millstream::wire::ProduceResponse;
use regex::Regex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Labels that Prometheus adds to whatever it scrapes.
const OF_PROMETHEUS: [&str; 2] = ["instance", "job"];

type Labels = BTreeMap<String, String>;

/// Every series of a page, by the metric's name.
struct Served(BTreeMap<String, Vec<Labels>>);

/// An expression, where it stands, and the labels that are shown of what it yields.
#[derive(Debug)]
struct Query {
    at: String,
    expression: String,
    shown: BTreeSet<String>,
}

fn regex(text: &str) -> Regex {
    Regex::new(text).expect("a pattern")
}

/// What the first group of a pattern finds, everywhere.
fn found(pattern: &str, text: &str) -> BTreeSet<String> {
    let pattern = regex(pattern);
    let captures = pattern.captures_iter(text);
    captures.map(|found| found[1].to_owned()).collect()
}

impl Served {
    fn by(broker: &Broker) -> Served {
        let text = ask(broker.metrics_port(), b"GET /metrics HTTP/1.1\r\n\r\n");
        let series = regex(r"(?m)^(\w+)(?:\{(.*)\})? \S+$");
        let label = regex(r#"(\w+)="([^"]*)""#);
        let mut served: BTreeMap<String, Vec<Labels>> = BTreeMap::new();
        for found in series.captures_iter(&text) {
            let labels = found.get(2).map_or("", |it| it.as_str());
            let labels = label.captures_iter(labels);
            let labels = labels.map(|it| (it[1].to_owned(), it[2].to_owned()));
            let all = served.entry(found[1].to_owned()).or_default();
            all.push(labels.collect());
        }
        Served(served)
    }

    /// What a query names and is not served.
    fn complaints(&self, query: &Query) -> Vec<String> {
        let mut complaints = Vec::new();
        let mut known: BTreeSet<&str> = OF_PROMETHEUS.into();
        let selector = regex(r"\b((?:kafka|millstream|process)_\w+)(?:\{([^}]*)\})?");
        for found in selector.captures_iter(&query.expression) {
            let Some(series) = self.0.get(&found[1]) else {
                complaints.push(format!("{}: no {}", query.at, &found[1]));
                continue;
            };
            known.extend(series.iter().flat_map(|it| it.keys()).map(String::as_str));
            let matchers = found.get(2).map_or("", |it| it.as_str());
            if !series.iter().any(|labels| matches(labels, matchers)) {
                complaints.push(format!("{}: nothing is {}", query.at, &found[0]));
            }
        }
        let grouped = found(
            r"\b(?:by|on|without|ignoring) \(([^)]*)\)",
            &query.expression,
        );
        let grouped = grouped.iter().flat_map(|labels| labels.split(", "));
        let named = grouped.chain(query.shown.iter().map(String::as_str));
        let strange = named.filter(|label| !known.contains(label));
        complaints.extend(strange.map(|label| format!("{}: no label {label}", query.at)));
        complaints
    }
}

/// Whether a series has all these labels, with the values that are asked for; those of the dashboard's
/// variables are any.
fn matches(labels: &Labels, matchers: &str) -> bool {
    let matcher = regex(r#"(\w+)(=~|!~|!=|=)"([^"]*)""#);
    matcher.captures_iter(matchers).all(|found| {
        let (name, how, wanted) = (&found[1], &found[2], &found[3]);
        if OF_PROMETHEUS.contains(&name) {
            return true;
        }
        let Some(value) = labels.get(name) else {
            return false;
        };
        let is_like = || regex(&format!("^(?:{wanted})$")).is_match(value);
        match how {
            _ if wanted.starts_with('$') => true,
            "=" => value == wanted,
            "!=" => value != wanted,
            "=~" => is_like(),
            _ => !is_like(),
        }
    })
}

/// Every query of the dashboard's panels and variables.
fn of_dashboard(text: &str) -> Vec<Query> {
    let dashboard: Value = serde_json::from_str(text).expect("JSON");
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().into_iter().flatten() {
            queries.push(Query {
                at: panel["title"].to_string(),
                expression: target["expr"].as_str().expect("a query").to_owned(),
                shown: found(r"\{\{(\w+)\}\}", target["legendFormat"].as_str().unwrap()),
            });
        }
    }
    let values = regex(r"^label_values\((.*), (\w+)\)$");
    for variable in dashboard["templating"]["list"].as_array().unwrap() {
        let Some(query) = variable["query"]["query"].as_str() else {
            continue;
        };
        let found = values.captures(query).expect("values of a label");
        queries.push(Query {
            at: variable["name"].to_string(),
            expression: found[1].to_owned(),
            shown: [found[2].to_owned()].into(),
        });
    }
    queries
}

fn of_alerts(text: &str) -> Vec<Query> {
    let alerts = text.split("- alert: ").skip(1);
    let expression = regex(r"(?m)^ *expr: (.*)$");
    let alerts = alerts.map(|alert| Query {
        at: alert.lines().next().expect("a name").to_owned(),
        expression: expression.captures(alert).expect("a query")[1].to_owned(),
        shown: found(r"\$labels\.(\w+)", alert),
    });
    alerts.collect()
}

/// A broker that has something to tell of everything.
fn busy(directory: &Directory) -> Broker {
    let broker = Broker::start(directory, &["num.shards=2"]);
    let settings = [("retention.bytes", "1000000"), ("retention.ms", "3600000")];
    let topic = broker.topic_with("watched", 1, &settings);
    let mut client = broker.client();
    client.append(&topic, 0, batch(&["a", "b"]));
    let consume = ["consume", "watched", "-g", "readers", "-e"];
    run_at(&broker, &consume, b"").ok();
    client.append(&topic, 0, large(1_000));
    // One that fills the disk, some day: a forecast takes ten minutes of records.
    let endless = broker.topic_with("endless", 1, &[("retention.ms", "-1")]);
    client.append(&endless, 0, batch_at(Codec::None, &[now_ms() - 600_000]));
    for _ in 0..10 {
        client.append(&endless, 0, large(1_000_000));
    }
    let mut broken = batch(&["a"]);
    *broken.last_mut().expect("bytes") ^= 1;
    let request = produce_request(1, &topic, vec![(0, broken)]);
    let _: ProduceResponse<'_> = client.call(PRODUCE, &request);
    // The series of stalls begin with the first one.
    broker.pause();
    client.send(PRODUCE, &request);
    std::thread::sleep(Duration::from_millis(100));
    broker.resume();
    let has_stalls = || {
        Served::by(&broker)
            .0
            .contains_key("millstream_stall_seconds_total")
    };
    until(has_stalls, |is_served| *is_served);
    broker
}

#[test]
fn dashboard_and_alerts_name_only_what_is_served() {
    let directory = Directory::new();
    let mut served = Served::by(&busy(&directory));
    // Some metrics exist only in a quorum.
    for (name, series) in Served::by(Voters::three().node(1)).0 {
        served.0.entry(name).or_insert(series);
    }
    // Others only with tiered storage.
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let tiering = Broker::start(&directory, &bucket.settings());
    archived(&tiering, "archived", 1);
    for (name, series) in Served::by(&tiering).0 {
        served.0.entry(name).or_insert(series);
    }
    // And with a mirror.
    let (_source, copy) = crate::mirrors::mirrored(&["a"]);
    for (name, series) in Served::by(copy.broker()).0 {
        served.0.entry(name).or_insert(series);
    }
    // And with a certificate.
    let directory = Directory::new();
    let store = directory.path().join("node.pem");
    certificates::issue(&store, -DAY..DAY);
    for (name, series) in Served::by(&certificates::start(&directory, &store)).0 {
        served.0.entry(name).or_insert(series);
    }
    let dashboard = of_dashboard(include_str!("../../docs/monitoring/dashboard.json"));
    let alerts = of_alerts(include_str!("../../docs/monitoring/alerts.yaml"));
    assert!(dashboard.len() > 20 && alerts.len() >= 5, "they were read");
    let queries = dashboard.iter().chain(&alerts);
    let complaints: Vec<String> = queries.flat_map(|it| served.complaints(it)).collect();
    assert!(complaints.is_empty(), "{complaints:#?}");

    // The same eyes see what is wrong.
    for (expression, shown) in [
        ("rate(millstream_nothing[1m])", ""),
        ("millstream_shard_up{part=\"0\"}", ""),
        ("millstream_shard_up{shard=\"9\"}", ""),
        ("sum by (part) (millstream_shard_up)", ""),
        ("millstream_shard_up", "part"),
    ] {
        let shown = [shown.to_owned()].into_iter().filter(|it| !it.is_empty());
        let query = Query {
            at: "wrong".into(),
            expression: expression.into(),
            shown: shown.collect(),
        };
        assert_eq!(served.complaints(&query).len(), 1, "{query:?}");
    }
}
