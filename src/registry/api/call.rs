//! A request's path, parameters and body.

use crate::config::Mode;
use crate::contract::{Contract, RuleSet, nullable};
use crate::decide::{Registration, Submitted};
use crate::failure::{Code, Failure, Result};
use crate::limits::SETTINGS_BYTES_MAX;
use crate::schema::{Content, Reference, TypeName, in_default_context};
use crate::state::LATEST;
use axum::http::Method;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

pub struct Call {
    pub method: Method,
    pub path: Vec<String>,
    query: Vec<(String, String)>,
    body: Vec<u8>,
    /// Whether the client accepts fields that it does not know. Older ones fail on them.
    pub wants_details: bool,
}

/// Other fields are ignored, because tools send back what they have received.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaRequest<'a> {
    schema: Option<String>,
    schema_type: Option<String>,
    #[serde(default, deserialize_with = "nullable")]
    references: Vec<Reference>,
    #[serde(borrow)]
    metadata: Option<&'a RawValue>,
    #[serde(borrow)]
    rule_set: Option<&'a RawValue>,
    id: Option<i32>,
    version: Option<i32>,
    #[serde(default, deserialize_with = "nullable")]
    schema_tags_to_add: Vec<IgnoredAny>,
    #[serde(default, deserialize_with = "nullable")]
    schema_tags_to_remove: Vec<IgnoredAny>,
    propagate_schema_tags: Option<bool>,
}

impl Call {
    pub fn new(
        method: Method,
        path: &str,
        query: &str,
        body: Vec<u8>,
        wants_details: bool,
    ) -> Result<Call> {
        let decode = |segment| match percent_decode_str(segment).decode_utf8() {
            Ok(segment) => Ok(segment.into_owned()),
            Err(_) => Err(Code::BadRequest.because("The path is not UTF-8")),
        };
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let mut path: Vec<String> = segments.map(decode).collect::<Result<_>>()?;
        if matches!(&path[..], [first, name, _, ..] if first == "contexts" && matches!(&**name, "." | ":.:"))
        {
            path.drain(..2);
        }
        let query: Vec<(String, String)> = form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect();
        // Clients that know this parameter accept unknown fields. Java's 8.0 and 8.1 send no header, but need the GUID.
        let wants_details = wants_details || query.iter().any(|(name, _)| name == "normalize");
        Ok(Call {
            method,
            path,
            query,
            body,
            wants_details,
        })
    }

    pub fn is_lookup_by_id(&self) -> bool {
        matches!(&self.path[..], [first, kind, _] if first == "schemas" && matches!(&**kind, "ids" | "guids"))
    }

