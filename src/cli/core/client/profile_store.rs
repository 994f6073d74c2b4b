//! Named profiles: client properties files that only their owner can read.
//!
//! ```text
//! $XDG_CONFIG_HOME/millstream/profiles/NAME.properties
//! $XDG_CONFIG_HOME/millstream/profiles/current           the name of the current profile
//! ```

use super::properties::CommandConfig;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const EXTENSION: &str = ".properties";
const CURRENT: &str = "current";
const NAME_BYTES_MAX: usize = 64;

/// The directory of the profiles, which need not exist.
pub struct ProfileStore(PathBuf);

impl ProfileStore {
    pub fn of_user() -> Result<ProfileStore, String> {
        let directory = |variable| {
            let path = std::env::var_os(variable).map(PathBuf::from);
            path.filter(|path| path.is_absolute())
        };
        let base = directory("XDG_CONFIG_HOME")
            .or_else(|| Some(directory("HOME")?.join(".config")))
            .ok_or("profiles need HOME or XDG_CONFIG_HOME")?;
        Ok(ProfileStore(base.join("millstream/profiles")))
    }

    pub fn path(&self, name: &str) -> Result<PathBuf, String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.len() <= NAME_BYTES_MAX
            && name.bytes().all(is_allowed);
        if !is_valid {
            return Err(format!(
                "{name:?} cannot name a profile; use up to {NAME_BYTES_MAX} letters, digits, dots, underscores and \
                 dashes, and begin with a letter or digit"
            ));
        }
        Ok(self.0.join(format!("{name}{EXTENSION}")))
    }

    pub fn existing_path(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.path(name)?;
        match path.try_exists() {
            Ok(true) => Ok(path),
            Ok(false) => Err(format!(
                "there is no profile '{name}'; `millstream profiles list` shows them"
            )),
            Err(error) => Err(failed(&path, error)),
        }
    }

    pub(super) fn load(&self, name: &str) -> Result<CommandConfig, String> {
        let path = self.existing_path(name)?.display().to_string();
        CommandConfig::read(&path).map_err(|error| format!("{path}: {error}"))
    }

    /// Sorted.
    pub fn names(&self) -> Result<Vec<String>, String> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| failed(&self.0, error))?,
        };
        let names = entries.flatten().filter_map(|entry| {
            let file = entry.file_name();
            Some(file.to_str()?.strip_suffix(EXTENSION)?.to_owned())
        });
        let mut names: Vec<String> = names.filter(|name| self.path(name).is_ok()).collect();
        names.sort();
        Ok(names)
    }

    /// A home directory that cannot be read, as in many containers, has no current profile.
    pub fn current(&self) -> Option<String> {
        let text = fs::read_to_string(self.0.join(CURRENT)).ok()?;
        Some(text.trim().to_owned()).filter(|name| !name.is_empty())
    }

    pub fn set_current(&self, name: Option<&str>) -> Result<(), String> {
        let text = name.map(|name| format!("{name}\n")).unwrap_or_default();
        self.write(&self.0.join(CURRENT), &text)
    }

    pub fn save(&self, name: &str, text: &str) -> Result<(), String> {
        self.write(&self.path(name)?, text)
    }

    pub fn delete(&self, name: &str) -> Result<(), String> {
        let path = self.existing_path(name)?;
        if self.current().as_deref() == Some(name) {
            self.set_current(None)?;
        }
        fs::remove_file(&path).map_err(|error| failed(&path, error))
    }

    /// Replaces a file atomically.
    fn write(&self, path: &Path, text: &str) -> Result<(), String> {
        let temporary = self.0.join(format!(".{}.tmp", std::process::id()));
        let write = || {
            let mut directory = DirBuilder::new();
            directory.recursive(true).mode(0o700).create(&self.0)?;
            let mut options = File::options();
            let options = options.write(true).create_new(true).mode(0o600);
            let mut file = options.open(&temporary)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, path)
        };
        write().map_err(|error| {
            let _ = fs::remove_file(&temporary);
            failed(path, error)
        })
    }
}

fn failed(path: &Path, error: io::Error) -> String {
    format!("{}: {error}", path.display())
}
