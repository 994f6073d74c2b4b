//! Whether a JSON Schema accepts what another one does, with the verdicts and the codes of Confluent's strict policy.
//!
//! The comparison is structural. It refuses some changes that are harmless, such as `const` to `enum`, and ignores
//! `format`, `if`, `contains`, `propertyNames`, and the changes of `patternProperties`.
//!
//! Two of Confluent's verdicts are not followed: it overlooks a lower `exclusiveMaximum`, and from draft 2019-09 on it
//! takes the keywords of one alternative for alternatives of their own.

use super::{
    Allowed, Array, Combinator, Id, JsonSchema, Kind, Node, Number, Object, Others, Range, Text,
};
use crate::compatibility::Incompatibility;
use crate::compatibility::limits::{AUTOMATON_BYTES_MAX, BYTES_PER_STEP, PATTERN_BYTES_MAX};
use crate::compatibility::solver::{self, Result, TooComplex};
use regex::bytes::{Regex, RegexBuilder};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::fmt;
use std::mem::discriminant;

/// Subschemas that a search passes over in one step.
const SKIPS_PER_STEP: usize = 16;
/// Levels of nesting in a regular expression.
const PATTERN_DEPTH_MAX: u32 = 32;
/// The cost of compiling one, besides that of its bytes.
const STEPS_PER_PATTERN: usize = 2000;
/// The cost of a byte, which can be part of a large class of characters.
const STEPS_PER_PATTERN_BYTE: usize = 100;

/// A keyword with a bound, and the codes for adding and for tightening it.
macro_rules! bound {
    ($keyword:literal, $code:literal, $tightened:literal) => {
        (
            $keyword,
            concat!($code, "_ADDED"),
            concat!($code, $tightened),
        )
    };
}

/// A lower and an upper bound.
macro_rules! bounds {
    ($min:literal, $min_code:literal, $max:literal, $max_code:literal) => {
        [
            bound!($min, $min_code, "_INCREASED"),
            bound!($max, $max_code, "_DECREASED"),
        ]
    };
}

