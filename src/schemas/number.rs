//! Numbers from their text, and how well a binary float holds one.

use crate::json::{self, Mismatch, Result, non_finite};
use serde_json::value::RawValue;
use std::fmt::{Debug, LowerExp};
use std::str::FromStr;

/// No double has more significant digits.
const DOUBLE_DIGITS_MAX: usize = 767;

/// `f32` or `f64`.
pub trait Float: FromStr + Into<f64> + Debug + LowerExp + Copy {
    const NAME: &str;
}

impl Float for f32 {
    const NAME: &str = "float";
}

impl Float for f64 {
    const NAME: &str = "double";
}

/// How far encoded values are from their input.
#[derive(Clone, Default)]
pub struct Loss {
    /// Numbers that have lost digits.
    rounded: usize,
    /// Values that were taken for another type than they seem to have, such as a string for base64.
    pub converted: usize,
    /// Describes the first rounding.
    pub warning: Option<String>,
}

impl Loss {
    /// Lower is closer to the input.
    pub fn rank(&self) -> (usize, usize) {
        (self.rounded, self.converted)
    }

    pub fn add(&mut self, other: Loss) {
        self.rounded += other.rounded;
        self.converted += other.converted;
        self.warning = self.warning.take().or(other.warning);
    }

    /// A number, perhaps quoted, or the name of a non-finite one. The standard library rounds correctly, unlike
    /// `serde_json`.
    pub fn float<F: Float>(&mut self, json: &RawValue) -> Result<F> {
        let text = json::unquoted(json);
        let is_in_range = |it: &F| non_finite((*it).into()).is_none_or(|name| name == text);
        let number = text.parse().ok().filter(is_in_range);
        let number = number.ok_or_else(|| Mismatch::expected("a floating-point number", json))?;
        self.converted += usize::from(json::is_string(json));
        self.compare(&text, number);
        Ok(number)
    }

    /// Accounts for storing `text` as `number`. No digit is lost if the number can be printed as that text.
    pub fn compare<F: Float>(&mut self, text: &str, number: F) {
        let wide: f64 = number.into();
        if !wide.is_finite() {
            return;
        }
        let given = significand(text);
        let count = given.as_ref().map_or(1, |(digits, _)| digits.len());
        let precision = count.clamp(1, DOUBLE_DIGITS_MAX) - 1;
        let is_given = |printed: String| significand(&printed) == given;
        if is_given(format!("{number:e}"))
            || is_given(format!("{wide:e}"))
            || is_given(format!("{wide:.precision$e}"))
        {
            // As a float, 0.1 prints the same, but a reader that widens it gets other digits.
            let is_exact = match integer::<i128>(text) {
                Some(integer) => integer == wide as i128,
                None => text.parse() == Ok(wide),
            };
            self.converted += usize::from(!is_exact);
        } else {
            self.rounded += 1;
            self.warning.get_or_insert_with(|| {
                format!("{text:.40} is rounded to the {} {number:?}", F::NAME)
            });
        }
    }
}

/// An integer in any notation: `1001`, `1001.0` or `1.001e3`.
pub fn integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let number = text.parse::<i128>().ok().or_else(|| {
        let (digits, exponent) = significand(text)?;
        let power = 10i128.checked_pow(exponent.try_into().ok()?)?;
        let magnitude = digits.parse::<i128>().ok()?.checked_mul(power)?;
        Some(if text.starts_with('-') {
            -magnitude
        } else {
            magnitude
        })
    });
    number?.try_into().ok()
}

/// The digits without zeros at either end, and the power of ten of the last. Zero is `("0", 0)`.
fn significand(text: &str) -> Option<(String, i64)> {
    let (digits, scale, exponent) = split(text)?;
    let zeros = digits.len() - digits.trim_end_matches('0').len();
    Some(match digits.trim_matches('0') {
        "" => ("0".into(), 0),
        digits => (digits.into(), i64::from(exponent) - scale + zeros as i64),
    })
}

/// A number's digits, how many of them follow the point, and its exponent.
pub fn split(text: &str) -> Option<(String, i64, i32)> {
    let text = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    Some((digits, fraction.len() as i64, exponent.parse().ok()?))
}
