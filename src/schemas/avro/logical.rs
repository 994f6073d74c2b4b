//! Avro's logical types as people write them: ISO 8601 times, decimals as exact strings, UUIDs.

use super::Type;
use crate::compatibility::avro as parsed;
use crate::framing::{read_zigzag, take, write_zigzag};
use crate::json::{self, Mismatch, Output, Result};
use crate::limits::{DECIMAL_BYTES_MAX, SCALE_MAX};
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

const MICROSECOND_NS: i64 = 1000;
const MILLISECOND_NS: i64 = 1_000_000;
const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i64 = 86_400 * SECOND_NS;

#[derive(Clone, Copy)]
pub enum Logical {
    /// Units since 1970. A date is a local timestamp in days.
    Timestamp {
        unit_ns: i64,
        is_local: bool,
    },
    /// Units since midnight.
    Time {
        unit_ns: i64,
    },
    Decimal {
        precision: usize,
        scale: i64,
    },
    BigDecimal,
    Uuid,
    Duration,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Duration {
    months: u32,
    days: u32,
    milliseconds: u32,
}

impl Logical {
    /// By the specification, an unknown or invalid logical type is ignored.
    pub(super) fn of(schema: &parsed::Type, base: &Type) -> Option<Logical> {
        let time = |unit_ns| Logical::Time { unit_ns };
        let timestamp = |unit_ns, is_local| Logical::Timestamp { unit_ns, is_local };
        Some(match (schema.property("logicalType")?.as_str()?, base) {
            ("decimal", Type::Bytes | Type::Fixed(1..)) => Logical::decimal(schema)?,
            ("big-decimal", Type::Bytes) => Logical::BigDecimal,
            ("uuid", Type::Fixed(16)) => Logical::Uuid,
            ("duration", Type::Fixed(12)) => Logical::Duration,
            ("date", Type::Int) => timestamp(DAY_NS, true),
            ("time-millis", Type::Int) => time(MILLISECOND_NS),
            ("time-micros", Type::Long) => time(MICROSECOND_NS),
            ("timestamp-millis", Type::Long) => timestamp(MILLISECOND_NS, false),
            ("timestamp-micros", Type::Long) => timestamp(MICROSECOND_NS, false),
            ("timestamp-nanos", Type::Long) => timestamp(1, false),
            ("local-timestamp-millis", Type::Long) => timestamp(MILLISECOND_NS, true),
            ("local-timestamp-micros", Type::Long) => timestamp(MICROSECOND_NS, true),
            ("local-timestamp-nanos", Type::Long) => timestamp(1, true),
            _ => return None,
        })
    }

    /// Kafka Connect writes negative scales, and some tools quote theirs.
    fn decimal(schema: &parsed::Type) -> Option<Logical> {
        let precision: i64 = schema.property("precision")?.as_number()?;
        let scale: i64 = match schema.property("scale") {
            None => 0,
            Some(scale) => scale.as_number().or_else(|| scale.as_str()?.parse().ok())?,
        };
        let is_valid = precision >= scale.max(1) && scale.unsigned_abs() <= SCALE_MAX as u64;
        let precision = usize::try_from(precision).ok()?;
        is_valid.then_some(Logical::Decimal { precision, scale })
    }

    /// `None` if no calendar has this time.
    pub fn format_time(self, count: i64) -> Option<String> {
        let (Logical::Timestamp { unit_ns, .. } | Logical::Time { unit_ns }) = self else {
            return None;
        };
        let ns = i128::from(count) * i128::from(unit_ns);
        let seconds = i64::try_from(ns.div_euclid(SECOND_NS.into())).ok()?;
        let since = SignedDuration::new(seconds, ns.rem_euclid(SECOND_NS.into()) as i32);
        let time = DateTime::constant(1970, 1, 1, 0, 0, 0, 0)
            .checked_add(since)
            .ok()?;
        let digits = 9usize.saturating_sub(unit_ns.ilog10() as usize);
        match self {
            Logical::Time { .. } => (0..DAY_NS.into())
                .contains(&ns)
                .then(|| format!("{:.digits$}", time.time())),
            _ if unit_ns == DAY_NS => Some(time.date().to_string()),
            Logical::Timestamp { is_local: true, .. } => Some(format!("{time:.digits$}")),
            _ => Some(format!("{time:.digits$}Z")),
        }
    }

