//! `millstream cluster`: how its brokers and their replicas are.

use super::lag::{Lag, Lags};
use super::{maintenance, quorum};
use crate::client::{Client, Connect, Snapshot, required};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table, known, list, plural, seconds};
use millstream::types::NodeId;
use millstream::wire::DescribeClusterBroker;
use millstream_client::internal::{Degraded, MIN_ISR, ReplicaCounts, address, group_by_topic};
use millstream_doctor::internal::{degraded_document, degraded_state, eligible_leaders};
use serde_json::{Value, json};

/// The most degraded partitions of one topic that the table lists; JSON has all.
const LISTED_PER_TOPIC_MAX: usize = 5;

/// Shows the brokers, and the partitions that are not as they should be.
pub(super) fn run(connect: &Connect) -> Result<(), Failure> {
    let mut client = Client::new(connect);
    let response = client.cluster()?;
    let mut snapshot = client.snapshot()?;
    let lags = Lags::of(&mut client, &mut snapshot)?;
    load_degraded(&mut client, &mut snapshot)?;
    snapshot.load_new_replicas(&mut client);
    let controller = quorum::controller(&mut client, &response);
    // It takes DescribeConfigs on the cluster, which the rest of the overview does not.
    let has_marks = maintenance::load_marks(&mut client, &mut snapshot).is_ok();
    let counts = snapshot.replica_counts();
    let brokers = response.brokers.iter().map(|told| {
        let id = told.broker_id;
        let held = snapshot
            .partitions()
            .filter(|(_, it)| it.replicas.contains(&id));
        let held = held.map(|(topic, it)| lags.get(&(topic.part(it.index), NodeId(id))));
        Broker {
            told,
            is_controller: id == controller,
            is_silent: lags.silent.contains(&NodeId(id)),
            is_in_maintenance: has_marks.then(|| snapshot.in_maintenance().contains(&id)),
            counts: counts.get(&id).copied().unwrap_or_default(),
            lag: held.fold(Lag::NONE, Lag::and),
        }
    });
    let mut brokers: Vec<Broker<'_>> = brokers.collect();
    brokers.sort_by_key(|broker| broker.told.broker_id);
    let partitions = snapshot.partitions().count();
    let degraded: Vec<Degraded<'_>> = snapshot.degraded().collect();
    let count = |is: fn(&Degraded<'_>) -> bool| degraded.iter().filter(|it| is(it)).count();
    let offline = count(|it| it.partition.is_offline());
    let under_replicated = count(|it| it.partition.is_under_replicated());
    let under_min = count(|it| it.is_under_min_isr());
    let mut out = Out::new(connect.json);
    if out.json {
        out.document(&json!({
            "cluster_id": response.cluster_id,
            "controller": controller,
            "brokers": brokers.iter().map(Broker::document).collect::<Vec<_>>(),
            "partitions": partitions,
            "under_replicated": under_replicated,
            "under_min_in_sync": under_min,
            "offline": offline,
            "troubles": degraded.iter().map(|it| degraded_document(&snapshot, it)).collect::<Vec<_>>(),
        }))?;
        return out.flush();
    }
    out.line(format!(
        "cluster {}: controller {}, {partitions} {}, {under_replicated} under-replicated, {offline} offline",
        response.cluster_id,
        known(controller.into()),
        plural(partitions as u64, "partition"),
    ))?;
    let table = Table::of(&brokers)
        .column(">BROKER", |it| it.told.broker_id)
        .column("ADDRESS", |it| address(&it.told.host, it.told.port))
        .optional("RACK", |it| it.told.rack.as_ref())
        .column("STATE", Broker::states)
        .column(">LEADS", |it| it.counts.leaders)
        .column(">REPLICAS", |it| it.counts.replicas)
        .column(">OUT-OF-SYNC", |it| it.counts.out_of_sync)
        .optional(">LAG", |it| it.lag.records)
        .optional(">LAG-BYTES", |it| it.lag.bytes)
        .optional(">LAG-SECONDS", |it| it.lag.ms.map(seconds))
        .build();
    out.table(&table)?;
    if !degraded.is_empty() {
        out.line("")?;
        out.table(&degraded_table(&snapshot, degraded))?;
    }
    out.flush()
}

/// Applications' topics come first, and otherwise the worst. The last rows of a topic count those that are not listed.
fn degraded_table(snapshot: &Snapshot, mut degraded: Vec<Degraded<'_>>) -> Table {
    let mut table = Table::new(&[
        "TOPIC",
        ">PARTITION",
        ">LEADER",
        "REPLICAS",
        "IN-SYNC",
        "ELIGIBLE",
        "STATE",
    ]);
    degraded.sort_by_key(|it| it.availability() as u8);
    for group in group_by_topic(degraded, |it| it.topic) {
        let all = &group.partitions;
        let (listed, others) = all.split_at(all.len().min(LISTED_PER_TOPIC_MAX));
        for it in listed {
            let partition = it.partition;
            table.row([
                group.topic.clone(),
                partition.index.to_string(),
                (partition.leader).map_or("none".to_owned(), |it| it.to_string()),
                list(&partition.replicas),
                list(&partition.in_sync),
                list(&eligible_leaders(snapshot, it).unwrap_or_default()),
                degraded_state(it).to_owned(),
            ]);
        }
        for alike in others.chunk_by(|a, b| a.availability() == b.availability()) {
            let more = format!("{} more", alike.len());
            table.row(
                [
                    &*group.topic,
                    &more,
                    "",
                    "",
                    "",
                    "",
                    degraded_state(&alike[0]),
                ]
                .map(str::to_owned),
            );
        }
    }
    table
}

/// A broker with its replicas.
struct Broker<'a> {
    told: &'a DescribeClusterBroker<'a>,
    is_controller: bool,
    is_silent: bool,
    /// `None` if the cluster does not tell.
    is_in_maintenance: Option<bool>,
    counts: ReplicaCounts,
    lag: Lag,
}

