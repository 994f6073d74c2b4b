//! `groups describe` and `groups members`: the columns of `kafka-consumer-groups.sh --describe`, with how
//! long a group is behind besides how many records.

use super::positions::{self, Position};
use super::rebalances::Rebalances;
use super::shares;
use super::watched::Watched;
use super::{Chosen, parts_count, parts_json, parts_text};
use crate::client::{Client, Connect, Group, GroupMember, Part, unknown_group};
use crate::failure::Failure;
use crate::output::{Out, Table, or_dash, or_none, seconds};
use crate::{text, time};
use clap::Args;
use millstream::sorted::SortedMap;
use millstream_client::internal::{GroupKind, MemberTasks};
use serde_json::{Value, json};
use std::io::{IsTerminal, stdout};

/// Shows the committed offsets, lag and last rebalances of groups, their members, or their state.
#[derive(Args)]
pub(super) struct Describe {
    #[command(flatten)]
    chosen: Chosen,

    /// The groups are regular expressions for whole names.
    #[arg(short, long, conflicts_with = "all_groups")]
    regex: bool,

    /// Show only offsets, lag and assigned members. At a terminal, the last rebalances follow by default.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,

    /// Show the last rebalances after the offsets, even in a pipe.
    #[arg(long, conflicts_with_all = ["offsets", "members", "state"])]
    rebalances: bool,

    /// Show the members.
    #[arg(long, conflicts_with = "state")]
    members: bool,

    /// Show the states.
    #[arg(long)]
    state: bool,

    /// Show more: leader epochs and metadata with --offsets, assignments with --members, epochs with
    /// --state.
    #[arg(short, long)]
    verbose: bool,
}

/// Shows the members of groups.
#[derive(Args)]
pub(super) struct Members {
    #[command(flatten)]
    chosen: Chosen,

    /// Show each member's assignment.
    #[arg(short, long)]
    verbose: bool,
}

/// What is shown of groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum View {
    Offsets,
    Members,
    State,
}

#[derive(Clone, Copy)]
struct Options {
    view: View,
    verbose: bool,
    /// Whether the chosen names are patterns.
    is_pattern: bool,
    has_rebalances: bool,
}

impl Describe {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let view = match (self.offsets, self.members, self.state) {
            (false, true, _) => View::Members,
            (false, _, true) => View::State,
            _ => View::Offsets,
        };
        if matches!(view, View::Offsets) {
            connect.expect_metrics();
        }
        let options = Options {
            view,
            verbose: self.verbose,
            is_pattern: self.regex,
            has_rebalances: view == View::Offsets
                && !self.offsets
                && (self.rebalances || connect.json || stdout().is_terminal()),
        };
        show(connect, &self.chosen, options)
    }
}

impl Members {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let options = Options {
            view: View::Members,
            verbose: self.verbose,
            is_pattern: false,
            has_rebalances: false,
        };
        show(connect, &self.chosen, options)
    }
}

/// A group and, if they are shown, where it is.
type Found = (Group, SortedMap<Part, Position>);

/// The groups of any type that match one of the patterns.
fn matching(client: &mut Client, patterns: &[String]) -> Result<Vec<String>, Failure> {
    let patterns = patterns.iter().map(|it| text::name_pattern(it));
    let patterns = patterns.collect::<Result<Vec<_>, _>>()?;
    let ids = client.groups(&[], &[])?.into_iter().map(|group| group.id);
    let ids = Vec::from_iter(ids.filter(|id| patterns.iter().any(|it| it.is_match(id))));
    match ids.is_empty() {
        true => {
            Err(Failure::missing("no group matches").advise("a pattern must match the whole name"))
        }
        false => Ok(ids),
    }
}

