//! `schemas register` and `schemas check`: a file, after the files that it imports.

use crate::failure::Failure;
use crate::output::{Out, or_none};
use clap::{Args, ValueEnum};
use millstream_schemas::{Catalog, RestError, SchemaText, SchemaType, Submission};
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Args)]
pub(super) struct SchemaFile {
    /// The subject, such as orders-value.
    subject: String,
    /// The schema. Avro types of neighbouring files are inlined; each imported Protobuf or JSON file is a subject with
    /// that file's name.
    file: PathBuf,
    /// The file's format [default: by its name or its text].
    #[arg(long = "type", value_name = "TYPE", ignore_case = true)]
    format: Option<Format>,
    /// A reference to a registered schema. With it, no other file is read. Repeatable.
    #[arg(long = "reference", value_name = "NAME=SUBJECT:VERSION", value_parser = reference)]
    references: Vec<Value>,
    /// Ignores any order and spelling that has no meaning.
    #[arg(long)]
    normalize: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    Avro,
    Protobuf,
    Json,
}

fn reference(text: &str) -> Result<Value, &'static str> {
    let parts = text.split_once('=').and_then(|(name, target)| {
        let (subject, version) = target.rsplit_once(':')?;
        Some(json!({"name": name, "subject": subject, "version": version.parse::<i32>().ok()?}))
    });
    parts.ok_or("not of the form NAME=SUBJECT:VERSION")
}

/// What a subject has for a schema.
struct Placed {
    subject: String,
    version: Option<i32>,
    id: Option<i32>,
    is_new: bool,
}

impl Placed {
    fn document(&self) -> Value {
        json!({"subject": self.subject, "version": self.version, "id": self.id, "created": self.is_new})
    }
}

impl SchemaFile {
    fn read(&self) -> Result<Submission, Failure> {
        let schema_type = self.format.map(|format| match format {
            Format::Avro => SchemaType::Avro,
            Format::Protobuf => SchemaType::Protobuf,
            Format::Json => SchemaType::Json,
        });
        Ok(Submission::read(
            &self.file,
            schema_type,
            self.references.is_empty(),
        )?)
    }

    /// The body of a request. `placed` has the imports that come before the schema.
    fn body(&self, schema_type: SchemaType, schema: &SchemaText, placed: &[Placed]) -> Value {
        let imported = schema.references.iter().map(|(name, &index)| {
            json!({"name": name, "subject": placed[index].subject, "version": placed[index].version})
        });
        let references: Value = imported.chain(self.references.clone()).collect();
        json!({"schemaType": schema_type.keyword(), "schema": schema.text, "references": references})
    }

    fn find(
        &self,
        registry: &mut Catalog<'_>,
        subject: &str,
        body: &Value,
    ) -> Result<Option<Placed>, RestError> {
        let found = registry.look_up(subject, body, self.normalize)?;
        Ok(found.map(|it| Placed {
            subject: subject.to_owned(),
            version: it.version,
            id: it.id,
            is_new: false,
        }))
    }

    pub(super) fn register(self, registry: &mut Catalog<'_>, out: &mut Out) -> Result<(), Failure> {
        let submission = self.read()?;
        let imports = submission.imports.iter().map(|(name, it)| (name, it));
        let mut placed = Vec::new();
        for (subject, schema) in imports.chain([(&self.subject, &submission.root)]) {
            let body = self.body(submission.schema_type, schema, &placed);
            let refused = |error| {
                match *subject == self.subject {
                true => Failure::from(error),
                false => Failure::from(error).advise(format!(
                    "if the subject '{subject}' belongs to another file, register the import under a new one, and use \
                     --reference"
                )),
            }
            };
            let found = match self.find(registry, subject, &body) {
                // The refusal of the registration names the right that is needed.
                Err(RestError { status: 403, .. }) => None,
                found => found?,
            };
            let it = match found {
                Some(found) => found,
                None => Placed {
                    id: Some((registry.register(subject, &body, self.normalize)).map_err(refused)?),
                    version: self
                        .find(registry, subject, &body)?
                        .and_then(|it| it.version),
                    subject: subject.clone(),
                    is_new: true,
                },
            };
            if !out.json {
                let verb = if it.is_new {
                    "registered"
                } else {
                    "unchanged:"
                };
                let (version, id) = (or_none(it.version), or_none(it.id));
                out.line(format!("{verb} version {version} of '{subject}', id {id}"))?;
            }
            placed.push(it);
        }
        match placed.split_last() {
            Some((own, imports)) if out.json => {
                let mut document = own.document();
                document["imports"] = imports.iter().map(Placed::document).collect();
                out.document(&document)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check(self, registry: &mut Catalog<'_>, out: &mut Out) -> Result<(), Failure> {
        let (submission, subject) = (self.read()?, &self.subject);
        let mut placed = Vec::new();
        for (name, schema) in &submission.imports {
            let body = self.body(submission.schema_type, schema, &placed);
            placed.push(self.find(registry, name, &body)?.ok_or_else(|| {
                Failure::new(format!("the import {name} is not registered in this form")).advise(
                    format!("first check and register that file as the subject '{name}'"),
                )
            })?);
        }
        let body = self.body(submission.schema_type, &submission.root, &placed);
        let reasons = registry.check(subject, &body, self.normalize)?;
        let (is_compatible, reasons) = (reasons.is_none(), reasons.unwrap_or_default());
        let file = self.file.display();
        let exists = !matches!(
            registry.versions(subject, false),
            Err(RestError { status: 404, .. })
        );
        if out.json {
            out.document(
                &json!({"subject": subject, "exists": exists, "compatible": is_compatible, "reasons": reasons}),
            )?;
        } else if is_compatible && !exists {
            out.line(format!("'{subject}' has no version to compare {file} with"))?;
        } else if is_compatible {
            out.line(format!("{file} is compatible with '{subject}'"))?;
        } else {
            reasons.iter().try_for_each(|reason| out.line(reason))?;
        }
        match is_compatible {
            true => Ok(()),
            false => Err(Failure::not_safe(format!(
                "{file} is not compatible with '{subject}'"
            ))),
        }
    }
}
