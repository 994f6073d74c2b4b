//! The start of a broker whose controllers are other nodes.
//!
//! Nobody knows yet which partitions it has: its controllers say so when the shards run. So the log
//! directories are looked through here, and each partition is opened when the first image names it.

use super::boot::{
    Directory, Listening, StartError, Traces, endpoints, look_at_directories, take_markers,
    write_identities,
};
use super::inventory::remember_partitions;
use crate::api::{Endpoint, Identity};
use crate::cluster::{Joining, StoredMetadata};
use crate::config::{Address, BrokerConfig};
use crate::io::Disk;
use crate::metadata::{self, CleanShutdown, Image};
use crate::server::Worker;
use crate::shard::{
    CLEANED, Checkpoint, Checkpoints, HIGH_WATERMARKS, Known, LOG_STARTS, Placement,
    RECOVERY_POINTS, Random, Shard,
};
use crate::types::{LeaderEpoch, Offset, ShardId, Uuid};
use std::sync::Arc;

/// The cluster that a broker joins.
pub struct Seat {
    /// Where one of its controllers is found.
    pub servers: Vec<Address>,
    /// Its id.
    pub cluster_id: String,
}

/// Makes the workers of a broker that joins a cluster.
///
/// # Errors
/// Whatever keeps the broker from serving what is there.
pub fn boot_member(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    seat: Seat,
    listeners: Vec<Listening>,
    seed: u64,
) -> Result<Vec<Worker>, StartError> {
    let Seat {
        servers,
        cluster_id,
    } = seat;
    let mut random = Random::new(seed);
    let mut traces = Traces::default();
    let looked = look_at_directories(config, disk, Some(&cluster_id), &mut random, &mut traces);
    let (mut directories, home) = looked.inspect_err(|_| traces.remove(disk))?;
    // The directories say which cluster this is, whoever answered at the controllers' address.
    let cluster_id = directories[0].cluster_id.clone();
    let markers = take_markers(disk, &mut directories)?;
    write_identities(config, disk, &directories, &home)?;
    let advertised: Vec<Endpoint> = listeners.iter().map(|it| it.advertised.clone()).collect();
    let member = metadata::Identity {
        node: config.node_id,
        incarnation: Uuid::from_random(random.bytes()),
        endpoints: endpoints(config, &advertised),
        controller_endpoints: Vec::new(),
        rack: config.rack.clone(),
        log_dirs: directories.iter().map(|it| it.id).collect(),
        cordoned_log_dirs: Vec::new(),
    };
    let identity = Arc::new(Identity {
        node: config.node_id,
        cluster_id: Arc::from(cluster_id.as_str()),
        advertised,
        controller_epoch: LeaderEpoch::UNKNOWN,
    });
    let placement = Placement {
        log_dirs: directories
            .iter()
            .map(|it| (it.path.clone(), it.id))
            .collect(),
    };
    let image = Arc::new(Image::new());
    let mut checkpoints = Some(checkpoints(&directories));
    let mut shards: Vec<Shard> = (0..config.shards)
        .map(|id| {
            Shard::new(
                ShardId(id),
                config.clone(),
                (image.clone(), Offset(-1)),
                placement.clone(),
                None,
                checkpoints.take().unwrap_or_default(),
                random.draw(),
            )
        })
        .collect();
    remember_partitions(disk, &directories, &mut shards)?;
    let mut sockets: Vec<_> = listeners.into_iter().map(|it| it.socket).collect();
    let mut workers: Vec<Worker> = shards
        .into_iter()
        .map(|shard| {
            let sockets = std::mem::take(&mut sockets);
            Worker::new(
                shard,
                config.clone(),
                identity.clone(),
                sockets,
                random.draw(),
            )
        })
        .collect();
    let was_clean = directories.iter().all(|it| it.clean);
    let marker = markers.first().filter(|_| was_clean);
    workers[0].join(Joining {
        servers,
        cluster_id,
        identity: member,
        stored: StoredMetadata::read(config, disk),
        previous_epoch: marker.map_or(-1, |(_, text)| {
            CleanShutdown::parse(&String::from_utf8_lossy(text)).broker_epoch
        }),
    });
    Ok(workers)
}

/// What the checkpoints say, and go on saying until their partitions are opened.
fn checkpoints(directories: &[Directory]) -> Checkpoints {
    let checkpoint = |name| {
        let known = directories.iter().map(|directory| -> Known {
            let entries = directory.checkpoints[name].iter();
            let entries = entries.map(|((topic, index), at)| ((Arc::from(&**topic), *index), *at));
            entries.collect()
        });
        Checkpoint::new(name, known.collect())
    };
    Checkpoints::new(
        checkpoint(RECOVERY_POINTS),
        checkpoint(LOG_STARTS),
        checkpoint(CLEANED),
        checkpoint(HIGH_WATERMARKS),
    )
}
