//! `millstream log`: looks at the files of a stopped (or running) broker without it.
//!
//! Only `quarantine purge` and `replay` write, and only `replay` locks: a log that is being appended to may end in half
//! a batch at the moment it is read.

mod batches;
mod describe;
mod dump;
mod export;
mod places;
mod quarantine;
mod replay;
mod staged;
mod verify;

use super::failure::Failure;
use clap::{Args, Subcommand};
use std::io::{Write, stdout};

/// Shows and checks log directories, partitions and single files, offline.
#[derive(Args)]
pub struct LogFiles {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Dump(dump::Dump),
    Verify(verify::Verify),
    Quarantine(quarantine::Quarantine),
    Replay(replay::Replay),
}

impl LogFiles {
    pub fn run(self) -> Result<(), Failure> {
        self.print(Box::new(stdout()))
    }

    /// Runs the command and prints to `writer`.
    pub fn print(self, writer: Box<dyn Write>) -> Result<(), Failure> {
        match self.command {
            Command::Dump(dump) => dump.print(writer),
            Command::Verify(verify) => verify.print(writer),
            Command::Quarantine(quarantine) => quarantine.print(writer),
            Command::Replay(replay) => replay.print(writer),
        }
    }
}
