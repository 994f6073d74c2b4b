//! Checks a schema against earlier versions, at the subject's compatibility level.

use super::Context;
use super::candidate::{Candidate, Submitted};
use crate::config::Config;
use crate::contract::Contract;
use crate::failure::{Failure, Result};
use crate::host::Operation;
use crate::limits::INCOMPATIBILITIES_MAX;
use crate::state::{LATEST, Version};
use millstream_schemas::ParsedSchema;

impl Context<'_> {
    /// Why a schema is incompatible with one version, or else with those that a registration would check.
    pub fn test_compatibility(
        &self,
        subject: &str,
        submitted: &Submitted,
        number: Option<i32>,
    ) -> Result<Vec<String>> {
        self.require(Operation::Describe, subject)?;
        let versions = match number.map(|number| (number, self.state.version(subject, number))) {
            None => self.state.versions(subject),
            Some((_, Some(version))) if !version.is_deleted => std::slice::from_ref(version),
            Some((LATEST, _)) => &[],
            Some((number, _)) => return Err(Failure::no_version(number)),
        };
        let config = self.state.config(Some(subject));
        let candidate = self.candidate(&submitted.content, submitted.normalize, &config)?;
        let contract = self.inherit(subject, &candidate.content.contract, &config);
        self.incompatibilities(&candidate, &contract, versions, &config)
    }

    /// The reasons for the latest version that has any.
    pub(super) fn incompatibilities(
        &self,
        candidate: &Candidate<'_>,
        contract: &Contract,
        versions: &[Version],
        config: &Config,
    ) -> Result<Vec<String>> {
        let new = candidate.valid(config)?;
        let level = config.compatibility_level.unwrap_or_default();
        let is_in_group = |version: &&Version| {
            let group = config.compatibility_group.as_ref();
            group.is_none_or(|name| {
                contract.property(name) == version.content().contract.property(name)
            })
        };
        let live = versions.iter().rev().filter(|version| !version.is_deleted);
        for version in live.filter(is_in_group).take(level.depth()) {
            self.check_time()?;
            let name = format!("version {}", version.number);
            let (old_kind, new_kind) = (&version.content().kind, &candidate.content.kind);
            if old_kind != new_kind {
                let (old, new) = (old_kind.as_str(), new_kind.as_str());
                return Ok(vec![format!(
                    "{name} has the type {old}, but the new schema {new}"
                )]);
            }
            let old = match self.parse_stored(version.content()) {
                Ok(old) => old,
                Err(reason) => return Ok(vec![format!("{name} cannot be parsed: {reason:.1000}")]),
            };
            let mut reasons = Vec::new();
            if level.is_backward() {
                reasons.extend(explain(("the new schema", new), (&name, &old)));
            }
            if level.is_forward() {
                reasons.extend(explain((&name, &old), ("the new schema", new)));
            }
            if !reasons.is_empty() {
                reasons.truncate(INCOMPATIBILITIES_MAX);
                return Ok(reasons);
            }
        }
        Ok(Vec::new())
    }
}

fn explain(reader: (&str, &ParsedSchema), writer: (&str, &ParsedSchema)) -> Vec<String> {
    let found = reader.1.cannot_read(writer.1).into_iter();
    let found = found.take(INCOMPATIBILITIES_MAX).map(|it| {
        let place = match it.path.is_empty() {
            true => String::new(),
            false => format!(" at {:.1000}", it.path),
        };
        format!(
            "{} cannot read the data of {}{place}: {:.1000} ({})",
            reader.0, writer.0, it.reason, it.code
        )
    });
    found.collect()
}
