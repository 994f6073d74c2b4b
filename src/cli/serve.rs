//! `millstream serve [server.properties] [--override key=value]...`, as `kafka-server-start.sh` takes
//! them. What happens while serving is logged to stderr, one line per event.

use super::failure::Failure;
use super::{daemon, environment, key_value, logging, machine};
use clap::Args;
use millstream::config::{self, BrokerConfig, Loaded, Note};
use millstream::internal::{MISSING_VARIABLE, check_storage, format_storage, set_config_source};
use millstream::server::StartError;
use std::ffi::OsString;
use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use tracing_subscriber::filter::Targets;

/// Starts a broker. Without a file it listens on 127.0.0.1:9092 and stores its data in ./data.
///
/// SIGTERM or SIGINT (Ctrl-C) shuts it down cleanly. A second signal, 0.3 s or more after the first, ends it at once,
/// like kill -9: no acknowledged record is lost, but the next start has to recover the logs.
#[derive(Args)]
#[command(after_long_help = config::help(), after_help = "--help lists every property too.")]
pub(super) struct Serve {
    /// A Kafka server.properties.
    #[arg(value_name = "server.properties")]
    file: Option<PathBuf>,

    /// Override a property from the file; repeatable.
    #[arg(long = "override", value_name = "key=value", value_parser = key_value)]
    overrides: Vec<(String, String)>,

    /// Apply Kafka's environment variables as the apache/kafka, Confluent and Bitnami images do: KAFKA_*, KAFKA_CFG_*
    /// and CLUSTER_ID. They take precedence over the file, and --override over them.
    #[arg(long)]
    kafka_env: bool,

    /// Run in the background; -daemon also works, as for kafka-server-start.sh. Logs to kafkaServer.out in $LOG_DIR, by
    /// default ./logs.
    #[arg(long)]
    daemon: bool,

    /// Only check that the broker would start with these settings and directories, and exit with 0 or with the start's
    /// error. Changes nothing, contacts no other node, and works while a broker is running on the directories.
    #[arg(long)]
    check: bool,

    /// With --check, also fail if this node logs in to other nodes with Kerberos and the KDC does not respond. Such a
    /// node would start, but could not rejoin its cluster.
    #[arg(long, requires = "check")]
    require_kdc: bool,

    /// The log level (error, warn, info, debug, trace), or levels per module such as info,millstream::server=debug.
    /// RUST_LOG takes the same values, and `millstream log-level` changes them at run time.
    #[arg(long, value_name = "LEVELS", value_parser = logging::parse)]
    log: Option<Targets>,
}

/// The arguments with `serve -daemon` written as `serve --daemon`.
pub(super) fn as_kafkas_script(
    arguments: impl Iterator<Item = OsString>,
) -> impl Iterator<Item = OsString> {
    let mut is_serve = false;
    arguments.enumerate().map(move |(at, argument)| {
        is_serve |= at == 1 && argument == "serve";
        match is_serve && argument == "-daemon" {
            true => "--daemon".into(),
            false => argument,
        }
    })
}

impl Serve {
    pub(super) fn run(self) -> Result<(), Failure> {
        let _log = logging::start(self.log)?;
        let file = self.file.as_deref().map(PropertiesFile::read).transpose()?;
        let file = file.as_ref().map(PropertiesFile::contents);
        // A pipe cannot be read again.
        if self
            .file
            .as_deref()
            .is_none_or(|it| it.is_file() && !it.starts_with("/dev"))
        {
            let (path, overrides) = (self.file.clone(), self.overrides.clone());
            set_config_source(
                move || match read(path.as_deref(), &overrides, self.kafka_env) {
                    // The next process may have other variables, as in a pod that is replaced.
                    Err(error) if error.contains(MISSING_VARIABLE) => Ok(None),
                    loaded => loaded.map(|it| Some(it.config)),
                },
            );
        }
        let environment = environment::this();
        if !self.kafka_env {
            log(environment
                .warning_if_unused(file, &self.overrides)
                .as_slice());
            let Loaded { config, notes } = load(file, &self.overrides)?;
            log(&notes);
            if self.check {
                return check(config, self.require_kdc)
                    .map_err(|error| Failure::new(error.to_string()));
            }
            if self.daemon {
                return daemon::start();
            }
            return millstream_console::serve(config)
                .map_err(|error| Failure::new(error.to_string()));
        }
        let applied = environment.apply(file, &self.overrides, &machine::this())?;
        log(&applied.loaded.notes);
        let config = applied.loaded.config;
        let done = if self.check {
            check_storage(&config, &applied.format).and_then(|()| check(config, self.require_kdc))
        } else if self.daemon {
            return daemon::start();
        } else {
            format_storage(&config, &applied.format)
                .and_then(|()| millstream_console::serve(config))
        };
        done.map_err(|error| Failure::new(applied.origins.annotate(error.to_string())))
    }
}

