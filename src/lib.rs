//! Millstream as a library: the broker's engine, which any release may change, and the command line.
//!
//! `src/broker/lib.rs` describes the architecture.

#![allow(deprecated)]

pub use broker::{
    api, batch, cluster, config, console, controller, group, io, log, metadata, metrics, mutation,
    quota, recover, replica, security, shard, sorted, store, sys, text, txn, types,
};

/// What tests and benchmarks need beyond the released API. It is unstable: any release may change it.
#[doc(hidden)]
pub use broker::internal;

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

/// The bounds of queues, buffers and loops.
pub mod limits {
    pub use broker::limits::*;

    /// A number of sockets that a shard polls directly.
    #[deprecated(note = "the broker does not use this limit")]
    pub const LOOKOUT_SOCKETS_MAX: usize = 8;
}

/// Connections: frames in, responses out.
pub mod net {
    pub use broker::net::*;

    /// An alias of [`ConnectionContext`].
    #[deprecated(note = "use `ConnectionContext`")]
    pub type Turn<'a, T> = ConnectionContext<'a, T>;
}

/// The broker as a whole.
pub mod server {
    pub use broker::server::*;
    pub use millstream_console::serve;
}

/// Kafka's messages.
pub mod wire {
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
