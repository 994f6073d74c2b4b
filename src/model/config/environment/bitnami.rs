//! The directories of Bitnami's image, and its variables for TLS and the quorum. [`super::logins`] has those for SASL.

use super::translation::Translation;
use super::variables::Variable;
use crate::config::broker::Address;
use crate::config::quorum::has_role;
use millstream_auth::SecurityProtocol;
use std::path::{Path, PathBuf};

/// The image copies the mounted directory over this one, and users mount files in either.
const CONFIG: &str = "/opt/bitnami/kafka/config";
const MOUNTED_CONFIG: &str = "/bitnami/kafka/config";
const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";

pub(super) fn mounted_directory(translation: &mut Translation<'_>) -> PathBuf {
    let variable = translation.take("KAFKA_MOUNTED_CONF_DIR");
    variable.map_or(MOUNTED_CONFIG.into(), |it| it.value.into())
}

/// The path and the bytes of a file of the configuration directory.
pub(super) fn find(
    translation: &mut Translation<'_>,
    name: &str,
) -> Result<Option<(String, Vec<u8>)>, String> {
    for directory in [mounted_directory(translation), CONFIG.into()] {
        let path = directory.join(name);
        if let Some(bytes) = translation.read_optional(&path)? {
            return Ok(Some((path.display().to_string(), bytes)));
        }
    }
    Ok(None)
}

/// Points the locations of stores that the image would have copied at the mounted originals.
pub(super) fn find_copied_stores(translation: &mut Translation<'_>) {
    let mounted = mounted_directory(translation);
    let settings = &translation.settings;
    let moved: Vec<_> = settings
        .iter()
        .filter(|(property, _)| property.ends_with("store.location"))
        .filter_map(|(property, location)| {
            let path = mounted.join(Path::new(location.trim()).strip_prefix(CONFIG).ok()?);
            translation.files.read(&path).ok()?;
            Some((settings.place(property)?.clone(), property.to_owned(), path))
        })
        .collect();
    for (place, property, path) in moved {
        (translation.settings).set(place, property, path.display().to_string());
    }
}

/// The scripts usually create users or ACLs, or edit the configuration.
pub(super) fn refuse_init_scripts(translation: &Translation<'_>) -> Result<(), String> {
    let names = translation.files.list(Path::new(INIT_SCRIPTS));
    match names.iter().filter(|name| name.ends_with(".sh")).min() {
        Some(name) => Err(format!(
            "{INIT_SCRIPTS}/{name}: init scripts are not run: remove the mount, and run them from another container"
        )),
        None => Ok(()),
    }
}

/// The initial controllers found the quorum as its static voters. Each draws its directory id itself.
pub(super) fn apply_initial_controllers(translation: &mut Translation<'_>) -> Result<(), String> {
    const VOTERS: &str = "controller.quorum.voters";
    let Some(Variable { name, value }) = translation.take("KAFKA_INITIAL_CONTROLLERS") else {
        return Ok(());
    };
    let voter = |entry: &str| {
        let (voter, _directory_id) = entry.rsplit_once(':')?;
        let (id, address) = voter.split_once('@')?;
        Address::parse(address)?;
        Some((id.parse::<i32>().ok()?, voter.to_owned()))
    };
    let (ids, voters): (Vec<i32>, Vec<String>) = (value.split(',').map(str::trim))
        .map(|entry| {
            voter(entry).ok_or_else(|| format!("{name}: '{entry}' is not id@host:port:directory"))
        })
        .collect::<Result<_, _>>()?;
    let settings = &translation.settings;
    let own = settings.explicit("broker.id").or(settings.get("node.id"));
    let is_listed = own.is_some_and(|id| id.trim().parse().is_ok_and(|id: i32| ids.contains(&id)));
    if !translation.list(VOTERS).is_empty() {
        return Ok(());
    }
    if is_listed || !has_role(settings, "controller") {
        translation.supply(VOTERS, &voters.join(","), Some(&name));
    } else if translation
        .list("controller.quorum.bootstrap.servers")
        .len()
        < 2
    {
        return Err(format!(
            "{name} does not name this controller: list it there, or list it and the others in \
             KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"
        ));
    }
    Ok(())
}

