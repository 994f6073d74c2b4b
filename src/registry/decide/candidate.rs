//! Parses the schema of a request, and finds the stored version that it equals.
//!
//! Each registry stores a schema in its own formatting. So if no version has the same text, the stored texts are parsed
//! and compared in ours. Protobuf's meaning is compared last, so it never takes a schema away from an equal version.

use super::Context;
use crate::config::Config;
use crate::contract::Contract;
use crate::failure::{Code, Failure, Result};
use crate::host::Operation;
use crate::limits::{NAME_BYTES_MAX, REFERENCES_MAX};
use crate::memory::Allowance;
use crate::schema::{Content, Fingerprint, MeaningHash, Reference, Schema, in_default_context};
use crate::state::{LATEST, Version};
use millstream_schemas::{Dependency, Meaning, Omissions, ParsedSchema, SchemaType};
use std::cell::{LazyCell, OnceCell};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// Its key is random, so nobody can construct two texts with the same hash.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The schema of a request.
pub struct Submitted {
    pub content: Content,
    pub normalize: bool,
}

/// A submitted schema whose references have version numbers. It is parsed when it is first needed.
pub(super) struct Candidate<'a> {
    pub content: Content,
    pub normalize: bool,
    allowance: &'a Allowance,
    sources: Sources<'a>,
    parsed: OnceCell<Result<Parsed>>,
}

pub(super) struct Parsed {
    pub schema: ParsedSchema,
    /// Why it is good enough for a lookup, but not for a new version.
    pub flaw: Option<Failure>,
    fingerprint: Fingerprint,
}

impl Candidate<'_> {
    pub fn parsed(&self) -> Result<&Parsed> {
        let parse = || {
            let Content { kind, text, .. } = &self.content;
            let parser = kind.parser().map_err(Failure::invalid_schema)?;
            let dependencies = borrow(&self.sources);
            self.allowance
                .admit_schema(parser, text, &dependencies)
                .map_err(Failure::invalid_schema)?;
            let (schema, flaw) = match ParsedSchema::parse(parser, text, &dependencies) {
                Ok(schema) => (schema, None),
                Err(flaw) => match ParsedSchema::parse_stored(parser, text, &dependencies) {
                    Ok(schema) => (schema, Some(Failure::invalid_schema(flaw))),
                    Err(_) => return Err(Failure::invalid_schema(flaw)),
                },
            };
            let fingerprint = fingerprint(&schema);
            Ok(Parsed {
                schema,
                flaw,
                fingerprint,
            })
        };
        self.parsed
            .get_or_init(parse)
            .as_ref()
            .map_err(Failure::clone)
    }

    /// The schema, if it is fit for a new version.
    pub fn valid(&self, config: &Config) -> Result<&ParsedSchema> {
        match self.parsed()? {
            Parsed {
                flaw: Some(flaw), ..
            } if config.validate_new_schemas != Some(false) => Err(flaw.code.because(format!(
                "{}; to accept it, set validateNewSchemas to false in the subject's configuration",
                flaw.message
            ))),
            Parsed { schema, .. } => Ok(schema),
        }
    }
}

fn fingerprint(schema: &ParsedSchema) -> Fingerprint {
    Fingerprint {
        canonical: HASHER.hash_one(schema.canonical()),
        normalized: HASHER.hash_one(schema.normalized()),
        resolved: schema
            .normalized_and_resolved()
            .map(|it| HASHER.hash_one(it)),
        meaning: hash_meaning(schema.meaning().unwrap_or_default()),
    }
}

fn hash_meaning(meaning: Meaning) -> MeaningHash {
    MeaningHash {
        content: HASHER.hash_one(meaning.content),
        order: HASHER.hash_one(meaning.order),
    }
}

