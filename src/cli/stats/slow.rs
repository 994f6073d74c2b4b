//! `millstream stats --slow`: the slowest requests of each minute. They name clients, so they come over the Kafka
//! connection and not from the metrics port.

use super::history::milliseconds as ms;
use crate::client::Connect;
use crate::failure::Failure;
use crate::output::{Out, Table};
use crate::time;
use millstream::types::Timestamp;
use millstream_client::diagnostics::Sections;
use serde_json::json;

pub(super) fn run(connect: &Connect, node: Option<i32>) -> Result<(), Failure> {
    let mut admin = connect.admin()?;
    let cluster = admin.cluster()?;
    if let Some(node) = node.filter(|node| !cluster.brokers.contains_key(node)) {
        return Err(Failure::new(format!("there is no broker {node}"))
            .advise("`millstream cluster describe` lists them"));
    }
    let Some(diagnostics) = admin.diagnostics(node, Sections::SLOW_REQUESTS, None)? else {
        return Err(Failure::new("the broker does not report slow requests")
            .advise("it is Apache Kafka, or an older Millstream"));
    };
    let requests = &diagnostics.slow_requests;
    let mut out = Out::new(connect.json);
    if out.json {
        out.document(&json!({
            "node": diagnostics.node,
            "cluster_id": diagnostics.cluster_id,
            "slow_requests": requests,
        }))?;
    } else if requests.is_empty() {
        let node = diagnostics.node;
        out.line(format!(
            "no request to broker {node} has been slow in the last 15 minutes"
        ))?;
    } else {
        let table = Table::of(requests)
            .column("TIME", |it| time::format(Timestamp(it.at_ms)))
            .column("REQUEST", |it| &it.api)
            .column(">TOTAL", |it| ms(it.total_us))
            .optional(">QUEUE", |it| it.queue_us.map(ms))
            .column(">PROCESS", |it| ms(it.process_us))
            .optional(">SEND", |it| it.send_us.map(ms))
            .column(">WAIT", |it| ms(it.wait_us))
            .optional("PARTITION", |it| {
                Some(format!("{}-{}", it.topic.as_ref()?, it.partition?))
            })
            .column("HOST", |it| &it.client_host)
            .column("CLIENT", |it| &it.client_id)
            .build();
        out.table(&table)?;
    }
    out.flush()
}
