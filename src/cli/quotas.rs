//! `millstream quotas`: the quotas of users, client ids and addresses (KIP-546).
//!
//! Entities are written as `user=alice`, because `--user` and `--client-id` describe the command's own connection.

use crate::client::{Client, Connect, Deadline, accepted};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table};
use crate::size;
use clap::{Args, Subcommand};
use millstream_client::internal::{ClientQuota, QuotaEntity};
use millstream_doctor::internal::mistakes;
use serde_json::{Map, Value, json};
use std::time::Duration;

/// The types of an entity's parts, in the order in which they are shown.
const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];

/// How long a change may take to show at the bootstrap broker before the command ends anyway.
const PROPAGATION_WAIT: Duration = Duration::from_secs(5);

/// Lists, sets and deletes the quotas of users, client ids and addresses.
#[derive(Args)]
#[command(after_help = "Examples:\n\
    \x20 millstream quotas set user=alice producer_byte_rate=10M consumer_byte_rate=20M\n\
    \x20 millstream quotas set user=alice --default client-id request_percentage=50\n\
    \x20 millstream quotas set --default ip connection_creation_rate=100\n\
    \x20 millstream quotas delete user=alice consumer_byte_rate")]
pub(super) struct Quotas {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists all quotas, or those of the entities that have the given parts.
    #[command(aliases = ["ls", "describe"])]
    List(Selection),
    /// Sets quotas of one entity, and leaves its others unchanged. Each applies per broker.
    #[command(alias = "alter")]
    Set(Selection),
    /// Deletes the named quotas of one entity, or all of them.
    Delete {
        #[command(flatten)]
        selection: Selection,

        /// Ignore quotas that are not set.
        #[arg(long)]
        if_exists: bool,
    },
}

#[derive(Args)]
struct Selection {
    /// The entity: user=NAME, client-id=NAME, both, or ip=ADDRESS. Then the quotas, as QUOTA=VALUE for `set` and QUOTA
    /// for `delete`: producer_byte_rate and consumer_byte_rate (such as 10M), request_percentage,
    /// controller_mutation_rate, or for an address connection_creation_rate.
    #[arg(value_name = "ENTITY|QUOTA", value_parser = term)]
    terms: Vec<Term>,

    /// The default of this type instead of a name. It applies to each one without a quota of its own.
    #[arg(long, value_name = "TYPE", value_parser = ENTITY_TYPES)]
    default: Vec<String>,
}

#[derive(Clone)]
enum Term {
    /// A type and a name.
    Entity(String, String),
    Quota(String, Option<f64>),
}

/// Quotas by key; `None` stands for one that is not set.
type Changes = Vec<(String, Option<f64>)>;

impl Quotas {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (mut client, mut out) = (Client::new(&self.connect), Out::new(self.connect.json));
        match self.command {
            Command::List(selection) => list(&mut client, selection, &mut out)?,
            Command::Set(selection) => set(&mut client, selection, &mut out)?,
            Command::Delete {
                selection,
                if_exists,
            } => delete(&mut client, selection, if_exists, &mut out)?,
        }
        out.flush()
    }
}

impl Selection {
    fn split(self) -> Result<(QuotaEntity, Changes), Failure> {
        let mut entity: QuotaEntity = self.default.into_iter().map(|kind| (kind, None)).collect();
        let mut quotas = Changes::new();
        for term in self.terms {
            match term {
                Term::Entity(kind, name) => entity.push((kind, Some(name))),
                Term::Quota(key, value) => quotas.push((key, value)),
            }
        }
        sort(&mut entity);
        match entity.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(Failure::new(format!("an entity has one {}", pair[0].0))),
            None => Ok((entity, quotas)),
        }
    }

    fn split_with_entity(self) -> Result<(QuotaEntity, Changes), Failure> {
        let (entity, quotas) = self.split()?;
        if entity.is_empty() {
            return Err(Failure::new("no entity is named")
                .advise("give user=NAME, client-id=NAME, ip=ADDRESS or --default TYPE"));
        }
        Ok((entity, quotas))
    }
}

fn list(client: &mut Client, selection: Selection, out: &mut Out) -> Result<(), Failure> {
    let (parts, keys) = selection.split()?;
    if let Some((key, _)) = keys.first() {
        return Err(Failure::new(format!("'{key}' is not an entity"))
            .advise("give user=NAME, client-id=NAME or ip=ADDRESS"));
    }
    let mut quotas = describe(client)?;
    quotas.retain(|quota| parts.iter().all(|part| quota.entity.contains(part)));
    if out.json {
        let quotas = quotas.iter().map(|quota| {
            let values = quota.values.iter();
            let values = values.map(|(key, value)| (key.clone(), Some(*value)));
            document(&quota.entity, &values.collect())
        });
        return out.document(&json!({ "quotas": quotas.collect::<Vec<Value>>() }));
    }
    if quotas.is_empty() {
        return out.line("no quotas");
    }
    let mut table = Table::new(&["ENTITY", "QUOTA", ">VALUE"]);
    for quota in quotas {
        for (key, value) in quota.values {
            table.row([label(&quota.entity), key, value.to_string()]);
        }
    }
    out.table(&table)
}

