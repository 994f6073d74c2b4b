//! Keys and values of a fixed size: big-endian numbers, as Kafka's serializers write them, and binary UUIDs.

use crate::json::non_finite;
use crate::number::Loss;
use std::fmt::Write;
use uuid::Uuid;

/// A type that needs no schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Scalar {
    Int16,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Float,
    Double,
    Uuid,
}

impl Scalar {
    /// The type with this [`name`](Scalar::name), or with Java's.
    pub fn named(name: &str) -> Option<Scalar> {
        Some(match name {
            "int16" | "short" => Scalar::Int16,
            "int32" | "int" | "integer" => Scalar::Int32,
            "int64" | "long" => Scalar::Int64,
            "uint32" => Scalar::Uint32,
            "uint64" => Scalar::Uint64,
            "float" => Scalar::Float,
            "double" => Scalar::Double,
            "uuid" => Scalar::Uuid,
            _ => return None,
        })
    }

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Scalar::Int16 => "int16",
            Scalar::Int32 => "int32",
            Scalar::Int64 => "int64",
            Scalar::Uint32 => "uint32",
            Scalar::Uint64 => "uint64",
            Scalar::Float => "float",
            Scalar::Double => "double",
            Scalar::Uuid => "uuid",
        }
    }

    /// The text, and whether it is a JSON number.
    pub(crate) fn decode(self, bytes: &[u8]) -> Result<(String, bool), String> {
        let float = |number: f64, text: String| match non_finite(number) {
            Some(name) => (name.to_owned(), false),
            None => (text, true),
        };
        Ok(match self {
            Scalar::Int16 => (i16::from_be_bytes(self.sized(bytes)?).to_string(), true),
            Scalar::Int32 => (i32::from_be_bytes(self.sized(bytes)?).to_string(), true),
            Scalar::Int64 => (i64::from_be_bytes(self.sized(bytes)?).to_string(), true),
            Scalar::Uint32 => (u32::from_be_bytes(self.sized(bytes)?).to_string(), true),
            Scalar::Uint64 => (u64::from_be_bytes(self.sized(bytes)?).to_string(), true),
            Scalar::Float => {
                let number = f32::from_be_bytes(self.sized(bytes)?);
                float(number.into(), format!("{number:?}"))
            }
            Scalar::Double => {
                let number = f64::from_be_bytes(self.sized(bytes)?);
                float(number, format!("{number:?}"))
            }
            Scalar::Uuid => (Uuid::from_bytes(self.sized(bytes)?).to_string(), false),
        })
    }

    fn sized<const N: usize>(self, bytes: &[u8]) -> Result<[u8; N], String> {
        let wrong = |_| format!("{} takes {N} bytes, not {}", self.name(), bytes.len());
        bytes.try_into().map_err(wrong)
    }

    pub(crate) fn encode(self, text: &str, loss: &mut Loss) -> Result<Vec<u8>, String> {
        fn parse<T: std::str::FromStr, const N: usize>(
            text: &str,
            to_bytes: impl FnOnce(T) -> [u8; N],
        ) -> Option<Vec<u8>> {
            Some(to_bytes(text.parse().ok()?).to_vec())
        }
        // A number beyond the type's range parses as an infinity.
        let has_digits = text.contains(|symbol: char| symbol.is_ascii_digit());
        let bytes = match self {
            Scalar::Float if has_digits && text.parse::<f32>().is_ok_and(f32::is_infinite) => None,
            Scalar::Double if has_digits && text.parse::<f64>().is_ok_and(f64::is_infinite) => None,
            Scalar::Int16 => parse(text, i16::to_be_bytes),
            Scalar::Int32 => parse(text, i32::to_be_bytes),
            Scalar::Int64 => parse(text, i64::to_be_bytes),
            Scalar::Uint32 => parse(text, u32::to_be_bytes),
            Scalar::Uint64 => parse(text, u64::to_be_bytes),
            Scalar::Float => parse(text, |number: f32| {
                loss.compare(text, number);
                number.to_be_bytes()
            }),
            Scalar::Double => parse(text, |number: f64| {
                loss.compare(text, number);
                number.to_be_bytes()
            }),
            Scalar::Uuid => parse(text, Uuid::into_bytes),
        };
        bytes.ok_or_else(|| format!("expected {}, found {text:.40}", self.name()))
    }
}

/// Two lower-case digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a string takes any text");
    }
    text
}
