//! The options of `consume` and `produce` that choose formats and a schema registry.

use crate::client::Connect;
use crate::failure::Failure;
use crate::registry::catalog;
use clap::Args;
use millstream_schemas::{Catalog, Format, Framing, Scalar, Schema, SchemaId, Selector, Side};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Args)]
#[command(next_help_heading = "Schemas")]
pub(crate) struct SchemaOptions {
    /// The format of values: auto (the schema that each record names), subject (the latest schema of TOPIC-value),
    /// subject:NAME, subject:NAME:VERSION, a schema id, a schema file, int16, int32, int64, uint32, uint64, float, double, uuid or
    /// raw.
    #[arg(long, visible_alias = "value-schema", alias = "schema-id", value_name = "FORMAT", value_parser = format_name)]
    value_format: Option<FormatName>,

    /// The format of keys, likewise.
    #[arg(long, visible_alias = "key-schema", alias = "schema-key-id", value_name = "FORMAT", value_parser = format_name)]
    key_format: Option<FormatName>,

    /// The Protobuf message of values [default: the one that the record names, or the schema's first].
    #[arg(
        long,
        alias = "schema-type",
        value_name = "NAME",
        requires = "value_format"
    )]
    value_message: Option<String>,

    /// The Protobuf message of keys, likewise.
    #[arg(
        long,
        alias = "schema-key-type",
        value_name = "NAME",
        requires = "key_format"
    )]
    key_message: Option<String>,

    /// Where records name the chosen schema. consume finds that out if they fit only one way [default: prefix, or header
    /// for a record that has that header; none for a schema file].
    #[arg(long, value_parser = Framing::NAMES)]
    framing: Option<String>,

    /// The schema registry [default: schema.registry.url of --command-config; without one, the brokers' own, or
    /// else the registry's topic].
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,

    /// The topic in which a registry keeps its schemas [default: _schemas].
    #[arg(long, value_name = "TOPIC", conflicts_with = "schema_registry")]
    schema_topic: Option<String>,
}

/// A format whose file has not been read.
#[derive(Clone, PartialEq, Debug)]
enum FormatName {
    Raw,
    Auto,
    Scalar(Scalar),
    Registered(Option<Selector>),
    File(PathBuf),
}

impl SchemaOptions {
    pub(crate) fn framing(&self) -> Option<Framing> {
        self.framing.as_deref().and_then(Framing::from_name)
    }

    /// Whether a flag says where schemas come from.
    pub(crate) fn names_registry(&self) -> bool {
        self.schema_registry.is_some() || self.schema_topic.is_some()
    }

    /// Whether a flag chooses one format, which may be raw, for all keys or all values.
    pub(crate) fn chooses(&self, side: Side) -> bool {
        let name = match side {
            Side::Key => &self.key_format,
            Side::Value => &self.value_format,
        };
        !matches!(name, None | Some(FormatName::Auto))
    }

    /// The formats of keys and values, with `default` for one that is not given. `None` if both are raw.
    pub(crate) fn formats(&self, default: &Format) -> Result<Option<[Format; 2]>, Failure> {
        let load = |name: &Option<FormatName>, message: &Option<String>| {
            Ok::<_, Failure>(match name {
                Some(FormatName::Registered(selector)) => {
                    Format::Registered(selector.clone(), message.clone())
                }
                Some(FormatName::File(path)) => {
                    let schema = Schema::from_file(path)?;
                    schema.check_message(message.as_deref())?;
                    Format::Schema(Arc::new(schema), message.clone())
                }
                _ if message.is_some() => {
                    return Err(Failure::new(
                        "a message needs a schema: a subject, an id or a file",
                    ));
                }
                Some(FormatName::Scalar(scalar)) => Format::Scalar(*scalar),
                Some(FormatName::Auto) => Format::Auto,
                Some(FormatName::Raw) => Format::Raw,
                None => default.clone(),
            })
        };
        let formats = [
            load(&self.key_format, &self.key_message)?,
            load(&self.value_format, &self.value_message)?,
        ];
        Ok((!matches!(formats, [Format::Raw, Format::Raw])).then_some(formats))
    }

    /// Call it before the first connection, which reports the properties that nothing has read.
    pub(crate) fn catalog(&self, connect: &Connect) -> Result<Catalog<'static>, Failure> {
        catalog(
            connect,
            self.schema_registry.clone(),
            self.schema_topic.as_deref(),
        )
    }
}

fn format_name(text: &str) -> Result<FormatName, String> {
    if let Some(subject) = text.strip_prefix("subject:").filter(|it| !it.is_empty()) {
        let versioned = subject
            .rsplit_once(':')
            .and_then(|(name, version)| match version {
                "latest" => Some((name, None)),
                _ => Some((name, Some(version.parse().ok()?))),
            });
        let (name, version) = versioned.unwrap_or((subject, None));
        return Ok(FormatName::Registered(Some(Selector::Subject(
            name.to_owned(),
            version,
        ))));
    }
    let scalar = Scalar::named(text).map(FormatName::Scalar);
    let id = SchemaId::parse(text).map(|id| FormatName::Registered(Some(Selector::Id(id))));
    match text {
        "raw" | "string" | "bytes" => Ok(FormatName::Raw),
        "auto" => Ok(FormatName::Auto),
        "subject" | "topic" => Ok(FormatName::Registered(None)),
        _ if text.contains(['.', '/']) => Ok(FormatName::File(text.into())),
        _ => scalar
            .or(id)
            .ok_or_else(|| "not a format; see --help, and write ./NAME for a file".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_a_keyword_a_subject_an_id_or_a_file() {
        let subject = |name: &str, version| {
            Ok(FormatName::Registered(Some(Selector::Subject(
                name.into(),
                version,
            ))))
        };
        assert_eq!(format_name("subject:a.b-value"), subject("a.b-value", None));
        assert_eq!(format_name("subject:a:3"), subject("a", Some(3)));
        assert_eq!(format_name("subject::.test:a"), subject(":.test:a", None));
        let id = Selector::Id(SchemaId::Number(7));
        assert_eq!(format_name("7"), Ok(FormatName::Registered(Some(id))));
        assert_eq!(format_name("long"), Ok(FormatName::Scalar(Scalar::Int64)));
        assert_eq!(format_name("a.avsc"), Ok(FormatName::File("a.avsc".into())));
        assert!(format_name("avro").is_err());
    }
}