/// Sets the stores and client authentication of the TLS listeners.
pub(super) fn apply_tls(translation: &mut Translation<'_>) -> Result<(), String> {
    let mut listeners = translation.listeners();
    listeners.retain(|(_, protocol)| protocol.uses_tls());
    if listeners.is_empty() {
        return Ok(());
    }
    let is_pem = match translation.take("KAFKA_TLS_TYPE") {
        None => false,
        Some(Variable { value, .. }) if value == "JKS" || value == "PEM" => value == "PEM",
        Some(Variable { name, value }) => {
            return Err(format!("{name}: '{value}' is neither JKS nor PEM"));
        }
    };
    apply_key_store(translation, is_pem)?;
    apply_trust_store(translation, is_pem)?;
    if let Some(Variable { name, value }) = translation.take("KAFKA_CERTIFICATE_PASSWORD") {
        translation.supply("ssl.key.password", &value, Some(&name));
        for store in ["ssl.keystore", "ssl.truststore"] {
            let location = translation.settings.explicit(&format!("{store}.location"));
            if !is_pem && location.is_some() {
                translation.supply(&format!("{store}.password"), &value, Some(&name));
            }
        }
    }
    match translation.take("KAFKA_TLS_CLIENT_AUTH") {
        Some(it) => translation.supply("ssl.client.auth", &it.value, Some(&it.name)),
        // The property without a prefix does not apply to SASL_SSL.
        None if listeners.iter().any(|it| it.1 == SecurityProtocol::Ssl) => {
            translation.supply("ssl.client.auth", "required", None);
        }
        None => {}
    }
    for (listener, _) in listeners {
        if let Some(it) = translation.take(&format!("KAFKA_TLS_{listener}_CLIENT_AUTH")) {
            let property = format!("listener.name.{listener}.ssl.client.auth");
            translation.supply(&property.to_ascii_lowercase(), &it.value, Some(&it.name));
        }
    }
    Ok(())
}

fn apply_key_store(translation: &mut Translation<'_>, is_pem: bool) -> Result<(), String> {
    let sources = ["ssl.keystore.location", "ssl.keystore.key"];
    if !is_pem {
        if let Some((path, _)) = find_store(translation, "kafka.keystore.jks", sources)? {
            translation.supply("ssl.keystore.location", &path, None);
        }
    } else if let Some((_, key)) = find_store(translation, "kafka.keystore.key", sources)?
        && let Some((_, chain)) = find_store(translation, "kafka.keystore.pem", sources)?
    {
        translation.supply("ssl.keystore.type", "PEM", None);
        for (property, text) in [("key", key), ("certificate.chain", chain)] {
            let property = format!("ssl.keystore.{property}");
            translation.supply(&property, &String::from_utf8_lossy(&text), None);
        }
    }
    Ok(())
}

fn apply_trust_store(translation: &mut Translation<'_>, is_pem: bool) -> Result<(), String> {
    const LOCATION: &str = "ssl.truststore.location";
    let name = match is_pem {
        true => "kafka.truststore.pem",
        false => "kafka.truststore.jks",
    };
    if let Some(it) = translation.take("KAFKA_TLS_TRUSTSTORE_FILE") {
        translation.supply(LOCATION, &it.value, Some(&it.name));
    } else if let Some((path, _)) =
        find_store(translation, name, [LOCATION, "ssl.truststore.certificates"])?
    {
        translation.supply(LOCATION, &path, None);
    } else {
        return Ok(());
    }
    if is_pem {
        translation.supply("ssl.truststore.type", "PEM", None);
    }
    Ok(())
}

/// A file of the `certs` directory, or `None` if one of the `properties` gives the store instead.
fn find_store(
    translation: &mut Translation<'_>,
    name: &str,
    properties: [&str; 2],
) -> Result<Option<(String, Vec<u8>)>, String> {
    if (properties.iter()).any(|property| translation.settings.explicit(property).is_some()) {
        return Ok(None);
    }
    let found = find(translation, &format!("certs/{name}"))?;
    let is_set_for_a_listener = (translation.settings.iter())
        .any(|(set, _)| properties.iter().any(|property| set.ends_with(property)));
    if found.is_none() && !is_set_for_a_listener {
        return Err(format!(
            "the TLS listeners need {name} in {}/certs or {CONFIG}/certs; KAFKA_TLS_TYPE chooses between JKS and PEM",
            mounted_directory(translation).display()
        ));
    }
    Ok(found)
}
