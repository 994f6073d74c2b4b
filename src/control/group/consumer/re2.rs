//! Regular expressions as Kafka takes them, in the syntax of RE2/J, written anew for the `regex` crate.
//! What RE2/J refuses is refused, and what it reads in another way than the crate means here what it
//! means there.
//!
//! An expression is matched against names of topics as a whole. They are ASCII and have one line, so
//! every character, class and escape becomes a set of ASCII characters, `^` and `$` are the ends of the
//! name, and which of several matches is preferred is no question.

use crate::sorted::SortedSet;

/// A set of ASCII characters: a bit for each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Set(u128);

/// The most that a count in braces may be.
const REPEATS_MAX: u32 = 1000;

/// The same expression for the `regex` crate, without Unicode; it does not hold on to the ends of a name.
///
/// # Errors
/// Why it is none, for people.
pub(super) fn translate(pattern: &str) -> Result<String, String> {
    let mut parser = Parser {
        rest: pattern,
        folds: false,
        group: Group::default(),
        outer: Vec::new(),
        names: SortedSet::new(),
    };
    let mut follows_repeat = false;
    while let Some(next) = parser.rest.chars().next() {
        let repeats = matches!(next, '*' | '+' | '?' | '{');
        match next {
            '*' | '+' | '?' => {
                parser.skip(1);
                parser.repeat(&next.to_string(), follows_repeat)?;
            }
            // Braces that hold no count are characters, behind which no repetition may stand.
            '{' => match parser.count()? {
                Some(count) => parser.repeat(&count, follows_repeat)?,
                None => {
                    parser.skip(1);
                    parser.put_char('{');
                }
            },
            '(' if parser.rest.starts_with("(?") => parser.flags_or_name()?,
            '(' => {
                parser.skip(1);
                parser.open(parser.folds);
            }
            ')' => {
                parser.skip(1);
                parser.close()?;
            }
            '|' => {
                parser.skip(1);
                parser.group.alternate();
            }
            '^' => {
                parser.skip(1);
                parser.put(r"\A");
            }
            '$' => {
                parser.skip(1);
                parser.put(r"\z");
            }
            '.' => {
                parser.skip(1);
                parser.put_set(Set::ALL);
            }
            '[' => parser.class()?,
            '\\' => parser.escape()?,
            other => {
                parser.skip(other.len_utf8());
                parser.put_char(other);
            }
        }
        follows_repeat = repeats;
    }
    match parser.outer.is_empty() {
        true => Ok(parser.group.finish()),
        false => Err("a parenthesis is not closed".to_string()),
    }
}

/// What stands between two parentheses, as far as it is read.
#[derive(Default)]
struct Group {
    /// The alternatives that are complete.
    alternatives: String,
    /// The parts of the one under way, each of which may be repeated.
    parts: Vec<String>,
}

impl Group {
    fn alternate(&mut self) {
        self.alternatives.extend(self.parts.drain(..));
        self.alternatives.push('|');
    }

    fn finish(mut self) -> String {
        self.alternatives.extend(self.parts);
        self.alternatives
    }
}

struct Parser<'a> {
    rest: &'a str,
    /// Whether letters stand for both cases.
    folds: bool,
    group: Group,
    /// The groups around that one, and whether letters stood for both cases where it began.
    outer: Vec<(Group, bool)>,
    /// The names of groups.
    names: SortedSet<&'a str>,
}

