//! The macro that turns a table into a message.
//!
//! A message is declared once, in the terms of Kafka's own schemas:
//!
//! ```text
//! message! {
//!     /// What a consumer or a follower asks of a leader.
//!     FetchRequest<'a> key 1 versions [4-18] flexible [12+] {
//!         /// The follower's cluster.
//!         cluster_id:  Option<Str<'a>>      [12+]  tag 0, ignorable;
//!         /// The follower, -1 for a consumer.
//!         replica_id:  i32                  [0-14] = -1;
//!         /// What to fetch.
//!         topics:      Vec<FetchTopic<'a>>  [0+];
//!     }
//!     /// The partitions of a topic.
//!     struct FetchTopic<'a> { ... }
//! }
//! ```
//!
//! A line is `name: type [versions] tag N nullable [versions] = default, ignorable;` and all after
//! the versions may be missing. An `Option` may be null in every version unless `nullable` says in
//! which. The default is what the field holds when a version does not have it, and what a tagged
//! field is not sent for; without `= ...` it is zero, empty or null. A field that is set to anything
//! else in a version that does not have it is an error when written, or dropped if `ignorable`, which
//! is Kafka's rule. Tags stand in ascending order, because they are written in the table's order.
//!
//! A structure that may be null begins with an int8, -1 for null and 1 for a value; as a tagged field with
//! a varint, 0 for null and 1 for a value.
//!
//! The macro makes the structs, their defaults, reading and writing for every version, and
//! [`Field::KIND`]: the table as data, which the tests walk over. The generated code calls [`codec`] once per field.

use super::api_key::ApiKey;
use super::error::{DecodeError, EncodeError, Obstacle, Problem};
use super::field::{Field, Form, Versions};
use super::{Reader, Writer};

/// A message: the structure at the root of a table.
pub trait Message<'a>: Field<'a> + Default {
    /// Kafka's name of the message.
    const NAME: &'static str;
    /// The versions that are read and written.
    const VERSIONS: Versions;
    /// The versions that are flexible (KIP-482).
    const FLEXIBLE: Versions;

    /// Reads the message. What follows it stays in the reader.
    ///
    /// # Errors
    /// When the bytes are not this version of the message, or the version is unknown.
    fn decode(reader: &mut Reader<'a>, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contain(version) {
            return Err(reader.error(Problem::Version(version)).of(Self::NAME));
        }
        Self::read(reader, Self::form(version)).map_err(|error| error.of(Self::NAME))
    }

    /// Writes the message.
    ///
    /// # Errors
    /// When the version cannot carry what the message holds, or is unknown.
    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        if !Self::VERSIONS.contain(version) {
            return Err(EncodeError::new(Obstacle::Version(version)).of(Self::NAME));
        }
        self.write(writer, Self::form(version))
            .map_err(|error| error.of(Self::NAME))
    }

    /// How `version` is laid out.
    fn form(version: i16) -> Form {
        Form {
            version,
            flexible: Self::FLEXIBLE.contain(version),
        }
    }
}

/// A request or a response.
pub trait Body<'a>: Message<'a> {
    /// The API it belongs to.
    const KEY: ApiKey;
}

/// `[12+]`, `[0-14]`, `[6]` as [`Versions`].
macro_rules! versions {
    ($first:literal +) => {
        $crate::wire::Versions {
            first: $first,
            last: i16::MAX,
        }
    };
    ($first:literal - $last:literal) => {
        $crate::wire::Versions {
            first: $first,
            last: $last,
        }
    };
    (none) => {
        $crate::wire::Versions::NONE
    };
    ($only:literal) => {
        $crate::wire::Versions {
            first: $only,
            last: $only,
        }
    };
}

/// The value given, or the other one.
macro_rules! given {
    (; $otherwise:expr) => {
        $otherwise
    };
    ($given:expr; $otherwise:expr) => {
        $given
    };
}

/// The first tokens if there is a tag, else the second.
macro_rules! if_tagged {
    ([] { $($tagged:tt)* } else { $($untagged:tt)* }) => { $($untagged)* };
    ([$($tag:literal)+] { $($tagged:tt)* } else { $($untagged:tt)* }) => { $($tagged)* };
}

