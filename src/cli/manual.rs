//! `millstream manual`: the manual pages, made from the grammar of our commands.

use super::Cli;
use super::failure::Failure;
use clap::{Args, Command, CommandFactory};
use clap_mangen::Man;
use std::io;
use std::path::{Path, PathBuf};

/// What each page names as its source.
const SOURCE: &str = concat!("millstream ", env!("CARGO_PKG_VERSION"));

/// Writes the manual pages, one for each command.
///
/// `man millstream-topics-create` then shows what `millstream topics create --help` prints.
#[derive(Args)]
pub(super) struct Manual {
    /// The output directory, such as /usr/local/share/man/man1; created if missing.
    directory: PathBuf,
}

impl Manual {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut grammar = Cli::command().disable_help_subcommand(true);
        grammar.build();
        std::fs::create_dir_all(&self.directory)
            .and_then(|()| write(&grammar, &self.directory))
            .map_err(|error| Failure::new(format!("{}: {error}", self.directory.display())))
    }
}

/// The pages of a command and of those below it.
fn write(command: &Command, directory: &Path) -> io::Result<()> {
    for below in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        write(below, directory)?;
    }
    let page = Man::new(command.clone()).source(SOURCE);
    page.generate_to(directory).map(|_| ())
}