impl<'a> Parser<'a> {
    fn skip(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes..];
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.skip(next.len_utf8());
        Some(next)
    }

    fn put(&mut self, part: &str) {
        self.group.parts.push(part.to_string());
    }

    fn put_set(&mut self, set: Set) {
        self.group.parts.push(set.write());
    }

    fn put_char(&mut self, char: char) {
        let set = Set::range(char, char);
        self.put_set(self.fold(set, char, char));
    }

    /// The set, with the other case of its letters if that counts. `low` to `high` is where it comes
    /// from: two characters beyond ASCII are other cases of `k` and `s`.
    fn fold(&self, set: Set, low: char, high: char) -> Set {
        let has = |char| (low..=high).contains(&char);
        let of = |char: char, letter| match has(char) {
            true => Set::range(letter, letter),
            false => Set::NONE,
        };
        match self.folds {
            true => (set | of('\u{212a}', 'k') | of('\u{17f}', 's')).folded(),
            false => set,
        }
    }

    /// The last part is repeated. A `?` behind says which match is preferred.
    fn repeat(&mut self, operator: &str, follows_repeat: bool) -> Result<(), String> {
        if self.rest.starts_with('?') {
            self.skip(1);
        }
        if follows_repeat {
            return Err(format!("{operator} stands behind another repetition"));
        }
        let last = self.group.parts.last_mut();
        let last = last.ok_or_else(|| format!("there is nothing for {operator} to repeat"))?;
        *last = format!("(?:{last}{operator})");
        Ok(())
    }

    /// Takes a count in braces; none if that is not what stands there.
    fn count(&mut self) -> Result<Option<String>, String> {
        let Some((count, _)) = self.rest[1..].split_once('}') else {
            return Ok(None);
        };
        let (least, most) = match count.split_once(',') {
            Some((least, most)) => (least, Some(most)),
            None => (count, None),
        };
        let is_number = |text: &str| {
            let has_digits = !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
            has_digits && (text.len() == 1 || !text.starts_with('0'))
        };
        let most = most.filter(|most| !most.is_empty());
        if !is_number(least) || !most.is_none_or(is_number) {
            return Ok(None);
        }
        let number = |text: &str| {
            let number = text.parse().ok();
            number.filter(|number: &u32| *number <= REPEATS_MAX)
        };
        let is_sound = match most {
            Some(most) => number(least).zip(number(most)).is_some_and(|(l, m)| l <= m),
            None => number(least).is_some(),
        };
        let written = format!("{{{count}}}");
        if !is_sound {
            return Err(format!("{written} is no count up to {REPEATS_MAX}"));
        }
        self.skip(written.len());
        Ok(Some(written))
    }

    fn open(&mut self, folds: bool) {
        let group = std::mem::take(&mut self.group);
        self.outer.push((group, self.folds));
        self.folds = folds;
    }

    fn close(&mut self) -> Result<(), String> {
        let (outer, folds) = self
            .outer
            .pop()
            .ok_or("a parenthesis is closed that is not open")?;
        let group = std::mem::replace(&mut self.group, outer);
        self.folds = folds;
        self.group.parts.push(format!("(?:{})", group.finish()));
        Ok(())
    }

    /// `(?flags)`, `(?flags:`, `(?P<name>` or `(?<name>`.
    fn flags_or_name(&mut self) -> Result<(), String> {
        let named = ["(?P<", "(?<"];
        if let Some(rest) = named.iter().find_map(|it| self.rest.strip_prefix(it)) {
            let name = rest.split_once('>').map(|(name, _)| name);
            let is_sound = |name: &&str| {
                let fits = |it: u8| it == b'_' || it.is_ascii_alphanumeric();
                !name.is_empty() && name.bytes().all(fits)
            };
            let name = name.filter(is_sound).ok_or("a group's name is unsound")?;
            if !self.names.insert(name) {
                return Err(format!("two groups are called {name}"));
            }
            self.rest = &rest[name.len() + 1..];
            self.open(self.folds);
            return Ok(());
        }
        let unknown = || Err("what stands behind (? is unknown".to_string());
        self.skip(2);
        let (mut folds, mut is_set, mut has_flag) = (self.folds, true, false);
        loop {
            match self.next() {
                Some('i') => (folds, has_flag) = (is_set, true),
                // Where lines end, and which match is preferred.
                Some('m' | 's' | 'U') => has_flag = true,
                Some('-') if is_set => (is_set, has_flag) = (false, false),
                Some(':' | ')') if !is_set && !has_flag => return unknown(),
                Some(':') => {
                    self.open(folds);
                    return Ok(());
                }
                Some(')') => {
                    self.folds = folds;
                    return Ok(());
                }
                _ => return unknown(),
            }
        }
    }

    /// What begins with a backslash, outside of brackets.
    fn escape(&mut self) -> Result<(), String> {
        let after = &self.rest[1..];
        let plain = [('A', r"\A"), ('z', r"\z"), ('b', r"\b"), ('B', r"\B")];
        if let Some((_, part)) = plain.iter().find(|(name, _)| after.starts_with(*name)) {
            self.skip(2);
            self.put(part);
        } else if let Some(quoted) = after.strip_prefix('Q') {
            let (quoted, rest) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            quoted.chars().for_each(|char| self.put_char(char));
            self.rest = rest;
        } else if let Some(set) = self.escaped_set()? {
            self.put_set(set);
        } else {
            let char = self.escaped_char()?;
            self.put_char(char);
        }
        Ok(())
    }

    /// Takes `\d` and its like, or `\p{name}`; none if something else stands there.
    fn escaped_set(&mut self) -> Result<Option<Set>, String> {
        let Some(after) = self.rest.strip_prefix('\\') else {
            return Ok(None);
        };
        let Some(name) = after.chars().next() else {
            return Ok(None);
        };
        let set = match name.to_ascii_lowercase() {
            'd' => Set::of(|it| it.is_ascii_digit()),
            's' => Set::of(|it| matches!(it, '\t' | '\n' | '\x0c' | '\r' | ' ')),
            'w' => Set::word(),
            'p' => return self.unicode_set().map(Some),
            _ => return Ok(None),
        };
        self.skip(2);
        Ok(Some(match name.is_ascii_uppercase() {
            true => !set,
            false => set,
        }))
    }

    fn unicode_set(&mut self) -> Result<Set, String> {
        let mut is_in = self.rest.starts_with("\\p");
        self.skip(2);
        let unknown = || "what \\p names is unknown".to_string();
        let name = match self.rest.strip_prefix('{') {
            Some(rest) => {
                let (name, rest) = rest.split_once('}').ok_or_else(unknown)?;
                self.rest = rest;
                name
            }
            None => {
                let rest = self.rest;
                let name = self.next().ok_or_else(unknown)?;
                &rest[..name.len_utf8()]
            }
        };
        let positive = name.strip_prefix('^');
        is_in ^= positive.is_some();
        let set = unicode(positive.unwrap_or(name)).ok_or_else(unknown)?;
        let set = match self.folds {
            true => set.folded(),
            false => set,
        };
        Ok(match is_in {
            true => set,
            false => !set,
        })
    }

    /// Takes an escape that stands for one character.
    fn escaped_char(&mut self) -> Result<char, String> {
        self.skip(1);
        let invalid = |what: char| format!("\\{what} is no escape");
        let what = self.next().ok_or("it ends with a backslash")?;
        let octal = |text: &str| {
            let digits = text.bytes().take_while(|it| (b'0'..=b'7').contains(it));
            digits.count().min(2)
        };
        Ok(match what {
            '0'..='7' => {
                let digits = octal(self.rest);
                if what != '0' && digits == 0 {
                    return Err(invalid(what));
                }
                let value = self.rest[..digits].bytes();
                let value = value.fold(what as u32 - 48, |value, digit| {
                    value * 8 + u32::from(digit - b'0')
                });
                self.skip(digits);
                char::from_u32(value).ok_or_else(|| invalid(what))?
            }
            'x' => self.hexadecimal().ok_or_else(|| invalid(what))?,
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            letter if letter.is_ascii_alphanumeric() => return Err(invalid(what)),
            other => other,
        })
    }

    /// Takes what stands behind `\x`: two digits, or any number of them in braces.
    fn hexadecimal(&mut self) -> Option<char> {
        let digits = match self.rest.strip_prefix('{') {
            Some(rest) => {
                let (digits, rest) = rest.split_once('}')?;
                self.rest = rest;
                digits
            }
            None => {
                let digits = self.rest.get(..2)?;
                self.skip(2);
                digits
            }
        };
        if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_hexdigit()) {
            return None;
        }
        let value = match digits.trim_start_matches('0') {
            "" => 0,
            digits => u32::from_str_radix(digits, 16).ok()?,
        };
        match value {
            // Half of a pair, which no name holds.
            0xd800..=0xdfff => Some(char::REPLACEMENT_CHARACTER),
            value => char::from_u32(value),
        }
    }

    /// What stands in brackets.
    fn class(&mut self) -> Result<(), String> {
        self.skip(1);
        let is_in = !self.rest.starts_with('^');
        if !is_in {
            self.skip(1);
        }
        let mut set = Set::NONE;
        // A bracket that closes stands for itself where it is the first.
        let mut is_first = true;
        while is_first || !self.rest.starts_with(']') {
            is_first = false;
            if let Some(named) = self.named_set()? {
                set = set | named;
            } else if let Some(escaped) = self.escaped_set()? {
                set = set | escaped;
            } else {
                let low = self.class_char()?;
                let mut high = low;
                if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
                    self.skip(1);
                    high = self.class_char()?;
                }
                if high < low {
                    return Err(format!("{low}-{high} is no range"));
                }
                set = set | self.fold(Set::range(low, high), low, high);
            }
        }
        self.skip(1);
        self.put_set(match is_in {
            true => set,
            false => !set,
        });
        Ok(())
    }

    fn class_char(&mut self) -> Result<char, String> {
        match self.rest.starts_with('\\') {
            true => self.escaped_char(),
            false => self
                .next()
                .ok_or_else(|| "a bracket is not closed".to_string()),
        }
    }

    /// Takes `[:name:]`; none if that is not what stands there.
    fn named_set(&mut self) -> Result<Option<Set>, String> {
        if !self.rest.starts_with("[:") {
            return Ok(None);
        }
        // Both colons may be the same one: `[:]` names a class, which is none.
        let Some((name, rest)) = self.rest[1..].split_once(":]") else {
            return Ok(None);
        };
        let name = name.strip_prefix(':').unwrap_or(name);
        let positive = name.strip_prefix('^');
        let set = posix(positive.unwrap_or(name))
            .ok_or_else(|| format!("[:{name}:] is no class of characters"))?;
        self.rest = rest;
        let set = match self.folds {
            true => set.folded(),
            false => set,
        };
        Ok(Some(match positive {
            Some(_) => !set,
            None => set,
        }))
    }
}

