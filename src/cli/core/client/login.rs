//! The flags for SASL and TLS. They become client properties, which replace those of a file.

use super::properties::Properties;
use clap::Args;
use millstream_auth::SecurityProtocol;
use millstream_auth::internal::kerberos;
use millstream_auth::sasl::jaas;
use std::fs::File;
use std::io::IsTerminal;

const HEADING: &str = "Login";
const PASSWORD_VARIABLE: &str = "MILLSTREAM_PASSWORD";

pub const PROTOCOL: &str = "security.protocol";
pub(super) const JAAS: &str = "sasl.jaas.config";
pub(super) const USERNAME: &str = "sasl.username";
pub(super) const PASSWORD: &str = "sasl.password";
const MECHANISM: &str = "sasl.mechanism";

/// The mechanisms with a user and a password. The first is the default.
const MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];
const FLAG_MECHANISMS: [&str; 4] = [MECHANISMS[0], MECHANISMS[1], MECHANISMS[2], kerberos::NAME];

// The fields are not named like the flags: clap would mix them up with subcommands' arguments of the same name.
#[derive(Args, Default)]
pub struct LoginFlags {
    /// Log in with SASL as this user. The password comes from --password, MILLSTREAM_PASSWORD or a prompt.
    #[arg(long = "user", value_name = "NAME", value_parser = not_empty, help_heading = HEADING, global = true)]
    sasl_user: Option<String>,

    /// The password to log in with. Other users of this machine can see it, so prefer MILLSTREAM_PASSWORD or the prompt.
    #[arg(long = "password", value_name = "PASSWORD", value_parser = not_empty, allow_hyphen_values = true, help_heading = HEADING, global = true)]
    sasl_password: Option<String>,

    /// The SASL mechanism [default: that of the file or profile, or SCRAM-SHA-512]. GSSAPI uses the ticket from kinit.
    #[arg(long, value_name = "MECHANISM", value_parser = FLAG_MECHANISMS, ignore_case = true, help_heading = HEADING, global = true)]
    sasl_mechanism: Option<String>,

    /// Connect with TLS. The other --tls flags imply it.
    #[arg(long, alias = "tls-enabled", help_heading = HEADING, global = true)]
    tls: bool,

    /// The certificates to trust, in PEM [default: the system's].
    #[arg(long, alias = "tls-truststore", value_name = "FILE", value_parser = readable, help_heading = HEADING, global = true)]
    tls_ca: Option<String>,

    /// The client's certificate in PEM; without --tls-key, the file also has the key.
    #[arg(long, value_name = "FILE", value_parser = readable, help_heading = HEADING, global = true)]
    tls_cert: Option<String>,

    /// The key of --tls-cert, in PEM.
    #[arg(long, value_name = "FILE", value_parser = readable, help_heading = HEADING, global = true)]
    tls_key: Option<String>,
}

impl LoginFlags {
    pub(super) fn is_empty(&self) -> bool {
        !self.asks_for_sasl() && !self.asks_for_tls()
    }

    fn asks_for_sasl(&self) -> bool {
        self.sasl_user.is_some() || self.sasl_password.is_some() || self.sasl_mechanism.is_some()
    }

    fn asks_for_tls(&self) -> bool {
        self.tls || self.tls_ca.is_some() || self.tls_cert.is_some() || self.tls_key.is_some()
    }

    /// Replaces the properties that the flags stand for. Flags add TLS or SASL, but never turn either off.
    pub fn apply(&self, properties: &mut Properties) -> Result<(), String> {
        if self.is_empty() {
            return Ok(());
        }
        let protocol = match properties.get(PROTOCOL) {
            Some(name) => SecurityProtocol::parse(name)
                .ok_or_else(|| format!("{PROTOCOL}: '{name}' is not a protocol"))?,
            None => SecurityProtocol::Plaintext,
        };
        let uses_sasl = protocol.uses_sasl() || self.asks_for_sasl();
        let protocol = match (uses_sasl, protocol.uses_tls() || self.asks_for_tls()) {
            (true, true) => "SASL_SSL",
            (true, false) => "SASL_PLAINTEXT",
            (false, _) => "SSL",
        };
        set(properties, PROTOCOL, protocol);
        if self.asks_for_sasl() {
            self.apply_sasl(properties)?;
        }
        self.apply_tls(properties)
    }

