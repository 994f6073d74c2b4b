//! Whether one Protobuf schema reads the data of another, with the verdicts and the codes of Confluent's registry.
//!
//! Fields are matched by number and messages by name. Enums, services, options and reserved numbers do not count.
//! Unlike there, a message may move into an imported file of the same package, and a map may replace a list of its
//! entries or the reverse. Neither changes any bytes.

use super::symbols::{Symbol, Symbols, scalar};
use super::{Field, FieldType, Label, Message, Protobuf, Scope, entry_name, qualify};
use crate::compatibility::Incompatibility;
use crate::compatibility::limits::BYTES_PER_STEP;
use crate::compatibility::solver::{self, Result};
use prost_reflect::prost_types::field_descriptor_proto::Type;
use std::collections::{BTreeMap, HashSet};
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Pair<'a> {
    Files,
    /// The full names of the reader's and the writer's.
    Messages(&'a str, &'a str),
}

type Check<'a> = solver::Check<Pair<'a>>;

impl Protobuf {
    pub fn cannot_read(&self, writer: &Protobuf) -> Vec<Incompatibility> {
        let symbols = [self, writer].map(Symbols::new);
        let sides = |names: [_; 2]| {
            [0, 1].map(|index| Side {
                symbols: &symbols[index],
                scope: names[index],
            })
        };
        solver::incompatibilities(Pair::Files, "", |pair, check| {
            let (read, written) = (&self.file, &writer.file);
            let Pair::Messages(reader, writer) = pair else {
                if read.package != written.package {
                    let (written, read) = (&written.package, &read.package);
                    let reason = format_args!(
                        "the writer's package is '{written:.120}', and the reader's '{read:.120}'"
                    );
                    check.fail("", "PACKAGE_CHANGED", reason);
                }
                return declarations(
                    sides([&read.package, &written.package]),
                    &written.scope,
                    &[],
                    check,
                );
            };
            let sides = sides([reader, writer]);
            match sides.map(|side| side.message("")) {
                [Some((_, read)), Some((_, written))] => messages(sides, read, written, check),
                _ => Ok(()),
            }
        })
    }
}

/// A scope of one of the schemas. In pairs, the reader's comes first.
#[derive(Clone, Copy)]
struct Side<'a> {
    symbols: &'a Symbols<'a>,
    scope: &'a str,
}

