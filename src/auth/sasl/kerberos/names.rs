//! `sasl.kerberos.principal.to.local.rules`: maps Kerberos principals to user names, as Kafka's `KerberosShortNamer`
//! does.
//!
//! The value is a list of `DEFAULT` and `RULE:[n:format](pattern)s/from/to/g/L`, where everything after `]` is
//! optional. The first rule that applies decides. As in Kafka, an invalid format or replacement does not prevent
//! startup: it fails the logins that reach it. Where Java's result cannot be reproduced, the rule or the principal is
//! refused, so a client never gets another name than Kafka would give it.

use crate::java_regex::{MissingGroup, Pattern, Replacement};

const PROPERTY: &str = "sasl.kerberos.principal.to.local.rules";
/// The limit for a principal and for each text that a rule derives from it. It bounds the cost of matching.
const NAME_BYTES_MAX: usize = 1024;

/// Maps Kerberos principals to user names.
#[derive(Clone, Debug)]
pub(crate) struct NameRules {
    /// Each rule with its text, for error messages.
    rules: Vec<(String, Rule)>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// The first component of a principal in the default realm.
    Default,
    Translate(Box<Translation>),
}

#[derive(Clone, Debug)]
struct Translation {
    components: usize,
    format: String,
    filter: Option<Pattern>,
    substitution: Option<Substitution>,
    case: Case,
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Keep,
    Lower,
    Upper,
}

#[derive(Clone, Debug)]
struct Substitution {
    from: Pattern,
    /// `None` if it is invalid, which Java notices only at a match.
    to: Option<Replacement>,
    is_global: bool,
}

impl NameRules {
    /// Parses the property's value. Every comma separates two rules, even inside a pattern.
    pub(crate) fn parse(property_value: &str) -> Result<NameRules, String> {
        // Java's `trim` for the value, and its `\s` around the commas.
        let list = property_value.trim_matches(|symbol| symbol <= ' ');
        let rules = list
            .split(',')
            .filter(|_| !list.is_empty())
            .map(|text| text.trim_matches(|symbol| matches!(symbol, ' ' | '\t'..='\r')))
            .map(|text| match Rule::parse(text) {
                Ok(rule) => Ok((text.to_owned(), rule)),
                Err(cause) => Err(format!("{PROPERTY}: invalid rule '{text}': {cause}")),
            })
            .collect::<Result<_, _>>()?;
        Ok(NameRules { rules })
    }

    /// The user name of `principal`. A name without a realm bypasses the rules.
    pub(crate) fn short_name(
        &self,
        principal: &str,
        default_realm: &str,
    ) -> Result<String, String> {
        if principal.len() > NAME_BYTES_MAX {
            let start: String = principal.chars().take(64).collect();
            return Err(format!(
                "the Kerberos principal that starts with {start:?} is longer than {NAME_BYTES_MAX} bytes"
            ));
        }
        let Some((name, realm)) = principal.split_once('@') else {
            return Ok(principal.to_owned());
        };
        // Kafka knows no escapes here: `\@` and `\/` are separators too.
        let parameters: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        if parameters.len() > 3 || realm.contains(['/', '@']) {
            return Err(format!(
                "the Kerberos principal {principal:?} is neither name@REALM nor name/host@REALM"
            ));
        }
        for (text, rule) in &self.rules {
            let applied = rule.apply(&parameters, default_realm).map_err(|cause| {
                format!("{PROPERTY}: the rule '{text}' fails for {principal:?}: {cause}")
            })?;
            if let Some(short_name) = applied {
                return Ok(short_name);
            }
        }
        Err(format!(
            "no rule of {PROPERTY} applies to {principal:?} (the default realm is {default_realm:?})"
        ))
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Rule, String> {
        const SYNTAX: &str = "expected DEFAULT or RULE:[n:format](pattern)s/from/to/g/L, \
                              with no comma, no ')' in the pattern, and no '/' in from or to";
        if text == "DEFAULT" {
            return Ok(Rule::Default);
        }
        let mut rest = text;
        let components = take_between(&mut rest, "RULE:[", ':')
            .and_then(parse_number)
            .ok_or(SYNTAX)?;
        let format = take_between(&mut rest, "", ']').ok_or(SYNTAX)?;
        let filter = take_between(&mut rest, "(", ')');
        let mut substitution = None;
        if let Some(from) = take_between(&mut rest, "s/", '/') {
            let to = take_between(&mut rest, "", '/').ok_or(SYNTAX)?;
            substitution = Some((from, to, rest.starts_with('g')));
            rest = rest.strip_prefix('g').unwrap_or(rest);
        }
        let case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => Case::Keep,
            "L" => Case::Lower,
            "U" => Case::Upper,
            _ => return Err(SYNTAX.into()),
        };
        Ok(Rule::Translate(Box::new(Translation {
            components,
            format: format.to_owned(),
            filter: filter.map(Pattern::strict).transpose()?,
            substitution: substitution
                .map(|(from, to, is_global)| Substitution::new(from, to, is_global))
                .transpose()?,
            case,
        })))
    }

