//! Java's regular expressions and replacements on top of `fancy_regex`, for the rules that map certificates and
//! Kerberos principals to user names.

mod strict;

use fancy_regex::{Regex, RegexBuilder};

/// Backtracking steps in one search with a strict pattern. Only lookaround and atomic matching backtrack.
const STRICT_BACKTRACKS_MAX: usize = 100_000;
/// The same for a lenient pattern: the default of `fancy_regex`.
const LENIENT_BACKTRACKS_MAX: usize = 1_000_000;
/// The `\p{..}` that are ASCII only in Java.
const POSIX_CLASSES: [&str; 12] = [
    "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
    "Upper", "XDigit",
];

/// The counterpart of `java.util.regex.Pattern`.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    anchored: Regex,
    unanchored: Regex,
    /// The characters of a text that Java might match differently.
    is_ambiguous: fn(char) -> bool,
}

/// The parsed argument of Java's `replaceAll`.
#[derive(Clone, Debug)]
pub(crate) struct Replacement(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Literal(char),
    Group(usize),
}

/// What `$n` means in a replacement if the pattern has no group `n`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingGroup {
    /// An error, as in Java.
    Invalid,
    /// Itself, provided that the pattern has any group, as in `ssl.principal.mapping.rules`.
    Literal,
}

impl Pattern {
    /// Compiles a pattern that gives Java's result or an error, never another result.
    pub(crate) fn strict(pattern: &str) -> Result<Pattern, String> {
        let (translated, is_ambiguous) = strict::translate(pattern)?;
        Pattern::compile(&translated, STRICT_BACKTRACKS_MAX, is_ambiguous)
    }

    /// Translates Java's escapes, and accepts all other syntax with the meaning that it has in `fancy_regex`.
    pub(crate) fn lenient(pattern: &str) -> Result<Pattern, String> {
        Pattern::compile(&translate_escapes(pattern), LENIENT_BACKTRACKS_MAX, |_| {
            false
        })
    }

    fn compile(
        translated: &str,
        backtracks_max: usize,
        is_ambiguous: fn(char) -> bool,
    ) -> Result<Pattern, String> {
        let build = |pattern: &str| {
            // The optimizer changes what adjacent repetitions of the same atom match.
            RegexBuilder::new(pattern)
                .optimize(false)
                .backtrack_limit(backtracks_max)
                .build()
                .map_err(|error| error.to_string())
        };
        Ok(Pattern {
            unanchored: build(translated)?,
            anchored: build(&format!(r"\A(?:{translated})\z"))?,
            is_ambiguous,
        })
    }

    /// Whether the whole text matches.
    pub(crate) fn matches(&self, text: &str) -> Result<bool, String> {
        self.check(text)?;
        self.anchored
            .is_match(text)
            .map_err(|error| error.to_string())
    }

    /// Whether any part of the text matches.
    pub(crate) fn occurs_in(&self, text: &str) -> Result<bool, String> {
        self.check(text)?;
        self.unanchored
            .is_match(text)
            .map_err(|error| error.to_string())
    }

    /// Replaces the first `count` matches, and fails if the result exceeds `bytes_max`. Unlike Rust, Java also
    /// replaces an empty match right after another match.
    pub(crate) fn replace(
        &self,
        text: &str,
        replacement: &Replacement,
        count: usize,
        bytes_max: usize,
    ) -> Result<String, String> {
        self.check(text)?;
        let mut result = String::new();
        let mut append = |part: &str| {
            result.push_str(part);
            if result.len() > bytes_max {
                return Err(format!("the result is longer than {bytes_max} bytes"));
            }
            Ok(())
        };
        let (mut copied, mut from, mut replaced) = (0, 0, 0);
        while replaced < count
            && from <= text.len()
            && let Some(groups) = self
                .unanchored
                .captures_from_pos(text, from)
                .map_err(|error| error.to_string())?
            && let Some(found) = groups.get(0)
        {
            append(
                text.get(copied..found.start())
                    .ok_or("the matches overlap")?,
            )?;
            for part in &replacement.0 {
                match part {
                    Part::Literal(symbol) => append(symbol.encode_utf8(&mut [0; 4]))?,
                    Part::Group(index) => {
                        append(groups.get(*index).map_or("", |group| group.as_str()))?
                    }
                }
            }
            (copied, from) = (found.end(), found.end());
            if found.start() == found.end() {
                from += text[from..].chars().next().map_or(1, char::len_utf8);
            }
            replaced += 1;
        }
        append(&text[copied..])?;
        Ok(result)
    }

