//! Topic setup for a load, through the client package, and the exchange of prebuilt frames.

use crate::wire::{CLIENT, TOPIC};
use millstream_client::admin::{self, NewTopic, OffsetSpec};
use millstream_client::{ClientSecurity, Config, PartitionMetadata};
use std::collections::BTreeSet;
use std::io::{Error, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// How long a topic may need until its partitions are led.
const LED_WITHIN: Duration = Duration::from_secs(120);
/// How long an answer may take: Kafka takes its time over thousands of partitions.
const ANSWER_WITHIN: Duration = Duration::from_secs(300);

/// Blocking connections to one broker.
pub struct Admin {
    client: admin::Admin,
    /// For [`Admin::exchange`]. It has no handshake, which would add to the start times that are measured.
    stream: TcpStream,
}

impl Admin {
    /// Connects.
    pub fn connect(address: SocketAddr) -> Result<Admin> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        let config = Config {
            client_id: CLIENT.to_owned(),
            timeout: ANSWER_WITHIN,
            security: ClientSecurity::default(),
        };
        Ok(Admin {
            client: admin::Admin::pinned(config, address.to_string()),
            stream,
        })
    }

    /// Creates a topic, in several steps if need be, and waits until its partitions are led.
    pub fn create(&mut self, name: &str, partitions: i32, config: &[(&str, &str)]) -> Result<()> {
        let configs: Vec<_> = config
            .iter()
            .map(|&(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        let (first, steps) = admin::creation_steps(partitions);
        self.client.create_topic(&NewTopic {
            name,
            partitions: first,
            replication_factor: 1,
            configs: &configs,
        })?;
        for count in steps {
            self.client.grow_topic(name, count)?;
        }
        self.wait_until_led(name, partitions)?;
        // Kafka's metadata knows the leader before the leader does.
        if name == TOPIC {
            self.ends(partitions)?;
        }
        Ok(())
    }

    /// Deletes a topic, if it is there, and waits until it is gone.
    pub fn delete(&mut self, name: &str) -> Result<()> {
        self.client.delete_topic(name)?;
        wait_for(&format!("the deletion of topic {name}"), || {
            Ok(self.describe(name)?.is_empty().then_some(()))
        })
    }

    /// Waits until every partition has a leader, which must be a single broker.
    pub fn wait_until_led(&mut self, name: &str, partitions: i32) -> Result<()> {
        let leaders: BTreeSet<i32> = wait_for(&format!("the leaders of topic {name}"), || {
            let described = self.describe(name)?;
            let leaders: Option<_> = described.iter().map(|partition| partition.leader).collect();
            Ok(leaders.filter(|_| described.len() == partitions as usize))
        })?;
        match leaders.len() {
            1 => Ok(()),
            count => Err(Error::other(format!(
                "topic {name} is led by {count} brokers; the load speaks to one: give it a topic whose partitions are on that one"
            ))),
        }
    }

    /// Partitions of a topic, 0 if there is none.
    pub fn partitions(&mut self, name: &str) -> Result<i32> {
        Ok(self.describe(name)?.len() as i32)
    }

    fn describe(&mut self, name: &str) -> Result<Vec<PartitionMetadata>> {
        Ok(self
            .client
            .metadata(&[name])?
            .topics
            .remove(name)
            .unwrap_or_default()
            .partitions)
    }

    /// The end of each of the first `partitions` partitions of the measured topic.
    pub fn ends(&mut self, partitions: i32) -> Result<Vec<i64>> {
        wait_for(&format!("the offsets of topic {TOPIC}"), || {
            match self.client.list_offsets(TOPIC, OffsetSpec::Latest) {
                Ok(ends) => Ok(ends.get(..partitions as usize).map(<[i64]>::to_vec)),
                Err(error) if error.code().is_some() && error.is_retriable() => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }

    /// Whole requests, and as many answers without their lengths.
    pub fn exchange(&mut self, requests: &[u8], count: usize) -> Result<Vec<Vec<u8>>> {
        self.stream.write_all(requests)?;
        (0..count)
            .map(|_| {
                let mut length = [0; 4];
                self.stream.read_exact(&mut length)?;
                let mut answer = vec![0; u32::from_be_bytes(length) as usize];
                self.stream.read_exact(&mut answer)?;
                Ok(answer)
            })
            .collect()
    }
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let began = Instant::now();
    while began.elapsed() < LED_WITHIN {
        if let Some(result) = poll()? {
            return Ok(result);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Err(Error::other(format!("timed out waiting for {what}")))
}