/// Whether a field differs from its default.
macro_rules! is_set {
    ($field:expr; $($default:expr)?) => { codec::is_set(&$field, given!($($default)?; Default::default())) };
}

/// The check, unless the field is in every version or may be dropped.
macro_rules! if_rejectable {
    ([0+] $check:tt) => {};
    ($versions:tt ignorable $check:tt) => {};
    ($versions:tt $check:tt) => {
        $check
    };
}

/// One structure of a message.
macro_rules! structure {
    (
        $(#[$meta:meta])*
        $name:ident $(<$life:lifetime>)? {
            $(
                $(#[$field_meta:meta])*
                $field:ident: $type:ty [$($versions:tt)*]
                    $(tag $tag:literal)?
                    $(nullable [$($nullable:tt)*])?
                    $(= $default:expr)?
                    $(, $ignorable:ident)?;
            )*
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name $(<$life>)? {
            $( $(#[$field_meta])* pub $field: $type, )*
        }

        impl $(<$life>)? Default for $name $(<$life>)? {
            fn default() -> Self {
                Self {
                    $( $field: given!($($default)?; Default::default()), )*
                }
            }
        }

        impl $(<$life>)? $name $(<$life>)? {
            /// The table. The methods below bind each row to the name of its field.
            const ROWS: &'static [$crate::wire::Row; <[&str]>::len(&[$(stringify!($field)),*])] = &[$(
                $crate::wire::Row {
                    name: stringify!($field),
                    kind: <$type as $crate::wire::Field>::KIND,
                    versions: versions!($($versions)*),
                    tag: given!($(Some($tag))?; None),
                    nullable: given!($(versions!($($nullable)*))?; $crate::wire::Versions::ALL),
                    ignorable: given!($(given!(true; $ignorable))?; false),
                },
            )*];
        }

        // A structure may have no fields, or no tagged ones.
        #[allow(unused_mut, unused_labels, unreachable_code, unused_variables)]
        impl<'a> $crate::wire::Field<'a> for $name $(<$life>)? {
            const KIND: $crate::wire::Kind = $crate::wire::Kind::Structure(stringify!($name), Self::ROWS);

            #[inline]
            fn bytes_min(form: $crate::wire::Form) -> usize {
                let [$($field),*] = Self::ROWS;
                form.flexible as usize $(+ codec::field_bytes_min::<$type>($field, form))*
            }

            fn read(
                reader: &mut $crate::wire::Reader<'a>,
                form: $crate::wire::Form,
            ) -> Result<Self, $crate::wire::DecodeError> {
                let [$($field),*] = Self::ROWS;
                let mut value = Self::default();
                let failure = &mut None;
                'fields: {
                    $(if_tagged!([$($tag)?] {} else {
                        if !read_field(&mut value.$field, $field, reader, form, failure) {
                            break 'fields;
                        }
                    });)*
                    if form.flexible && !reader.skip_zero() {
                        let known = if_tagged!([$($($tag)?)*] {
                            |reader: &mut $crate::wire::Reader<'a>, tag| {
                                $($(
                                    if tag == $tag && $field.versions.contain(form.version) {
                                        value.$field = $crate::wire::Field::read_in_tag(reader, form)
                                            .map_err(|error| error.at(stringify!($name), stringify!($field)))?;
                                        return Ok(true);
                                    }
                                )?)*
                                Ok(false)
                            }
                        } else {
                            codec::no_tags
                        });
                        if !codec::read_tags(reader, failure, known) {
                            break 'fields;
                        }
                    }
                    return Ok(value);
                }
                Err(codec::decode_error(failure, stringify!($name)))
            }

            fn write(
                &self,
                writer: &mut $crate::wire::Writer,
                form: $crate::wire::Form,
            ) -> Result<(), $crate::wire::EncodeError> {
                let [$($field),*] = Self::ROWS;
                let mut tags = 0u32;
                let failure = &mut None;
                'fields: {
                    $(
                        if_rejectable!([$($versions)*] $($ignorable)? {
                            if !$field.versions.contain(form.version) && is_set!(self.$field; $($default)?) {
                                codec::reject_absent($field, failure);
                                break 'fields;
                            }
                        });
                        if_tagged!([$($tag)?] {
                            let is_sent = $field.versions.contain(form.version) && is_set!(self.$field; $($default)?);
                            tags += u32::from(is_sent);
                            let $field = is_sent.then_some($field);
                        } else {
                            if !write_field(&self.$field, $field, writer, form, failure) {
                                break 'fields;
                            }
                        });
                    )*
                    if form.flexible {
                        writer.uvarint(tags);
                        $($(
                            if let Some(row) = $field
                                && !codec::write_tag($tag, &self.$field, row, writer, form, failure)
                            {
                                break 'fields;
                            }
                        )?)*
                    }
                    return Ok(());
                }
                Err(codec::encode_error(failure, stringify!($name)))
            }
        }

        // Few structures are ever null, and `#[inline]` generates code only for those.
        impl<'a> $crate::wire::Nullable<'a> for $name $(<$life>)? {
            #[inline]
            fn nullable_bytes_min(_: $crate::wire::Form) -> usize {
                1
            }

            #[inline]
            fn read_nullable(
                reader: &mut $crate::wire::Reader<'a>,
                form: $crate::wire::Form,
            ) -> Result<Option<Self>, $crate::wire::DecodeError> {
                codec::read_optional(reader, form, false)
            }

            #[inline]
            fn write_nullable(
                value: Option<&Self>,
                writer: &mut $crate::wire::Writer,
                form: $crate::wire::Form,
            ) -> Result<(), $crate::wire::EncodeError> {
                codec::write_optional(value, writer, form, false)
            }

            #[inline]
            fn read_nullable_in_tag(
                reader: &mut $crate::wire::Reader<'a>,
                form: $crate::wire::Form,
            ) -> Result<Option<Self>, $crate::wire::DecodeError> {
                codec::read_optional(reader, form, true)
            }

            #[inline]
            fn write_nullable_in_tag(
                value: Option<&Self>,
                writer: &mut $crate::wire::Writer,
                form: $crate::wire::Form,
            ) -> Result<(), $crate::wire::EncodeError> {
                codec::write_optional(value, writer, form, true)
            }
        }
    };
}

