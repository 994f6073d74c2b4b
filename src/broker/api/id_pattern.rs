//! The pattern of ListTransactions, which must match a whole transactional id.

use super::listing::Listing;
use crate::cost;
use crate::group::Pattern;
use crate::limits::REGEX_PROGRAM_BYTES_MAX;
use regex::{Regex, RegexBuilder};

/// Classes that reach beyond ASCII take up to 0.1 ms each to compile, and 10 ms each if case is ignored.
const WIDE_CLASSES_MAX: usize = 32;
const FOLDED_CLASSES_MAX: usize = 2;

pub(super) struct IdPattern {
    text: String,
    /// The exact translation of RE2/J's syntax, which covers ASCII text only.
    ascii: Pattern,
    /// The expression as the `regex` crate reads it, if it does. It is compiled for the first id that is not ASCII.
    unicode: Option<Option<Regex>>,
}

impl IdPattern {
    /// # Errors
    /// Why the text is no regular expression.
    pub(super) fn new(text: &str) -> Result<IdPattern, String> {
        Ok(IdPattern {
            ascii: Pattern::compile(text)?,
            text: text.to_owned(),
            unicode: None,
        })
    }

    /// Matches an id, and charges the time to the listing.
    ///
    /// # Errors
    /// The limit that the match would exceed.
    pub(super) fn matches(&mut self, id: &str, listing: &mut Listing) -> Result<bool, String> {
        let match_ns = self.ascii.match_ns(id);
        if match_ns > cost::MATCH_NS_MAX {
            return Err(format!(
                "the size of the pattern times the {} bytes of a transactional id exceeds the limit of {}",
                id.len(),
                cost::MATCH_NS_MAX / cost::PATTERN_STEP_NS
            ));
        }
        listing.spend(match_ns);
        if id.is_ascii() {
            return Ok(self.ascii.matches(id));
        }
        if self.unicode.is_none() {
            self.unicode = Some(compile_unicode(&self.text)?);
            listing.spend(cost::TURN_NS);
        }
        Ok(match &self.unicode {
            Some(Some(unicode)) => unicode.is_match(id),
            _ => self.ascii.matches(id),
        })
    }
}

fn compile_unicode(text: &str) -> Result<Option<Regex>, String> {
    let count =
        |tokens: &[&str]| -> usize { tokens.iter().map(|token| text.matches(token).count()).sum() };
    let properties = count(&[r"\p", r"\P"]);
    let shorthands = count(&[
        r"\w", r"\W", r"\d", r"\D", r"\s", r"\S", r"\x{", "[^", "[:^",
    ]);
    let ranges = text
        .split('-')
        .skip(1)
        .filter(|end| end.starts_with(|first: char| !first.is_ascii()));
    let wide = properties + shorthands + ranges.count();
    let may_ignore_case = text.split("(?").skip(1).any(|rest| {
        let mut flags = rest
            .chars()
            .take_while(|flag| !matches!(flag, ':' | ')' | '<'));
        flags.any(|flag| flag == 'i')
    });
    let folded = if may_ignore_case && wide > 0 {
        properties + count(&["["])
    } else {
        0
    };
    if wide > WIDE_CLASSES_MAX || folded > FOLDED_CLASSES_MAX {
        return Err(format!(
            "a transactional id is not ASCII, and the pattern exceeds the limit of {WIDE_CLASSES_MAX} Unicode classes, \
             or {FOLDED_CLASSES_MAX} if it ignores case"
        ));
    }
    let unicode = RegexBuilder::new(&format!(r"\A(?:{text})\z"))
        .size_limit(REGEX_PROGRAM_BYTES_MAX)
        .dfa_size_limit(REGEX_PROGRAM_BYTES_MAX)
        .build();
    Ok(unicode.ok())
}
