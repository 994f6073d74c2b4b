//! Keeps secrets out of a bundle.
//!
//! A property's value is kept only if the property is known and is not a password. Free text has no such list, so it
//! loses the secrets that the given configuration holds, and whatever has the shape of one.

use crate::client::properties::{Properties, to_text};
use millstream::config::{Property, broker_property};
use millstream_auth::sasl::jaas;
use millstream_client::internal::History;
use serde_json::Value;

pub const REDACTED: &str = "[redacted]";

/// Parts of the names of secrets, in lower case. `user_` begins the accounts of a PLAIN login module.
const SECRET_NAMES: [&str; 13] = [
    "password",
    "passwd",
    "secret",
    "token",
    "jaas",
    "authorization",
    "credential",
    "keystore.key",
    "key.pem",
    "apikey",
    "api_key",
    "user.info",
    "user_",
];

/// Shorter secrets are not searched for: they would match ordinary words, and so give themselves away.
const SECRET_BYTES_MIN: usize = 6;
/// The shortest run of base64 that is taken for a key. Kafka's ids have 22 characters.
const KEY_BYTES_MIN: usize = 40;
/// The most that a name may continue after one of [`SECRET_NAMES`].
const NAME_SUFFIX_BYTES_MAX: usize = 100;
const PEM_BEGIN: &str = "-----BEGIN";

#[derive(Default)]
pub struct Redactor {
    /// Longest first, so that one that contains another is removed whole.
    secrets: Vec<String>,
}

impl Redactor {
    /// Remembers the secrets among the properties of a broker or a client.
    pub fn learn(&mut self, properties: &Properties) {
        for (name, value) in properties {
            let lower = name.to_ascii_lowercase();
            let is_secret = match known(name) {
                Some(property) => property.is_sensitive(),
                None => SECRET_NAMES.iter().any(|part| lower.contains(part)),
            };
            if is_secret {
                let module = jaas::parse_property(value).into_iter();
                let options = module.flat_map(|module| module.options);
                let options = options.filter(|(option, _)| option != "username");
                self.secrets.extend(options.map(|(_, value)| value));
                self.secrets.push(value.trim_matches(['"', ';']).to_owned());
            } else if value.is_empty() && known(name).is_none() {
                // A line of a value becomes a name if the line before it is not continued.
                self.secrets.push(name.clone());
            }
        }
        self.secrets.retain(|it| it.len() >= SECRET_BYTES_MIN);
        self.secrets.sort_by_key(|it| std::cmp::Reverse(it.len()));
    }

    /// The text of a part's file.
    pub fn render(&self, content: Content) -> String {
        match content {
            Content::Json(mut document) | Content::Partial(mut document, _) => {
                self.json(&mut document);
                format!("{document:#}\n")
            }
            Content::History(mut history) => {
                for stall in history.seconds.iter_mut().flat_map(|it| &mut it.stalls) {
                    let texts = [&mut stall.what, &mut stall.file, &mut stall.client_id];
                    for text in texts.into_iter().flatten() {
                        *text = self.text(text);
                    }
                }
                serde_json::to_string(&history).expect("it has no maps") + "\n"
            }
            Content::Text(text) => self.text(&text),
            Content::Properties(properties) => self.properties(&properties),
        }
    }

    fn properties(&self, properties: &Properties) -> String {
        let kept = properties.iter().filter_map(|(name, value)| {
            let value = match known(name)?.is_sensitive() {
                true => REDACTED.to_owned(),
                false => self.text(value),
            };
            Some((name.clone(), value))
        });
        let kept: Properties = kept.collect();
        let omitted = properties.len() - kept.len();
        format!(
            "# Unknown properties left out: {omitted}\n{}",
            to_text(&kept)
        )
    }

    fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::Object(members) => {
                // Applications commit any data that they like with their offsets.
                members.retain(|name, value| name != "metadata" || !value.is_string());
                members.values_mut().for_each(|member| self.json(member));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    pub fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.secrets {
            text = text.replace(secret, REDACTED);
        }
        let mut redacted = String::with_capacity(text.len());
        let mut is_in_pem = false;
        for with_end in text.split_inclusive('\n') {
            let line = with_end.trim_end_matches(['\r', '\n']);
            let is_pem_body = is_in_pem && !line.trim().contains(' ');
            is_in_pem = is_pem_body || line.contains(PEM_BEGIN);
            let secret = if is_pem_body {
                Some(0)
            } else {
                secret_start(line)
            };
            for word in line[..secret.unwrap_or(line.len())].split_inclusive(char::is_whitespace) {
                redacted += &without_keys(&without_url_credentials(word));
            }
            redacted.extend(secret.map(|_| REDACTED));
            redacted += &with_end[line.len()..];
        }
        redacted
    }
}

/// The broker property that a name sets, with or without the prefix of a listener and mechanism.
fn known(name: &str) -> Option<&'static Property> {
    let Some(rest) = name.strip_prefix("listener.name.") else {
        return broker_property(name);
    };
    let mut suffixes = rest.match_indices('.').take(2);
    suffixes.find_map(|(dot, _)| broker_property(&rest[dot + 1..]))
}

