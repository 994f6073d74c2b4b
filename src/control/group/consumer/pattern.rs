//! A client's regular expression, compiled within limits, and what a match may cost.

use super::re2;
use crate::cost::{PATTERN_POSITIONS_MAX, PATTERN_STEP_NS};
use crate::limits::{REGEX_BYTES_MAX, REGEX_PROGRAM_BYTES_MAX};
use regex::bytes::{Regex, RegexBuilder};

/// A regular expression in RE2/J's syntax that must match a whole ASCII name.
#[derive(Clone, Debug)]
pub struct Pattern {
    program: Regex,
    /// A match visits each at most once per byte.
    positions: usize,
}

impl Pattern {
    /// # Errors
    /// Why the text is no regular expression, or the limit that it exceeds.
    pub fn compile(text: &str) -> Result<Pattern, String> {
        if text.len() > REGEX_BYTES_MAX {
            return Err(format!("it is longer than {REGEX_BYTES_MAX} bytes"));
        }
        let translated = re2::translate(text)?;
        let positions = count_positions(&translated);
        if positions > PATTERN_POSITIONS_MAX {
            return Err(format!(
                "with its repetitions written out it is longer than {PATTERN_POSITIONS_MAX} characters"
            ));
        }
        let program = RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
            .unicode(false)
            .size_limit(REGEX_PROGRAM_BYTES_MAX)
            .dfa_size_limit(REGEX_PROGRAM_BYTES_MAX)
            .build()
            // The lines before the last quote the translation, which the client has not written.
            .map_err(|error| error.to_string().lines().last().unwrap_or("").to_owned())?;
        Ok(Pattern { program, positions })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.program.is_match(name.as_bytes())
    }

    /// The estimated worst-case time of [`Pattern::matches`].
    pub fn match_ns(&self, name: &str) -> usize {
        self.positions * (name.len() + 1) * PATTERN_STEP_NS
    }
}

/// Counts the characters, classes and operators in the output of [`re2::translate`], which escapes every literal.
fn count_positions(mut translated: &str) -> usize {
    // The positions of the innermost group so far, of its last operand, and of each enclosing group so far.
    let (mut total, mut operand, mut enclosing) = (0usize, 0usize, Vec::new());
    while let Some(first) = translated.bytes().next() {
        let through = |last: char| translated.find(last).map_or(translated.len(), |at| at + 1);
        let length = match first {
            b'(' => "(?:".len(),
            b'{' => through('}'),
            b'[' => through(']'),
            b'\\' if translated.starts_with(r"\x") => r"\x00".len(),
            b'\\' => 2,
            _ => 1,
        };
        let token;
        (token, translated) = translated.split_at(length);
        match first {
            b'(' => enclosing.push(std::mem::take(&mut total)),
            b')' => {
                operand = total.max(1);
                total = operand.saturating_add(enclosing.pop().unwrap_or(0));
            }
            b'{' => {
                let counts = token
                    .split(['{', ',', '}'])
                    .filter_map(|count| count.parse().ok());
                let copies: usize = counts.max().unwrap_or(1);
                total = total.saturating_add(operand.saturating_mul(copies.saturating_sub(1)));
            }
            _ => (total, operand) = (total.saturating_add(1), 1),
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &str) -> bool {
        Pattern::compile(pattern)
            .expect("an expression")
            .matches(name)
    }

    #[test]
    fn a_name_matches_as_a_whole() {
        assert!(matches("a|ab", "ab") && matches("a|ab", "a"));
        assert!(!matches("a", "ab") && !matches("b", "ab"));
        assert!(matches("(?i)foo.*", "FOO-1") && matches("^foo$", "foo"));
        assert!(matches("", "") && !matches("", "a"));
    }

    #[test]
    fn quoted_characters_stand_for_themselves() {
        assert!(matches(r"\Qa.b\E", "a.b") && !matches(r"\Qa.b\E", "axb"));
        assert!(matches(r"\Qa.b\E.*", "a.bc") && matches(r"x\Q.", "x."));
        assert!(matches(r"\\Q", r"\Q") && matches(r"a\.b", "a.b"));
    }

    #[test]
    fn what_is_no_expression_is_none() {
        for pattern in ["(", "a)(b", r"\", "a(?=b)", r"(a)\1", "[b-a]", "*"] {
            assert!(Pattern::compile(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn a_program_is_bounded_and_so_is_its_text() {
        assert!(Pattern::compile(r"(\w{1000}){1000}").is_err());
        assert!(Pattern::compile(&"a".repeat(REGEX_BYTES_MAX)).is_ok());
        assert!(Pattern::compile(&"a".repeat(REGEX_BYTES_MAX + 1)).is_err());
        assert!(Pattern::compile(r"\w{1,249}").is_ok());
        assert!(Pattern::compile(r"\p{Greek}+").is_ok());
    }

    #[test]
    fn counted_repetitions_multiply_the_positions() {
        let positions = |pattern| Pattern::compile(pattern).map(|pattern| pattern.positions);
        assert_eq!(positions(r"a[b-y]\.\b"), Ok(4));
        assert_eq!(positions("a|b*"), Ok(4));
        assert_eq!(positions("x(ab{2,5}){10}"), Ok(61));
        assert_eq!(positions("(a{1000}){16}"), Ok(16_000));
        for pattern in [
            "(a{1000}){17}",
            "((){1000}){1000}",
            "((((((a{999}){999}){999}){999}){999}){999}){999}",
        ] {
            assert!(
                positions(pattern).unwrap_err().contains("16384"),
                "{pattern}"
            );
        }
    }
}
