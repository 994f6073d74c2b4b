//! `groups seek`: rpk's form of `groups reset --execute`.

use super::{Reset, current_offsets, of_group, read};
use crate::client::{Client, Connect, Part};
use crate::failure::Failure;
use crate::groups::csv::Plan;
use crate::groups::scope::Scope;
use clap::{ArgGroup, Args};
use millstream::sorted::SortedMap;
use millstream::types::{Offset, Timestamp};
use std::path::PathBuf;
use std::slice;

/// rpk's form of `groups reset --execute`. It commits at once.
#[derive(Args)]
#[command(group(ArgGroup::new("target").required(true).args(["to", "to_group", "to_file"])))]
pub(in crate::groups) struct Seek {
    /// The group.
    group: String,

    /// start, end, or a time since 1970 in seconds, milliseconds or nanoseconds.
    #[arg(long, value_name = "PLACE", value_parser = place)]
    to: Option<Place>,

    /// The committed offsets of another group.
    #[arg(long, value_name = "GROUP")]
    to_group: Option<String>,

    /// The offsets in a file with lines of topic, partition and offset, separated by spaces.
    #[arg(long, value_name = "FILE")]
    to_file: Option<PathBuf>,

    /// Only these topics, separated by commas [default: with --to, those with committed offsets].
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    topics: Vec<String>,

    /// Let --to commit for topics that have no committed offsets yet.
    #[arg(long)]
    allow_new_topics: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    Start,
    End,
    Time(Timestamp),
}

impl Seek {
    pub(in crate::groups) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let mut reset = Reset {
            execute: true,
            ..Reset::default()
        };
        match self.to {
            Some(Place::Start) => reset.to_earliest = true,
            Some(Place::End) => reset.to_latest = true,
            Some(Place::Time(time)) => reset.to_datetime = Some(time),
            None => {}
        }
        let plan = self.plan(&mut client)?;
        if plan.is_none() {
            self.check_topics(&mut client)?;
            reset.all_topics = self.topics.is_empty();
            reset
                .topics
                .extend(self.topics.into_iter().map(|topic| Scope {
                    topic,
                    partitions: None,
                }));
        }
        reset.apply(&mut client, connect.json, &[self.group], plan)
    }

    /// `None` with `--to`.
    fn plan(&self, client: &mut Client) -> Result<Option<Plan>, Failure> {
        let mut offsets: SortedMap<Part, Offset> = match (&self.to_group, &self.to_file) {
            (Some(other), _) => {
                let committed = current_offsets(client, other, false)?.into_iter();
                committed
                    .filter_map(|(part, it)| Some((part, it?)))
                    .collect()
            }
            (None, Some(path)) => {
                let plan = read(path, slice::from_ref(&self.group))?;
                of_group(&plan, &self.group)?
            }
            (None, None) => return Ok(None),
        };
        offsets.retain(|(topic, _), _| self.topics.is_empty() || self.topics.contains(topic));
        match offsets.is_empty() {
            true => Err(Failure::missing("there are no offsets to seek to")),
            false => Ok(Some(Plan::OfOne(offsets))),
        }
    }

    fn check_topics(&self, client: &mut Client) -> Result<(), Failure> {
        if self.allow_new_topics || self.topics.is_empty() {
            return Ok(());
        }
        let committed = current_offsets(client, &self.group, false)?;
        let is_new = |topic: &&String| committed.keys().all(|(known, _)| known != *topic);
        match self.topics.iter().find(is_new) {
            None => Ok(()),
            Some(topic) => {
                let why = format!("group '{}' has no offsets for '{topic}'", self.group);
                Err(Failure::new(why).advise("use --allow-new-topics"))
            }
        }
    }
}

/// The unit of a time follows from its number of digits.
fn place(text: &str) -> Result<Place, &'static str> {
    let ms = match (text, text.len(), text.parse::<i64>()) {
        ("start", ..) => return Ok(Place::Start),
        ("end", ..) => return Ok(Place::End),
        (_, 10, Ok(seconds @ 0..)) => seconds * 1000,
        (_, 13, Ok(ms @ 0..)) => ms,
        (_, 19, Ok(ns @ 0..)) => ns / 1_000_000,
        _ => return Err("expected start, end, or a time since 1970 of 10, 13 or 19 digits"),
    };
    Ok(Place::Time(Timestamp(ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_has_the_unit_that_its_digits_suggest() {
        for text in ["1800000000", "1800000000000", "1800000000000000000"] {
            assert_eq!(place(text), Ok(Place::Time(Timestamp(1_800_000_000_000))));
        }
        for bad in ["5", "-800000000", "latest"] {
            assert!(place(bad).is_err(), "{bad}");
        }
    }
}