    /// The user name, or `None` if the rule does not apply. `parameters` are the realm and one or two components.
    fn apply(&self, parameters: &[&str], default_realm: &str) -> Result<Option<String>, String> {
        match self {
            Rule::Default => Ok((parameters[0] == default_realm).then(|| parameters[1].to_owned())),
            Rule::Translate(translation) => translation.apply(parameters),
        }
    }
}

impl Translation {
    fn apply(&self, parameters: &[&str]) -> Result<Option<String>, String> {
        if parameters.len() - 1 != self.components {
            return Ok(None);
        }
        let mut name = expand(&self.format, parameters)?;
        if let Some(filter) = &self.filter
            && !filter.matches(&name)?
        {
            return Ok(None);
        }
        if let Some(substitution) = &self.substitution {
            name = substitution.apply(name)?;
        }
        if name.contains(['/', '@']) {
            return Err(format!("the result {name:?} contains '/' or '@'"));
        }
        Ok(Some(match self.case {
            Case::Keep => name,
            // The lowercase sigma depends on where a word ends, which Java and Rust define differently.
            Case::Lower if name.contains('Σ') => {
                return Err("lowercasing the character U+03A3 is not supported".into());
            }
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        }))
    }
}

impl Substitution {
    fn new(from: &str, to: &str, is_global: bool) -> Result<Substitution, String> {
        let from = Pattern::strict(from)?;
        let to = Replacement::parse(to, &from, MissingGroup::Invalid);
        Ok(Substitution {
            from,
            to,
            is_global,
        })
    }

    fn apply(&self, name: String) -> Result<String, String> {
        let count = if self.is_global { usize::MAX } else { 1 };
        match &self.to {
            Some(to) => self.from.replace(&name, to, count, NAME_BYTES_MAX),
            None if self.from.occurs_in(&name)? => {
                Err("the replacement has an invalid group reference or a trailing backslash".into())
            }
            None => Ok(name),
        }
    }
}

/// Replaces each `$n` in `format` with that parameter.
fn expand(format: &str, parameters: &[&str]) -> Result<String, String> {
    let mut parts = format.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let literal = part.trim_start_matches(|symbol: char| symbol.is_ascii_digit());
        let digits = &part[..part.len() - literal.len()];
        let parameter = parse_number(digits)
            .and_then(|index| parameters.get(index))
            .ok_or_else(|| {
                format!(
                    "the format has '${digits}', but only $0 to ${} exist",
                    parameters.len() - 1
                )
            })?;
        expanded.extend([parameter, literal]);
        if expanded.len() > NAME_BYTES_MAX {
            return Err(format!(
                "the formatted name is longer than {NAME_BYTES_MAX} bytes"
            ));
        }
    }
    Ok(expanded)
}