impl Set {
    const NONE: Set = Set(0);
    const ALL: Set = Set(u128::MAX);

    fn of(is_in: impl Fn(char) -> bool) -> Set {
        let ascii = (0..128u8).filter(|it| is_in(char::from(*it)));
        Set(ascii.fold(0, |set, it| set | 1 << it))
    }

    /// The ASCII characters of a range.
    fn range(low: char, high: char) -> Set {
        Set::of(|it| (low..=high).contains(&it))
    }

    fn word() -> Set {
        Set::of(|it| it == '_' || it.is_ascii_alphanumeric())
    }

    fn has(self, char: char) -> bool {
        self.0 >> (char as u32) & 1 == 1
    }

    /// With the other case of its letters.
    fn folded(self) -> Set {
        Set::of(|it| self.has(it.to_ascii_lowercase()) || self.has(it.to_ascii_uppercase()))
    }

    /// As the `regex` crate reads it.
    fn write(self) -> String {
        if self == Set::NONE {
            // Only what is not ASCII, which no name holds.
            return r"[^\x00-\x7f]".to_string();
        }
        if self.0.is_power_of_two() {
            return format!(r"\x{:02x}", self.0.trailing_zeros());
        }
        let mut ranges = String::new();
        let mut next = 0;
        while next < 128 {
            let low = next;
            while next < 128 && self.has(char::from(next)) {
                next += 1;
            }
            if next > low {
                ranges += &format!(r"\x{low:02x}-\x{:02x}", next - 1);
            }
            next += 1;
        }
        format!("[{ranges}]")
    }
}

