//! `groups reset`: where groups begin again, in all forms of `kafka-consumer-groups.sh --reset-offsets`.

mod seek;

pub(super) use seek::Seek;

use super::csv::{self, Plan};
use super::scope::{self, Scope};
use super::{Chosen, positions};
use crate::client::{At, Client, Committer, Connect, Part, Partitions, Parts, TopicState};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table};
use crate::time;
use clap::{ArgGroup, Args};
use millstream::sorted::SortedMap;
use millstream::sys::clock;
use millstream::text;
use millstream::types::{Offset, Timestamp};
use millstream::wire::ErrorCode;
use millstream_client::internal::GroupKind;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

/// Resets the offsets of inactive groups. Without --execute it only shows the new offsets.
#[derive(Args, Default)]
#[command(group(ArgGroup::new("to").required(true).args([
    "to_earliest", "to_latest", "to_current", "to_offset", "shift_by", "to_datetime", "by_duration",
    "from_file",
])))]
pub(super) struct Reset {
    #[command(flatten)]
    chosen: Chosen,

    /// A topic or some of its partitions: orders, orders:0,1,2; repeatable.
    #[arg(long = "topic", value_name = "TOPIC[:0,1]", value_parser = scope::parse, conflicts_with = "all_topics", required_unless_present_any = ["all_topics", "from_file"])]
    topics: Vec<Scope>,

    /// All topics for which the group has committed offsets.
    #[arg(long)]
    all_topics: bool,

    /// Reset to the log start offset.
    #[arg(long)]
    to_earliest: bool,

    /// Reset to the log end offset.
    #[arg(long)]
    to_latest: bool,

    /// Reset to the committed offset, or to the log end offset if there is none.
    #[arg(long)]
    to_current: bool,

    /// Reset to this offset, or to the nearest valid one.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,

    /// Shift the committed offset by this many records, backwards if negative.
    #[arg(long, value_name = "[-]NUMBER", allow_hyphen_values = true)]
    shift_by: Option<i64>,

    /// Reset to the first record at or after this time: 2026-11-22T10:00:00.000 (UTC unless it ends with an offset such
    /// as +01:00) or @1800000000000 (ms since 1970).
    #[arg(long, value_name = "TIME", value_parser = datetime)]
    to_datetime: Option<Timestamp>,

    /// Reset to the first record within this duration before now: P1DT2H30M or 1d2h30m.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    by_duration: Option<i64>,

    /// Reset to the offsets in a CSV file with rows of topic,partition,offset or group,topic,partition,offset, as
    /// written by --export.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topics", "all_topics"])]
    from_file: Option<PathBuf>,

    /// Only show the new offsets (the default).
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,

    /// Commit the new offsets.
    #[arg(long)]
    execute: bool,

    /// Print the offsets as CSV for --from-file.
    #[arg(long)]
    export: bool,
}

/// Where to.
#[derive(Clone, PartialEq, Eq, Debug)]
enum To {
    Earliest,
    Latest,
    Current,
    Offset(Offset),
    Shift(i64),
    Time(Timestamp),
    Planned(SortedMap<Part, Offset>),
}

/// What is done to a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Move {
    from: Option<Offset>,
    to: Offset,
}

/// By group.
type Moves = SortedMap<String, SortedMap<Part, Move>>;

