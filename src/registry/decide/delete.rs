//! Deletion. A soft deletion hides a version from its subject; only then can a permanent one remove it.
//!
//! The messages are Confluent's to the letter, because tools compare them.

use super::{Context, Plan};
use crate::failure::{Code, Result};
use crate::host::{NewRecord, Operation};
use crate::record::{self, Key};
use crate::state::{LATEST, Version};

impl Context<'_> {
    pub fn delete_version(
        &self,
        subject: &str,
        number: i32,
        is_permanent: bool,
    ) -> Result<Plan<i32>> {
        self.require(Operation::Delete, subject)?;
        let versions = self.versions(subject, true)?;
        let version = match versions.last() {
            Some(last) if is_permanent && number == LATEST => last,
            _ => self.version(subject, number, true)?,
        };
        let number = version.number;
        if version.is_deleted && !is_permanent {
            return Err(Code::VersionSoftDeleted.because(format!(
                "Subject '{subject}' Version {number} was soft deleted.Set permanent=true to delete permanently"
            )));
        }
        self.check_writable(Some(subject))?;
        self.check_unreferenced(subject, number, |_, it| is_permanent || !it.is_deleted)?;
        if !version.is_deleted && is_permanent {
            return Err(Code::VersionNotSoftDeleted.because(format!(
                "Subject '{subject}' Version {number} was not deleted first before being permanently deleted"
            )));
        }
        let records = if is_permanent {
            let mut records = self.remove([(subject, version)]);
            if versions.len() == 1 {
                records.extend(self.remove_settings(subject));
            }
            records
        } else {
            let deleted = Version {
                is_deleted: true,
                ..version.clone()
            };
            vec![record::version(subject, &deleted)]
        };
        Ok(Plan {
            answer: number,
            records,
            summary: format!(
                "{} version {number} of subject {subject:?}",
                verb(is_permanent)
            ),
        })
    }

    pub fn delete_subject(&self, subject: &str, is_permanent: bool) -> Result<Plan<Vec<i32>>> {
        self.require(Operation::Delete, subject)?;
        let versions = self.versions(subject, true)?;
        let is_soft_deleted = versions.iter().all(|version| version.is_deleted);
        if is_soft_deleted && !is_permanent {
            return Err(Code::SubjectSoftDeleted.because(format!(
                "Subject '{subject}' was soft deleted.Set permanent=true to delete permanently"
            )));
        }
        self.check_writable(Some(subject))?;
        let is_affected = |version: &Version| is_permanent || !version.is_deleted;
        let affected = versions.iter().filter(|version| is_affected(version));
        let numbers: Vec<i32> = affected.map(|version| version.number).collect();
        for number in &numbers {
            self.check_unreferenced(subject, *number, |other, it| {
                other != subject && is_affected(it)
            })?;
        }
        if !is_soft_deleted && is_permanent {
            return Err(Code::SubjectNotSoftDeleted.because(format!(
                "Subject '{subject}' was not deleted first before being permanently deleted"
            )));
        }
        let records = if is_permanent {
            let mut records = self.remove(versions.iter().rev().map(|version| (subject, version)));
            records.extend(self.remove_settings(subject));
            records
        } else {
            // It replaces an earlier record of this kind, so it covers the soft-deleted versions too.
            let last = versions.last().map_or(0, |version| version.number);
            vec![record::delete_subject(subject, last)]
        };
        Ok(Plan {
            answer: numbers,
            records,
            summary: format!("{} subject {subject:?}", verb(is_permanent)),
        })
    }

    pub(super) fn check_unreferenced(
        &self,
        subject: &str,
        number: i32,
        counts: impl Fn(&str, &Version) -> bool,
    ) -> Result<()> {
        let mut referrers = self.state.referrers(subject, number);
        if referrers.any(|(other, version)| counts(other, version)) {
            return Err(Code::Referenced.because(format!(
                "One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={subject},version={number}}}."
            )));
        }
        Ok(())
    }

    /// The records that remove versions for good.
    pub(super) fn remove<'v>(
        &self,
        versions: impl IntoIterator<Item = (&'v str, &'v Version)>,
    ) -> Vec<NewRecord> {
        let keys = versions
            .into_iter()
            .map(|(subject, it)| Key::Schema(subject.into(), it.number));
        let mut records: Vec<NewRecord> = keys.flat_map(|key| self.state.tombstones(key)).collect();
        if !records.is_empty() {
            records.splice(..0, self.state.highest_id_record());
        }
        records
    }

    fn remove_settings(&self, subject: &str) -> impl Iterator<Item = NewRecord> {
        let scope = || Some(subject.into());
        let mode = self
            .state
            .own_mode(Some(subject))
            .map(|_| Key::Mode(scope()));
        let config = self
            .state
            .own_config(Some(subject))
            .map(|_| Key::Config(scope()));
        mode.into_iter()
            .chain(config)
            .flat_map(|key| self.state.tombstones(key))
    }
}

fn verb(is_permanent: bool) -> &'static str {
    if is_permanent {
        "permanently deleted"
    } else {
        "deleted"
    }
}
