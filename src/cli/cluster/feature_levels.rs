//! `cluster features upgrade` and `downgrade`: changes the finalized feature levels (KIP-584, KIP-778, KIP-1022).

use super::features;
use crate::client::{Client, Connect, Deadline, To};
use crate::failure::Failure;
use crate::output::{Out, Table};
use clap::{ArgGroup, Args, Subcommand};
use millstream::metadata::versions::{KRAFT_VERSION, LATEST};
use millstream::metadata::{ELR_VERSION, GROUP_VERSION, METADATA_VERSION};
use millstream::sorted::SortedMap;
use millstream::wire::{
    ApiVersionsResponse, FeatureUpdate, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use serde_json::{Value, json};
use std::time::Duration;

/// How long the command waits at most for the bootstrap broker to show the new levels.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Kafka's `upgrade_type`.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The names of the metadata versions, from level [`OLDEST`] on.
#[rustfmt::skip] // a table
const METADATA_VERSIONS: [&str; 27] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2", "3.7-IV0",
    "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0", "4.0-IV1", "4.0-IV2",
    "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0", "4.4-IV0", "4.4-IV1", "4.4-IV2",
];
const OLDEST: i16 = 7;

const _: () = assert!(OLDEST + METADATA_VERSIONS.len() as i16 - 1 == LATEST);

/// For each feature, the metadata versions from which Kafka defaults to its levels 1, 2 and so on. `kraft.version` is
/// left out: it changes how the voters are found, which should not be a side effect.
const DEFAULT_FROM: [(&str, &[i16]); 5] = [
    (ELR_VERSION, &[26]),
    (GROUP_VERSION, &[22]),
    ("share.version", &[28, 31]),
    ("streams.version", &[29]),
    ("transaction.version", &[24, 24]),
];

#[derive(Subcommand)]
pub(super) enum Change {
    /// Raises feature levels, all or none. Most metadata versions cannot be downgraded afterwards.
    Upgrade(Levels),
    /// Lowers feature levels, all or none. Level 0 disables a feature.
    Downgrade {
        #[command(flatten)]
        levels: Levels,

        /// Even if metadata is lost, where the controller supports that.
        #[arg(long = "unsafe")]
        is_unsafe: bool,
    },
}

#[derive(Args)]
#[command(group(ArgGroup::new("wanted").required(true).args(["release_version", "feature"])))]
pub(super) struct Levels {
    /// The metadata version of this Kafka release, such as 4.4 or 4.2-IV1, and its default levels of the other features
    /// except kraft.version.
    #[arg(long, value_name = "VERSION", value_parser = metadata_version)]
    release_version: Option<i16>,

    /// A feature and its new level.
    #[arg(long, value_name = "NAME=LEVEL", value_delimiter = ',', value_parser = feature_level)]
    feature: Vec<(String, i16)>,

    /// Only ask the controller whether it would accept the change.
    #[arg(long)]
    dry_run: bool,
}

type ByFeature = SortedMap<String, i16>;

impl Change {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let (levels, upgrade_type) = match self {
            Change::Upgrade(levels) => (levels, UPGRADE),
            Change::Downgrade {
                levels,
                is_unsafe: false,
            } => (levels, SAFE_DOWNGRADE),
            Change::Downgrade {
                levels,
                is_unsafe: true,
            } => (levels, UNSAFE_DOWNGRADE),
        };
        let mut client = Client::new(connect);
        let before = finalized(&mut client)?;
        let wanted = levels.wanted(&before, upgrade_type == UPGRADE)?;
        // A Millstream controller skips an upgrade of `kraft.version` that comes with a metadata version, so that Kafka's
        // `kafka-features.sh upgrade --release-version` works. Asked for that feature alone, it refuses.
        if let Some(&to) = wanted.get(KRAFT_VERSION)
            && wanted.contains_key(METADATA_VERSION)
        {
            let alone = ByFeature::from_iter([(KRAFT_VERSION.to_owned(), to)]);
            update(&mut client, &alone, upgrade_type, true)?;
        }
        update(&mut client, &wanted, upgrade_type, levels.dry_run)?;
        if !levels.dry_run {
            // So that the next command sees the change. It stands either way, so a failure is not reported.
            let is_stale =
                |now: &ByFeature| wanted.iter().any(|(name, it)| level(now, name) != *it);
            let _ = Deadline::after(APPLY_TIMEOUT).retry(|| finalized(&mut client), is_stale);
        }
        let mut out = Out::new(connect.json);
        if out.json {
            let documents = wanted
                .iter()
                .map(|(name, to)| json!({"name": name, "from": level(&before, name), "to": to}));
            let documents = Value::from_iter(documents);
            out.document(&json!({"features": documents, "executed": !levels.dry_run}))?;
            return out.flush();
        }
        let table = Table::of(&wanted)
            .column("FEATURE", |(name, _)| name)
            .column(">FROM", |(name, _)| level(&before, name))
            .column(">TO", |(_, to)| to)
            .build();
        out.table(&table)?;
        if levels.dry_run {
            out.line("dry run; the controller would accept this")?;
        }
        out.flush()
    }
}

