//! Which replicas go where: as few as do what is asked for.
//!
//! A replica that moves leaves its place in the list to the one that comes, so that leadership moves with it. Loads are
//! counted in replicas. Racks come first: a move never puts more replicas of a partition into one rack than were there,
//! unless the rest have as many.

use crate::client::Part;
use millstream::sorted::{SortedMap, SortedSet};

/// A partition and its replicas, the preferred leader first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Placed {
    pub(super) part: Part,
    pub(super) replicas: Vec<i32>,
    /// Whether its replicas may move. All count for the brokers' loads.
    pub(super) may_move: bool,
}

/// What is asked for.
#[derive(Clone, Default, Debug)]
pub(super) struct Wish {
    /// Brokers that may be given replicas, and their racks.
    pub(super) brokers: SortedMap<i32, Option<String>>,
    /// Brokers that are to have none.
    pub(super) emptied: SortedSet<i32>,
    /// How many replicas a partition is to have; as many as it has if not given.
    pub(super) factor: Option<usize>,
    /// Brokers that are to get their share; none if loads are not to be balanced.
    pub(super) filled: SortedSet<i32>,
    /// The ISR of each partition.
    pub(super) isr: SortedMap<Part, Vec<i32>>,
}

/// A partition that gets other replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Move {
    pub(super) part: Part,
    pub(super) from: Vec<i32>,
    pub(super) to: Vec<i32>,
}

