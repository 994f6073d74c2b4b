//! Registers a schema: finds the version that already has it, or gives it a version number and an id.

use super::candidate::{Candidate, Submitted};
use super::{Context, Plan};
use crate::config::{Config, Mode};
use crate::contract::{Contract, is_default};
use crate::failure::{Code, Failure, Result};
use crate::host::Operation;
use crate::limits::{SETTINGS_BYTES_MAX, VERSIONS_MAX};
use crate::record::{self, Key};
use crate::schema::{Content, Schema};
use crate::state::{LATEST, Version};
use millstream_schemas::Omissions;
use std::slice;
use std::sync::Arc;

pub struct Registration {
    pub submitted: Submitted,
    /// Only in the mode IMPORT.
    pub id: Option<i32>,
    /// The number that it must get. With [`LATEST`], an equal schema counts only if it is the latest version.
    pub version: Option<i32>,
    /// Skips the compatibility check.
    pub force: bool,
}

impl Context<'_> {
    pub fn register(&self, subject: &str, request: &Registration) -> Result<Plan<Version>> {
        self.require(Operation::Write, subject)?;
        let config = self.state.config(Some(subject));
        let is_import = self.state.mode(Some(subject)) == Mode::Import;
        let versions = self.state.versions(subject);
        let latest = self.state.version(subject, LATEST);
        let Submitted { content, normalize } = &request.submitted;
        let candidate = match latest {
            // A request without a schema changes only the contract.
            Some(latest) if content.text.trim().is_empty() && !is_default(&content.contract) => {
                let contract = content.contract.clone();
                self.candidate(
                    &Content {
                        contract,
                        ..latest.content().clone()
                    },
                    *normalize,
                    &config,
                )?
            }
            _ => self.candidate(content, *normalize, &config)?,
        };

        let own = &candidate.content.contract;
        let mut contract = match is_import {
            true => own.clone(),
            false => self.inherit(subject, own, &config),
        };
        let number = match request.version {
            Some(LATEST) => Some(latest.map_or(LATEST, |latest| latest.number)),
            number => number,
        };
        let is_configured = !is_default(&config.defaults()) || !is_default(&config.overrides());
        let contracts = &[own, &contract][usize::from(is_configured)..];
        let is_eligible = |it: &Version| {
            !it.is_deleted
                && number.is_none_or(|number| number == it.number)
                && request.id.is_none_or(|id| id == it.id)
        };
        let omissions = Omissions::Harmless;
        if let Some(existing) =
            self.find(&candidate, contracts, omissions, versions, is_eligible)?
        {
            return Ok(Plan::unchanged(existing.clone()));
        }

        self.require_new_version(subject)?;
        self.check_writable(Some(subject))?;
        self.check_room(subject)?;
        if versions.len() >= VERSIONS_MAX {
            return Err(Code::NotPermitted.because(format!(
                "Subject {subject} has {VERSIONS_MAX} versions, which is the limit; delete some permanently"
            )));
        }
        let next = versions
            .last()
            .map_or(Some(1), |last| last.number.checked_add(1));
        let number = request.version.filter(|number| *number != LATEST).or(next);
        let number =
            number.ok_or_else(|| not_permitted(subject, "has used up its version numbers"))?;
        let (id, schema) = match (is_import, request.id) {
            (true, Some(id)) => self.import(subject, &candidate, id, number)?,
            (true, None) => {
                return Err(not_permitted(
                    subject,
                    "is in import mode, so the schema needs an id",
                ));
            }
            (false, Some(_)) => return Err(not_permitted(subject, "is not in import mode")),
            (false, None) => {
                if Some(number) != next {
                    return Err(Code::InvalidSchema
                        .because("Version is not one more than previous version"));
                }
                if request.version.is_some() || contract.version().is_some() {
                    contract.set_version(number);
                }
                self.check_new(subject, &candidate, &contract, &config, request.force)?;
                self.assign_id(versions, &candidate, contract)?
            }
        };

        // Confluent's registry knows only one version of a subject by each id. The tombstones come last: a
        // permanent deletion that has lost the race would take the start of this batch for its own.
        let is_replaced = |it: &&Version| {
            it.is_deleted
                && it.id == id
                && it.number < number
                && self.state.referrers(subject, it.number).next().is_none()
        };
        let replaced = versions.iter().filter(is_replaced);
        let tombstones = replaced.flat_map(|it| {
            self.state
                .tombstones(Key::Schema(subject.into(), it.number))
        });
        let version = Version {
            number,
            id,
            is_deleted: false,
            is_from_karapace: false,
            timestamp: 0,
            schema,
        };
        Ok(Plan {
            records: [record::version(subject, &version)]
                .into_iter()
                .chain(tombstones)
                .collect(),
            summary: format!("registered version {number} of subject {subject:?} with id {id}"),
            answer: version,
        })
    }

    fn check_new(
        &self,
        subject: &str,
        candidate: &Candidate<'_>,
        contract: &Contract,
        config: &Config,
        force: bool,
    ) -> Result<()> {
        candidate.valid(config)?;
        for reference in &candidate.content.references {
            if self.target(reference).is_ok_and(|target| target.is_deleted) {
                let name = &reference.name;
                return Err(Failure::invalid_schema(format!(
                    "the reference '{name}' names a deleted version"
                )));
            }
        }
        // Versions inherit it, and the configuration adds to it.
        let json = serde_json::to_vec(&(&contract.metadata, &contract.rule_set));
        if json.is_ok_and(|json| json.len() > 4 * SETTINGS_BYTES_MAX) {
            return Err(
                Code::SchemaTooLarge.because("The inherited metadata and rules are too large")
            );
        }
        if force {
            return self.require(Operation::AlterConfigs, subject);
        }
        let reasons =
            self.incompatibilities(candidate, contract, self.state.versions(subject), config)?;
        if reasons.is_empty() {
            return Ok(());
        }
        Err(Code::Incompatible.because(format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\" at the level {}: {}",
            config.compatibility_level.unwrap_or_default(),
            reasons.join("; ")
        )))
    }

    /// The id that the schema has in a soft-deleted version or in another subject, or else a new one.
    fn assign_id(
        &self,
        versions: &[Version],
        candidate: &Candidate<'_>,
        contract: Contract,
    ) -> Result<(i32, Arc<Schema>)> {
        let is_eligible = |it: &Version| it.is_deleted && it.content().contract == contract;
        if let Some(deleted) = self.find_equal(candidate, versions, is_eligible)? {
            return Ok((deleted.id, deleted.schema.clone()));
        }
        let parsed = &candidate.parsed()?.schema;
        let content = Content {
            kind: candidate.content.kind.clone(),
            text: match candidate.normalize {
                true => parsed.normalized(),
                false => parsed.canonical().to_owned(),
            },
            references: candidate.content.references.clone(),
            contract,
        };
        if candidate.normalize {
            // Full names may exceed a limit that the submitted ones did not.
            self.parse_stored(&content)
                .map_err(Failure::invalid_schema)?;
        }
        let schema = Schema::new(content, None);
        let mut known = self.state.with_guid(schema.guid);
        if let Some((_, equal)) = known.find(|(_, it)| *it.content() == schema.content) {
            return Ok((equal.id, equal.schema.clone()));
        }
        let id = self.state.highest_id().checked_add(1);
        let id = id.ok_or_else(|| Code::NotPermitted.because("The highest schema id is in use"))?;
        Ok((id, Arc::new(schema)))
    }

    fn import(
        &self,
        subject: &str,
        candidate: &Candidate<'_>,
        id: i32,
        number: i32,
    ) -> Result<(i32, Arc<Schema>)> {
        self.require_administrator("choosing an id")?;
        if let Some(other) = self.state.version(subject, number).filter(|it| it.id != id) {
            return Err(not_permitted(
                subject,
                &format!("has the id {} as version {number}", other.id),
            ));
        }
        if let Some((_, holder)) = self.state.with_id(id).next() {
            let is_eligible = |it: &Version| it.content().contract == candidate.content.contract;
            return match self.find_equal(candidate, slice::from_ref(holder), is_eligible)? {
                Some(_) => Ok((id, holder.schema.clone())),
                None => Err(Code::NotPermitted.because(format!(
                    "Overwrite new schema with id {id} is not permitted."
                ))),
            };
        }
        // The text is kept, so that the GUID is that of the source. Other registries store no binary descriptors.
        let mut content = candidate.content.clone();
        let parsed = &candidate.parsed()?.schema;
        if content.kind.is_protobuf() && !content.text.contains([';', '{']) {
            content.text = parsed.canonical().to_owned();
        }
        Ok((id, Arc::new(Schema::new(content, None))))
    }
}

fn not_permitted(subject: &str, predicate: &str) -> Failure {
    Code::NotPermitted.because(format!("Subject {subject} {predicate}"))
}
