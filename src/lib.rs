//! Millstream as a library: the modules of the broker, and the command line.
//!
//! The code is in the packages `src/formats`, `src/broker` and `src/cli`. `src/broker/lib.rs` describes the
//! architecture.

#[doc(inline)]
pub use broker::*;

/// The command line.
pub mod cli {
    #[doc(hidden)]
    pub use millstream_cli::foreign;

    /// Parses the arguments of the process and runs the command.
    pub fn main() -> std::process::ExitCode {
        millstream_cli::main(env!("MILLSTREAM_VERSION"))
    }
}
