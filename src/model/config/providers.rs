//! `${env:NAME}`, `${file:/path:key}` and `${directory:/path:file}` in values (KIP-297, KIP-421, KIP-632).
//!
//! As in Kafka, `config.providers` names them and `config.providers.NAME.class` says what each is. A
//! reference that cannot be filled in keeps the broker from starting where the value matters: taken as
//! it stands it would become a directory's name.

use super::java_properties;
use super::property::list_elements;
use crate::text;
use regex::Regex;
use std::io;
use std::path::{Path, PathBuf};

/// Precedes the name in the error for a variable that is not set.
pub const MISSING_VARIABLE: &str = "the environment has no";

/// What lies outside the configuration. Nothing in this room looks there by itself.
#[derive(Clone, Copy, Debug)]
pub struct Outside {
    /// A variable of the environment.
    pub variable: fn(&str) -> Option<String>,
    /// A file's bytes.
    pub read: fn(&Path) -> io::Result<Vec<u8>>,
    /// A path without links.
    pub real_path: fn(&Path) -> io::Result<PathBuf>,
}

impl Outside {
    /// An empty environment and no files.
    pub const NOTHING: Outside = Outside {
        variable: |_| None,
        read: |_| Err(io::ErrorKind::NotFound.into()),
        real_path: |_| Err(io::ErrorKind::NotFound.into()),
    };
}

const CLASSES: &str = "org.apache.kafka.common.config.provider.";

/// What begins the settings of all providers.
pub(super) const PREFIX: &str = "config.providers.";

/// Fills in the references of a value; nothing if it has none. `setting` gives the value of another
/// setting of the file.
///
/// # Errors
/// Names the reference and what is wrong with it.
pub(super) fn fill_in<'a>(
    value: &str,
    setting: &dyn Fn(&str) -> Option<&'a str>,
    outside: &Outside,
) -> Result<Option<String>, String> {
    let mut filled = String::new();
    let mut done = 0;
    let mut from = 0;
    while let Some(begin) = value[from..].find("${").map(|at| from + at) {
        from = begin + 2;
        let Some(end) = value[from..].find('}').map(|at| from + at) else {
            break;
        };
        let Some((provider, place)) = value[from..end].split_once(':') else {
            continue;
        };
        let (path, key) = place.split_once(':').unwrap_or(("", place));
        let found = look_up(provider, path, key, setting, outside)
            .map_err(|why| format!("{}: {why}", &value[begin..=end]))?;
        filled += &value[done..begin];
        filled += &found;
        done = end + 1;
        from = done;
    }
    Ok((done > 0).then(|| filled + &value[done..]))
}

fn look_up<'a>(
    provider: &str,
    path: &str,
    key: &str,
    setting: &dyn Fn(&str) -> Option<&'a str>,
    outside: &Outside,
) -> Result<String, String> {
    let names = list_elements(setting("config.providers").unwrap_or(""));
    if !names.contains(&provider) {
        return Err(format!("config.providers does not name {provider}"));
    }
    let parameter = |name: &str| setting(&format!("{PREFIX}{provider}.param.{name}"));
    let class_name = format!("{PREFIX}{provider}.class");
    let class = setting(&class_name).ok_or_else(|| format!("{class_name} is not set"))?;
    match class.trim().strip_prefix(CLASSES) {
        Some("EnvVarConfigProvider") => {
            if !path.is_empty() {
                return Err(format!(
                    "the environment has no paths: write ${{{provider}:{key}}}"
                ));
            }
            if let Some(pattern) = parameter("allowlist.pattern") {
                let whole = Regex::new(&format!("^(?:{pattern})$"));
                let whole = whole.map_err(|error| format!("allowlist.pattern: {error}"))?;
                if !whole.is_match(key) {
                    return Err(format!(
                        "{PREFIX}{provider}.param.allowlist.pattern forbids it"
                    ));
                }
            }
            (outside.variable)(key).ok_or_else(|| format!("{MISSING_VARIABLE} {key}"))
        }
        Some("FileConfigProvider") => {
            let text = read(Path::new(path), parameter("allowed.paths"), outside)?;
            let pairs = java_properties::parse_text(&text).map_err(|fault| {
                format!("{path}:{}: \\u needs four hexadecimal digits", fault.line)
            })?;
            let found = pairs.into_iter().rev().find(|pair| pair.key == key);
            let value = found.map(|pair| pair.value);
            value.ok_or_else(|| format!("{path} has no {key}"))
        }
        Some("DirectoryConfigProvider") => {
            if key.contains('/') || key == ".." {
                return Err(format!("{key} is not the name of a file in {path}"));
            }
            let text = read(
                &Path::new(path).join(key),
                parameter("allowed.paths"),
                outside,
            )?;
            Ok(text.trim_end_matches(['\r', '\n']).to_owned())
        }
        _ => Err(format!(
            "{class_name}={class} is none of {CLASSES}EnvVarConfigProvider, FileConfigProvider and \
             DirectoryConfigProvider"
        )),
    }
}