impl Reset {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let ids = self.chosen.ids(&mut client)?;
        let plan = self
            .from_file
            .as_deref()
            .map(|path| read(path, &ids))
            .transpose()?;
        self.apply(&mut client, connect.json, &ids, plan)
    }

    fn apply(
        &self,
        client: &mut Client,
        json: bool,
        ids: &[String],
        plan: Option<Plan>,
    ) -> Result<(), Failure> {
        let is_of_several = ids.len() > 1 || self.chosen.all_groups;
        if is_of_several && matches!(plan, Some(Plan::OfOne(_))) {
            return Err(Failure::new("the file does not say of which groups it is")
                .advise("write group,topic,partition,offset, as --export does for several"));
        }
        let named = scope::resolve(client, &self.topics)?;
        let mut moves = Moves::new();
        let mut share_groups = Vec::new();
        let mut failures = Vec::new();
        for id in ids {
            match self.prepare(client, id, &named, plan.as_ref()) {
                Ok((is_share, prepared)) => {
                    share_groups.extend(is_share.then_some(id));
                    moves.insert(id.clone(), prepared);
                }
                Err(failure) if failure.is_connection() => return Err(failure),
                Err(failure) => failures.push(failure),
            }
        }
        if self.execute {
            for (id, moves) in &mut moves {
                failures.extend(execute(client, id, share_groups.contains(&id), moves)?);
            }
        }
        let out = Out::new(json);
        self.show(out, &moves, is_of_several, failures)
    }

    /// Whether it is a share group, and what is to be done to it.
    fn prepare(
        &self,
        client: &mut Client,
        id: &str,
        named: &Parts,
        plan: Option<&Plan>,
    ) -> Result<(bool, SortedMap<Part, Move>), Failure> {
        let group = client.describe_group(id)?;
        let is_share = group
            .as_ref()
            .is_some_and(|group| group.kind == GroupKind::Share);
        let state = group.map(|group| group.state);
        // Of a group that is not there nobody consumes either: offsets make it.
        if let Some(state) = state
            && !matches!(state.as_str(), "Empty" | "Dead")
        {
            return Err(Failure::new(format!(
                "the offsets of group '{id}' can be reset while nobody consumes: it is {state}"
            ))
            .advise(format!(
                "stop its consumers: `millstream groups members {id}` shows them"
            )));
        }
        let committed = current_offsets(client, id, is_share)?;
        let all_parts = positions::parts(committed.keys());
        let committed: SortedMap<Part, Offset> = committed
            .into_iter()
            .filter_map(|(part, offset)| Some((part, offset?)))
            .collect();
        let to = match plan {
            Some(plan) => To::Planned(of_group(plan, id)?),
            None => self.to(),
        };
        let parts = match &to {
            To::Planned(planned) => positions::parts(planned.keys()),
            _ if self.all_topics => all_parts,
            _ => named.clone(),
        };
        let mut moves = SortedMap::new();
        for (name, indexes) in parts {
            let mut topic = match client.topic(&name, false) {
                Ok(topic) => topic,
                // It is gone, and nobody has named it.
                Err(_) if self.all_topics && is_gone(client, &name)? => continue,
                Err(failure) => return Err(failure),
            };
            for index in &indexes {
                topic.partition(*index)?;
            }
            let found = targets(client, &mut topic, &indexes, &to, &committed)?;
            for (index, to) in found {
                let part = (name.clone(), index);
                let from = committed.get(&part).copied();
                moves.insert(part, Move { from, to });
            }
        }
        Ok((is_share, moves))
    }

    /// Where to, but for a plan.
    fn to(&self) -> To {
        if self.to_earliest {
            To::Earliest
        } else if self.to_latest {
            To::Latest
        } else if let Some(offset) = self.to_offset {
            To::Offset(Offset(offset))
        } else if let Some(count) = self.shift_by {
            To::Shift(count)
        } else if let Some(time) = self.to_datetime {
            To::Time(time)
        } else if let Some(ms) = self.by_duration {
            To::Time(Timestamp(clock().wall.0.saturating_sub(ms).max(0)))
        } else {
            To::Current
        }
    }

    fn show(
        &self,
        mut out: Out,
        moves: &Moves,
        is_of_several: bool,
        failures: Vec<Failure>,
    ) -> Result<(), Failure> {
        let all = || {
            let groups = moves.iter();
            groups.flat_map(|(id, moves)| moves.iter().map(move |it| (id, it)))
        };
        if !out.json && self.export {
            // Kafka's tool reads the file too, so a name cannot be escaped.
            let groups = moves.keys().filter(|_| is_of_several);
            let mut names = groups.chain(all().map(|(_, ((topic, _), _))| topic));
            if let Some(name) = names.find(|name| csv::has_formula(name)) {
                warn(format!(
                    "a spreadsheet may run the name {name:?} as a formula: import the columns as text"
                ));
            }
            for (id, (part, it)) in all() {
                let group = is_of_several.then_some(id.as_str());
                let line = csv::line(group, part, it.to);
                out.bytes(format!("{line}\n").as_bytes())?;
            }
        } else if !out.json && !moves.is_empty() {
            let table = Table::of(all())
                .column("GROUP", |(id, _)| id)
                .column("TOPIC", |(_, ((topic, _), _))| topic)
                .column(">PARTITION", |(_, ((_, index), _))| index)
                .optional(">CURRENT-OFFSET", |(_, (_, it))| it.from)
                .column(">NEW-OFFSET", |(_, (_, it))| it.to)
                .build();
            out.table(&table)?;
            if self.dry_run || !self.execute {
                out.line("dry run; use --execute to apply")?;
            }
        }
        let document = || {
            let groups: Vec<Value> = moves
                .iter()
                .map(|(id, moves)| {
                    let offsets: Vec<Value> = moves
                        .iter()
                        .map(|((topic, index), it)| {
                            json!({
                                "topic": topic,
                                "partition": index,
                                "current": it.from.map(|offset| offset.0),
                                "new": it.to.0,
                            })
                        })
                        .collect();
                    json!({ "group": id, "offsets": offsets })
                })
                .collect();
            json!({ "executed": self.execute, "groups": groups })
        };
        out.conclude(document, failures)
    }
}