impl Levels {
    /// The levels to request. A release moves the other features only in the direction of the command.
    fn wanted(&self, current: &ByFeature, is_upgrade: bool) -> Result<ByFeature, Failure> {
        let mut wanted = ByFeature::new();
        for (name, level) in &self.feature {
            if wanted.insert(name.clone(), *level).is_some() {
                return Err(Failure::new(format!("--feature names {name} twice")));
            }
        }
        if let Some(version) = self.release_version {
            wanted.insert(METADATA_VERSION.to_owned(), version);
            for (name, since) in DEFAULT_FROM {
                let default = since.iter().filter(|since| **since <= version).count() as i16;
                let current = level(current, name);
                if default != current && (default > current) == is_upgrade {
                    wanted.insert(name.to_owned(), default);
                }
            }
        }
        Ok(wanted)
    }
}

/// A feature that is not finalized has level 0.
fn level(levels: &ByFeature, name: &str) -> i16 {
    levels.get(name).copied().unwrap_or(0)
}

fn finalized(client: &mut Client) -> Result<ByFeature, Failure> {
    let reply = features::describe(client)?;
    let response: ApiVersionsResponse = reply.body()?;
    let features = response.finalized_features.iter();
    Ok(features
        .map(|it| (it.name.to_string(), it.max_version_level))
        .collect())
}

fn update(
    client: &mut Client,
    wanted: &ByFeature,
    upgrade_type: i8,
    validate_only: bool,
) -> Result<(), Failure> {
    let updates = wanted.iter().map(|(name, level)| FeatureUpdate {
        feature: name.as_str().into(),
        max_version_level: *level,
        upgrade_type,
        ..Default::default()
    });
    let request = UpdateFeaturesRequest {
        timeout_ms: client.timeout_ms(),
        feature_updates: updates.collect(),
        validate_only,
    };
    let reply = client.call(To::Controller, &request)?;
    let response: UpdateFeaturesResponse = reply.body()?;
    let message = response.error_message.as_deref();
    Failure::check("the features", response.error_code, message)?;
    // Controllers before Kafka 4.0 decide each feature by itself.
    match response.results.iter().find(|it| !it.error_code.is_none()) {
        Some(it) => Err(
            Failure::refused(&it.feature, it.error_code, it.error_message.as_deref())
                .advise("`millstream cluster features` shows whether the others have changed"),
        ),
        None => Ok(()),
    }
}

/// The level of `4.2-IV0`, or the last one of `4.2` or `4.2.1`.
fn metadata_version(text: &str) -> Result<i16, String> {
    let release = match text.match_indices('.').nth(1) {
        Some((at, _)) => &text[..at],
        None => text,
    };
    let is_meant = |name: &&str| *name == text || name.split('-').next() == Some(release);
    match METADATA_VERSIONS.iter().rposition(is_meant) {
        Some(at) => Ok(OLDEST + at as i16),
        None => Err(format!(
            "expected a release of Kafka from {} to {}; name a later level with --feature {METADATA_VERSION}=LEVEL",
            METADATA_VERSIONS[0],
            METADATA_VERSIONS[METADATA_VERSIONS.len() - 1],
        )),
    }
}

fn feature_level(text: &str) -> Result<(String, i16), String> {
    let (name, level) = crate::key_value(text)?;
    let level = level.trim().parse().ok().filter(|level: &i16| *level >= 0);
    Ok((name, level.ok_or("expected a level from 0 to 32767")?))
}