fn show(connect: &Connect, chosen: &Chosen, options: Options) -> Result<(), Failure> {
    let Options { view, verbose, .. } = options;
    let mut client = Client::new(connect);
    let mut ids = chosen.ids(&mut client)?;
    if options.is_pattern {
        ids = matching(&mut client, &ids)?;
    }
    let are_listed = chosen.all_groups || options.is_pattern;
    let mut watched = Watched::new(are_listed);
    let mut found: Vec<Found> = Vec::new();
    let mut queues = Vec::new();
    let mut failures = Vec::new();
    for id in ids {
        let Some(group) = client.describe_group(&id)? else {
            // A listed group may have gone meanwhile.
            if !are_listed {
                failures.push(unknown_group(&id));
            }
            continue;
        };
        let positions = match view {
            View::Offsets if group.kind == GroupKind::Share => {
                let of_group = shares::of(&mut client, &group)?;
                queues.push((group, of_group));
                continue;
            }
            View::Offsets => positions::of(&mut client, &group, &mut watched)?,
            View::Members | View::State => SortedMap::new(),
        };
        found.push((group, positions));
    }
    let mut out = Out::new(connect.json);
    if !out.json && !found.is_empty() {
        out.table(&match view {
            View::Offsets => offsets_table(&found, verbose),
            View::Members => members_table(&found, verbose),
            View::State => state_table(&found, verbose),
        })?;
    }
    if !out.json && !queues.is_empty() {
        out.table(&shares::table(&queues))?;
    }
    let groups = found
        .iter()
        .map(|it| &it.0)
        .chain(queues.iter().map(|it| &it.0));
    let groups = Vec::from_iter(groups);
    let mut rebalances = None;
    if options.has_rebalances && !groups.is_empty() {
        // A broker that hangs does not hold back the offsets.
        out.flush()?;
        rebalances = Rebalances::fetch(connect, &groups);
    }
    if let Some(rebalances) = rebalances.as_ref().filter(|_| !out.json) {
        rebalances.show(&mut out)?;
    }
    let document = || {
        let mut groups: Vec<Value> = found.iter().map(|found| document(found, view)).collect();
        for (group, queues) in &queues {
            let mut document = document(&(group.clone(), SortedMap::new()), view);
            document["offsets"] = shares::document(group, queues);
            groups.push(document);
        }
        let mut document = json!({ "groups": groups });
        if options.has_rebalances {
            Rebalances::add_to(rebalances.as_ref(), &mut document);
        }
        document
    };
    out.conclude(document, failures)
}

fn offsets_table(found: &[Found], verbose: bool) -> Table {
    let positions = || {
        let groups = found.iter();
        groups.flat_map(|(group, positions)| positions.iter().map(move |it| (group, it)))
    };
    // Only a Millstream tells.
    let has_times = positions().any(|(_, (_, it))| it.committed.is_some());
    let mut table = Table::of(positions())
        .column("GROUP", |(group, _)| &group.id)
        .column("TOPIC", |(_, (part, _))| &part.0)
        .column(">PARTITION", |(_, (part, _))| part.1)
        .optional(">CURRENT-OFFSET", |(_, (_, it))| it.offset)
        .optional(">LOG-END-OFFSET", |(_, (_, it))| it.end())
        .optional(">LAG", |(_, (_, it))| it.records())
        .optional(">LAG-SECONDS", |(_, (_, it))| it.behind_ms.map(seconds));
    if verbose {
        table = table
            .optional(">LEADER-EPOCH", |(_, (_, it))| it.epoch)
            .column("METADATA", |(_, (_, it))| or_dash(&it.metadata));
    }
    if has_times {
        table = table.optional("LAST-COMMIT", |(_, (_, it))| it.committed.map(time::format));
    }
    let owner = |it: &Position, at: usize| or_none(it.owner.as_ref().map(|owner| &owner[at]));
    table
        .column("CONSUMER-ID", |(_, (_, it))| owner(it, 0))
        .column("HOST", |(_, (_, it))| owner(it, 1))
        .column("CLIENT-ID", |(_, (_, it))| owner(it, 2))
        .build()
}