    pub fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.query.iter().filter(move |(key, _)| key == name);
        named.map(|(_, value)| value.as_str())
    }

    /// A parameter that is not empty.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.query
            .iter()
            .find(|(key, value)| key == name && !value.is_empty())
            .map(|(_, value)| value.as_str())
    }

    /// Python sends `True`.
    pub fn flag(&self, name: &str) -> bool {
        self.value(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Refuses parameters that ask for what this registry lacks.
    pub fn refuse(&self, names: &[&str]) -> Result<()> {
        match names.iter().find(|name| self.value(name).is_some()) {
            Some(name) => Err(Failure::unsupported(&format!("the parameter {name}"))),
            None => Ok(()),
        }
    }

    /// The part of a list that `offset` and `limit` select.
    pub fn page<I: Iterator>(
        &self,
        items: I,
        default_limit: usize,
    ) -> Result<impl Iterator<Item = I::Item> + use<I>> {
        let positive = |name| match self.value(name).map(str::parse::<i64>) {
            None => Ok(None),
            Some(Ok(number)) => Ok(usize::try_from(number).ok().filter(|number| *number > 0)),
            Some(Err(_)) => {
                Err(Code::BadRequest.because(format!("The parameter {name} must be a number")))
            }
        };
        let (offset, limit) = (positive("offset")?, positive("limit")?);
        Ok(items
            .skip(offset.unwrap_or(0))
            .take(limit.unwrap_or(default_limit)))
    }

    pub fn subject_prefix(&self) -> Result<&str> {
        let prefix = self.value("subjectPrefix").unwrap_or_default();
        subject(prefix.strip_prefix(":*:").unwrap_or(prefix))
    }

    fn object<'a, T: Deserialize<'a>>(&'a self, code: Code) -> Result<T> {
        match self.body.trim_ascii_start().first() {
            Some(b'{') => {}
            None => return Err(Code::Unprocessable.because("The request needs a body")),
            Some(_) => {
                return Err(Code::BadRequest.because("The request's body must be a JSON object"));
            }
        }
        serde_json::from_slice(&self.body).map_err(|error| {
            let code = if error.is_data() {
                code
            } else {
                Code::BadRequest
            };
            code.because(format!("Invalid request: {error}"))
        })
    }

    pub fn registration(&self) -> Result<Registration> {
        let request: SchemaRequest<'_> = self.object(Code::InvalidSchema)?;
        let edits = request.schema_tags_to_add.len() + request.schema_tags_to_remove.len();
        if edits > 0 || request.propagate_schema_tags == Some(true) {
            return Err(Failure::unsupported("editing the tags in a schema"));
        }
        let contract = Contract {
            metadata: part("metadata", request.metadata, Code::InvalidSchema)?,
            rule_set: part::<Box<RuleSet>>("ruleSet", request.rule_set, Code::InvalidRuleSet)?,
        };
        if let Some(Err(reason)) = contract.rule_set.as_deref().map(RuleSet::validate) {
            return Err(Code::InvalidRuleSet.because(format!("Invalid ruleSet: {reason}")));
        }
        let content = Content {
            kind: TypeName::new(request.schema_type.as_deref()),
            text: request.schema.unwrap_or_default(),
            references: request.references,
            contract,
        };
        let version = request.version.filter(|number| *number != 0);
        Ok(Registration {
            submitted: Submitted {
                content,
                normalize: self.flag("normalize"),
            },
            id: request.id.filter(|id| *id > 0),
            version: version
                .map(|number| version_number(&number.to_string()))
                .transpose()?,
            force: self.flag("force"),
        })
    }

    pub fn settings(&self) -> Result<Map<String, Value>> {
        if self.body.len() > SETTINGS_BYTES_MAX {
            return Err(Code::RequestTooLarge
                .because(format!("Settings may have {SETTINGS_BYTES_MAX} bytes")));
        }
        self.object(Code::Unprocessable)
    }

    /// `None` for a null, which clears the mode.
    pub fn mode(&self) -> Result<Option<Mode>> {
        let settings = self.settings()?;
        if settings.get("mode").is_some_and(Value::is_null) {
            return Ok(None);
        }
        let name = settings
            .get("mode")
            .and_then(Value::as_str)
            .unwrap_or_default();
        match serde_json::from_value(name.to_ascii_uppercase().into()) {
            Ok(Mode::Forward) | Err(_) => Err(Code::InvalidMode.because(
                "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.",
            )),
            Ok(mode) => Ok(Some(mode)),
        }
    }
}

fn part<T: DeserializeOwned>(name: &str, json: Option<&RawValue>, code: Code) -> Result<Option<T>> {
    let parse = |json: &RawValue| {
        if json.get().len() > SETTINGS_BYTES_MAX {
            return Err(Code::SchemaTooLarge
                .because(format!("The {name} may have {SETTINGS_BYTES_MAX} bytes")));
        }
        serde_json::from_str(json.get())
            .map_err(|error| code.because(format!("Invalid {name}: {error}")))
    };
    json.map(parse).transpose()
}

pub fn subject(name: &str) -> Result<&str> {
    in_default_context(name).ok_or_else(|| Failure::unsupported("contexts"))
}

pub fn version_number(text: &str) -> Result<i32> {
    match text.trim().parse() {
        Ok(number @ (LATEST | 1..)) => Ok(number),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(LATEST),
        _ => Err(Code::InvalidVersion.because(format!(
            "The specified version '{text}' is not a valid version id. \
             Allowed values are between [1, 2^31-1] and the string \"latest\""
        ))),
    }
}