/// The committed offsets of a group, or the start offsets of a share group.
fn current_offsets(
    client: &mut Client,
    id: &str,
    is_share: bool,
) -> Result<SortedMap<Part, Option<Offset>>, Failure> {
    if is_share {
        let offsets = client.start_offsets(id)?.into_iter();
        return Ok(offsets.map(|(part, it)| (part, it.start)).collect());
    }
    let committed = client.committed(id, Committer::OUTSIDE, None)?;
    let committed = committed
        .map_err(|code| Failure::refused(&format!("the offsets of group '{id}'"), code, None))?;
    Ok(committed
        .into_iter()
        .map(|(part, it)| (part, it.offset))
        .collect())
}

/// The plan's part for a group.
fn of_group(plan: &Plan, id: &str) -> Result<SortedMap<Part, Offset>, Failure> {
    match plan {
        Plan::OfOne(offsets) => Ok(offsets.clone()),
        Plan::OfSeveral(groups) => groups
            .get(id)
            .cloned()
            .ok_or_else(|| Failure::new(format!("the file says nothing of group '{id}'"))),
    }
}

fn read(path: &Path, groups: &[String]) -> Result<Plan, Failure> {
    let shown = path.display();
    let bytes =
        fs::read(path).map_err(|error| Failure::new(format!("{shown} cannot be read: {error}")))?;
    let text = text::decode(bytes).map_err(|why| Failure::new(format!("{shown}: {why}")))?;
    let (plan, warnings) =
        csv::parse(&text, groups).map_err(|why| Failure::new(format!("{shown}, {why}")))?;
    for warning in warnings {
        warn(format!("{shown}, {warning}"));
    }
    Ok(plan)
}