/// What matters of a field's type.
#[derive(Clone, Copy)]
enum Shape<'a> {
    /// An enum counts as `int32`.
    Scalar(Type, &'a str),
    /// The scope of its types, the key and the value.
    Map(Side<'a>, &'a str, &'a str),
    /// Its full name, and its name within its package if its fields are known.
    Message(&'a str, Option<&'a str>),
    Group(&'a str),
}

impl<'a> Side<'a> {
    /// The message that is declared directly in this scope, or with an empty name the scope itself.
    fn message(self, name: &str) -> Option<(&'a str, &'a Message)> {
        let full = format!(".{}", qualify(self.scope, name).trim_end_matches('.'));
        match self.symbols.resolve("", &full)? {
            (full, Symbol::Message(message, _)) => Some((full, message)),
            _ => None,
        }
    }

    /// The steps to look for a field's type in every enclosing scope.
    fn cost_of(self, field: &Field) -> usize {
        match &field.kind {
            FieldType::Named(name) | FieldType::Map(_, name) if scalar(name).is_none() => {
                self.scope.split('.').count() * (self.scope.len() + name.len()) / BYTES_PER_STEP
            }
            _ => 0,
        }
    }

    fn shape_of(self, field: &'a Field) -> Shape<'a> {
        match &field.kind {
            FieldType::Named(name) => self.shape(name),
            FieldType::Map(key, value) => Shape::Map(self, key, value),
            FieldType::Group(group) => {
                Shape::Group(self.message(&group.name).map_or("", |it| it.0))
            }
        }
    }

    /// A list of unmarked entries as a map. Any other shape stays.
    fn list_as_map(self, shape: Shape<'a>, label: Option<Label>) -> Shape<'a> {
        let (Shape::Message(scope, _), Some(Label::Repeated)) = (shape, label) else {
            return shape;
        };
        let entry = Side { scope, ..self };
        let types = entry
            .message("")
            .and_then(|it| it.1.as_unmarked_map_entry());
        types.map_or(shape, |(key, value)| Shape::Map(entry, key, value))
    }

    fn shape(self, name: &'a str) -> Shape<'a> {
        if let Some(scalar) = scalar(name) {
            return Shape::Scalar(scalar, name);
        }
        match self.symbols.resolve(self.scope, name) {
            Some((full, Symbol::Enum)) => Shape::Scalar(Type::Int32, full),
            Some((full, Symbol::Message(message, package))) => match message.as_map_entry() {
                Some((key, value)) => Shape::Map(
                    Side {
                        scope: full,
                        ..self
                    },
                    key,
                    value,
                ),
                None => Shape::Message(
                    full,
                    full.strip_prefix(package)
                        .map(|it| it.trim_start_matches('.')),
                ),
            },
            Some((full, Symbol::BuiltIn)) => Shape::Message(full, None),
            None => Shape::Message(name.trim_start_matches('.'), None),
        }
    }
}

/// Every message of the writer must remain, if only as the entry that a map among the reader's fields implies.
fn declarations<'a>(
    [reader, writer]: [Side<'a>; 2],
    written: &Scope,
    read_fields: &[Field],
    check: &mut Check<'a>,
) -> Result {
    let maps = read_fields
        .iter()
        .filter(|it| matches!(it.kind, FieldType::Map(..)));
    let implied: HashSet<String> = maps.map(|it| entry_name(&it.name)).collect();
    for message in written
        .messages
        .iter()
        .filter(|it| it.as_map_entry().is_none())
    {
        check.spend(1 + reader.scope.len() / BYTES_PER_STEP)?;
        let step = format_args!(".{:.80}", message.name);
        match (reader.message(&message.name), writer.message(&message.name)) {
            (Some((read, _)), Some((written, _))) => {
                check.require(step, Pair::Messages(read, written))?
            }
            _ if message.as_unmarked_map_entry().is_some() && implied.contains(&message.name) => {}
            _ => check.fail(step, "MESSAGE_REMOVED", "the reader lacks this message"),
        }
    }
    Ok(())
}

/// By number, with the index of their oneof.
type Fields<'a> = BTreeMap<i32, (&'a Field, Option<usize>)>;

fn messages<'a>(
    sides: [Side<'a>; 2],
    read: &'a Message,
    written: &'a Message,
    check: &mut Check<'a>,
) -> Result {
    let [ours, theirs]: [Fields<'a>; 2] =
        [read, written].map(|it| it.all_fields().map(|it| (it.0.number, it)).collect());
    check.spend(
        read.all_fields().chain(written.all_fields()).count()
            + read.oneofs.len()
            + written.oneofs.len(),
    )?;
    for (number, (field, _)) in &ours {
        let step = format_args!(".{:.80}", field.name);
        if let Some((written, _)) = theirs.get(number) {
            check.spend(sides[0].cost_of(field) + sides[1].cost_of(written))?;
            let shapes = match [sides[0].shape_of(field), sides[1].shape_of(written)] {
                [map @ Shape::Map(..), other] => [map, sides[1].list_as_map(other, written.label)],
                [other, map @ Shape::Map(..)] => [sides[0].list_as_map(other, field.label), map],
                shapes => shapes,
            };
            types(step, shapes, [field.label, written.label], check)?;
        } else if field.label == Some(Label::Required) {
            let reason = format_args!("the reader requires field {number}, which the writer lacks");
            check.fail(step, "REQUIRED_FIELD_ADDED", reason);
        }
    }
    // A oneof may go as a whole.
    let names: HashSet<&String> = read.oneofs.iter().map(|it| &it.name).collect();
    let remains: Vec<bool> = (written.oneofs.iter())
        .map(|it| {
            names.contains(&it.name) || it.fields.iter().any(|it| ours.contains_key(&it.number))
        })
        .collect();
    for (number, (field, oneof)) in theirs.iter().filter(|(it, _)| !ours.contains_key(it)) {
        let step = format_args!(".{:.80}", field.name);
        if oneof.is_some_and(|index| remains[index]) {
            let reason = format_args!(
                "the reader lacks field {number}, so it would see its oneof as not set"
            );
            check.fail(step, "ONEOF_FIELD_REMOVED", reason);
        } else if field.label == Some(Label::Required) {
            let reason = format_args!("the writer requires field {number}, which the reader lacks");
            check.fail(step, "REQUIRED_FIELD_REMOVED", reason);
        }
    }
    oneofs(read, &theirs, check);
    declarations(sides, &written.scope, &read.fields, check)
}

/// The fields of a oneof must have excluded each other for the writer too.
fn oneofs(read: &Message, theirs: &Fields<'_>, check: &mut Check<'_>) {
    for oneof in &read.oneofs {
        let known: Vec<_> = oneof
            .fields
            .iter()
            .filter_map(|it| theirs.get(&it.number))
            .collect();
        let Some(((first, origin), rest)) = known.split_first() else {
            continue;
        };
        if let Some((other, _)) = rest.iter().find(|it| origin.is_none() || it.1 != *origin) {
            let code = match known.iter().filter(|it| it.1.is_none()).count() {
                0 | 1 => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            };
            let (first, other) = (&first.name, &other.name);
            let reason = format_args!(
                "the writer may set both {first:.80} and {other:.80}, of which this oneof keeps one"
            );
            check.fail(format_args!(".{:.80}", oneof.name), code, reason);
        }
    }
}

fn types<'a>(
    step: fmt::Arguments<'_>,
    [read, written]: [Shape<'a>; 2],
    labels: [Option<Label>; 2],
    check: &mut Check<'a>,
) -> Result {
    const NAMED_TYPE: &str = "FIELD_NAMED_TYPE_CHANGED";
    check.spend(1)?;
    let code = match (read, written) {
        (Shape::Scalar(ours, _), Shape::Scalar(theirs, _)) if family(ours) == family(theirs) => {
            if let [Some(read), Some(written)] = labels.map(|it| it.map(Label::keyword))
                && read != written
                && family(ours) != Type::Bytes
            {
                let reason =
                    format_args!("the writer's number is {written}, and the reader's {read}");
                check.fail(step, "FIELD_NUMERIC_LABEL_CHANGED", reason);
            }
            return Ok(());
        }
        (Shape::Scalar(..), Shape::Scalar(..)) => "FIELD_SCALAR_KIND_CHANGED",
        (Shape::Map(reader, key, value), Shape::Map(writer, written_key, written_value)) => {
            for (read, written) in [(key, written_key), (value, written_value)] {
                // An entry that is declared by hand could contain itself.
                let shapes = [reader.shape(read), writer.shape(written)].map(|shape| match shape {
                    Shape::Map(entry, ..) => Shape::Message(entry.scope, None),
                    _ => shape,
                });
                types(step, shapes, [None, None], check)?;
            }
            return Ok(());
        }
        (Shape::Group(read), Shape::Group(written)) => {
            return check.require(step, Pair::Messages(read, written));
        }
        (Shape::Message(read, Some(ours)), Shape::Message(written, Some(theirs)))
            if ours == theirs =>
        {
            return check.require_as(step, Pair::Messages(read, written), NAMED_TYPE);
        }
        (Shape::Message(read, _), Shape::Message(written, _)) if read == written => return Ok(()),
        (Shape::Message(..), Shape::Message(..)) => NAMED_TYPE,
        _ => "FIELD_KIND_CHANGED",
    };
    check.fail(
        step,
        code,
        format_args!("the writer's {written} cannot be read as {read}"),
    );
    Ok(())
}

/// One of the scalar types that are encoded alike.
fn family(scalar: Type) -> Type {
    match scalar {
        Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool => Type::Int32,
        Type::Sint64 => Type::Sint32,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::String => Type::Bytes,
        _ => scalar,
    }
}

impl fmt::Display for Shape<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shape::Scalar(_, name) | Shape::Message(name, _) => write!(f, "{name:.120}"),
            Shape::Map(_, key, value) => write!(f, "map<{key:.20}, {value:.120}>"),
            Shape::Group(name) => write!(f, "group {name:.120}"),
        }
    }
}
