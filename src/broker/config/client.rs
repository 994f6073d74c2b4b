//! The properties of a Kafka client, as the command line reads them from `--command-config`.

use super::java_properties::{parse_text, text_of};
use super::providers::{Outside, fill_in};
use std::collections::BTreeMap;

/// Parses a properties file as Kafka's clients do: the last of equal keys wins, values are trimmed, and references
/// to `config.providers` are resolved.
///
/// # Errors
/// A message that names the line or the property at fault.
pub fn parse(bytes: &[u8], outside: &Outside) -> Result<BTreeMap<String, String>, String> {
    let text = text_of(bytes).map_err(|error| error.to_string())?;
    let pairs = parse_text(&text)
        .map_err(|error| format!("line {}: \\u needs four hexadecimal digits", error.line))?;
    let raw: BTreeMap<&str, &str> = pairs
        .iter()
        .map(|pair| (pair.key.as_str(), pair.value.trim()))
        .collect();
    let resolved = raw.iter().map(|(&key, &value)| {
        let filled = fill_in(value, &|name| raw.get(name).copied(), outside)
            .map_err(|error| format!("{key}: {error}"))?;
        Ok((key.to_owned(), filled.unwrap_or_else(|| value.to_owned())))
    });
    resolved.collect()
}
