//! Merges the sources of settings, and applies the rules that all three images share.

use super::variables::{Variable, Variables};
use super::{ClusterId, FileView, Format, bitnami, data, logins, names, secrets, strays};
use crate::config::dynamic::LISTENER_PREFIX;
use crate::config::load::{Note, Place, Settings};
use crate::config::property::list_elements;
use crate::config::providers::Outside;
use crate::config::quorum::has_role;
use crate::sorted::SortedSet;
use millstream_auth::SecurityProtocol;
use std::io::ErrorKind;
use std::mem;
use std::path::Path;

/// Where apache/kafka reads a mounted `server.properties`.
const MOUNTED_CONFIG: &str = "/mnt/shared/config";

/// The images' own copies, which a mount may replace together with the container's command.
const FILES_NOT_READ: [&str; 6] = [
    "/etc/kafka/docker/server.properties",
    "/etc/kafka/kafka.properties",
    "/etc/kafka/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/kraft/server.properties",
    "/opt/kafka/config/server.properties",
];

/// What the file of Millstream's image has, and Kafka's default.
const IMAGE_LISTENERS: &str = "PLAINTEXT://:9092";

/// The settings on their way from the sources to a configuration.
pub(super) struct Translation<'a> {
    pub(super) settings: Settings,
    pub(super) notes: Vec<Note>,
    pub(super) files: &'a dyn FileView,
    pub(super) variables: Variables,
    /// The keys of `variables.script` that have had an effect.
    used: SortedSet<String>,
    mounts: Vec<data::Mount>,
    /// The name of the file on the command line.
    file_name: Option<String>,
    /// Bitnami's image takes a mounted `server.properties` as it is.
    has_bitnami_file: bool,
}

