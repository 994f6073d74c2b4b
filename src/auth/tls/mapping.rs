//! `ssl.principal.mapping.rules`: a list of `RULE:pattern/replacement/[LU]` and `DEFAULT`, with Java's patterns and
//! replacements. The first rule whose pattern matches the whole distinguished name applies.

use fancy_regex::Regex;

/// Maps distinguished names to user names.
#[derive(Clone, Debug)]
pub struct PrincipalMapper {
    rules: Vec<Rule>,
    /// Whether a name that no rule matches is kept.
    has_default: bool,
}

#[derive(Clone, Debug)]
struct Rule {
    anchored: Regex,
    pattern: Regex,
    replacement: Vec<Part>,
    change_case: fn(&str) -> String,
}

#[derive(Clone, Debug)]
enum Part {
    Literal(char),
    Group(usize),
}

impl PrincipalMapper {
    /// Parses the rules.
    ///
    /// # Errors
    /// A message that quotes the invalid rule.
    pub fn parse(text: &str) -> Result<PrincipalMapper, String> {
        let mut mapper = PrincipalMapper {
            rules: Vec::new(),
            has_default: false,
        };
        let mut rest = text;
        loop {
            let start =
                rest.trim_start_matches(|symbol: char| symbol == ',' || symbol.is_whitespace());
            if start.is_empty() {
                return Ok(mapper);
            }
            let invalid = |cause: &str| {
                format!("ssl.principal.mapping.rules: invalid rule at '{start}': {cause}")
            };
            if let Some(after) = start.strip_prefix("DEFAULT") {
                mapper.has_default = true;
                rest = after;
            } else {
                let (rule, after) = Rule::parse(start).map_err(|cause| invalid(&cause))?;
                if !mapper.has_default {
                    mapper.rules.push(rule);
                }
                rest = after;
            }
            if rest.trim_start().starts_with(|symbol| symbol != ',') {
                return Err(invalid("expected a comma after the rule"));
            }
        }
    }

    /// The user name, or `None` if no rule matches or a pattern exceeds its backtracking limit.
    pub fn map(&self, distinguished_name: &str) -> Option<String> {
        for rule in &self.rules {
            if rule.anchored.is_match(distinguished_name).ok()? {
                return Some((rule.change_case)(&rule.replace_all(distinguished_name)?));
            }
        }
        self.has_default.then(|| distinguished_name.to_owned())
    }
}

impl Rule {
    /// Parses the rule at the start of `text` and returns the text after it.
    fn parse(text: &str) -> Result<(Rule, &str), String> {
        const SYNTAX: &str = "expected DEFAULT or RULE:pattern/replacement/[LU]";
        let (pattern, rest) = text
            .strip_prefix("RULE:")
            .and_then(split_at_slash)
            .ok_or(SYNTAX)?;
        let (replacement, rest) = split_at_slash(rest).ok_or(SYNTAX)?;
        let (change_case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
            Some(("L", rest)) => (str::to_lowercase, rest),
            Some(("U", rest)) => (str::to_uppercase, rest),
            _ => (str::to_owned, rest),
        };
        let translated = translate(pattern);
        let compile = |pattern: &str| Regex::new(pattern).map_err(|error| error.to_string());
        let pattern = compile(&translated)?;
        let rule = Rule {
            anchored: compile(&format!(r"\A(?:{translated})\z"))?,
            replacement: parse_replacement(replacement, &pattern)
                .ok_or("invalid group reference")?,
            pattern,
            change_case,
        };
        Ok((rule, rest))
    }

    /// Java's `replaceAll`, which unlike Rust's also replaces an empty match right after another match.
    fn replace_all(&self, name: &str) -> Option<String> {
        let mut result = String::new();
        let (mut copied, mut from) = (0, 0);
        while from <= name.len()
            && let Some(groups) = self.pattern.captures_from_pos(name, from).ok()?
        {
            let found = groups.get(0)?;
            result.push_str(name.get(copied..found.start())?);
            for part in &self.replacement {
                match part {
                    Part::Literal(symbol) => result.push(*symbol),
                    Part::Group(index) => {
                        result.extend(groups.get(*index).map(|group| group.as_str()))
                    }
                }
            }
            (copied, from) = (found.end(), found.end());
            if found.start() == found.end() {
                from += name[from..].chars().next().map_or(1, char::len_utf8);
            }
        }
        Some(result + &name[copied..])
    }
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    text.split_once(|symbol| {
        let found = symbol == '/' && !escaped;
        escaped = symbol == '\\' && !escaped;
        found
    })
}

fn parse_replacement(mut text: &str, pattern: &Regex) -> Option<Vec<Part>> {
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
                // The longest number that names a group. Kafka keeps a reference to no group as text.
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
                    None if pattern.captures_len() > 1 => Part::Literal('$'),
                    None => return None,
                }
            }
            '$' => return None,
            literal => Part::Literal(literal),
        });
    }
    Some(parts)
}

/// Rewrites the escapes that mean something else in Java: its predefined classes are ASCII only, `\<` and `\>` are
/// literals, and `\Q...\E` quotes.
fn translate(mut pattern: &str) -> String {
    const POSIX: [&str; 12] = [
        "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
        "Upper", "XDigit",
    ];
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
            ('p' | 'P', Some((name, rest))) if POSIX.contains(&name) => {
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