/// A message and the structures in it. See the module's page for the grammar.
macro_rules! message {
    (
        $(#[$meta:meta])*
        $name:ident $(<$life:lifetime>)? $(key $key:literal)?
            versions [$($versions:tt)*] flexible [$($flexible:tt)*]
        { $($fields:tt)* }
        $(
            $(#[$inner_meta:meta])*
            struct $inner:ident $(<$inner_life:lifetime>)? { $($inner_fields:tt)* }
        )*
    ) => {
        structure! { $(#[$meta])* $name $(<$life>)? { $($fields)* } }
        $( structure! { $(#[$inner_meta])* $inner $(<$inner_life>)? { $($inner_fields)* } } )*

        impl<'a> $crate::wire::Message<'a> for $name $(<$life>)? {
            const NAME: &'static str = stringify!($name);
            const VERSIONS: $crate::wire::Versions = versions!($($versions)*);
            const FLEXIBLE: $crate::wire::Versions = versions!($($flexible)*);
        }

        body! { $($key)? => $name $(<$life>)? }
    };
}

/// Ties a message to its API, if it belongs to one.
macro_rules! body {
    (=> $name:ident $(<$life:lifetime>)?) => {};
    ($key:literal => $name:ident $(<$life:lifetime>)?) => {
        impl<'a> $crate::wire::Body<'a> for $name $(<$life>)? {
            const KEY: $crate::wire::ApiKey = $crate::wire::ApiKey($key);
        }
    };
}

pub(super) use super::codec::{self, read_field, write_field};
pub(super) use {body, given, if_rejectable, if_tagged, is_set, message, structure, versions};
