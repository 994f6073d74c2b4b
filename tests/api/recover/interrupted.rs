//! A recovery that dies after any number of disk operations is completed by running the command again.

use super::nodes::{Nodes, files, from_directory, recover};
use crate::broker::{Broker, Directory};
use crate::disks::{HookedDisk, copy};
use millstream::config::{self, Machine, Outside};
use millstream::io::Disk;
use millstream::recover::{Options, plan, read_directory};
use millstream::sys::{Files, clock};
use std::io::Error;
use std::sync::atomic::{AtomicI64, Ordering};

const MACHINE: Machine = Machine {
    host_name: String::new,
    cores: 1,
    outside: Outside::NOTHING,
};

/// The real file system, until that many operations have been performed.
fn dying_disk(operations: i64) -> impl Disk {
    let remaining = AtomicI64::new(operations);
    HookedDisk::new(move |_| {
        if remaining.fetch_sub(1, Ordering::Relaxed) <= 0 {
            return Err(Error::other("the process has died"));
        }
        Ok(())
    })
}

#[test]
fn an_interrupted_recovery_can_be_repeated() {
    let mut nodes = Nodes::start();
    let kept = nodes.topic("kept", &[2, 3]);
    [3, 2, 1].into_iter().for_each(|id| nodes.take(id).stop());
    let sources = [2, 3].map(|id| read_directory(&Files, &nodes.data(id)).unwrap());
    let [two, three] = [2, 3].map(|id| from_directory(&nodes.data(id)));
    let foreign = Directory::new();
    let broker = Broker::start(&foreign, &["node.id=1"]);
    broker.topic("foreign", 2);
    broker.stop();
    for operations in 0.. {
        let directory = Directory::new();
        let data = directory.data();
        copy(&foreign.data(), &data);
        let settings = [
            ("log.dirs".into(), data.display().to_string()),
            ("node.id".into(), "1".into()),
        ];
        let config = config::load(None, &settings, &MACHINE).unwrap().config;
        let options = Options {
            now: clock().wall,
            seed: 1,
            force: false,
        };
        let planned = plan(&config, &dying_disk(i64::MAX), &sources, options).unwrap();
        let is_complete = planned.execute(&dying_disk(operations)).is_ok();

        let again = recover(&data, &nodes.settings(1), &[&two, &three, "--execute"]);
        assert!(
            again.code == 0 || again.err.contains("is intact"),
            "{operations}: {again:?}"
        );
        let result = read_directory(&Files, &data).unwrap();
        assert_eq!(result.cluster_id, sources[0].cluster_id, "{operations}");
        assert!(result.replicas.is_empty(), "{operations}");
        let topics: Vec<_> = result
            .metadata
            .unwrap()
            .image
            .topics()
            .map(|topic| topic.id)
            .collect();
        assert_eq!(topics, [kept.id], "{operations}");
        let contents: Vec<_> = files(&data).into_values().collect();
        assert!(
            files(&foreign.data())
                .values()
                .all(|content| contents.contains(content)),
            "{operations}"
        );
        if is_complete {
            break;
        }
    }
}
