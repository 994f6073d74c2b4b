//! `millstream doctor` with the viewer's credentials. It takes seconds, so it runs on its own thread while the page polls.

use super::{Context, Failure, Output, Result, parse};
use axum::http::StatusCode;
use millstream_auth::internal::lock;
use millstream_client::clock::wall_ms;
use millstream_doctor::{Check, Finding, Options, Report, Severity, Tool};
use serde::Deserialize;
use serde_json::{Value, json};

/// A viewer's current and last run.
#[derive(Default)]
pub struct Examination {
    is_running: bool,
    /// With the time at which it ended.
    last: Option<(i64, millstream_client::Result<Report>)>,
}

#[derive(Deserialize)]
struct Request {
    /// Starts a run unless one is in progress.
    start: bool,
}

pub fn examine(context: &Context, body: &[u8]) -> Result<Output> {
    let Request { start } = parse(body)?;
    let mut examination = lock(&context.viewer.examination);
    if start && !examination.is_running {
        let busy = |message: String| Failure::new(StatusCode::SERVICE_UNAVAILABLE, message);
        let permit = context.server.examinations.clone().try_acquire_owned();
        let permit = permit
            .map_err(|_| busy("The doctor is busy for other users. Try again shortly.".into()))?;
        let viewer = context.viewer.clone();
        let run = move || {
            let client = &viewer.client;
            let local = Some((client.own_node(), client.own_admin()));
            let report =
                millstream_doctor::examine(&mut client.admin(), local, &Options::default());
            *lock(&viewer.examination) = Examination {
                is_running: false,
                last: Some((wall_ms(), report)),
            };
            drop(permit);
        };
        let thread = std::thread::Builder::new().name("console-doctor".into());
        thread.spawn(run).map_err(|error| busy(error.to_string()))?;
        examination.is_running = true;
    }
    let last = examination.last.as_ref();
    let document = json!({
        "running": examination.is_running,
        "at_ms": last.map(|(at_ms, _)| at_ms),
        "report": last.and_then(|(_, report)| report.as_ref().ok()),
        "failure": last.and_then(|(_, report)| Some(report.as_ref().err()?.to_string())),
        "checks": Check::ALL.iter().map(|check| json!([check, check.title()])).collect::<Value>(),
    });
    Ok(document.into())
}

/// Findings for the banners of another page, the worst first.
pub fn banners(mut findings: Vec<Finding>) -> Value {
    findings.sort_by_key(|it| it.severity);
    let banners = findings.iter().map(|it| {
        json!({
            "kind": it.kind_in(Tool::Console),
            "check": it.check,
            "severity": match it.severity {
                Severity::Critical => "critical",
                Severity::Degraded => "degraded",
                Severity::Warning => "warning",
                Severity::Note => "note",
            },
            "problem": it.problem,
            "fix": it.fix,
        })
    });
    banners.collect()
}