impl Move {
    /// Brokers that get a copy.
    pub(super) fn adding(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// The moves, in the order of the partitions.
///
/// # Errors
/// What is asked for needs more brokers than there are.
pub(super) fn plan(partitions: &[Placed], wish: &Wish) -> Result<Vec<Move>, String> {
    let mut draft = Draft::new(partitions, wish);
    let may_move = |at: &usize| partitions[*at].may_move;
    let movable: Vec<usize> = (0..partitions.len()).filter(may_move).collect();
    if let Some(factor) = wish.factor {
        for at in &movable {
            let isr = wish.isr.get(&partitions[*at].part);
            draft.shrink(*at, factor, isr.map_or(&[], Vec::as_slice))?;
        }
    }
    for at in &movable {
        draft.replace_all(*at, |broker| broker.is_emptied)?;
    }
    for at in &movable {
        draft.grow(*at, wish.factor.unwrap_or(0))?;
    }
    if !wish.filled.is_empty() {
        movable.iter().for_each(|at| draft.spread_over_racks(*at));
        draft.balance();
    }
    while draft.lead_evenly() {}
    let moves = partitions.iter().enumerate().map(|(at, before)| Move {
        part: before.part.clone(),
        from: before.replicas.clone(),
        to: draft.ids(at),
    });
    Ok(moves.filter(|it| it.from != it.to).collect())
}

/// A broker, and what it holds.
struct Broker {
    id: i32,
    /// Brokers with the same number share a rack; one without a rack is a rack of its own.
    rack: usize,
    is_live: bool,
    is_emptied: bool,
    is_filled: bool,
    replicas: usize,
    /// Partitions that it is to lead.
    leads: usize,
}

impl Broker {
    fn may_receive(&self) -> bool {
        self.is_live && !self.is_emptied
    }
}

/// The plan in the making. Brokers and topics are numbers here, for there may be many partitions.
struct Draft<'a> {
    partitions: &'a [Placed],
    brokers: Vec<Broker>,
    /// The topic of each partition.
    topics: Vec<usize>,
    /// The replicas of each partition.
    placed: Vec<Vec<usize>>,
    /// Replicas of each topic on each broker.
    counts: Vec<Vec<i64>>,
}

impl<'a> Draft<'a> {
    fn new(partitions: &'a [Placed], wish: &Wish) -> Draft<'a> {
        let held = partitions.iter().flat_map(|it| &it.replicas);
        let ids: SortedSet<i32> = held.chain(wish.brokers.keys()).copied().collect();
        let mut racks: SortedMap<&str, usize> = SortedMap::new();
        let brokers = ids.iter().enumerate().map(|(at, id)| {
            let rack = wish.brokers.get(id).and_then(Option::as_deref);
            Broker {
                id: *id,
                rack: rack.map_or(at, |rack| *racks.entry(rack).or_insert(at)),
                is_live: wish.brokers.contains_key(id),
                is_emptied: wish.emptied.contains(id),
                is_filled: wish.filled.contains(id),
                replicas: 0,
                leads: 0,
            }
        });
        let brokers: Vec<Broker> = brokers.collect();
        let numbers: SortedMap<i32, usize> = ids.iter().copied().zip(0..).collect();
        let mut names: SortedMap<&str, usize> = SortedMap::new();
        let topics = partitions.iter().map(|it| {
            let next = names.len();
            *names.entry(&it.part.0).or_insert(next)
        });
        let topics: Vec<usize> = topics.collect();
        let mut draft = Draft {
            partitions,
            topics,
            placed: vec![Vec::new(); partitions.len()],
            counts: vec![vec![0; brokers.len()]; names.len()],
            brokers,
        };
        for (at, partition) in partitions.iter().enumerate() {
            let replicas = partition.replicas.iter().map(|id| numbers[id]);
            draft.place(at, replicas.collect());
        }
        draft
    }

    fn ids(&self, at: usize) -> Vec<i32> {
        let replicas = self.placed[at].iter();
        replicas.map(|broker| self.brokers[*broker].id).collect()
    }

    /// Gives a partition these replicas.
    fn place(&mut self, at: usize, replicas: Vec<usize>) {
        let counts = &mut self.counts[self.topics[at]];
        for (place, broker) in self.placed[at].iter().enumerate() {
            self.brokers[*broker].replicas -= 1;
            self.brokers[*broker].leads -= usize::from(place == 0);
            counts[*broker] -= 1;
        }
        for (place, broker) in replicas.iter().enumerate() {
            self.brokers[*broker].replicas += 1;
            self.brokers[*broker].leads += usize::from(place == 0);
            counts[*broker] += 1;
        }
        self.placed[at] = replicas;
    }

    /// Puts a replica into the place of another.
    fn replace(&mut self, at: usize, place: usize, broker: usize) {
        let mut replicas = self.placed[at].clone();
        replicas[place] = broker;
        self.place(at, replicas);
    }

    /// How many replicas of a partition share the broker's rack, but for the one in that place.
    fn in_rack_of(&self, broker: usize, at: usize, but: Option<usize>) -> usize {
        let rack = self.brokers[broker].rack;
        let others = self.placed[at].iter().enumerate();
        let others = others.filter(|(place, _)| Some(*place) != but);
        others
            .filter(|(_, it)| self.brokers[**it].rack == rack)
            .count()
    }

    /// Removes surplus replicas: first from brokers that are down or to be emptied, then those outside the ISR, then from
    /// crowded racks, then from the fullest broker. The preferred leader stays if it can.
    fn shrink(&mut self, at: usize, factor: usize, isr: &[i32]) -> Result<(), String> {
        if self.placed[at].len() <= factor {
            return Ok(());
        }
        while self.placed[at].len() > factor {
            let mut replicas = self.placed[at].clone();
            let surplus = (0..replicas.len()).max_by_key(|place| {
                let broker = &self.brokers[replicas[*place]];
                let crowd = self.in_rack_of(replicas[*place], at, Some(*place));
                let is_behind = !isr.contains(&broker.id);
                (
                    !broker.may_receive(),
                    is_behind,
                    *place > 0,
                    crowd,
                    broker.replicas,
                )
            });
            replicas.remove(surplus.expect("there is more than one"));
            self.place(at, replicas);
        }
        // A reassignment to fewer replicas completes only when all of them are in the ISR.
        self.replace_all(at, |broker| !broker.is_live)
    }

    fn replace_all(&mut self, at: usize, must_go: fn(&Broker) -> bool) -> Result<(), String> {
        for place in 0..self.placed[at].len() {
            if must_go(&self.brokers[self.placed[at][place]]) {
                let other = self.another(at, Some(place));
                let other = other.ok_or_else(|| self.too_few(at, self.placed[at].len()))?;
                self.replace(at, place, other);
            }
        }
        Ok(())
    }

    fn grow(&mut self, at: usize, factor: usize) -> Result<(), String> {
        while self.placed[at].len() < factor {
            let other = self.another(at, None);
            let other = other.ok_or_else(|| self.too_few(at, factor))?;
            let mut replicas = self.placed[at].clone();
            replicas.push(other);
            self.place(at, replicas);
        }
        Ok(())
    }

    fn too_few(&self, at: usize, needed: usize) -> String {
        let (topic, index) = &self.partitions[at].part;
        let there = self.brokers.iter().filter(|it| it.may_receive()).count();
        format!("'{topic}' partition {index} needs {needed} brokers, and {there} can have replicas")
    }

    /// The best broker for one more replica, or for one in that place.
    fn another(&self, at: usize, instead_of: Option<usize>) -> Option<usize> {
        let candidates = self.brokers.iter().enumerate();
        let candidates =
            candidates.filter(|(other, it)| it.may_receive() && !self.placed[at].contains(other));
        let best = candidates.min_by_key(|(other, it)| {
            let leads = if instead_of == Some(0) { it.leads } else { 0 };
            let crowd = self.in_rack_of(*other, at, instead_of);
            let of_topic = self.counts[self.topics[at]][*other];
            (crowd, it.replicas, leads, of_topic)
        });
        Some(best?.0)
    }

    /// Where replicas share a rack while another has fewer, one moves there.
    fn spread_over_racks(&mut self, at: usize) {
        for place in 0..self.placed[at].len() {
            let here = self.placed[at][place];
            let Some(other) = self.another(at, Some(place)) else {
                return;
            };
            let crowd = |broker| self.in_rack_of(broker, at, Some(place));
            let is_better = crowd(other) < crowd(here);
            if is_better && self.brokers[here].is_live && self.brokers[other].is_filled {
                self.replace(at, place, other);
            }
        }
    }

    /// Moves replicas from fuller brokers to emptier ones, until no move makes loads more even.
    fn balance(&mut self) {
        // Pairs between which nothing could move. What moves elsewhere may change that, so all are tried again at the end.
        let mut stuck: SortedSet<(usize, usize)> = SortedSet::new();
        loop {
            let mut found = None;
            for (from, to) in self.uneven_pairs() {
                if stuck.contains(&(from, to)) {
                    continue;
                }
                if let Some((at, place)) = self.movable(from, to) {
                    found = Some((at, place, to));
                    break;
                }
                stuck.insert((from, to));
            }
            if let Some((at, place, to)) = found {
                self.replace(at, place, to);
                // A broker that gets a replica may have one to give.
                stuck.retain(|(from, _)| *from != to);
                continue;
            }
            let mut pairs = self.uneven_pairs().into_iter();
            if !pairs.any(|(from, to)| self.movable(from, to).is_some()) {
                return;
            }
            stuck.clear();
        }
    }

    /// Brokers of which the first has at least two replicas more than the second; the emptiest and the fullest first.
    fn uneven_pairs(&self) -> Vec<(usize, usize)> {
        let open = (0..self.brokers.len()).filter(|it| self.brokers[*it].may_receive());
        let mut open: Vec<usize> = open.collect();
        open.sort_by_key(|it| self.brokers[*it].replicas);
        let mut pairs = Vec::new();
        for to in open.iter().filter(|it| self.brokers[**it].is_filled) {
            let enough = self.brokers[*to].replicas + 2;
            let fuller = open.iter().rev();
            let fuller = fuller.take_while(|it| self.brokers[**it].replicas >= enough);
            pairs.extend(fuller.map(|from| (*from, *to)));
        }
        pairs
    }

    /// The replica of one broker that is best moved to another: of a topic that this has more of, and a preferred
    /// leader if the other has fewer of them than its share.
    fn movable(&self, from: usize, to: usize) -> Option<(usize, usize)> {
        let (there, all) = (&self.brokers[to], self.placed.len());
        let replicas: usize = self.brokers.iter().map(|it| it.replicas).sum();
        let wants_lead = there.leads * replicas < (there.replicas + 1) * all;
        let held = self.placed.iter().enumerate().filter_map(|(at, replicas)| {
            let place = replicas.iter().position(|broker| *broker == from)?;
            let may_move = self.partitions[at].may_move && !replicas.contains(&to);
            may_move.then_some((at, place))
        });
        let keeps_racks = |(at, place): &(usize, usize)| {
            let crowd = |broker| self.in_rack_of(broker, *at, Some(*place));
            crowd(to) <= crowd(from)
        };
        held.filter(keeps_racks).max_by_key(|(at, place)| {
            let counts = &self.counts[self.topics[*at]];
            let more = counts[from] - counts[to];
            (more, (*place == 0) == wants_lead, std::cmp::Reverse(*at))
        })
    }

    /// Gives partitions whose replicas change anyway the preferred leader that has the fewest to lead: that copies
    /// nothing. False once it makes nothing more even.
    fn lead_evenly(&mut self) -> bool {
        let mut has_changed = false;
        for at in 0..self.placed.len() {
            let before = &self.partitions[at].replicas;
            let is_new = |broker: &usize| !before.contains(&self.brokers[*broker].id);
            if !self.placed[at].iter().any(is_new) {
                continue;
            }
            let mut replicas = self.placed[at].clone();
            let leads = |place: usize| self.brokers[replicas[place]].leads;
            let live = (0..replicas.len()).filter(|place| self.brokers[replicas[*place]].is_live);
            let least = live.min_by_key(|place| leads(*place));
            let least = least.expect("a new replica is on a live broker");
            if leads(0) >= leads(least) + 2 {
                replicas.swap(0, least);
                self.place(at, replicas);
                has_changed = true;
            }
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(topics: &[(&str, &[&[i32]])]) -> Vec<Placed> {
        let of_topic = |(name, partitions): &(&str, &[&[i32]])| {
            let placed = partitions.iter().zip(0..).map(|(replicas, index)| Placed {
                part: ((*name).to_owned(), index),
                replicas: replicas.to_vec(),
                may_move: true,
            });
            placed.collect::<Vec<_>>()
        };
        topics.iter().flat_map(of_topic).collect()
    }

    /// As Kafka places them: one after the other.
    fn in_turn(count: i32, factor: i32, brokers: i32) -> Vec<Placed> {
        let placed = (0..count).map(|index| Placed {
            part: (format!("topic-{}", index % 3), index),
            replicas: (0..factor).map(|at| 1 + (index + at) % brokers).collect(),
            may_move: true,
        });
        placed.collect()
    }

    fn brokers(racks: &[Option<&str>]) -> SortedMap<i32, Option<String>> {
        (1..)
            .zip(racks.iter().map(|it| it.map(str::to_owned)))
            .collect()
    }

    fn moving(racks: &[Option<&str>], emptied: &[i32], filled: &[i32]) -> Wish {
        Wish {
            brokers: brokers(racks),
            emptied: emptied.iter().copied().collect(),
            filled: filled.iter().copied().collect(),
            ..Wish::default()
        }
    }

    fn after(before: &[Placed], moves: &[Move]) -> Vec<Placed> {
        let mut placed = before.to_vec();
        for it in moves {
            let partition = { placed.iter_mut() }.find(|partition| partition.part == it.part);
            let partition = partition.expect("it was there");
            assert_eq!(partition.replicas, it.from);
            partition.replicas.clone_from(&it.to);
        }
        for partition in &placed {
            let distinct: SortedSet<i32> = partition.replicas.iter().copied().collect();
            assert_eq!(distinct.len(), partition.replicas.len(), "{partition:?}");
        }
        placed
    }

    /// Replicas and preferred leaders of each broker.
    fn loads(placed: &[Placed], brokers: i32) -> Vec<(usize, usize)> {
        let of = |id: i32| {
            let held = placed.iter().filter(|it| it.replicas.contains(&id)).count();
            let led = placed.iter().filter(|it| it.replicas[0] == id).count();
            (held, led)
        };
        (1..=brokers).map(of).collect()
    }

    fn copies(moves: &[Move]) -> usize {
        moves.iter().map(|it| it.adding().count()).sum()
    }

    #[test]
    fn a_new_broker_gets_its_share_and_nothing_else_moves() {
        for (count, factor) in [(60, 3), (61, 2), (7, 1), (100, 3)] {
            let before = in_turn(count, factor, 3);
            let wish = moving(&[None; 4], &[], &[4]);
            let moves = plan(&before, &wish).unwrap();
            let share = (count * factor) as usize / 4;
            assert_eq!(copies(&moves), share, "{count} partitions of {factor}");
            assert!(moves.iter().all(|it| it.adding().eq([4])));
            let loads = loads(&after(&before, &moves), 4);
            assert_eq!(loads[3].0, share);
            let (least, most) = (loads.iter().min().unwrap(), loads.iter().max().unwrap());
            assert!(most.0 - least.0 <= 1, "{loads:?}");
            let leads = count as usize / 4;
            assert!(loads[3].1.abs_diff(leads) <= 1, "{loads:?}");
        }
    }

    #[test]
    fn what_is_even_stays() {
        let before = in_turn(60, 3, 5);
        let wish = moving(&[None; 5], &[], &[1, 2, 3, 4, 5]);
        assert_eq!(plan(&before, &wish), Ok(Vec::new()));
    }

    #[test]
    fn loads_become_even_by_as_few_copies_as_can_do_it() {
        // Every way to put up to four partitions of one replica on each of three brokers.
        for loads in (0..125).map(|it| [it % 5, it / 5 % 5, it / 25]) {
            let held = (1..).zip(loads).flat_map(|(id, load)| vec![id; load]);
            let before: Vec<Placed> = { held.zip(0..) }
                .map(|(id, index)| Placed {
                    part: ("orders".to_owned(), index),
                    replicas: vec![id],
                    may_move: true,
                })
                .collect();
            let wish = moving(&[None; 3], &[], &[1, 2, 3]);
            let moves = plan(&before, &wish).unwrap();
            let sum: usize = loads.iter().sum();
            let (floor, ceiling) = (sum / 3, sum.div_ceil(3));
            let over: usize = loads.iter().map(|it| it.saturating_sub(ceiling)).sum();
            let under: usize = loads.iter().map(|it| floor.saturating_sub(*it)).sum();
            assert_eq!(copies(&moves), over.max(under), "{loads:?}");
        }
    }

    #[test]
    fn an_emptied_brokers_replicas_go_to_the_others_evenly() {
        let before = in_turn(60, 2, 4);
        let wish = moving(&[None; 4], &[2], &[]);
        let moves = plan(&before, &wish).unwrap();
        assert_eq!(copies(&moves), 30);
        let loads = loads(&after(&before, &moves), 4);
        assert_eq!(
            loads.iter().map(|it| it.0).collect::<Vec<_>>(),
            [40, 0, 40, 40]
        );
        assert!(loads.iter().all(|it| it.1 == 0 || it.1 == 20), "{loads:?}");
    }

    #[test]
    fn a_broker_takes_the_place_of_another() {
        let before = in_turn(30, 3, 3);
        let wish = moving(&[None; 4], &[1], &[4]);
        let moves = plan(&before, &wish).unwrap();
        assert_eq!(copies(&moves), 30);
        let replaced = |it: &Move| {
            let place = { it.from.iter() }.map(|id| if *id == 1 { 4 } else { *id });
            it.to == place.collect::<Vec<_>>()
        };
        assert!(moves.iter().all(replaced), "{moves:?}");
    }

    #[test]
    fn replicas_are_added_and_taken_away() {
        let one = partitions(&[("a", &[&[1], &[2], &[3], &[1]])]);
        let wish = |factor| Wish {
            brokers: brokers(&[None; 3]),
            factor: Some(factor),
            ..Wish::default()
        };
        let moves = plan(&one, &wish(2)).unwrap();
        assert!(
            moves
                .iter()
                .all(|it| it.to.len() == 2 && it.to[0] == it.from[0])
        );
        let two = after(&one, &moves);
        let replicas: Vec<usize> = loads(&two, 3).iter().map(|it| it.0).collect();
        assert!(
            replicas.iter().all(|it| (2..=3).contains(it)),
            "{replicas:?}"
        );
        let moves = plan(&two, &wish(1)).unwrap();
        assert_eq!((copies(&moves), after(&two, &moves)), (0, one.clone()));
        let error = plan(&one, &wish(4)).unwrap_err();
        assert!(
            error.starts_with("'a' partition 0 needs 4 brokers"),
            "{error}"
        );
    }

    #[test]
    fn every_rack_has_a_replica_before_and_after() {
        let racks = [
            Some("a"),
            Some("a"),
            Some("b"),
            Some("b"),
            Some("c"),
            Some("c"),
        ];
        let has_each = |placed: &[Placed]| {
            placed.iter().all(|partition| {
                let racks = partition.replicas.iter().map(|id| (id - 1) / 2);
                racks.collect::<SortedSet<i32>>().len() == 3
            })
        };
        // Brokers 1, 3 and 5 had everything; then 2, 4 and 6 came.
        let before: Vec<Placed> = { in_turn(60, 3, 3).into_iter() }
            .map(|it| Placed {
                replicas: it.replicas.iter().map(|id| id * 2 - 1).collect(),
                ..it
            })
            .collect();
        let all = moving(&racks, &[], &[1, 2, 3, 4, 5, 6]);
        let moves = plan(&before, &all).unwrap();
        let spread = after(&before, &moves);
        assert!(has_each(&spread));
        assert_eq!(copies(&moves), 90);
        assert!(loads(&spread, 6).iter().all(|it| it.0 == 30));
        // One of them goes: only its neighbour can take what it had.
        let wish = moving(&racks, &[6], &[]);
        let moves = plan(&spread, &wish).unwrap();
        assert!(moves.iter().all(|it| it.adding().eq([5])));
        assert!(has_each(&after(&spread, &moves)));
        // Replicas that share a rack are moved apart.
        let crowded = partitions(&[("a", &[&[1, 2, 3], &[3, 4, 5], &[5, 6, 1]])]);
        let moves = plan(&crowded, &all).unwrap();
        assert!(has_each(&after(&crowded, &moves)), "{moves:?}");
        assert_eq!(copies(&moves), 3);
    }

    #[test]
    fn partitions_that_may_not_move_count_all_the_same() {
        let mut before = partitions(&[("a", &[&[1], &[1], &[1]]), ("b", &[&[2], &[2], &[2]])]);
        for partition in &mut before[3..] {
            partition.may_move = false;
        }
        let wish = moving(&[None; 3], &[], &[1, 2, 3]);
        let moves = plan(&before, &wish).unwrap();
        assert_eq!(copies(&moves), 1);
        assert_eq!((moves[0].part.0.as_str(), &moves[0].to), ("a", &vec![3]));
    }

    #[test]
    fn shrinking_keeps_live_replicas_in_the_isr() {
        let shrunk = |replicas: &[i32], isr: &[i32], live: usize| {
            let wish = Wish {
                brokers: brokers(&vec![None; live]),
                factor: Some(2),
                isr: [(("a".to_owned(), 0), isr.to_vec())].into(),
                ..Wish::default()
            };
            plan(&partitions(&[("a", &[replicas])]), &wish).map(|moves| moves[0].to.clone())
        };
        assert_eq!(shrunk(&[3, 1, 2], &[1, 2], 2), Ok(vec![1, 2]));
        assert_eq!(shrunk(&[1, 3, 2], &[1], 2), Ok(vec![1, 2]));
        assert_eq!(shrunk(&[1, 2, 3], &[2, 3], 3), Ok(vec![2, 3]));
        assert_eq!(shrunk(&[1, 3, 4], &[1], 2), Ok(vec![1, 2]));
        assert!(shrunk(&[1, 2, 3], &[1], 1).is_err());
    }
}
