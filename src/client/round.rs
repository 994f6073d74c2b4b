//! One request to each of several leaders, on the blocking connections of an admin client. All requests are sent
//! before a response is read, so that the leaders work at the same time.

use crate::admin_client::{AdminClient, To};
use crate::blocking::Reply;
use crate::{Connection, Error, Result};
use millstream_formats::types::NodeId;

pub(crate) struct Round<'a> {
    admin: &'a mut AdminClient,
    /// The nodes whose responses have not been read.
    awaited: Vec<i32>,
}

impl<'a> Round<'a> {
    /// Looks up the addresses of `nodes` first, because a lookup needs an idle connection.
    pub(crate) fn new(
        admin: &'a mut AdminClient,
        nodes: impl IntoIterator<Item = i32>,
    ) -> Result<Round<'a>> {
        for node in nodes.into_iter().map(NodeId) {
            if admin.expect_known(node).is_err() {
                admin.versions(To::Node(node))?;
            }
        }
        let awaited = Vec::new();
        Ok(Round { admin, awaited })
    }

    /// Writes the request that `queue` puts on the node's connection.
    pub(crate) fn send(
        &mut self,
        node: i32,
        queue: impl FnOnce(&mut Connection) -> Result<()>,
    ) -> Result<()> {
        self.admin.with_connection(to(node), |connection| {
            connection.send_with(queue)?;
            self.awaited
                .extend(connection.is_awaiting().then_some(node));
            Ok(())
        })
    }

    /// The node's response, unless none is outstanding.
    pub(crate) fn receive(&mut self, node: i32) -> Option<Result<Reply>> {
        let at = self.awaited.iter().position(|awaited| *awaited == node)?;
        self.awaited.remove(at);
        Some(self.admin.with_connection(to(node), |connection| {
            // Nodes that advertise the same address share a connection, and lose it together.
            match connection.is_awaiting() {
                true => connection.receive(),
                false => Err(abandoned(node)),
            }
        }))
    }
}

impl Drop for Round<'_> {
    /// Closes the connections with unread responses, which the next request would take for its own.
    fn drop(&mut self) {
        for node in self.awaited.drain(..) {
            let close = |_: &mut _| Err::<(), _>(abandoned(node));
            self.admin.with_connection(to(node), close).ok();
        }
    }
}

fn to(node: i32) -> To {
    To::Node(NodeId(node))
}

fn abandoned(node: i32) -> Error {
    Error::Network(format!("the connection to broker {node} is gone"))
}
