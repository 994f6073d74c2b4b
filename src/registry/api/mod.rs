//! The routes of Confluent's REST API.

mod call;
mod documents;
mod schemas;
mod subjects;

pub use call::Call;

use crate::config::{Config, Mode};
use crate::decide::{Context, Plan};
use crate::failure::{Code, Failure, Result};
use crate::registry::{Registry, Visit};
use crate::schema::TypeName;
use crate::state::LATEST;
use call::version_number;
use documents::{Reply, reply};
use serde_json::{Map, Value, json};

/// The body of a successful response.
pub fn handle(registry: &Registry, visit: &Visit, call: &Call) -> Result<Reply> {
    let path: Vec<&str> = call.path.iter().map(String::as_str).collect();
    let method = match call.method.as_str() {
        "HEAD" => "GET",
        other => other,
    };
    let route = Route {
        registry,
        visit,
        call,
        method,
    };
    match (method, &path[..]) {
        ("GET" | "POST", []) => reply(&json!({})),
        ("GET", ["contexts"]) => reply(&Vec::from_iter(call.page(["."].iter(), usize::MAX)?)),
        ("GET", ["subjects"]) => route.read(|cx| subjects::list_subjects(cx, call)),
        ("GET", ["schemas"]) => route.read(|cx| schemas::list_schemas(cx, call)),
        ("GET", ["schemas", "types"]) => reply(&Vec::from_iter(TypeName::supported())),
        ("GET", ["v1", "metadata", "id"]) => {
            let clusters = json!({
                "kafka-cluster": registry.cluster_id()?,
                "schema-registry-cluster": "schema-registry",
            });
            reply(&json!({ "scope": { "path": [], "clusters": clusters } }))
        }
        ("GET", ["v1", "metadata", "version"]) => {
            reply(&json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "unknown" }))
        }
        (
            _,
            []
            | ["contexts" | "subjects" | "schemas"]
            | ["schemas", "types"]
            | ["v1", "metadata", "id" | "version"],
        ) => Err(route.wrong_method()),
        (_, ["subjects", subject, rest @ ..]) => route.subject(call::subject(subject)?, rest),
        (_, ["schemas", kind @ ("ids" | "guids"), id, rest @ ..]) => route.schema(kind, id, rest),
        (_, ["compatibility", "subjects", subject, "versions", rest @ ..]) if rest.len() <= 1 => {
            route.compatibility(call::subject(subject)?, rest.first().copied())
        }
        (_, ["config"]) => route.config(None),
        (_, ["config", subject]) => route.config(scope(subject)?),
        (_, ["mode"]) => route.mode(None),
        (_, ["mode", subject]) => route.mode(scope(subject)?),
        (_, ["contexts", ..]) => Err(Failure::unsupported("contexts")),
        // Serializers ask for associations first, and fail on any error but 404.
        (
            _,
            [
                feature @ ("associations" | "exporters" | "dek-registry"),
                ..,
            ],
        ) => Err(Code::NotFound.because(format!("This registry does not support /{feature}"))),
        _ => Err(no_route()),
    }
}

fn no_route() -> Failure {
    Code::NotFound.because("HTTP 404 Not Found")
}

/// The default context's own name stands for the whole registry.
fn scope(subject: &str) -> Result<Option<&str>> {
    Ok(Some(call::subject(subject)?).filter(|name| !name.is_empty()))
}

struct Route<'a> {
    registry: &'a Registry,
    visit: &'a Visit,
    call: &'a Call,
    method: &'a str,
}