/// Whether a topic is not there any more.
fn is_gone(client: &mut Client, name: &str) -> Result<bool, Failure> {
    let topics = client.topics(Some(&[name]), false)?;
    let code = topics.first().map(|topic| topic.error);
    Ok(code == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
}

/// The offsets to go to, within the logs.
fn targets(
    client: &mut Client,
    topic: &mut TopicState,
    indexes: &[i32],
    to: &To,
    committed: &SortedMap<Part, Offset>,
) -> Result<SortedMap<i32, Offset>, Failure> {
    let mut ask = |at: At| {
        let wanted: SortedMap<i32, At> = indexes.iter().map(|index| (*index, at)).collect();
        client.offsets(topic, &wanted, false)
    };
    let latest = ask(At::Latest)?;
    let earliest = ask(At::Earliest)?;
    let at_time = match to {
        To::Time(time) => ask(At::Time(*time))?,
        _ => SortedMap::new(),
    };
    let mut targets = SortedMap::new();
    for index in indexes {
        let part = (topic.name.clone(), *index);
        let bound = |found: &SortedMap<i32, crate::client::OffsetAt>| {
            let found = found.get(index).and_then(|it| it.offset);
            found.ok_or_else(|| {
                let (name, index) = &part;
                Failure::new(format!(
                    "the broker does not say where '{name}' partition {index} is"
                ))
            })
        };
        let (first, end) = (bound(&earliest)?, bound(&latest)?);
        let current = committed.get(&part).copied();
        let wanted = match to {
            To::Earliest => first,
            To::Latest => end,
            To::Current => current.unwrap_or(end),
            To::Offset(offset) => *offset,
            To::Shift(count) => {
                let current = current.ok_or_else(|| {
                    let (name, index) = &part;
                    Failure::new(format!(
                        "'{name}' partition {index} has no committed offset to shift"
                    ))
                    .advise("name the partitions that have one: --topic topic:0,1")
                })?;
                current.plus(*count)
            }
            // Nothing is that new: what comes next will be.
            To::Time(_) => at_time.get(index).and_then(|it| it.offset).unwrap_or(end),
            To::Planned(planned) => planned[&part],
        };
        targets.insert(*index, within(&part, wanted, first, end));
    }
    Ok(targets)
}

/// The offset, or the end of the log that is next to it; then it says so.
fn within((topic, index): &Part, wanted: Offset, first: Offset, end: Offset) -> Offset {
    let taken = wanted.clamp(first, end.max(first));
    if taken != wanted {
        let why = match wanted < first {
            true => "begins at",
            false => "ends before",
        };
        eprintln!(
            "millstream: '{topic}' partition {index} {why} {taken}, which is taken for {wanted}"
        );
    }
    taken
}

/// Commits. What was refused is not among the moves any more.
fn execute(
    client: &mut Client,
    id: &str,
    is_share: bool,
    moves: &mut SortedMap<Part, Move>,
) -> Result<Vec<Failure>, Failure> {
    if moves.is_empty() {
        return Ok(Vec::new());
    }
    let offsets: SortedMap<Part, Offset> = moves
        .iter()
        .map(|(part, it)| (part.clone(), it.to))
        .collect();
    let went = match is_share {
        true => client.set_start_offsets(id, &offsets)?,
        false => client.commit(id, Committer::OUTSIDE, &offsets)?,
    };
    let mut failures = Vec::new();
    moves.retain(|part, _| {
        let code = went.get(part).copied();
        let code = code.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
        if !code.is_none() {
            let (topic, index) = part;
            let subject = format!("'{topic}' partition {index} of group '{id}'");
            failures.push(Failure::refused(&subject, code, None));
        }
        code.is_none()
    });
    Ok(failures)
}

fn datetime(text: &str) -> Result<Timestamp, String> {
    time::parse(text, clock().wall)
        .ok_or_else(|| "not a time such as 2026-11-22T10:00:00.000 or @1800000000000".into())
}

/// A duration in ISO 8601, days to seconds, or as [`time::duration_ms`] reads it.
fn duration_ms(text: &str) -> Result<i64, String> {
    let read = if text.starts_with(['P', 'p']) {
        time::iso_duration_ms(text)
    } else {
        time::duration_ms(text)
    };
    read.ok_or_else(|| "not a duration such as P1DT2H30M or 1d2h30m".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_in_iso_8601_and_in_ours() {
        for (text, ms) in [
            ("P1D", 86_400_000),
            ("PT1H", 3_600_000),
            ("P1DT2H30M1.5S", 86_400_000 + 9_000_000 + 1_500),
            ("PT0S", 0),
            ("pt0.25s", 250),
            ("1h30m", 5_400_000),
        ] {
            assert_eq!(duration_ms(text), Ok(ms), "{text}");
        }
        for bad in [
            "",
            "P",
            "PT",
            "P1H",
            "PT1D",
            "P1",
            "PT1M1H",
            "PT1.5H",
            "P-1D",
            "PT1S1S",
            "PT.5S",
            "P99999999999999D",
            "x",
        ] {
            assert!(duration_ms(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn an_offset_stays_within_the_log() {
        let part = ("t".to_owned(), 0);
        let within = |wanted| within(&part, Offset(wanted), Offset(3), Offset(9)).0;
        assert_eq!([2, 3, 6, 9, 10].map(within), [3, 3, 6, 9, 9]);
    }

    #[test]
    fn a_plan_of_several_groups_names_the_one_that_is_reset() {
        let offsets = SortedMap::from([(("t".to_owned(), 0), Offset(5))]);
        let one = Plan::OfOne(offsets.clone());
        assert_eq!(of_group(&one, "any").unwrap(), offsets);
        let several = Plan::OfSeveral(SortedMap::from([("g".to_owned(), offsets.clone())]));
        assert_eq!(of_group(&several, "g").unwrap(), offsets);
        let why = of_group(&several, "h").unwrap_err().to_string();
        assert_eq!(why, "the file says nothing of group 'h'");
    }
}
