//! Requests to one address, for commands that cannot rely on the cluster's metadata.

use super::{Connect, Reply};
use crate::failure::Failure;
use millstream::wire::Body;
use millstream_client::blocking::Connection;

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
