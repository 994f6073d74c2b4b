//! Subjects, versions and settings, as the topic's records leave them. Applying a record parses no schema.

use crate::config::{Compatibility, Config, Mode};
use crate::contract::bytes_of;
use crate::host::{NewRecord, Record};
use crate::limits::ENTRY_BYTES;
use crate::record::{self, Change, Key, Parsed, Scope};
use crate::schema::{Content, Guid, Schema, in_default_context};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The version number that stands for the latest one.
pub const LATEST: i32 = -1;

#[derive(Clone, Debug)]
pub struct Version {
    pub number: i32,
    pub id: i32,
    /// Soft-deleted: hidden from its subject, but still served by id.
    pub is_deleted: bool,
    /// Karapace wrote its record, so a Protobuf text may lack parts of the schema that was registered.
    pub is_from_karapace: bool,
    pub timestamp: i64,
    pub schema: Arc<Schema>,
}

impl Version {
    pub fn content(&self) -> &Content {
        &self.schema.content
    }
}

/// A subject and a version number.
type Place = (Arc<str>, i32);

/// Sorts before every other place.
fn first_place() -> Place {
    (Arc::default(), i32::MIN)
}

#[derive(Clone, Default)]
pub struct State {
    default_level: Compatibility,
    /// Each has at least one version. They are sorted by number.
    subjects: BTreeMap<Arc<str>, Vec<Version>>,
    by_id: BTreeSet<(i32, Place)>,
    by_guid: BTreeSet<(Guid, Place)>,
    /// A version, and a version that references it.
    referrers: BTreeSet<(Place, Place)>,
    configs: BTreeMap<Scope, Arc<Config>>,
    modes: BTreeMap<Scope, Mode>,
    /// Other spellings of a key that have a value in the log. Each needs a tombstone of its own, or its value would
    /// return when ours expires.
    spellings: BTreeSet<(Key, Arc<[u8]>)>,
    highest_id: i32,
    /// The highest id that survives the removal of all versions.
    recorded_highest_id: i32,
    id_count: usize,
    bytes: usize,
}

impl State {
    pub fn new(default_level: Compatibility) -> State {
        State {
            default_level,
            ..State::default()
        }
    }

    /// Returns why the record, or a part of it, has no effect.
    pub fn apply(&mut self, record: &Record, parsed: Parsed) -> Option<String> {
        let mut warning = parsed.skipped;
        self.reserve_ids(parsed.id.unwrap_or_default());
        if let Some(key) = parsed.respelled {
            let bytes = ENTRY_BYTES + 2 * record.key.len();
            let spelling = (key, record.key.as_slice().into());
            if record.value.is_some() {
                self.bytes += bytes * usize::from(self.spellings.insert(spelling));
            } else {
                self.bytes -= bytes * usize::from(self.spellings.remove(&spelling));
            }
        }
        match parsed.change {
            Change::Nothing => {}
            Change::Version(subject, number, version) => {
                self.remove_version(&subject, number);
                if let Some(version) = version {
                    warning = warning.or_else(|| self.collision(&version));
                    self.insert_version(subject, version);
                }
            }
            Change::Config(scope, config) => {
                if let Some((name, _)) = config.iter().flat_map(Config::unsupported).next() {
                    warning = Some(format!("its setting {name:.40} is not supported"));
                }
                let bytes = |config: &Config| scope_bytes(&scope) + bytes_of(config);
                self.bytes -= self.configs.remove(&scope).map_or(0, |old| bytes(&old));
                self.bytes += config.as_ref().map_or(0, bytes);
                self.configs
                    .extend(config.map(|config| (scope, Arc::new(config))));
            }
            Change::Mode(scope, mode) => {
                self.bytes -= self.modes.remove(&scope).map_or(0, |_| scope_bytes(&scope));
                self.bytes += mode.map_or(0, |_| scope_bytes(&scope));
                self.modes.extend(mode.map(|mode| (scope, mode)));
            }
            Change::DeleteSubject(subject, last) => {
                for version in self.subjects.get_mut(&subject).into_iter().flatten() {
                    version.is_deleted |= version.number <= last;
                }
            }
            Change::ClearSubject(scope) => {
                let deleted = self
                    .versions_in(scope.as_deref())
                    .filter(|(_, it)| it.is_deleted);
                let deleted: Vec<Place> =
                    deleted.map(|(name, it)| (name.into(), it.number)).collect();
                for (subject, number) in deleted {
                    self.remove_version(&subject, number);
                }
            }
            Change::HighestId(id) => {
                self.recorded_highest_id = id;
                self.reserve_ids(id);
            }
        }
        warning
    }

