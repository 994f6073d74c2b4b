//! The settings of Aiven's plugin, so that one `server.properties` serves both kinds of broker.

#[cfg(test)]
mod tests;

use crate::ObjectStore;
use crate::keys::is_valid_key;
use crate::store::MaskedPrefix;
use crate::store::directory::DirectoryStore;
use crate::store::s3::credentials::{AccessKey, CredentialSource, KEY_PROPERTIES};
use crate::store::s3::{S3Config, S3Store};
use millstream_formats::internal::ColdCollect;
use reqwest::Url;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The value of `remote.log.storage.manager.class.name` whose layout is built in.
const PLUGIN_CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";

const S3_CLASS: &str = "io.aiven.kafka.tieredstorage.storage.s3.S3Storage";
const DIRECTORY_CLASS: &str = "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";

/// The beginnings of names that tune parts of the plugin which have no counterpart here.
const WITHOUT_EFFECT: [&str; 7] = [
    "fetch.",
    "metrics.",
    "encryption.",
    "iceberg.",
    "compression.heuristic.enabled",
    "storage.overwrite.enabled",
    "storage.s3.legacy.md5.plugin.enabled",
];

/// Objects of these classes must be thawed before they can be read.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// Where remote segments are stored, and how.
#[derive(Clone, PartialEq, Eq)]
pub struct RemoteConfig {
    backend: Backend,
    pub(crate) prefix: String,
    pub(crate) is_prefix_masked: bool,
    pub(crate) chunk_size: u32,
    pub(crate) custom_fields: CustomFields,
    upload_rate_limit: Option<u64>,
    warnings: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Backend {
    Directory(PathBuf),
    S3(Box<S3Config>),
}

/// `custom.metadata.fields.include`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct CustomFields {
    pub(crate) size: bool,
    pub(crate) prefix: bool,
    pub(crate) key: bool,
}

impl fmt::Debug for RemoteConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RemoteConfig")
            .field(&self.location())
            .finish()
    }
}

impl RemoteConfig {
    /// Reads the plugin's settings among all properties of a broker. An error names the property.
    pub fn from_properties<'a>(
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<RemoteConfig, String> {
        let all: BTreeMap<_, _> = properties
            .into_iter()
            .map(|(name, value)| (name, value.trim()))
            .cold_collect();
        let class = all.get("remote.log.storage.manager.class.name");
        if let Some(class) = class.filter(|class| !["", PLUGIN_CLASS].contains(class)) {
            return Err(format!(
                "remote.log.storage.manager.class.name={class} is not supported: Java plugins cannot be loaded, and only the layout of {PLUGIN_CLASS} is built in"
            ));
        }
        let prefix = all
            .get("remote.log.storage.manager.impl.prefix")
            .copied()
            .unwrap_or("rsm.config.");
        let unread = all
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, *value)));
        Settings {
            prefix,
            unread: unread.collect(),
        }
        .into_config()
    }

    /// Settings that do less than they say, to be logged at startup.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// `upload.rate.limit.bytes.per.second`, which the caller applies.
    pub fn upload_rate_limit(&self) -> Option<u64> {
        self.upload_rate_limit
    }

    /// The bucket or directory with the key prefix, for people.
    pub fn location(&self) -> String {
        let prefix = if self.is_prefix_masked {
            "<prefix>/"
        } else {
            &self.prefix
        };
        match &self.backend {
            Backend::Directory(root) if prefix.is_empty() => root.display().to_string(),
            Backend::Directory(root) => root.join(prefix).display().to_string(),
            Backend::S3(s3) => format!("s3://{}/{prefix}", s3.bucket),
        }
    }

    /// The configured store. It is first contacted when it is used.
    pub fn open_store(&self) -> Arc<dyn ObjectStore> {
        let store: Box<dyn ObjectStore> = match &self.backend {
            Backend::Directory(root) => Box::new(DirectoryStore::new(root.clone(), &self.prefix)),
            Backend::S3(s3) => Box::new(S3Store::new(S3Config::clone(s3))),
        };
        if !self.is_prefix_masked {
            return store.into();
        }
        let prefix = self.prefix.clone();
        Arc::new(MaskedPrefix { store, prefix })
    }
}

/// The plugin's properties. Reading one removes it, so that the unknown ones remain.
struct Settings<'a> {
    prefix: &'a str,
    unread: BTreeMap<&'a str, &'a str>,
}

