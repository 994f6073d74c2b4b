//! Parses a pattern by Java's grammar, and translates the subset that `fancy_regex` can match exactly as Java does.
//!
//! Outside the subset are backreferences, word boundaries, nested classes and intersections, Unicode properties other
//! than general categories, flags other than a leading `(?i)`, and the repetitions and captures that `Shape` describes.

use super::{POSIX_CLASSES, next_char, translate_escapes};

/// Bounds the parser's recursion.
const GROUP_DEPTH_MAX: usize = 16;
/// The `\p{..}` that need no translation.
const CATEGORIES: [&str; 5] = ["L", "Ll", "Lu", "N", "Nd"];

/// Returns the translation, and a test for the characters of a text on which it may disagree with Java.
pub(super) fn translate(pattern: &str) -> Result<(String, CharacterTest), String> {
    let rest = pattern.strip_prefix("(?i)");
    let ignores_case = rest.is_some();
    let mut parser = Parser {
        rest: rest.unwrap_or(pattern),
        output: if ignores_case { "(?i)" } else { "" }.to_owned(),
        ignores_case,
        group_names: Vec::new(),
    };
    parser.alternatives(0)?;
    if !parser.rest.is_empty() {
        return Err("unmatched ')'".into());
    }
    let test = if ignores_case {
        is_ambiguous_ignoring_case
    } else {
        is_ambiguous
    };
    Ok((parser.output, test))
}

type CharacterTest = fn(char) -> bool;

/// Java's `.` and `$` treat line terminators specially, and its matches can split a surrogate pair.
fn is_ambiguous(symbol: char) -> bool {
    matches!(
        symbol,
        '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}' | '\u{10000}'..
    )
}

/// Java folds only ASCII. In Rust the long s also matches `s`, and the Kelvin sign `k`.
fn is_ambiguous_ignoring_case(symbol: char) -> bool {
    is_ambiguous(symbol) || matches!(symbol, '\u{17f}' | '\u{212a}')
}

struct Parser<'a> {
    rest: &'a str,
    output: String,
    ignores_case: bool,
    group_names: Vec<&'a str>,
}

/// The properties of an expression that restrict where it may appear.
#[derive(Clone, Copy, Default)]
struct Shape {
    /// The engines end a repetition differently after an empty iteration.
    matches_empty: bool,
    /// Whether it is or contains a capturing group. Java does not undo a capture when it backtracks over lookaround,
    /// an atomic match or an iteration of an enclosing group.
    captures: bool,
    /// Whether it is a group around a capturing group.
    encloses_capture: bool,
}

enum Item {
    Character(char),
    /// Valid both inside and outside of brackets.
    Class(String),
}

impl<'a> Parser<'a> {
    fn alternatives(&mut self, depth: usize) -> Result<Shape, String> {
        let mut shape = self.sequence(depth)?;
        while self.skip("|") {
            self.output += "|";
            let next = self.sequence(depth)?;
            shape.matches_empty |= next.matches_empty;
            shape.captures |= next.captures;
        }
        Ok(shape)
    }

