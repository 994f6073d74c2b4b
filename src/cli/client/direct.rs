//! Requests to one address, for commands that cannot rely on the cluster's metadata.

use super::{Connect, Reply};
use crate::failure::Failure;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use millstream::wire::Body;
use millstream_client::blocking::Connection;

/// `--bootstrap-server` without its default, where some unrelated broker may listen.
pub(crate) struct NamedServers(pub(crate) Vec<String>);

impl FromArgMatches for NamedServers {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_named = matches.value_source("bootstrap") != Some(ValueSource::DefaultValue);
        let servers = matches.get_many::<String>("bootstrap").filter(|_| is_named);
        Ok(NamedServers(
            servers.into_iter().flatten().cloned().collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// [`Connect`] declares the option.
impl Args for NamedServers {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// A connection that sends requests whether or not ApiVersions lists them.
pub(crate) struct Direct(Connection);

impl Direct {
    pub(crate) fn open(options: &Connect, address: &str) -> Result<Direct, Failure> {
        Ok(Direct(Connection::open(&options.config()?, address)?))
    }

    pub(crate) fn call<'a, Q: Body<'a>>(
        &mut self,
        version: i16,
        request: &Q,
    ) -> Result<Reply, Failure> {
        self.0.send_as(version, request)?;
        Ok(Reply(self.0.receive()?))
    }
}
