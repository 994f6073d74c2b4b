//! Avro's schema resolution, with the verdicts and the codes of Java's `SchemaCompatibility`.

use super::{Avro, Enum, Id, Kind, Record, Type};
use crate::compatibility::Incompatibility;
use crate::compatibility::solver::{self, Result};
use std::collections::HashSet;
use std::fmt;

/// Branches of a union whose names are compared in one step.
const BRANCHES_PER_STEP: usize = 4;
/// Missing symbols that a reason lists.
const SYMBOLS_SHOWN: usize = 5;

/// The reader's type and the writer's.
type Check = solver::Check<(Id, Id)>;

impl Avro {
    pub fn cannot_read(&self, writer: &Avro) -> Vec<Incompatibility> {
        let naming = self.types[self.root].naming.as_ref();
        let path = naming.map_or("", |it| it.name.simple());
        solver::incompatibilities((self.root, writer.root), path, |pair, check| {
            self.compare(writer, pair, check)
        })
    }

    fn compare(&self, writer: &Avro, (ours, theirs): (Id, Id), check: &mut Check) -> Result {
        let (read, written) = (&self.types[ours], &writer.types[theirs]);
        if let Kind::Union(branches) = &written.kind {
            return (branches.iter()).try_for_each(|branch| check.require("", (ours, *branch)));
        }
        if let Kind::Union(branches) = &read.kind {
            return self.union(branches, written, theirs, check);
        }
        if !kinds_match(&read.kind, &written.kind) {
            let reason = format_args!("the writer's {written} cannot be read as {read}");
            check.fail("", "TYPE_MISMATCH", reason);
            return Ok(());
        }
        check.spend(read.aliases())?;
        if !names_match(read, written) {
            let reason = format_args!("the writer's {written} is no alias of the reader's {read}");
            check.fail("", "NAME_MISMATCH", reason);
        }
        match (&read.kind, &written.kind) {
            (Kind::Array(ours), Kind::Array(theirs)) => check.require("[]", (*ours, *theirs)),
            (Kind::Map(ours), Kind::Map(theirs)) => check.require("{}", (*ours, *theirs)),
            (Kind::Record(ours), Kind::Record(theirs)) => fields(ours, theirs, check),
            (Kind::Enum(ours), Kind::Enum(theirs)) => symbols(ours, theirs, check),
            (Kind::Fixed(ours), Kind::Fixed(theirs)) if ours != theirs => {
                let reason = format_args!("the writer's size is {theirs}, and the reader's {ours}");
                check.fail("", "FIXED_SIZE_MISMATCH", reason);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn union(&self, branches: &[Id], written: &Type, theirs: Id, check: &mut Check) -> Result {
        const CODE: &str = "MISSING_UNION_BRANCH";
        let (mut candidates, mut names) = (Vec::new(), 0);
        for branch in branches {
            let read = &self.types[*branch];
            names += 1 + read.aliases();
            if kinds_match(&read.kind, &written.kind) && names_match(read, written) {
                candidates.push((*branch, theirs));
            }
        }
        check.spend(names / BRANCHES_PER_STEP)?;
        match candidates.first() {
            None => check.fail(
                "",
                CODE,
                format_args!("the reader's union has no branch for the writer's {written}"),
            ),
            Some(_) if check.any_holds(candidates.iter().copied())? => {}
            Some(closest) => check.require_as("", *closest, CODE)?,
        }
        Ok(())
    }
}

fn fields(reader: &Record, writer: &Record, check: &mut Check) -> Result {
    for field in &reader.fields {
        check.spend(1 + field.aliases.len())?;
        let step = format_args!(".{:.80}", field.name);
        let names = std::iter::once(&field.name).chain(&field.aliases);
        let mut matches = names.filter_map(|name| writer.field(name));
        match (matches.next(), matches.next()) {
            (Some(written), None) => check.require(step, (field.type_id, written.type_id))?,
            (Some(_), Some(_)) => check.fail(
                step,
                "AMBIGUOUS_ALIAS",
                "its name and aliases match the writer's fields more than once",
            ),
            (None, _) if field.default.is_some() => {}
            (None, _) => check.fail(
                step,
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                "the writer lacks this field, and the reader has no default for it",
            ),
        }
    }
    Ok(())
}

fn symbols(reader: &Enum, writer: &Enum, check: &mut Check) -> Result {
    check.spend(reader.symbols.len() + writer.symbols.len())?;
    let known: HashSet<&String> = reader.symbols.iter().collect();
    if reader.default.as_ref().is_some_and(|it| known.contains(it)) {
        return Ok(());
    }
    let missing = writer.symbols.iter().filter(|it| !known.contains(it));
    let mut missing: Vec<String> = (missing.take(SYMBOLS_SHOWN + 1))
        .map(|it| format!("{it:.80}"))
        .collect();
    if let Some(more) = missing.get_mut(SYMBOLS_SHOWN) {
        "...".clone_into(more);
    }
    if !missing.is_empty() {
        let missing = missing.join(", ");
        let reason = format_args!("the reader's enum has no default, and lacks {missing}");
        check.fail("", "MISSING_ENUM_SYMBOLS", reason);
    }
    Ok(())
}

/// Whether the kinds are the same, or the writer's is promoted to the reader's.
fn kinds_match(reader: &Kind, writer: &Kind) -> bool {
    match (reader, writer) {
        (Kind::Primitive(read), Kind::Primitive(written)) => {
            read == written
                || matches!(
                    (*written, *read),
                    ("int", "long" | "float" | "double")
                        | ("long", "float" | "double")
                        | ("float", "double")
                        | ("string", "bytes")
                        | ("bytes", "string")
                )
        }
        // Only a stored schema can have a union directly in a union.
        (Kind::Union(_), _) => true,
        _ => std::mem::discriminant(reader) == std::mem::discriminant(writer),
    }
}

/// Namespaces count only in aliases.
fn names_match(reader: &Type, writer: &Type) -> bool {
    let (Some(reader), Some(writer)) = (&reader.naming, &writer.naming) else {
        return true;
    };
    reader.name.simple() == writer.name.simple() || reader.aliases.contains(&writer.name)
}

impl Type {
    fn aliases(&self) -> usize {
        self.naming.as_ref().map_or(0, |it| it.aliases.len())
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.naming {
            Some(naming) => write!(f, "{} {:.120}", self.keyword(), naming.name.0),
            None => f.write_str(self.keyword()),
        }
    }
}
