//! Java's JAAS configuration syntax: the value of `sasl.jaas.config`, and files with named sections.
//!
//! ```text
//! KafkaServer {
//!     org.apache.kafka.common.security.plain.PlainLoginModule required // a comment
//!         user_alice="secret";
//! };
//! ```
//!
//! Any token may be part of a password, so errors give a line number and never quote the input.

use std::collections::BTreeMap;
use std::fmt;

/// One entry: a login module's class and its options.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The fully qualified Java class.
    pub class: String,
    /// The options; the last of two with the same name wins.
    pub options: BTreeMap<String, String>,
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {:?}", self.class, self.options.keys())
    }
}

/// The position of a syntax error and what was expected there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    line: usize,
    expected: &'static str,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}: expected {}", self.line, self.expected)
    }
}

impl std::error::Error for SyntaxError {}

/// Parses the value of `sasl.jaas.config`.
///
/// # Errors
/// Unless the text is exactly one login module.
pub fn parse_property(text: &str) -> Result<LoginModule, SyntaxError> {
    let mut parser = Parser { text, rest: text };
    let module = parser.module()?;
    if !parser.at_end() {
        return Err(parser.error("nothing after the login module"));
    }
    Ok(module)
}

/// Parses a JAAS file into the login modules of each section.
///
/// # Errors
/// If the syntax is wrong or a section occurs twice.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, SyntaxError> {
    let rest = text.trim_start_matches('\u{feff}');
    let mut parser = Parser { text, rest };
    let mut sections = BTreeMap::new();
    while !parser.at_end() {
        let name = parser.word("a section name")?;
        if sections.contains_key(&name) {
            return Err(parser.error("each section only once"));
        }
        parser.require('{', "`{` after the section name")?;
        let mut modules = Vec::new();
        while !parser.accept('}') {
            modules.push(parser.module()?);
        }
        parser.require(';', "`;` after the section")?;
        sections.insert(name, modules);
    }
    Ok(sections)
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Parser<'_> {
    fn module(&mut self) -> Result<LoginModule, SyntaxError> {
        const FLAG: &str = "`required`, `requisite`, `sufficient` or `optional`";
        let class = self.word("the class of a login module")?;
        let flag = self.word(FLAG)?.to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err(self.error(FLAG));
        }
        let mut options = BTreeMap::new();
        while !self.accept(';') {
            let name = self.word("an option or `;`")?;
            self.require('=', "`=` after the option name")?;
            options.insert(name, self.word("an option value")?);
        }
        Ok(LoginModule { class, options })
    }

    /// Reads a bare word or a quoted string.
    fn word(&mut self, expected: &'static str) -> Result<String, SyntaxError> {
        for quote in ['"', '\''] {
            if self.accept(quote) {
                return self.quoted(quote);
            }
        }
        let rest = self.rest.trim_start_matches(|symbol: char| {
            symbol.is_ascii_alphanumeric() || "._-$*".contains(symbol) || !symbol.is_ascii()
        });
        let word = &self.rest[..self.rest.len() - rest.len()];
        if word.is_empty() {
            return Err(self.error(expected));
        }
        self.rest = rest;
        Ok(word.to_owned())
    }

    /// Reads up to the closing quote, with the escapes of Java's `StreamTokenizer`.
    fn quoted(&mut self, quote: char) -> Result<String, SyntaxError> {
        let mut value = String::new();
        let mut symbols = self.rest.char_indices().peekable();
        while let Some((at, symbol)) = symbols.next() {
            value.push(match symbol {
                _ if symbol == quote => {
                    self.rest = &self.rest[at + 1..];
                    return Ok(value);
                }
                '\n' | '\r' => break,
                '\\' => match symbols.next().map(|(_, escaped)| escaped) {
                    None => break,
                    Some('a') => '\x07',
                    Some('b') => '\x08',
                    Some('f') => '\x0c',
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('t') => '\t',
                    Some('v') => '\x0b',
                    Some(first @ '0'..='7') => {
                        let more =
                            std::iter::from_fn(|| symbols.next_if(|(_, next)| next.is_digit(8)));
                        let more = more.take(if first <= '3' { 2 } else { 1 });
                        char::from(more.fold(first as u8 - b'0', |code, (_, digit)| {
                            code * 8 + (digit as u8 - b'0')
                        }))
                    }
                    Some(other) => other,
                },
                other => other,
            });
        }
        Err(self.error("a closing quote"))
    }

    fn accept(&mut self, symbol: char) -> bool {
        self.skip_blanks_and_comments();
        let Some(rest) = self.rest.strip_prefix(symbol) else {
            return false;
        };
        self.rest = rest;
        true
    }

    fn require(&mut self, symbol: char, expected: &'static str) -> Result<(), SyntaxError> {
        if self.accept(symbol) {
            Ok(())
        } else {
            Err(self.error(expected))
        }
    }

    fn at_end(&mut self) -> bool {
        self.skip_blanks_and_comments();
        self.rest.is_empty()
    }

    fn skip_blanks_and_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|symbol| symbol <= ' ');
            let end = if let Some(comment) = self.rest.strip_prefix("/*") {
                comment.split_once("*/")
            } else if let Some(comment) = self.rest.strip_prefix("//") {
                comment.split_once(['\n', '\r'])
            } else {
                return;
            };
            self.rest = end.map_or("", |(_, rest)| rest);
        }
    }

    fn error(&self, expected: &'static str) -> SyntaxError {
        let consumed = &self.text[..self.text.len() - self.rest.len()];
        let line = 1 + consumed.matches('\n').count();
        SyntaxError { line, expected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_be_bare_quoted_or_escaped() {
        let text = r#"a.B REQUIRED bare=x-1 single='a"b' "user_a@b" = "//;\"\\\101\477\t" ;"#;
        let module = parse_property(text).unwrap();
        assert_eq!(module.class, "a.B");
        assert_eq!(module.options["bare"], "x-1");
        assert_eq!(module.options["single"], "a\"b");
        assert_eq!(module.options["user_a@b"], "//;\"\\A'7\t");
    }

    #[test]
    fn files_have_sections_comments_and_any_line_ending() {
        let text = "\u{feff}/* a\n licence */ internal.KafkaServer {\n A required // x=\"\n y=1;\n B optional;\n};\nClient{};";
        for ending in ["\n", "\r\n", "\r"] {
            let sections = parse_file(&text.replace('\n', ending)).unwrap();
            assert_eq!(
                format!("{sections:?}"),
                r#"{"Client": [], "internal.KafkaServer": [A ["y"], B []]}"#
            );
        }
    }

    #[test]
    fn errors_give_the_line_and_do_not_quote_the_input() {
        for (text, error) in [
            (
                "A required\np=\"hunter2\"",
                "line 2: expected an option or `;`",
            ),
            (
                "A required p=\"hunter2;",
                "line 1: expected a closing quote",
            ),
            (
                "A required p=hun ter2;",
                "line 1: expected `=` after the option name",
            ),
            (
                "A required; B required;",
                "line 1: expected nothing after the login module",
            ),
        ] {
            assert_eq!(parse_property(text).unwrap_err().to_string(), error);
        }
        assert!(parse_property("A password=x;").is_err());
        assert!(parse_file("S {}; S {};").is_err());
    }
}