impl<'a> Settings<'a> {
    fn into_config(mut self) -> Result<RemoteConfig, String> {
        if self.flag("encryption.enabled")? == Some(true) {
            return Err(self.problem(
                "encryption.enabled",
                "is not supported: encrypted segments can be neither written nor read",
            ));
        }
        if self
            .text("segment.format")
            .is_some_and(|format| !format.eq_ignore_ascii_case("kafka"))
        {
            return Err(self.problem(
                "segment.format",
                "must be kafka: Iceberg tables are not supported",
            ));
        }
        let backend = match self.required("storage.backend.class")? {
            DIRECTORY_CLASS => Backend::Directory(self.required("storage.root")?.into()),
            S3_CLASS => Backend::S3(Box::new(self.s3()?)),
            other => {
                let why = format!(
                    "is {other}, which is not supported: use {S3_CLASS} or {DIRECTORY_CLASS}"
                );
                return Err(self.problem("storage.backend.class", &why));
            }
        };
        let prefix = self.text("key.prefix").unwrap_or_default().to_owned();
        if !is_valid_key(&format!("{prefix}topic")) {
            return Err(self.problem(
                "key.prefix",
                "must not begin with a slash or have an empty, '.' or '..' component",
            ));
        }
        let mut config = RemoteConfig {
            backend,
            is_prefix_masked: self.flag("key.prefix.mask")? == Some(true) && !prefix.is_empty(),
            prefix,
            chunk_size: self
                .number("chunk.size", 1..=(1 << 30) - 1)?
                .unwrap_or(4 << 20) as u32,
            custom_fields: self.custom_fields()?,
            upload_rate_limit: self.number(
                "upload.rate.limit.bytes.per.second",
                1 << 20..=1_000_000_000,
            )?,
            warnings: Vec::new(),
        };
        if self.flag("compression.enabled")? == Some(true) {
            let why = "applies only to reading: segments are uploaded as they are, so let producers compress";
            config
                .warnings
                .push(self.problem("compression.enabled", why));
        }
        let unknown = self
            .unread
            .keys()
            .filter(|name| !WITHOUT_EFFECT.iter().any(|known| name.starts_with(known)));
        config
            .warnings
            .extend(unknown.map(|name| self.problem(name, "is unknown and has no effect")));
        Ok(config)
    }

    fn custom_fields(&mut self) -> Result<CustomFields, String> {
        const NAME: &str = "custom.metadata.fields.include";
        let mut fields = CustomFields::default();
        for field in self.text(NAME).unwrap_or_default().split(',') {
            match field.trim() {
                "REMOTE_SIZE" => fields.size = true,
                "OBJECT_PREFIX" => fields.prefix = true,
                "OBJECT_KEY" => fields.key = true,
                "" => {}
                _ => {
                    return Err(
                        self.problem(NAME, "may list REMOTE_SIZE, OBJECT_PREFIX and OBJECT_KEY")
                    );
                }
            }
        }
        Ok(fields)
    }

    fn s3(&mut self) -> Result<S3Config, String> {
        let bucket = self.name("storage.s3.bucket.name")?;
        let region = self.name("storage.s3.region")?;
        let url = self.endpoint()?;
        // As the AWS SDK does, it puts the bucket into the host name where that gives a valid one.
        let is_label = bucket
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        let has_subdomains = url
            .as_ref()
            .is_none_or(|url| url.domain().is_some_and(|domain| domain.contains('.')));
        let path_style = self.flag("storage.s3.path.style.access.enabled")? == Some(true)
            || !is_label
            || !has_subdomains;
        let endpoint = url.map(|url| {
            let url = url.as_str().trim_end_matches('/');
            if path_style {
                url.to_owned()
            } else {
                url.replacen("://", &format!("://{bucket}."), 1)
            }
        });
        let storage_class = self
            .text("storage.s3.storage.class")
            .filter(|&class| class != "STANDARD");
        let is_readable = |class: &str| {
            !ARCHIVE_CLASSES.contains(&class)
                && class
                    .bytes()
                    .all(|byte| byte.is_ascii_uppercase() || byte == b'_')
        };
        if !storage_class.is_none_or(is_readable) {
            return Err(self.problem(
                "storage.s3.storage.class",
                "must be a storage class whose objects can be read at once",
            ));
        }
        let mut timeout = |name| {
            Ok::<_, String>(
                self.number(name, 1..=i64::MAX as u64)?
                    .map(|ms| Duration::from_millis(ms.min(u32::MAX.into()))),
            )
        };
        Ok(S3Config {
            call_timeout: timeout("storage.s3.api.call.timeout")?,
            attempt_timeout: timeout("storage.s3.api.call.attempt.timeout")?,
            bucket,
            region,
            endpoint,
            path_style,
            credentials: self.credentials()?,
            part_size: self
                .number(
                    "storage.s3.multipart.upload.part.size",
                    5 << 20..=i32::MAX as u64,
                )?
                .unwrap_or(25 << 20),
            storage_class: storage_class.map(str::to_owned),
            check_certificate: self
                .flag("storage.aws.certificate.check.enabled")?
                .unwrap_or(true),
            check_checksum: self
                .flag("storage.aws.checksum.check.enabled")?
                .unwrap_or(false),
        })
    }