impl std::ops::BitOr for Set {
    type Output = Set;

    fn bitor(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }
}

impl std::ops::Not for Set {
    type Output = Set;

    fn not(self) -> Set {
        Set(!self.0)
    }
}

/// The classes of POSIX.
fn posix(name: &str) -> Option<Set> {
    Some(match name {
        "alnum" => Set::of(|it| it.is_ascii_alphanumeric()),
        "alpha" => Set::of(|it| it.is_ascii_alphabetic()),
        "ascii" => Set::ALL,
        "blank" => Set::of(|it| matches!(it, '\t' | ' ')),
        "cntrl" => Set::of(|it| it.is_ascii_control()),
        "digit" => Set::of(|it| it.is_ascii_digit()),
        "graph" => Set::of(|it| it.is_ascii_graphic()),
        "lower" => Set::of(|it| it.is_ascii_lowercase()),
        "print" => Set::of(|it| it.is_ascii_graphic() || it == ' '),
        "punct" => Set::of(|it| it.is_ascii_punctuation()),
        "space" => Set::of(|it| matches!(it, '\t'..='\r' | ' ')),
        "upper" => Set::of(|it| it.is_ascii_uppercase()),
        "word" => Set::word(),
        "xdigit" => Set::of(|it| it.is_ascii_hexdigit()),
        _ => return None,
    })
}

