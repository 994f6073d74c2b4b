//! On generated states of a cluster, the metrics, `cluster health`, `doctor` and the console agree with a model.

use crate::broker::Broker;
use crate::lag::{console, document};
use crate::members::until;
use crate::metrics::metric;
use crate::tiers_command::run;
use crate::voters::Voters;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::thread::scope;

const NODES: [usize; 3] = [1, 2, 3];

/// The documented names of each state, in `doctor`, `cluster health` and the console. The partitions' states come first.
const NAMES: [[&str; 3]; 7] = [
    ["offline_partitions", "offline", "offline"],
    ["under_min_isr", "under_min_in_sync", "below_min_isr"],
    ["under_replicated"; 3],
    ["no_active_controller", "controller", "no_active_controller"],
    ["quorum"; 3],
    ["brokers_down"; 3],
    ["maintenance"; 3],
];
const DOCTOR: usize = 0;
const HEALTH: usize = 1;
const CONSOLE: usize = 2;

/// For each kind of finding, its number of partitions or its nodes.
type Findings = BTreeMap<String, Vec<usize>>;

/// A topic of one partition.
#[derive(Debug)]
struct Topic {
    name: String,
    replicas: Vec<usize>,
    min_isr: usize,
}

/// Three nodes that are both brokers and voters.
#[derive(Debug, Default)]
struct Model {
    topics: Vec<Topic>,
    /// In the order of their ends. The second takes the quorum's majority with it, so it is never fenced.
    down: Vec<usize>,
    in_maintenance: Vec<usize>,
}

impl Model {
    fn generate(random: &mut fastrand::Rng) -> Model {
        let topics = (0..12).map(|number| {
            let mut replicas = NODES.to_vec();
            random.shuffle(&mut replicas);
            replicas.truncate(random.usize(1..=3));
            Topic {
                name: format!("t{number}"),
                replicas,
                min_isr: random.usize(1..=3),
            }
        });
        Model {
            topics: topics.collect(),
            ..Model::default()
        }
    }

    fn has_controller(&self) -> bool {
        self.down.len() < 2
    }

    /// The topics that are offline, below their min ISR, and otherwise under-replicated.
    fn degraded(&self) -> [BTreeSet<String>; 3] {
        let mut degraded: [BTreeSet<String>; 3] = Default::default();
        let is_fenced = |id| self.down.first() == Some(id);
        for topic in self
            .topics
            .iter()
            .filter(|it| it.replicas.iter().any(is_fenced))
        {
            let state = match topic.replicas.len() - 1 {
                0 => 0,
                in_sync if in_sync < topic.min_isr => 1,
                _ => 2,
            };
            degraded[state].insert(topic.name.clone());
        }
        degraded
    }

    fn findings(&self, tool: usize) -> Findings {
        let some = |nodes: &[usize]| {
            (!nodes.is_empty()).then(|| Vec::from_iter(BTreeSet::from_iter(nodes.iter().copied())))
        };
        let partitions = self
            .degraded()
            .map(|it| (!it.is_empty()).then(|| vec![it.len()]));
        let nodes = [
            (!self.has_controller()).then(Vec::new),
            some(&self.down).filter(|_| self.has_controller()),
            some(&self.down),
            some(&self.in_maintenance).filter(|_| tool != DOCTOR),
        ];
        let states = NAMES.iter().zip(partitions.into_iter().chain(nodes));
        states
            .filter_map(|(names, it)| Some((names[tool].to_owned(), it?)))
            .collect()
    }
}

fn rows(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// The numbers are those in the member `sentence`, before any colon.
fn findings<'a>(said: impl Iterator<Item = &'a Value>, sentence: &str) -> Findings {
    let findings = said.map(|it| {
        let sentence = text(&it[sentence]);
        let words = sentence.split(':').next().unwrap().split([' ', ',']);
        (
            text(&it["kind"]),
            words.filter_map(|word| word.parse().ok()).collect(),
        )
    });
    findings.collect()
}

fn assert_health_agrees(model: &Model, broker: &Broker) {
    let expected = (
        model.findings(HEALTH),
        model.degraded(),
        Some(model.down.is_empty()),
    );
    let said = || {
        let health = document(broker, "cluster health --json");
        let notes = rows(&health["notes"]).filter(|it| it["kind"] != "leaders");
        let degraded = [0, 1, 2].map(|state| {
            let reasons = rows(&health["reasons"]).filter(|it| it["kind"] == NAMES[state][HEALTH]);
            BTreeSet::from_iter(
                reasons
                    .flat_map(|it| rows(&it["partitions"]))
                    .map(|it| text(&it["topic"])),
            )
        });
        let findings = findings(rows(&health["reasons"]).chain(notes), "message");
        (findings, degraded, health["healthy"].as_bool())
    };
    until(said, |said| *said == expected);
}

fn assert_doctor_agrees(model: &Model, broker: &Broker) {
    let said = || {
        let report = document(broker, "doctor -i 1 --json");
        findings(
            rows(&report["findings"]).filter(|it| it["check"] == "unavailable_replicas"),
            "problem",
        )
    };
    until(said, |said| *said == model.findings(DOCTOR));
}

