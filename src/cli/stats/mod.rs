//! `millstream stats`: what a broker does at the moment. It asks the broker's `/stats` again and again
//! and shows what came in between: rates, and quantiles of the times of each API and stage.

pub(crate) mod history;
mod slow;
mod view;

pub(crate) use view::{size, times_since};

use super::client::{Client, Connect, To, resource};
use super::failure::Failure;
use super::output::Out;
use clap::Args;
use hdrhistogram::serialization::V2DeflateSerializer;
use millstream::config::Address;
use millstream::console::histograms::HistogramLog;
use millstream::console::stats::Stats as Figures;
use millstream::sys::clock;
use millstream::types::NodeId;
use millstream_cli_core::page;
use millstream_client::internal::Cluster;
use serde_json::Value;
use std::fs::File;
use std::io::{IsTerminal, LineWriter};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Shows a broker's live throughput and latency, or the brokers' last hour and their stalls.
#[derive(Args)]
#[command(after_help = "Times are in milliseconds. The stages:\n\
    \x20 queue        from a request's arrival to its handler\n\
    \x20 crc          validating one partition's batches (one in 32 is timed)\n\
    \x20 append       one write to a partition's log\n\
    \x20 acknowledge  from queuing a batch to committing it\n\
    \x20 fetch_wait   how long a fetch waits for records\n\
    \x20 send         from a response being ready to its last byte in the socket\n\
    \x20 throttle     how long clients over their quota are throttled\n\n\
    UNSYNCED is what a power failure could lose now: acknowledged records that no\n\
    fdatasync has covered. A topic's flush.messages and flush.ms limit it.")]
pub(super) struct Stats {
    #[command(flatten)]
    connect: Connect,

    /// The broker's metrics address; by default its millstream.metrics.listener, which is reachable only from the
    /// broker's machine unless it is changed.
    #[arg(long, value_name = "HOST:PORT", value_parser = metrics_address)]
    at: Option<Address>,

    /// The broker id; by default the bootstrap server, or all brokers for --history, --stalls and --trace.
    #[arg(long, value_name = "ID", conflicts_with = "at")]
    node: Option<i32>,

    /// Seconds between samples.
    #[arg(short, long, default_value = "1", value_name = "SECONDS", value_parser = interval)]
    interval: Duration,

    /// Exit after COUNT samples; by default, run until interrupted.
    #[arg(short = 'n', long, value_name = "COUNT")]
    count: Option<u64>,

    /// The number of topics to show, busiest first; JSON includes all.
    #[arg(long, default_value = "10", value_name = "COUNT")]
    topics: usize,

    /// Also write the latencies to this file as an HdrHistogram log, in nanoseconds, with one line per sample and tag.
    /// Tags are named like the rows.
    #[arg(long, value_name = "FILE")]
    hdr: Option<PathBuf>,

    /// Print the ten slowest requests of each of the last 15 minutes, and exit. TOTAL leaves out WAIT, the time for
    /// which a fetch waits for records or a join for its group. Needs Describe on the cluster.
    #[arg(long, conflicts_with_all = ["at", "interval", "count", "topics", "hdr"])]
    slow: bool,

    #[command(flatten)]
    past: history::Past,
}

/// Whose figures are wanted.
pub(crate) struct Wanted {
    address: Address,
    access: page::Access,
    /// The cluster's id and the broker's, where they are known.
    identity: Option<(String, i32)>,
}

