//! Who a node or a client is to Kerberos: the options of `Krb5LoginModule`, or librdkafka's properties.

use super::error::Error;
use super::keytab_login;
use super::sys::{self, Context, TicketCache};
use crate::sasl::settings::{JaasFile, KERBEROS_MODULE, Settings};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

const SERVICE_PROPERTY: &str = "sasl.kerberos.service.name";
/// librdkafka's default. A broker has none.
const DEFAULT_SERVICE: &str = "kafka";
/// Kerberos's default limit, which the KDC and Java's clients apply.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);

/// A keytab or a ticket cache.
#[derive(Clone, PartialEq)]
pub(super) enum Location {
    /// The system's.
    Default,
    /// In the library's syntax, `TYPE:name`.
    Named(String),
}

impl Location {
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Location::Default => None,
            Location::Named(name) => Some(name),
        }
    }

    /// In seconds and nanoseconds. `None` unless it names a file.
    pub(super) fn modified_at(&self) -> Option<(i64, i64)> {
        let metadata = std::fs::metadata(file_path(self.name()?)?).ok()?;
        Some((metadata.mtime(), metadata.mtime_nsec()))
    }

    /// Java takes a path or a `file:` URL.
    fn file(option: &str) -> Location {
        Location::Named(format!("FILE:{}", file_path(option).unwrap_or(option)))
    }

    fn cache(option: &str) -> Location {
        if file_path(option).is_none() && !option.starts_with('/') && option.contains(':') {
            return Location::Named(option.to_owned());
        }
        Location::file(option)
    }

    /// Anything but a regular file could block the keytab's reader for ever.
    fn check_readable(&self) -> Result<(), String> {
        let Some(path) = self.name().and_then(file_path) else {
            return Ok(());
        };
        let readable = std::fs::metadata(path).and_then(|metadata| {
            if !metadata.is_file() {
                return Err(std::io::Error::other("not a regular file"));
            }
            std::fs::File::open(path)
        });
        readable.map(drop).map_err(|error| {
            format!("the keytab {path} cannot be read: {error}; correct its path, or let this user read it")
        })
    }
}

fn file_path(location: &str) -> Option<&str> {
    let (kind, path) = location.split_once(':')?;
    let path = path.strip_prefix("//").unwrap_or(path);
    kind.eq_ignore_ascii_case("file").then_some(path)
}

#[derive(Clone, PartialEq)]
pub(super) struct Identity {
    /// `None` for the owner of the ticket cache.
    pub(super) principal: Option<String>,
    pub(super) keytab: Option<Location>,
    /// Tried before the keytab, as in Java.
    pub(super) cache: Option<Location>,
    /// The first component of the brokers' principals.
    pub(super) service: String,
    pub(super) is_initiator: bool,
}

impl Identity {
    /// Reads neither the keytab nor the cache.
    pub(super) fn load(settings: &Settings<'_>) -> Result<Identity, String> {
        let options = options(settings)?;
        let option = |name: &str| options.get(name).map(String::as_str);
        let is_on = |name| option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        sys::check()?;
        let identity = Identity {
            principal: option("principal")
                .filter(|name| *name != "*")
                .map(str::to_owned),
            keytab: is_on("useKeyTab")
                .then(|| option("keyTab").map_or(Location::Default, Location::file)),
            cache: is_on("useTicketCache")
                .then(|| option("ticketCache").map_or(Location::Default, Location::cache)),
            service: service(settings, option("serviceName"))?,
            is_initiator: option("isInitiator").is_none() || is_on("isInitiator"),
        };
        if identity.keytab.is_none() && identity.cache.is_none() {
            return Err("Krb5LoginModule needs useKeyTab=true or useTicketCache=true".to_owned());
        }
        let is_file = |it: &Location| it.name().is_some_and(|name| name.starts_with("FILE:"));
        if settings.jaas_file() == JaasFile::Ignored
            && !identity.keytab.iter().chain(&identity.cache).all(is_file)
        {
            return Err("Krb5LoginModule needs the path of its keyTab or ticketCache: the broker's own are not used".to_owned());
        }
        Ok(identity)
    }

    /// Fails if there is a keytab, but no key of the principal can be read from it.
    pub(super) fn check_keytab(&self) -> Result<(), String> {
        let Some(keytab) = &self.keytab else {
            return Ok(());
        };
        keytab.check_readable()?;
        Context::check_keytab(keytab.name(), self.principal.as_deref()).map_err(|error| {
            let name = keytab.name().unwrap_or("of the system");
            format!("the keytab {name} cannot be used: {error}; correct the principal, or add its key (`klist -k` lists them)")
        })
    }

    /// Logs in to the KDC with the keytab, and checks this machine's clock. Does nothing without a keytab and a principal.
    pub(super) fn verify(&self) -> Result<Option<TicketCache>, Error> {
        let (Some(keytab), Some(principal)) = (&self.keytab, &self.principal) else {
            return Ok(None);
        };
        let (cache, kdc_time) = keytab_login::log_in(keytab, principal)?;
        let skew = kdc_time.abs_diff(sys::now());
        if skew > CLOCK_SKEW_MAX {
            let seconds = skew.as_secs();
            return Err(Error::clock_skew(&format!(
                "Clock skew too great: this machine and the KDC differ by {seconds} s"
            )));
        }
        Ok(Some(cache))
    }
}

/// The options of the login module. A client without one is configured like librdkafka.
fn options(settings: &Settings<'_>) -> Result<BTreeMap<String, String>, String> {
    let modules = settings.login_modules()?;
    let has_other_login = !modules.is_empty() || settings.get("sasl.username").is_some();
    let module = modules.into_iter().find(|it| it.class == KERBEROS_MODULE);
    let keytab = (module.is_none() && !settings.is_broker())
        .then(|| settings.get("sasl.kerberos.keytab"))
        .flatten();
    match module {
        Some(module) => return Ok(module.options),
        None if settings.is_broker() || has_other_login && keytab.is_none() => {
            return Err(format!(
                "GSSAPI (Kerberos), Kafka's default mechanism, needs a Krb5LoginModule in {}; \
                 or choose PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
                settings.login_locations()
            ));
        }
        None => {}
    }
    let source = if keytab.is_some() {
        "useKeyTab"
    } else {
        "useTicketCache"
    };
    let options = [
        (source, Some("true".to_owned())),
        ("keyTab", keytab),
        ("principal", settings.get("sasl.kerberos.principal")),
    ];
    let given = options
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    Ok(given.collect())
}

fn service(settings: &Settings<'_>, in_module: Option<&str>) -> Result<String, String> {
    match (in_module, settings.get(SERVICE_PROPERTY)) {
        (Some(one), Some(other)) if one != other => Err(format!(
            "the login module has serviceName={one}, but {SERVICE_PROPERTY} is {other}: remove one of them"
        )),
        (Some(name), _) => Ok(name.to_owned()),
        (None, Some(name)) => Ok(name),
        (None, None) if settings.is_broker() => Err(format!(
            "set {SERVICE_PROPERTY} to the first component of the brokers' principals, such as {DEFAULT_SERVICE}"
        )),
        (None, None) => Ok(DEFAULT_SERVICE.to_owned()),
    }
}