    /// A time as text, or as the number that stands for it.
    pub fn parse_time(self, value: &RawValue) -> Result<i64> {
        let Ok(text) = json::read::<String>(value, "") else {
            return json::read(value, "a time in ISO 8601, or an integer");
        };
        let epoch = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
        // The parsers would drop an offset, a date or a leap second for which the type has no place.
        let local = |text: &str| {
            let has_offset = Pieces::parse(text).ok()?.offset().is_some();
            let time = text.parse::<DateTime>().ok().filter(|_| !has_offset)?;
            Some(time.duration_since(epoch))
        };
        let (since, unit_ns, example) = match self {
            Logical::Time { unit_ns } => {
                let is_plain = !text.contains(['-', '+']);
                let time = text.parse::<Time>().ok().filter(|_| is_plain);
                (
                    time.map(|time| time.duration_since(Time::midnight())),
                    unit_ns,
                    "10:00:00",
                )
            }
            Logical::Timestamp {
                unit_ns: DAY_NS, ..
            } => (local(&text), DAY_NS, "2026-11-22"),
            Logical::Timestamp {
                unit_ns,
                is_local: true,
            } => (local(&text), unit_ns, "2026-11-22T10:00:00"),
            Logical::Timestamp { unit_ns, .. } => {
                // `Timestamp` ends a day before the year 9999 does, which often stands for "never".
                let zoned = || {
                    Some(
                        Offset::UTC
                            .to_datetime(text.parse::<Timestamp>().ok()?)
                            .duration_since(epoch),
                    )
                };
                let since = text.strip_suffix('Z').and_then(local).or_else(zoned);
                (since, unit_ns, "2026-11-22T10:00:00Z")
            }
            _ => return Err(Mismatch::expected("bytes", value)),
        };
        let since = since
            .filter(|_| !text.contains(":60"))
            .ok_or_else(|| Mismatch::expected(&format!("a time such as {example}"), value))?;
        let (ns, unit_ns) = (since.as_nanos(), i128::from(unit_ns));
        let count = i64::try_from(ns / unit_ns)
            .ok()
            .filter(|_| ns % unit_ns == 0);
        count.ok_or_else(|| {
            Mismatch::expected("a time within the type's range and precision", value)
        })
    }

    pub fn write_bytes(self, mut bytes: &[u8], out: &mut Output) -> Result<()> {
        match (self, bytes.as_chunks::<4>()) {
            (Logical::Decimal { scale, .. }, _) => out.value(&format_decimal(bytes, scale)?),
            (Logical::BigDecimal, _) => {
                let length = read_zigzag(&mut bytes)?;
                let unscaled = take(&mut bytes, length as u64)?;
                out.value(&format_decimal(unscaled, read_zigzag(&mut bytes)?)?)
            }
            (Logical::Uuid, _) => {
                out.value(&Uuid::from_slice(bytes).map_err(Mismatch::new)?.to_string())
            }
            (Logical::Duration, ([months, days, milliseconds], [])) => out.value(&Duration {
                months: u32::from_le_bytes(*months),
                days: u32::from_le_bytes(*days),
                milliseconds: u32::from_le_bytes(*milliseconds),
            }),
            _ => out.bytes(bytes),
        }
    }