impl Stats {
    pub(super) fn run(self) -> Result<(), Failure> {
        if self.slow {
            return slow::run(&self.connect, self.node);
        }
        if self.past.is_wanted() {
            return self.past.run(&self.connect, self.node);
        }
        self.connect.expect_metrics();
        let wanted = match &self.at {
            Some(address) => Wanted::at(address, &self.connect)?,
            None => find(&mut Client::new(&self.connect), self.node.map(NodeId))?,
        };
        let (mut before, _) = self.look(&wanted)?;
        let mut serializer = V2DeflateSerializer::new();
        let mut file = self.hdr.as_deref().map(create).transpose()?;
        let mut log = match &mut file {
            Some(file) => {
                let about = format!("Millstream, node {} of {}", before.node, before.cluster_id);
                let start = clock().wall;
                Some(HistogramLog::begin(file, &mut serializer, start, &about)?)
            }
            None => None,
        };
        let mut out = Out::new(self.connect.json);
        let clears = !out.json && std::io::stdout().is_terminal();
        let mut looks = 0;
        while self.count.is_none_or(|count| looks < count) {
            std::thread::sleep(self.interval);
            let (now, active_shards) = self.look(&wanted)?;
            let mut change = view::Change::between(&before, &now);
            change.active_shards = active_shards;
            if let Some(log) = &mut log {
                change.log(log)?;
            }
            if out.json {
                out.object(&change.json())?;
            } else {
                if clears {
                    // To the upper left corner, and nothing below it.
                    out.bytes(b"\x1b[H\x1b[J")?;
                } else if looks > 0 {
                    out.line("")?;
                }
                change.show(&mut out, &wanted.address, self.topics)?;
            }
            out.flush()?;
            before = now;
            looks += 1;
        }
        Ok(())
    }

    /// Also returns the number of active shards and of its changes, which an older broker does not report.
    fn look(&self, wanted: &Wanted) -> Result<(Figures, Option<(u64, u64)>), Failure> {
        let document = wanted.page("/stats", self.connect.timeout())?;
        let figures = Figures::read(&document).ok_or_else(|| wanted.is_other())?;
        let [count, changes] =
            ["active_shards", "active_shards_changes"].map(|it| document[it].as_u64());
        Ok((figures, count.zip(changes)))
    }
}

/// Asks the cluster which brokers there are, and one of them, by default the bootstrap server, where
/// it answers for its metrics.
///
/// # Errors
/// When there is no such broker, it is no Millstream, or it does not answer for them.
pub(crate) fn find(client: &mut Client, node: Option<NodeId>) -> Result<Wanted, Failure> {
    let cluster = client.cluster()?;
    let brokers = &cluster.brokers;
    let node = match (node, brokers.as_slice()) {
        (Some(node), _) => node.0,
        (None, [only]) => only.broker_id,
        (None, _) => connected_broker(client, &cluster)?,
    };
    let broker = brokers.iter().find(|broker| broker.broker_id == node);
    let broker = broker.ok_or_else(|| {
        Failure::new("there is no such broker").advise("`millstream cluster describe` lists them")
    })?;
    const NAME: &str = "millstream.metrics.listener";
    let (to, keys) = (To::Node(NodeId(node)), [NAME, page::SSL_ENABLE]);
    let mut described = client.config_values(to, resource::BROKER, &[node.to_string()], &keys)?;
    let (_, values) = described.pop().unwrap_or_default();
    let value = |name: &str| values.value.get(name).map(String::as_str);
    let Some(listener) = value(NAME) else {
        return Err(Failure::new(format!("broker {node} is not a Millstream"))
            .advise("Kafka's own tools read its JMX"));
    };
    let mut address = Address::parse(listener).ok_or_else(|| {
        Failure::new(format!("broker {node} does not answer for its metrics"))
            .advise(format!("set {NAME} to host:port and start it again"))
    })?;
    if matches!(address.host.as_str(), "" | "0.0.0.0" | "::") {
        address.host = broker.host.to_string();
    }
    Ok(Wanted {
        address,
        access: page::Access::new(
            client.options(),
            value(page::SSL_ENABLE) == Some("true"),
            &broker.host,
        )?,
        identity: Some((cluster.cluster_id.to_string(), node)),
    })
}

