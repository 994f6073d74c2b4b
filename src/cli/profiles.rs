//! `millstream profiles`: saves the address and login of a cluster under a name.

use crate::client::login::{self, LoginFlags, PROTOCOL};
use crate::client::properties::{self, CommandConfig, Properties, SERVERS};
use crate::client::{ProfileStore, address};
use crate::failure::{Failure, warn};
use crate::key_value;
use crate::output::{Out, Table, or_none};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Saves the addresses and logins of clusters under names, for --profile.
///
/// A profile is a client properties file in ~/.config/millstream/profiles that only you can read.
#[derive(Args)]
pub(super) struct Profiles {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    #[command(alias = "create")]
    Add(Box<Add>),
    /// Lists the profiles, without their secrets.
    #[command(alias = "ls")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Makes a profile the current one, which applies to commands that name no cluster.
    Use {
        /// The profile.
        #[arg(required_unless_present = "none")]
        name: Option<String>,

        /// Have no current profile.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Deletes a profile.
    Delete {
        /// The profile.
        name: String,
    },
}

/// Adds a profile. It holds a password only with --save-password or --password.
#[derive(Args)]
struct Add {
    /// The profile's name.
    name: String,

    /// Comma-separated bootstrap servers.
    #[arg(
        short = 'b',
        long = "bootstrap-server",
        alias = "brokers",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = address,
        required_unless_present = "from"
    )]
    bootstrap: Vec<String>,

    /// Start from the properties of this client file.
    #[arg(long, alias = "command-config", value_name = "FILE")]
    from: Option<PathBuf>,

    /// Any other client property; repeatable.
    #[arg(short, long, value_name = "key=value", value_parser = key_value)]
    set: Vec<(String, String)>,

    /// Save the password from MILLSTREAM_PASSWORD or a prompt, unencrypted.
    #[arg(long)]
    save_password: bool,

    /// Replace a profile of this name.
    #[arg(long)]
    replace: bool,

    #[command(flatten)]
    login: LoginFlags,
}

impl Profiles {
    pub(super) fn run(self) -> Result<(), Failure> {
        let store = ProfileStore::of_user()?;
        let mut out = Out::new(matches!(self.command, Command::List { json: true }));
        match self.command {
            Command::Add(add) => add.run(&store, &mut out)?,
            Command::List { .. } => list(&store, &mut out)?,
            Command::Use { none: true, .. } | Command::Use { name: None, .. } => {
                store.set_current(None)?;
                out.line("no profile is current")?;
            }
            Command::Use {
                name: Some(name), ..
            } => {
                store.existing_path(&name)?;
                store.set_current(Some(&name))?;
                out.line(format!("the current profile is '{name}'"))?;
                warn_of_variables();
            }
            Command::Delete { name } => {
                store.delete(&name)?;
                out.line(format!("deleted profile '{name}'"))?;
            }
        }
        out.flush()
    }
}

impl Add {
    fn run(self, store: &ProfileStore, out: &mut Out) -> Result<(), Failure> {
        let name = &self.name;
        if store.path(name)?.exists() && !self.replace {
            return Err(
                Failure::new(format!("profile '{name}' exists")).advise("--replace overwrites it")
            );
        }
        let imported = self.from.as_deref().map(properties::import);
        let mut properties = imported.transpose()?.unwrap_or_default();
        properties.extend(self.set);
        make_paths_absolute(&mut properties);
        if !self.bootstrap.is_empty() {
            properties.insert(SERVERS.to_owned(), self.bootstrap.join(","));
        }
        self.login.apply(&mut properties)?;
        if self.save_password {
            if login::user(&properties).is_none() {
                return Err(Failure::new("--save-password needs --user"));
            }
            login::add_password(&mut properties)?;
        }
        let text = properties::to_text(&properties);
        let parsed = CommandConfig::parse(&format!("profile '{name}'"), text.as_bytes())?;
        if parsed.servers()?.is_empty() {
            return Err(Failure::new("the file names no bootstrap servers").advise("add -b"));
        }
        store.save(name, &text)?;
        out.line(format!("added profile '{name}'"))
    }
}

/// A profile is used from any directory.
fn make_paths_absolute(properties: &mut Properties) {
    for (name, value) in properties {
        if name.ends_with(".location")
            && Path::new(value).exists()
            && let Ok(path) = std::path::absolute(&value)
        {
            *value = path.display().to_string();
        }
    }
}

fn warn_of_variables() {
    for variable in ["BOOTSTRAP_SERVER", "COMMAND_CONFIG", "PROFILE"] {
        let variable = format!("MILLSTREAM_{variable}");
        if std::env::var_os(&variable).is_some_and(|value| !value.is_empty()) {
            warn(format_args!(
                "the current profile does not apply while {variable} is set"
            ));
        }
    }
}

fn list(store: &ProfileStore, out: &mut Out) -> Result<(), Failure> {
    let (names, current) = (store.names()?, store.current());
    let mut table = Table::new(&["PROFILE", "CURRENT", "SERVERS", "PROTOCOL", "USER"]);
    let mut documents: Vec<Value> = Vec::new();
    for name in &names {
        let path = store.path(name)?;
        let properties = properties::read_unresolved(&path).unwrap_or_else(|error| {
            warn(error);
            Properties::new()
        });
        let is_current = current.as_ref() == Some(name);
        let servers = properties.get(SERVERS);
        let servers = servers.or_else(|| properties.get("metadata.broker.list"));
        let protocol = properties.get(PROTOCOL).map_or("PLAINTEXT", String::as_str);
        let user = login::user(&properties);
        documents.push(json!({
            "name": name,
            "current": is_current,
            "servers": servers,
            "protocol": protocol,
            "user": user,
            "path": path.display().to_string(),
        }));
        table.row([
            name.clone(),
            or_none(is_current.then_some("yes")),
            or_none(servers),
            protocol.to_owned(),
            or_none(user),
        ]);
    }
    match (out.json, names.is_empty()) {
        (true, _) => out.document(&json!({ "profiles": documents })),
        (false, true) => out.line("no profiles"),
        (false, false) => out.table(&table),
    }
}
