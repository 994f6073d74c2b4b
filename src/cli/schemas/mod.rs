//! `millstream schemas`: the subjects of the brokers' schema registry, or of one at a URL.

mod submit;

use crate::client::Connect;
use crate::failure::Failure;
use crate::output::{Out, Table, list, or_none, plural};
use clap::{Args, Subcommand};
use millstream_cli_core::registry::catalog;
use millstream_schemas::{Catalog, RestError, SchemaId, SubjectVersion, indented};
use serde_json::{Value, json};
use submit::SchemaFile;

/// Lists, registers, checks and deletes the schemas of a registry.
#[derive(Args)]
pub(super) struct Schemas {
    #[command(flatten)]
    connect: Connect,
    /// The schema registry [default: schema.registry.url of --command-config, or the brokers' own].
    #[arg(long, value_name = "URL", global = true)]
    schema_registry: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists the subjects, or the versions of one.
    List {
        /// The subject, such as orders-value.
        subject: Option<String>,
        /// Also the soft-deleted ones.
        #[arg(long)]
        deleted: bool,
    },
    /// Prints a schema.
    Get {
        /// The subject, such as orders-value.
        #[arg(required_unless_present = "id", conflicts_with = "id")]
        subject: Option<String>,
        /// The version [default: the latest].
        #[arg(value_name = "VERSION", value_parser = version)]
        number: Option<Version>,
        /// The schema with this id or GUID.
        #[arg(long, value_parser = |text: &str| SchemaId::parse(text).ok_or("neither a number nor a GUID"))]
        id: Option<SchemaId>,
    },
    /// Adds a file as a subject's next version, unless the subject has it already.
    #[command(alias = "create")]
    Register(SchemaFile),
    /// Checks that a file is compatible with a subject, and changes nothing. The exit code is 3 if it is not.
    Check(SchemaFile),
    /// Soft-deletes a subject or one version. Its records can still be decoded.
    Delete {
        /// The subject, such as orders-value.
        subject: String,
        /// Only this version.
        #[arg(value_name = "VERSION", value_parser = version)]
        number: Option<Version>,
        /// Deletes for good. Records with its ids can no longer be decoded, unless another subject has those.
        #[arg(long)]
        permanent: bool,
    },
}

/// `None` is the latest.
#[derive(Clone, Copy)]
struct Version(Option<i32>);

fn version(text: &str) -> Result<Version, &'static str> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Version(Some(number))),
        _ if text == "latest" => Ok(Version(None)),
        _ => Err("neither a positive number nor `latest`"),
    }
}

impl Schemas {
    pub(super) fn run(self) -> Result<(), Failure> {
        let registry = &mut catalog(&self.connect, self.schema_registry, None)?;
        let out = &mut Out::new(self.connect.json);
        let result = match self.command {
            Command::List { subject, deleted } => match subject {
                Some(subject) => list_versions(registry, &subject, deleted, out),
                None => list_subjects(registry, deleted, out),
            },
            Command::Get {
                subject,
                number,
                id,
            } => get(registry, subject, number.and_then(|it| it.0), id, out),
            Command::Register(file) => file.register(registry, out),
            Command::Check(file) => file.check(registry, out),
            Command::Delete {
                subject,
                number,
                permanent,
            } => delete(registry, &subject, number, permanent, out),
        };
        out.flush()?;
        result
    }
}

fn list_subjects(
    registry: &mut Catalog<'_>,
    with_deleted: bool,
    out: &mut Out,
) -> Result<(), Failure> {
    let live = registry.subjects(false)?;
    let all = with_deleted.then(|| registry.subjects(true)).transpose()?;
    let subjects = all.as_ref().unwrap_or(&live).iter();
    let subjects = subjects.map(|name| (name, !live.contains(name)));
    if out.json {
        let rows =
            subjects.map(|(name, is_deleted)| json!({"subject": name, "deleted": is_deleted}));
        return out.document(&json!({ "subjects": rows.collect::<Value>() }));
    }
    let mut table = Table::new(&["SUBJECT", "NOTE"][..1 + usize::from(with_deleted)]);
    for (name, is_deleted) in subjects {
        let note = with_deleted.then(|| note(is_deleted));
        table.row([name.clone()].into_iter().chain(note));
    }
    out.table(&table)
}

fn note(is_deleted: bool) -> String {
    if is_deleted { "deleted" } else { "" }.to_owned()
}

fn list_versions(
    registry: &mut Catalog<'_>,
    subject: &str,
    with_deleted: bool,
    out: &mut Out,
) -> Result<(), Failure> {
    let numbers = registry.versions(subject, with_deleted)?;
    let live = match with_deleted.then(|| registry.versions(subject, false)) {
        None => numbers.clone(),
        Some(Err(RestError { status: 404, .. })) => Vec::new(),
        Some(live) => live?,
    };
    let level = registry.level(subject)?;
    let (mut table, mut rows) = (Table::new(&[">VERSION", ">ID", "TYPE", "NOTE"]), Vec::new());
    for number in numbers {
        let (it, is_deleted) = (
            registry.version(subject, Some(number))?,
            !live.contains(&number),
        );
        let kind = it.schema_type();
        rows.push(json!({"version": number, "id": it.id, "guid": it.guid, "type": kind, "deleted": is_deleted}));
        table.row([
            number.to_string(),
            or_none(it.id),
            kind.to_owned(),
            note(is_deleted),
        ]);
    }
    if out.json {
        return out
            .document(&json!({"subject": subject, "compatibility": level, "versions": rows}));
    }
    out.line(format!("compatibility: {}", or_none(level)))?;
    out.table(&table)
}

fn get(
    registry: &mut Catalog<'_>,
    subject: Option<String>,
    number: Option<i32>,
    id: Option<SchemaId>,
    out: &mut Out,
) -> Result<(), Failure> {
    let mut found: SubjectVersion = match id {
        Some(id) => registry.by_id(id)?,
        None => registry.version(subject.as_deref().unwrap_or_default(), number)?,
    };
    if !out.json {
        let text = indented(&found.schema).replace('\t', "  ");
        return text.lines().try_for_each(|line| out.line(line));
    }
    if let Some(SchemaId::Number(id)) = id {
        found.id = Some(id);
    }
    out.document(&json!({
        "subject": subject, "version": found.version.filter(|_| id.is_none()), "id": found.id, "guid": found.guid,
        "type": found.schema_type(), "references": found.references.as_deref().unwrap_or_default(),
        "schema": found.schema,
    }))
}

fn delete(
    registry: &mut Catalog<'_>,
    subject: &str,
    version: Option<Version>,
    is_permanent: bool,
    out: &mut Out,
) -> Result<(), Failure> {
    let number = match version {
        // After a soft deletion of the latest version, the word means another one.
        Some(Version(None)) if is_permanent => {
            return Err(Failure::new("--permanent needs the version's number")
                .advise("`millstream schemas list SUBJECT --deleted` shows them"));
        }
        Some(Version(None)) => {
            let latest = registry.versions(subject, false)?.into_iter().max();
            Some(latest.ok_or_else(|| Failure::missing(format!("'{subject}' has no version")))?)
        }
        Some(Version(number)) => number,
        None => None,
    };
    let versions = registry.delete(subject, number, is_permanent)?;
    if out.json {
        let document = json!({"subject": subject, "versions": versions, "permanent": is_permanent});
        return out.document(&document);
    }
    let verb = if is_permanent {
        "permanently deleted"
    } else {
        "soft-deleted"
    };
    let noun = plural(versions.len() as u64, "version");
    out.line(format!("{verb} {noun} {} of '{subject}'", list(&versions)))
}