/// The ASCII characters of a category or script of Unicode, by the names that RE2/J has.
fn unicode(name: &str) -> Option<Set> {
    let category = |it: char| match it {
        'A'..='Z' => "Lu",
        'a'..='z' => "Ll",
        '0'..='9' => "Nd",
        '_' => "Pc",
        '-' => "Pd",
        '(' | '[' | '{' => "Ps",
        ')' | ']' | '}' => "Pe",
        '$' => "Sc",
        '^' | '`' => "Sk",
        '+' | '<' | '=' | '>' | '|' | '~' => "Sm",
        ' ' => "Zs",
        it if it.is_ascii_control() => "Cc",
        _ => "Po",
    };
    match name {
        "Any" => Some(Set::ALL),
        "Latin" => Some(Set::of(|it| it.is_ascii_alphabetic())),
        "Common" => Some(Set::of(|it| !it.is_ascii_alphabetic())),
        name if CATEGORIES.contains(&name) => Some(Set::of(|it| category(it).starts_with(name))),
        name if SCRIPTS.contains(&name) => Some(Set::NONE),
        _ => None,
    }
}

const CATEGORIES: [&str; 36] = [
    "C", "Cc", "Cf", "Co", "Cs", "L", "Ll", "Lm", "Lo", "Lt", "Lu", "M", "Mc", "Me", "Mn", "N",
    "Nd", "Nl", "No", "P", "Pc", "Pd", "Pe", "Pf", "Pi", "Po", "Ps", "S", "Sc", "Sk", "Sm", "So",
    "Z", "Zl", "Zp", "Zs",
];

/// Scripts without ASCII characters.
#[rustfmt::skip] // names in lines that are full
const SCRIPTS: &[&str] = &[
    "Arabic", "Armenian", "Avestan", "Balinese", "Bamum", "Batak", "Bengali", "Bopomofo", "Brahmi",
    "Braille", "Buginese", "Buhid", "Canadian_Aboriginal", "Carian", "Cham", "Cherokee", "Coptic",
    "Cuneiform", "Cypriot", "Cyrillic", "Deseret", "Devanagari", "Egyptian_Hieroglyphs", "Ethiopic",
    "Georgian", "Glagolitic", "Gothic", "Greek", "Gujarati", "Gurmukhi", "Han", "Hangul", "Hanunoo",
    "Hebrew", "Hiragana", "Imperial_Aramaic", "Inherited", "Inscriptional_Pahlavi",
    "Inscriptional_Parthian", "Javanese", "Kaithi", "Kannada", "Katakana", "Kayah_Li", "Kharoshthi",
    "Khmer", "Lao", "Lepcha", "Limbu", "Linear_B", "Lisu", "Lycian", "Lydian", "Malayalam",
    "Mandaic", "Meetei_Mayek", "Mongolian", "Myanmar", "New_Tai_Lue", "Nko", "Ogham", "Ol_Chiki",
    "Old_Italic", "Old_Persian", "Old_South_Arabian", "Old_Turkic", "Oriya", "Osmanya", "Phags_Pa",
    "Phoenician", "Rejang", "Runic", "Samaritan", "Saurashtra", "Shavian", "Sinhala", "Sundanese",
    "Syloti_Nagri", "Syriac", "Tagalog", "Tagbanwa", "Tai_Le", "Tai_Tham", "Tai_Viet", "Tamil",
    "Telugu", "Thaana", "Thai", "Tibetan", "Tifinagh", "Ugaritic", "Unknown", "Vai", "Yi",
];