    fn endpoint(&mut self) -> Result<Option<Url>, String> {
        const NAME: &str = "storage.s3.endpoint.url";
        let Some(text) = self.text(NAME) else {
            return Ok(None);
        };
        let url = Url::parse(text).ok().filter(|url| {
            matches!(url.scheme(), "http" | "https")
                && !url.authority().contains('@')
                && url.query().or(url.fragment()).is_none()
        });
        url.map(Some).ok_or_else(|| {
            self.problem(
                NAME,
                "must be an http or https URL without a user or a query",
            )
        })
    }

    fn credentials(&mut self) -> Result<CredentialSource, String> {
        const CLASS: &str = "storage.aws.credentials.provider.class";
        const ID: &str = "storage.aws.access.key.id";
        let values = KEY_PROPERTIES.map(|name| {
            self.unread
                .remove(format!("storage.{name}").as_str())
                .map(str::to_owned)
        });
        let has_key = values.iter().any(Option::is_some);
        match (has_key, self.text("storage.aws.credentials.file"), self.text(CLASS)) {
            (true, None, None) => AccessKey::new(values).map(CredentialSource::Static).ok_or_else(|| {
                self.problem(ID, &format!("and {}storage.aws.secret.access.key must both be set", self.prefix))
            }),
            (false, Some(path), None) => Ok(CredentialSource::File(path.into())),
            (false, None, Some(class)) => CredentialSource::of_class(class)
                .ok_or_else(|| self.problem(CLASS, &format!("is {class}, which is not supported: Java plugins cannot be loaded"))),
            (false, None, None) => Ok(CredentialSource::DEFAULT),
            _ => Err(self.problem(ID, "excludes aws.credentials.file and aws.credentials.provider.class, which exclude each other")),
        }
    }

    fn text(&mut self, name: &str) -> Option<&'a str> {
        self.unread.remove(name).filter(|value| !value.is_empty())
    }

    fn required(&mut self, name: &str) -> Result<&'a str, String> {
        self.text(name)
            .ok_or_else(|| self.problem(name, "must be set"))
    }

    /// A required value that becomes part of a URL.
    fn name(&mut self, name: &str) -> Result<String, String> {
        let value = self.required(name)?;
        if !value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        {
            return Err(self.problem(name, "may have only letters, digits, '-', '.' and '_'"));
        }
        Ok(value.to_owned())
    }

    fn flag(&mut self, name: &str) -> Result<Option<bool>, String> {
        let value = self
            .text(name)
            .map(|value| value.to_ascii_lowercase().parse());
        value
            .transpose()
            .map_err(|_| self.problem(name, "must be true or false"))
    }

    fn number(&mut self, name: &str, bounds: RangeInclusive<u64>) -> Result<Option<u64>, String> {
        let Some(value) = self.text(name) else {
            return Ok(None);
        };
        let number = value.parse().ok().filter(|number| bounds.contains(number));
        let why = || {
            self.problem(
                name,
                &format!(
                    "must be a number from {} to {}",
                    bounds.start(),
                    bounds.end()
                ),
            )
        };
        number.map(Some).ok_or_else(why)
    }

    fn problem(&self, name: &str, why: &str) -> String {
        format!("{}{name} {why}", self.prefix)
    }
}