/// The id of the broker that the client is connected to. Its address need not be the advertised one, but a broker
/// describes only its own configuration.
fn connected_broker(client: &mut Client, cluster: &Cluster) -> Result<i32, Failure> {
    let ids = cluster.brokers.iter().map(|it| it.broker_id.to_string());
    let ids: Vec<String> = ids.collect();
    let described = client.config_values(To::Any, resource::BROKER, &ids, &["node.id"])?;
    let own = described.iter().find(|(_, result)| result.code.is_none());
    own.and_then(|(id, _)| id.parse().ok()).ok_or_else(|| {
        Failure::new("the bootstrap server does not report its id")
            .advise("name a broker with --node")
    })
}

impl Wanted {
    /// The broker that answers there, whichever it is.
    pub(crate) fn at(address: &Address, connect: &Connect) -> Result<Wanted, Failure> {
        let connect = &connect.without_current_profile();
        let access = page::Access::new(connect, false, &address.host)?;
        connect.report_ignored();
        Ok(Wanted {
            address: address.clone(),
            access,
            identity: None,
        })
    }

    /// Fetches a page of JSON, of the broker that is meant and no other.
    pub(crate) fn page(&self, path: &str, timeout: Duration) -> Result<Value, Failure> {
        let address = &self.address;
        let document = page::get(address, &self.access, path, timeout)
            .map_err(|failure| self.explain(failure))?;
        let cluster_id = document["cluster_id"].as_str();
        let node = document["node"].as_i64();
        let (Some(found_cluster), Some(found_node)) = (cluster_id, node) else {
            return Err(self.is_other());
        };
        match &self.identity {
            Some((cluster, node))
                if (found_cluster, found_node) != (cluster.as_str(), i64::from(*node)) =>
            {
                let found = format!("node {found_node} of cluster {found_cluster}");
                Err(
                    Failure::new(format!("{found} answers at {address}")).advise(
                        "give each broker of a machine a millstream.metrics.listener of its own, \
                         at an address that this machine reaches, or say where with --at",
                    ),
                )
            }
            _ => Ok(document),
        }
    }

    /// A loopback address that a broker reported leads to this machine, which need not be the broker's.
    fn explain(&self, failure: Failure) -> Failure {
        let host = &self.address.host;
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        match &self.identity {
            Some((_, node)) if is_loopback && failure.is_connection() => failure.advise(format!(
                "broker {node} serves its metrics only on its own machine: run this command there, or set its \
                 millstream.metrics.listener to an address that this machine reaches"
            )),
            _ => failure,
        }
    }

    fn is_other(&self) -> Failure {
        let address = &self.address;
        Failure::new(format!(
            "what answers at {address} is no Millstream of this version"
        ))
    }
}

/// A file whose lines are there as soon as they are complete.
fn create(path: &Path) -> Result<LineWriter<File>, Failure> {
    match File::create(path) {
        Ok(file) => Ok(LineWriter::new(file)),
        Err(error) => Err(Failure::new(format!("{}: {error}", path.display()))),
    }
}

/// Where a broker answers for its metrics.
pub(crate) fn metrics_address(text: &str) -> Result<Address, String> {
    Address::parse(text)
        .filter(|address| address.port > 0 && !address.host.is_empty())
        .ok_or_else(|| "not of the form host:port".into())
}

fn interval(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number")?;
    match (0.1..=3600.0).contains(&seconds) {
        true => Ok(Duration::from_secs_f64(seconds)),
        false => Err("from 0.1 to 3600".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_host_and_a_port() {
        let read = |text| metrics_address(text).map(|address| address.to_string());
        assert_eq!(read("a:1").as_deref(), Ok("a:1"));
        assert_eq!(read("[::1]:9644").as_deref(), Ok("[::1]:9644"));
        for bad in ["", "a", ":1", "a:0", "a:x", "::1:9"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_interval_is_neither_nothing_nor_for_ever() {
        assert_eq!(interval("0.5"), Ok(Duration::from_millis(500)));
        for bad in ["0", "-1", "nan", "1e9", "x"] {
            assert!(interval(bad).is_err(), "{bad}");
        }
    }
}
