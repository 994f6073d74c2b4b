//! `configs describe`.

use super::{Kind, names};
use crate::client::{Client, Connect, accepted};
use crate::failure::Failure;
use crate::output::{Out, Table};
use clap::Args;
use millstream::config::AUTO;
use millstream_client::internal::{ConfigDetails, ConfigProperty};
use serde_json::{Value, json};

/// A property that nobody has set.
const DEFAULT: i8 = 5;

/// Shows the properties that are set, or with --all every property.
#[derive(Args)]
pub(super) struct Describe {
    /// The resource type.
    kind: Kind,

    /// The resource name, a broker id, or `default` for the cluster-wide defaults. If omitted, all topics or all
    /// brokers.
    name: Vec<String>,

    /// Include properties that have their default value.
    #[arg(short, long)]
    all: bool,

    /// Only these properties.
    #[arg(short, long, value_name = "NAME", value_delimiter = ',')]
    property: Vec<String>,

    /// Show each property's description.
    #[arg(short, long)]
    documentation: bool,

    /// Show each property's synonyms, in order of precedence.
    #[arg(short, long)]
    synonyms: bool,
}

impl Describe {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let names = names(&mut client, self.kind, &self.name)?;
        let mut out = Out::new(connect.json);
        let mut documents = Vec::new();
        let keys: Vec<&str> = self.property.iter().map(String::as_str).collect();
        let keys = (!keys.is_empty()).then_some(&keys[..]);
        let details = ConfigDetails {
            synonyms: true,
            documentation: self.documentation || connect.json,
        };
        for (at, name) in names.iter().enumerate() {
            let (to, wire_name) = (self.kind.home(name)?, self.kind.wire_name(name));
            for (_, result) in
                client.describe_configs(to, self.kind.wire(), &[wire_name], keys, details)?
            {
                let mut properties = accepted(result, &self.kind.called(name))?;
                properties.retain(|it| self.all || keys.is_some() || it.config_source != DEFAULT);
                properties.sort_by(|a, b| a.name.cmp(&b.name));
                if out.json {
                    let properties: Vec<Value> = properties.iter().map(document).collect();
                    documents.push(json!({ "name": name, "properties": properties }));
                    continue;
                }
                if at > 0 {
                    out.line("")?;
                }
                self.show(&mut out, name, &properties)?;
            }
        }
        if out.json {
            out.document(&json!({ "configs": documents }))?;
        }
        out.flush()
    }

    fn show(
        &self,
        out: &mut Out,
        name: &str,
        properties: &[ConfigProperty],
    ) -> Result<(), Failure> {
        out.line(self.kind.called(name))?;
        if properties.is_empty() {
            return out.line("everything is as by default; --all shows it");
        }
        let mut table = Table::new(&["PROPERTY", "VALUE", "SOURCE"]);
        for it in properties {
            let read_only = if it.read_only { ", read-only" } else { "" };
            table.row([
                it.name.to_string(),
                value(it).to_owned(),
                format!("{}{read_only}", source(it.config_source)),
            ]);
        }
        let text = table.text();
        let mut lines = text.lines();
        out.line(lines.next().unwrap_or_default())?;
        for (line, it) in lines.zip(properties) {
            out.line(line)?;
            if self.synonyms {
                for synonym in &it.synonyms {
                    let value = synonym.value.as_deref().unwrap_or("(hidden)");
                    let source = source(synonym.source);
                    out.line(format!("    {}={value} from {source}", synonym.name))?;
                }
            }
            if self.documentation
                && let Some(text) = it.documentation.as_deref()
            {
                out.line(format!("    {} ({})", text, kind(it.config_type)))?;
            }
        }
        Ok(())
    }
}

fn document(it: &ConfigProperty) -> Value {
    let synonyms = it.synonyms.iter().map(|synonym| {
        json!({
            "name": synonym.name,
            "value": synonym.value,
            "source": source(synonym.source),
        })
    });
    json!({
        "name": it.name,
        "value": it.value,
        "source": source(it.config_source),
        "type": kind(it.config_type),
        "read_only": it.read_only,
        "sensitive": it.is_sensitive,
        "documentation": it.documentation,
        "synonyms": synonyms.collect::<Vec<Value>>(),
    })
}

/// A default of `auto` is only among the synonyms, because the value has to be of the property's type.
fn value(it: &ConfigProperty) -> &str {
    let winner = it.synonyms.first().and_then(|it| it.value.as_deref());
    match &it.value {
        _ if winner == Some(AUTO) => AUTO,
        Some(value) => value,
        None if it.is_sensitive => "(hidden)",
        None => "(none)",
    }
}

pub(crate) fn source(number: i8) -> &'static str {
    match number {
        1 => "topic",
        2 => "broker",
        3 => "all brokers",
        4 => "file",
        DEFAULT => "default",
        6 => "logger",
        7 => "client metrics",
        8 => "group",
        _ => "unknown",
    }
}

fn kind(number: i8) -> &'static str {
    match number {
        1 => "boolean",
        2 => "string",
        3 => "int",
        4 => "short",
        5 => "long",
        6 => "double",
        7 => "list",
        8 => "class",
        9 => "password",
        _ => "unknown",
    }
}