/// A file's text, if the file lies in one of the directories that are allowed.
fn read(path: &Path, allowed: Option<&str>, outside: &Outside) -> Result<String, String> {
    let fault = |error: io::Error| format!("{}: {error}", path.display());
    if let Some(allowed) = allowed.filter(|allowed| !allowed.is_empty()) {
        let real = (outside.real_path)(path).map_err(fault)?;
        let mut directories = list_elements(allowed).into_iter();
        let holds = |directory: &str| {
            (outside.real_path)(Path::new(directory)).is_ok_and(|it| real.starts_with(it))
        };
        if !directories.any(holds) {
            return Err(format!(
                "{} lies outside allowed.paths={allowed}",
                path.display()
            ));
        }
    }
    let bytes = (outside.read)(path).map_err(fault)?;
    text::decode(bytes).map_err(|why| format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTSIDE: Outside = Outside {
        variable: |name| (name == "DATA").then(|| "/srv/data".into()),
        read: |path| match path.to_str() {
            Some("/etc/secrets.properties") => Ok(b"\xef\xbb\xbfdirs=/a\r\ndirs=/b\r\n".into()),
            Some("/run/secrets/rack") => Ok(b"r1\n".into()),
            _ => Err(io::ErrorKind::NotFound.into()),
        },
        real_path: |path| Ok(path.to_owned()),
    };

    fn setting(name: &str) -> Option<&'static str> {
        Some(match name {
            "config.providers" => "env,f, d,vault",
            "config.providers.env.class" => {
                "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
            }
            "config.providers.f.class" => {
                "org.apache.kafka.common.config.provider.FileConfigProvider"
            }
            "config.providers.f.param.allowed.paths" => "/opt,/etc",
            "config.providers.d.class" => {
                "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
            }
            "config.providers.vault.class" => "com.example.Vault",
            _ => return None,
        })
    }

    fn filled(value: &str) -> Result<Option<String>, String> {
        fill_in(value, &setting, &OUTSIDE)
    }

    #[test]
    fn each_of_kafkas_providers_fills_in_its_references() {
        for (value, expected) in [
            ("${env:DATA}", "/srv/data"),
            ("a${env:DATA}b,${env:DATA}", "a/srv/datab,/srv/data"),
            ("${HOME}/${env:DATA}", "${HOME}//srv/data"),
            ("${f:/etc/secrets.properties:dirs}", "/b"),
            ("${d:/run/secrets:rack}", "r1"),
        ] {
            assert_eq!(filled(value), Ok(Some(expected.into())), "{value}");
        }
        for plain in ["", "/data", "${HOME}/x", "$1:2", "${a:b"] {
            assert_eq!(filled(plain), Ok(None), "{plain}");
        }
    }

    #[test]
    fn a_reference_that_cannot_be_filled_in_is_named() {
        for (value, why) in [
            ("${env:NONE}", "${env:NONE}: the environment has no NONE"),
            ("${env:x:DATA}", "the environment has no paths"),
            ("${sys:x}", "config.providers does not name sys"),
            (
                "${vault:a:b}",
                "config.providers.vault.class=com.example.Vault is none of",
            ),
            ("${f:/etc/none:x}", "/etc/none: "),
            ("${f:/etc/secrets.properties:x}", "has no x"),
            (
                "${f:/root/x:y}",
                "/root/x lies outside allowed.paths=/opt,/etc",
            ),
            ("${d:/run/secrets:../x}", "not the name of a file"),
        ] {
            let said = filled(value).unwrap_err();
            assert!(said.contains(why), "{value}: {said}");
        }
    }
}
