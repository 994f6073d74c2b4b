//! A Kafka client's properties file, with what the command line needs to warn about it.

use super::java_properties::{Pair, misread_utf8, parse_text, text_of};
use super::providers::{Outside, fill_in};
use millstream_formats::internal::ColdCollect;
use std::collections::BTreeMap;

/// The parsed file.
pub struct ClientFile {
    /// The values by key.
    pub properties: BTreeMap<String, String>,
    /// The line of each key, from 1.
    pub lines: BTreeMap<String, usize>,
    /// Lines that are probably not read as they were meant, each with a message that shows no secret.
    pub warnings: Vec<(usize, String)>,
}

impl ClientFile {
    /// See [`super::client::parse`].
    ///
    /// # Errors
    /// A message that names the line or the property at fault.
    pub fn parse(bytes: &[u8], outside: &Outside) -> Result<ClientFile, String> {
        let pairs = pairs_of(bytes)?;
        let raw: BTreeMap<&str, &str> = pairs
            .iter()
            .map(|pair| (pair.key.as_str(), pair.value.trim()))
            .cold_collect();
        let resolved = raw.iter().map(|(&key, &value)| {
            let filled = fill_in(value, &|name| raw.get(name).copied(), outside)
                .map_err(|error| format!("{key}: {error}"))?;
            Ok((key.to_owned(), filled.unwrap_or_else(|| value.to_owned())))
        });
        let warnings = misread_utf8(bytes, &pairs).into_iter().map(|misread| {
            let is_public = misread.key == "client.id" || misread.key.ends_with(".location");
            (misread.line, misread.warning(is_public))
        });
        let lines: BTreeMap<String, usize> = pairs
            .iter()
            .map(|pair| (pair.key.clone(), pair.line))
            .cold_collect();
        let overridden = pairs
            .iter()
            .filter(|pair| pair.value.trim() != raw[pair.key.as_str()])
            .map(|pair| {
                let last = lines[&pair.key];
                (
                    pair.line,
                    format!("this line has no effect, because line {last} sets the same key"),
                )
            });
        let warnings = warnings.chain(overridden).collect();
        Ok(ClientFile {
            properties: resolved.collect::<Result<_, String>>()?,
            lines,
            warnings,
        })
    }

    /// The properties as they are written, with the references to config providers.
    ///
    /// # Errors
    /// A message that names the line at fault.
    pub fn unresolved(bytes: &[u8]) -> Result<BTreeMap<String, String>, String> {
        let pairs = pairs_of(bytes)?.into_iter();
        let pairs = pairs.map(|pair| (pair.key, pair.value.trim().to_owned()));
        Ok(pairs.collect())
    }
}

fn pairs_of(bytes: &[u8]) -> Result<Vec<Pair>, String> {
    let text = text_of(bytes).map_err(|error| error.to_string())?;
    parse_text(&text)
        .map_err(|error| format!("line {}: \\u needs four hexadecimal digits", error.line))
}