    /// Makes sure that new ids are higher than this one.
    pub fn reserve_ids(&mut self, highest: i32) {
        self.highest_id = self.highest_id.max(highest);
    }

    /// Skips an id for each of so many records that cannot be read, since each may have given one.
    pub fn skip_ids(&mut self, records: i64) {
        let count = records.clamp(0, i64::from(i32::MAX / 2)) as i32;
        self.highest_id = self.highest_id.saturating_add(count);
    }

    /// Says so if the version's id already names another schema, which only the topic's other writers can bring about.
    fn collision(&self, version: &Version) -> Option<String> {
        let (subject, holder) = self.with_id(version.id).next()?;
        (holder.content().text != version.content().text).then(|| {
            let id = version.id;
            format!("its id {id} already names another schema, of the subject {subject:.200}")
        })
    }

    fn insert_version(&mut self, subject: Arc<str>, mut version: Version) {
        let known = self.subjects.get_key_value(&subject);
        let subject = known.map_or(subject, |(name, _)| name.clone());
        let holder = self.with_id(version.id).next();
        match holder.map(|(_, other)| other.schema.clone()) {
            Some(shared)
                if shared.guid == version.schema.guid && shared.content == *version.content() =>
            {
                version.schema = shared;
            }
            Some(_) => {}
            None => self.id_count += 1,
        }
        self.bytes += ENTRY_BYTES + subject.len() + self.unshared_bytes(&version);
        let place = (subject.clone(), version.number);
        let targets = targets(&version).map(|target| (target, place.clone()));
        self.referrers.extend(targets);
        self.by_id.insert((version.id, place.clone()));
        self.by_guid.insert((version.schema.guid, place));
        let versions = self
            .subjects
            .entry(subject)
            .or_insert_with(|| Vec::with_capacity(1));
        let index = versions.partition_point(|other| other.number < version.number);
        versions.insert(index, version);
    }

    fn remove_version(&mut self, subject: &Arc<str>, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else {
            return;
        };
        let Ok(index) = versions.binary_search_by_key(&number, |version| version.number) else {
            return;
        };
        let version = versions.remove(index);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        let place = (subject.clone(), number);
        for target in targets(&version) {
            self.referrers.remove(&(target, place.clone()));
        }
        self.by_id.remove(&(version.id, place.clone()));
        self.by_guid.remove(&(version.schema.guid, place));
        self.bytes -= ENTRY_BYTES + subject.len() + self.unshared_bytes(&version);
        if self.with_id(version.id).next().is_none() {
            self.id_count -= 1;
        }
    }

    /// The bytes of a schema that no version in the state shares.
    fn unshared_bytes(&self, version: &Version) -> usize {
        let is_shared = Arc::strong_count(&version.schema) > 1
            && self
                .with_id(version.id)
                .any(|(_, it)| Arc::ptr_eq(&it.schema, &version.schema));
        if is_shared { 0 } else { version.schema.bytes }
    }