    fn apply_sasl(&self, properties: &mut Properties) -> Result<(), String> {
        let mechanism = match &self.sasl_mechanism {
            Some(name) => name.to_ascii_uppercase(),
            None => password_mechanism(properties)
                .unwrap_or(MECHANISMS[0])
                .to_owned(),
        };
        properties.remove("sasl.mechanisms");
        set(properties, MECHANISM, &mechanism);
        if mechanism == kerberos::NAME {
            return self.apply_kerberos(properties);
        }
        let known = user(properties);
        let Some(user) = self.sasl_user.as_ref().or(known.as_ref()) else {
            return Err("--password and --sasl-mechanism need --user".into());
        };
        // A stored password belongs to the stored user.
        if self.sasl_password.is_some() || known.as_ref() != Some(user) {
            remove(properties, &[JAAS, USERNAME, PASSWORD]);
            match &self.sasl_password {
                Some(password) => set(properties, JAAS, &login_module(&mechanism, user, password)),
                None => set(properties, USERNAME, user),
            }
        }
        Ok(())
    }

    /// Keeps a login module for Kerberos, and removes any password.
    fn apply_kerberos(&self, properties: &mut Properties) -> Result<(), String> {
        if self.sasl_user.is_some() || self.sasl_password.is_some() {
            return Err("GSSAPI takes no --user or --password: run kinit".into());
        }
        if user(properties).is_some() {
            remove(properties, &[JAAS, USERNAME, PASSWORD]);
        }
        Ok(())
    }

    fn apply_tls(&self, properties: &mut Properties) -> Result<(), String> {
        if let Some(path) = &self.tls_ca {
            remove(properties, &["ssl.truststore.", "ssl.ca."]);
            set(properties, "ssl.truststore.type", "PEM");
            set(properties, "ssl.truststore.location", path);
        }
        let Some(certificate) = &self.tls_cert else {
            return match self.tls_key {
                Some(_) => Err("--tls-key needs --tls-cert".into()),
                None => Ok(()),
            };
        };
        remove(properties, &["ssl.keystore.", "ssl.certificate."]);
        remove(properties, &["ssl.key.location", "ssl.key.pem"]);
        match &self.tls_key {
            // Only librdkafka has names for two files.
            Some(key) => {
                set(properties, "ssl.certificate.location", certificate);
                set(properties, "ssl.key.location", key);
            }
            None => {
                set(properties, "ssl.keystore.type", "PEM");
                set(properties, "ssl.keystore.location", certificate);
            }
        }
        Ok(())
    }
}

/// The user that these properties log in as, if they name one.
pub fn user(properties: &Properties) -> Option<String> {
    let module = properties.get(JAAS);
    let module = module.and_then(|text| jaas::parse_property(text).ok());
    let from_module = module.and_then(|mut module| module.options.remove("username"));
    from_module.or_else(|| properties.get(USERNAME).cloned())
}

/// The `sasl.jaas.config` for properties that only have `sasl.username`, with the password from them, the environment
/// or a prompt. Unlike `sasl.username`, it takes precedence over a JAAS file in `KAFKA_OPTS`.
pub(super) fn missing_login_module(properties: &Properties) -> Result<Option<String>, String> {
    let protocol = properties.get(PROTOCOL);
    let protocol = protocol.and_then(|name| SecurityProtocol::parse(name));
    let is_missing =
        protocol.is_some_and(SecurityProtocol::uses_sasl) && !properties.contains_key(JAAS);
    let user = properties.get(USERNAME).filter(|_| is_missing);
    let (Some(user), Some(mechanism)) = (user, password_mechanism(properties)) else {
        return Ok(None);
    };
    let password = match properties.get(PASSWORD) {
        Some(password) => password.clone(),
        None => ask_password(user)?,
    };
    Ok(Some(login_module(mechanism, user, &password)))
}

/// Adds the password to properties that lack it.
pub fn add_password(properties: &mut Properties) -> Result<(), String> {
    if let Some(module) = missing_login_module(properties)? {
        remove(properties, &[USERNAME, PASSWORD]);
        set(properties, JAAS, &module);
    }
    Ok(())
}

