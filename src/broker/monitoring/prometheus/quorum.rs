//! Metrics of the metadata quorum. A single controller reports itself as its leader.

use super::exposition::Text;
use super::{Scrape, Table};
use crate::metrics::table::metric_table;
use crate::types::NodeId;
use millstream_formats::internal::{QuorumCounters, QuorumFigures};

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// On every controller: always 1. The label holds the controller's role, such as `leader` or `follower`
    Controller {
        Gauge kafka_server_raft_metrics_current_state {state}
            "Its part in the quorum of the metadata log." => [(view(scrape)?.state, 1)];
    }
    /// On every controller: the id of the leader, the id that this controller voted for, and the epoch. An id of -1 means
    /// none. The last two metrics both report the committed end of the metadata log
    Controller {
        Gauge kafka_server_raft_metrics_current_leader
            "The metadata log's leader." => node_id(view(scrape)?.leader);
        Gauge kafka_server_raft_metrics_current_vote
            "Whom it has voted for." => node_id(view(scrape)?.vote);
        Gauge kafka_server_raft_metrics_current_epoch
            "Its epoch." => view(scrape)?.epoch.0;
        Gauge kafka_server_raft_metrics_high_watermark
            "What is committed of the metadata log." => view(scrape)?.high_watermark.0;
        Gauge kafka_server_raft_metrics_log_end_offset
            "The metadata log's end." => view(scrape)?.high_watermark.0;
    }
    /// The metadata records per second that this node commits as the quorum's leader, or receives as a follower. The
    /// third metric is the mean commit latency in milliseconds. All three cover the last minute. As in Kafka, the
    /// latency is NaN if nothing was committed
    Controller {
        Gauge kafka_server_raft_metrics_append_records_rate
            "Records per second that it has committed as the leader." => scrape.recent.quorum?.appended;
        Gauge kafka_server_raft_metrics_fetch_records_rate
            "Records per second from the leader." => scrape.recent.quorum?.fetched;
        Gauge kafka_server_raft_metrics_commit_latency_avg
            "Milliseconds from a proposal to its commit." => scrape.recent.quorum?.commit_ms.unwrap_or(f64::NAN);
    }
    /// In a quorum: how long the last election took, measured as the time during which this controller knew no leader. The
    /// second metric is the age that the last metadata record had when this controller applied it. Both are in milliseconds
    Controller {
        Gauge kafka_server_raft_metrics_election_latency_max
            "Milliseconds for which it last knew no leader." => member(scrape)?.election_us.map_or(f64::NAN, |us| us as f64 / 1e3);
        Gauge kafka_controller_kafkacontroller_lastappliedrecordlagms
            "Milliseconds from the last record's timestamp to its application here." => member(scrape)?.apply_lag_ms?;
    }
    /// In a quorum: the Raft messages that a controller has sent and received, and their bytes
    Controller {
        Counter kafka_server_raft_channel_metrics_request_total
            "Bundles of Raft messages sent." => member(scrape)?.counters.bundles_sent;
        Counter kafka_server_raft_channel_metrics_response_total
            "Bundles of Raft messages received." => member(scrape)?.counters.bundles_received;
        Counter kafka_server_raft_channel_metrics_outgoing_byte_total
            "Bytes of Raft messages sent." => member(scrape)?.counters.bytes_sent;
        Counter kafka_server_raft_channel_metrics_incoming_byte_total
            "Bytes of Raft messages received." => member(scrape)?.counters.bytes_received;
    }
};

fn member(scrape: &Scrape) -> Option<QuorumFigures> {
    scrape.said.iter().find_map(|said| said.report.quorum)
}

fn view(scrape: &Scrape) -> Option<QuorumFigures> {
    member(scrape).or_else(|| {
        let cluster = scrape.reports().find_map(|report| report.cluster)?;
        let node = Some(NodeId(scrape.watched.node));
        Some(QuorumFigures {
            state: "leader",
            leader: node,
            vote: node,
            epoch: cluster.epoch,
            high_watermark: cluster.log_end,
            election_us: None,
            apply_lag_ms: None,
            counters: QuorumCounters::default(),
        })
    })
}

fn node_id(node: Option<NodeId>) -> i32 {
    node.map_or(-1, |node| node.0)
}