fn set(client: &mut Client, selection: Selection, out: &mut Out) -> Result<(), Failure> {
    let (entity, changes) = selection.split_with_entity()?;
    if changes.is_empty() || changes.iter().any(|(_, value)| value.is_none()) {
        return Err(Failure::new("each quota needs a value")
            .advise("give one such as producer_byte_rate=10M"));
    }
    if let Some(mistake) = mistakes::in_entity(&entity) {
        warn(mistake);
    }
    alter(client, &entity, &changes, out)
}

fn delete(
    client: &mut Client,
    selection: Selection,
    if_exists: bool,
    out: &mut Out,
) -> Result<(), Failure> {
    let (entity, named) = selection.split_with_entity()?;
    if let Some((key, _)) = named.iter().find(|(_, value)| value.is_some()) {
        return Err(Failure::new(format!("name {key} without a value")));
    }
    let current = values_of(client, &entity)?;
    let mut changes: Changes = current.into_iter().map(|(key, _)| (key, None)).collect();
    let missing = named.iter().find(|quota| !changes.contains(quota));
    if !if_exists && (missing.is_some() || changes.is_empty()) {
        let what = missing.map_or("quotas", |(key, _)| key);
        return Err(
            Failure::missing(format!("{} has no {what}", label(&entity)))
                .advise("`millstream quotas list` shows the quotas"),
        );
    }
    changes.retain(|quota| named.is_empty() || named.contains(quota));
    alter(client, &entity, &changes, out)
}

fn alter(
    client: &mut Client,
    entity: &QuotaEntity,
    changes: &Changes,
    out: &mut Out,
) -> Result<(), Failure> {
    if !changes.is_empty() {
        accepted(client.alter_quotas(entity, changes)?, &label(entity))?;
        let is_pending = |values: &Vec<(String, f64)>| {
            let value = |key: &String| values.iter().find(|it| it.0 == *key).map(|it| it.1);
            changes.iter().any(|(key, wanted)| value(key) != *wanted)
        };
        // The change is committed, whether or not it can be read back.
        let _ = Deadline::after(PROPAGATION_WAIT).retry(|| values_of(client, entity), is_pending);
    }
    if out.json {
        return out.document(&json!({ "quotas": [document(entity, changes)] }));
    }
    for (key, value) in changes {
        out.line(match value {
            Some(value) => format!("set {key}={value} for {}", label(entity)),
            None => format!("deleted {key} of {}", label(entity)),
        })?;
    }
    Ok(())
}

/// All quotas, sorted.
fn describe(client: &mut Client) -> Result<Vec<ClientQuota>, Failure> {
    let mut quotas = accepted(client.describe_quotas()?, "the quotas")?;
    for quota in &mut quotas {
        sort(&mut quota.entity);
        quota.values.sort_by(|a, b| a.0.cmp(&b.0));
    }
    quotas.sort_by(|a, b| a.entity.cmp(&b.entity));
    Ok(quotas)
}

fn values_of(client: &mut Client, entity: &QuotaEntity) -> Result<Vec<(String, f64)>, Failure> {
    let quota = describe(client)?
        .into_iter()
        .find(|it| it.entity == *entity);
    Ok(quota.map(|quota| quota.values).unwrap_or_default())
}

fn sort(entity: &mut QuotaEntity) {
    entity.sort_by_key(|(kind, _)| ENTITY_TYPES.iter().position(|known| known == kind));
}

fn label(entity: &QuotaEntity) -> String {
    let parts = entity.iter().map(|(kind, name)| match name {
        Some(name) => format!("{kind}={name}"),
        None => format!("default {kind}"),
    });
    parts.collect::<Vec<String>>().join(", ")
}

/// A default entity has the name null, and a deleted quota the value null.
fn document(entity: &QuotaEntity, values: &Changes) -> Value {
    let number = |value: f64| match value as i64 {
        whole if whole as f64 == value => json!(whole),
        _ => json!(value),
    };
    let entity = entity
        .iter()
        .map(|(kind, name)| (kind.clone(), json!(name)));
    let values = values.iter();
    let values = values.map(|(key, value)| (key.clone(), value.map_or(Value::Null, number)));
    json!({
        "entity": entity.collect::<Map<String, Value>>(),
        "values": values.collect::<Map<String, Value>>(),
    })
}

fn term(text: &str) -> Result<Term, String> {
    let (key, value) = match text.split_once('=') {
        Some((key, value)) => (key, Some(value)),
        None => (text, None),
    };
    let kind = key.replace(['_', '.'], "-");
    if ENTITY_TYPES.contains(&kind.as_str()) {
        return match value {
            None | Some("") => Err(format!("write {kind}=NAME, or --default {kind}")),
            Some(name) => Ok(Term::Entity(kind, name.to_owned())),
        };
    }
    let key = key.replace('-', "_");
    let parse = |value: &str| match key.ends_with("_byte_rate") {
        true => size::bytes::<u64>(value).map(|bytes| bytes as f64),
        false => match value.parse::<f64>() {
            Ok(number) if number.is_finite() && number > 0.0 => Ok(number),
            _ => Err("expected user=, client-id=, ip=, or a quota above 0".to_owned()),
        },
    };
    let value = value.map(parse).transpose()?;
    Ok(Term::Quota(key, value))
}