fn members_table(found: &[Found], verbose: bool) -> Table {
    let members = || {
        let groups = found.iter();
        groups.flat_map(|(group, _)| group.members.iter().map(move |it| (group, it)))
    };
    let has_statics = members().any(|(_, it)| it.instance.is_some());
    let mut table = Table::of(members())
        .column("GROUP", |(group, _)| &group.id)
        .column("CONSUMER-ID", |(_, it)| &it.id);
    if has_statics {
        table = table.column("GROUP-INSTANCE-ID", |(_, it)| {
            or_dash(it.instance.as_deref().unwrap_or_default())
        });
    }
    table = table
        .column("HOST", |(_, it)| &it.host)
        .column("CLIENT-ID", |(_, it)| or_dash(&it.client_id))
        .column(">#PARTITIONS", |(_, it)| parts_count(&it.assigned));
    if members().any(|(_, it)| it.tasks.is_some()) {
        let of_tasks = |cell: fn(&MemberTasks) -> String| {
            move |(_, it): (&Group, &GroupMember)| or_none(it.tasks.as_ref().map(cell))
        };
        let endpoint = |it: &MemberTasks| or_dash(it.endpoint.as_deref().unwrap_or_default());
        table = table
            .column("PROCESS", of_tasks(|it| it.process.clone()))
            .column("ENDPOINT", of_tasks(endpoint))
            .column("ACTIVE-TASKS", of_tasks(|it| parts_text(&it.active)))
            .column("STANDBY-TASKS", of_tasks(|it| parts_text(&it.standby)));
    }
    if verbose {
        table = table
            .optional(">CURRENT-EPOCH", |(_, it)| it.epoch)
            .column("CURRENT-ASSIGNMENT", |(_, it)| parts_text(&it.assigned))
            .column(">TARGET-EPOCH", |(group, _)| target_epoch(group))
            .optional("TARGET-ASSIGNMENT", |(_, it)| {
                it.target.as_ref().map(parts_text)
            });
    }
    table.build()
}

fn state_table(found: &[Found], verbose: bool) -> Table {
    let mut table = Table::of(found.iter().map(|(group, _)| group))
        .column("GROUP", |it| &it.id)
        .column(">COORDINATOR", |it| it.coordinator)
        .column("TYPE", |it| it.kind.name())
        .column("ASSIGNMENT-STRATEGY", |it| or_dash(&it.assignor))
        .column("STATE", |it| &it.state);
    if verbose {
        table = table
            .optional(">GROUP-EPOCH", |it| it.epochs.unzip().0)
            .column(">TARGET-ASSIGNMENT-EPOCH", target_epoch);
    }
    table.column(">#MEMBERS", |it| it.members.len()).build()
}

fn target_epoch(group: &Group) -> String {
    or_none(group.epochs.map(|(_, assignment)| assignment))
}

fn document((group, positions): &Found, view: View) -> Value {
    let (epoch, assignment_epoch) = group.epochs.unzip();
    let mut document = json!({
        "group": group.id,
        "type": group.kind.name(),
        "state": group.state,
        "protocol_type": group.protocol_type,
        "assignor": group.assignor,
        "coordinator": group.coordinator.0,
        "epoch": epoch,
        "assignment_epoch": assignment_epoch,
        "members": group.members.len(),
    });
    match view {
        View::State => {}
        View::Members => document["members"] = group.members.iter().map(member).collect(),
        View::Offsets => document["offsets"] = positions.iter().map(offset).collect(),
    }
    document
}

fn member(member: &GroupMember) -> Value {
    let mut document = json!({
        "member": member.id,
        "instance": member.instance,
        "rack": member.rack,
        "client_id": member.client_id,
        "host": member.host,
        "epoch": member.epoch,
        "classic": member.is_classic,
        "topics": member.topics,
        "regex": member.regex,
        "assigned": parts_json(&member.assigned),
        "target": member.target.as_ref().map(parts_json),
    });
    if let Some(tasks) = &member.tasks {
        document["process"] = json!(tasks.process);
        document["endpoint"] = json!(tasks.endpoint);
        document["active_tasks"] = parts_json(&tasks.active);
        document["standby_tasks"] = parts_json(&tasks.standby);
    }
    document
}

