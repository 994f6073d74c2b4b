//! Reads and writes the fields of a structure, for the code that `structure!` generates.
//!
//! There are hundreds of structures but few field types, so the macro emits one call per field and the work is here.
//! Errors are large, and returning one from every call would take more code than the calls. A step therefore returns
//! whether it succeeded, and leaves its error in a [`Failure`].

use super::error::{DecodeError, EncodeError, Obstacle, Problem};
use super::field::{Field, Form, Kind, Row};
use super::{Reader, Writer};

/// Tagged fields of one structure, as in Kafka: far more than any message has.
const TAGGED_FIELDS_MAX: u32 = 10_000;

/// A tagged field takes about as long to read as this many bytes of text, even if it is empty.
const TAGGED_FIELD_TEXT_BYTES: usize = 16;

/// The error of the step that failed, and the name of its field.
pub(super) type Failure<E> = Option<(E, &'static str)>;

/// Records an error, and returns false.
#[inline(always)]
fn fail<E: Copy>(failure: &mut Failure<E>, error: &E, field: &'static str) -> bool {
    #[cold]
    #[inline(never)]
    fn record<E: Copy>(failure: &mut Failure<E>, error: &E, field: &'static str) {
        *failure = Some((*error, field));
    }
    record(failure, error, field);
    false
}

/// The error of a structure after a step has failed.
#[cold]
#[inline(never)]
pub(super) fn decode_error(failure: &Failure<DecodeError>, structure: &'static str) -> DecodeError {
    let (error, field) = failure.expect("a failed step records its error");
    error.at(structure, field)
}

/// Like [`decode_error`].
#[cold]
#[inline(never)]
pub(super) fn encode_error(failure: &Failure<EncodeError>, structure: &'static str) -> EncodeError {
    let (error, field) = failure.expect("a failed step records its error");
    error.at(structure, field)
}

/// The fewest bytes that a field takes.
#[inline]
pub(super) fn field_bytes_min<'a, T: Field<'a>>(row: &Row, form: Form) -> usize {
    if row.tag.is_none() && row.versions.contain(form.version) {
        T::bytes_min(form)
    } else {
        0
    }
}

/// Whether a field differs from its default.
pub(super) fn is_set<T: PartialEq>(value: &T, default: T) -> bool {
    *value != default
}

/// Records that a field is set in a version that does not have it.
#[cold]
pub(super) fn reject_absent(row: &Row, failure: &mut Failure<EncodeError>) {
    fail(failure, &EncodeError::new(Obstacle::Absent), row.name);
}

/// [`inlined::read_field`], compiled once per field type.
pub(super) fn read_field<'a, T: Field<'a>>(
    field: &mut T,
    row: &Row,
    reader: &mut Reader<'a>,
    form: Form,
    failure: &mut Failure<DecodeError>,
) -> bool {
    inlined::read_field(field, row, reader, form, failure)
}

/// [`inlined::write_field`], compiled once per field type.
pub(super) fn write_field<'a, T: Field<'a>>(
    field: &T,
    row: &Row,
    writer: &mut Writer,
    form: Form,
    failure: &mut Failure<EncodeError>,
) -> bool {
    inlined::write_field(field, row, writer, form, failure)
}

/// The steps without a call per field. The module of a frequent message imports them by name, which shadows those from
/// `message::*`.
pub(super) mod inlined {
    use super::*;

    /// Reads an untagged field, if the version has it.
    #[inline(always)]
    pub(in crate::wire) fn read_field<'a, T: Field<'a>>(
        field: &mut T,
        row: &Row,
        reader: &mut Reader<'a>,
        form: Form,
        failure: &mut Failure<DecodeError>,
    ) -> bool {
        if !row.versions.contain(form.version) {
            return true;
        }
        let enclosing_bytes = reader.begin_structure();
        match T::read(reader, form) {
            Ok(value) => *field = value,
            Err(ref error) => return fail(failure, error, row.name),
        }
        if const {
            matches!(
                T::KIND,
                Kind::Structure(..) | Kind::Nullable(Kind::Structure(..))
            )
        } {
            reader.end_element(enclosing_bytes);
        }
        if field.is_null() && !row.nullable.contain(form.version) {
            return fail(failure, &reader.error(Problem::Null), row.name);
        }
        true
    }

    /// Writes an untagged field, if the version has it.
    #[inline(always)]
    pub(in crate::wire) fn write_field<'a, T: Field<'a>>(
        field: &T,
        row: &Row,
        writer: &mut Writer,
        form: Form,
        failure: &mut Failure<EncodeError>,
    ) -> bool {
        if !row.versions.contain(form.version) {
            return true;
        }
        if field.is_null() && !row.nullable.contain(form.version) {
            return fail(failure, &EncodeError::new(Obstacle::Null), row.name);
        }
        match &field.write(writer, form) {
            Ok(()) => true,
            Err(error) => fail(failure, error, row.name),
        }
    }
}

/// [`read_tagged`] as a step.
pub(super) fn read_tags<'a>(
    reader: &mut Reader<'a>,
    failure: &mut Failure<DecodeError>,
    known: impl FnMut(&mut Reader<'a>, u32) -> Result<bool, DecodeError>,
) -> bool {
    match &read_tagged(reader, known) {
        Ok(()) => true,
        Err(error) => fail(failure, error, "tagged fields"),
    }
}

/// Knows no tag. Structures without tagged fields share it, and thus one instance of [`read_tags`].
pub(super) fn no_tags(_: &mut Reader<'_>, _: u32) -> Result<bool, DecodeError> {
    Ok(false)
}

/// Writes a tagged field with its tag and size.
pub(super) fn write_tag<'a>(
    tag: u32,
    field: &impl Field<'a>,
    row: &Row,
    writer: &mut Writer,
    form: Form,
    failure: &mut Failure<EncodeError>,
) -> bool {
    match &writer.tagged(tag, |writer| field.write_in_tag(writer, form)) {
        Ok(()) => true,
        Err(error) => fail(failure, error, row.name),
    }
}

