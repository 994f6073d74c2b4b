//! Reads and changes the configuration and the mode of a subject, or with `None` those of the whole registry.

use super::{Context, Plan, check_name, describe};
use crate::config::{Compatibility, Config, Mode};
use crate::contract::is_default;
use crate::failure::{Code, Failure, Result};
use crate::host::Operation;
use crate::limits::SETTINGS_BYTES_MAX;
use crate::record::{self, Key};
use crate::schema::in_default_context;
use serde_json::{Map, Value, json};
use std::sync::Arc;

impl Context<'_> {
    pub fn config(&self, subject: Option<&str>, default_to_global: bool) -> Result<Config> {
        let applied = self.state.config(subject);
        let Some(name) = subject else {
            return Ok(applied);
        };
        self.require(Operation::Describe, name)?;
        match self.state.own_config(subject) {
            _ if default_to_global => Ok(applied),
            Some(own) => Ok(Config {
                compatibility_level: applied.compatibility_level,
                ..own.clone()
            }),
            None => Err(Code::NoSubjectConfig.because(format!(
                "Subject '{name}' does not have subject-level compatibility configured"
            ))),
        }
    }

    /// Changes the settings that are named. `null` removes one.
    pub fn update_config(
        &self,
        subject: Option<&str>,
        changes: &Map<String, Value>,
    ) -> Result<Plan<Config>> {
        self.require_settings(subject)?;
        let old = self.state.own_config(subject).cloned().unwrap_or_default();
        let mut fields = json!(old).as_object().cloned().unwrap_or_default();
        // A value wins over `null`, because the level has two names.
        let (removals, values): (Vec<_>, Vec<_>) =
            changes.iter().partition(|(_, value)| value.is_null());
        for (name, value) in removals.into_iter().chain(values) {
            let is_level = matches!(name.as_str(), "compatibility" | "compatibilityLevel");
            let name = if is_level { "compatibilityLevel" } else { name };
            match value {
                // Tools send back what they have received from other registries.
                _ if matches!(name, "subject" | "offset" | "ts") => None,
                Value::Null => fields.shift_remove(name),
                _ if is_level => {
                    let level = value.as_str().unwrap_or_default().parse::<Compatibility>();
                    let level =
                        level.map_err(|reason| Code::InvalidCompatibility.because(reason))?;
                    fields.insert(name.into(), json!(level))
                }
                _ => fields.insert(name.into(), value.clone()),
            };
        }
        let invalid =
            |error| Code::Unprocessable.because(format!("Invalid configuration: {error}"));
        let config: Config = serde_json::from_value(fields.into()).map_err(invalid)?;
        if let Some((name, value)) = config
            .unsupported()
            .find(|(name, value)| old.other.get(*name) != Some(value))
        {
            return Err(Failure::unsupported(&format!(
                "the setting {name} = {value}"
            )));
        }
        for rules in [&config.default_rule_set, &config.override_rule_set]
            .into_iter()
            .flatten()
        {
            rules.validate().map_err(|reason| {
                Code::InvalidRuleSet.because(format!("Invalid rules: {reason}"))
            })?;
        }
        if let Some(alias) = config.alias.as_deref().filter(|alias| !alias.is_empty()) {
            check_name(in_default_context(alias).ok_or_else(|| Failure::unsupported("contexts"))?)?;
        }
        if config == old {
            return Ok(Plan::unchanged(config));
        }
        self.check_writable(subject)?;
        let records = if is_default(&config) {
            self.state
                .tombstones(Key::Config(subject.map(Arc::from)))
                .collect()
        } else {
            subject.map_or(Ok(()), |subject| self.check_room(subject))?;
            let record = record::config(subject, &config);
            if record
                .value
                .as_ref()
                .is_some_and(|value| value.len() > SETTINGS_BYTES_MAX)
            {
                let message = format!("A configuration may have {SETTINGS_BYTES_MAX} bytes");
                return Err(Code::Unprocessable.because(message));
            }
            vec![record]
        };
        let level = config
            .compatibility_level
            .map_or("inherited".into(), |level| level.to_string());
        Ok(Plan {
            summary: format!(
                "configured {}; its compatibility level is {level}",
                describe(subject)
            ),
            answer: config,
            records,
        })
    }

    pub fn delete_config(&self, subject: Option<&str>) -> Result<Plan<Config>> {
        self.require_settings(subject)?;
        let answer = match (self.state.own_config(subject), subject) {
            (None, Some(subject)) => return Err(Failure::no_subject(subject)),
            (None, None) => return Ok(Plan::unchanged(self.state.config(None))),
            (Some(own), _) => Config {
                compatibility_level: self.state.config(subject).compatibility_level,
                ..own.clone()
            },
        };
        self.check_writable(subject)?;
        Ok(Plan {
            answer,
            records: self
                .state
                .tombstones(Key::Config(subject.map(Arc::from)))
                .collect(),
            summary: format!("deleted the configuration of {}", describe(subject)),
        })
    }

    pub fn mode(&self, subject: Option<&str>, default_to_global: bool) -> Result<Mode> {
        let Some(name) = subject else {
            return Ok(self.state.mode(None));
        };
        self.require(Operation::Describe, name)?;
        if default_to_global {
            return Ok(self.state.mode(subject));
        }
        self.state.own_mode(subject).ok_or_else(|| {
            Code::NoSubjectMode.because(format!(
                "Subject '{name}' does not have subject-level mode configured"
            ))
        })
    }

    /// Without `force`, an import begins with no versions: it is refused if there are any, except soft-deleted ones,
    /// which are removed so that their ids can be imported.
    pub fn set_mode(&self, subject: Option<&str>, mode: Mode, force: bool) -> Result<Plan<Mode>> {
        self.require_settings(subject)?;
        if mode == Mode::Import {
            self.require_administrator("the mode IMPORT")?;
        }
        if self.state.own_mode(subject) == Some(mode) {
            return Ok(Plan::unchanged(mode));
        }
        subject.map_or(Ok(()), |subject| self.check_room(subject))?;
        let mut records = Vec::new();
        if mode == Mode::Import && self.state.mode(subject) != Mode::Import && !force {
            if self
                .state
                .versions_in(subject)
                .any(|(_, version)| !version.is_deleted)
            {
                return Err(Code::NotPermitted
                    .because("Cannot import since found existing subjects; add force=true"));
            }
            for (name, version) in self.state.versions_in(subject) {
                self.require(Operation::Delete, name)?;
                self.check_unreferenced(name, version.number, |other, _| {
                    subject.is_some_and(|it| it != other)
                })?;
            }
            records = self.remove(self.state.versions_in(subject));
        }
        records.push(record::mode(subject, mode));
        Ok(Plan {
            answer: mode,
            records,
            summary: format!("set the mode of {} to {mode}", describe(subject)),
        })
    }

    pub fn delete_mode(&self, subject: Option<&str>) -> Result<Plan<Mode>> {
        self.require_settings(subject)?;
        match (self.state.own_mode(subject), subject) {
            (None, Some(subject)) => Err(Failure::no_subject(subject)),
            (None, None) => Ok(Plan::unchanged(Mode::default())),
            (Some(mode), _) => Ok(Plan {
                answer: mode,
                records: self
                    .state
                    .tombstones(Key::Mode(subject.map(Arc::from)))
                    .collect(),
                summary: format!("deleted the mode of {}", describe(subject)),
            }),
        }
    }
}