impl Broker<'_> {
    fn states(&self) -> String {
        let states = [
            (self.told.is_fenced, "fenced"),
            (self.is_silent, "silent"),
            (self.is_in_maintenance == Some(true), "maintenance"),
            (self.is_controller, "controller"),
        ];
        let states = states.iter().filter(|(is, _)| *is).map(|(_, name)| *name);
        list(&states.collect::<Vec<_>>())
    }

    fn document(&self) -> Value {
        json!({
            "id": self.told.broker_id,
            "host": self.told.host,
            "port": self.told.port,
            "rack": self.told.rack,
            "fenced": self.told.is_fenced,
            "silent": self.is_silent,
            "maintenance": self.is_in_maintenance,
            "leads": self.counts.leaders,
            "replicas": self.counts.replicas,
            "out_of_sync": self.counts.out_of_sync,
            "lag": self.lag.records,
            "lag_bytes": self.lag.bytes,
            "lag_seconds": self.lag.seconds(),
        })
    }
}

/// Loads the min ISR and the eligible leaders of the degraded partitions.
pub(super) fn load_degraded(client: &mut Client, snapshot: &mut Snapshot) -> Result<(), Failure> {
    let names = snapshot.degraded_topics();
    if names.is_empty() {
        return Ok(());
    }
    client.load_topic_config(snapshot, &names, MIN_ISR)?;
    if let Some(name) = names
        .iter()
        .find(|name| snapshot.topic_config(name, MIN_ISR).is_none())
    {
        warn(format_args!(
            "cannot read {MIN_ISR} of '{name}', which needs DescribeConfigs: more partitions than shown may reject writes"
        ));
    }
    required(
        snapshot.load_eligible_leaders(client, &names),
        "the eligible leaders",
    )
    .map(drop)
}
