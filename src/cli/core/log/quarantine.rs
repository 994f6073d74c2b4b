//! `log quarantine`: lists, exports and deletes the entries of a broker's quarantine, and the deleted logs that it still keeps.

use super::{export, places};
use crate::failure::Failure;
use crate::output::{Out, Table, or_none};
use crate::time;
use clap::{Args, Subcommand};
use millstream::internal::{DeletedName, link_target};
use millstream::limits::FILE_NAME_BYTES_MAX;
use millstream::store::files;
use millstream::store::quarantine::{EntryName, Reason, prepare_deletion, segment_bytes};
use millstream::sys::Files;
use millstream::types::Timestamp;
use serde_json::{Value, json};
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Shows, exports and deletes records that a broker has quarantined, or still keeps of a deleted topic. The broker may be running.
#[derive(Args)]
pub(super) struct Quarantine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists the entries, oldest first.
    List(Selection),
    /// Prints the records of the entries as JSON lines, which `millstream produce --input json` reads.
    ///
    /// Transaction markers and aborted records are left out. The entries must all be of one topic.
    Export(Selection),
    /// Deletes entries. Without --execute it only shows which.
    ///
    /// An entry with the reason `stray` is deleted only if it is named itself. Of a symbolic link only the link is deleted.
    Purge {
        #[command(flatten)]
        selection: Selection,

        /// Delete the entries.
        #[arg(long)]
        execute: bool,
    },
}

#[derive(Args)]
struct Selection {
    /// Log directories, or single entries as `list` shows them.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,

    /// Only entries of this topic.
    #[arg(short, long)]
    topic: Option<String>,

    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// A `-stray` or `-delete` directory.
pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) topic: String,
    pub(super) partition: i32,
    since: Option<Timestamp>,
    kind: Kind,
    bytes: u64,
    /// Where it leads, if it is a symbolic link.
    target: Option<PathBuf>,
    /// The command line names the entry, not only its log directory.
    is_named: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Quarantined(Reason),
    /// A `-stray` directory that the quarantine has not named.
    Stray,
    Deleted,
}

impl Quarantine {
    pub(super) fn print(self, writer: Box<dyn Write>) -> Result<(), Failure> {
        let (Command::List(selection)
        | Command::Export(selection)
        | Command::Purge { selection, .. }) = &self.command;
        let entries = selection.entries()?;
        let mut out = Out::to(writer, selection.json);
        let result = match self.command {
            Command::List(_) => list(&entries, &mut out),
            Command::Export(Selection {
                topic: Some(topic), ..
            }) if entries.is_empty() => {
                let what = format!("there is no quarantine entry of topic {topic}");
                Err(Failure::new(what).advise("`millstream log quarantine list` shows the entries"))
            }
            Command::Export(_) => export::print(&entries, &mut out),
            Command::Purge { execute, .. } => purge(entries, execute, &mut out),
        };
        out.flush().and(result)
    }
}

impl Selection {
    fn entries(&self) -> Result<Vec<Entry>, Failure> {
        let mut entries = Vec::new();
        for given in &self.paths {
            // A link's own name says what the entry is.
            if let Ok(link) = std::path::absolute(given.components().as_path())
                && link.is_symlink()
                && let Some(entry) = Entry::read(&link, true)?
            {
                entries.push(entry);
                continue;
            }
            let path = fs::canonicalize(given).map_err(|error| failure(given, &error))?;
            if let Some(entry) = Entry::read(&path, true)? {
                entries.push(entry);
                continue;
            }
            let before = entries.len();
            for child in places::entries(&path)?.1 {
                entries.extend(Entry::read(&child, false)?);
            }
            if entries.len() == before && !path.join("meta.properties").exists() {
                let what = format!(
                    "{} is neither a log directory nor a quarantine entry",
                    given.display()
                );
                return Err(Failure::new(what).advise("name a directory of log.dirs"));
            }
        }
        if let Some(topic) = &self.topic {
            entries.retain(|entry| entry.is_of(topic));
            for entry in &mut entries {
                entry.topic.clone_from(topic);
            }
        }
        entries.sort_by_cached_key(|entry| (entry.since, entry.path.clone(), !entry.is_named));
        entries.dedup_by(|a, b| a.path == b.path);
        Ok(entries)
    }
}