    fn check(&self, text: &str) -> Result<(), String> {
        match text.chars().find(|symbol| (self.is_ambiguous)(*symbol)) {
            Some(symbol) => Err(format!(
                "matching the character U+{:04X} is not supported",
                u32::from(symbol)
            )),
            None => Ok(()),
        }
    }
}

impl Replacement {
    /// Returns `None` for a trailing backslash or an invalid reference to a group of `pattern`.
    pub(crate) fn parse(
        mut text: &str,
        pattern: &Pattern,
        missing: MissingGroup,
    ) -> Option<Replacement> {
        let pattern = &pattern.unanchored;
        let mut parts = Vec::new();
        while let Some(symbol) = next_char(&mut text) {
            parts.push(match symbol {
                '\\' => Part::Literal(next_char(&mut text)?),
                '$' if text.starts_with('{') => {
                    let (name, rest) = text[1..].split_once('}')?;
                    text = rest;
                    Part::Group(
                        pattern
                            .capture_names()
                            .position(|group| group == Some(name))?,
                    )
                }
                '$' if text.starts_with(|next: char| next.is_ascii_digit()) => {
                    // The longest number that names a group.
                    let group = |digits| {
                        text.get(..digits)?
                            .parse()
                            .ok()
                            .filter(|index| *index < pattern.captures_len())
                    };
                    match (1..)
                        .map_while(|digits| Some((digits, group(digits)?)))
                        .last()
                    {
                        Some((digits, index)) => {
                            text = &text[digits..];
                            Part::Group(index)
                        }
                        None if missing == MissingGroup::Literal && pattern.captures_len() > 1 => {
                            Part::Literal('$')
                        }
                        None => return None,
                    }
                }
                '$' => return None,
                literal => Part::Literal(literal),
            });
        }
        Some(Replacement(parts))
    }
}

/// Rewrites the escapes that mean something else in Java: its predefined classes are ASCII only, `\<` and `\>` are
/// literals, and `\Q...\E` quotes.
fn translate_escapes(mut pattern: &str) -> String {
    let mut translated = String::new();
    while let Some(symbol) = next_char(&mut pattern) {
        let Some(escape) = (symbol == '\\').then(|| next_char(&mut pattern)).flatten() else {
            translated.push(symbol);
            continue;
        };
        let negation = if escape.is_ascii_uppercase() { "^" } else { "" };
        let class = |name: &str| format!("[{negation}[:{}:]]", name.to_ascii_lowercase());
        let posix = pattern
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'));
        translated += &match (escape, posix) {
            ('d' | 'D', _) => class("digit"),
            ('s' | 'S', _) => class("space"),
            ('w' | 'W', _) => class("word"),
            ('h' | 'H', _) => format!(r"[{negation}\t\p{{Zs}}]"),
            ('p' | 'P', Some((name, rest))) if POSIX_CLASSES.contains(&name) => {
                pattern = rest;
                class(name)
            }
            ('Q', _) => {
                let (quoted, rest) = pattern.split_once(r"\E").unwrap_or((pattern, ""));
                pattern = rest;
                fancy_regex::escape(quoted).into_owned()
            }
            ('<' | '>', _) => escape.to_string(),
            _ => format!("\\{escape}"),
        };
    }
    translated
}

fn next_char(text: &mut &str) -> Option<char> {
    let symbol = text.chars().next()?;
    *text = &text[symbol.len_utf8()..];
    Some(symbol)
}
