//! The patterns of JSON Schema, which are ECMA 262's, in the syntax of `fancy_regex`.
//!
//! `\d`, `\w` and `\b` mean ASCII, and a bracket, brace or hyphen that begins nothing stands for itself. A character is a
//! code point, as with ECMA's flag `u`.

use crate::limits::PATTERN_BYTES_MAX;
use fancy_regex::{Regex, RegexBuilder};
use std::str::Chars;

const DIGIT: &str = "0-9";
const WORD: &str = "0-9A-Za-z_";
const SPACE: &str = r"\t-\r\p{Zs}\x{2028}\x{2029}\x{feff}";
const ALL: &str = r"\x{0}-\x{10ffff}";
const SURROGATES: std::ops::RangeInclusive<u32> = 0xd800..=0xdfff;

/// `None` if the pattern is invalid, too large or not supported.
pub fn compile(pattern: &str) -> Option<Regex> {
    let translated = translate(pattern)?;
    let mut builder = RegexBuilder::new(&translated);
    // The optimizer changes what adjacent repetitions of the same atom match.
    builder.optimize(false);
    builder.delegate_size_limit(PATTERN_BYTES_MAX).build().ok()
}

enum Atom {
    Character(u32),
    /// In a form that is valid both inside and outside of brackets.
    Set(String),
}

fn translate(pattern: &str) -> Option<String> {
    let (mut rest, mut out) = (pattern.chars(), String::new());
    while let Some(symbol) = rest.next() {
        match symbol {
            '.' => out += r"[^\n\r\x{2028}\x{2029}]",
            '[' => out += &class(&mut rest)?,
            '{' => match bounds(&mut rest) {
                Some(bounds) => out += &format!("{{{bounds}}}"),
                None => out += r"\{",
            },
            '}' | ']' => out.extend(['\\', symbol]),
            '\\' => out += &escape_outside_class(&mut rest)?,
            _ => out.push(symbol),
        }
    }
    Some(out)
}

/// Takes `N}`, `N,}` or `N,M}`, if that follows.
fn bounds<'a>(rest: &mut Chars<'a>) -> Option<&'a str> {
    let text = rest.as_str();
    let (bounds, after) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != ',')?);
    let is_valid =
        bounds.starts_with(|it: char| it.is_ascii_digit()) && bounds.matches(',').count() <= 1;
    *rest = after.strip_prefix('}').filter(|_| is_valid)?.chars();
    Some(bounds)
}

fn escape_outside_class(rest: &mut Chars<'_>) -> Option<String> {
    let word = format!("[{WORD}]");
    Some(match rest.next()? {
        'b' => format!("(?:(?<={word})(?!{word})|(?<!{word})(?={word}))"),
        'B' => format!("(?:(?<={word})(?={word})|(?<!{word})(?!{word}))"),
        // Backreferences, and Java's anchors.
        symbol @ ('1'..='9' | 'k' | 'A' | 'z') => format!("\\{symbol}"),
        symbol => match escape(symbol, rest)? {
            Atom::Character(code) => brackets(&range(code, code), false),
            Atom::Set(set) => set,
        },
    })
}

/// What follows an opening bracket.
fn class(rest: &mut Chars<'_>) -> Option<String> {
    let is_negated = skip(rest, "^");
    let mut content = String::new();
    while !skip(rest, "]") {
        let first = class_atom(rest)?;
        let is_range = !rest.as_str().starts_with("-]") && skip(rest, "-");
        let atoms = match (first, is_range.then(|| class_atom(rest))) {
            (first, None) => vec![first],
            (Atom::Character(low), Some(Some(Atom::Character(high)))) => {
                content += &(low <= high).then(|| range(low, high))?;
                continue;
            }
            (first, Some(last)) => vec![first, Atom::Character('-'.into()), last?],
        };
        content.extend(atoms.into_iter().map(|atom| match atom {
            Atom::Character(code) => range(code, code),
            Atom::Set(set) => set,
        }));
    }
    Some(brackets(&content, is_negated))
}

fn class_atom(rest: &mut Chars<'_>) -> Option<Atom> {
    match rest.next()? {
        '\\' => escape(rest.next()?, rest),
        symbol => Some(Atom::Character(symbol.into())),
    }
}

/// What a backslash and `symbol` begin.
fn escape(symbol: char, rest: &mut Chars<'_>) -> Option<Atom> {
    let set = |content| Some(Atom::Set(brackets(content, symbol.is_ascii_uppercase())));
    Some(Atom::Character(match symbol {
        'd' | 'D' => return set(DIGIT),
        'w' | 'W' => return set(WORD),
        's' | 'S' => return set(SPACE),
        'p' | 'P' => return set(&format!("\\p{{{}}}", braced(rest)?)),
        '0' if !rest.as_str().starts_with(|it: char| it.is_ascii_digit()) => 0,
        'b' => 0x08,
        't' => 0x09,
        'n' => 0x0a,
        'v' => 0x0b,
        'f' => 0x0c,
        'r' => 0x0d,
        'c' => u32::from(rest.next().filter(char::is_ascii_alphabetic)?) % 32,
        'x' | 'u' if rest.as_str().starts_with('{') => {
            u32::from_str_radix(braced(rest)?, 16).ok()?
        }
        'x' => hex(rest, 2)?,
        'u' => {
            let (unit, mut ahead) = (hex(rest, 4)?, rest.clone());
            match (unit, skip(&mut ahead, "\\u").then(|| hex(&mut ahead, 4))) {
                (0xd800..0xdc00, Some(Some(low @ 0xdc00..0xe000))) => {
                    *rest = ahead;
                    0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00)
                }
                _ => unit,
            }
        }
        _ if symbol.is_ascii_alphanumeric() => return None,
        _ => symbol.into(),
    }))
}

fn brackets(content: &str, is_negated: bool) -> String {
    match (content, is_negated) {
        ("", true) => format!("[{ALL}]"),
        ("", false) => format!("[^{ALL}]"),
        (_, true) => format!("[^{content}]"),
        (_, false) => format!("[{content}]"),
    }
}

/// Without surrogates, which no string has.
fn range(low: u32, high: u32) -> String {
    let low = if SURROGATES.contains(&low) {
        SURROGATES.end() + 1
    } else {
        low
    };
    let high = if SURROGATES.contains(&high) {
        SURROGATES.start() - 1
    } else {
        high
    };
    match low <= high {
        true => format!(r"\x{{{low:x}}}-\x{{{high:x}}}"),
        false => String::new(),
    }
}

fn skip(rest: &mut Chars<'_>, prefix: &str) -> bool {
    let after = rest.as_str().strip_prefix(prefix);
    after.map(|after| *rest = after.chars()).is_some()
}

fn braced<'a>(rest: &mut Chars<'a>) -> Option<&'a str> {
    let (content, after) = rest.as_str().strip_prefix('{')?.split_once('}')?;
    *rest = after.chars();
    Some(content)
}

fn hex(rest: &mut Chars<'_>, digits: usize) -> Option<u32> {
    (0..digits).try_fold(0, |code, _| Some(code * 16 + rest.next()?.to_digit(16)?))
}