impl Entry {
    fn read(path: &Path, is_named: bool) -> Result<Option<Entry>, Failure> {
        let name = path.file_name().and_then(|name| name.to_str());
        let (topic, partition, since, kind) = if let Some(it) = name.and_then(EntryName::parse) {
            let (since, reason) = it.admitted.unzip();
            let kind = reason.map_or(Kind::Stray, Kind::Quarantined);
            (it.topic, it.partition, since, kind)
        } else if let Some(it) = name.and_then(DeletedName::parse) {
            (it.topic, it.partition, it.since, Kind::Deleted)
        } else {
            return Ok(None);
        };
        match segment_bytes(&Files, path) {
            Ok(bytes) => Ok(Some(Entry {
                path: path.to_owned(),
                topic: topic.to_owned(),
                partition: partition.0,
                since,
                kind,
                bytes,
                target: link_target(path),
                is_named,
            })),
            // The broker has just deleted it.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failure(path, &error)),
        }
    }

    /// A file name of the greatest length may hold only the start of the topic's name.
    fn is_of(&self, topic: &str) -> bool {
        let name = self.path.file_name().unwrap_or_default();
        topic == self.topic || name.len() == FILE_NAME_BYTES_MAX && topic.starts_with(&self.topic)
    }

    fn reason(&self) -> &'static str {
        match self.kind {
            Kind::Quarantined(reason) => reason.name(),
            Kind::Stray => "stray",
            Kind::Deleted => "deleted",
        }
    }

    /// Whether a broker with the default settings deletes it in time.
    fn expires(&self) -> bool {
        !matches!(
            self.kind,
            Kind::Stray | Kind::Quarantined(Reason::Unassigned | Reason::Unidentified)
        )
    }

    fn json(&self) -> Result<Value, Failure> {
        let topic_id =
            files::topic_of(&Files, &self.path).map_err(|error| failure(&self.path, &error))?;
        let mut document = json!({
            "path": self.path.to_string_lossy(),
            "topic": self.topic,
            "topic_id": topic_id.map(|id| id.to_string()),
            "partition": self.partition,
            "reason": self.reason(),
            "since": self.since.map(|since| since.0),
            "expires": self.expires(),
            "bytes": self.bytes,
        });
        if let Some(target) = &self.target {
            document["link_target"] = target.to_string_lossy().into();
        }
        Ok(document)
    }
}

fn list(entries: &[Entry], out: &mut Out) -> Result<(), Failure> {
    if out.json {
        return out.document(&entries.iter().map(Entry::json).collect::<Result<_, _>>()?);
    }
    if entries.is_empty() {
        return out.line("no quarantine entries");
    }
    let mut table = Table::new(&["TOPIC", ">PARTITION", "REASON", "SINCE", ">BYTES", "PATH"]);
    for entry in entries {
        table.row([
            entry.topic.clone(),
            entry.partition.to_string(),
            entry.reason().to_owned(),
            or_none(entry.since.map(time::format)),
            entry.bytes.to_string(),
            entry.path.display().to_string(),
        ]);
    }
    out.table(&table)
}

fn purge(entries: Vec<Entry>, execute: bool, out: &mut Out) -> Result<(), Failure> {
    let (chosen, kept): (Vec<_>, Vec<_>) = entries
        .into_iter()
        .partition(|entry| entry.kind != Kind::Stray || entry.is_named);
    let documents: Value = chosen.iter().map(Entry::json).collect::<Result<_, _>>()?;
    if execute {
        for entry in &chosen {
            // A link's target may be in use in a log directory that this command does not know.
            match prepare_deletion(&Files, &entry.path)
                .and_then(|()| files::remove_directory_with_files(&Files, &entry.path))
            {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(failure(&entry.path, &error));
                }
                _ => {}
            }
        }
    }
    if out.json {
        return out.document(&json!({ "executed": execute, "entries": documents }));
    }
    for entry in &kept {
        out.line(format!(
            "kept {}: name it to delete it",
            entry.path.display()
        ))?;
    }
    if chosen.is_empty() {
        return out.line("nothing to delete");
    }
    list(&chosen, out)?;
    for entry in &chosen {
        if let Some(target) = &entry.target {
            out.line(format!(
                "{} is a link: its files stay in {}, where you can delete them unless a partition uses them",
                entry.path.display(),
                target.display()
            ))?;
        }
    }
    out.line(if execute {
        "deleted"
    } else {
        "nothing was deleted: add --execute"
    })
}

pub(super) fn failure(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("{}: {error}", path.display()))
}