impl<'a> Context<'a> {
    /// The version of a subject that equals the schema. Failing that, it is the one that Karapace would find, because a
    /// producer that does not register schemas has no other. A registration adds a version with what Karapace has dropped.
    pub fn look_up(
        &self,
        subject: &str,
        submitted: &Submitted,
        with_deleted: bool,
    ) -> Result<&'a Version> {
        self.require(Operation::Describe, subject)?;
        let versions = self.versions(subject, with_deleted)?;
        let config = self.state.config(Some(subject));
        let candidate = self.candidate(&submitted.content, submitted.normalize, &config)?;
        let own = &candidate.content.contract;
        let contracts = [own, &self.inherit(subject, own, &config)];
        let is_eligible = |it: &Version| with_deleted || !it.is_deleted;
        let find = |omissions| self.find(&candidate, &contracts, omissions, versions, is_eligible);
        let found = match find(Omissions::Harmless)? {
            None if versions.iter().any(|it| it.is_from_karapace) => find(Omissions::All)?,
            found => found,
        };
        found.ok_or_else(Failure::no_schema)
    }

    /// The contract that a new version gets: its own or else the latest version's, between defaults and overrides.
    pub(super) fn inherit(&self, subject: &str, own: &Contract, config: &Config) -> Contract {
        let latest = self.state.version(subject, LATEST);
        let specific = latest.map_or_else(|| own.clone(), |it| own.or(&it.content().contract));
        config.defaults().merge(specific).merge(config.overrides())
    }

    pub(super) fn candidate(
        &self,
        content: &Content,
        normalize: bool,
        config: &Config,
    ) -> Result<Candidate<'a>> {
        if content.text.trim().is_empty() {
            return Err(Code::InvalidSchema.because("Empty schema"));
        }
        if content.references.len() > REFERENCES_MAX {
            return Err(Failure::invalid_schema(too_many_references()));
        }
        let mut content = content.clone();
        for reference in &mut content.references {
            if reference.name.is_empty() || reference.name.len() > NAME_BYTES_MAX {
                let reason =
                    format!("the name of a reference must have 1 to {NAME_BYTES_MAX} bytes");
                return Err(Failure::invalid_schema(reason));
            }
            let subject = in_default_context(&reference.subject);
            reference.subject = subject
                .ok_or_else(|| Failure::unsupported("contexts"))?
                .to_owned();
            self.require_version(&reference.subject, reference.version)?;
            reference.version = self
                .target(reference)
                .map_err(Failure::invalid_schema)?
                .number;
        }
        let mut sources = Vec::new();
        self.collect(&content, &mut Vec::new(), &mut sources)
            .map_err(Failure::invalid_schema)?;
        Ok(Candidate {
            normalize: normalize || config.normalize == Some(true),
            content,
            allowance: self.allowance,
            sources,
            parsed: OnceCell::new(),
        })
    }

    /// The eligible version that a request stands for. The contracts are tried in order.
    pub(super) fn find<'v>(
        &self,
        candidate: &Candidate<'_>,
        contracts: &[&Contract],
        omissions: Omissions,
        versions: &'v [Version],
        is_eligible: impl Fn(&Version) -> bool,
    ) -> Result<Option<&'v Version>> {
        for by_meaning in [false, true] {
            for &contract in contracts {
                let matches = |it: &Version| {
                    is_eligible(it) && contract.matches(&it.content().contract, it.number)
                };
                let found = match by_meaning {
                    false => self.find_equal(candidate, versions, matches)?,
                    true => self.find_equivalent(candidate, omissions, versions, matches)?,
                };
                let Some(found) = found else { continue };
                if found.content().contract == *contract {
                    return Ok(Some(found));
                }
                // Confluent's registry prefers the exact contract to one that adds `confluent:version`.
                let is_exact = |it: &Version| is_eligible(it) && it.content().contract == *contract;
                let is_copy = |it: &&Version| {
                    let [own, other] = [*it, found].map(Version::content);
                    (&own.kind, &own.text, &own.references)
                        == (&other.kind, &other.text, &other.references)
                };
                let exact = versions.iter().rfind(|it| is_exact(it) && is_copy(it));
                return Ok(exact.or(Some(found)));
            }
        }
        Ok(None)
    }

    /// The latest eligible Protobuf version that means the same as the candidate, in another spelling.
    fn find_equivalent<'v>(
        &self,
        candidate: &Candidate<'_>,
        omissions: Omissions,
        versions: &'v [Version],
        is_eligible: impl Fn(&Version) -> bool,
    ) -> Result<Option<&'v Version>> {
        let Content {
            kind, references, ..
        } = &candidate.content;
        if !kind.is_protobuf() {
            return Ok(None);
        }
        let Parsed {
            schema,
            fingerprint: wanted,
            ..
        } = candidate.parsed()?;
        let in_karapace = LazyCell::new(|| {
            let meanings = schema.meanings_in_karapace(omissions);
            Vec::from_iter(meanings.into_iter().map(hash_meaning))
        });
        for version in versions.iter().rev() {
            let content = version.content();
            let is_comparable = content.kind == *kind
                && is_eligible(version)
                && references.iter().all(|it| content.references.contains(it));
            if !is_comparable {
                continue;
            }
            let Some(stored) = self.fingerprint_of(&version.schema)? else {
                continue;
            };
            let means = |wanted: MeaningHash| {
                wanted.content == stored.meaning.content
                    && (candidate.normalize || wanted.order == stored.meaning.order)
            };
            // As in Confluent's registry, an author's own spelling makes a new version. A compiler's or another
            // registry's does not.
            let ignores_spelling = || {
                candidate.normalize
                    || schema.is_descriptor()
                    || version.is_from_karapace
                    || HASHER.hash_one(&content.text) != stored.canonical
            };
            let is_equivalent = stored.canonical == wanted.canonical
                || means(wanted.meaning) && ignores_spelling()
                || version.is_from_karapace && in_karapace.iter().copied().any(means);
            if is_equivalent && self.adds_only_built_in_files(&content.references, references)? {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// Serializers send no references to built-in files, but other tools register them.
    fn adds_only_built_in_files(&self, stored: &[Reference], sent: &[Reference]) -> Result<bool> {
        for reference in stored.iter().filter(|it| !sent.contains(it)) {
            self.check_time()?;
            let file = self.target(reference).map(|it| Dependency {
                name: &reference.name,
                text: &it.content().text,
            });
            let Ok(file) = file else { return Ok(false) };
            self.allowance
                .admit_schema(SchemaType::Protobuf, file.text, &[])
                .map_err(Failure::invalid_schema)?;
            if !file.is_built_in() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The latest eligible version with the candidate's schema and references. An equal text is preferred.
    pub(super) fn find_equal<'v>(
        &self,
        candidate: &Candidate<'_>,
        versions: &'v [Version],
        is_eligible: impl Fn(&Version) -> bool,
    ) -> Result<Option<&'v Version>> {
        let Content {
            kind,
            text,
            references,
            ..
        } = &candidate.content;
        let is_subset =
            |some: &[Reference], all: &[Reference]| some.iter().all(|it| all.contains(it));
        let is_comparable = |version: &&Version| {
            let stored = version.content();
            stored.kind == *kind
                && is_subset(references, &stored.references)
                && is_subset(&stored.references, references)
                && is_eligible(version)
        };
        let all = versions.iter().rev();
        let versions: Vec<&Version> = all.clone().filter(is_comparable).collect();
        let with_text = |text: &str| {
            versions
                .iter()
                .copied()
                .find(|it| it.content().text == text)
        };
        if let Some(found) = with_text(text) {
            return Ok(Some(found));
        }
        let parsed = candidate.parsed()?;
        if let Some(found) = with_text(parsed.schema.canonical()) {
            return Ok(Some(found));
        }
        // The order of a JSON object's members means nothing, and Karapace does not keep it.
        let ignores_order = candidate.normalize || !kind.is_protobuf();
        let wanted = parsed.fingerprint;
        for version in versions {
            let is_equal = self.fingerprint_of(&version.schema)?.is_some_and(|stored| {
                stored.canonical == wanted.canonical
                    || ignores_order && stored.normalized == wanted.normalized
            });
            if is_equal {
                return Ok(Some(version));
            }
        }
        // A generated Avro class defines the types that its registered schema references.
        let may_be_inlined = references.is_empty() && wanted.resolved.is_some();
        for version in all.filter(|it| may_be_inlined && !it.content().references.is_empty()) {
            if version.content().kind == *kind
                && is_eligible(version)
                && (self.fingerprint_of(&version.schema)?)
                    .is_some_and(|it| it.resolved == wanted.resolved)
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// `None` if the schema cannot be parsed.
    fn fingerprint_of(&self, schema: &Schema) -> Result<Option<Fingerprint>> {
        if let Some(known) = schema.fingerprint.get() {
            return Ok(Some(*known));
        }
        self.check_time()?;
        let parsed = self.parse_stored(&schema.content).ok();
        Ok(parsed.map(|parsed| *schema.fingerprint.get_or_init(|| fingerprint(&parsed))))
    }

    pub fn parse_stored(&self, content: &Content) -> std::result::Result<ParsedSchema, String> {
        let mut sources = Vec::new();
        self.collect(content, &mut Vec::new(), &mut sources)?;
        let (parser, dependencies) = (content.kind.parser()?, borrow(&sources));
        self.allowance
            .admit_schema(parser, &content.text, &dependencies)?;
        ParsedSchema::parse_stored(parser, &content.text, &dependencies)
    }

    pub(super) fn target(&self, reference: &Reference) -> std::result::Result<&'a Version, String> {
        let Reference {
            name,
            subject,
            version,
        } = reference;
        let target = in_default_context(subject).and_then(|it| self.state.version(it, *version));
        target.ok_or_else(|| {
            format!("the reference '{name}' names version {version} of subject '{subject}', which does not exist")
        })
    }

    /// Adds what a schema references, each after its own references. The first use of a name counts.
    fn collect<'c>(
        &self,
        content: &'c Content,
        seen: &mut Vec<&'c str>,
        sources: &mut Sources<'a>,
    ) -> std::result::Result<(), String>
    where
        'a: 'c,
    {
        for reference in &content.references {
            let name = reference.name.as_str();
            if seen.contains(&name) {
                continue;
            }
            if seen.len() == REFERENCES_MAX {
                return Err(too_many_references());
            }
            seen.push(name);
            let target = self.target(reference)?.content();
            if target.kind != content.kind {
                return Err(format!(
                    "the reference '{name}' has the type {}",
                    target.kind.as_str()
                ));
            }
            self.collect(target, seen, sources)?;
            sources.push((name.to_owned(), &target.text));
        }
        Ok(())
    }
}

fn too_many_references() -> String {
    format!("it has more than {REFERENCES_MAX} references, direct or not")
}

/// The names and texts of all that a schema references.
type Sources<'a> = Vec<(String, &'a str)>;

fn borrow<'a>(sources: &'a Sources<'_>) -> Vec<Dependency<'a>> {
    sources
        .iter()
        .map(|(name, text)| Dependency { name, text })
        .collect()
}