impl<'a> Translation<'a> {
    pub(super) fn new(variables: Variables, files: &'a dyn FileView) -> Translation<'a> {
        let mounts = files.read(Path::new("/proc/self/mountinfo"));
        let mounts = String::from_utf8_lossy(&mounts.unwrap_or_default())
            .lines()
            .filter_map(data::Mount::parse)
            .collect();
        Translation {
            settings: Settings::default(),
            notes: Vec::new(),
            files,
            variables,
            used: SortedSet::new(),
            mounts,
            file_name: None,
            has_bitnami_file: false,
        }
    }

    pub(super) fn merge_sources(
        &mut self,
        file: Option<(&str, &[u8])>,
        overrides: &[(String, String)],
        outside: &Outside,
    ) -> Result<(), String> {
        if let Some((name, bytes)) = file {
            self.file_name = Some(name.to_owned());
            self.read_properties(name, bytes)?;
        }
        self.read_mounted_files()?;
        self.settings.set_overrides(overrides);
        let properties = mem::take(&mut self.variables.properties).into_iter();
        let (ignored, properties): (Vec<_>, Vec<_>) = properties.partition(|(property, _)| {
            self.has_bitnami_file && !property.starts_with("millstream.")
        });
        self.warn_of(
            ignored.into_iter().map(|(_, variable)| variable.name),
            "as in Bitnami's image, the mounted server.properties replaces them",
        );
        // The listeners' own settings come last, because their names depend on the listeners.
        let (of_listeners, general): (Vec<_>, Vec<_>) = properties
            .into_iter()
            .partition(|(property, _)| property.starts_with(LISTENER_PREFIX));
        let (stray, general): (Vec<_>, Vec<_>) = general
            .into_iter()
            .partition(|(_, variable)| self.variables.is_stray(&variable.name));
        for (property, variable) in general {
            self.set_variable(property, variable);
        }
        strays::apply(self, stray);
        self.derive_listeners();
        let listeners: Vec<String> = self.listeners().into_iter().map(|it| it.0).collect();
        for (property, variable) in of_listeners {
            self.set_variable(names::with_listener_name(&property, &listeners), variable);
        }
        (self.settings.fill_in(outside)).map_err(|error| error.to_string())
    }

    pub(super) fn apply_image_rules(&mut self) -> Result<Format, String> {
        self.refuse_zookeeper()?;
        secrets::apply(self)?;
        bitnami::apply_initial_controllers(self)?;
        let mut scram_users = Vec::new();
        if self.has_bitnami_file {
            logins::apply_jaas_file(self)?;
        } else if self.variables.is_bitnami {
            bitnami::apply_tls(self)?;
            scram_users = logins::apply(self)?;
        }
        if self.has_bitnami_file || self.variables.is_bitnami {
            bitnami::find_copied_stores(self);
            bitnami::refuse_init_scripts(self)?;
        }
        data::choose_directory(self)?;
        data::keep_on_volumes(self);
        let cluster_id = self.cluster_id()?;
        let skip = self.take("KAFKA_SKIP_KRAFT_STORAGE_INIT");
        if skip.is_some_and(|it| ["true", "yes", "1"].contains(&&*it.value.to_ascii_lowercase())) {
            return Ok(Format::default());
        }
        Ok(Format {
            cluster_id,
            scram_users,
        })
    }

    /// Notes what was applied and what was not.
    pub(super) fn finish(mut self) -> (Settings, Vec<Note>) {
        let script = mem::take(&mut self.variables.script).into_iter();
        let (used, unused): (Vec<_>, Vec<_>) = script.partition(|(key, _)| self.used.contains(key));
        self.warn_of(
            unused.into_iter().map(|(_, variable)| variable.name),
            "no listener of this node uses them, or other settings take precedence",
        );
        let mut applied: SortedSet<String> = used.into_iter().map(|(_, it)| it.name).collect();
        for (property, _) in self.settings.iter() {
            if let Some(Place::Variable(name)) = self.settings.place(property)
                && names::has_effect(name, "")
            {
                applied.insert(name.clone());
            }
        }
        let applied: Vec<String> = applied.into_iter().collect();
        for (what, names) in [
            ("applying the environment variables", applied),
            ("not needed by Millstream:", self.variables.without_effect),
        ] {
            if !names.is_empty() {
                let line = format!("{what} {}", names.join(", "));
                self.notes.push(Note::Info(line));
            }
        }
        (self.settings, self.notes)
    }

    /// An input of the images' scripts, which thereby counts as applied.
    pub(super) fn take(&mut self, key: &str) -> Option<Variable> {
        let variable = self.variables.script.get(key)?.clone();
        self.used.insert(key.to_owned());
        Some(variable)
    }

    /// Sets a property that follows from a variable, unless another variable or an override sets it. Without a
    /// variable the value is an image's default, which also gives way to files.
    pub(super) fn supply(&mut self, property: &str, value: &str, variable: Option<&str>) {
        let place = match (self.settings.place(property), variable) {
            (None | Some(Place::File(..)), Some(name)) => Place::Variable(name.to_owned()),
            (None, None) => Place::Default,
            _ => return,
        };
        self.settings.set(place, property.into(), value.into());
    }

    /// Whether the property is unset, or has the value that the file of Millstream's image gives it.
    pub(super) fn is_image_default(&self, property: &str, value: &str) -> bool {
        match self.settings.place(property) {
            None => true,
            Some(Place::File(name, _)) => {
                Some(name) == self.file_name.as_ref()
                    && self.settings.explicit(property).map(str::trim) == Some(value)
            }
            Some(_) => false,
        }
    }

    pub(super) fn is_mount_point(&self, path: &Path) -> bool {
        self.mount_at(path).is_some()
    }

    pub(super) fn mount_at(&self, path: &Path) -> Option<&data::Mount> {
        self.mounts.iter().rfind(|mount| mount.point == path)
    }

    /// A file's bytes, or `None` if it does not exist.
    pub(super) fn read_optional(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        match self.files.read(path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(None)
            }
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }

    pub(super) fn list(&self, property: &str) -> Vec<&str> {
        list_elements(self.settings.get(property).unwrap_or_default())
    }

    /// The listeners that this node opens or reaches its controllers by. Malformed entries are reported later.
    pub(super) fn listeners(&self) -> Vec<(String, SecurityProtocol)> {
        let opened = self.list("listeners").into_iter();
        let opened = opened.filter_map(|listener| Some(listener.split_once("://")?.0));
        let names: SortedSet<String> = opened
            .chain(self.list("controller.listener.names"))
            .map(str::to_ascii_uppercase)
            .collect();
        let map = self.list("listener.security.protocol.map");
        let with_protocol = |name: String| {
            let protocol = (map.iter().filter_map(|entry| entry.split_once(':')))
                .rfind(|(listener, _)| listener.trim().eq_ignore_ascii_case(&name))
                .and_then(|(_, protocol)| SecurityProtocol::parse(protocol));
            (name, protocol.unwrap_or_default())
        };
        names.into_iter().map(with_protocol).collect()
    }

    pub(super) fn warn_of(&mut self, variables: impl Iterator<Item = String>, reason: &str) {
        let names: Vec<String> = variables.collect();
        if !names.is_empty() {
            let warning = format!("ignoring {}: {reason}", names.join(", "));
            self.notes.push(Note::Warn(warning));
        }
    }

    pub(super) fn set_variable(&mut self, property: String, Variable { name, value }: Variable) {
        if self.settings.place(&property) != Some(&Place::Override) {
            self.settings.set(Place::Variable(name), property, value);
        }
    }

    fn read_properties(&mut self, name: &str, bytes: &[u8]) -> Result<(), String> {
        (self.settings.read_file(name, bytes, &mut self.notes)).map_err(|error| error.to_string())
    }

    fn read_mounted_files(&mut self) -> Result<(), String> {
        for path in FILES_NOT_READ.map(Path::new) {
            let is_mounted = path.ancestors().take(2).any(|it| self.is_mount_point(it));
            if is_mounted
                && self.file_name.as_deref() != path.to_str()
                && self.read_optional(path)?.is_some()
            {
                return Err(format!(
                    "{} is mounted, but would not be read: mount it at {MOUNTED_CONFIG}/server.properties",
                    path.display()
                ));
            }
        }
        let of_bitnami = bitnami::mounted_directory(self);
        for directory in [Path::new(MOUNTED_CONFIG), &of_bitnami] {
            let path = directory.join("server.properties");
            if let Some(bytes) = self.read_optional(&path)? {
                let name = path.display().to_string();
                self.notes.push(Note::Info(format!("applying {name}")));
                self.read_properties(&name, &bytes)?;
                self.has_bitnami_file |= directory == of_bitnami;
            }
            let for_logging = self.files.list(directory).into_iter();
            let for_logging = for_logging.filter(|name| name.contains("log4j"));
            (self.variables.without_effect)
                .extend(for_logging.map(|name| directory.join(name).display().to_string()));
        }
        Ok(())
    }

    /// Without `listeners`, apache/kafka and Confluent open each advertised listener on all addresses, even one for
    /// `localhost`: a published port does not arrive on loopback. That replaces the listeners of a mounted file, but for
    /// the controller's, which are never advertised. Bitnami keeps Kafka's default.
    fn derive_listeners(&mut self) {
        const ADVERTISED: &str = "advertised.listeners";
        let Some(Place::Variable(variable)) = self.settings.place(ADVERTISED).cloned() else {
            return;
        };
        let is_mounted = matches!(self.settings.place("listeners"),
            Some(Place::File(name, _)) if Path::new(name).starts_with(MOUNTED_CONFIG));
        if !is_mounted && !self.is_image_default("listeners", IMAGE_LISTENERS)
            || !has_role(&self.settings, "broker")
        {
            return;
        }
        if variable.starts_with(names::BITNAMI_PREFIX) {
            return self.supply("listeners", IMAGE_LISTENERS, None);
        }
        let on_all_addresses = |listener: &str| {
            let (name, address) = listener.split_once("://")?;
            Some(format!("{name}://:{}", address.rsplit_once(':')?.1))
        };
        let advertised = self.list(ADVERTISED).into_iter();
        let mut listeners: Vec<String> = advertised
            .map(|listener| on_all_addresses(listener).unwrap_or_else(|| listener.to_owned()))
            .collect();
        let name_of = |listener: &str| listener.split(':').next().map(str::to_ascii_uppercase);
        let of_controller = self.list("controller.listener.names");
        for listener in self.list("listeners") {
            let is_same = |other: &str| name_of(other) == name_of(listener);
            if of_controller.iter().any(|it| is_same(it)) && !listeners.iter().any(|it| is_same(it))
            {
                listeners.push(listener.to_owned());
            }
        }
        self.supply("listeners", &listeners.join(","), Some(&variable));
    }

    /// Each broker of a ZooKeeper cluster would otherwise found an empty cluster of its own.
    fn refuse_zookeeper(&self) -> Result<(), String> {
        const CONNECT: &str = "zookeeper.connect";
        let value = |name| self.settings.explicit(name).unwrap_or_default().trim();
        let is_migrating =
            value("zookeeper.metadata.migration.enable").eq_ignore_ascii_case("true");
        if value(CONNECT).is_empty() || !value("process.roles").is_empty() && !is_migrating {
            return Ok(());
        }
        let reason = "ZooKeeper is not supported: migrate the cluster to KRaft with Apache Kafka 3.9 first. For a new \
                      cluster, remove this setting, and give several nodes controller.quorum.voters (docs/clusters.md)";
        Err(self.settings.refuse(CONNECT, reason).to_string())
    }

    fn cluster_id(&mut self) -> Result<Option<ClusterId>, String> {
        let mut keys = names::CLUSTER_IDS;
        if !self.variables.has_bitnami_properties() {
            keys.rotate_right(1);
        }
        let Some(Variable { name, value }) = keys.iter().find_map(|key| self.take(key)) else {
            return Ok(None);
        };
        for key in keys {
            if (self.variables.script.get(key)).is_some_and(|other| other.value == value) {
                self.take(key);
            }
        }
        let is_valid = |symbol: char| symbol.is_ascii_alphanumeric() || "-_.+/=".contains(symbol);
        if !value.chars().all(is_valid) || value.len() > 255 {
            return Err(format!(
                "{name}: {value:?} is not a cluster id: use at most 255 letters, digits and -_.+/="
            ));
        }
        Ok(Some(ClusterId {
            must_match: name == "CLUSTER_ID" && !self.variables.has_bitnami_properties(),
            id: value,
            variable: name,
        }))
    }
}