    fn sequence(&mut self, depth: usize) -> Result<Shape, String> {
        let mut shape = Shape {
            matches_empty: true,
            ..Shape::default()
        };
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            if self.anchor() {
                continue;
            }
            let atom = self.atom(depth)?;
            shape.matches_empty &= self.quantifier(atom)?;
            shape.captures |= atom.captures;
        }
        Ok(shape)
    }

    fn anchor(&mut self) -> bool {
        // A text has no line terminators, so each pair or triple is equivalent.
        if self.skip("^") || self.skip(r"\A") {
            self.output += "^";
        } else if self.skip("$") || self.skip(r"\z") || self.skip(r"\Z") {
            self.output += "$";
        } else {
            return false;
        }
        true
    }

    fn atom(&mut self, depth: usize) -> Result<Shape, String> {
        if self.skip("(") {
            return self.group(depth + 1);
        } else if self.skip("[") {
            self.class()?;
        } else if self.skip(".") {
            self.output += ".";
        } else if self.skip(r"\Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            if quoted.is_empty() {
                return Err(unsupported("an empty quotation"));
            }
            self.rest = rest;
            quoted.chars().try_for_each(|symbol| self.literal(symbol))?;
        } else if self.rest.starts_with(['*', '+', '?', '{']) {
            return Err("a quantifier must follow a character, a class or a group".into());
        } else {
            match self.item()? {
                Item::Character(symbol) => self.literal(symbol)?,
                Item::Class(class) => self.output += &class,
            }
        }
        Ok(Shape::default())
    }

    /// Translates the quantifier after `atom`, if any, and returns whether the two can match the empty string.
    fn quantifier(&mut self, atom: Shape) -> Result<bool, String> {
        let start = self.rest;
        let is_optional = self.skip("?");
        let minimum = if is_optional || self.skip("*") {
            0
        } else if self.skip("+") {
            1
        } else if self.skip("{") {
            self.count().ok_or("invalid repetition count")?
        } else {
            return Ok(atom.matches_empty);
        };
        let is_possessive = !self.skip("?") && self.skip("+");
        if !is_optional && atom.matches_empty {
            return Err(unsupported(
                "repeating a group that can match the empty string",
            ));
        }
        if (!is_optional && atom.encloses_capture) || (is_possessive && atom.captures) {
            return Err(unsupported("a capturing group inside a repetition"));
        }
        self.output += &start[..start.len() - self.rest.len()];
        Ok(minimum == 0 || atom.matches_empty)
    }

    /// Parses `n}`. A rule is an element of a comma-separated list, so it cannot contain `{n,m}`.
    fn count(&mut self) -> Option<u16> {
        let (digits, rest) = self.rest.split_once('}')?;
        self.rest = rest;
        digits
            .parse()
            .ok()
            .filter(|count| *count > 0 && !digits.starts_with('+'))
    }

    fn group(&mut self, depth: usize) -> Result<Shape, String> {
        if depth > GROUP_DEPTH_MAX {
            return Err(format!(
                "groups are nested more than {GROUP_DEPTH_MAX} deep"
            ));
        }
        let start = self.rest;
        let is_lookaround = ["?=", "?!", "?<=", "?<!"]
            .iter()
            .any(|prefix| self.skip(prefix));
        let is_atomic = is_lookaround || self.skip("?>");
        let is_capturing = !is_atomic && !self.skip("?:");
        if is_capturing && self.skip("?<") {
            self.group_name()?;
        } else if is_capturing && self.skip("?") {
            return Err(unsupported("a flag other than a leading (?i)"));
        }
        self.output
            .extend(["(", &start[..start.len() - self.rest.len()]]);
        let inner = self.alternatives(depth)?;
        if !self.skip(")") {
            return Err("unclosed group".into());
        }
        if is_atomic && inner.captures {
            return Err(unsupported(
                "a capturing group inside lookaround or an atomic group",
            ));
        }
        self.output += ")";
        Ok(Shape {
            matches_empty: is_lookaround || inner.matches_empty,
            captures: is_capturing || inner.captures,
            encloses_capture: inner.captures,
        })
    }

    fn group_name(&mut self) -> Result<(), String> {
        let (name, rest) = self.rest.split_once('>').ok_or("unclosed group name")?;
        if !name.starts_with(|first: char| first.is_ascii_alphabetic())
            || !name.chars().all(|symbol| symbol.is_ascii_alphanumeric())
            || self.group_names.contains(&name)
        {
            return Err(format!("invalid or duplicate group name {name:?}"));
        }
        self.group_names.push(name);
        self.rest = rest;
        Ok(())
    }

    fn class(&mut self) -> Result<(), String> {
        let opening = if self.skip("^") { "[^" } else { "[" };
        self.output += opening;
        // A closing bracket in the first position is a literal.
        loop {
            match self.class_item()? {
                Item::Class(class) => self.output += &class,
                Item::Character(first) => {
                    self.literal(first)?;
                    if !self.rest.starts_with("-]") && self.skip("-") {
                        self.output += "-";
                        match self.class_item()? {
                            Item::Character(last) if first <= last => self.literal(last)?,
                            _ => return Err("invalid character range".into()),
                        }
                    }
                }
            }
            if self.skip("]") {
                self.output += "]";
                return Ok(());
            }
        }
    }

    fn class_item(&mut self) -> Result<Item, String> {
        if self.rest.starts_with('[') || self.rest.starts_with("&&") {
            return Err(unsupported("'[' or '&&' inside a character class"));
        }
        self.item()
    }

    fn item(&mut self) -> Result<Item, String> {
        let start = self.rest;
        let is_escape = self.skip(r"\");
        let symbol =
            next_char(&mut self.rest).ok_or("unclosed character class or trailing backslash")?;
        if !is_escape || !symbol.is_ascii_alphanumeric() {
            return Ok(Item::Character(symbol));
        }
        let item = match symbol {
            't' => Some(Item::Character('\t')),
            'n' => Some(Item::Character('\n')),
            'r' => Some(Item::Character('\r')),
            'x' => self.code_point(2),
            'u' => self.code_point(4),
            'd' | 'D' | 's' | 'S' | 'w' | 'W' => Some(Item::Class(translate_escapes(&start[..2]))),
            // Whether `(?i)` applies to properties depends on Java's version.
            'p' | 'P' if !self.ignores_case => self.property(symbol),
            _ => None,
        };
        item.ok_or_else(|| unsupported(&format!("the escape at '{start}'")))
    }

    fn code_point(&mut self, digits: usize) -> Option<Item> {
        let (hex, rest) = self.rest.split_at_checked(digits)?;
        self.rest = rest;
        let code = hex
            .chars()
            .try_fold(0, |code, digit| Some(code * 16 + digit.to_digit(16)?))?;
        char::from_u32(code).map(Item::Character)
    }

    fn property(&mut self, letter: char) -> Option<Item> {
        let (name, rest) = self.rest.strip_prefix('{')?.split_once('}')?;
        self.rest = rest;
        (POSIX_CLASSES.contains(&name) || CATEGORIES.contains(&name))
            .then(|| Item::Class(translate_escapes(&format!(r"\{letter}{{{name}}}"))))
    }

    fn literal(&mut self, symbol: char) -> Result<(), String> {
        if self.ignores_case && !symbol.is_ascii() {
            return Err(unsupported("a non-ASCII character after (?i)"));
        }
        self.output += &format!(r"\x{{{:x}}}", u32::from(symbol));
        Ok(())
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }
}

fn unsupported(construct: &str) -> String {
    format!("{construct} is not supported")
}
