//! Serves the requests that arrive over Kafka connections with the routes of the registry's listener.

use super::Host;
use crate::mail::{Answer, RegistryCall, RegistryReply};
use crate::security::Principal;
use crate::server::http::Peer;
use crate::types::ReturnTo;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tower_service::Service;

/// Bytes of the calls of one kind that have not been answered, and what each counts for beside its body.
const CALLS_BYTES_MAX: usize = 32 << 20;
const CALL_BYTES: usize = 128 << 10;
/// On a small machine they get this fraction of the memory, but enough for the largest request.
const CALLS_PER_MEMORY: usize = 64;
const CALLS_BYTES_MIN: usize = 4 << 20;
/// A shard copies the response without a pause.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The extension of a request whose user has logged in on a Kafka connection.
#[derive(Clone)]
pub(super) struct LoggedIn(pub(super) Principal);

/// Called before the shards run.
pub(super) fn start(host: &Arc<Host>, routes: &Router, runtime: &Handle) {
    // Lookups by id have their own, because the other calls may all be waiting for the topic.
    let bytes = (host.memory_bytes / CALLS_PER_MEMORY).clamp(CALLS_BYTES_MIN, CALLS_BYTES_MAX);
    let budgets = [(); 2].map(|()| Arc::new(Semaphore::new(bytes)));
    let shards = host.shards.get().expect("they are attached first");
    for shard in shards.ids() {
        let (host, routes) = (host.clone(), routes.clone());
        let (runtime, budgets) = (runtime.clone(), budgets.clone());
        let submit = move |from: ReturnTo, call: RegistryCall| {
            let bytes = u32::try_from(CALL_BYTES + call.body.len()).unwrap_or(u32::MAX);
            let busy =
                |_| RegistryReply::error(503, "The registry has too many requests; try again");
            let prefixes = ["/schemas/ids/", "/schemas/guids/"];
            let is_lookup = prefixes.iter().any(|it| call.target.starts_with(it));
            let permit = budgets[usize::from(is_lookup)]
                .clone()
                .try_acquire_many_owned(bytes)
                .map_err(busy)?;
            let (host, routes) = (host.clone(), routes.clone());
            runtime.spawn(async move {
                let reply = Box::new(serve(routes, call).await);
                let shards = host.shards.get().expect("they are attached first");
                shards.run(from.shard, move |_, _, out| {
                    out.answer(from, Answer::SchemaRegistry(reply));
                    drop(permit);
                });
            });
            Ok(())
        };
        shards.run(shard, move |worker, _, _| {
            worker.call_registry_with(Box::new(submit));
        });
    }
}

async fn serve(mut routes: Router, call: RegistryCall) -> RegistryReply {
    let request = Request::builder()
        .method(call.method.as_str())
        .uri(call.target)
        .header("confluent-accept-unknown-properties", "true")
        .extension(Peer(call.address.to_canonical()))
        .extension(LoggedIn(call.principal))
        .body(Body::from(call.body));
    let Ok(request) = request else {
        return RegistryReply::error(400, "The method or the path is malformed");
    };
    let Ok(response) = routes.call(request).await;
    let status = response.status().as_u16();
    match to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await {
        Ok(body) => RegistryReply {
            status,
            body: body.into(),
        },
        Err(_) => RegistryReply::error(
            413,
            "The response is too large for a Kafka connection; use the registry's own listener",
        ),
    }
}