/// Compares the banners, the table of unhealthy partitions, and the tiles.
fn assert_console_agrees(model: &Model, broker: &Broker) {
    let tiles = model.degraded().map(|it| json!(it.len()));
    let expected = (model.findings(CONSOLE), model.degraded(), tiles);
    let said = || {
        let [quorum, cluster] = ["quorum", "cluster"].map(|name| console(broker, name, &json!({})));
        let columns = [0, 1, 2].map(|state| NAMES[state][CONSOLE]);
        let table = columns.map(|column| {
            let topics = rows(&cluster["health"]["topics"]).filter(|it| it[column] == 1);
            BTreeSet::from_iter(topics.map(|it| text(&it["topic"])))
        });
        let banners = rows(&quorum["findings"]).chain(rows(&cluster["findings"]));
        (
            findings(banners, "problem"),
            table,
            columns.map(|column| cluster["health"][column].clone()),
        )
    };
    until(said, |said| *said == expected);
}

/// As in Kafka, the metric of under-replicated partitions includes those below their min ISR.
fn assert_metrics_agree(model: &Model, running: &[&Broker]) {
    let [offline, under_min_isr, under_replicated] = model.degraded().map(|it| it.len());
    let sum = |brokers: &[&Broker], name: &str| {
        brokers
            .iter()
            .map(|it| metric(it, name) as usize)
            .sum::<usize>()
    };
    let active = || {
        let is_active = |it: &&Broker| {
            metric(it, "kafka_controller_kafkacontroller_activecontrollercount") == 1
        };
        Vec::from_iter(running.iter().copied().filter(is_active))
    };
    until(
        || active().len(),
        |count| *count == usize::from(model.has_controller()),
    );
    // Without a controller, the partitions of the second dead node have no leader that would count them.
    if model.has_controller() {
        let said = || {
            [
                sum(
                    &active(),
                    "kafka_controller_kafkacontroller_fencedbrokercount",
                ),
                sum(
                    &active(),
                    "kafka_controller_kafkacontroller_offlinepartitionscount",
                ),
                sum(
                    running,
                    "kafka_server_replicamanager_underminisrpartitioncount",
                ),
                sum(
                    running,
                    "kafka_server_replicamanager_underreplicatedpartitions",
                ),
            ]
        };
        until(said, |said| {
            *said
                == [
                    model.down.len(),
                    offline,
                    under_min_isr,
                    under_min_isr + under_replicated,
                ]
        });
    }
}

/// The tools run at the same time, because each waits seconds for a voter that is down.
fn assert_all_agree(model: &Model, voters: &Voters) {
    println!("{model:?}");
    let running = NODES.into_iter().filter(|id| !model.down.contains(id));
    let running = Vec::from_iter(running.map(|id| voters.node(id)));
    assert_metrics_agree(model, &running);
    scope(|scope| {
        let checks: [fn(&Model, &Broker); 3] = [
            assert_health_agrees,
            assert_doctor_agrees,
            assert_console_agrees,
        ];
        for (check, broker) in checks.into_iter().zip(running.iter().cycle()) {
            scope.spawn(move || check(model, broker));
        }
    });
}

/// Returns the kinds of finding that have occurred.
fn walk(seed: u64) -> BTreeSet<String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut model = Model::generate(&mut random);
    let mut voters = Voters::new(3);
    voters.start(&NODES);
    run(voters.node(1), "cluster health --wait 60s").ok();
    for Topic {
        name,
        replicas,
        min_isr,
    } in &model.topics
    {
        let replicas = Vec::from_iter(replicas.iter().map(usize::to_string)).join(":");
        let create = format!(
            "topics create {name} --replica-assignment {replicas} -c min.insync.replicas={min_isr}"
        );
        run(voters.node(1), &create).ok();
    }
    assert_all_agree(&model, &voters);

    let drained = random.usize(1..=3);
    run(
        voters.node(1),
        &format!("cluster maintenance enable {drained}"),
    )
    .ok();
    model.in_maintenance.push(drained);
    assert_all_agree(&model, &voters);

    let mut order = NODES;
    random.shuffle(&mut order);
    let mut kinds = BTreeSet::new();
    for id in [order[0], order[1]] {
        match model.down.is_empty() && seed.is_multiple_of(2) {
            true => voters.take(id).stop(),
            false => voters.take(id).kill(),
        }
        model.down.push(id);
        assert_all_agree(&model, &voters);
        kinds.extend(model.findings(HEALTH).into_keys());
    }

    voters.start(&std::mem::take(&mut model.down));
    assert_all_agree(&model, &voters);
    kinds
}

#[test]
fn every_tool_has_the_findings_of_the_model() {
    let kinds = scope(|scope| {
        let walks = [0, 1].map(|seed| scope.spawn(move || walk(seed)));
        BTreeSet::from_iter(walks.into_iter().flat_map(|it| it.join().unwrap()))
    });
    assert_eq!(
        kinds,
        BTreeSet::from(NAMES.map(|names| names[HEALTH].to_owned()))
    );
}

#[test]
fn every_broker_names_the_same_controller() {
    let mut voters = Voters::new(3).steady();
    voters.start(&NODES);
    let leader = voters.leader(1);
    for id in NODES {
        let described = document(voters.node(id), "cluster describe --json");
        assert_eq!(described["controller"], leader, "at broker {id}");
    }
}