    /// `size` is that of a fixed type.
    pub fn parse_bytes(self, value: &RawValue, size: Option<usize>) -> Result<Vec<u8>> {
        let text = json::unquoted(value);
        match self {
            Logical::Decimal { precision, scale } => {
                let bytes = Decimal::parse(&text)
                    .and_then(|decimal| decimal.rescale(scale))
                    .filter(|decimal| decimal.digits.len() <= precision)
                    .and_then(|decimal| decimal.unscaled(size));
                let what = format!("a decimal with precision {precision} and scale {scale}");
                bytes.ok_or_else(|| Mismatch::expected(&what, value))
            }
            Logical::BigDecimal => {
                let parts =
                    Decimal::parse(&text).and_then(|it| Some((it.unscaled(None)?, it.scale)));
                let (unscaled, scale) =
                    parts.ok_or_else(|| Mismatch::expected("a decimal", value))?;
                let mut bytes = Vec::new();
                write_zigzag(unscaled.len() as i64, &mut bytes);
                bytes.extend(unscaled);
                write_zigzag(scale, &mut bytes);
                Ok(bytes)
            }
            Logical::Uuid => {
                let uuid =
                    Uuid::try_parse(&text).map_err(|_| Mismatch::expected("a UUID", value))?;
                Ok(uuid.into_bytes().to_vec())
            }
            Logical::Duration => {
                let it: Duration =
                    json::read(value, "an object with months, days and milliseconds")?;
                Ok([it.months, it.days, it.milliseconds]
                    .map(u32::to_le_bytes)
                    .concat())
            }
            Logical::Timestamp { .. } | Logical::Time { .. } => json::bytes(value),
        }
    }
}

/// From a big-endian number in two's complement.
fn format_decimal(unscaled: &[u8], scale: i64) -> Result<String> {
    if unscaled.len() > DECIMAL_BYTES_MAX || scale.unsigned_abs() > SCALE_MAX as u64 {
        return Err(Mismatch::new("the decimal has too many digits"));
    }
    let mut magnitude = unscaled.to_vec();
    let is_negative = magnitude.first().is_some_and(|byte| *byte >= 0x80);
    if is_negative {
        negate(&mut magnitude);
    }
    let mut digits = Vec::new();
    while magnitude.iter().any(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut magnitude {
            let dividend = remainder << 8 | u16::from(*byte);
            (*byte, remainder) = ((dividend / 10) as u8, dividend % 10);
        }
        digits.push(char::from(b'0' + remainder as u8));
    }
    let fraction = scale.max(0) as usize;
    digits.resize(digits.len().max(fraction + 1), '0');
    if fraction > 0 {
        digits.insert(fraction, '.');
    }
    digits.extend(is_negative.then_some('-'));
    let text: String = digits.into_iter().rev().collect();
    Ok(if scale < 0 {
        format!("{text}E+{}", -scale)
    } else {
        text
    })
}

fn negate(number: &mut [u8]) {
    let mut carry = true;
    for byte in number.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

struct Decimal {
    is_negative: bool,
    /// ASCII, without leading zeros.
    digits: Vec<u8>,
    scale: i64,
}

impl Decimal {
    fn parse(text: &str) -> Option<Decimal> {
        let (digits, scale, exponent) = crate::number::split(text)?;
        let scale = scale - i64::from(i16::try_from(exponent).ok()?);
        (!text.starts_with('+')).then(|| Decimal {
            is_negative: text.starts_with('-'),
            digits: digits.trim_start_matches('0').into(),
            scale,
        })
    }

    /// `None` if it would have to be rounded.
    fn rescale(mut self, scale: i64) -> Option<Decimal> {
        while self.scale > scale && !self.digits.is_empty() {
            self.digits.pop().filter(|digit| *digit == b'0')?;
            self.scale -= 1;
        }
        if !self.digits.is_empty() {
            self.digits
                .resize(self.digits.len() + (scale - self.scale) as usize, b'0');
        }
        Some(Decimal { scale, ..self })
    }

    /// Two's complement in `size` bytes, or in as few as possible.
    fn unscaled(&self, size: Option<usize>) -> Option<Vec<u8>> {
        let mut number = [0u8; DECIMAL_BYTES_MAX + 1];
        for digit in &self.digits {
            let mut carry = u16::from(digit - b'0');
            for byte in number.iter_mut().rev() {
                carry += u16::from(*byte) * 10;
                (*byte, carry) = (carry as u8, carry >> 8);
            }
            if number[0] != 0 {
                return None;
            }
        }
        if self.is_negative {
            negate(&mut number);
        }
        let is_sign = |pair: &&[u8]| matches!(pair, [0, 0..0x80] | [0xff, 0x80..=0xff]);
        let needed = number.len() - number.windows(2).take_while(is_sign).count();
        let size = size.unwrap_or(needed);
        (needed..=DECIMAL_BYTES_MAX)
            .contains(&size)
            .then(|| number[number.len() - size..].to_vec())
    }
}
