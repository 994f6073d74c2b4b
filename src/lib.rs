//! Millstream as a library: the modules of the broker, and the command line.
//!
//! The code is in the packages `src/formats`, `src/broker`, `src/console` and `src/cli`. `src/broker/lib.rs` describes the
//! architecture.

#[doc(inline)]
pub use broker::*;

/// The command line.
pub mod cli {
    #[doc(hidden)]
    pub use millstream_cli::foreign;

    /// Parses the arguments of the process and runs the command.
    pub fn main() -> std::process::ExitCode {
        broker::internal::enable_key_choice();
        millstream_cli::main(env!("MILLSTREAM_VERSION"))
    }
}

/// The broker as a whole.
pub mod server {
    #[doc(inline)]
    pub use broker::server::*;
    pub use millstream_console::serve;
}

/// The bounds of queues, buffers and loops.
pub mod limits {
    #[doc(inline)]
    pub use broker::limits::*;

    /// A number of sockets that a shard polls directly.
    #[deprecated(note = "the broker does not use this limit")]
    pub const LOOKOUT_SOCKETS_MAX: usize = 8;
}

/// Connections: frames in, responses out.
pub mod net {
    #[doc(inline)]
    pub use broker::net::*;

    /// An alias of [`ConnectionContext`].
    #[deprecated(note = "use `ConnectionContext`")]
    pub type Turn<'a, T> = ConnectionContext<'a, T>;
}

/// Kafka's messages.
pub mod wire {
    #[doc(inline)]
    pub use broker::wire::*;

    /// An alias of [`SingleAnswer`].
    #[deprecated(note = "use `SingleAnswer`")]
    pub type LoneAnswer = SingleAnswer;

    /// An alias of [`SingleFetch`].
    #[deprecated(note = "use `SingleFetch`")]
    pub type LoneFetch<'a> = SingleFetch<'a>;

    /// An alias of [`SingleFetched`].
    #[deprecated(note = "use `SingleFetched`")]
    pub type LoneFetched<'a> = SingleFetched<'a>;

    /// An alias of [`SingleHead`].
    #[deprecated(note = "use `SingleHead`")]
    pub type LoneHead<'a> = SingleHead<'a>;

    /// An alias of [`SingleProduce`].
    #[deprecated(note = "use `SingleProduce`")]
    pub type LoneProduce<'a> = SingleProduce<'a>;

    // A type alias would not let `use` import the variants.
    pub use broker::wire::SingleTopic as LoneTopic;
}