impl Route<'_> {
    fn read(&self, answer: impl Fn(&Context<'_>) -> Result<Reply>) -> Result<Reply> {
        self.registry.read(self.visit, &answer)
    }

    fn write(&self, decide: impl Fn(&Context<'_>) -> Result<Plan<Reply>>) -> Result<Reply> {
        self.registry.write(self.visit, &decide)
    }

    fn wrong_method(&self) -> Failure {
        Code::MethodNotAllowed.because("HTTP 405 Method Not Allowed")
    }

    fn subject(&self, name: &str, rest: &[&str]) -> Result<Reply> {
        let call = self.call;
        let is_permanent = call.flag("permanent");
        match (self.method, rest) {
            ("POST", []) => {
                let request = call.registration()?;
                self.registry.read_known(self.visit, &|cx| {
                    subjects::look_up(cx, call, cx.state.resolve_alias(name), &request.submitted)
                })
            }
            ("DELETE", []) => self.write(|cx| {
                let plan = cx.delete_subject(cx.state.resolve_alias(name), is_permanent)?;
                plan.try_map(|numbers| reply(&numbers))
            }),
            ("GET", ["metadata"]) => {
                self.read(|cx| subjects::with_metadata(cx, call, cx.state.resolve_alias(name)))
            }
            ("GET", ["versions"]) => {
                self.read(|cx| subjects::list_versions(cx, call, cx.state.resolve_alias(name)))
            }
            ("POST", ["versions"]) => {
                let request = call.registration()?;
                self.registry.register(self.visit, &|cx| {
                    subjects::register(cx, call, cx.state.resolve_alias(name), &request)
                })
            }
            ("DELETE", ["versions", number]) => {
                let number = version_number(number)?;
                self.write(|cx| {
                    let plan =
                        cx.delete_version(cx.state.resolve_alias(name), number, is_permanent)?;
                    plan.try_map(|number| reply(&number))
                })
            }
            ("GET", ["versions", number, part @ ..]) => {
                let answer = match part {
                    [] => subjects::version,
                    ["schema"] => subjects::text,
                    ["referencedby"] => subjects::referrers,
                    _ => return Err(no_route()),
                };
                let number = version_number(number)?;
                let answer =
                    |cx: &Context<'_>| answer(cx, call, cx.state.resolve_alias(name), number);
                match number == LATEST || part == ["referencedby"] {
                    true => self.read(answer),
                    false => self.registry.read_known(self.visit, &answer),
                }
            }
            (_, ["versions", _, "tags"]) => {
                Err(Failure::unsupported("editing the tags in a schema"))
            }
            (
                _,
                []
                | ["metadata" | "versions"]
                | ["versions", _]
                | ["versions", _, "schema" | "referencedby"],
            ) => Err(self.wrong_method()),
            _ => Err(no_route()),
        }
    }

    fn schema(&self, kind: &str, id: &str, rest: &[&str]) -> Result<Reply> {
        let (answer, is_constant): (schemas::Answer, _) = match (kind, rest) {
            (_, []) => (schemas::schema, !self.call.flag("fetchMaxId")),
            ("ids", ["schema"]) => (schemas::text, true),
            ("ids", ["subjects"]) => (schemas::subjects, false),
            ("ids", ["versions"]) => (schemas::versions, false),
            ("guids", ["ids"]) => (schemas::ids, false),
            _ => return Err(no_route()),
        };
        if self.method != "GET" {
            return Err(self.wrong_method());
        }
        let id = schemas::parse_id(kind, id)?;
        let answer = |cx: &Context<'_>| answer(cx, self.call, id);
        match is_constant {
            true => self.registry.read_id(self.visit, &answer),
            false => self.read(answer),
        }
    }

    fn compatibility(&self, name: &str, number: Option<&str>) -> Result<Reply> {
        if self.method != "POST" {
            return Err(self.wrong_method());
        }
        let number = number.map(version_number).transpose()?;
        let request = self.call.registration()?;
        let is_verbose = self.call.flag("verbose");
        self.read(|cx| {
            let reasons = match cx.test_compatibility(
                cx.state.resolve_alias(name),
                &request.submitted,
                number,
            ) {
                Err(failure) if is_verbose && failure.code == Code::InvalidSchema => {
                    vec![failure.message]
                }
                other => other?,
            };
            let mut document = json!({ "is_compatible": reasons.is_empty() });
            if is_verbose {
                document["messages"] = reasons.into();
            }
            reply(&document)
        })
    }

    fn config(&self, subject: Option<&str>) -> Result<Reply> {
        match self.method {
            "GET" => self.read(|cx| reply(&cx.config(subject, self.call.flag("defaultToGlobal"))?)),
            "PUT" => {
                let changes = self.call.settings()?;
                self.write(|cx| cx.update_config(subject, &changes)?.try_map(updated_config))
            }
            "DELETE" => {
                self.write(|cx| cx.delete_config(subject)?.try_map(|config| reply(&config)))
            }
            _ => Err(self.wrong_method()),
        }
    }

    fn mode(&self, subject: Option<&str>) -> Result<Reply> {
        let document = |mode: Mode| reply(&json!({ "mode": mode }));
        match self.method {
            "GET" => self.read(|cx| document(cx.mode(subject, self.call.flag("defaultToGlobal"))?)),
            "PUT" => {
                let Some(mode) = self.call.mode()? else {
                    return self.write(|cx| clear_mode(cx, subject));
                };
                self.write(|cx| {
                    cx.set_mode(subject, mode, self.call.flag("force"))?
                        .try_map(document)
                })
            }
            "DELETE" if self.call.flag("recursive") => {
                Err(Failure::unsupported("the parameter recursive"))
            }
            "DELETE" => self.write(|cx| cx.delete_mode(subject)?.try_map(document)),
            _ => Err(self.wrong_method()),
        }
    }
}

/// Unlike a deletion, it succeeds if there is no mode.
fn clear_mode(cx: &Context<'_>, subject: Option<&str>) -> Result<Plan<Reply>> {
    let plan = match cx.delete_mode(subject) {
        Err(failure) if failure.code == Code::SubjectNotFound => Plan::unchanged(Mode::default()),
        other => other?,
    };
    plan.try_map(|_| reply(&json!({})))
}

/// The response to an update names the level as the request does.
fn updated_config(config: Config) -> Result<Reply> {
    let fields = json!(config).as_object().cloned().unwrap_or_default();
    let rename = |(name, value): (String, Value)| match name.as_str() {
        "compatibilityLevel" => ("compatibility".into(), value),
        _ => (name, value),
    };
    reply(&fields.into_iter().map(rename).collect::<Map<_, _>>())
}
