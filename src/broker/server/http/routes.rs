//! The routes, the probes, and the pages for Prometheus and the command line.

use super::password::check_metrics_password;
use super::{CertifiedName, HEAD_TIMEOUT, Peer, Server};
use crate::monitoring::Audience;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

const ONLY_WITH_PASSWORD: &str = "With an authorizer, only /metrics, /stats and /histograms are served without a login. \
    Set millstream.metrics.password for the other pages.\n";

pub(super) fn router(server: Arc<Server>) -> Router {
    Router::new()
        .route("/live", get(async || "live\n"))
        .route("/ready", get(ready))
        .fallback(get(page))
        .with_state(server)
}

async fn ready(State(server): State<Arc<Server>>) -> Response {
    let (pool, probed) = (Handle::current(), server.clone());
    let readiness = run_blocking(&pool, &server.probes, move || {
        let node = probed.node.get();
        node.ok_or("the node is starting or waiting for its controller")?
            .readiness()
    });
    match readiness.await.0 {
        Ok(()) => "ready\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

/// Responds with the node's page at the request's path.
pub async fn page(State(server): State<Arc<Server>>, request: Request) -> Response {
    let (head, _) = request.into_parts();
    let path = head.uri.path_and_query().map_or("", |it| it.as_str());
    let path = path.to_owned();
    let peer = head.extensions.get::<Peer>();
    let peer = peer.map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.0);
    if !check_metrics_password(&server, peer, &head.headers).await {
        return challenge();
    }
    if !server.wait_for_node().await {
        return plain(StatusCode::SERVICE_UNAVAILABLE);
    }
    // The peer's address says nothing about who asks, because a proxy connects from loopback too.
    let is_authenticated =
        server.protection.login.is_some() || head.extensions.get::<CertifiedName>().is_some();
    let audience = match server.protection.has_authorizer && !is_authenticated {
        true => Audience::Stranger,
        false => Audience::Operator,
    };
    let (pool, scraped) = (Handle::current(), server.clone());
    let page = run_blocking(&pool, &server.scrapes, move || {
        scraped.node.get()?.page_for(audience, &path)
    });
    match page.await {
        (Some(page), permit) => respond(page.kind, page.body.into_bytes(), permit),
        (None, _) if audience == Audience::Stranger => {
            (StatusCode::FORBIDDEN, ONLY_WITH_PASSWORD).into_response()
        }
        (None, _) => plain(StatusCode::NOT_FOUND),
    }
}

impl Server {
    /// Whether the request has the metrics password, if one is set. Only the first header counts, so that a request is
    /// one guess.
    pub fn accepts_password(&self, headers: &HeaderMap) -> bool {
        let given = headers.get(header::AUTHORIZATION).map(HeaderValue::to_str);
        let login = self.protection.login.as_ref();
        login.is_none_or(|login| matches!(given, Some(Ok(value)) if login.accepts(value)))
    }

    /// The port opens before the shards run.
    pub async fn wait_for_node(&self) -> bool {
        let attached = async {
            while self.node.get().is_none() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(HEAD_TIMEOUT, attached).await.is_ok()
    }
}

/// Runs `work` in a pool once a permit is free. The work keeps the permit even if its request is abandoned.
pub async fn run_blocking<T: Send + 'static>(
    pool: &Handle,
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> (T, OwnedSemaphorePermit) {
    let permit = acquire(permits).await;
    let task = pool.spawn_blocking(move || (work(), permit));
    task.await.expect("a panic ends the process")
}

/// Waits for a permit.
pub async fn acquire(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let permit = permits.clone().acquire_owned().await;
    permit.expect("the semaphore is never closed")
}

/// A response that holds its permit until it is sent, so that slow readers cannot pile up large bodies.
pub fn respond(kind: &'static str, body: Vec<u8>, permit: OwnedSemaphorePermit) -> Response {
    struct Held {
        body: Vec<u8>,
        _permit: OwnedSemaphorePermit,
    }

    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            &self.body
        }
    }

    let body = Bytes::from_owner(Held {
        body,
        _permit: permit,
    });
    ([(header::CONTENT_TYPE, kind)], body).into_response()
}

/// Asks for the metrics password.
fn challenge() -> Response {
    let mut response = plain(StatusCode::UNAUTHORIZED);
    let basic = HeaderValue::from_static("Basic realm=\"Millstream\", charset=\"UTF-8\"");
    response
        .headers_mut()
        .insert(header::WWW_AUTHENTICATE, basic);
    response
}

/// A response that only names its status.
pub fn plain(status: StatusCode) -> Response {
    (status, format!("{status}\n")).into_response()
}
