//! `millstream stats --slow`: the slowest requests of each minute. They name clients, so they come over the Kafka
//! connection and not from the metrics port.

use crate::client::Connect;
use crate::failure::Failure;
use crate::output::{Out, Table, or_none};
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
        let mut table = Table::new(&[
            "TIME",
            "REQUEST",
            ">TOTAL",
            ">QUEUE",
            ">PROCESS",
            ">SEND",
            ">WAIT",
            "PARTITION",
            "HOST",
            "CLIENT",
        ]);
        let ms = |us: u64| format!("{:.2}", us as f64 / 1e3);
        for request in requests {
            let partition = request.topic.as_ref().zip(request.partition);
            table.row([
                time::format(Timestamp(request.at_ms)),
                request.api.clone(),
                ms(request.total_us),
                or_none(request.queue_us.map(ms)),
                ms(request.process_us),
                or_none(request.send_us.map(ms)),
                ms(request.wait_us),
                or_none(partition.map(|(topic, index)| format!("{topic}-{index}"))),
                request.client_host.clone(),
                request.client_id.clone(),
            ]);
        }
        out.table(&table)?;
    }
    out.flush()
}
