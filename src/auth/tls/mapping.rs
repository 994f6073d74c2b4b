//! `ssl.principal.mapping.rules`: a list of `RULE:pattern/replacement/[LU]` and `DEFAULT`, with Java's patterns and
//! replacements. The first rule whose pattern matches the whole distinguished name applies.

use crate::java_regex::{MissingGroup, Pattern, Replacement};

/// Maps distinguished names to user names.
#[derive(Clone, Debug)]
pub struct PrincipalMapper {
    rules: Vec<Rule>,
    /// Whether a name that no rule matches is kept.
    has_default: bool,
}

#[derive(Clone, Debug)]
struct Rule {
    pattern: Pattern,
    replacement: Replacement,
    change_case: fn(&str) -> String,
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
            if rule.pattern.matches(distinguished_name).ok()? {
                let replaced = rule.pattern.replace(
                    distinguished_name,
                    &rule.replacement,
                    usize::MAX,
                    usize::MAX,
                );
                return Some((rule.change_case)(&replaced.ok()?));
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
        let pattern = Pattern::lenient(pattern)?;
        let rule = Rule {
            replacement: Replacement::parse(replacement, &pattern, MissingGroup::Literal)
                .ok_or("invalid group reference")?,
            pattern,
            change_case,
        };
        Ok((rule, rest))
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