#[cfg(test)]
mod tests {
    use super::*;
    use regex::bytes::RegexBuilder;

    /// Whether the expression matches each name as a whole; none if it is refused.
    fn matches(pattern: &str, names: &[&str]) -> Option<Vec<bool>> {
        let pattern = translate(pattern).ok()?;
        let whole = RegexBuilder::new(&format!(r"\A(?:{pattern})\z"))
            .unicode(false)
            .build()
            .unwrap_or_else(|error| panic!("{pattern} cannot be compiled: {error}"));
        let names = names.iter();
        Some(names.map(|name| whole.is_match(name.as_bytes())).collect())
    }

    /// As RE2/J 1.8 has it, which Kafka 4.4 uses.
    #[test]
    fn what_re2j_refuses_is_refused() {
        let refused = [
            // A repetition of a repetition, or of nothing.
            "a++ a** a*+ a{2}{3} a{2}* a*?? *a (*a) a|*b a{* (?i)*",
            // Counts.
            "a{1,1001} a{1001} a{2,1} a{999999999999}",
            // Flags, groups and looking around.
            "(?x)a (?x:a) (?i-) (?-) (?i (?=a) (?!a) (?P=a) (?P<a-b>c) (?<>a) (?P<a>b)(?P<a>c) (?#a)",
            // Escapes: references to groups, and what other dialects know.
            r"\u0061 \1 \8 \Z \C \E \h \G \N \K \x6 \x{} \x{110000} a\",
            // Classes.
            r"[a [ [] [z-a] [\b] [a-\d] [[:foo:]] [[:]] \p{greek} \p{Letter} \p{L \p \pX",
            // Parentheses.
            "( ) (a a) (a))",
        ];
        for pattern in refused.iter().flat_map(|line| line.split(' ')) {
            assert_eq!(matches(pattern, &[]), None, "{pattern}");
        }
    }

    #[test]
    fn what_re2j_takes_means_the_same() {
        let cases = [
            // Braces that hold no count are characters.
            ("a{", "a{", "a"),
            ("a{,2}", "a{,2}", "aa"),
            ("a{01}", "a{01}", "a"),
            ("a{2}", "aa", "a"),
            ("a{2,}?", "aaa", "a"),
            // Escapes.
            (r"\141\x62\x{63}", "abc", "abd"),
            (r"[\141-c]\.\_", "b._", "bx_"),
            (r"\Qa.*\Eb*", "a.*bb", "axb"),
            (r"\Qa\", r"a\", "a"),
            (r"\Aa\b-\Bb?\z", "a-", "a"),
            // Classes have no operations.
            (r"[\w&&[^b]]", "a]", "a"),
            ("[+--b]", ",", "a"),
            ("[]a]", "]", "b"),
            ("[a-]", "-", "b"),
            ("[[:^upper:]&&[:alpha:]]+", "aB&", " é"),
            (r"[\pL\d]\PL", "a1", "1a"),
            (r"\p{^Lu}\P{Common}\p{Latin}", "abc", "ab1"),
            // Flags last to the end of their group, and may stand before a repetition of what is before them.
            ("(a(?i)b|c)d", "Cd", "CD"),
            ("(?i:a)(?-i)b", "Ab", "aB"),
            ("a(?i)*", "aaa", "A"),
            ("(?)(?smU:.)", "a", ""),
            (r"(?i)\x{212a}[ſ]\p{Lu}", "kSa", "xsa"),
            // Groups.
            ("(?P<a>a)(?<b>b)|", "ab", "a"),
            ("^^a$$", "a", "b"),
            ("é|a", "a", "b"),
        ];
        for (pattern, name, other) in cases {
            let is = matches(pattern, &[name, other]);
            assert_eq!(is, Some(vec![true, false]), "{pattern}");
        }
    }
}