    /// In the order of their names.
    pub fn subjects<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a [Version])> {
        let from = self
            .subjects
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(name, versions)| (&**name, versions.as_slice()))
            .take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// Including the soft-deleted ones.
    pub fn versions(&self, subject: &str) -> &[Version] {
        self.subjects.get(subject).map_or(&[], Vec::as_slice)
    }

    /// The versions of one subject, or of all.
    pub fn versions_in<'a>(
        &'a self,
        subject: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a Version)> {
        self.subjects(subject.unwrap_or_default())
            .take_while(move |(name, _)| subject.is_none_or(|subject| subject == *name))
            .flat_map(|(name, versions)| versions.iter().map(move |version| (name, version)))
    }

    /// A number finds a soft-deleted version too, but [`LATEST`] does not.
    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        let versions = self.versions(subject);
        if number == LATEST {
            return versions.iter().rfind(|version| !version.is_deleted);
        }
        let index = versions.binary_search_by_key(&number, |version| version.number);
        versions.get(index.ok()?)
    }

    fn indexed<'a, K: Ord + Clone>(
        &'a self,
        index: &'a BTreeSet<(K, Place)>,
        key: K,
    ) -> impl Iterator<Item = (&'a str, &'a Version)> {
        index
            .range((key.clone(), first_place())..)
            .take_while(move |(found, _)| *found == key)
            .filter_map(|(_, (subject, number))| {
                Some((&**subject, self.version(subject, *number)?))
            })
    }

    pub fn with_id(&self, id: i32) -> impl Iterator<Item = (&str, &Version)> {
        self.indexed(&self.by_id, id)
    }

    pub fn with_guid(&self, guid: Guid) -> impl Iterator<Item = (&str, &Version)> {
        self.indexed(&self.by_guid, guid)
    }

    /// The versions that reference this one directly.
    pub fn referrers(
        &self,
        subject: &str,
        number: i32,
    ) -> impl Iterator<Item = (&str, &Version)> + use<'_> {
        self.indexed(&self.referrers, (subject.into(), number))
    }

    /// The subject that a name stands for.
    pub fn resolve_alias<'a>(&'a self, subject: &'a str) -> &'a str {
        let alias = self
            .own_config(Some(subject))
            .and_then(|it| it.alias.as_deref());
        let alias = alias.and_then(in_default_context);
        alias.filter(|alias| !alias.is_empty()).unwrap_or(subject)
    }

    /// The subjects that are aliases, each with the subject that it stands for.
    pub fn aliases(&self) -> impl Iterator<Item = (&str, &str)> {
        let names = self.configs.keys().flatten();
        names
            .map(|name| (&**name, self.resolve_alias(name)))
            .filter(|(name, subject)| name != subject)
    }

    pub fn own_config(&self, subject: Option<&str>) -> Option<&Config> {
        self.configs.get(&subject.map(Arc::from)).map(Arc::as_ref)
    }

    /// The settings that apply. They have a compatibility level.
    pub fn config(&self, subject: Option<&str>) -> Config {
        let own = |subject| self.own_config(subject).cloned().unwrap_or_default();
        let mut config = own(subject).or(own(None));
        config.compatibility_level.get_or_insert(self.default_level);
        config
    }

    pub fn own_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&subject.map(Arc::from)).copied()
    }

    /// The mode that applies.
    pub fn mode(&self, subject: Option<&str>) -> Mode {
        match self.own_mode(None).unwrap_or_default() {
            Mode::ReadonlyOverride => Mode::ReadonlyOverride,
            global => self.own_mode(subject).unwrap_or(global),
        }
    }

    pub fn highest_id(&self) -> i32 {
        self.highest_id
    }

    /// The record that must precede the removal of a version, so that compaction cannot free its id.
    pub fn highest_id_record(&self) -> Option<NewRecord> {
        (self.recorded_highest_id < self.highest_id).then(|| record::highest_id(self.highest_id))
    }

    /// The records that remove a key in all its spellings.
    pub fn tombstones(&self, key: Key) -> impl Iterator<Item = NewRecord> {
        let own = key.to_bytes();
        let from = self.spellings.range((key.clone(), Arc::default())..);
        from.take_while(move |(found, _)| *found == key)
            .map(|(_, spelling)| spelling.to_vec())
            .chain([own])
            .map(|key| NewRecord { key, value: None })
    }

    /// The numbers of subjects, versions and ids.
    pub fn counts(&self) -> (usize, usize, usize) {
        (self.subjects.len(), self.by_id.len(), self.id_count)
    }

    /// The size of a clone, which shares the schemas, by estimate.
    pub fn clone_bytes(&self) -> usize {
        let settings = self.configs.len() + self.modes.len() + self.spellings.len();
        ENTRY_BYTES * (self.by_id.len() + self.referrers.len() + settings)
    }

    /// Its size in memory, by estimate.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

fn scope_bytes(scope: &Scope) -> usize {
    ENTRY_BYTES + scope.as_deref().map_or(0, str::len)
}

fn targets(version: &Version) -> impl Iterator<Item = Place> {
    let references = version.content().references.iter();
    references.filter_map(|it| Some((in_default_context(&it.subject)?.into(), it.version)))
}