type Bounds = [(&'static str, &'static str, &'static str); 2];

const LENGTH: Bounds = bounds!("minLength", "MIN_LENGTH", "maxLength", "MAX_LENGTH");
const ITEMS: Bounds = bounds!("minItems", "MIN_ITEMS", "maxItems", "MAX_ITEMS");
const CONTAINS: Bounds = bounds!("minContains", "MIN_CONTAINS", "maxContains", "MAX_CONTAINS");
const SIZE: Bounds = bounds!(
    "minProperties",
    "MIN_PROPERTIES",
    "maxProperties",
    "MAX_PROPERTIES"
);
const INCLUSIVE: Bounds = bounds!("minimum", "MINIMUM", "maximum", "MAXIMUM");
const EXCLUSIVE: Bounds = bounds!(
    "exclusiveMinimum",
    "EXCLUSIVE_MINIMUM",
    "exclusiveMaximum",
    "EXCLUSIVE_MAXIMUM"
);

/// For `additional...` and `unevaluated...`: the keyword, and the codes for forbidding and for restricting.
type OtherKeywords = [(&'static str, &'static str, &'static str); 2];

const OTHER_PROPERTIES: OtherKeywords = [
    (
        "additionalProperties",
        "ADDITIONAL_PROPERTIES_REMOVED",
        "ADDITIONAL_PROPERTIES_NARROWED",
    ),
    (
        "unevaluatedProperties",
        "UNEVALUATED_PROPERTIES_REMOVED",
        "UNEVALUATED_PROPERTIES_NARROWED",
    ),
];
const OTHER_ITEMS: OtherKeywords = [
    (
        "additionalItems",
        "ADDITIONAL_ITEMS_REMOVED",
        "ADDITIONAL_ITEMS_NARROWED",
    ),
    (
        "unevaluatedItems",
        "UNEVALUATED_ITEMS_REMOVED",
        "UNEVALUATED_ITEMS_NARROWED",
    ),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: Id,
    writer: Id,
    /// Within `not`, the schemas swap their roles.
    is_swapped: bool,
}

impl JsonSchema {
    pub fn cannot_read(&self, writer: &JsonSchema) -> Vec<Incompatibility> {
        let root = Pair {
            reader: target(&self.nodes, self.root),
            writer: target(&writer.nodes, writer.root),
            is_swapped: false,
        };
        let mut patterns = HashMap::new();
        solver::incompatibilities(root, "#", |pair, check| {
            let (reader, writer) = match pair.is_swapped {
                false => (&self.nodes, &writer.nodes),
                true => (&writer.nodes, &self.nodes),
            };
            let mut comparison = Comparison {
                reader,
                writer,
                current: pair,
                patterns: &mut patterns,
                check,
            };
            comparison.compare()
        })
    }
}

/// The comparison of one pair.
struct Comparison<'a, 'c> {
    reader: &'a [Node],
    writer: &'a [Node],
    current: Pair,
    /// By their text, and by whether they are for ASCII only.
    patterns: &'c mut HashMap<(&'a str, bool), Regex>,
    check: &'c mut solver::Check<Pair>,
}

impl<'a> Comparison<'a, '_> {
    fn compare(&mut self) -> Result {
        let (read, written) = (
            &self.reader[self.current.reader],
            &self.writer[self.current.writer],
        );
        match (&read.kind, &written.kind) {
            (Kind::Anything, _)
            | (_, Kind::Nothing)
            | (Kind::Null, Kind::Null)
            | (Kind::Boolean, Kind::Boolean)
            | (Kind::Conditional, Kind::Conditional) => Ok(()),
            (Kind::Number(read), Kind::Number(written)) => self.numbers(read, written),
            (Kind::String(read), Kind::String(written)) => self.strings(read, written),
            (Kind::Array(read), Kind::Array(written)) => self.arrays(read, written),
            (Kind::Object(read), Kind::Object(written)) => self.objects(read, written),
            (Kind::Enum(read), Kind::Enum(written)) => self.enums(read, written),
            (Kind::Const(read), Kind::Const(written)) => {
                if !self.is_same(read, written)? {
                    let reason =
                        format_args!("the writer's is {written:.60}, and the reader's {read:.60}");
                    self.check.fail("/const", "ENUM_ARRAY_CHANGED", reason);
                }
                Ok(())
            }
            (Kind::External(read), Kind::External(written)) if self.is_same(read, written)? => {
                Ok(())
            }
            (Kind::Not(read), Kind::Not(written)) => {
                let reversed = Pair {
                    reader: target(self.writer, *written),
                    writer: target(self.reader, *read),
                    is_swapped: !self.current.is_swapped,
                };
                if !self.check.holds(reversed)? {
                    let reason = "the reader excludes values that the writer allows";
                    self.check.fail("/not", "NOT_TYPE_EXTENDED", reason);
                }
                Ok(())
            }
            (Kind::Combined(how, read), Kind::Combined(written_how, written)) => {
                self.combinations((*how, read), (*written_how, written))
            }
            _ if read.is_connect_bytes && written.is_connect_bytes => Ok(()),
            _ => self.different_kinds(&read.kind, &written.kind),
        }
    }

    fn pair(&self, reader: Id, writer: Id) -> Pair {
        Pair {
            reader: target(self.reader, reader),
            writer: target(self.writer, writer),
            ..self.current
        }
    }

    /// Whether a comparison of the two tells more than that their types differ.
    fn is_related(&self, pair: Pair) -> bool {
        discriminant(&self.reader[pair.reader].kind) == discriminant(&self.writer[pair.writer].kind)
    }

    /// They are compatible if one alternative of the reader, or one constraint of the writer, suffices.
    fn different_kinds(&mut self, read: &Kind, written: &Kind) -> Result {
        let Pair { reader, writer, .. } = self.current;
        let pairs: Vec<Pair> = match (read, written) {
            (Kind::Combined(how, ids), _) if ids.len() == 1 || *how != Combinator::All => {
                ids.iter().map(|id| self.pair(*id, writer)).collect()
            }
            (_, Kind::Combined(how, ids)) if ids.len() == 1 || *how == Combinator::All => {
                ids.iter().map(|id| self.pair(reader, *id)).collect()
            }
            _ => Vec::new(),
        };
        self.check.spend(pairs.len())?;
        if self.check.any_holds(pairs.iter().copied())? {
            return Ok(());
        }
        if let Some(closest) = pairs.into_iter().find(|it| self.is_related(*it)) {
            return self.check.require_as("", closest, "TYPE_CHANGED");
        }
        let (read, written) = (Shown(self.reader, read), Shown(self.writer, written));
        let reason = format_args!("the writer has {written}, and the reader has {read}");
        self.check.fail("", "TYPE_CHANGED", reason);
        Ok(())
    }

    fn combinations(
        &mut self,
        (how, read): (Combinator, &[Id]),
        (written_how, written): (Combinator, &[Id]),
    ) -> Result {
        const CHANGED: &str = "COMBINED_TYPE_SUBSCHEMAS_CHANGED";
        let is_widened = how == written_how
            || how == Combinator::Any
            || written.len() == 1 && (read.len() == 1 || how == Combinator::One)
            || read.len() == 1 && written_how == Combinator::All;
        if !is_widened {
            let (written, read) = (written_how.keyword(), how.keyword());
            let reason = format_args!("the writer combines by {written}, and the reader by {read}");
            self.check.fail("", "COMBINED_TYPE_CHANGED", reason);
            return Ok(());
        }
        let partners = self.match_up(read, written)?;
        let mut is_matched = vec![false; written.len()];
        partners
            .iter()
            .flatten()
            .for_each(|index| is_matched[*index] = true);
        let spare_read = (read.iter().zip(&partners)).filter(|(_, partner)| partner.is_none());
        let spare_read: Vec<Id> = spare_read.map(|(id, _)| *id).collect();
        let spare_written = written.iter().zip(is_matched).find(|(_, it)| !it);
        match (spare_read.first(), spare_written.map(|(id, _)| *id)) {
            (Some(id), None) if how == Combinator::All => {
                let added = Shown(self.reader, &self.reader[*id].kind);
                let reason = format_args!("only the reader also requires {added}");
                self.check.fail("", "PRODUCT_TYPE_EXTENDED", reason);
            }
            (None, Some(id)) if written_how != Combinator::All => {
                let removed = Shown(self.writer, &self.writer[id].kind);
                let reason = format_args!("only the writer also allows {removed}");
                self.check.fail("", "SUM_TYPE_NARROWED", reason);
            }
            (Some(first), Some(id)) => {
                let mut pairs = spare_read.iter().map(|it| self.pair(*it, id));
                let closest = pairs.find(|it| self.is_related(*it));
                // The matching is maximal, so any pair of spare subschemas has failed.
                let closest = closest.unwrap_or(self.pair(*first, id));
                self.check.require_as("", closest, CHANGED)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// A maximum matching: for each of the reader's subschemas, the index of a different one that it reads.
    fn match_up(&mut self, read: &[Id], written: &[Id]) -> Result<Vec<Option<usize>>> {
        self.check.spend(read.len() + written.len())?;
        let mut partners: Vec<Option<usize>> = vec![None; read.len()];
        let mut assigned: Vec<Option<usize>> = vec![None; written.len()];
        // The search for an augmenting path that last reached a subschema of the reader, and from where.
        let mut reached = vec![(usize::MAX, 0); read.len()];
        // Subschemas mostly keep their order, so each search begins after the previous match.
        let mut expected = 0;
        for start in 0..written.len() {
            let (mut queue, mut free) = (VecDeque::from([start]), None);
            while let Some(from) = queue.pop_front().filter(|_| free.is_none()) {
                self.check.spend(1)?;
                for (tried, index) in (expected..read.len()).chain(0..expected).enumerate() {
                    self.check.spend(usize::from(tried % SKIPS_PER_STEP == 1))?;
                    if reached[index].0 == start
                        || !self.check.holds(self.pair(read[index], written[from]))?
                    {
                        continue;
                    }
                    reached[index] = (start, from);
                    let Some(partner) = partners[index] else {
                        (free, expected) = (Some(index), index + 1);
                        break;
                    };
                    queue.push_back(partner);
                }
            }
            while let Some(index) = free {
                let from = reached[index].1;
                partners[index] = Some(from);
                free = assigned[from].replace(index);
            }
        }
        Ok(partners)
    }

    fn enums(&mut self, read: &BTreeSet<String>, written: &BTreeSet<String>) -> Result {
        self.pay_for(read.iter().chain(written))?;
        if let Some(missing) = written.difference(read).next() {
            let code = match read.is_subset(written) {
                true => "ENUM_ARRAY_NARROWED",
                false => "ENUM_ARRAY_CHANGED",
            };
            let reason = format_args!("the reader lacks the value {missing:.60}");
            self.check.fail("/enum", code, reason);
        }
        Ok(())
    }

    fn strings(&mut self, read: &Text, written: &Text) -> Result {
        self.ranges(LENGTH, read.length, written.length);
        let code = match (&read.pattern, &written.pattern) {
            (Some(_), None) => "PATTERN_ADDED",
            (Some(read), Some(written)) if !self.is_same(read, written)? => "PATTERN_CHANGED",
            _ => return Ok(()),
        };
        let reason = "the reader has a pattern that the writer lacks";
        self.check.fail("/pattern", code, reason);
        Ok(())
    }

    fn numbers(&mut self, read: &Number, written: &Number) -> Result {
        self.check.spend(1)?;
        if read.is_integer && !written.is_integer {
            let reason = "the writer allows fractions, and the reader only integers";
            self.check.fail("", "TYPE_NARROWED", reason);
        }
        self.ranges(INCLUSIVE, read.inclusive, written.inclusive);
        self.ranges(EXCLUSIVE, read.exclusive, written.exclusive);
        if let Some(step) = &read.multiple_of {
            let code = match &written.multiple_of {
                None => "MULTIPLE_OF_ADDED",
                Some(written) if written.is_multiple_of(step) => return Ok(()),
                Some(written) if step.is_multiple_of(written) => "MULTIPLE_OF_EXPANDED",
                Some(_) => "MULTIPLE_OF_CHANGED",
            };
            let reason = format_args!("only the reader requires a multiple of {step}");
            self.check.fail("/multipleOf", code, reason);
        }
        Ok(())
    }

    fn ranges(&mut self, [min, max]: Bounds, read: Range, written: Range) {
        let bounds = [
            (min, read.min, written.min, 1.0),
            (max, read.max, written.max, -1.0),
        ];
        for ((keyword, added, tightened), read, written, inwards) in bounds {
            let step = format_args!("/{keyword}");
            match (read, written) {
                (Some(read), None) => {
                    let reason = format_args!(
                        "the reader's bound is {}, and the writer has none",
                        Bound(read)
                    );
                    self.check.fail(step, added, reason);
                }
                (Some(read), Some(written)) if read * inwards > written * inwards => {
                    let (read, written) = (Bound(read), Bound(written));
                    let reason =
                        format_args!("the reader's bound is {read}, and the writer's {written}");
                    self.check.fail(step, tightened, reason);
                }
                _ => {}
            }
        }
    }

    fn arrays(&mut self, read: &Array, written: &Array) -> Result {
        self.check.spend(read.tuple.len() + written.tuple.len())?;
        match (read.items, written.items) {
            (Some(read), Some(written)) => {
                self.check.require("/items", self.pair(read, written))?
            }
            (Some(_), None) => {
                let reason = "only the reader has a schema for all items";
                self.check.fail("/items", "SCHEMA_ADDED", reason);
            }
            (None, _) => {}
        }
        for index in 0..read.tuple.len().max(written.tuple.len()) {
            let step = format_args!("/items/{index}");
            let allowed = |array: &Array| {
                (array.tuple.get(index)).map_or(array.others.allowed(), |id| Allowed::Only(*id))
            };
            let is_added = index >= written.tuple.len();
            let code = match index < read.tuple.len() {
                true if is_added => Some("ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"),
                true => None,
                false => Some("ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"),
            };
            match self.slot(step, allowed(read), allowed(written), code)? {
                Some(Conflict::Restricted) => self.check.fail(
                    step,
                    "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
                    "the writer allows any value here, and the reader restricts it",
                ),
                Some(Conflict::Forbidden) => self.check.fail(
                    step,
                    "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    "the reader lacks this item, and allows no others",
                ),
                None => {}
            }
        }
        self.others(OTHER_ITEMS, read.others, written.others)?;
        self.ranges(ITEMS, read.length, written.length);
        self.ranges(CONTAINS, read.contains, written.contains);
        if read.is_unique && !written.is_unique {
            let reason = "only the reader requires unique items";
            self.check
                .fail("/uniqueItems", "UNIQUE_ITEMS_ADDED", reason);
        }
        Ok(())
    }

    fn objects(&mut self, read: &'a Object, written: &'a Object) -> Result {
        self.pay_for(read.properties.keys().chain(written.properties.keys()))?;
        for (name, id) in &read.properties {
            self.property_of_reader(name, *id, read, written)?;
        }
        for (name, id) in &written.properties {
            if read.properties.contains_key(name) {
                continue;
            }
            let step = format_args!("/properties/{name:.80}");
            let allowed = self.unlisted(read, name)?;
            let code = Some("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL");
            if self
                .slot(step, allowed, Allowed::Only(*id), code)?
                .is_some()
            {
                let reason = "the reader lacks this property, and allows no others";
                self.check
                    .fail(step, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", reason);
            }
        }
        self.dependencies(read, written)?;
        self.others(OTHER_PROPERTIES, read.others, written.others)?;
        self.ranges(SIZE, read.size, written.size);
        Ok(())
    }

    fn property_of_reader(
        &mut self,
        name: &str,
        id: Id,
        read: &Object,
        written: &'a Object,
    ) -> Result {
        const MAY_BE_MISSING: &str =
            "the writer may omit it, and the reader requires it without a default";
        let step = format_args!("/properties/{name:.80}");
        let is_required = read.required.contains(name);
        let is_needed = is_required && !self.reader[id].has_default;
        if let Some(written_id) = written.properties.get(name) {
            if is_needed && !written.required.contains(name) {
                self.check
                    .fail(step, "REQUIRED_ATTRIBUTE_ADDED", MAY_BE_MISSING);
            }
            return self.check.require(step, self.pair(id, *written_id));
        }
        let allowed = self.unlisted(written, name)?;
        let code = Some("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL");
        if self.slot(step, Allowed::Only(id), allowed, code)?.is_some() {
            let code = match is_required {
                true if is_needed => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                true => "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
                false => "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
            };
            let reason = "the writer allows any value under this name, because its additionalProperties is not false";
            self.check.fail(step, code, reason);
        } else if is_needed && allowed != Allowed::All {
            let code = "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL";
            self.check.fail(step, code, MAY_BE_MISSING);
        }
        Ok(())
    }

    /// What an object allows under a name that it does not list.
    fn unlisted(&mut self, object: &'a Object, name: &str) -> Result<Allowed> {
        for (pattern, id) in &object.patterns {
            if self.matches(pattern, name)? {
                return Ok(Allowed::Only(*id));
            }
        }
        Ok(match object.others.allowed() {
            // For Confluent's registry, an object with patterns is not open.
            Allowed::All if !object.patterns.is_empty() => Allowed::None,
            allowed => allowed,
        })
    }

    fn matches(&mut self, pattern: &'a str, name: &str) -> Result<bool> {
        const UNSUPPORTED: TooComplex = TooComplex(
            "a pattern of patternProperties is invalid or too large, or has a lookaround or a backreference",
        );
        // Classes such as `\w` are small without Unicode, and Java's are ASCII too.
        let is_ascii = name.is_ascii()
            && pattern.is_ascii()
            && !pattern.contains("\\p")
            && !pattern.contains("\\P");
        let states = if pattern.contains('{') {
            1000
        } else {
            pattern.len()
        };
        self.check
            .spend(1 + (1 + name.len()) * states / BYTES_PER_STEP)?;
        if let Some(regex) = self.patterns.get(&(pattern, is_ascii)) {
            return Ok(regex.is_match(name.as_bytes()));
        } else if pattern.len() > PATTERN_BYTES_MAX {
            return Err(UNSUPPORTED);
        }
        self.check
            .spend(STEPS_PER_PATTERN + pattern.len() * STEPS_PER_PATTERN_BYTE)?;
        let regex = RegexBuilder::new(pattern)
            .unicode(!is_ascii)
            .nest_limit(PATTERN_DEPTH_MAX)
            .size_limit(AUTOMATON_BYTES_MAX)
            .build();
        let regex = regex.map_err(|_| UNSUPPORTED)?;
        let matches = regex.is_match(name.as_bytes());
        self.patterns.insert((pattern, is_ascii), regex);
        Ok(matches)
    }

    /// Compares what the schemas allow at one name or index, and leaves it to the caller to report a conflict.
    fn slot(
        &mut self,
        step: fmt::Arguments<'_>,
        read: Allowed,
        written: Allowed,
        code: Option<&'static str>,
    ) -> Result<Option<Conflict>> {
        Ok(match (read, written) {
            (Allowed::Only(read), Allowed::Only(written)) => {
                let pair = self.pair(read, written);
                match code {
                    Some(code) => self.check.require_as(step, pair, code)?,
                    None => self.check.require(step, pair)?,
                }
                None
            }
            (Allowed::Only(id), Allowed::All) => {
                let kind = &self.reader[target(self.reader, id)].kind;
                (!matches!(kind, Kind::Anything)).then_some(Conflict::Restricted)
            }
            (Allowed::None, Allowed::Only(id)) => {
                let kind = &self.writer[target(self.writer, id)].kind;
                (!matches!(kind, Kind::Nothing)).then_some(Conflict::Forbidden)
            }
            (Allowed::None, Allowed::All) => Some(Conflict::Forbidden),
            (Allowed::All, _) | (_, Allowed::None) => None,
        })
    }

    fn others(&mut self, keywords: OtherKeywords, read: Others, written: Others) -> Result {
        let pairs = [
            (read.additional, written.additional),
            (read.unevaluated, written.unevaluated),
        ];
        for ((keyword, forbidden, restricted), pair) in keywords.into_iter().zip(pairs) {
            let step = format_args!("/{keyword}");
            match pair {
                (Allowed::All, _) | (_, Allowed::None) => {}
                (Allowed::None, _) => {
                    self.check
                        .fail(step, forbidden, "only the writer allows them")
                }
                (_, Allowed::All) => {
                    self.check
                        .fail(step, restricted, "only the reader has a schema for them")
                }
                (Allowed::Only(read), Allowed::Only(written)) => {
                    self.check.require(step, self.pair(read, written))?;
                }
            }
        }
        Ok(())
    }

    fn dependencies(&mut self, read: &Object, written: &Object) -> Result {
        self.pay_for(
            read.dependent_names
                .keys()
                .chain(read.dependent_schemas.keys()),
        )?;
        for (name, needed) in &read.dependent_names {
            let known = written.dependent_names.get(name);
            self.pay_for(needed.iter().chain(known.into_iter().flatten()))?;
            let Some(added) = needed
                .iter()
                .find(|it| !known.is_some_and(|known| known.contains(*it)))
            else {
                continue;
            };
            let code = match known {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(known) if known.is_subset(needed) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            let reason = format_args!("only the reader requires {added:.80} with it");
            self.check
                .fail(format_args!("/dependencies/{name:.80}"), code, reason);
        }
        for (name, id) in &read.dependent_schemas {
            let step = format_args!("/dependencies/{name:.80}");
            match written.dependent_schemas.get(name) {
                Some(known) => self.check.require(step, self.pair(*id, *known))?,
                None => {
                    let reason = "only the reader applies a schema with it";
                    self.check.fail(step, "DEPENDENCY_SCHEMA_ADDED", reason);
                }
            }
        }
        Ok(())
    }

    fn is_same(&mut self, a: &String, b: &String) -> Result<bool> {
        self.pay_for([a].into_iter()).map(|()| a == b)
    }

    fn pay_for<'t>(&mut self, mut texts: impl Iterator<Item = &'t String>) -> Result {
        texts.try_for_each(|it| self.check.spend(1 + it.len() / BYTES_PER_STEP))
    }
}

enum Conflict {
    /// The writer allows any value, and the reader only some.
    Restricted,
    /// The writer allows a value, and the reader none.
    Forbidden,
}

fn target(nodes: &[Node], id: Id) -> Id {
    match nodes[id].kind {
        Kind::Reference(target) => target,
        _ => id,
    }
}

/// A number in few characters.
struct Bound(f64);

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{:?}", self.0);
        f.write_str(text.strip_suffix(".0").unwrap_or(&text))
    }
}

/// A node in a few words.
struct Shown<'a>(&'a [Node], &'a Kind);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PARTS_SHOWN: usize = 4;
        let word = |kind: &Kind| match kind {
            Kind::Anything => "any value",
            Kind::Nothing => "no value",
            Kind::Null => "null",
            Kind::Boolean => "a boolean",
            Kind::Number(number) if number.is_integer => "an integer",
            Kind::Number(_) => "a number",
            Kind::String(_) => "a string",
            Kind::Array(_) => "an array",
            Kind::Object(_) => "an object",
            Kind::Enum(_) => "an enum",
            Kind::Const(_) => "a const",
            Kind::Not(_) => "a negation",
            Kind::Conditional => "a condition",
            Kind::Combined(how, _) => how.keyword(),
            Kind::Reference(_) | Kind::External(_) => "a reference",
        };
        let word_of = |id: &Id| word(&self.0[target(self.0, *id)].kind);
        match self.1 {
            Kind::Reference(id) => f.write_str(word_of(id)),
            Kind::External(uri) => write!(f, "{uri:.120}"),
            Kind::Combined(how, ids) if !ids.is_empty() => {
                let mut words: Vec<&str> = ids.iter().take(PARTS_SHOWN).map(word_of).collect();
                words.extend((ids.len() > PARTS_SHOWN).then_some("more"));
                f.write_str(&words.join(if *how == Combinator::All {
                    " and "
                } else {
                    " or "
                }))
            }
            kind => f.write_str(word(kind)),
        }
    }
}
