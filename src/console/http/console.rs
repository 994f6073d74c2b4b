//! `POST /console/api/CALL`: decides who the caller is, and runs the call on a low-priority thread.

use super::{Server, assets, origin};
use crate::access::{Access, Credentials};
use crate::api::{self, Context, Failure, Kind, Output};
use crate::limits::{BODY_BYTES_MAX, LOGIN_BYTES_MAX};
use crate::settings::Gate;
use crate::viewer::Viewer;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use millstream::server::http::{Peer, acquire, respond, run_blocking};
use millstream_auth::internal::lock;
use millstream_auth::sasl::Mechanism;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

pub async fn call(State(server): State<Arc<Server>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let response = dispatch(&server, &head, body)
        .await
        .unwrap_or_else(|failure| {
            let document = document(&json!({ "error": failure.message }));
            (failure.status, document).into_response()
        });
    assets::secured(response)
}

async fn dispatch(server: &Arc<Server>, head: &Parts, body: Body) -> Result<Response, Failure> {
    let Peer(peer) = *head.extensions.get().expect("the connection sets it");
    let access = &server.access;
    origin::check(&head.headers, &access.settings.hosts).map_err(Failure::forbidden)?;
    if let Gate::Closed(reason) = &access.settings.gate {
        return Err(Failure::forbidden(reason));
    }
    if !server.listener.wait_for_node().await {
        let message = "The broker is starting, or waiting for its controller.";
        return Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, message));
    }
    let mechanisms = match &access.settings.gate {
        Gate::Sasl(sasl) => sasl.mechanisms().map_err(Failure::forbidden)?,
        Gate::Token(_) | Gate::Password(_) | Gate::Closed(_) => Vec::new(),
    };
    let token = head.headers[origin::SESSION_HEADER].to_str();
    let token = token.unwrap_or_default();
    let viewer = match &access.settings.gate {
        Gate::Token(own) if own.accepts(token) => Some(access.anonymous(server.running())?),
        _ => access.resume(token),
    };
    match head.uri.path().rsplit('/').next().unwrap_or_default() {
        "session" => Ok(document(&describe_session(
            access,
            &mechanisms,
            viewer.as_deref(),
        ))),
        "login" => log_in(server, peer, read(body, LOGIN_BYTES_MAX).await?).await,
        "logout" => {
            access.log_out(token);
            Ok(document(&json!({})))
        }
        name => {
            let missing = || Failure::new(StatusCode::UNAUTHORIZED, "Log in to continue.");
            run(server, viewer.ok_or_else(missing)?, peer, name, body).await
        }
    }
}

fn describe_session(access: &Access, mechanisms: &[Mechanism], viewer: Option<&Viewer>) -> Value {
    let settings = &access.settings;
    let login = match &settings.gate {
        Gate::Sasl(_) => "user",
        Gate::Password(_) => "password",
        Gate::Token(_) | Gate::Closed(_) => "token",
    };
    json!({
        "login": login,
        "mechanisms": mechanisms.iter().map(|mechanism| mechanism.name()).collect::<Vec<_>>(),
        "viewer": viewer.map(|viewer| json!({
            "user": viewer.user,
            "node": settings.node,
            "writable": settings.is_writable,
            "may_grant": settings.is_writable && access.may_grant(),
        })),
    })
}

async fn log_in(server: &Arc<Server>, peer: IpAddr, body: Bytes) -> Result<Response, Failure> {
    let credentials: Credentials = api::parse(&body)?;
    let shared = server.clone();
    let login = run_blocking(server.low_priority.handle(), &server.logins, move || {
        let access = &shared.access;
        access.log_in(shared.running(), peer, &credentials)
    });
    Ok(document(&json!({ "token": login.await.0? })))
}

async fn run(
    server: &Arc<Server>,
    viewer: Arc<Viewer>,
    peer: IpAddr,
    name: &str,
    body: Body,
) -> Result<Response, Failure> {
    let (kind, handler) = api::find(name)?;
    if matches!(kind, Kind::Change | Kind::Grant) && !server.access.settings.is_writable {
        return Err(Failure::forbidden(
            "The console is read-only. Set millstream.console.mode=read-write to allow changes.",
        ));
    }
    let _body_permit = acquire(&server.bodies).await;
    let body = read(body, BODY_BYTES_MAX).await?;
    viewer.touch();
    if lock(&viewer.history).activate()
        && let Some(sampler) = server.sampler.get()
    {
        sampler.unpark();
    }
    let scan = match kind {
        Kind::Scan => Some(acquire(&server.scans).await),
        Kind::Read | Kind::Change | Kind::Grant => None,
    };
    let context = Context {
        server: server.clone(),
        viewer,
        peer,
    };
    let work = run_blocking(server.low_priority.handle(), &server.calls, move || {
        let _scan = scan;
        if kind == Kind::Grant {
            context.check_may_grant()?;
        }
        handler(&context, &body)
    });
    let (output, permit) = work.await;
    let Output { kind, body } = output?;
    Ok(respond(kind, body, permit))
}

async fn read(body: Body, bytes_max: usize) -> Result<Bytes, Failure> {
    to_bytes(body, bytes_max).await.map_err(|_| {
        let message = format!("The request is incomplete or larger than {bytes_max} bytes.");
        Failure::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    })
}

fn document(value: &Value) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (kind, value.to_string()).into_response()
}
