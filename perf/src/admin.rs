//! The requests around a load: topics, offsets, and batches that are produced beforehand.

use crate::Result;
use crate::process::{TIMEOUT, wait_for};
use bytes::Bytes;
use millstream_bench::internal::requests::{
    PRODUCE_VERSION, TOPIC, check_produced, produce_request,
};
use millstream_client::admin::{self, NewTopic, OffsetSpec, creation_steps};
use millstream_client::{ClientSecurity, Config, PartitionMetadata, Response};
use millstream_formats::wire::{ApiKey, Records, encode_request};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

const CLIENT_ID: &str = "perf";
const POLL_MS: u64 = 20;
/// Bounds the Produce requests that [`Admin::produce`] has in flight.
const PIPELINED_BYTES: usize = 1 << 20;
const PIPELINED_REQUESTS: usize = 256;
/// A Produce response for one partition is far smaller.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub fn client_config() -> Config {
    Config {
        client_id: CLIENT_ID.into(),
        timeout: TIMEOUT,
        security: ClientSecurity::default(),
    }
}

/// A client of one broker, whatever the cluster advertises. It connects on demand.
pub struct Admin {
    pub client: admin::Admin,
    address: SocketAddr,
}

impl Admin {
    pub fn new(address: SocketAddr) -> Admin {
        let client = admin::Admin::pinned(client_config(), address.to_string());
        Admin { client, address }
    }

    /// Creates a topic and waits for its leaders.
    pub fn create(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(String, String)],
    ) -> Result<()> {
        let (first, mut steps) = creation_steps(partitions);
        self.client.create_topic(&NewTopic {
            name,
            partitions: first,
            replication_factor: 1,
            configs,
        })?;
        steps.try_for_each(|count| self.client.grow_topic(name, count))?;
        self.wait_for_leader(name, partitions)?;
        // Kafka's metadata names a leader before that broker serves the partition.
        if name == TOPIC {
            self.ends(partitions)?;
        }
        Ok(())
    }

    /// Deletes a topic if it exists, and waits until it is gone.
    pub fn delete(&mut self, name: &str) -> Result<()> {
        self.client.delete_topic(name)?;
        wait_for(&format!("the deletion of topic {name}"), POLL_MS, || {
            Ok(self.partitions(name)?.is_empty().then_some(()))
        })
    }

    /// Waits until every partition has a leader, and fails unless that is one broker.
    pub fn wait_for_leader(&mut self, name: &str, count: i32) -> Result<()> {
        let leaders: BTreeSet<i32> =
            wait_for(&format!("the leaders of topic {name}"), POLL_MS, || {
                let partitions = self.partitions(name)?;
                let leaders: Option<_> = partitions
                    .iter()
                    .map(|partition| partition.leader)
                    .collect();
                Ok(leaders.filter(|_| partitions.len() == count as usize))
            })?;
        match leaders.len() {
            1 => Ok(()),
            count => Err(format!(
                "topic {name} has {count} leaders, but a load connects to one broker"
            )
            .into()),
        }
    }

    /// Empty if the topic does not exist.
    pub fn partitions(&mut self, name: &str) -> Result<Vec<PartitionMetadata>> {
        let topic = self.client.metadata(&[name])?.topics.remove(name);
        Ok(topic.unwrap_or_default().partitions)
    }

    /// The end offsets of the first `count` partitions of [`TOPIC`].
    pub fn ends(&mut self, count: i32) -> Result<Vec<i64>> {
        wait_for(
            &format!("the offsets of topic {TOPIC}"),
            POLL_MS,
            || match self.client.list_offsets(TOPIC, OffsetSpec::Latest) {
                Ok(ends) => Ok(ends.get(..count as usize).map(<[i64]>::to_vec)),
                Err(error) if error.code().is_some() && error.is_retriable() => Ok(None),
                Err(error) => Err(error.into()),
            },
        )
    }

    /// Produces each batch to its partition, in pipelined requests. The connection is new and skips ApiVersions,
    /// which would add to a measured startup time.
    pub fn produce(
        &self,
        acks: i16,
        batches: impl IntoIterator<Item = (i32, Bytes)>,
    ) -> Result<()> {
        let mut stream = TcpStream::connect(self.address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut batches = batches.into_iter().peekable();
        while batches.peek().is_some() {
            let (mut frames, mut count) = (Vec::new(), 0);
            while frames.len() < PIPELINED_BYTES
                && count < PIPELINED_REQUESTS
                && let Some((partition, batch)) = batches.next()
            {
                let request =
                    produce_request(acks, [(partition, Records::Bytes(batch[..].into()))]);
                frames.extend_from_slice(
                    &encode_request(PRODUCE_VERSION, 0, Some(CLIENT_ID), &request)?.bytes,
                );
                count += 1;
            }
            stream.write_all(&frames)?;
            for _ in 0..count {
                let mut size = [0; 4];
                stream.read_exact(&mut size)?;
                let mut frame =
                    vec![0; (u32::from_be_bytes(size) as usize).min(RESPONSE_BYTES_MAX)];
                stream.read_exact(&mut frame)?;
                check_produced(Response {
                    api: ApiKey::PRODUCE,
                    version: PRODUCE_VERSION,
                    frame: &frame,
                })?;
            }
        }
        Ok(())
    }
}