/// Reads a structure or null. `in_tag` says whether it is a tagged field.
pub(super) fn read_optional<'a, T: Field<'a>>(
    reader: &mut Reader<'a>,
    form: Form,
    in_tag: bool,
) -> Result<Option<T>, DecodeError> {
    let present = if in_tag {
        reader.uvarint()? > 0
    } else {
        reader.int8()? >= 0
    };
    present.then(|| T::read(reader, form)).transpose()
}

/// Writes a structure or null. `in_tag` says whether it is a tagged field.
pub(super) fn write_optional<'a, T: Field<'a>>(
    value: Option<&T>,
    writer: &mut Writer,
    form: Form,
    in_tag: bool,
) -> Result<(), EncodeError> {
    if in_tag {
        writer.uvarint(u32::from(value.is_some()));
    } else {
        writer.int8(if value.is_some() { 1 } else { -1 });
    }
    value.map_or(Ok(()), |value| value.write(writer, form))
}

/// Reads the tagged fields at the end of a structure. `known` reads a tag's field and returns true,
/// or returns false for a tag that it does not know, which is passed over.
pub(super) fn read_tagged<'a>(
    reader: &mut Reader<'a>,
    mut known: impl FnMut(&mut Reader<'a>, u32) -> Result<bool, DecodeError>,
) -> Result<(), DecodeError> {
    let count = reader.uvarint()?;
    if count > TAGGED_FIELDS_MAX {
        return Err(reader.error(Problem::Elements(count as usize)));
    }
    for _ in 0..count {
        reader.count_text(TAGGED_FIELD_TEXT_BYTES)?;
        let tag = reader.uvarint()?;
        let announced = reader.uvarint()? as usize;
        reader.need(announced)?;
        let start = reader.position();
        if !known(reader, tag)? {
            reader.skip(announced)?;
        }
        let taken = reader.position() - start;
        if taken != announced {
            return Err(reader.error(Problem::TagSize {
                tag,
                announced,
                taken,
            }));
        }
    }
    Ok(())
}
