//! The stores and password files that apache/kafka and Confluent find in `/etc/kafka/secrets`.

use super::names::SECRET_FILES;
use super::translation::Translation;
use super::variables::{read_secret, unescape};
use crate::config::load::Place;
use std::path::Path;

const DIRECTORY: &str = "/etc/kafka/secrets";

/// Replaces each `*_FILENAME` and `*_CREDENTIALS` with the location or password that it stands for.
pub(super) fn apply(translation: &mut Translation<'_>) -> Result<(), String> {
    let uses_tls = translation.listeners().iter().any(|it| it.1.uses_tls());
    let mut ignored = Vec::new();
    for (property, target, variable, file) in references(translation) {
        translation.settings.remove(&property);
        if file.is_empty() {
            continue;
        }
        let takes_precedence = match translation.settings.place(&target) {
            Some(Place::Override) => false,
            Some(Place::Variable(_)) => is_applied_by_images(translation, &property),
            _ => true,
        };
        if !uses_tls || !takes_precedence {
            ignored.push(variable);
            continue;
        }
        let path = format!("{DIRECTORY}/{file}");
        let value = if target.ends_with(".password") {
            read_secret(translation.files, Path::new(&path))
                .and_then(|password| unescape(&password))
                .map_err(|cause| format!("{variable}: {cause} (it is looked for in {DIRECTORY})"))?
        } else {
            let store = translation.files.read(Path::new(&path));
            store.map_err(|error| format!("{variable}: {path}: {error}"))?;
            path
        };
        let place = Place::Variable(variable);
        translation.settings.set(place, target, value);
    }
    translation.warn_of(
        ignored.into_iter(),
        "no listener of this node uses TLS, or other settings take precedence",
    );
    Ok(())
}

/// The property of each such variable, the property that it stands for, its name and its value.
fn references(translation: &Translation<'_>) -> Vec<(String, String, String, String)> {
    let settings = &translation.settings;
    let references = settings.iter().filter_map(|(property, file)| {
        let Place::Variable(variable) = settings.place(property)? else {
            return None;
        };
        let target = SECRET_FILES.iter().find_map(|(ending, target)| {
            let prefix = property.strip_suffix(ending)?;
            let is_own = prefix.is_empty() || prefix.starts_with("listener.name.");
            is_own.then(|| format!("{prefix}{target}"))
        })?;
        Some((property.into(), target, variable.clone(), file.into()))
    });
    references.collect()
}

/// Whether the images' scripts would overwrite a `*_LOCATION` or `*_PASSWORD` variable with this one.
fn is_applied_by_images(translation: &Translation<'_>, property: &str) -> bool {
    let value = |name| translation.settings.get(name).unwrap_or_default();
    let asks_for_certificates = ["required", "requested"].contains(&value("ssl.client.auth"));
    value("advertised.listeners").contains("SSL://")
        && (property.starts_with("ssl.key")
            || property.starts_with("ssl.truststore.") && asks_for_certificates)
}
