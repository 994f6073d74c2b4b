//! A broker's log directories, and the sizes of the replicas in them.

use super::{AdminClient, Outcome, Parts, To};
use crate::Result;
use millstream_formats::wire::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse, ErrorCode,
};

/// A log directory of a broker.
pub struct LogDir {
    pub path: String,
    pub error: ErrorCode,
    pub is_cordoned: bool,
    /// The size of its disk, or -1.
    pub total_bytes: i64,
    /// The free space there, or -1.
    pub usable_bytes: i64,
    /// By topic.
    pub replicas: Vec<(String, Vec<DescribeLogDirsPartition>)>,
}

impl LogDir {
    /// The topic, partition and bytes of each replica, without those that are being copied here.
    pub fn sizes(&self) -> impl Iterator<Item = (&str, i32, i64)> {
        self.replicas.iter().flat_map(|(topic, replicas)| {
            let current = replicas.iter().filter(|it| !it.is_future_key);
            current.map(move |it| (topic.as_str(), it.partition_index, it.partition_size))
        })
    }
}

impl AdminClient {
    /// DescribeLogDirs, with the replicas of these partitions or of all.
    pub fn describe_log_dirs(
        &mut self,
        to: To,
        parts: Option<&Parts>,
    ) -> Result<Outcome<Vec<LogDir>>> {
        let topics = parts.map(|parts| {
            let topics = parts.iter().map(|(name, indexes)| DescribableLogDirTopic {
                topic: name.into(),
                partitions: indexes.clone(),
            });
            topics.collect()
        });
        let reply = self.call(to, &DescribeLogDirsRequest { topics })?;
        let response: DescribeLogDirsResponse = reply.body()?;
        let dirs = response.results.into_iter().map(|dir| {
            let topics = dir.topics.into_iter();
            LogDir {
                path: dir.log_dir.into_owned(),
                error: dir.error_code,
                is_cordoned: dir.is_cordoned,
                total_bytes: dir.total_bytes,
                usable_bytes: dir.usable_bytes,
                replicas: topics.map(|it| (it.name.into(), it.partitions)).collect(),
            }
        });
        Ok(Outcome::new(response.error_code, None, dirs.collect()))
    }
}