fn offset(((topic, index), it): (&Part, &Position)) -> Value {
    let [member, host, client_id] = match &it.owner {
        Some(owner) => owner.each_ref().map(|text| Some(text.as_str())),
        None => [None; 3],
    };
    json!({
        "topic": topic,
        "partition": index,
        "offset": it.offset.map(|offset| offset.0),
        "log_end": it.end().map(|end| end.0),
        "lag": it.records(),
        "lag_seconds": it.behind_ms.map(|ms| ms as f64 / 1e3),
        "leader_epoch": it.epoch.map(|epoch| epoch.0),
        "metadata": it.metadata,
        "last_commit": it.committed.map(|time| time.0),
        "member": member,
        "host": host,
        "client_id": client_id,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream::types::{NodeId, Offset, Timestamp};
    use millstream_formats::internal::Lag;

    fn group(members: Vec<GroupMember>) -> Group {
        Group {
            id: "g".into(),
            kind: GroupKind::Consumer,
            state: "Stable".into(),
            protocol_type: "consumer".into(),
            assignor: "uniform".into(),
            epochs: Some((4, 3)),
            coordinator: NodeId(1),
            members,
        }
    }

    fn a_member(instance: Option<&str>) -> GroupMember {
        GroupMember {
            id: "m".into(),
            instance: instance.map(Into::into),
            rack: None,
            client_id: "c".into(),
            host: "/10.0.0.1".into(),
            epoch: Some(3),
            is_classic: Some(false),
            topics: vec!["t".into()],
            regex: None,
            assigned: [("t".to_owned(), vec![0, 1])].into(),
            target: Some([("t".to_owned(), vec![0])].into()),
            tasks: None,
        }
    }

    fn position(committed: Option<Timestamp>) -> Position {
        Position {
            offset: Some(Offset(3)),
            lag: Some(Lag::new(Some(Offset(3)), Offset(0)..Offset(10))),
            behind_ms: Some(2_500),
            committed,
            owner: Some(["m".into(), "/10.0.0.1".into(), "c".into()]),
            ..Position::default()
        }
    }

    #[test]
    fn offsets_stand_in_kafkas_columns() {
        let nothing = Position {
            lag: Some(Lag::new(None, Offset(0)..Offset(10))),
            ..Position::default()
        };
        let positions = [
            (("t".to_owned(), 0), position(None)),
            (("t".to_owned(), 1), nothing),
        ];
        let found: [Found; 1] = [(group(Vec::new()), positions.into())];
        assert_eq!(
            offsets_table(&found, false).text(),
            "GROUP  TOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG  LAG-SECONDS  CONSUMER-ID  HOST       CLIENT-ID\n\
             g      t              0               3              10    7          2.5  m            /10.0.0.1  c\n\
             g      t              1               -              10    -            -  -            -          -\n"
        );
    }

    #[test]
    fn the_time_of_the_last_commit_has_a_column_where_it_is_known() {
        let at = Some(Timestamp(1_800_000_000_000));
        let found: [Found; 1] = [(
            group(Vec::new()),
            [(("t".to_owned(), 0), position(at))].into(),
        )];
        let text = offsets_table(&found, true).text();
        assert!(
            text.contains("LEADER-EPOCH  METADATA  LAST-COMMIT  ")
                && text.contains("2027-01-15T08"),
            "{text}"
        );
    }

    #[test]
    fn members_stand_in_kafkas_columns() {
        let found: [Found; 1] = [(group(vec![a_member(None)]), SortedMap::new())];
        assert_eq!(
            members_table(&found, false).text(),
            "GROUP  CONSUMER-ID  HOST       CLIENT-ID  #PARTITIONS\n\
             g      m            /10.0.0.1  c                    2\n"
        );
        let found: [Found; 1] = [(group(vec![a_member(Some("i"))]), SortedMap::new())];
        assert_eq!(
            members_table(&found, true).text(),
            "GROUP  CONSUMER-ID  GROUP-INSTANCE-ID  HOST       CLIENT-ID  #PARTITIONS  CURRENT-EPOCH  CURRENT-ASSIGNMENT  TARGET-EPOCH  TARGET-ASSIGNMENT\n\
             g      m            i                  /10.0.0.1  c                    2              3  t:0,1                          3  t:0\n"
        );
    }

    #[test]
    fn states_stand_in_kafkas_columns() {
        let found: [Found; 1] = [(group(vec![a_member(None)]), SortedMap::new())];
        assert_eq!(
            state_table(&found, true).text(),
            "GROUP  COORDINATOR  TYPE      ASSIGNMENT-STRATEGY  STATE   GROUP-EPOCH  TARGET-ASSIGNMENT-EPOCH  #MEMBERS\n\
             g                1  consumer  uniform              Stable            4                        3         1\n"
        );
    }
}