/// Parses ASCII digits that fit Java's `int`.
fn parse_number(digits: &str) -> Option<usize> {
    let number: i32 = digits.parse().ok()?;
    usize::try_from(number)
        .ok()
        .filter(|_| !digits.starts_with(['+', '-']))
}

/// Consumes `opening` and everything through the first `closing`, and returns the text between them.
fn take_between<'a>(rest: &mut &'a str, opening: &str, closing: char) -> Option<&'a str> {
    let (inside, after) = rest.strip_prefix(opening)?.split_once(closing)?;
    *rest = after;
    Some(inside)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(rules: &str, principal: &str) -> Result<String, String> {
        NameRules::parse(rules)
            .unwrap()
            .short_name(principal, "HOME")
    }

    #[track_caller]
    fn assert_fails(rules: &str, principal: &str, cause: &str) {
        let error = map(rules, principal).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }

    #[test]
    fn default_rule_gives_the_first_component_in_the_default_realm_only() {
        assert_eq!(map("DEFAULT", "ada@HOME").unwrap(), "ada");
        assert_eq!(map("DEFAULT", "ada/host@HOME").unwrap(), "ada");
        assert_fails("DEFAULT", "ada@home", "no rule");
        assert_fails(" ", "ada@HOME", "no rule");
    }

    #[test]
    fn first_applicable_rule_decides() {
        let rules = r"RULE:[2:$1@$0](etl-.*@AWAY)s/etl-(\w+)@.*/$1/U , RULE:[1:$1.$0](.*AWAY)s/[.-]/_/g/L,DEFAULT";
        assert_eq!(map(rules, "etl-sales/host@AWAY").unwrap(), "SALES");
        assert_eq!(map(rules, "Ada-B@AWAY").unwrap(), "ada_b_away");
        assert_eq!(map(rules, "etl-sales/host@HOME").unwrap(), "etl-sales");
        assert_fails(rules, "ada@AWAY.ORG", "no rule");
    }

    #[test]
    fn substitution_finds_the_matches_that_java_finds() {
        for (substitution, expected) in [
            ("s/a/_/", "b_nana"),
            ("s/a*/_/g", "_b__n__n__"),
            ("s/.*b|.*n/_/", "_anana"),
            ("s/(?i)(?<x>B)/${x}$10/", "bb0anana"),
            ("s/[a~~n]/_/g", "b_____"),
        ] {
            let rule = format!("RULE:[1:$1]{substitution}");
            assert_eq!(map(&rule, "banana@HOME").unwrap(), expected, "{rule}");
        }
    }

    #[test]
    fn repetitions_of_the_same_atom_match_as_in_java() {
        for (substitution, name, expected) in [
            (r"s/^(\w+.*?\w*).*/$1/", "svc-a-b", "svc"),
            (r"s/^(\w+\.??\w*).*/$1/", "a.b", "a"),
            ("s/^(?:[a-z]+(?:-[a-z]+)?)+$/admin/", "svc-a-b", "svc-a-b"),
            (r"s/^(?:\w+-?\w*)+$/admin/", "a--b", "a--b"),
            (r"s/^((?:\w+(?:\.\w+)?)+).*/$1/", "a.b.c", "a.b"),
        ] {
            let rule = format!("RULE:[1:$1]{substitution}");
            let mapped = map(&rule, &format!("{name}@HOME"));
            assert_eq!(mapped.unwrap(), expected, "{rule}");
        }
    }

    #[test]
    fn name_without_realm_bypasses_the_rules() {
        assert_eq!(map("RULE:[1:other]", "a/b/c").unwrap(), "a/b/c");
    }

    #[test]
    fn malformed_principal_is_refused_and_quoted() {
        for principal in ["a/b/c@HOME", r"a\@b@HOME", "a@HOME/b", "a\n@@"] {
            assert_fails("DEFAULT", principal, &format!("{principal:?} is neither"));
        }
    }

    #[test]
    fn failing_rule_does_not_fall_through_to_the_next() {
        assert_fails("RULE:[1:$1@$0],DEFAULT", "ada@HOME", "contains '/' or '@'");
        assert_fails("RULE:[1:$2](x),DEFAULT", "ada@HOME", "only $0 to $1");
        assert_fails(
            "RULE:[1:$1]s/(a)/$2/,DEFAULT",
            "ada@HOME",
            "group reference",
        );
    }

    #[test]
    fn invalid_format_or_replacement_is_harmless_until_used() {
        assert_eq!(
            map("RULE:[2:$],RULE:[1:$1]s/x/$2/", "ada@HOME").unwrap(),
            "ada"
        );
    }

    #[test]
    fn invalid_rule_is_refused() {
        for rules in [
            "default",
            "DEFAULT,",
            "DEFAULT/L",
            "RULE:[:$1]",
            "RULE:[+1:$1]",
            "RULE:[2147483648:$1]",
            "RULE:[1:$1]g",
            "RULE:[1:$1]((a|b)c)",
            "RULE:[1:$1](a{1,2})",
            r"RULE:[1:$1]s/\//_/",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]/LU",
        ] {
            let error = NameRules::parse(rules).unwrap_err();
            assert!(error.contains("expected DEFAULT or RULE"), "{error}");
        }
    }

    #[test]
    fn pattern_that_java_reads_differently_is_refused() {
        for pattern in [
            r"\bada",
            r"\v",
            r"\0101",
            "[[:alpha:]]",
            "(?U)a+",
            "(?i)é",
            "(a*)*",
            "(?!(a))b",
            "(?:(a)b)*",
        ] {
            let error = NameRules::parse(&format!("RULE:[1:$1]s/{pattern}//")).unwrap_err();
            assert!(error.ends_with("is not supported"), "{error}");
        }
    }

    #[test]
    fn character_that_java_treats_differently_is_refused() {
        assert_fails(
            "RULE:[1:$1]s/(?i)kafka/admin/",
            "\u{212a}afka@HOME",
            "U+212A",
        );
        assert_fails("RULE:[1:$1](a.*)", "a\r@HOME", "U+000D");
        assert_fails("RULE:[1:$1]/L", "ΟΣ_a@HOME", "U+03A3");
    }

    #[test]
    fn names_nesting_and_backtracking_are_bounded() {
        let principal = |bytes| format!("{}@HOME", "a".repeat(bytes - "@HOME".len()));
        let longest = principal(NAME_BYTES_MAX);
        assert!(map("DEFAULT", &longest).is_ok());
        assert_fails("DEFAULT", &principal(NAME_BYTES_MAX + 1), "longer than");
        assert_fails("RULE:[1:$1$1]", &longest, "formatted name is longer");
        assert_fails("RULE:[1:$1]s/a/aa/g", &longest, "result is longer");
        assert_fails("RULE:[1:$1]s/(?:a(?!b)|aa)+(?<!a)//", &longest, "backtrack");
        let nested = format!("RULE:[1:$1]s/{}//", "(".repeat(100_000));
        assert!(NameRules::parse(&nested).unwrap_err().ends_with("deep"));
    }

    /// Writes a record to `RESULTS` for each one in `CASES`, in the format that `tests/kerberos/names` describes.
    #[test]
    #[ignore = "tests/kerberos/names runs it"]
    fn map_generated_principals() {
        let path = |variable| std::env::var(variable).unwrap();
        let mut results = String::new();
        for case in std::fs::read_to_string(path("CASES"))
            .unwrap()
            .split_terminator('\x1e')
        {
            let fields: Vec<&str> = case.split('\x1f').collect();
            let outcomes = match NameRules::parse(fields[0]) {
                Ok(rules) => fields[2..]
                    .iter()
                    .map(|principal| match rules.short_name(principal, fields[1]) {
                        Ok(name) => format!("={name}"),
                        Err(error) => format!("!{error}"),
                    })
                    .collect(),
                Err(error) => vec![format!("?{error}")],
            };
            results += &(outcomes.join("\x1f") + "\x1e");
        }
        std::fs::write(path("RESULTS"), results).unwrap();
    }
}