fn ask_password(user: &str) -> Result<String, String> {
    match std::env::var(PASSWORD_VARIABLE) {
        Ok(password) if !password.is_empty() => Ok(password),
        // The prompt reads from the terminal, so standard input stays free for records.
        _ if std::io::stderr().is_terminal() => {
            rpassword::prompt_password(format!("Password for {}: ", user.escape_debug()))
                .map_err(|error| format!("failed to read the password: {error}"))
        }
        _ => Err(format!(
            "user '{user}' needs a password; set {PASSWORD_VARIABLE}, or run the command in a terminal"
        )),
    }
}

fn password_mechanism(properties: &Properties) -> Option<&'static str> {
    let name = properties.get(MECHANISM);
    let name = name.or_else(|| properties.get("sasl.mechanisms"))?;
    let mut known = MECHANISMS.into_iter();
    known.find(|known| known.eq_ignore_ascii_case(name))
}

fn login_module(mechanism: &str, user: &str, password: &str) -> String {
    let class = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        _ => "scram.ScramLoginModule",
    };
    let (user, password) = (quoted(user), quoted(password));
    format!(
        "org.apache.kafka.common.security.{class} required username={user} password={password};"
    )
}

/// A JAAS string. Braces are escaped so that `${a:b}` is not taken for a config provider's reference.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for symbol in text.chars() {
        match symbol {
            '"' | '\\' | '{' => quoted.extend(['\\', symbol]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            _ => quoted.push(symbol),
        }
    }
    quoted + "\""
}

fn set(properties: &mut Properties, name: &str, value: &str) {
    properties.insert(name.to_owned(), value.to_owned());
}

fn remove(properties: &mut Properties, prefixes: &[&str]) {
    properties.retain(|name, _| !prefixes.iter().any(|prefix| name.starts_with(prefix)));
}

fn not_empty(text: &str) -> Result<String, String> {
    match text.is_empty() {
        true => Err("it is empty".into()),
        false => Ok(text.to_owned()),
    }
}

/// The absolute path, which a profile can use from any directory.
fn readable(path: &str) -> Result<String, String> {
    let absolute = File::open(path).and_then(|_| std::path::absolute(path));
    let absolute = absolute.map_err(|error| error.to_string())?;
    Ok(absolute.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::properties::{CommandConfig, to_text};

    fn applied(flags: &LoginFlags, file: &str) -> Result<Properties, String> {
        let mut properties = CommandConfig::parse("f", file.as_bytes())?
            .properties()
            .clone();
        flags.apply(&mut properties).map(|()| properties)
    }

    fn login(user: Option<&str>, password: Option<&str>) -> LoginFlags {
        LoginFlags {
            sasl_user: user.map(String::from),
            sasl_password: password.map(String::from),
            ..LoginFlags::default()
        }
    }

    #[test]
    fn any_password_survives_a_properties_file() {
        let password = " \"a\\b\" ${env:HOME} é😀\n#= ";
        let properties = applied(&login(Some("a b"), Some(password)), "").unwrap();
        let read = CommandConfig::parse("f", to_text(&properties).as_bytes()).unwrap();
        assert_eq!(*read.properties(), properties);
        let module = jaas::parse_property(&properties[JAAS]).unwrap();
        assert_eq!(module.options["password"], password);
        assert_eq!(user(&properties).unwrap(), "a b");
    }

    #[test]
    fn stored_password_is_only_used_for_the_stored_user() {
        let file = "security.protocol=SASL_SSL\nsasl.mechanisms=PLAIN\nsasl.username=a\nsasl.password=of-a";
        let same = applied(&login(Some("a"), None), file).unwrap();
        assert_eq!(same[PASSWORD], "of-a");
        let other = applied(&login(Some("b"), None), file).unwrap();
        assert_eq!(
            to_text(&other),
            "sasl.mechanism=PLAIN\nsasl.username=b\nsecurity.protocol=SASL_SSL\n"
        );
        let changed = applied(&login(None, Some("new")), file).unwrap();
        assert!(changed[JAAS].ends_with("username=\"a\" password=\"new\";"));
        assert!(applied(&login(None, Some("new")), "").is_err());
    }

    #[test]
    fn flags_never_turn_tls_off() {
        let flags = login(Some("a"), None);
        let protocol = |file| applied(&flags, file).map(|it| it[PROTOCOL].clone());
        assert_eq!(protocol("").unwrap(), "SASL_PLAINTEXT");
        assert_eq!(protocol("security.protocol=ssl").unwrap(), "SASL_SSL");
        assert!(protocol("security.protocol=SASL-SSL").is_err());
    }
}
