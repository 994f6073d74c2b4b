//! The properties of a Kafka client, as the command line reads them from `--command-config`.

use super::client_file::ClientFile;
use super::providers::Outside;
use std::collections::BTreeMap;

/// Parses a properties file as Kafka's clients do: the last of equal keys wins, values are trimmed, and references
/// to `config.providers` are resolved.
///
/// # Errors
/// A message that names the line or the property at fault.
pub fn parse(bytes: &[u8], outside: &Outside) -> Result<BTreeMap<String, String>, String> {
    ClientFile::parse(bytes, outside).map(|file| file.properties)
}