fn check(config: BrokerConfig, require_kdc: bool) -> Result<(), StartError> {
    millstream_console::internal::check_start(config, require_kdc)?;
    // The exit status has the verdict if nobody reads this.
    let _ = writeln!(stdout(), "the broker would start");
    Ok(())
}

pub(super) struct PropertiesFile {
    name: String,
    bytes: Vec<u8>,
}

impl PropertiesFile {
    pub(super) fn read(path: &Path) -> Result<PropertiesFile, String> {
        let name = path.display().to_string();
        let bytes = std::fs::read(path).map_err(|error| format!("{name}: {error}"))?;
        Ok(PropertiesFile { name, bytes })
    }

    pub(super) fn contents(&self) -> (&str, &[u8]) {
        (&self.name, &self.bytes)
    }
}

/// The configuration that `serve` has with these arguments. Logs the warnings about them. A store that cannot be used
/// is an error here: the caller would take the node for one without remote segments.
pub(super) fn configuration(
    file: Option<&Path>,
    overrides: &[(String, String)],
    kafka_env: bool,
) -> Result<BrokerConfig, String> {
    let Loaded { config, notes } = read(file, overrides, kafka_env)?;
    log(&notes);
    match config.store_fault() {
        Some(fault) => Err(fault.to_string()),
        None => Ok(config),
    }
}

fn read(
    file: Option<&Path>,
    overrides: &[(String, String)],
    kafka_env: bool,
) -> Result<Loaded, String> {
    let file = file.map(PropertiesFile::read).transpose()?;
    let file = file.as_ref().map(PropertiesFile::contents);
    if kafka_env {
        return Ok(environment::this()
            .apply(file, overrides, &machine::this())?
            .loaded);
    }
    load(file, overrides)
}

fn load(file: Option<(&str, &[u8])>, overrides: &[(String, String)]) -> Result<Loaded, String> {
    config::load(file, overrides, &machine::this()).map_err(|error| error.to_string())
}

fn log(notes: &[Note]) {
    for note in notes {
        match note {
            Note::Warn(text) => tracing::warn!("{text}"),
            Note::Info(text) => tracing::info!("{text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cli, Command};
    use clap::Parser;

    fn serve(arguments: &[&str]) -> Result<Serve, clap::Error> {
        let cli = Cli::try_parse_from([&["millstream", "serve"], arguments].concat())?;
        match cli.command {
            Command::Serve(serve) => Ok(*serve),
            _ => panic!("serve is serve"),
        }
    }

    #[test]
    fn overrides_stand_after_the_file_as_kafkas_script_takes_them() {
        let parsed = serve(&[
            "server.properties",
            "--override",
            "node.id=3",
            "--override",
            "listeners=PLAINTEXT://:9094",
        ])
        .ok()
        .unwrap();
        assert_eq!(parsed.file, Some(PathBuf::from("server.properties")));
        assert_eq!(
            parsed.overrides,
            [
                ("node.id".to_owned(), "3".to_owned()),
                ("listeners".to_owned(), "PLAINTEXT://:9094".to_owned())
            ]
        );
    }

    #[test]
    fn minus_daemon_is_taken_as_kafkas_script_takes_it() {
        let written = |arguments: &[&str]| -> Vec<OsString> {
            as_kafkas_script(arguments.iter().map(OsString::from)).collect()
        };
        let script = written(&["millstream", "serve", "-daemon", "server.properties"]);
        assert_eq!(
            script,
            ["millstream", "serve", "--daemon", "server.properties"]
        );
        let parsed = serve(&["--daemon", "server.properties"]).ok().unwrap();
        assert!(parsed.daemon);
        let other = ["millstream", "produce", "-daemon"];
        assert_eq!(written(&other), other);
    }

    #[test]
    fn an_override_without_a_value_is_a_usage_error() {
        assert_eq!(
            serve(&["--override", "node.id"]).err().unwrap().exit_code(),
            2
        );
        assert_eq!(serve(&["--override", "=3"]).err().unwrap().exit_code(), 2);
        assert_eq!(
            serve(&["--log", "millstream=nonsense"])
                .err()
                .unwrap()
                .exit_code(),
            2
        );
    }

    #[test]
    fn the_long_help_lists_the_properties() {
        let help = serve(&["--help"]).err().unwrap().to_string();
        for name in [
            "log.segment.bytes",
            "num.shards",
            "socket.request.max.bytes",
        ] {
            assert!(help.contains(name), "{name} is missing");
        }
    }

    #[test]
    fn a_file_that_is_not_there_is_named() {
        let error = configuration(
            Some(Path::new("/nonexistent/server.properties")),
            &[],
            false,
        );
        let error = error.unwrap_err();
        assert!(
            error.starts_with("/nonexistent/server.properties: No such file"),
            "{error}"
        );
    }
}