/// Where a PEM block or the value of a secret begins, as in `password=x` or `"token": "x"`. Its end cannot be told.
fn secret_start(line: &str) -> Option<usize> {
    let lower = line.to_ascii_lowercase();
    let value_after = |end: usize| {
        let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
        let rest = lower[end..].bytes().take(NAME_SUFFIX_BYTES_MAX);
        let suffix = rest.take_while(is_name).count();
        let rest = lower[end + suffix..].trim_start_matches(['"', '\'', '\\', ' ']);
        // A colon also follows error names such as TOPIC_AUTHORIZATION_FAILED.
        let is_assigned = rest.starts_with('=') || suffix == 0 && rest.starts_with(':');
        is_assigned.then(|| line.len() - rest.len() + 1)
    };
    let values = SECRET_NAMES.iter().filter_map(|name| {
        let mut found = lower.match_indices(name);
        found.find_map(|(start, _)| value_after(start + name.len()))
    });
    let start = values.chain(line.find(PEM_BEGIN)).min()?;
    // Within a URL, what precedes it may be the beginning of a password.
    let word = line[..start].rsplit(char::is_whitespace).next()?;
    Some(start - word.split_once("://").map_or(0, |(_, rest)| rest.len()))
}

/// Removes the user information and the query of a URL.
fn without_url_credentials(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else {
        return word.to_owned();
    };
    let (user, rest) = match rest.rsplit_once('@') {
        Some((_, host)) => (format!("{REDACTED}@"), host),
        None => (String::new(), rest),
    };
    match rest.split_once(['?', '#']) {
        Some((path, query)) => {
            let space = &query[query.trim_end().len()..];
            format!("{scheme}://{user}{path}?{REDACTED}{space}")
        }
        None => format!("{scheme}://{user}{rest}"),
    }
}

/// Removes a JWT, and long runs of base64.
fn without_keys(word: &str) -> String {
    if let Some(start) = word.find("eyJ")
        && word[start..].matches('.').count() >= 2
    {
        let space = &word[word.trim_end().len()..];
        return format!("{}{REDACTED}{space}", &word[..start]);
    }
    let is_other = |symbol: char| !symbol.is_ascii_alphanumeric() && !"+/".contains(symbol);
    let classes: [fn(&u8) -> bool; 3] = [
        u8::is_ascii_uppercase,
        u8::is_ascii_lowercase,
        u8::is_ascii_digit,
    ];
    let mut kept = String::with_capacity(word.len());
    for piece in word.split_inclusive(is_other) {
        let run = piece.trim_end_matches(is_other);
        let has = |class: &fn(&u8) -> bool| run.as_bytes().iter().any(class);
        let is_key = run.len() >= KEY_BYTES_MIN && classes.iter().all(has);
        kept.extend([if is_key { REDACTED } else { run }, &piece[run.len()..]]);
    }
    kept
}

/// One file of the archive, before it is redacted.
pub enum Content {
    Json(Value),
    /// What a command printed, and the warnings or the error that make it incomplete.
    Partial(Value, String),
    /// It is too large for a `Value`.
    History(History),
    Text(String),
    /// The contents of a server.properties.
    Properties(Properties),
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream::config::{Kind, PROPERTIES};

    #[test]
    fn text_loses_what_has_the_shape_of_a_secret() {
        for (text, expected) in [
            ("a ssl.key.password=x y\nnext", "a ssl.key.password=#\nnext"),
            ("é {\"Token\": \"x\"}", "é {\"Token\":#"),
            ("Authorization: Basic eDp5", "Authorization:#"),
            ("required user_bob = \"x\";", "required user_bob =#"),
            (
                "at https://a:b/c@d@host/p failed",
                "at https://#@host/p failed",
            ),
            (
                "at https://host/p?sig=x failed",
                "at https://host/p?# failed",
            ),
            ("at https://a:b-token=c@host", "at https://#"),
            ("got eyJhbGc.eyJzdW.c2ln twice", "got # twice"),
            (
                "k -----BEGIN KEY-----\nMIIE\nAA==\n-----END KEY-----\nnext\n",
                "k #\n#\n#\n-----END KEY-----\nnext\n",
            ),
            ("(MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSj+/AgEA)", "(#)"),
        ] {
            let expected = expected.replace('#', REDACTED);
            assert_eq!(Redactor::default().text(text), expected);
        }
    }

    #[test]
    fn history_loses_secrets_in_client_ids() {
        let history = r#"{"seconds":[{"stalls":[{"client_id":"app password=planted"}]}]}"#;
        let history = Content::History(serde_json::from_str(history).unwrap());
        let text = Redactor::default().render(history);
        assert!(text.contains(r#""app password=[redacted]""#), "{text}");
    }

    #[test]
    fn ordinary_text_is_unchanged() {
        for text in [
            "PLAINTEXT://127.0.0.1:9092,CONTROLLER://:9093 1@host:9093\r\n",
            "TOPIC_AUTHORIZATION_FAILED: wrong user name or password",
            "/var/lib/millstream/Orders-0/00000000000000000000.log id mFfdZM-BRgKDCgToOLFAPw",
        ] {
            assert_eq!(Redactor::default().text(text), text);
        }
    }

    #[test]
    fn every_text_property_named_like_a_secret_is_sensitive() {
        let endings = ["password", "secret", ".key", "jaas.config", "user.info"];
        let exposed = PROPERTIES.iter().filter(|property| {
            property.kind == Kind::String && endings.iter().any(|it| property.name.ends_with(it))
        });
        let exposed: Vec<&str> = exposed.map(|property| property.name).collect();
        assert_eq!(exposed, [""; 0]);
    }
}
