//! Decides whether a reader's type reads a writer's, given a rule that looks at one pair of types.
//!
//! Every pair is assumed to hold until its rule fails; then the pairs that relied on it are checked again. So recursive
//! types need no recursion here, and a pair is remembered however many paths lead to it. A rule must be monotonic: it
//! may not begin to hold because another pair has failed.
//!
//! A second pass follows the failed pairs from the root, and collects the reasons with their shortest paths.

use super::Incompatibility;
use super::limits::{PAIRS_MAX, PATH_BYTES_MAX, REASONS_MAX, STEPS_MAX};
use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt::Display;
use std::hash::Hash;

/// Why the comparison has no verdict.
pub struct TooComplex(pub &'static str);

const LIMIT_REACHED: TooComplex = TooComplex("the schemas are too complex to compare");

pub type Result<T = ()> = std::result::Result<T, TooComplex>;

/// The paths of the reasons begin with `root_path`.
pub fn incompatibilities<P: Copy + Eq + Hash>(
    root: P,
    root_path: &str,
    mut rule: impl FnMut(P, &mut Check<P>) -> Result,
) -> Vec<Incompatibility> {
    let mut check = Check {
        indexes: HashMap::new(),
        states: Vec::new(),
        unchecked: Vec::new(),
        stale: VecDeque::new(),
        current: 0,
        steps: 0,
        has_failed: false,
        notes: None,
    };
    let solved = check.solve(root, &mut rule);
    if solved.is_ok() && check.states[0].holds {
        return Vec::new();
    }
    let mut found = Vec::new();
    // A pair that has failed stays failed, so these reasons are true even if the first pass was cut short.
    if !check.states[0].holds {
        check.explain(root, root_path, &mut rule, &mut found).ok();
    }
    if found.is_empty() {
        found.push(Incompatibility {
            path: String::new(),
            reason: match solved {
                Ok(()) => "the schemas differ within a recursive type".into(),
                Err(TooComplex(reason)) => reason.into(),
            },
            code: "TOO_COMPLEX",
        });
    }
    found
}

/// What a rule asks about other pairs, and tells about its own.
pub struct Check<P> {
    indexes: HashMap<P, usize>,
    /// The root is first.
    states: Vec<State<P>>,
    unchecked: Vec<usize>,
    /// Pairs that relied on one that has failed since. They wait for `unchecked`, so that failures are seen together.
    stale: VecDeque<usize>,
    current: usize,
    steps: usize,
    has_failed: bool,
    /// Only the second pass keeps them.
    notes: Option<Vec<Note<P>>>,
}

struct State<P> {
    pair: P,
    holds: bool,
    is_stale: bool,
    dependants: Vec<usize>,
}

struct Note<P> {
    step: String,
    cause: Cause<P>,
}

enum Cause<P> {
    Reason(&'static str, String),
    /// Another pair, and a code that replaces those of its reasons.
    Pair(P, Option<&'static str>),
}

/// A failed pair on the way from the root.
struct Visit<P> {
    pair: P,
    parent: Option<usize>,
    step: String,
    code: Option<&'static str>,
}

impl<P: Copy + Eq + Hash> Check<P> {
    /// Whether a pair holds, as far as is known.
    pub fn holds(&mut self, pair: P) -> Result<bool> {
        self.spend(1)?;
        let index = self.index_of(pair)?;
        let state = &mut self.states[index];
        if state.holds && state.dependants.last() != Some(&self.current) {
            state.dependants.push(self.current);
        }
        Ok(state.holds)
    }

    pub fn any_holds(&mut self, pairs: impl IntoIterator<Item = P>) -> Result<bool> {
        for pair in pairs {
            if self.holds(pair)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails unless `pair` holds, which lies one `step` further along the path.
    pub fn require(&mut self, step: impl Display, pair: P) -> Result {
        self.require_with(step, pair, None)
    }

    /// Like `require`, and reports the reasons of `pair` under `code`.
    pub fn require_as(&mut self, step: impl Display, pair: P, code: &'static str) -> Result {
        self.require_with(step, pair, Some(code))
    }

    pub fn fail(&mut self, step: impl Display, code: &'static str, reason: impl Display) {
        self.note(step, || Cause::Reason(code, reason.to_string()));
    }

    /// Pays for work of the rule's own.
    pub fn spend(&mut self, steps: usize) -> Result {
        self.steps = self.steps.saturating_add(steps);
        (self.steps <= STEPS_MAX).then_some(()).ok_or(LIMIT_REACHED)
    }

    fn require_with(&mut self, step: impl Display, pair: P, code: Option<&'static str>) -> Result {
        if !self.holds(pair)? {
            self.note(step, || Cause::Pair(pair, code));
        }
        Ok(())
    }

    fn note(&mut self, step: impl Display, cause: impl FnOnce() -> Cause<P>) {
        self.has_failed = true;
        if let Some(notes) = &mut self.notes {
            let (step, cause) = (step.to_string(), cause());
            notes.push(Note { step, cause });
        }
    }

    fn index_of(&mut self, pair: P) -> Result<usize> {
        let next = self.states.len();
        if let Some(index) = self.indexes.get(&pair) {
            return Ok(*index);
        } else if next == PAIRS_MAX {
            return Err(LIMIT_REACHED);
        }
        self.indexes.insert(pair, next);
        self.unchecked.push(next);
        self.states.push(State {
            pair,
            holds: true,
            is_stale: false,
            dependants: Vec::new(),
        });
        Ok(next)
    }

    fn solve(&mut self, root: P, rule: &mut impl FnMut(P, &mut Self) -> Result) -> Result {
        self.index_of(root)?;
        while let Some(index) = self.unchecked.pop().or_else(|| self.stale.pop_front()) {
            self.states[index].is_stale = false;
            (self.current, self.has_failed) = (index, false);
            rule(self.states[index].pair, self)?;
            if !self.has_failed {
                continue;
            }
            self.states[index].holds = false;
            for dependant in std::mem::take(&mut self.states[index].dependants) {
                let state = &mut self.states[dependant];
                if state.holds && !std::mem::replace(&mut state.is_stale, true) {
                    self.stale.push_back(dependant);
                }
            }
        }
        Ok(())
    }

    fn explain(
        &mut self,
        root: P,
        root_path: &str,
        rule: &mut impl FnMut(P, &mut Self) -> Result,
        found: &mut Vec<Incompatibility>,
    ) -> Result {
        self.steps = 0;
        let mut seen = HashSet::from([root]);
        let mut visits = vec![Visit {
            pair: root,
            parent: None,
            step: root_path.to_owned(),
            code: None,
        }];
        let mut next = 0;
        while let Some(visit) = visits.get(next) {
            let outer_code = visit.code;
            self.notes = Some(Vec::new());
            rule(visit.pair, self)?;
            for Note { step, cause } in self.notes.take().unwrap_or_default() {
                match cause {
                    Cause::Reason(code, reason) => found.push(Incompatibility {
                        path: path(&visits, next, step),
                        reason,
                        code: outer_code.unwrap_or(code),
                    }),
                    Cause::Pair(pair, code) if seen.insert(pair) => visits.push(Visit {
                        pair,
                        parent: Some(next),
                        step,
                        code: outer_code.or(code),
                    }),
                    Cause::Pair(..) => {}
                }
                if found.len() == REASONS_MAX {
                    return Ok(());
                }
            }
            next += 1;
        }
        Ok(())
    }
}

fn path<P>(visits: &[Visit<P>], innermost: usize, mut path: String) -> String {
    for index in std::iter::successors(Some(innermost), |index| visits[*index].parent) {
        if path.len() > PATH_BYTES_MAX {
            return format!("...{}", path.trim_start_matches('.'));
        }
        path.insert_str(0, &visits[index].step);
    }
    path.trim_start_matches('.').to_owned()
}
